//! A simulated run is the same for a colleague, survives an added print, and has a bounded cost.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{Finished, binary, finish, labrys, run, search_seeds};

const PATH: &str = "/usr/bin:/bin";
const OPTIONS: &str =
    "--system ./db --swarm false --nemesis none --concurrency 2 --key-count 1 --rate 100 --json";

/// Logs what a program can learn about where it is.
const CURIOUS: &str = "print(__file__, dict(os.environ), os.uname(), os.stat('/usr').st_uid, \
    os.listdir(sys.path[0]), open(sys.path[0] + '/../../beside').read(), flush=True)\n";

/// Creates the example in `top/NAME/db`, with a change to its server.
fn check_out(top: &Path, name: &str, old: &str, new: &str) -> std::path::PathBuf {
    let checkout = top.join(name);
    fs::create_dir_all(&checkout).unwrap();
    fs::create_dir_all(top.join(".git")).unwrap();
    fs::write(top.join("beside"), "a file above the working directory").unwrap();
    run(&checkout, "system new db").expect_code(0);
    let server = fs::read_to_string(checkout.join("db/server.py")).unwrap();
    assert!(server.contains(old));
    fs::write(checkout.join("db/server.py"), server.replace(old, new)).unwrap();
    checkout
}

fn simulate(checkout: &Path, arguments: &str) -> Finished {
    finish(
        labrys(checkout, &format!("sim {arguments}"))
            .env("PATH", PATH)
            .env_remove("LD_LIBRARY_PATH"),
    )
    .expect_code(0)
}

fn read(run: &Finished, file: &str) -> String {
    fs::read_to_string(run.run_directory().join(file)).unwrap()
}

#[test]
#[requires("/usr/bin/python3")]
fn a_run_replays_for_another_user_with_other_paths_and_another_environment() {
    let [ci, laptop] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let curious = format!("{CURIOUS}class Handler");
    let first = simulate(
        &check_out(ci.path(), "a", "class Handler", &curious),
        &format!("{OPTIONS} --seed 2 --time-limit 1s --out {}/runs", ci.path().display()),
    );
    let config = first.run_directory().join("test.toml");
    simulate(laptop.path(), config.to_str().unwrap())
        .expect_words(&["replayed: identical to the recorded run\n"]);

    let checkout =
        check_out(&laptop.path().join("deeper"), "another name", "class Handler", &curious);
    fs::rename(first.run_directory(), checkout.join("from-ci")).unwrap();
    drop(ci);
    fs::copy(binary("labrys"), checkout.join("renamed")).unwrap();
    for directory in [laptop.path(), &checkout] {
        fs::set_permissions(directory, fs::Permissions::from_mode(0o777)).unwrap();
    }
    let mut replay = Command::new("setpriv");
    if fs::metadata("/proc/self").unwrap().uid() == 0 {
        replay.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
    }
    replay.args(["./renamed", "sim", "from-ci/test.toml"]).current_dir(&checkout).env_clear();
    replay.envs([
        ("PATH", "/opt/bin:/bin:/usr/bin"),
        ("LC_ALL", "C"),
        ("HOME", "/nonexistent"),
        ("PYTHONPATH", "/opt"),
    ]);
    // These are switches, which a replay does not restore. `cargo xtask test --all` sets some.
    replay.envs(std::env::vars().filter(|(name, _)| name.starts_with("LABRYS_")));
    finish(&mut replay).expect_code(0).expect_words(&["replayed: identical"]);
    assert!(checkout.join("labrys-runs/latest").exists());
}

#[test]
#[requires("cc")]
fn a_line_in_a_log_does_not_change_the_history() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("system.toml"), crate::both_testbeds::DESCRIPTION).unwrap();
    let source = include_str!("small_systems.c");
    let build = |source: &str| {
        fs::write(home.join("node.c"), source).unwrap();
        finish(
            Command::new("cc").args(["-O1", "-pthread", "node.c", "-o", "node"]).current_dir(home),
        )
        .expect_code(0);
    };
    let options = OPTIONS.replace("./db", ".");
    let mut same = 0;
    // A breakpoint can lie in the code that has changed, so a few histories may differ.
    search_seeds(16, "three histories in four stay the same", |seed| {
        build(source);
        let first = simulate(home, &format!("{options} --time-limit 1s --seed {seed}"));
        build(&source.replace("    lock();", r#"write(2, "applying\n", 9); lock();"#));
        let again = simulate(home, "labrys-runs/latest/test.toml --json").expect_words(&["./node"]);
        if read(&first, "history.jsonl") == read(&again, "history.jsonl") {
            same += 1;
        }
        if same >= 3 && 4 * same >= 3 * seed { Ok(()) } else { Err(same) }
    });
}

#[test]
#[requires("/usr/bin/python3")]
fn an_operation_takes_few_stops() {
    let home = tempfile::tempdir().unwrap();
    run(home.path(), "system new db").expect_code(0);
    let [short, long] = ["1s", "3s"]
        .map(|length| simulate(home.path(), &format!("{OPTIONS} --seed 1 --time-limit {length}")));
    let operations = |run| read(run, "history.jsonl").matches(r#""invoke""#).count() as u64;
    let stops = |run| {
        let costs: serde_json::Map<_, _> =
            serde_json::from_str(&read(run, "internal/costs.json")).unwrap();
        costs.values().map(|cost| cost["stops"].as_u64().unwrap()).sum::<u64>()
    };
    let each = (stops(&long) - stops(&short)) / (operations(&long) - operations(&short));
    assert!((10..=70).contains(&each), "{each} stops for each operation");
}
