//! Copies of a node's logs, which no power cut reaches.
//!
//! Nothing tells a log from a write-ahead log in text, so a cut spares no file. Instead, what a
//! file has gained is first appended to a copy, at the same path beside the mount point. The logs
//! that the description names are copied as they grow. Any other text file that the node has
//! changed is copied from the first cut on, those in its data directory to [`Layout::DATA_COPIES`].
//! Such a copy holds what the file would hold if the cuts had taken nothing, so it is emptied when
//! the node empties the file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use walkdir::WalkDir;
use walkdir::os::unix::MetadataExt as _;

use super::command::Layout;

/// So many bytes are read a second time, to notice that a file was emptied or replaced.
const OVERLAP_BYTES: u64 = 64;

/// A file is text if so many of its first bytes have no NUL, as for Git.
const SAMPLE_BYTES: u64 = 8000;

/// The most symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

#[derive(Debug)]
pub(super) struct LogCopies {
    mount_point: PathBuf,
    /// A path to the disk's files that this process can use without waiting for itself.
    root: PathBuf,
    /// `None` until the node is set up.
    layout: Option<Layout>,
    /// The time of the last change of each file that the set-up has left.
    installed: BTreeMap<PathBuf, (i64, i64)>,
    /// How far each file has been copied.
    copied: BTreeMap<PathBuf, Progress>,
    /// The files that could not be copied, so that each is reported once.
    failed: BTreeSet<PathBuf>,
}

#[derive(Debug, Default)]
struct Progress {
    offset: u64,
    /// The bytes before the offset.
    overlap: Vec<u8>,
}

impl Progress {
    fn at(file: &File, offset: u64) -> io::Result<Progress> {
        let start = offset.saturating_sub(OVERLAP_BYTES);
        let mut overlap = vec![0; (offset - start) as usize];
        file.read_exact_at(&mut overlap, start)?;
        Ok(Progress { offset, overlap })
    }

    fn fits(&self, file: &File) -> bool {
        Progress::at(file, self.offset).is_ok_and(|found| found.overlap == self.overlap)
    }
}

impl LogCopies {
    /// The disk must not be mounted yet.
    pub fn new(mount_point: &Path, root: &Path) -> io::Result<LogCopies> {
        Ok(LogCopies {
            mount_point: mount_point.canonicalize()?,
            root: root.to_owned(),
            layout: None,
            installed: BTreeMap::new(),
            copied: BTreeMap::new(),
            failed: BTreeSet::new(),
        })
    }

    /// Ends the set-up of the node.
    pub fn begin(&mut self, layout: &Layout) {
        self.layout = Some(layout.clone());
        self.installed = self.files().collect();
        self.follow_named();
    }

    /// Returns whether the description names this file as a log.
    pub fn is_named(&self, name: &Path) -> bool {
        self.layout.iter().any(|layout| layout.logs.iter().any(|log| log == name))
    }

    /// Copies what the named logs have gained.
    pub fn follow_named(&mut self) {
        for name in self.layout.iter().flat_map(|layout| layout.logs.clone()).collect::<Vec<_>>() {
            self.follow(&name);
        }
    }

    /// Copies what a write has added to a file, if that has a copy or is a named log.
    pub fn after_write(&mut self, name: &Path) {
        if self.copied.contains_key(name) {
            self.follow(name);
        }
        // A named log may be a link to it.
        self.follow_named();
    }

    /// Copies what a cut could take from any log.
    pub fn before_cut(&mut self) {
        let changed = self.files().filter(|(name, changed)| {
            !self.copied.contains_key(name) && self.installed.get(name) != Some(changed)
        });
        let new: Vec<PathBuf> = changed.map(|(name, _)| name).collect();
        for name in new {
            if self.is_text(&name) {
                self.follow(&name);
            }
        }
        self.follow_all();
    }

    /// Skips what has survived a cut: the copies have all of it, without holes and torn lines.
    pub fn after_cut(&mut self) {
        for name in self.copied.keys().cloned().collect::<Vec<_>>() {
            let at_end = |file: File| Progress::at(&file, file.metadata().ok()?.len()).ok();
            let progress = self.open(&name).and_then(at_end).unwrap_or_default();
            self.copied.insert(name.clone(), progress);
            if let Err(error) = self.end_line(&name) {
                self.report(&name, &error);
            }
        }
    }

    /// Brings all copies up to date.
    pub fn follow_all(&mut self) {
        self.follow_named();
        for name in self.copied.keys().cloned().collect::<Vec<_>>() {
            self.follow(&name);
        }
    }

    /// Returns the regular files, with the times of their last changes.
    fn files(&self) -> impl Iterator<Item = (PathBuf, (i64, i64))> {
        let walk = |layout: &Layout| {
            // The copies that a fault makes of the data directory.
            let copies = format!("{}.labrys-", layout.data.display());
            WalkDir::new(&self.root).into_iter().filter_entry(move |entry| {
                !entry.file_name().to_string_lossy().starts_with(&copies)
            })
        };
        self.layout.iter().flat_map(walk).flatten().filter_map(|entry| {
            let metadata = entry.metadata().ok().filter(walkdir::Metadata::is_file)?;
            let name = entry.path().strip_prefix(&self.root).ok()?.to_owned();
            Some((name, (metadata.ctime(), metadata.ctime_nsec())))
        })
    }

    fn is_text(&self, name: &Path) -> bool {
        let mut sample = Vec::new();
        let read = self.open(name).map(|file| file.take(SAMPLE_BYTES).read_to_end(&mut sample));
        matches!(read, Some(Ok(1..))) && !sample.contains(&0)
    }

    /// Opens a regular file. Resolves symbolic links itself, because one that leads through the
    /// mount point would make the disk wait for itself.
    fn open(&self, name: &Path) -> Option<File> {
        let bypass = |path: &Path| match path.strip_prefix(&self.mount_point) {
            Ok(inside) => self.root.join(inside),
            Err(_) => path.to_owned(),
        };
        let mut resolved = self.mount_point.clone();
        let mut rest = name.to_owned();
        let mut links = 0;
        while let Some(first) = rest.components().next() {
            let mut later: PathBuf = rest.components().skip(1).collect();
            if first == Component::ParentDir {
                resolved.pop();
            } else if let Ok(target) = bypass(&resolved.join(first)).read_link() {
                links += 1;
                if links > MAX_LINKS {
                    return None;
                }
                later = target.join(later);
            } else {
                resolved.push(first);
            }
            rest = later;
        }
        let path = bypass(&resolved);
        // Opening a FIFO would block.
        if path.is_file() { File::open(path).ok() } else { None }
    }

    fn copy_path(&self, name: &Path) -> PathBuf {
        match self.layout.as_ref().and_then(|layout| name.strip_prefix(&layout.data).ok()) {
            Some(inside) if !self.is_named(name) => {
                self.mount_point.with_file_name(Layout::DATA_COPIES).join(inside)
            }
            Some(_) | None => self.mount_point.with_file_name(name),
        }
    }

    fn follow(&mut self, name: &Path) {
        if !self.failed.contains(name)
            && let Some(file) = self.open(name)
            && let Err(error) = self.copy_gain(name, file)
        {
            self.report(name, &error);
        }
    }

    fn copy_gain(&mut self, name: &Path, mut file: File) -> io::Result<()> {
        let path = self.copy_path(name);
        if !self.copied.contains_key(name) {
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            // A file that exists is one of Labrys's own.
            File::create_new(&path)?;
            self.copied.insert(name.to_owned(), Progress::default());
        }
        let progress = &self.copied[name];
        let start = if progress.fits(&file) {
            progress.offset
        } else if self.is_named(name) {
            self.end_line(name)?;
            0
        } else {
            // The node may rewrite this file for every request.
            File::create(&path)?;
            0
        };
        let mut end = start;
        if file.metadata()?.len() > start {
            file.seek(SeekFrom::Start(start))?;
            end += io::copy(&mut file, &mut OpenOptions::new().append(true).open(&path)?)?;
        }
        // This fails if the node has just emptied the file.
        self.copied.insert(name.to_owned(), Progress::at(&file, end).unwrap_or_default());
        Ok(())
    }

    /// Ends the last line of a copy, so that the next one does not continue it.
    fn end_line(&self, name: &Path) -> io::Result<()> {
        let mut copy = OpenOptions::new().read(true).append(true).open(self.copy_path(name))?;
        match Progress::at(&copy, copy.metadata()?.len())?.overlap.last() {
            None | Some(b'\n') => Ok(()),
            Some(_) => copy.write_all(b"\n"),
        }
    }

    fn report(&mut self, name: &Path, error: &io::Error) {
        if self.failed.insert(name.to_owned()) {
            eprintln!("cannot keep a copy of {}: {error}", name.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn copies_have_each_line_once_whatever_cuts_and_the_node_do_to_a_log() {
        let node = tempfile::tempdir().unwrap();
        let [mount_point, root] = ["disk", "underneath"].map(|name| node.path().join(name));
        fs::create_dir(&mount_point).unwrap();
        fs::create_dir_all(root.join("data")).unwrap();
        fs::create_dir(root.join("logs")).unwrap();
        fs::write(root.join("installed"), "by prepare\n").unwrap();
        fs::write(node.path().join("ours"), "Labrys's\n").unwrap();
        symlink(mount_point.join("data/1.log"), root.join("current")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let mut copies = LogCopies::new(&mount_point, &root).unwrap();
        copies.begin(&Layout { data: "data".into(), logs: vec!["current".into(), "loop".into()] });

        let logs = ["data/1.log", "logs/other"];
        let write = |text: &str| logs.map(|log| fs::write(root.join(log), text).unwrap());
        for (name, content) in [("data/wal", "text"), ("binary", "a\0"), ("ours", "node's")] {
            fs::write(root.join(name), content).unwrap();
        }
        write("one\ntwo\nthr");
        copies.before_cut();
        write("\0\0\0\0tw");
        copies.after_cut();
        write("\0\0\0\0twfour\n");
        copies.before_cut();
        copies.after_cut();
        let read = |name| fs::read_to_string(node.path().join(name)).ok();
        for copy in ["current", "logs/other"] {
            assert_eq!(read(copy).unwrap(), "one\ntwo\nthr\nfour\n");
        }
        write("emptied\n");
        copies.follow_all();
        assert_eq!(read("current").unwrap(), "one\ntwo\nthr\nfour\nemptied\n");
        assert_eq!(read("logs/other").unwrap(), "emptied\n");
        assert_eq!(["installed", "binary", "data/wal", "loop"].map(read), [const { None }; 4]);
        assert_eq!(read("data.labrys-text/wal").unwrap(), "text\n");
        assert_eq!(read("ours").unwrap(), "Labrys's\n");
    }
}
