//! Finds out whether this machine can run the simulator. Labrys itself is not asked, because a bug
//! in it would then turn off its tests.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{fs, io};

const IN_A_CONTAINER: &str = "in a container: start it with --privileged";

/// Returns the first obstacle and its remedy as an error.
pub fn check_simulator() -> Result<(), String> {
    if !cfg!(target_arch = "x86_64") {
        return Err("Its processor is not x86-64. Use a machine that has one.".to_owned());
    }
    if kernel_version() < vec![5, 12] {
        return Err("Its kernel is too old. Upgrade to Linux 5.12 or later.".to_owned());
    }
    create_namespaces()?;
    trace_a_child().map_err(|error| {
        format!(
            "It forbids ptrace ({error}). To allow it:\n    sudo sysctl -w \
             kernel.yama.ptrace_scope=1 (if it is 3, change /etc/sysctl.d and reboot)\n    \
             {IN_A_CONTAINER}"
        )
    })
}

fn kernel_version() -> Vec<u32> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    release.split(['.', '-']).map_while(|number| number.parse().ok()).collect()
}

fn create_namespaces() -> Result<(), String> {
    let output = Command::new("unshare")
        .args([
            "--map-root-user",
            "--net",
            "--ipc",
            "--uts",
            "--pid",
            "--fork",
            "--mount-proc",
            "true",
        ])
        .output()
        .map_err(|error| format!("`unshare` does not start ({error}). Install util-linux."))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "It forbids user namespaces ({}). To allow them:
    on Ubuntu: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
    elsewhere: sudo sysctl -ew kernel.unprivileged_userns_clone=1 user.max_user_namespaces=10000
    {IN_A_CONTAINER}",
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}

#[expect(unsafe_code, reason = "only the child can ask to be traced")]
fn trace_a_child() -> io::Result<()> {
    // In a user namespace, as in the simulator, Yama allows more than outside.
    let mut command = Command::new("true");
    // SAFETY: between fork and exec, the child only makes system calls, which take no pointers.
    unsafe {
        command.pre_exec(|| {
            if libc::unshare(libc::CLONE_NEWUSER) == -1
                || libc::ptrace(libc::PTRACE_TRACEME, 0, 0_usize, 0_usize) == -1
            {
                return Err(io::Error::last_os_error());
            }
            Ok(())
        })
    };
    let mut child = command.spawn()?;
    child.kill()?;
    child.wait().map(drop)
}
