//! Random sequences of system calls on the FUSE disks and on a real ext4. Without a power cut, all
//! must behave alike. After one, each must be in a state that the [`specification`] allows; that
//! ext4 is, shows that the specification demands no more than Linux gives. The default disk must
//! also lose whatever ext4 has lost.

mod calls;
mod specification;

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use labrys_faults::types::{DiskKind, PowerLoss};
use labrys_prerequisites::requires;
use labrys_seed::Seed;
use nix::libc::{O_CREAT, O_DSYNC, O_SYNC};
use rustix::fs::{FallocateFlags, RenameFlags};

use self::calls::{Call, FileCall, Player};
use self::specification::{History, State};
use crate::disk::stage;
use crate::local_host::idle_daemon;
use crate::namespaces::{inside_namespaces, inside_root_namespaces};

const CALLS: usize = 50;

/// Returns the number of sequences. Set `LABRYS_DISK_CASES` to run more.
fn cases() -> u64 {
    std::env::var("LABRYS_DISK_CASES").map_or(12, |cases| cases.parse().unwrap())
}

fn random_sequences() -> Vec<Vec<Call>> {
    let sequence = |seed| {
        let mut rng = Seed(seed).rng();
        (0..CALLS).map(|_| Call::random(&mut rng)).collect()
    };
    (0..cases()).map(sequence).collect()
}

/// A sequence that was played, and what a power cut has left of it.
struct Played {
    /// The result of each call.
    results: Vec<String>,
    history: History,
    left: State,
    has_lost: bool,
}

/// Plays each sequence, cuts the power, and checks what is left.
fn play_and_cut(kind: DiskKind, sequences: &[Vec<Call>], losses: &[PowerLoss]) -> Vec<Played> {
    let mut played = Vec::new();
    stage(kind, idle_daemon, |stage| {
        for ((number, calls), loss) in (0..).zip(sequences).zip(losses.iter().cycle()) {
            let mut player = Player::new(stage.path(&format!("{number}")), stage.command_file());
            let results: Vec<String> = calls.iter().map(|call| player.play(call)).collect();
            let visible = player.read_state();
            player.close_all();
            stage.cut_power(number, *loss);
            stage.undo(number);
            let left = player.read_state();
            if let Err(why) = player.history.allows(kind, &left) {
                panic!("{kind:?}, sequence {number}, {loss}: {why}, after\n{}", results.join("\n"));
            }
            let has_lost = left != visible;
            played.push(Played { results, history: player.history, left, has_lost });
        }
    });
    played
}

fn play_random(kind: DiskKind, losses: &[PowerLoss]) -> Vec<Played> {
    let played = play_and_cut(kind, &random_sequences(), losses);
    let with_loss = played.iter().filter(|played| played.has_lost).count();
    assert!(with_loss > played.len() / 3, "{kind:?}: only {with_loss} cuts lost anything");
    played
}

#[test]
fn a_power_cut_leaves_only_allowed_states() {
    inside_namespaces("comparison::a_power_cut_leaves_only_allowed_states", || {
        for kind in [DiskKind::Fuse, DiskKind::Journaled] {
            play_random(kind, &[PowerLoss::Reordered, PowerLoss::Torn, PowerLoss::Reordered]);
        }
    });
}

#[requires("root", "mkfs.ext4", "loop devices")]
#[test]
fn the_default_disk_gives_the_results_of_ext4_and_loses_no_less() {
    const NAME: &str = "comparison::the_default_disk_gives_the_results_of_ext4_and_loses_no_less";
    inside_root_namespaces(NAME, || {
        let [ours, real] = [DiskKind::Journaled, DiskKind::Ext4]
            .map(|kind| play_random(kind, &[PowerLoss::Everything]));
        for (seed, (ours, real)) in ours.iter().zip(&real).enumerate() {
            assert_eq!(ours.results, real.results, "seed {seed}");
            let calls = real.results.join("\n");
            assert!(ours.history.states == real.history.states, "seed {seed}:\n{calls}");
            let [ours, real] = [ours, real].map(|played| played.history.moments_of(&played.left));
            assert!(
                ours.first() <= real.last(),
                "seed {seed}: the names are those of {ours:?}, and on ext4 of {real:?}:\n{calls}"
            );
        }
    });
}

#[requires("root", "mkfs.ext4", "loop devices")]
#[test]
fn a_sync_commits_a_rename_exactly_if_it_does_on_ext4() {
    use FileCall::{SetMode, Sync, SyncData, SyncPage, Truncate, Write};
    let on_last = |call| Call::OnFile(0, call);
    let renamed = Call::Open("c", 0);
    // The calls after the rename of `a` to `c`, and whether they all survive. `b` is open.
    let cases = [
        (vec![on_last(SyncData)], false),
        (vec![on_last(Sync)], false),
        (vec![on_last(Write(0, 10, 2)), on_last(SyncData)], false),
        (vec![on_last(Write(0, 10, 2)), on_last(SyncPage(0))], false),
        (vec![Call::Open("b", O_DSYNC), on_last(Write(0, 10, 2))], false),
        (vec![renamed.clone(), on_last(SyncData)], false),
        (vec![Call::SyncDirectory("."), on_last(SetMode(0o600)), on_last(SyncData)], false),
        (vec![on_last(SetMode(0o600)), on_last(Sync)], true),
        (vec![on_last(Write(100, 10, 2)), on_last(SyncData)], true),
        (vec![on_last(Truncate(10)), on_last(SyncData)], true),
        (vec![Call::Open("b", O_DSYNC), on_last(Write(100, 10, 2))], true),
        (vec![Call::Open("c", O_SYNC), on_last(Write(0, 10, 2))], true),
        (vec![Call::Open("a", O_CREAT), on_last(SyncData)], true),
        (vec![renamed, on_last(Sync)], true),
        (vec![Call::SyncDirectory(".")], true),
    ];
    let create = |name| [Call::Open(name, O_CREAT), on_last(Write(0, 100, 1)), on_last(Sync)];
    let rename = [Call::Rename("a", "c", RenameFlags::empty())];
    let sequence = |last: &[Call]| [&create("a")[..], &create("b"), &rename, last].concat();
    let cases = cases.map(|(last, survives)| (sequence(&last), survives));
    inside_root_namespaces(
        "comparison::a_sync_commits_a_rename_exactly_if_it_does_on_ext4",
        || expect_survival(&cases),
    );
}

#[requires("root", "mkfs.ext4", "loop devices")]
#[test]
fn a_change_of_blocks_commits_a_rename_as_on_ext4() {
    use FileCall::{Allocate, Sync, SyncData, SyncPage, Truncate, Write};
    const PAGE: u64 = 4096;
    let on_last = |call| Call::OnFile(0, call);
    let keep = FallocateFlags::KEEP_SIZE;
    let punch = keep | FallocateFlags::PUNCH_HOLE;
    let zero = FallocateFlags::ZERO_RANGE;
    // Each leaves a file of four pages, of which the second and the third are not written.
    let written = Write(0, 4 * PAGE as usize, 1);
    let spaces = [
        vec![Allocate(0, 4 * PAGE, FallocateFlags::empty())],
        vec![Truncate(4 * PAGE)],
        vec![Write(3 * PAGE, PAGE as usize, 1)],
        vec![written.clone(), Sync, Allocate(PAGE, 2 * PAGE, punch)],
        vec![written, Sync, Allocate(PAGE, 2 * PAGE, zero)],
    ];
    // The flags of the file, the calls after its rename, and whether they all survive.
    let steps = [
        (0, vec![Write(PAGE, 10, 2), SyncData], true),
        (0, vec![Write(PAGE - 5, 10, 2), SyncData], true),
        (0, vec![Write(PAGE, 10, 0), SyncData], true),
        (0, vec![Write(PAGE, 10, 2), SyncPage(1)], true),
        (O_DSYNC, vec![Write(PAGE, 10, 2)], true),
        (0, vec![Allocate(0, 10, keep), SyncData], true),
        (0, vec![Allocate(9 * PAGE, PAGE, keep), SyncData], true),
        (0, vec![Allocate(0, PAGE, punch), SyncData], true),
        (0, vec![Allocate(0, 10, punch), SyncData], true),
        (0, vec![Allocate(0, 10, zero), SyncData], true),
        (0, vec![Truncate(3 * PAGE), SyncPage(0)], true),
        (0, vec![Allocate(9 * PAGE, PAGE, punch), SyncData], false),
        (0, vec![Write(200, 10, 2), SyncData], false),
        (0, vec![Write(PAGE, 10, 0), SyncPage(0)], false),
    ];
    let mut cases = Vec::new();
    for (row, space) in spaces.iter().enumerate() {
        // Only a write depends on the kind of space, and each case costs a mount.
        for (flags, last, survives) in if row == 0 { &steps[..] } else { &steps[..1] } {
            let mut calls = vec![Call::Open("a", O_CREAT | flags)];
            calls.extend(space.iter().cloned().chain([Write(0, 100, 1), Sync]).map(on_last));
            calls.push(Call::Rename("a", "c", RenameFlags::empty()));
            calls.extend(last.iter().cloned().map(on_last));
            cases.push((calls, *survives));
        }
    }
    inside_root_namespaces("comparison::a_change_of_blocks_commits_a_rename_as_on_ext4", || {
        expect_survival(&cases)
    });
}

#[test]
fn a_block_whose_first_write_was_lost_is_unwritten_again() {
    const NAME: &str = "comparison::a_block_whose_first_write_was_lost_is_unwritten_again";
    inside_namespaces(NAME, || {
        stage(DiskKind::Journaled, idle_daemon, |stage| {
            let [old, new] = ["log.tmp", "log"].map(|name| stage.path(name));
            let log = File::create(&old).unwrap();
            log.set_len(1 << 20).unwrap();
            log.sync_all().unwrap();
            log.write_all_at(b"lost", 0).unwrap();
            drop(log);
            stage.cut_power(0, PowerLoss::Everything);
            stage.undo(0);
            std::fs::rename(&old, &new).unwrap();
            let log = File::options().write(true).open(&new).unwrap();
            log.write_all_at(b"kept", 0).unwrap();
            log.sync_data().unwrap();
            drop(log);
            stage.cut_power(1, PowerLoss::Everything);
            stage.undo(1);
            assert!(std::fs::read(&new).unwrap().starts_with(b"kept"));
        });
    });
}

/// Asserts that a power cut leaves all of a sequence exactly if its case says so, on the default
/// disk and on ext4.
fn expect_survival(cases: &[(Vec<Call>, bool)]) {
    let sequences: Vec<_> = cases.iter().map(|(calls, _)| calls.clone()).collect();
    let [ours, real] = [DiskKind::Journaled, DiskKind::Ext4]
        .map(|kind| play_and_cut(kind, &sequences, &[PowerLoss::Everything]));
    let mut kept_by_ext4 = Vec::new();
    for ((calls, survives), (ours, real)) in cases.iter().zip(ours.iter().zip(&real)) {
        assert_eq!(!ours.has_lost, *survives, "{calls:?}");
        assert!(ours.has_lost || !real.has_lost, "only ext4 loses: {calls:?}");
        if ours.has_lost && !real.has_lost {
            kept_by_ext4.push(calls);
        }
    }
    // Another program on the machine may call `sync` at the wrong moment.
    assert!(kept_by_ext4.len() <= 2, "{kept_by_ext4:?}");
}
