//! Identifies namespaces by the inode numbers of `/proc/PID/ns/*`.
//!
//! The kernel reuses an inode number once its namespace is gone. To identify a namespace later,
//! also record something unique, such as the start time of a process in it.

use std::os::linux::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// The namespaces of a process, by their inode numbers.
#[allow(missing_docs, reason = "the fields use the kernel's names")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespaces {
    pub network: u64,
    pub mount: u64,
    pub pid: u64,
    pub user: u64,
}

impl Namespaces {
    /// Returns the namespaces of this process.
    pub fn of_this_process() -> Result<Namespaces> {
        let inode = |name: &str| {
            let path = Path::new("/proc/self/ns").join(name);
            namespace_inode(&path).with_context(|| path.display().to_string())
        };
        Ok(Namespaces {
            network: inode("net")?,
            mount: inode("mnt")?,
            pid: inode("pid")?,
            user: inode("user")?,
        })
    }
}

/// Returns the inode number of a namespace file, such as `/proc/self/ns/net` or `/run/netns/n1`.
pub fn namespace_inode(path: &Path) -> std::io::Result<u64> {
    std::fs::metadata(path).map(|metadata| metadata.st_ino())
}

/// Returns a hexadecimal mask from `/proc/self/status` (`CapEff`, `SigIgn`), or 0 if the field is
/// absent.
pub(crate) fn status_mask(field: &str) -> Result<u64> {
    const STATUS: &str = "/proc/self/status";
    let text = std::fs::read_to_string(STATUS).context(STATUS)?;
    Ok(mask_in(&text, field))
}

fn mask_in(status: &str, field: &str) -> u64 {
    let mut lines = status.lines().filter_map(|line| line.split_once(':'));
    let value = lines.find(|(name, _)| *name == field).map(|(_, value)| value.trim());
    value.and_then(|value| u64::from_str_radix(value, 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_field_must_match_exactly() {
        let status = "Name:\tx\nSigIgn:\t0000000000001001\nCapEff:\t000001ffffffffff\n";
        assert_eq!(mask_in(status, "SigIgn"), 0x1001);
        assert_eq!(mask_in(status, "CapEff"), 0x1ff_ffff_ffff);
        assert_eq!(mask_in(status, "Cap"), 0);
    }

    #[test]
    fn the_inode_of_a_namespace_is_that_of_the_link() {
        let link = std::fs::read_link("/proc/self/ns/net").expect("linux");
        let inode = namespace_inode(Path::new("/proc/self/ns/net")).expect("linux");
        assert_eq!(link.to_string_lossy(), format!("net:[{inode}]"));
    }
}
