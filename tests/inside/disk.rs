//! Disk faults and power cuts on real nodes of the reference store: the cluster recovers, and nodes
//! that exit because of their disk are restarted.

use std::fs::Metadata;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use labrys_faults::types::{DiskFault, DiskKind, Effect, Fault, Nodes, PowerLoss};
use labrys_nemesis::run_disk;
use labrys_testbed::disks;

use super::nemesis::{Fixture, FixtureTest, effects};
use super::scenario::{Body, Identity, Result, eventually, open_directory, same};
use super::store;

pub const TESTS: &[FixtureTest] = &[
    ("all_nodes_lose_power_at_once_and_the_cluster_comes_back", all_without_power),
    ("a_node_exits_with_a_full_disk_and_is_restarted_when_there_is_space", full_disk),
    ("disks_are_healed_from_the_journal_alone", disk_healed),
    ("disks_are_healed_after_the_harness_was_killed", disk_fault_after_harness_kill),
];

/// Tests on a real file system, which need root.
pub const ROOT_TESTS: &[FixtureTest] = &[
    ("all_nodes_lose_power_at_once_on_ext4_and_the_cluster_comes_back", ext4_without_power),
    ("nodes_on_ext4_are_healed_from_the_journal_alone", ext4_healed),
    ("nodes_on_ext4_are_healed_after_the_harness_was_killed", ext4_after_harness_kill),
    ("ext4_mounts_and_loop_devices_vanish_with_the_namespaces", ext4_without_cleanup),
];

pub const BODIES: &[Body] = &[("disk", |_, arguments| {
    run_disk(arguments.first().ok_or("no commands")?.as_ref())?;
    Ok(())
})];

/// Returns why `identity` cannot mount a FUSE disk, if it cannot. On a machine without udev, only
/// root may open `/dev/fuse`.
pub fn fuse_skip_reason(identity: Identity) -> Option<String> {
    let is_world_accessible = |device: Metadata| device.permissions().mode() & 0o006 == 0o006;
    match std::fs::metadata("/dev/fuse").map(is_world_accessible) {
        Err(error) => Some(format!("/dev/fuse: {error}")),
        Ok(false) if identity == Identity::OrdinaryUser => {
            Some("/dev/fuse is not open to everybody (chmod 666 /dev/fuse)".to_owned())
        }
        Ok(_) => None,
    }
}

/// As root, gives this process a `/dev/fuse` that ordinary users may open, as on most
/// distributions. The machine's own stays as it is. Call this before any thread starts.
pub fn open_fuse_to_everybody() -> Result {
    let is_closed = fuse_skip_reason(Identity::Root).is_none()
        && fuse_skip_reason(Identity::OrdinaryUser).is_some();
    if !is_closed || !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)?;
    let script = "mount --make-rslave / && d=$(mktemp -d) && mount -t tmpfs tmpfs $d && mknod -m \
        666 $d/fuse c 10 229 && mount --bind $d/fuse /dev/fuse && umount $d && rmdir $d";
    let output = Command::new("sh").args(["-c", script]).output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

/// Returns why an ext4 image cannot be mounted, if it cannot.
pub fn ext4_skip_reason() -> Option<String> {
    let probe = "d=$(mktemp -d) && truncate -s 8M $d/image && PATH=$PATH:/usr/sbin:/sbin && \
                 mkfs.ext4 -q -F $d/image && mkdir $d/mount && mount -t ext4 -o loop $d/image \
                 $d/mount && umount $d/mount && rm -r $d";
    let output = Command::new("unshare").args(["--mount", "sh", "-c", probe]).output();
    match output {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Some(format!("unshare: {error}")),
    }
}

/// Runs a scenario, and checks that it leaves no mount on the host.
pub fn in_directory(identity: Identity, scenario: &str) -> Result {
    store::in_directory(identity, scenario)?;
    leaves_nothing()
}

fn leaves_nothing() -> Result {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    same("a disk is mounted outside the namespaces", mounts.contains("labrys-disk"), false)
}

/// Like `in_directory`, and also checks that no loop device is left.
pub fn on_ext4(identity: Identity, scenario: &str) -> Result {
    let directory = open_directory()?;
    store::in_this_directory(identity, scenario, directory.path())?;
    leaves_nothing()?;
    eventually("the scenario's loop devices are free", || loop_files(directory.path()).is_empty())
}

/// Returns the files below `directory` that back a loop device.
fn loop_files(directory: &Path) -> Vec<String> {
    let devices = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let files = devices
        .filter_map(|device| std::fs::read_to_string(device.path().join("loop/backing_file")).ok());
    files.filter(|file| Path::new(file).starts_with(directory)).collect()
}

fn disk_fault_on_n2(fault: DiskFault) -> Fault<Nodes> {
    Fault::Disk { target: vec!["n2".to_owned()], fault }
}

/// Returns a power cut of all nodes.
fn without_power(loss: PowerLoss) -> Fault<Nodes> {
    Fault::PowerCut { target: ["n1", "n2", "n3"].map(str::to_owned).to_vec(), loss }
}

impl Fixture {
    /// Unmounts the disks, if any, and checks that only the nodes' data remains.
    pub fn unmount_disks(&mut self) -> Result {
        if self.disks.is_none() {
            return Ok(());
        }
        for node in 0..3 {
            self.runtime.block_on(self.db.tear_down(node))?;
        }
        let mounted = self.disks.as_mut().ok_or("no disks")?.drain(..);
        let errors: Vec<_> = mounted.filter_map(|disk| disk.stop().err()).collect();
        same("errors", errors.iter().map(ToString::to_string).collect::<Vec<_>>(), Vec::new())?;
        let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
        same("a disk is still mounted", mounts.contains("labrys-disk"), false)?;
        for node in &self.config.testbed.nodes {
            same("the command file exists", disks::command_file(&node.directory).exists(), false)?;
            let image = node.directory.join("disk.json.ext4");
            same("the disk image exists", image.exists(), false)?;
            let data = disks::mount_point(&node.directory).join("data");
            same("the node's data exists", data.join("identity.json").exists(), true)?;
        }
        Ok(())
    }
}

fn all_without_power(fixture: &Fixture) -> Result {
    // An idle node writes too little for a cut to count.
    for node in &fixture.config.testbed.nodes {
        (0..10).try_for_each(|_| {
            std::fs::write(disks::mount_point(&node.directory).join("data/probe"), "x")
        })?;
    }
    let mut client = fixture.nemesis()?;
    for (id, loss) in (0..).zip([PowerLoss::Everything, PowerLoss::Torn, PowerLoss::Reordered]) {
        let report = client.apply(id, without_power(loss))?;
        let lost = effects(&report)
            .into_iter()
            .filter(|effect| matches!(effect, Effect::PowerLost { .. }));
        same("nodes without power", lost.count(), 3)?;
        client.undo(id)?;
        fixture.recovers()?;
    }
    Ok(())
}

fn full_disk(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, disk_fault_on_n2(DiskFault::Full))?;
    // A restart forces a write, which fails.
    client.apply(1, Fault::Kill { target: vec!["n2".to_owned()] })?;
    client.undo(1)?;
    fixture.wait_for_expected_exits("n2 exits with a disk error", |ends| {
        ends.iter().any(|end| end == "exit code 6")
    })?;
    let report = client.undo(0)?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    let restarted =
        effects(&report).into_iter().any(|effect| matches!(effect, Effect::Restarted { .. }));
    same("n2 was restarted", restarted, true)
}

fn disk_healed(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    let without_power =
        Fault::PowerCut { target: vec!["n1".to_owned(), "n2".to_owned()], loss: PowerLoss::Torn };
    client.apply(0, without_power)?;
    client.apply(1, disk_fault_on_n2(DiskFault::SyncsFail))?;
    fixture.kill_nemesis()?;
    fixture.heals(2)
}

fn disk_fault_after_harness_kill(fixture: &Fixture) -> Result {
    let probe = disks::mount_point(&fixture.config.testbed.nodes[1].directory).join("data/probe");
    fixture.kill_harness_after(vec![disk_fault_on_n2(DiskFault::WritesFail)], |_| {
        same("a file can be created", std::fs::write(&probe, "x").is_ok(), false)
    })?;
    std::fs::write(&probe, "x")?;
    Ok(())
}

fn ext4_without_power(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    for id in 0..3 {
        let report = client.apply(id, without_power(PowerLoss::Everything))?;
        let of_ext4 = effects(&report)
            .into_iter()
            .filter(|effect| matches!(effect, Effect::UnsyncedLost { disk: DiskKind::Ext4, .. }));
        same("nodes whose ext4 lost power", of_ext4.count(), 3)?;
        let lost = effects(&report)
            .into_iter()
            .filter(|effect| matches!(effect, Effect::PowerLost { .. }));
        same("nodes without power", lost.count(), 3)?;
        client.undo(id)?;
        fixture.recovers()?;
    }
    fixture.wait_for_expected_exits("any exits", |_| true)
}

fn ext4_healed(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, without_power(PowerLoss::Everything))?;
    fixture.kill_nemesis()?;
    fixture.heals(1)
}

fn ext4_after_harness_kill(fixture: &Fixture) -> Result {
    fixture.kill_harness_after(vec![without_power(PowerLoss::Everything)], |_| Ok(()))
}

/// Exits without cleaning up, so that the kernel has to release the mounts and the loop devices.
fn ext4_without_cleanup(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, without_power(PowerLoss::Everything))?;
    let directory = fixture.flag.parent().ok_or("no directory")?;
    same("loop devices in use", loop_files(directory).len(), 3)?;
    std::process::exit(0);
}
