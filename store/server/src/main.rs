//! The `labrys-store` binary: runs a node, a gateway or a `ctl` command. See
//! `labrys_store::{exit, logging}` for exit codes and log events.

#[cfg(target_os = "linux")]
mod program;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    program::main()
}

// Cargo cannot leave out a binary on some targets.
#[cfg(not(target_os = "linux"))]
fn main() -> std::process::ExitCode {
    eprintln!("labrys-store: this program needs Linux");
    std::process::ExitCode::from(255)
}
