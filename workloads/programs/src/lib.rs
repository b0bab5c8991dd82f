//! Models, checkers and workloads that are external programs. They speak the JSON Lines protocol of
//! `docs/protocol.md`.
//!
//! A [`Program`] is an executable, a Python file, or a Unix socket on which a test serves its
//! model. For a Python file, `python3` runs an embedded copy of `sdk/python/labrys/program.py`,
//! which loads the file and speaks the protocol on its behalf. A program's first response says what
//! it provides:
//!
//! - `step`: a model. The search for a linearization stays in `labrys-checker`, and asks the
//!   program for transitions.
//! - `check`: a checker of whole histories.
//! - `generate`: a workload.
//!
//! A program that fails in any way causes a [`ProgramError`], never a verdict.

mod checker;
mod model;
mod process;
mod real_time_order;
mod transitions;
mod wire;
mod worker;
mod workload;

pub use checker::Model;
pub use process::{Program, ProgramError};
pub use workload::Session;

/// The files of the Python package `labrys`, for client programs on machines without the wheel.
pub const PYTHON_PACKAGE: [(&str, &str); 13] = [
    ("__init__.py", include_str!("../../../sdk/python/labrys/__init__.py")),
    ("checking.py", include_str!("../../../sdk/python/labrys/checking.py")),
    ("clients.py", include_str!("../../../sdk/python/labrys/clients.py")),
    ("cluster.py", include_str!("../../../sdk/python/labrys/cluster.py")),
    ("drivers.py", include_str!("../../../sdk/python/labrys/drivers.py")),
    ("faults.py", include_str!("../../../sdk/python/labrys/faults.py")),
    ("parts.py", include_str!("../../../sdk/python/labrys/parts.py")),
    ("program.py", process::PYTHON_HOST),
    ("pytest_arguments.py", include_str!("../../../sdk/python/labrys/pytest_arguments.py")),
    ("pytest_coverage.py", include_str!("../../../sdk/python/labrys/pytest_coverage.py")),
    ("pytest_inner.py", include_str!("../../../sdk/python/labrys/pytest_inner.py")),
    ("pytest_plugin.py", include_str!("../../../sdk/python/labrys/pytest_plugin.py")),
    ("recorder.py", include_str!("../../../sdk/python/labrys/recorder.py")),
];
