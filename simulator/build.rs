//! Without this, Cargo does not notice a new scenario, which is only a file.

fn main() {
    println!("cargo::rerun-if-changed=scenarios");
}
