//! `cargo xtask demo`: passes the correct reference store, catches a defect in it, and replays
//! that.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{built, cargo, packages, succeed};

const REAL: &str = "test --swarm false --nemesis partition,pause --nemesis-interval 2s \
    --time-limit 15s --rate 200";
/// The series stops at the first seed that shows the defect.
const SIMULATED: &str = "sim --swarm false --nodes 3 --nemesis partition=500ms --time-limit 3s \
    --rate 100 --test-count 20 --jobs 1";

/// Followers lag behind the leader even without faults, so almost every run exposes this defect.
const DEFECT: &str = "--defect follower-read";

const VALID: i32 = 0;
const INVALID: i32 = 1;
const ENVIRONMENT: i32 = 255;

pub fn run() -> Result<()> {
    packages::install_for_labrys()?;
    println!("Building Labrys. This takes a few minutes the first time.");
    // With the features of tokio that the tests have, `cargo test` reuses it and the crates that
    // depend on it.
    succeed(&mut cargo(&[
        "build",
        "-p",
        "labrys",
        "--no-default-features",
        "--features=tokio/fs,tokio/test-util",
    ]))?;
    println!(
        "\n1/3: A correct Raft store under iptables partitions and SIGSTOP pauses. Expected: valid."
    );
    expect(VALID, labrys(&format!("{REAL} --name demo-correct"))?)?;
    println!(
        "\n2/3: Followers now serve stale reads, in the simulator, where a seed decides \
         everything. Expected: invalid."
    );
    let simulated = labrys(&format!("{SIMULATED} --name demo-buggy {DEFECT}"))?;
    if simulated == ENVIRONMENT {
        println!(
            "\n3/3: The simulator does not run here, so the same bug on real nodes. Expected: \
             invalid."
        );
        expect(INVALID, labrys(&format!("{REAL} --name demo-buggy {DEFECT}"))?)?;
        println!("\nLabrys passed the correct store and caught the bug.");
    } else {
        expect(INVALID, simulated)?;
        replay()?;
        println!(
            "\nLabrys passed the correct store, caught the bug, and replayed it byte for byte."
        );
    }
    let report =
        Path::new("labrys-runs/latest/report").canonicalize().context("finding the report")?;
    println!("timeline  {}", report.join("timeline.svg").display());
    println!("program   {}", std::path::absolute(built("debug/labrys"))?.display());
    Ok(())
}

fn replay() -> Result<()> {
    let history = || fs::read("labrys-runs/latest/history.jsonl").context("reading the history");
    let recorded = history()?;
    println!("\n3/3: A replay of that run. Expected: identical.");
    expect(INVALID, labrys("sim labrys-runs/latest/test.toml")?)?;
    ensure!(history()? == recorded, "the replay has another history");
    Ok(())
}

/// Runs `labrys`, and returns its exit code.
fn labrys(args: &str) -> Result<i32> {
    println!("$ labrys {args}");
    let status = Command::new(built("debug/labrys"))
        .args(args.split(' '))
        .status()
        .context("starting labrys")?;
    status.code().with_context(|| format!("labrys ended with {status}"))
}

fn expect(expected: i32, code: i32) -> Result<()> {
    ensure!(code == expected, "expected the exit code {expected}, but got {code}");
    Ok(())
}
