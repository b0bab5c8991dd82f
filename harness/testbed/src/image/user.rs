//! [`User`]: the only user of a container.

use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::Image;
use super::root::{Root, path_of};

/// The user as whom a container runs. It owns all files. Outside the container, it maps to the user
/// who runs Labrys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "named as in passwd(5)")]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    pub home: String,
}

impl User {
    /// Returns the user that `wanted` names as `USER[:GROUP]`, or else the user in the image's
    /// configuration.
    ///
    /// If neither names a user, returns the first owner of one of the `volumes` other than root, or
    /// else root. Many images start as root only to switch to the owner of their volume. A
    /// container with one user cannot switch, so it has to start as that owner.
    pub fn of(image: &Image, wanted: Option<&str>, volumes: &[String]) -> Result<User> {
        let root = Root::new(&image.root).with_context(|| image.root.display().to_string())?;
        let named = wanted.or(Some(image.user.as_str()).filter(|user| !user.is_empty()));
        let owner = volumes.iter().find_map(|volume| owner(&root, volume)).unwrap_or(0).to_string();
        User::look_up(named.unwrap_or(&owner), &root.read("/etc/passwd"), &root.read("/etc/group"))
    }

    fn look_up(wanted: &str, passwd: &str, groups: &str) -> Result<User> {
        fn entry<'a>(table: &'a str, key: &str) -> Vec<&'a str> {
            let mut entries = table.lines().map(|line| line.split(':').collect::<Vec<_>>());
            entries
                .find(|fields| fields[0] == key || fields.get(2) == Some(&key))
                .unwrap_or_default()
        }
        let (user, group) = wanted.split_once(':').unwrap_or((wanted, ""));
        let id = |table, name: &str| match name {
            "root" => Some(0),
            _ => entry(table, name).get(2).unwrap_or(&name).parse().ok(),
        };
        let account = entry(passwd, user);
        let gid = match group {
            "" => account.get(3).unwrap_or(&"0").parse().ok(),
            group => id(groups, group),
        };
        let (uid, gid) = id(passwd, user).zip(gid).with_context(|| {
            format!(
                "the image has no user `{wanted}`. Set `container.user` to another name, or to a \
                 number"
            )
        })?;
        Ok(User { uid, gid, home: (*account.get(5).unwrap_or(&"/")).to_owned() })
    }
}

/// Returns the owner of a path in the image, unless that is root.
///
/// umoci keeps the original owner in an extended attribute, as a Protocol Buffers message whose
/// first field is the UID (<https://rootlesscontaine.rs>).
fn owner(root: &Root, path: &str) -> Option<u32> {
    let file = root.open(Path::new(path)).ok()?;
    let mut message = [0_u8; 16];
    rustix::fs::getxattr(path_of(&file), "user.rootlesscontainers", &mut message[..]).ok()?;
    let [0x08, varint @ ..] = message else { return None };
    let last = varint.iter().position(|byte| byte & 0x80 == 0)?;
    let uid =
        varint[..=last].iter().rev().fold(0_u32, |uid, byte| uid << 7 | u32::from(byte & 0x7f));
    Some(uid).filter(|uid| ![0, u32::MAX].contains(uid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_are_names_or_numbers() {
        let look_up = |wanted| {
            let user =
                User::look_up(wanted, "\ndb:x:999:998::/var/db:/bin/sh", "staff:x:50:").ok()?;
            Some(format!("{} {} {}", user.uid, user.gid, user.home))
        };
        for (wanted, expected) in [
            ("db", Some("999 998 /var/db")),
            ("999:staff", Some("999 50 /var/db")),
            ("1000", Some("1000 0 /")),
            ("root:7", Some("0 7 /")),
            ("nobody", None),
            ("db:wheel", None),
        ] {
            assert_eq!(look_up(wanted).as_deref(), expected, "{wanted}");
        }
    }
}
