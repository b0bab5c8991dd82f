//! [`NoNamespaces`]: why the isolation could not be made, and how to fix it.

use nix::errno::Errno;
use thiserror::Error;

/// This machine has none for us. Exit code 255.
#[derive(Debug, Error)]
#[error("cannot create namespaces ({errno}): {why}. {fix}")]
#[allow(missing_docs, reason = "the message says what they are")]
pub struct NoNamespaces {
    pub errno: Errno,
    pub why: String,
    pub fix: String,
}

/// Settings that can forbid namespaces: the value with which they do, one with which they do not, and whether they concern root as well.
const SETTINGS: [(&str, u64, u64, bool); 4] = [
    ("user.max_user_namespaces", 0, 10_000, false),
    ("user.max_net_namespaces", 0, 10_000, true),
    // Debian's and Arch's kernels.
    ("kernel.unprivileged_userns_clone", 0, 1, false),
    // Ubuntu's, from 23.10.
    ("kernel.apparmor_restrict_unprivileged_userns", 1, 0, false),
];

const OR_ROOT: &str = "or run labrys as root";

/// The value of a setting of this machine; `None` where it does not know it.
pub(super) fn setting(name: &str) -> Option<u64> {
    let path = format!("/proc/sys/{}", name.replace('.', "/"));
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The most likely reason for `errno` from `clone(CLONE_NEWUSER | …)`, and what to do about it.
pub(super) fn diagnose(
    errno: Errno,
    is_privileged: bool,
    setting: impl Fn(&str) -> Option<u64>,
) -> (String, String) {
    for (name, forbids, allows, concerns_root) in SETTINGS {
        if setting(name) == Some(forbids) && (concerns_root || !is_privileged) {
            let fix = format!("Run `sudo sysctl -w {name}={allows}`, {OR_ROOT}");
            return (format!("{name} is {forbids}"), fix);
        }
    }
    match errno {
        Errno::ENOSPC | Errno::EUSERS => (
            "the limit on the number or the depth of namespaces is reached".to_owned(),
            format!("Raise `sysctl user.max_user_namespaces` and its siblings, {OR_ROOT}"),
        ),
        Errno::EINVAL => (
            "this kernel was built without some of the namespaces (user, mount, net, PID, UTS, IPC)".to_owned(),
            "Use a kernel that has CONFIG_USER_NS, CONFIG_NET_NS and CONFIG_PID_NS".to_owned(),
        ),
        Errno::EPERM => (
            "a security policy forbids it, such as a container's seccomp filter, or the process is in a chroot".to_owned(),
            "In a container allow it (docker run --privileged, or --security-opt seccomp=unconfined --security-opt \
             systempaths=unconfined), or run labrys as root on the machine itself"
                .to_owned(),
        ),
        _ => ("the system refused".to_owned(), "`labrys doctor` says more".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_that_forbids_namespaces_is_named_with_the_command_that_allows_them() {
        for (name, forbids, allows, concerns_root) in SETTINGS {
            let only = |other: &str| (other == name).then_some(forbids);
            let (why, fix) = diagnose(Errno::EPERM, false, only);
            assert_eq!(why, format!("{name} is {forbids}"));
            assert!(fix.contains(&format!("sudo sysctl -w {name}={allows}`")), "{fix}");
            // A setting about ordinary users is not the reason if root is refused.
            assert_eq!(diagnose(Errno::EPERM, true, only).0 == why, concerns_root, "{name}");
        }
    }
}
