//! The files and directories that programs see, stored in an ordinary directory under the same
//! names.
//!
//! A second directory, the *store*, has a hard link to every file, named by its inode number, and
//! holds the directories that have no name. So a file that was removed stays usable, and can get
//! its name back, without an open descriptor. Errors carry errno values, so that FUSE can pass them
//! on.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use labrys_sort::SharedSort as _;
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG, S_ISGID};
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::time::TimeSpec;
use rustix::fs::{XattrFlags, lgetxattr, lremovexattr, lsetxattr};

use super::names::{Attribute, Ino, ROOT, Update};

/// Maximum length of a name, in bytes.
pub(super) const NAME_MAX: usize = 255;

/// Maximum length of the value of an extended attribute, in bytes (xattr(7)).
const XATTR_SIZE_MAX: usize = 64 * 1024;

/// Maximum number of files that are kept open.
const MAX_OPEN: usize = 128;

/// An inode to create.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewNode<'a> {
    /// Type and permissions, as in `st_mode`.
    pub mode: u32,
    pub device: u32,
    /// The target, if this is a symbolic link.
    pub target: &'a Path,
    pub uid: u32,
    pub gid: u32,
}

/// Attributes to change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attributes {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub accessed: Option<TimeSpec>,
    pub modified: Option<TimeSpec>,
}

#[derive(Clone, Debug)]
pub(super) struct DirectoryEntry {
    pub name: OsString,
    pub ino: Ino,
    /// The `S_IFMT` bits of the mode.
    pub format: u32,
}

#[derive(Debug, Default)]
struct Node {
    /// The `S_IFMT` bits of the mode.
    format: u32,
    /// Each name with its directory. A directory has at most one.
    names: BTreeSet<(Ino, OsString)>,
    /// Empty unless this is a directory.
    entries: BTreeMap<OsString, Ino>,
    /// Number of references that the kernel holds.
    references: u64,
}

#[derive(Debug)]
pub(super) struct Tree {
    root: PathBuf,
    store: PathBuf,
    nodes: BTreeMap<Ino, Node>,
    /// The inodes without a name, except the root.
    nameless: BTreeSet<Ino>,
    open: BTreeMap<Ino, File>,
    last: Ino,
}

impl Tree {
    /// Reads the tree at `root`, and creates an empty `store`, which must be on the same mount.
    pub fn open(root: &Path, store: &Path) -> io::Result<Tree> {
        if store.exists() {
            fs::remove_dir_all(store)?;
        }
        fs::create_dir(store)?;
        let mut tree = Tree {
            root: root.to_owned(),
            store: store.to_owned(),
            nodes: BTreeMap::new(),
            nameless: BTreeSet::new(),
            open: BTreeMap::new(),
            last: ROOT,
        };
        tree.nodes.insert(ROOT, Node { format: S_IFDIR, ..Node::default() });
        tree.load(ROOT, &mut BTreeMap::new())?;
        Ok(tree)
    }

    /// `loaded` maps the inode numbers of the underlying file system to ours, so that hard links
    /// stay one file.
    fn load(&mut self, directory: Ino, loaded: &mut BTreeMap<u64, Ino>) -> io::Result<()> {
        let mut found = fs::read_dir(self.path(directory)?)?.collect::<io::Result<Vec<_>>>()?;
        found.shared_sort_by_key(fs::DirEntry::file_name);
        for entry in found {
            let metadata = entry.metadata()?;
            let ino = *loaded.entry(metadata.ino()).or_insert_with(|| self.add(metadata.mode()));
            self.add_name(directory, &entry.file_name(), ino)?;
            if metadata.is_dir() {
                self.load(ino, loaded)?;
            } else if self.node(ino)?.names.len() == 1 {
                fs::hard_link(entry.path(), self.stored(ino))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, mode: u32) -> Ino {
        self.last += 1;
        self.nodes.insert(self.last, Node { format: mode & S_IFMT, ..Node::default() });
        self.nameless.insert(self.last);
        self.last
    }

    fn node(&self, ino: Ino) -> io::Result<&Node> {
        Ok(self.nodes.get(&ino).ok_or(Errno::ESTALE)?)
    }

    fn node_mut(&mut self, ino: Ino) -> io::Result<&mut Node> {
        Ok(self.nodes.get_mut(&ino).ok_or(Errno::ESTALE)?)
    }

    fn stored(&self, ino: Ino) -> PathBuf {
        self.store.join(ino.to_string())
    }

    /// Returns a path of the inode in the underlying file system.
    pub fn path(&self, ino: Ino) -> io::Result<PathBuf> {
        let node = self.node(ino)?;
        match node.names.first() {
            Some((directory, name)) if node.format == S_IFDIR => {
                Ok(self.path(*directory)?.join(name))
            }
            None if ino == ROOT => Ok(self.root.clone()),
            Some(_) | None => Ok(self.stored(ino)),
        }
    }

    /// Returns a path relative to the root, for display. It is empty if the inode has no name.
    pub fn name(&self, ino: Ino) -> PathBuf {
        match self.nodes.get(&ino).and_then(|node| node.names.first()) {
            Some((directory, name)) => self.name(*directory).join(name),
            None => PathBuf::new(),
        }
    }

    pub fn has_name(&self, ino: Ino) -> bool {
        self.nodes.contains_key(&ino) && !self.nameless.contains(&ino)
    }

    pub fn is_directory(&self, ino: Ino) -> bool {
        self.nodes.get(&ino).is_some_and(|node| node.format == S_IFDIR)
    }

    pub fn has_entries(&self, ino: Ino) -> bool {
        self.nodes.get(&ino).is_some_and(|node| !node.entries.is_empty())
    }

    /// Returns all regular files, in inode order.
    pub fn files(&self) -> impl Iterator<Item = Ino> {
        self.nodes.iter().filter(|(_, node)| node.format == S_IFREG).map(|(ino, _)| *ino)
    }

    pub fn lookup(&self, directory: Ino, name: &OsStr) -> io::Result<Option<Ino>> {
        if name.len() > NAME_MAX {
            return Err(Errno::ENAMETOOLONG.into());
        }
        Ok(self.node(directory)?.entries.get(name).copied())
    }

    /// Lists `.`, `..` and then the entries of a directory in name order.
    pub fn list(&self, directory: Ino) -> io::Result<Vec<DirectoryEntry>> {
        let node = self.node(directory)?;
        let parent = node.names.first().map_or(ROOT, |(parent, _)| *parent);
        let dots = [(".".into(), directory), ("..".into(), parent)];
        let entries =
            dots.into_iter().chain(node.entries.iter().map(|(name, ino)| (name.clone(), *ino)));
        entries
            .map(|(name, ino)| Ok(DirectoryEntry { name, ino, format: self.node(ino)?.format }))
            .collect()
    }

    /// Returns the metadata of an inode and its number of links, which excludes the one in the
    /// store.
    pub fn metadata(&self, ino: Ino) -> io::Result<(Metadata, u32)> {
        let metadata = match self.open.get(&ino) {
            Some(file) => file.metadata()?,
            None => fs::symlink_metadata(self.path(ino)?)?,
        };
        let is_named_directory = metadata.is_dir() && self.has_name(ino);
        let links =
            if is_named_directory { metadata.nlink() } else { self.node(ino)?.names.len() as u64 };
        Ok((metadata, u32::try_from(links).unwrap_or(u32::MAX)))
    }

    pub fn set_attributes(&self, ino: Ino, attributes: Attributes) -> io::Result<()> {
        let Attributes { mode, uid, gid, accessed, modified } = attributes;
        let path = self.path(ino)?;
        if uid.is_some() || gid.is_some() {
            lchown(&path, uid, gid)?;
        }
        // `chmod` would follow a symbolic link.
        if let Some(mode) = mode
            && self.node(ino)?.format != S_IFLNK
        {
            fs::set_permissions(&path, Permissions::from_mode(mode & !S_IFMT))?;
        }
        if accessed.is_some() || modified.is_some() {
            let [accessed, modified] =
                [accessed, modified].map(|time| time.unwrap_or(TimeSpec::UTIME_OMIT));
            utimensat(AT_FDCWD, &path, &accessed, &modified, UtimensatFlags::NoFollowSymlink)?;
        }
        Ok(())
    }

    /// Returns the mode and the owner of an inode.
    pub fn access(&self, ino: Ino) -> io::Result<Attribute> {
        let (metadata, _) = self.metadata(ino)?;
        Ok(Attribute::Access { mode: metadata.mode(), uid: metadata.uid(), gid: metadata.gid() })
    }

    pub fn extended_attribute(&self, ino: Ino, name: &OsStr) -> io::Result<Attribute> {
        let mut buffer = vec![0; XATTR_SIZE_MAX];
        let value = match lgetxattr(self.path(ino)?, name, &mut buffer[..]) {
            Ok(length) => Some(buffer[..length].to_vec()),
            Err(rustix::io::Errno::NODATA) => None,
            Err(errno) => return Err(errno.into()),
        };
        Ok(Attribute::Extended { name: name.to_owned(), value })
    }

    /// Gives an attribute an earlier value, unless its inode has been deleted.
    pub fn restore(&self, ino: Ino, attribute: &Attribute) -> io::Result<()> {
        let Ok(path) = self.path(ino) else { return Ok(()) };
        match attribute {
            Attribute::Access { mode, uid, gid } => {
                let [mode, uid, gid] = [*mode, *uid, *gid].map(Some);
                let attributes = Attributes { mode, uid, gid, accessed: None, modified: None };
                self.set_attributes(ino, attributes)
            }
            Attribute::Extended { name, value: Some(value) } => {
                Ok(lsetxattr(path, name, value, XattrFlags::empty())?)
            }
            Attribute::Extended { name, value: None } => match lremovexattr(path, name) {
                // The kernel has removed it, as it does with `security.capability` at a write.
                Err(rustix::io::Errno::NODATA) => Ok(()),
                removed => Ok(removed?),
            },
        }
    }

    /// Opens a regular file.
    pub fn file(&mut self, ino: Ino) -> io::Result<&File> {
        if !self.open.contains_key(&ino) {
            if self.node(ino)?.format != S_IFREG {
                return Err(Errno::EINVAL.into());
            }
            if self.open.len() == MAX_OPEN {
                self.open.pop_first();
            }
            self.open
                .insert(ino, OpenOptions::new().read(true).write(true).open(self.stored(ino))?);
        }
        Ok(&self.open[&ino])
    }

    /// Creates an inode without a name. If `directory` has the set-group-ID bit, the inode inherits
    /// its group.
    pub fn create(&mut self, directory: Ino, new: NewNode<'_>) -> io::Result<Ino> {
        let (parent, _) = self.metadata(directory)?;
        let inherited = parent.mode() & S_ISGID;
        let gid = if inherited == 0 { new.gid } else { parent.gid() };
        let path = self.stored(self.last + 1);
        let mut mode = new.mode;
        match mode & S_IFMT {
            S_IFDIR => {
                fs::create_dir(&path)?;
                mode |= inherited;
            }
            S_IFLNK => symlink(new.target, &path)?,
            format => {
                mknod(&path, SFlag::from_bits_truncate(format), Mode::S_IRUSR, new.device.into())?
            }
        }
        let ino = self.add(mode);
        let mode = Some(mode);
        let uid = Some(new.uid);
        let gid = Some(gid);
        self.set_attributes(ino, Attributes { mode, uid, gid, accessed: None, modified: None })?;
        Ok(ino)
    }

    /// Changes names. All old names are removed first, because a rename may exchange two.
    pub fn apply(&mut self, updates: &[Update]) -> io::Result<()> {
        for Update { directory, name, before, .. } in updates {
            debug_assert_eq!(self.lookup(*directory, name)?, *before);
            if let Some(ino) = before {
                self.detach(*directory, name, *ino)?;
            }
        }
        for Update { directory, name, after, .. } in updates {
            let Some(ino) = *after else { continue };
            let stored = self.stored(ino);
            let path = self.path(*directory)?.join(name);
            if self.is_directory(ino) {
                fs::rename(stored, path)
            } else {
                fs::hard_link(stored, path)
            }?;
            self.add_name(*directory, name, ino)?;
        }
        Ok(())
    }

    fn add_name(&mut self, directory: Ino, name: &OsStr, ino: Ino) -> io::Result<()> {
        self.node_mut(directory)?.entries.insert(name.to_owned(), ino);
        self.node_mut(ino)?.names.insert((directory, name.to_owned()));
        self.nameless.remove(&ino);
        Ok(())
    }

    fn detach(&mut self, directory: Ino, name: &OsStr, ino: Ino) -> io::Result<()> {
        let path = self.path(directory)?.join(name);
        if self.is_directory(ino) {
            fs::rename(path, self.stored(ino))
        } else {
            fs::remove_file(path)
        }?;
        self.node_mut(directory)?.entries.remove(name);
        let names = &mut self.node_mut(ino)?.names;
        names.remove(&(directory, name.to_owned()));
        if names.is_empty() {
            self.nameless.insert(ino);
        }
        Ok(())
    }

    /// Removes everything that is in or below a directory without a name.
    pub fn empty_nameless_directories(&mut self) -> io::Result<()> {
        let mut pending: Vec<Ino> = self.nameless.iter().copied().collect();
        while let Some(directory) = pending.pop() {
            for (name, ino) in self.node(directory)?.entries.clone() {
                self.detach(directory, &name, ino)?;
                pending.push(ino);
            }
        }
        Ok(())
    }

    /// Counts a reference of the kernel to an inode.
    pub fn hold(&mut self, ino: Ino) -> io::Result<()> {
        self.node_mut(ino)?.references += 1;
        Ok(())
    }

    /// Drops references of the kernel, and returns how many remain.
    pub fn release(&mut self, ino: Ino, references: u64) -> u64 {
        let Some(node) = self.nodes.get_mut(&ino) else { return 0 };
        node.references = node.references.saturating_sub(references);
        node.references
    }

    /// Deletes and returns the inodes that have no name, are not in `spared`, and are unknown to
    /// the kernel.
    pub fn delete_unused(&mut self, spared: &BTreeSet<Ino>) -> io::Result<Vec<Ino>> {
        let is_unused = |ino: &Ino| self.nodes[ino].references == 0;
        let unused: Vec<Ino> =
            self.nameless.difference(spared).copied().filter(is_unused).collect();
        for ino in &unused {
            let path = self.stored(*ino);
            if self.is_directory(*ino) { fs::remove_dir(path) } else { fs::remove_file(path) }?;
            self.nodes.remove(ino);
            self.nameless.remove(ino);
            self.open.remove(ino);
        }
        Ok(unused)
    }
}
