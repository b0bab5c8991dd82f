//! What a simulated campaign tries on real nodes, and that those are as well isolated.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use labrys_campaign::Tester;
use labrys_checker::verdict::Validity;
use labrys_config::TestOptions;
use labrys_prerequisites::requires;
use labrys_run::runner::{Message, RunRequest};

use crate::common::{
    ENVIRONMENT, Finished, INVALID, UNKNOWN, children, eventually, finish, labrys, names_in, run,
    with_default_signals,
};
use crate::services::project;

const IS_SIMULATED: &str = "uname -r | grep -q labrys";

#[test]
fn a_gate_finds_what_fails_only_on_real_nodes_and_keeps_their_writes_inside() {
    let elsewhere = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let campaign = "test-count = 3\nrepetitions = 1\n[campaigns.a]\ntestbed = 'sim'\n\
        command = ['sh', '-e', 'test.sh']";
    let project = project(&[
        ("gate.toml", campaign),
        ("only-simulated.toml", &format!("real-every = 0\n{campaign}")),
    ]);
    let project = project.path();
    let escapes = format!(
        "touch written; touch {}/written {}/written || :; [ -z \"$DATABASE_URL\" ]",
        project.display(),
        elsewhere.path().display()
    );
    for (test, gate, code, real_runs) in [
        (&*escapes, "gate", 0, 1),
        (IS_SIMULATED, "gate", INVALID, 1),
        (IS_SIMULATED, "only-simulated", 0, 0),
    ] {
        fs::write(project.join("test.sh"), test).unwrap();
        let gate = finish(
            labrys(project, &format!("gate {gate}.toml --seed 1 --json"))
                .env("DATABASE_URL", "production"),
        )
        .expect_code(code);
        assert_eq!(gate.json()["summary"]["runs_on_real_nodes"], real_runs);
    }
    assert!(!project.join("written").exists() && names_in(elsewhere.path()).is_empty());
}

#[test]
fn only_faults_that_real_nodes_can_have_go_there() {
    for (nemesis, real_runs) in [("'partition', 'power-cut'", 1), ("'clock-jump-back'", 0)] {
        let campaign = format!(
            "testbed = 'sim'\nnodes = 3\nrate = 50.0\ntime-limit = '3s'\nnemesis-interval = '1s'\n\
             nemesis = [{nemesis}]"
        );
        let project = project(&[("a.toml", &campaign)]);
        let gate = run(project.path(), "gate a.toml --seed 1 --test-count 2 --shard 2/2 --json")
            .expect_code(0);
        assert_eq!(gate.json()["summary"]["runs_on_real_nodes"], real_runs, "{}", gate.stderr);
    }
}

#[test]
fn a_violation_before_any_fault_is_tried_on_real_nodes_and_stands() {
    for (script, words) in [
        (&*format!("! {IS_SIMULATED}"), "on real nodes, a short run passes"),
        ("false", "on real nodes, it fails too"),
    ] {
        let system = "start = ['sh', '-c', 'sh {system}/test.sh && touch ready && exec sleep \
            99']\nready = ['test', '-e', '{directory}/ready']";
        let project = project(&[("test.sh", script), ("system.toml", system)]);
        run(project.path(), "sim --seed 1 -- sh test.sh")
            .expect_code(INVALID)
            .expect_words(&[words]);
        let start = run(
            project.path(),
            "sim --seed 1 --system . --nodes 1 --workload none --nemesis pause",
        )
        .expect_code(ENVIRONMENT);
        assert_eq!(
            start.stderr.contains("a short run passes"),
            script != "false",
            "{}",
            start.stderr
        );
    }
}

#[test]
fn the_run_on_real_nodes_passes_where_labrys_test_does_and_changes_no_file() {
    let outside = tempfile::tempdir_in("/tmp").unwrap();
    let outside = outside.path();
    fs::write(outside.join("input"), "").unwrap();
    let needs = format!(
        "sleep 1.2 && [ -n \"$SETTING\" ] && [ \"$TZ\" != UTC0 ] && \
         cd {} && [ -e input ] && touch output",
        outside.display()
    );
    let project = project(&[("test.sh", &needs)]);
    let with_setting = |line| finish(labrys(project.path(), line).env("SETTING", "1"));
    with_setting("sim --seed 1 -- sh test.sh")
        .expect_code(INVALID)
        .expect_words(&["on real nodes, a short run passes"]);
    assert_eq!(names_in(outside), ["input"]);
    with_setting("test --seed 1 -- sh test.sh").expect_code(0);
}

/// Starts `labrys ARGUMENTS` on a test that fails in the simulator and hangs on real nodes. Once
/// the output has the `verdict`, calls `stop` with the pid.
fn stopped_after(arguments: &str, verdict: &str, stop: impl Fn(u32)) -> Finished {
    let test = format!("{IS_SIMULATED} || sleep 999; false");
    let gate = "test-count = 1\n[campaigns.a]\ntestbed = 'sim'\ncommand = ['sh', 'test.sh']";
    let project = project(&[("test.sh", &test), ("gate.toml", gate)]);
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = with_default_signals(&labrys(project.path(), arguments));
    let child = command.stdout(Stdio::piped()).stderr(log.reopen().unwrap()).spawn().unwrap();
    let printed = || fs::read_to_string(log.path()).unwrap();
    eventually(60, verdict, || if printed().contains(verdict) { Ok(()) } else { Err(printed()) });
    stop(child.id());
    let finished = Finished::from(child.wait_with_output().unwrap());
    Finished { stderr: printed(), ..finished }
}

fn signal(name: &str, pid: u32) {
    finish(Command::new("kill").args(["-s", name, &pid.to_string()])).expect_code(0);
}

#[test]
fn the_verdict_comes_before_the_real_nodes_and_survives_ctrl_c() {
    for (arguments, verdict) in [
        ("sim --seed 1 --json -- sh test.sh", "✗ INVALID"),
        ("sim --test-count 3 --jobs 1 --json -- sh test.sh", "✗ INVALID"),
        ("gate gate.toml --seed 1 --json", "a seed 1000000: invalid"),
    ] {
        let finished = stopped_after(arguments, verdict, |pid| signal("INT", pid));
        let finished = finished.expect_code(INVALID);
        assert!(finished.json().to_string().contains(r#""validity":"invalid""#), "{finished:?}");
        assert_eq!(finished.stderr.matches(verdict).count(), 1, "{finished:?}");
        assert!(finished.stderr.contains("repeat  labrys sim") || arguments.starts_with("gate"));
    }
}

#[test]
fn the_verdict_survives_the_death_of_its_repetition_and_a_second_ctrl_c() {
    let arguments = "sim --seed 1 --json -- sh test.sh";
    let repetition = |pid| eventually(60, "the repetition", || children(pid).pop().ok_or(()));
    let kill_run = |pid| signal("KILL", repetition(pid));
    let force = |pid| {
        // The run cannot end, so only a second signal ends the command.
        signal("STOP", repetition(pid));
        eventually(60, "the forced exit", || {
            signal("INT", pid);
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
            if status.contains("zombie") { Ok(()) } else { Err(status) }
        });
    };
    for stop in [&kill_run as &dyn Fn(u32), &force] {
        let finished = stopped_after(arguments, "keeps the verdict", stop).expect_code(INVALID);
        assert_eq!(finished.json()["validity"], "invalid");
    }
}

#[test]
fn a_run_that_is_only_measured_is_not_repeated() {
    let out = tempfile::tempdir().unwrap();
    let request = RunRequest::for_measuring(["--testbed=sim"], out.path()).unwrap();
    let options =
        TestOptions { command: Some(vec!["false".to_owned()]), ..request.options.clone() };
    let tester = Tester::new(crate::common::binary("labrys"), |_| ());
    let messages = Mutex::new(Vec::new());
    let listener = |message| messages.lock().unwrap().push(message);
    let result = tester.run(&RunRequest { options, ..request }, &listener);
    assert!(result.is(Validity::Invalid), "{result}");
    let mut messages = messages.into_inner().unwrap();
    messages.retain(|message| !matches!(message, Message::Began(..) | Message::Progress(_)));
    assert_eq!(messages, []);
    assert!(!result.directory().unwrap().story().exists());
}

#[test]
fn real_nodes_inherit_no_descriptors() {
    let project = project(&[("test.sh", "echo escaped >&9; false")]);
    let script = format!(
        "{} sim --seed 1 -- sh test.sh 9> outside",
        labrys(project.path(), "sim").get_program().display()
    );
    finish(Command::new("sh").args(["-c", &script]).current_dir(project.path()))
        .expect_code(INVALID)
        .expect_words(&["it fails too"]);
    assert_eq!(fs::read_to_string(project.path().join("outside")).unwrap(), "");
}

#[test]
fn a_system_that_starts_only_in_the_simulator_fails_the_gate() {
    let system = format!(
        "start = ['sh', '-c', '{IS_SIMULATED} && touch ready && exec sleep 99']\n\
         ready = ['test', '-e', '{{directory}}/ready']"
    );
    let campaign = "testbed = 'sim'\nsystem = '.'\nnodes = 1\nworkload = 'none'\n\
        nemesis = ['pause']\ntime-limit = '5s'";
    let project = project(&[("system.toml", &system), ("a.toml", campaign)]);
    run(project.path(), "gate a.toml --seed 1 --test-count 1").expect_code(0);
    run(project.path(), "gate a.toml --seed 1 --test-count 2")
        .expect_code(ENVIRONMENT)
        .expect_words(&["real-every = 0"]);
}

/// Fails in the simulator, which has no pseudo-terminals.
const OPEN_TERMINAL: &str = "/usr/bin/python3 -S -c 'import os; os.openpty()'";

#[requires("/usr/bin/python3")]
#[test]
fn a_failure_after_a_refused_call_is_unknown_only_if_all_seeds_fail_and_real_nodes_pass() {
    let project = project(&[("test.sh", OPEN_TERMINAL)]);
    let project = project.path();
    let gap = ["the simulator refused the ioctl 0x80045430"];
    run(project, "sim --seed 1 -- sh test.sh").expect_code(UNKNOWN).expect_words(&gap);
    run(project, "check labrys-runs/latest").expect_code(UNKNOWN).expect_words(&gap);

    fs::write(project.join("test.sh"), format!("{OPEN_TERMINAL}; false")).unwrap();
    run(project, "sim --seed 1 -- sh test.sh").expect_code(INVALID);

    let coin = "[ $(od -An -N1 -tu1 /dev/urandom) -lt 128 ]";
    fs::write(project.join("test.sh"), format!("{OPEN_TERMINAL} || {coin}")).unwrap();
    run(project, "sim --test-count 30 --jobs 1 -- sh test.sh").expect_code(INVALID);
}

#[requires("/usr/bin/python3")]
#[test]
#[ignore = "slow: a dozen runs with two nodes"]
fn a_refused_call_excuses_only_the_node_that_made_it() {
    for (asking_node, code) in [("n1", UNKNOWN), ("n2", INVALID)] {
        let script = format!(
            "[ $1 = {asking_node} ] && {OPEN_TERMINAL} 2> /dev/null\n\
             [ $1 = n1 ] && {IS_SIMULATED} && echo wrong\ntouch up; exec sleep 999"
        );
        let system = "start = ['sh', '{system}/node.sh', '{node}']\nlogs.violations = ['wrong']\n\
            ready = ['test', '-e', '{directory}/up']";
        let project = project(&[("node.sh", &script), ("system.toml", system)]);
        let sim = "sim --seed 1 --system . --nodes 2 --workload none --nemesis pause=2s \
            --time-limit 6s";
        run(project.path(), sim).expect_code(code);
    }
}
