//! The secrets that become known only during a run.
//!
//! The value of a declared variable may depend on a node's address, or a test may choose it when it
//! starts a node. The other processes of the run are running by then, so the environment cannot
//! tell them. They read such values from a file in the run's private `/run`, which is in memory.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use super::{LATE, Registry, is_distinctive, not_distinctive, registry};

/// The file through which a run shares its late secrets, each as a JSON array on a line.
const SHARED_FILE: &str = "/run/labrys-secrets";

/// The name and the value of each late secret.
pub type LateSecrets = Vec<(String, String)>;

/// Marks the variable `name` as secret, whatever values it gets later.
pub fn declare(name: &str) {
    registry().declared.insert(name.to_owned());
}

/// Checks that the values of the [declared](declare) ones among `variables` can be masked.
///
/// # Errors
/// As for [`register`](super::register).
pub fn check_variables(variables: &[(String, String)]) -> Result<(), String> {
    let registry = registry();
    for (name, value) in variables {
        if registry.declared.contains(name) && !value.is_empty() && !is_distinctive(value) {
            return Err(not_distinctive(name));
        }
    }
    Ok(())
}

/// Registers the values of the [declared](declare) ones among `variables`. Call it before any
/// program or other process of Labrys gets them.
pub fn register_variables(variables: &[(String, String)]) {
    let mut registry = registry();
    for (name, value) in variables {
        if registry.declared.contains(name) {
            registry.insert_late(name, value);
        }
    }
}

/// Makes this process share its late secrets with the others of its run, which must have a `/run`
/// of its own.
///
/// # Errors
/// The file cannot be created.
pub fn share_late() -> io::Result<()> {
    let file = File::options().create(true).append(true).mode(0o600).open(SHARED_FILE)?;
    registry().listener = Some(file);
    Ok(())
}

/// Registers the late secrets that the harness of this run has [shared](share_late) so far.
pub fn adopt_shared() {
    // Outside a local run there is no such file, and no other process that knows more.
    if let Ok(text) = std::fs::read_to_string(SHARED_FILE) {
        adopt(&parse(&text));
    }
}

/// Registers the late secrets of another process.
pub fn adopt(secrets: &LateSecrets) {
    let mut registry = registry();
    for (name, value) in secrets {
        registry.insert_late(name, value);
    }
}

/// Calls `work`, and also returns the late secrets that this process and its forks have learned
/// meanwhile. That is how they leave a sandbox.
///
/// # Errors
/// The temporary file, which has no name, cannot be used.
pub fn collect_late<T>(work: impl FnOnce() -> T) -> io::Result<(T, LateSecrets)> {
    let mut file = tempfile::tempfile()?;
    registry().listener = Some(file.try_clone()?);
    let result = work();
    registry().listener = None;
    file.rewind()?;
    let secrets = parse(&io::read_to_string(file)?);
    adopt(&secrets);
    Ok((result, secrets))
}

/// The last line may be incomplete. No program has its secret yet.
fn parse(text: &str) -> LateSecrets {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

impl Registry {
    fn insert_late(&mut self, name: &str, value: &str) {
        if !is_distinctive(value) || self.has_literal(value) {
            return;
        }
        self.insert(&format!("{LATE}{name}"), value);
        if let Some(file) = &mut self.listener {
            let line = format!("{}\n", serde_json::json!([name, value]));
            // To go on would be to leak the secret.
            file.write_all(line.as_bytes()).expect("the run has memory for a line");
        }
    }
}
