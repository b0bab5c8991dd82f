//! [`Upload`]: the files of the system under test that remote machines need.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use labrys_host::{Host, HostError};

/// The most paths on one command line. Each has at most 4 KiB, and Linux allows 2 MiB.
const PATHS_PER_COMMAND: usize = 256;

/// The files to upload to remote machines.
#[derive(Clone, Debug, Default)]
pub struct Upload {
    /// A program that nodes run. `None` if all are already installed on the machines.
    pub program: Option<PathBuf>,
    /// The files and directories beside the description, by their relative paths. The empty path is
    /// the description's directory.
    pub files: BTreeMap<PathBuf, UploadFile>,
}

/// A file or a directory.
#[derive(Clone, Debug)]
pub struct UploadFile {
    /// `None` for a directory.
    pub content: Option<Vec<u8>>,
    /// Its permission bits.
    pub mode: u32,
}

impl Upload {
    /// Creates the directory `top` on `host`, with the files. It is closed to other users until
    /// each file has its mode.
    pub(super) fn send_files(&self, host: &dyn Host, top: &Path) -> Result<(), HostError> {
        let Some(own) = self.files.get(Path::new("")) else { return Ok(()) };
        let top_text = top.to_string_lossy();
        host.run("mkdir", &["-p", "-m", "700", "--", &top_text])?;
        let mut by_mode: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for (name, file) in self.files.iter().skip(1) {
            let path = top.join(name);
            match &file.content {
                Some(content) => host.write_file(&path, content)?,
                None => drop(host.run("mkdir", &["-p", "--", &path.to_string_lossy()])?),
            }
            by_mode.entry(file.mode).or_default().push(path.to_string_lossy().into_owned());
        }
        for (mode, paths) in by_mode {
            let mode = format!("{mode:o}");
            for paths in paths.chunks(PATHS_PER_COMMAND) {
                let mut arguments = vec![mode.as_str(), "--"];
                arguments.extend(paths.iter().map(String::as_str));
                host.run("chmod", &arguments)?;
            }
        }
        host.run("chmod", &[&format!("{:o}", own.mode), "--", &top_text]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;
    use crate::LocalHost;

    #[test]
    fn files_and_directories_keep_their_modes() {
        let node = tempfile::tempdir().unwrap();
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), node.path()).unwrap();
        let modes = [("", 0o755), ("run.sh", 0o750), ("tls", 0o700), ("tls/node.key", 0o600)];
        let file = |(name, mode): (&str, u32)| {
            (name.into(), UploadFile { content: name.contains('.').then(Vec::new), mode })
        };
        let top = node.path().join("system");
        Upload { program: None, files: modes.map(file).into() }.send_files(&host, &top).unwrap();
        for (name, mode) in modes {
            assert_eq!(top.join(name).metadata().unwrap().mode() & 0o777, mode, "{name}");
        }
    }
}
