#!/bin/sh
# Usage: build.sh VERSION DIRECTORY. Builds node.rs with that version of Hiqlite, as DIRECTORY/bin/hiqlite-node.
# The manifest is generated because Cargo leaves a directory with a Cargo.toml out of the enclosing package.
set -eu
mkdir -p "$2/build" "$2/bin"
cp "$(dirname "$0")/node.rs" "$2/build"
# It pins the dependencies of 0.15.3. For another version, Cargo changes only what it must.
cp "$(dirname "$0")/node.lock" "$2/build/Cargo.lock"
cd "$2/build"
cat > Cargo.toml <<END
[workspace]

[package]
name = "hiqlite-node"
edition = "2024"

[[bin]]
name = "hiqlite-node"
path = "node.rs"

[dependencies]
hiqlite = { version = "=$1", default-features = false, features = ["auto-heal", "counters", "dlock", "sqlite"] }
axum = "0.8"
serde_json = "1"
tokio = { version = "1", features = ["macros", "signal"] }
tracing-subscriber = { version = "0.3", default-features = false, features = ["fmt"] }

# Quick to build, but otherwise like Hiqlite's release profile. Debug assertions would shorten its locks' leases.
[profile.dev]
debug = false
debug-assertions = false
overflow-checks = false
incremental = false
panic = "abort"
END
cargo build --target-dir target
cp target/debug/hiqlite-node ../bin
# The directory may be uploaded to other machines.
rm -r target
