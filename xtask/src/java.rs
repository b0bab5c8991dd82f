//! Compiles the Java recorder and the JUnit extension, against Debian's JUnit.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::book::source_files;
use crate::{built, packages, succeed};

/// The jars in `/usr/share/java` that the library, its tests and its example use.
const JARS: [&str; 9] = [
    "apiguardian-api",
    "junit-jupiter-api",
    "junit-jupiter-params",
    "junit-platform-commons",
    "junit-platform-engine",
    "junit-platform-launcher",
    "opentest4j",
    "zookeeper",
    "zookeeper-jute",
];

/// Returns `javac` with all warnings as errors, which writes to `classes`.
pub fn compiler(classes: &Path) -> Command {
    let class_path = JARS.map(|jar| format!("/usr/share/java/{jar}.jar")).join(":");
    let mut javac = Command::new("javac");
    // The manifests of Debian's jars name optional ones, which need not be installed.
    javac.args(["--release", "17", "-Xlint:all,-path", "-Werror", "-sourcepath", "sdk/java"]);
    javac.arg("-cp").arg(class_path).arg("-d").arg(classes);
    javac
}

/// Builds the jar with the recorder and the extension, in `target/dist`.
pub fn build_jar() -> Result<()> {
    packages::install_for_java()?;
    fs::create_dir_all(built("dist"))?;
    let jar = built("dist").join(concat!("labrys-", env!("CARGO_PKG_VERSION"), ".jar"));
    let classes = built("jar");
    // There is none before the first build.
    let _ = fs::remove_dir_all(&classes);
    succeed(compiler(&classes).args(source_files(Path::new("sdk/junit/labrys"))?))?;
    let mut archive = Command::new("jar");
    archive.arg("--create").arg("--file").arg(jar).arg("-C").arg(&classes).arg(".");
    succeed(archive.args(["-C", "sdk/junit", "META-INF"]))
}
