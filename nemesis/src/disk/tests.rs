//! Property tests of the volume's durability, against an oracle that logs every operation and
//! replays the synced ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use labrys_faults::types::PowerLoss;
use labrys_seed::Seed;
use proptest::prelude::*;

use super::names::{Ino, ROOT};
use super::tree::NewNode;
use super::unsynced::WHOLE_FILE;
use super::volume::{DIRTY_EXPIRY, Existing, Scope, Volume};

/// A file's directory (0: the root, 1: a subdirectory) and name.
type FilePath = (usize, u8);

#[derive(Clone, Debug)]
enum FileOperation {
    Create(FilePath),
    Write(FilePath, u16, u16),
    Resize(FilePath, u16),
    Sync(FilePath),
    FailSync(FilePath),
    Rename(FilePath, FilePath),
    Remove(FilePath),
    SyncDirectory(usize),
}

/// A file as a kernel with a page cache would keep it.
#[derive(Clone, Debug, Default)]
struct Content {
    visible: Vec<u8>,
    durable: Vec<u8>,
    dirty_pages: BTreeSet<usize>,
    /// The least length since the last sync.
    shortest: usize,
    /// The value of each write's bytes.
    written: BTreeSet<u8>,
}

impl Content {
    fn write(&mut self, offset: usize, data: &[u8]) {
        let end = offset + data.len();
        self.visible.resize(self.visible.len().max(end), 0);
        self.visible[offset..end].copy_from_slice(data);
        self.dirty_pages.extend(offset / 4096..end.div_ceil(4096));
        self.written.insert(data[0]);
    }

    fn resize(&mut self, length: usize) {
        if length < self.visible.len() {
            self.dirty_pages.insert(length / 4096);
        }
        self.visible.resize(length, 0);
        self.shortest = self.shortest.min(length);
    }

    fn sync(&mut self) {
        self.durable.truncate(self.shortest);
        self.shortest = self.visible.len();
        self.durable.resize(self.shortest, 0);
        for page in std::mem::take(&mut self.dirty_pages) {
            let range = (page * 4096).min(self.shortest)..(page * 4096 + 4096).min(self.shortest);
            self.durable[range.clone()].copy_from_slice(&self.visible[range]);
        }
    }
}

type Tree = BTreeMap<FilePath, usize>;
/// Updates of directory entries; `None` removes the name.
type Change = Vec<(FilePath, Option<usize>)>;

#[derive(Default)]
struct Oracle {
    files: Vec<Content>,
    changes: Vec<(Change, bool)>,
}

fn tree<'a>(changes: impl Iterator<Item = &'a Change>) -> Tree {
    let mut tree = Tree::new();
    for (file_path, target) in changes.flatten() {
        match target {
            Some(file) => tree.insert(*file_path, *file),
            None => tree.remove(file_path),
        };
    }
    tree
}

impl Oracle {
    fn seen(&self) -> Tree {
        tree(self.changes.iter().map(|(change, _)| change))
    }

    /// Returns the tree after a power cut that keeps the first `kept` unsynced changes.
    fn left(&self, kept: usize) -> Tree {
        let mut unsynced = 0;
        let survives = |(_, durable): &&(Change, bool)| {
            unsynced += usize::from(!durable);
            *durable || unsynced <= kept
        };
        tree(self.changes.iter().filter(survives).map(|(change, _)| change))
    }

    fn sync_directory(&mut self, directory: usize) {
        let mut precedes_move = false;
        for (change, durable) in self.changes.iter_mut().rev() {
            let touches = |directory| change.iter().any(|(file_path, _)| file_path.0 == directory);
            precedes_move |= touches(0) && touches(1);
            *durable |= touches(directory) || precedes_move;
        }
    }
}

/// Opens a volume over the directory `root` in a temporary directory, after `fill` has filled it.
pub(super) fn new_volume(fill: impl FnOnce(&Path)) -> (tempfile::TempDir, Volume) {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("root");
    std::fs::create_dir(&root).unwrap();
    fill(&root);
    let volume = Volume::open(&root, &directory.path().join("store")).unwrap();
    (directory, volume)
}

pub(super) fn create_file(volume: &mut Volume, directory: Ino, name: &str) -> Ino {
    let uid = nix::unistd::geteuid().as_raw();
    let gid = nix::unistd::getegid().as_raw();
    let new =
        NewNode { mode: nix::libc::S_IFREG | 0o644, device: 0, target: Path::new(""), uid, gid };
    volume.create(directory, Some(OsStr::new(name)), new).unwrap()
}

struct Fixture {
    directory: tempfile::TempDir,
    volume: Volume,
    directories: [Ino; 2],
    oracle: Oracle,
    written: u8,
}

fn name(file_path: FilePath) -> String {
    format!("file-{}", file_path.1)
}

impl Fixture {
    fn new() -> Fixture {
        let (directory, volume) =
            new_volume(|root| std::fs::create_dir(root.join("deeper")).unwrap());
        let deeper = volume.lookup(ROOT, OsStr::new("deeper")).unwrap();
        Fixture {
            directory,
            volume,
            directories: [ROOT, deeper],
            oracle: Oracle::default(),
            written: 0,
        }
    }

    fn find(&self, file_path: FilePath) -> Option<(Ino, usize)> {
        let ino =
            self.volume.lookup(self.directories[file_path.0], OsStr::new(&name(file_path))).ok();
        let file = self.oracle.seen().get(&file_path).copied();
        assert_eq!(ino.is_some(), file.is_some(), "{file_path:?}");
        ino.zip(file)
    }

    fn take(&mut self, step: &FileOperation) {
        match step {
            FileOperation::Create(file_path) => {
                let directory = self.directories[file_path.0];
                if self.find(*file_path).is_none() {
                    create_file(&mut self.volume, directory, &name(*file_path));
                    self.oracle
                        .changes
                        .push((vec![(*file_path, Some(self.oracle.files.len()))], false));
                    self.oracle.files.push(Content::default());
                }
            }
            FileOperation::Write(file_path, offset, length) => {
                let Some((ino, file)) = self.find(*file_path) else { return };
                self.written = self.written % 250 + 1;
                let data = vec![self.written; usize::from(*length)];
                let (handle, unsynced) = self.volume.file(ino).unwrap();
                unsynced.write(handle, u64::from(*offset), &data).unwrap();
                self.oracle.files[file].write(usize::from(*offset), &data);
            }
            FileOperation::Resize(file_path, length) => {
                let Some((ino, file)) = self.find(*file_path) else { return };
                let (handle, unsynced) = self.volume.file(ino).unwrap();
                unsynced.resize(handle, u64::from(*length)).unwrap();
                self.oracle.files[file].resize(usize::from(*length));
            }
            FileOperation::Sync(file_path) => {
                let Some((ino, file)) = self.find(*file_path) else { return };
                let (_, unsynced) = self.volume.file(ino).unwrap();
                unsynced.sync(unsynced.mark(), WHOLE_FILE);
                self.oracle.files[file].sync();
            }
            FileOperation::FailSync(file_path) => {
                let Some((ino, file)) = self.find(*file_path) else { return };
                self.volume.file(ino).unwrap().1.fail_sync(WHOLE_FILE);
                self.oracle.files[file].dirty_pages.clear();
            }
            FileOperation::Rename(from, to) => {
                if from == to {
                    return;
                }
                let Some((_, file)) = self.find(*from) else { return };
                let old = name(*from);
                let new = name(*to);
                let source = (self.directories[from.0], OsStr::new(&old));
                self.volume
                    .rename(source, (self.directories[to.0], OsStr::new(&new)), Existing::Replace)
                    .unwrap();
                self.oracle.changes.push((vec![(*from, None), (*to, Some(file))], false));
            }
            FileOperation::Remove(file_path) => {
                if self.find(*file_path).is_some() {
                    self.volume
                        .remove(self.directories[file_path.0], OsStr::new(&name(*file_path)))
                        .unwrap();
                    self.oracle.changes.push((vec![(*file_path, None)], false));
                }
            }
            FileOperation::SyncDirectory(directory) => {
                self.volume.end_sync(
                    &self.volume.begin_sync(Scope::Directory(self.directories[*directory])),
                );
                self.oracle.sync_directory(*directory);
            }
        }
    }

    fn found(&self) -> BTreeMap<FilePath, Vec<u8>> {
        let mut found = BTreeMap::new();
        for (directory, path) in
            ["root", "root/deeper"].map(|path| self.directory.path().join(path)).iter().enumerate()
        {
            for entry in files_in(path) {
                let number = entry.strip_prefix("file-").unwrap().parse().unwrap();
                found.insert((directory, number), std::fs::read(path.join(entry)).unwrap());
            }
        }
        found
    }

    fn expected(
        &self,
        tree: &Tree,
        content: fn(&Content) -> &Vec<u8>,
    ) -> BTreeMap<FilePath, Vec<u8>> {
        tree.iter()
            .map(|(file_path, file)| (*file_path, content(&self.oracle.files[*file]).clone()))
            .collect()
    }
}

fn files_in(path: &Path) -> Vec<String> {
    let names = std::fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name != "deeper").collect()
}

fn any_file_path() -> impl Strategy<Value = FilePath> {
    (0..2_usize, 0..3_u8)
}

fn any_step() -> impl Strategy<Value = FileOperation> {
    prop_oneof![
        3 => any_file_path().prop_map(FileOperation::Create),
        6 => (any_file_path(), 0..1500_u16, 1..1500_u16)
            .prop_map(|(file_path, at, length)| FileOperation::Write(file_path, at, length)),
        1 => (any_file_path(), 0..2500_u16)
            .prop_map(|(file_path, length)| FileOperation::Resize(file_path, length)),
        3 => any_file_path().prop_map(FileOperation::Sync),
        1 => any_file_path().prop_map(FileOperation::FailSync),
        2 => (any_file_path(), any_file_path())
            .prop_map(|(from, to)| FileOperation::Rename(from, to)),
        1 => any_file_path().prop_map(FileOperation::Remove),
        2 => (0..2_usize).prop_map(FileOperation::SyncDirectory),
    ]
}

/// Set `LABRYS_DISK_CASES` to run more cases.
fn cases() -> ProptestConfig {
    #[allow(clippy::disallowed_methods, reason = "configures only the test")]
    let requested = std::env::var("LABRYS_DISK_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig::with_cases(requested.unwrap_or(200))
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn a_power_cut_leaves_only_what_was_synced(steps in prop::collection::vec(any_step(), 0..40)) {
        let mut fixture = Fixture::new();
        for step in &steps {
            fixture.take(step);
        }
        prop_assert_eq!(
            fixture.found(),
            fixture.expected(&fixture.oracle.seen(), |file| &file.visible)
        );
        fixture.volume.lose_power(PowerLoss::Everything, &mut Seed(1).rng()).unwrap();
        let left = fixture.oracle.left(0);
        prop_assert_eq!(fixture.found(), fixture.expected(&left, |file| &file.durable));
        // The surviving state is durable.
        fixture.volume.lose_power(PowerLoss::Everything, &mut Seed(1).rng()).unwrap();
        prop_assert_eq!(fixture.found(), fixture.expected(&left, |file| &file.durable));
    }

    #[test]
    fn a_torn_or_reordered_power_cut_keeps_synced_data_and_invents_none(
        steps in prop::collection::vec(any_step(), 0..40),
        seed in any::<u64>(),
        torn in any::<bool>(),
    ) {
        let mut fixture = Fixture::new();
        for step in &steps {
            fixture.take(step);
        }
        let loss = if torn { PowerLoss::Torn } else { PowerLoss::Reordered };
        let unsynced = fixture.oracle.changes.iter().filter(|(_, durable)| !durable).count();
        let lost = fixture.volume.lose_power(loss, &mut Seed(seed).rng()).unwrap();
        prop_assert_eq!(lost.names + lost.kept_names, unsynced as u64);
        let left = fixture.oracle.left(usize::try_from(lost.kept_names).unwrap());
        let found = fixture.found();
        prop_assert_eq!(found.keys().collect::<Vec<_>>(), left.keys().collect::<Vec<_>>());
        for (file_path, bytes) in found {
            let file = &fixture.oracle.files[left[&file_path]];
            let is_unchanged =
                file.shortest == file.durable.len() && file.shortest == file.visible.len();
            if is_unchanged && file.dirty_pages.is_empty() {
                prop_assert_eq!(&bytes[..file.shortest], &file.durable);
            }
            prop_assert!(
                bytes.iter().all(|byte| *byte == 0 || file.written.contains(byte)),
                "{file_path:?}"
            );
        }
    }
}

#[test]
fn a_torn_write_ends_at_a_sector_and_a_reordered_one_has_holes() {
    let left = |loss, seed| {
        let mut fixture = Fixture::new();
        fixture.take(&FileOperation::Create((0, 0)));
        fixture.take(&FileOperation::SyncDirectory(0));
        fixture.take(&FileOperation::Write((0, 0), 0, 8192));
        fixture.volume.lose_power(loss, &mut Seed(seed).rng()).unwrap();
        fixture.found().remove(&(0, 0)).unwrap()
    };
    let torn: Vec<usize> = (0..40).map(|seed| left(PowerLoss::Torn, seed).len()).collect();
    assert!(torn.iter().all(|length| length % 512 == 0), "{torn:?}");
    assert!(torn.contains(&8192) && torn.iter().any(|length| *length < 8192), "{torn:?}");
    let has_hole =
        |bytes: Vec<u8>| bytes.chunks(512).any(|sector| sector.iter().all(|byte| *byte == 0));
    assert!((0..10).any(|seed| has_hole(left(PowerLoss::Reordered, seed))));
    assert!((0..10).all(|seed| left(PowerLoss::Everything, seed).is_empty()));
}

/// Returns a fixture with the empty, durable files `(0, 0)` and `(0, 1)`.
fn with_two_files() -> Fixture {
    let mut fixture = Fixture::new();
    for step in [
        FileOperation::Create((0, 0)),
        FileOperation::Create((0, 1)),
        FileOperation::SyncDirectory(0),
    ] {
        fixture.take(&step);
    }
    fixture
}

#[test]
fn two_appends_to_one_sector_survive_only_in_order() {
    let left = |seed| {
        let mut fixture = with_two_files();
        fixture.take(&FileOperation::Write((0, 0), 0, 1));
        fixture.take(&FileOperation::Write((0, 0), 1, 1));
        fixture.volume.lose_power(PowerLoss::Reordered, &mut Seed(seed).rng()).unwrap();
        fixture.found().remove(&(0, 0)).unwrap()
    };
    let left: BTreeSet<Vec<u8>> = (0..100).map(left).collect();
    let left: Vec<_> = left.into_iter().collect();
    assert_eq!(left, [&[][..], &[0], &[0, 0], &[1], &[1, 0], &[1, 2]]);
}

#[test]
fn a_file_and_its_name_are_written_back_once_they_have_expired() {
    let just_before = DIRTY_EXPIRY - Duration::from_millis(1);
    for (age, expected) in [(just_before, None), (DIRTY_EXPIRY, Some(vec![1, 3]))] {
        let mut fixture = with_two_files();
        fixture.take(&FileOperation::Create((0, 2)));
        fixture.take(&FileOperation::Write((0, 2), 0, 1));
        fixture.volume.write_back(Duration::ZERO).unwrap();
        fixture.take(&FileOperation::Write((0, 0), 0, 1));
        fixture.take(&FileOperation::Write((0, 2), 1, 1));
        fixture.volume.write_back(DIRTY_EXPIRY / 2).unwrap();
        fixture.volume.write_back(age).unwrap();
        fixture.volume.lose_power(PowerLoss::Everything, &mut Seed(1).rng()).unwrap();
        assert_eq!(fixture.found().get(&(0, 2)), expected.as_ref(), "{age:?}");
        assert_eq!(fixture.found()[&(0, 0)], b"", "it became dirty later");
    }
}

#[test]
fn a_removed_file_is_deleted_only_when_it_cannot_come_back() {
    let mut fixture = with_two_files();
    let stored = |fixture: &mut Fixture| {
        fixture.volume.write_back(Duration::ZERO).unwrap();
        files_in(&fixture.directory.path().join("store")).len()
    };
    let (open, _) = fixture.find((0, 1)).unwrap();
    fixture.volume.tree.hold(open).unwrap();
    fixture.take(&FileOperation::Remove((0, 0)));
    fixture.take(&FileOperation::Remove((0, 1)));
    assert_eq!(stored(&mut fixture), 2);
    fixture.take(&FileOperation::SyncDirectory(0));
    assert_eq!(stored(&mut fixture), 1);
    fixture.volume.tree.release(open, 1);
    assert_eq!(stored(&mut fixture), 0);
}

#[test]
fn a_power_cut_undoes_the_truncation_of_a_huge_sparse_file() {
    const TIB: u64 = 1 << 40;
    let mut fixture = with_two_files();
    let (ino, _) = fixture.find((0, 0)).unwrap();
    let (file, unsynced) = fixture.volume.file(ino).unwrap();
    unsynced.resize(file, TIB).unwrap();
    unsynced.write(file, TIB / 2, b"data").unwrap();
    unsynced.sync(unsynced.mark(), WHOLE_FILE);
    unsynced.resize(file, 0).unwrap();
    fixture.volume.lose_power(PowerLoss::Everything, &mut Seed(1).rng()).unwrap();
    assert_eq!(fixture.volume.length(ino).unwrap(), TIB);
    assert_eq!(fixture.volume.read(ino, TIB / 2 - 1, 6).unwrap(), b"\0data\0");
}
