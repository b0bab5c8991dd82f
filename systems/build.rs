//! Empty on purpose: if a package has a build script, Cargo rebuilds it whenever any of its files changes. This ensures that newly
//! added descriptions of systems and bugs are embedded in the binary.

fn main() {}
