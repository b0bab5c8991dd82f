//! [`NoNamespaces`]: explains why namespaces could not be created.

use nix::errno::Errno;
use thiserror::Error;

/// This machine does not allow the namespaces that a test needs. Exit code 255.
#[derive(Debug, Error)]
#[error("cannot create namespaces ({failure}): {why}. {fix}")]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub struct NoNamespaces {
    pub failure: String,
    pub why: String,
    pub fix: String,
}

impl NoNamespaces {
    /// Explains why `clone` has failed.
    pub(super) fn of_clone(errno: Errno, is_privileged: bool) -> NoNamespaces {
        let (why, fix) = diagnose(errno, is_privileged, sysctl);
        NoNamespaces { failure: errno.to_string(), why, fix }
    }

    /// Returns the setting that explains a `failure` to create or set up namespaces, if there is
    /// one. On Ubuntu, a user namespace can be created but grants no capabilities, so only a later
    /// step fails.
    pub fn of_setting(failure: &str) -> Option<NoNamespaces> {
        // A process in a user namespace that it could not set up has capabilities only in name.
        let is_unmapped = std::fs::read("/proc/self/uid_map").is_ok_and(|map| map.is_empty());
        let is_privileged = !is_unmapped && super::is_privileged().ok()?;
        let (why, fix) = forbidding_setting(is_privileged, sysctl)?;
        Some(NoNamespaces { failure: failure.to_owned(), why, fix })
    }
}

/// Sysctls that can forbid namespaces: name, forbidding value, allowing value, and whether they
/// also apply to root.
const SYSCTLS: [(&str, u64, u64, bool); 4] = [
    ("user.max_user_namespaces", 0, 10_000, false),
    ("user.max_net_namespaces", 0, 10_000, true),
    // Debian and Arch kernels.
    ("kernel.unprivileged_userns_clone", 0, 1, false),
    // Ubuntu 23.10 and later.
    ("kernel.apparmor_restrict_unprivileged_userns", 1, 0, false),
];

const OR_ROOT: &str = "or run labrys as root";

/// Reads a sysctl. Returns `None` if the kernel does not have it.
fn sysctl(name: &str) -> Option<u64> {
    let path = format!("/proc/sys/{}", name.replace('.', "/"));
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Returns the sysctl that forbids namespaces to this user, and its fix.
fn forbidding_setting(
    is_privileged: bool,
    sysctl: impl Fn(&str) -> Option<u64>,
) -> Option<(String, String)> {
    for (name, forbids, allows, concerns_root) in SYSCTLS {
        if sysctl(name) == Some(forbids) && (concerns_root || !is_privileged) {
            let fix = format!("Run `sudo sysctl -w {name}={allows}`, {OR_ROOT}");
            return Some((format!("{name} is {forbids}"), fix));
        }
    }
    None
}

/// Returns the most likely cause of `errno` from `clone(CLONE_NEWUSER | …)`, and its fix.
fn diagnose(
    errno: Errno,
    is_privileged: bool,
    sysctl: impl Fn(&str) -> Option<u64>,
) -> (String, String) {
    if let Some(setting) = forbidding_setting(is_privileged, sysctl) {
        return setting;
    }
    match errno {
        Errno::ENOSPC | Errno::EUSERS => (
            "the limit on the number or the depth of namespaces is reached".to_owned(),
            format!("Raise `sysctl user.max_user_namespaces` and its siblings, {OR_ROOT}"),
        ),
        Errno::EINVAL => (
            "this kernel was built without some of the namespaces (user, mount, net, PID, UTS, \
             IPC)"
                .to_owned(),
            "Use a kernel that has CONFIG_USER_NS, CONFIG_NET_NS and CONFIG_PID_NS".to_owned(),
        ),
        Errno::EPERM => (
            "a security policy forbids it, such as a container's seccomp filter, or the process \
             is in a chroot"
                .to_owned(),
            "In a container allow it (docker run --privileged, or --security-opt \
             seccomp=unconfined --security-opt systempaths=unconfined), or run labrys as root on \
             the machine itself"
                .to_owned(),
        ),
        _ => ("the kernel refused".to_owned(), "Run `labrys doctor` for details".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forbidding_sysctl_is_reported_with_its_fix() {
        for (name, forbids, allows, concerns_root) in SYSCTLS {
            let only = |other: &str| (other == name).then_some(forbids);
            let (why, fix) = diagnose(Errno::EPERM, false, only);
            assert_eq!(why, format!("{name} is {forbids}"));
            assert!(fix.contains(&format!("sudo sysctl -w {name}={allows}`")), "{fix}");
            // A sysctl for unprivileged users cannot explain a failure for root.
            assert_eq!(diagnose(Errno::EPERM, true, only).0 == why, concerns_root, "{name}");
        }
    }
}
