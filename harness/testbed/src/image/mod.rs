//! Container images as the programs of nodes, without a container engine.
//!
//! 1. [`fetch`] copies an image with `skopeo`, and unpacks it with `umoci` into the user's cache.
//!    It needs the machine's network, so it runs before the test's namespaces are entered.
//! 2. [`Container::install`] mounts a writable layer over the [`Image`], and writes executable
//!    *launchers*.
//! 3. A launcher ([`launch()`]) enters the image and replaces itself with the program. Labrys does
//!    not use a runtime such as `runc` or `bwrap`: those keep running as the program's parent, so
//!    faults would limit, signal and observe the wrong process.
//!
//! The content of an image is untrusted; see `SECURITY.md`. Paths in it are resolved only through
//! `root::Root`.

mod cache;
mod container;
mod launch;
mod machine;
mod root;
mod source;
mod unreached;
mod user;

pub use cache::{Image, fetch};
pub use container::{
    CONTAINER_PROCESS, Container, Launcher, Mount, OwnMounts, files_outside_volumes, hosts_file,
    publish_host_names, writable_layers,
};
pub use launch::{EXEC_FAILED, LAUNCH_FAILED, launch};
pub use machine::THIS_MACHINE;
pub use source::INSTALL_IMAGE_TOOLS;
pub use unreached::file_in_working_directory;
pub use user::User;
