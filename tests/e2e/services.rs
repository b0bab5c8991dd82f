//! Services: faults at messages, restart policies, shipped roles, and commands as the workload.

use std::fs;
use std::process::Command;

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{ENVIRONMENT, INVALID, UNKNOWN, USAGE, expect_same_verdict_from_check, finish, run};

const REDIS: &str = "environment.DB = '{db-address}'\nroles.db.system = 'redis'\n";
const BRIEFLY: &str = "--system . --seed 1 --time-limit 1s";

fn project(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, text)| fs::write(directory.path().join(name), text).unwrap());
    directory
}

fn log_of(project: &TempDir, file: &str) -> String {
    fs::read_to_string(project.path().join("labrys-runs/latest/nodes").join(file)).unwrap()
}

#[requires("redis-server")]
#[test]
fn each_action_before_and_after_a_message_has_its_effect() {
    // The sender logs its one reply, and the command looks at both sides during the fault and after it.
    let app = "[ -e {shared}/app ] || { sleep 0.5; : > {shared}/app; redis-cli -h $DB incr hits >> {shared}/app || echo error >> {shared}/app; }; exec sleep 99";
    let system = format!("{REDIS}roles.app.start = ['sh', '-c', '{app}']");
    let look = "#!/bin/sh\nfor at in during after; do sleep 1; printf '%s' \"$at [$(redis-cli -h $DB get hits)] [$(cat app)] \"; done";
    let table = [
        ("cut", "before", "during [] [error] after [] [error] "),
        ("cut", "after", "during [1] [error] after [1] [error] "),
        ("kill", "before", "during [] [] after [] [] "),
        ("kill", "after", "during [1] [] after [1] [] "),
        ("stall", "before", "during [] [] after [1] [1] "),
        ("stall", "after", "during [1] [] after [1] [1] "),
    ];
    for (action, moment, seen) in table {
        let point = format!("{moment} app to db: incr hits");
        let faults = format!(
            "faults = [{{ at-ms = 0, duration-ms = 1500, kind = 'message', target = 'app', action = '{action}', point = '{point}' }}]"
        );
        let project =
            project(&[("system.toml", &system), ("faults.toml", &faults), ("singleton_driver_look", look)]);
        finish(Command::new("chmod").arg("+x").arg(project.path().join("singleton_driver_look")));
        run(
            project.path(),
            "sim --system . --seed 1 --time-limit 3s --recovery-timeout 200ms --faults faults.toml -- .",
        )
        .expect_code(0);
        assert_eq!(log_of(&project, "clients/commands.log"), seen, "{action} {moment}");
    }
}

#[requires("redis-server")]
#[test]
fn a_restart_policy_excuses_only_the_exits_that_a_fault_explains() {
    let wait = "redis-cli -h $DB blpop queue 0";
    let faults = "faults = [{ at-ms = 2000, duration-ms = 500, kind = 'kill', target = 'db' }]";
    let table = [
        ("always", wait.to_owned(), 0, "was restarted: worker 1 ×"),
        ("no", wait.to_owned(), INVALID, "worker exited unexpectedly"),
        ("on-failure", format!("{wait}; true"), INVALID, "(exit code 0)"),
        ("always", format!("{wait}; kill -SEGV $$"), INVALID, "(signal 11)"),
        ("always", format!("mkdir once && sleep 0.5 && exit 3; {wait}"), INVALID, "(exit code 3)"),
        ("always", format!("mkdir once && {wait}; exit 4"), INVALID, "(exit code 4)"),
        (
            "always",
            format!("mkdir once && {wait} && exit; [ -e slow ] && sleep 8; : > slow; exit 5"),
            INVALID,
            "(exit code 5)",
        ),
    ];
    for (policy, script, code, words) in table {
        let system =
            format!("{REDIS}roles.worker = {{ restart = '{policy}', start = ['sh', '-c', '{script}'] }}");
        let project = project(&[("system.toml", &system), ("faults.toml", faults)]);
        let line = format!(
            "sim {BRIEFLY} --workload none --failover-time 200ms --recovery-timeout 6s --faults faults.toml"
        );
        run(project.path(), &line).expect_code(code).expect_words(&[words]);
    }
}

#[test]
fn a_slow_crash_loop_does_not_hide_behind_a_fault() {
    let faults = "faults = [{ at-ms = 19000, duration-ms = 1500, kind = 'pause', target = 'other' }]";
    for (script, code) in [("sleep 20; exit 3", INVALID), ("mkdir once || sleep 999; sleep 20; exit 3", 0)] {
        let system = format!(
            "roles.other.start = ['sleep', '999']\nroles.worker = {{ restart = 'always', start = ['sh', '-c', '{script}'] }}"
        );
        let project = project(&[("system.toml", &system), ("faults.toml", faults)]);
        run(project.path(), "sim --system . --seed 1 --time-limit 22s --workload none --faults faults.toml")
            .expect_code(code);
    }
}

#[requires("redis-server")]
#[test]
fn every_partition_cuts_a_link_in_use() {
    let app = "roles.app = { count = 2, start = ['redis-cli', '-h', '{db-address}', '-r', '-1', '-i', '0.02', 'ping'] }";
    let project = project(&[("system.toml", &format!("{REDIS}{app}"))]);
    let fault = |n: u32| {
        format!(
            "[[faults]]\nat-ms = {}\nduration-ms = 50\nkind = 'partition'\nshape = 'halves'\noptional = true\n",
            900 + n * 100
        )
    };
    fs::write(project.path().join("faults.toml"), String::from_iter((1..=10).map(fault))).unwrap();
    for testbed in ["sim", "test"] {
        run(project.path(), &format!("{testbed} {BRIEFLY} --workload none --faults faults.toml"))
            .expect_code(0);
        let schedule = log_of(&project, "../internal/schedule.jsonl");
        assert_eq!(schedule.lines().filter(|line| line.contains(r#""from":"db""#)).count(), 10, "{schedule}");
    }
}

#[requires("redis-server")]
#[test]
fn each_end_of_a_command_has_its_verdict_on_both_testbeds() {
    let faults =
        "faults = [{ at-ms = 0, duration-ms = 900, kind = 'restart', data = 'empty', target = 'db' }]";
    let system =
        format!("{REDIS}jobs.seed.start = ['redis-cli', '-h', '{{db-address}}', 'set', 'seed', '1']");
    let table = [
        ("sleep 0.2; echo scratch > file", "", 0, "passed"),
        (
            "echo FAILED test_a; seq 500; exit 3",
            "",
            INVALID,
            "exited with code 3 without any fault: FAILED test_a",
        ),
        ("[ $(redis-cli -h $DB incr runs) = 1 ]", "", INVALID, "a second time"),
        ("[ $(redis-cli -h $DB get seed) = 1 ]", "", INVALID, "Failed command"),
        ("echo 2 skipped in 0.01s", "", UNKNOWN, "skipped them all; see nodes/clients/commands.log"),
        ("sleep 99", "--recovery-timeout 3s", UNKNOWN, "was cut off"),
    ];
    for (script, options, code, words) in table {
        for testbed in ["sim", "test"] {
            let project = project(&[("system.toml", &system), ("faults.toml", faults), ("test.sh", script)]);
            let line = format!("{testbed} {BRIEFLY} --rate 20 --faults faults.toml {options} -- sh test.sh");
            run(project.path(), &line).expect_code(code).expect_words(&[words]);
            expect_same_verdict_from_check(&project.path().join("labrys-runs/latest"));
        }
    }
}

#[requires("go", "node", "python3")]
#[test]
fn a_real_suite_is_valid_only_if_one_of_its_tests_has_run() {
    let go = "package shop\nimport (\"os\"; \"testing\")\nfunc TestShip(t *testing.T) {
        t.Run(\"one\", func(t *testing.T) { if os.Getenv(\"SKIP\") != \"\" { t.Skip() } })\n}";
    let node = "require('node:test')('ship', t => { if (process.env.SKIP) t.skip() })";
    let python = "import os, unittest\nclass Shop(unittest.TestCase):\n def test_ship(self):\n  if os.getenv('SKIP'): self.skipTest('')
class Away(Shop):\n @classmethod\n def setUpClass(_): raise unittest.SkipTest()";
    let project = project(&[
        ("system.toml", "roles.app.start = ['sleep', '999']"),
        ("go.mod", "module shop"),
        ("go.sh", "go test $1 ."),
        ("shop_test.go", go),
        ("shop.js", node),
        ("test_shop.py", python),
    ]);
    // This compiles the tests, and leaves a success in Go's cache.
    finish(Command::new("go").args(["test", "-v", "."]).current_dir(project.path())).expect_code(0);
    let test = |command: &str| {
        run(project.path(), &format!("test {BRIEFLY} --rate 1 --nemesis none -- env {command}"))
    };
    for runner in ["go test .", "go test -json .", "node shop.js", "python3 -m unittest"] {
        test(runner).expect_code(0);
        test(&format!("SKIP=1 {runner}")).expect_code(UNKNOWN).expect_words(&["skipped them all"]);
    }
    for flags in ["-v", "-count=1"] {
        test(&format!("sh go.sh {flags}")).expect_code(UNKNOWN).expect_words(&["`-count=1 -v`"]);
    }
}

#[test]
fn a_missing_command_an_empty_template_and_a_failed_job_are_errors() {
    let project = project(&[(
        "system.toml",
        "start = ['sleep', '99']\njobs.migrate.start = ['sh', '-c', 'echo no table; exit 2']",
    )]);
    run(project.path(), "sim -- ./missing").expect_code(USAGE).expect_words(&["cannot run `./missing`"]);
    run(project.path(), "sim -- .").expect_code(USAGE).expect_words(&["has no command such as"]);
    run(project.path(), "sim --system . -- true")
        .expect_code(ENVIRONMENT)
        .expect_words(&["`migrate` exited with code 2", "no table"]);
}

#[requires("python3")]
#[test]
fn a_history_that_a_command_records_is_checked() {
    let test = "import labrys, sys\nhistory = labrys.History('history.jsonl')\n\
        for f, value in ('write', 1), ('write', 2), ('read', None):\n\
        \x20   with history.operation(f, 'x', value) as op: op.result = value or int(sys.argv[1])";
    let project = project(&[("test.py", test)]);
    run(project.path(), "sim --seed 1 -- python3 test.py 2").expect_code(0);
    run(project.path(), "sim --seed 1 -- python3 test.py 1")
        .expect_code(INVALID)
        .expect_words(&["recorded an invalid history", "Stale read"]);
    fs::write(project.path().join("test.py"), format!("{test}\nsys.exit('wrong balance')")).unwrap();
    run(project.path(), "sim --seed 1 -- python3 test.py 1")
        .expect_code(INVALID)
        .expect_words(&["wrong balance", "Stale read"]);
}

#[requires("cc")]
#[test]
fn a_flaky_test_becomes_a_seed() {
    let source = "#include <pthread.h>\nvolatile int n;\n\
        void *add(void *_) { for (int i = 0; i < 9; i++) ADD; return 0; }\n\
        int main() { pthread_t a, b; pthread_create(&a, 0, add, 0); pthread_create(&b, 0, add, 0); pthread_join(a, 0); pthread_join(b, 0); return n != 18; }";
    let project = project(&[("test.c", source)]);
    for (name, add) in [("racy", "-DADD=n++"), ("atomic", "-DADD=__sync_fetch_and_add(&n,1)")] {
        finish(Command::new("cc").args(["-pthread", "test.c", add, "-o", name]).current_dir(project.path()))
            .expect_code(0);
    }
    let runs =
        &run(project.path(), "sim --test-count 300 --json -- ./racy").expect_code(INVALID).json()["runs"];
    run(project.path(), "sim labrys-runs/latest/test.toml")
        .expect_code(INVALID)
        .expect_words(&["replayed: identical"]);
    run(project.path(), &format!("sim --test-count {runs} -- ./atomic")).expect_code(0);
}

#[requires("python3")]
#[test]
fn eventually_waits_for_late_work_and_fails_if_that_never_comes() {
    let system = "start = ['sleep', '999']\nport = 1\nready = ['true']\nclient = ['python3', 'client.py']\nworkloads = ['late.py']";
    let client = "import labrys, time\nstart = time.time()\nlabrys.client(lambda op: min(int(time.time() - start), 5), reads=['done'])";
    for (wanted, code) in [(5, 0), (6, INVALID)] {
        let workload = format!(
            "import labrys\ndef generate(random, client):\n    while True: yield {{'f': 'done'}}\n\
             def final():\n    yield from labrys.eventually({{'f': 'done'}}, lambda done: done == {wanted})\n\
             def check(history):\n    if history[-1].result != 5: yield 'it has not waited'"
        );
        let project = project(&[("system.toml", system), ("client.py", client), ("late.py", &workload)]);
        let line =
            format!("sim {BRIEFLY} --nodes 1 --concurrency 1 --rate 10 --nemesis none --recovery-timeout 2s");
        run(project.path(), &line).expect_code(code);
    }
}

#[requires("etcd", "psql", "/usr/lib/rabbitmq/bin/rabbitmq-server")]
#[test]
#[ignore = "slow: RabbitMQ starts twice"]
fn each_shipped_role_starts_and_returns_after_a_kill() {
    let roles =
        ["postgresql", "redis", "etcd", "rabbitmq"].map(|name| format!("roles.{name}.system = '{name}'\n"));
    let faults = "faults = [{ at-ms = 0, duration-ms = 500, kind = 'kill', target = 'all' }]";
    let project = project(&[("system.toml", &roles.concat()), ("faults.toml", faults)]);
    run(
        project.path(),
        &format!("test {BRIEFLY} --workload none --recovery-timeout 120s --faults faults.toml"),
    )
    .expect_code(0);
}
