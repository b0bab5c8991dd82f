//! Makes Cargo rebuild when a scenario file is added.

fn main() {
    println!("cargo::rerun-if-changed=scenarios");
}
