//! Builds the files of a release in `target/dist`: the archive, the wheel, the crates, the jar,
//! and their checksums.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::book::{copy_files, source_files};
use crate::{built, cargo, succeed};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const ARCHITECTURE: &str = std::env::consts::ARCH;

const PROGRAMS: [&str; 2] = ["labrys", "labrys-store"];

/// The Rust library, and what it needs.
const CRATES: [&str; 7] = [
    "labrys-sanitize",
    "labrys-sort",
    "labrys-history",
    "labrys-search",
    "labrys-checker",
    "labrys-reports",
    "labrys-linearizability",
];

/// Each shell, and where it looks for completions below a prefix such as `/usr/local`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/labrys"),
    ("zsh", "share/zsh/site-functions/_labrys"),
    ("fish", "share/fish/vendor_completions.d/labrys.fish"),
];

pub fn build() -> Result<()> {
    let out = std::path::absolute(built("dist"))?;
    let _ = fs::remove_dir_all(&out);
    fs::create_dir_all(&out)?;
    let programs = build_wheel(&out)?;
    build_archive(&programs, &out)?;
    build_crates(&out)?;
    crate::java::build_jar()?;
    succeed(
        Command::new("sh")
            .args(["-c", "sha256sum -- * > ../SHA256SUMS && mv ../SHA256SUMS ."])
            .current_dir(&out),
    )?;
    println!("{}:", out.display());
    succeed(Command::new("ls").arg("-1sh").arg(&out))
}

/// Builds the programs and their wheel, and returns the directory of the programs.
fn build_wheel(out: &Path) -> Result<PathBuf> {
    let environment = built("maturin");
    if !environment.join("bin/maturin").exists() {
        succeed(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
        succeed(Command::new(environment.join("bin/pip")).args([
            "install",
            "--quiet",
            "maturin>=1.9.3,<2",
        ]))?;
    }
    // With an explicit target, the flag applies to the programs but not to procedural macros, which
    // cannot be static.
    let target = format!("{ARCHITECTURE}-unknown-linux-gnu");
    let mut maturin = Command::new(environment.join("bin/maturin"));
    crate::forget_this_package(&mut maturin);
    // The release profile saves build time, but these programs are built once for everybody. A
    // profile of its own would inherit the release profile's exceptions for single packages.
    maturin.env("RUSTFLAGS", "-C target-feature=+crt-static -C opt-level=3");
    maturin.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "3").env("CARGO_PROFILE_RELEASE_LTO", "thin");
    maturin.args([
        "build",
        "--release",
        "--target",
        &target,
        "--compatibility",
        "manylinux2014",
        "--out",
    ]);
    succeed(maturin.arg(out))?;
    Ok(built(&target).join("release"))
}

fn build_archive(programs: &Path, out: &Path) -> Result<()> {
    let name = format!("labrys-{VERSION}-{ARCHITECTURE}-linux");
    let prefix = out.join(&name);
    let labrys = programs.join("labrys");
    for program in PROGRAMS {
        let path = programs.join(program);
        let headers = Command::new("readelf")
            .arg("--program-headers")
            .arg(&path)
            .output()
            .context("readelf")?;
        let is_static = headers.status.success()
            && !String::from_utf8_lossy(&headers.stdout).contains("INTERP");
        ensure!(is_static, "{} is not a static program", path.display());
        succeed(Command::new("install").arg("-D").arg(path).arg(prefix.join("bin").join(program)))?;
    }
    for (shell, file) in COMPLETIONS {
        let path = prefix.join(file);
        fs::create_dir_all(path.parent().expect("it is below the prefix"))?;
        succeed(
            Command::new(&labrys).args(["completions", shell]).stdout(fs::File::create(path)?),
        )?;
    }
    succeed(Command::new(&labrys).arg("man").arg(prefix.join("share/man/man1")))?;
    // The documentation links to examples and sources all over the repository.
    copy_files(&source_files(Path::new(""))?, &prefix.join("share/doc/labrys"))?;
    let options = [
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--file",
    ];
    succeed(
        Command::new("tar").args(options).arg(format!("{name}.tar.gz")).arg(&name).current_dir(out),
    )?;
    Ok(fs::remove_dir_all(prefix)?)
}

/// Cargo also builds each crate from its package, which shows that no file is missing.
fn build_crates(out: &Path) -> Result<()> {
    let mut package = cargo(&["package", "--locked", "--allow-dirty", "--all-features"]);
    succeed(package.args(CRATES.iter().flat_map(|name| ["--package", name])))?;
    for name in CRATES {
        let file = format!("{name}-{VERSION}.crate");
        fs::copy(built("package").join(&file), out.join(&file)).context(file)?;
    }
    Ok(())
}
