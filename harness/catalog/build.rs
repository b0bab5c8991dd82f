//! Makes Cargo rebuild when a description is added or changed, since the binary embeds them.

fn main() {
    println!("cargo::rerun-if-changed=../../systems");
}
