//! Random sequences of system calls on the FUSE disks and on a real ext4. Without a power cut, all
//! must behave alike. After one, each must be in a state that the [`specification`] allows; that
//! ext4 is, shows that the specification demands no more than Linux gives.

mod calls;
mod specification;

use labrys_faults::types::{DiskKind, PowerLoss};
use labrys_prerequisites::requires;
use labrys_seed::Seed;

use self::calls::{Call, Player};
use self::specification::State;
use crate::disk::stage;
use crate::local_host::idle_daemon;
use crate::namespaces::{inside_namespaces, inside_root_namespaces};

const CALLS: usize = 50;

/// Returns the number of sequences. Set `LABRYS_DISK_CASES` to run more.
fn cases() -> u64 {
    std::env::var("LABRYS_DISK_CASES").map_or(12, |cases| cases.parse().unwrap())
}

/// Plays each sequence, cuts the power, and checks what is left. Returns the result of each call
/// and the state after it.
fn play_and_cut(kind: DiskKind, losses: &[PowerLoss]) -> Vec<(String, State)> {
    let mut seen = Vec::new();
    let mut cuts_with_loss = 0;
    stage(kind, idle_daemon, |stage| {
        for (seed, loss) in (0..cases()).zip(losses.iter().cycle()) {
            let mut rng = Seed(seed).rng();
            let mut player = Player::new(stage.path(&seed.to_string()), stage.command_file());
            let results: Vec<String> =
                (0..CALLS).map(|_| player.play(&Call::random(&mut rng))).collect();
            let visible = player.read_state();
            player.close_all();
            stage.cut_power(seed, *loss);
            stage.undo(seed);
            let left = player.read_state();
            if let Err(why) = player.history.allows(kind, &left) {
                panic!("{kind:?}, seed {seed}, {loss}: {why}, after\n{}", results.join("\n"));
            }
            cuts_with_loss += u64::from(left != visible);
            seen.extend(results.into_iter().zip(player.history.states.into_iter().skip(1)));
        }
    });
    assert!(cuts_with_loss > cases() / 3, "{kind:?}: only {cuts_with_loss} cuts lost anything");
    seen
}

#[test]
fn a_power_cut_leaves_only_allowed_states() {
    inside_namespaces("comparison::a_power_cut_leaves_only_allowed_states", || {
        for kind in [DiskKind::Fuse, DiskKind::Journaled] {
            play_and_cut(kind, &[PowerLoss::Reordered, PowerLoss::Torn, PowerLoss::Reordered]);
        }
    });
}

#[requires("root", "mkfs.ext4", "loop devices")]
#[test]
fn ext4_gives_the_same_results_and_leaves_only_allowed_states() {
    inside_root_namespaces(
        "comparison::ext4_gives_the_same_results_and_leaves_only_allowed_states",
        || {
            let [ours, real] = [DiskKind::Fuse, DiskKind::Ext4]
                .map(|kind| play_and_cut(kind, &[PowerLoss::Everything]));
            for (number, ((our_result, our_state), (result, state))) in
                ours.iter().zip(&real).enumerate()
            {
                let place = format!("seed {}, call {}", number / CALLS, number % CALLS);
                assert_eq!(our_result, result, "{place}");
                assert!(our_state == state, "{place}: the names or contents differ after {result}");
            }
        },
    );
}
