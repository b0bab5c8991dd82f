//! [`Disk`] on the real file system.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Disk, PageFile};
use crate::server::failpoints::{self, Failpoints, Point};

/// A real directory. Once a file has been written, it is kept open.
pub struct RealDisk {
    directory: PathBuf,
    open: BTreeMap<String, File>,
    /// An injected error appears as an I/O error whose source is [`failpoints::Reached`].
    failpoints: Option<Arc<Failpoints>>,
}

impl RealDisk {
    /// Opens `directory`, creating it if necessary. Afterwards the directory survives a power loss,
    /// even if a crashed process had created it or one of its ancestors without syncing.
    pub fn open(directory: &Path) -> io::Result<RealDisk> {
        create_durably(directory)?;
        Ok(RealDisk { directory: directory.to_owned(), open: BTreeMap::new(), failpoints: None })
    }

    /// Enables `failpoints` on this disk.
    #[must_use]
    pub fn with_failpoints(self, failpoints: Option<Arc<Failpoints>>) -> RealDisk {
        RealDisk { failpoints, ..self }
    }

    fn pass(&self, point: Point) -> io::Result<()> {
        failpoints::pass(self.failpoints.as_deref(), point).map_err(io::Error::other)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn file(&mut self, name: &str) -> io::Result<&mut File> {
        if !self.open.contains_key(name) {
            let file = OpenOptions::new().append(true).open(self.path(name))?;
            self.open.insert(name.to_owned(), file);
        }
        self.open.get_mut(name).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }
}

/// Creates the missing components of `directory`, and syncs the directory entry of each. It also
/// syncs the entry of the deepest component that already existed, which a crashed process may have
/// created without syncing. The ancestors of that component need no sync: this function syncs each
/// component before it creates the next, so a crash leaves at most the deepest one unsynced.
fn create_durably(directory: &Path) -> io::Result<()> {
    let parent = match directory.parent() {
        None => return Ok(()), // the root
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
    };
    if directory.is_dir() {
        return match File::open(parent) {
            Ok(parent) => parent.sync_all(),
            // This process cannot have created anything in a directory that it may not read.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(error),
        };
    }
    create_durably(parent)?;
    match fs::create_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => File::open(parent)?.sync_all(),
    }
}

/// Returns whether `name` is a log segment ([`crate::wal::segment_name`]).
fn is_log_segment(name: &str) -> bool {
    name.starts_with("wal-")
}

impl PageFile for File {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(out, offset)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write_all_at(data, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            // The store creates only UTF-8 names.
            if let (true, Ok(name)) =
                (entry.file_type()?.is_file(), entry.file_name().into_string())
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path(name))
    }

    fn open_pages(&self, name: &str) -> io::Result<Box<dyn PageFile>> {
        Ok(Box::new(OpenOptions::new().read(true).write(true).open(self.path(name))?))
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let file = OpenOptions::new().append(true).create_new(true).open(self.path(name))?;
        self.open.insert(name.to_owned(), file);
        Ok(())
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.file(name)?.write_all(bytes)
    }

    fn truncate(&mut self, name: &str, length_bytes: u64) -> io::Result<()> {
        self.file(name)?.set_len(length_bytes)
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        if !is_log_segment(name) {
            return self.file(name)?.sync_data();
        }
        self.pass(Point::BeforeWalSync)?;
        self.file(name)?.sync_data()?;
        self.pass(Point::AfterWalSync)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.pass(Point::BeforeSnapshotRename)?;
        self.open.remove(from);
        self.open.remove(to);
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        if is_log_segment(name) {
            self.pass(Point::BeforeLogRemove)?;
        }
        self.open.remove(name);
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::cannot;
    use crate::exit::Exit;
    use crate::server::failpoints::{FailpointCommand, Reached};

    #[test]
    fn appended_data_is_read_back_after_rename_and_truncate() {
        let directory = tempfile::tempdir().unwrap();
        let mut disk = RealDisk::open(&directory.path().join("deep/er")).unwrap();
        disk.create("a").unwrap();
        disk.append("a", b"hello ").unwrap();
        disk.append("a", b"world").unwrap();
        disk.sync("a").unwrap();
        disk.rename("a", "b").unwrap();
        disk.sync_directory().unwrap();
        disk.truncate("b", 7).unwrap();
        disk.append("b", b"!").unwrap();
        assert_eq!(disk.read("b").unwrap(), b"hello w!");
        let pages = disk.open_pages("b").unwrap();
        let mut part = [0; 3];
        pages.read_at(4, &mut part).unwrap();
        assert_eq!(&part, b"o w");
        assert_eq!(pages.read_at(6, &mut part).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(disk.list().unwrap(), ["b"]);
        assert_eq!(disk.create("b").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        disk.remove("b").unwrap();
        assert!(disk.list().unwrap().is_empty());
    }

    #[test]
    fn failpoints_surface_as_disk_errors() {
        let directory = tempfile::tempdir().unwrap();
        let failpoints = Arc::new(Failpoints::default());
        let mut disk = RealDisk::open(directory.path())
            .unwrap()
            .with_failpoints(Some(Arc::clone(&failpoints)));
        for name in ["wal-1.log", "other"] {
            disk.create(name).unwrap();
        }
        for point in Point::ALL {
            let action = failpoints::Action::Error;
            failpoints.execute(FailpointCommand::Set { point: *point, action, times: None });
        }
        disk.sync("other").unwrap();
        let reached =
            |error: io::Error| error.get_ref().unwrap().downcast_ref::<Reached>().unwrap().point;
        assert_eq!(reached(disk.sync("wal-1.log").unwrap_err()), Point::BeforeWalSync);
        assert_eq!(reached(disk.rename("other", "new").unwrap_err()), Point::BeforeSnapshotRename);
        let removal = disk.remove("wal-1.log").unwrap_err();
        let exit = Exit::from(&cannot("remove", "wal-1.log")(removal));
        assert_eq!(exit, Exit::Failpoint);
        disk.remove("other").unwrap();
        assert_eq!(disk.list().unwrap(), ["wal-1.log"]);
    }
}
