//! The environment variables that a node gets from whoever runs Labrys.
//!
//! A shell or a CI job is full of tokens, and servers like to log their environment. So a node gets
//! only the variables that are listed here, and those that are passed on by name.

use std::collections::BTreeMap;
use std::process::Command;

use crate::secrets;

/// Environment variables, by name.
pub type Variables = BTreeMap<String, String>;

/// The variables with which programs and libraries are found.
pub const PATHS: [&str; 9] = [
    "PATH",
    "HOME",
    "PYTHONPATH",
    "PYTHONHOME",
    "VIRTUAL_ENV",
    "JAVA_HOME",
    "CLASSPATH",
    "NODE_PATH",
    "LD_LIBRARY_PATH",
];

/// The variables that describe the user's account.
pub const ACCOUNT: [&str; 4] = ["USER", "LOGNAME", "TMPDIR", "XDG_CACHE_HOME"];

/// The language and the time zone.
pub const LOCALE: [&str; 3] = ["LANG", "LC_ALL", "TZ"];

/// The variables that say how much a program logs.
pub const LOGGING: [&str; 3] = ["RUST_LOG", "RUST_LOG_STYLE", "LABRYS_LOG"];

/// The settings of sanitizers and language runtimes.
pub const RUNTIMES: [&str; 18] = [
    "ASAN_OPTIONS",
    "LSAN_OPTIONS",
    "MSAN_OPTIONS",
    "TSAN_OPTIONS",
    "UBSAN_OPTIONS",
    "RUST_BACKTRACE",
    "RUST_MIN_STACK",
    "GODEBUG",
    "GOGC",
    "GOMAXPROCS",
    "GOMEMLIMIT",
    "GORACE",
    "GOTRACEBACK",
    "JAVA_TOOL_OPTIONS",
    "NODE_OPTIONS",
    "PYTHONFAULTHANDLER",
    "PYTHONHASHSEED",
    "PYTHONUNBUFFERED",
];

/// The prefix of the variables that are meant for Labrys and its runs.
pub const OWN_PREFIX: &str = "LABRYS_";

/// Returns the variables of this process that a node gets wherever it runs, unless its image has
/// values of its own.
pub fn settings() -> Variables {
    select(|name, _| [&LOCALE[..], &LOGGING, &RUNTIMES].iter().any(|list| list.contains(&name)))
}

/// Returns the variables of this process that the description or the test gives to the nodes:
/// those in `names`, and those that are declared secret.
pub fn passed(names: &[String]) -> Variables {
    select(|name, value| {
        names.iter().any(|passed| passed == name) || secrets::is_declared(name, value)
    })
}

/// Returns all the variables of this process that a node gets if it runs a program of this machine.
pub fn of_local_node(passed_names: &[String]) -> Variables {
    let mut variables = select(|name, _| {
        let is_own = name.starts_with(OWN_PREFIX) && !secrets::is_private(name);
        is_own || PATHS.contains(&name) || ACCOUNT.contains(&name)
    });
    variables.extend(settings());
    variables.extend(passed(passed_names));
    variables
}

/// Makes `command` inherit only what a [local node](of_local_node) does. It keeps the variables
/// that have been set on it.
pub fn restrict_like_node(command: &mut Command, passed_names: &[String]) {
    let own: Vec<_> = command
        .get_envs()
        .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())))
        .collect();
    command.env_clear().envs(of_local_node(passed_names)).envs(own);
}

/// Returns the variables of this process whose name and value are wanted.
fn select(is_wanted: impl Fn(&str, &str) -> bool) -> Variables {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, value)| is_wanted(name, value))
        .collect()
}
