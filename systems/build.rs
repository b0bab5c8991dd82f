//! Empty on purpose: with a build script, Cargo rebuilds when any file in the package changes, which picks up new systems and
//! bugs.

fn main() {}
