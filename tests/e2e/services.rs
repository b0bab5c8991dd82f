//! Services: faults at messages, restart policies, shipped roles, and commands as the workload.

use std::fs;
use std::process::Command;

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{
    ENVIRONMENT, INVALID, UNKNOWN, USAGE, binary, expect_same_verdict_from_check, finish, labrys,
    run,
};

const REDIS: &str = "environment.DB = '{db-address}'\nroles.db.system = 'redis'\n";
const BRIEFLY: &str = "--system . --seed 1 --time-limit 1s";

pub fn project(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, text)| fs::write(directory.path().join(name), text).unwrap());
    directory
}

fn log_of(project: &TempDir, file: &str) -> String {
    fs::read_to_string(project.path().join("labrys-runs/latest/nodes").join(file)).unwrap()
}

#[test]
fn a_description_without_a_client_can_be_checked() {
    let service = project(&[("system.toml", "roles.db.system = 'labrys-store'")]);
    let checked = run(service.path(), "system check .").expect_code(0);
    checked.expect_words(&["the same system calls", "labrys sim --system . -- YOUR_DRIVER"]);
}

#[test]
fn a_store_under_another_name_is_simulated_beside_another_role() {
    let system = "client = { etcd = {} }\n\
        roles.app.start = ['sleep', '999']\n\
        roles.db = { system = 'labrys-store', clients = true }";
    let service = project(&[("system.toml", system)]);
    let programs = tempfile::tempdir().unwrap();
    let store = programs.path().join("renamed");
    std::os::unix::fs::symlink(binary("labrys-store"), &store).unwrap();
    let mut sim =
        labrys(service.path(), "sim --system . --swarm false --nemesis none --time-limit 2s");
    finish(sim.env("LABRYS_STORE_BINARY", store)).expect_code(0);
}

#[requires("redis-server")]
#[test]
fn each_action_before_and_after_a_message_has_its_effect() {
    // The sender logs its one reply, and the command looks at both sides during the fault and after
    // it.
    let app = "[ -e {shared}/app ] || { sleep 0.5; : > {shared}/app; redis-cli -h $DB incr hits \
               >> {shared}/app || echo error >> {shared}/app; }; exec sleep 99";
    let system = format!("{REDIS}roles.app.start = ['sh', '-c', '{app}']");
    let look = "#!/bin/sh\n\
                for at in during after; do sleep 1; printf '%s' \"$at [$(redis-cli -h $DB get \
                hits)] [$(cat app)] \"; done";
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
            "faults = [{{ at-ms = 0, duration-ms = 1500, kind = 'message', target = 'app', action \
             = '{action}', point = '{point}' }}]"
        );
        let project = project(&[
            ("system.toml", &system),
            ("faults.toml", &faults),
            ("singleton_driver_look", look),
        ]);
        finish(Command::new("chmod").arg("+x").arg(project.path().join("singleton_driver_look")));
        run(
            project.path(),
            "sim --system . --seed 1 --time-limit 3s --recovery-timeout 200ms --faults \
             faults.toml -- .",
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
        let system = format!(
            "{REDIS}roles.worker = {{ restart = '{policy}', start = ['sh', '-c', '{script}'] }}"
        );
        let project = project(&[("system.toml", &system), ("faults.toml", faults)]);
        let line = format!(
            "sim {BRIEFLY} --workload none --failover-time 200ms --recovery-timeout 6s --faults \
             faults.toml"
        );
        run(project.path(), &line).expect_code(code).expect_words(&[words]);
    }
}

#[test]
fn a_slow_crash_loop_does_not_hide_behind_a_fault() {
    let faults =
        "faults = [{ at-ms = 19000, duration-ms = 1500, kind = 'pause', target = 'other' }]";
    // A later fault keeps the run going.
    let longer = faults
        .replace("]", ", { at-ms = 45000, duration-ms = 100, kind = 'pause', target = 'other' }]");
    for (script, code) in [
        ("sleep 20; exit 3", INVALID),
        ("mkdir once || sleep 999; sleep 20; exit 3", 0),
        ("mkdir once || sleep 999; sleep 40; exit 3", UNKNOWN),
    ] {
        let system = format!(
            "roles.other.start = ['sleep', '999']\n\
             roles.worker = {{ restart = 'always', start = ['sh', '-c', '{script}'] }}"
        );
        let project = project(&[
            ("system.toml", &system),
            ("faults.toml", if code == UNKNOWN { &longer } else { faults }),
        ]);
        run(
            project.path(),
            "sim --system . --seed 1 --time-limit 22s --workload none --faults faults.toml",
        )
        .expect_code(code);
    }
}

#[requires("redis-server")]
#[test]
fn every_partition_cuts_a_link_in_use() {
    let app = "roles.app = { count = 2, start = ['redis-cli', '-h', '{db-address}', '-r', '-1', \
               '-i', '0.02', 'ping'] }";
    let project = project(&[("system.toml", &format!("{REDIS}{app}"))]);
    let fault = |n: u32| {
        format!(
            "[[faults]]\nat-ms = {}\nduration-ms = 50\nkind = 'partition'\nshape = 'halves'\n\
             optional = true\n",
            900 + n * 100
        )
    };
    fs::write(project.path().join("faults.toml"), (1..=10).map(fault).collect::<String>()).unwrap();
    for testbed in ["sim", "test"] {
        run(project.path(), &format!("{testbed} {BRIEFLY} --workload none --faults faults.toml"))
            .expect_code(0);
        let schedule = log_of(&project, "../internal/schedule.jsonl");
        assert_eq!(
            schedule.lines().filter(|line| line.contains(r#""from":"db""#)).count(),
            10,
            "{schedule}"
        );
    }
}

#[requires("redis-server")]
#[test]
fn each_end_of_a_command_has_its_verdict_on_both_testbeds() {
    let faults = "faults = [{ at-ms = 0, duration-ms = 900, kind = 'restart', data = 'empty', \
        target = 'db' }]";
    let system = format!(
        "{REDIS}jobs.seed.start = ['redis-cli', '-h', '{{db-address}}', 'set', 'seed', '1']"
    );
    let table = [
        (
            "redis-cli -h db ping; sleep 0.2; echo scratch > file",
            "",
            0,
            "only the exit code is known",
        ),
        ("bash -c ': </dev/tcp/db/6379'; sleep 0.2", "", UNKNOWN, "received no data from any node"),
        (
            "seq 500; echo FAILED test_a; exit 3",
            "",
            INVALID,
            "exited with code 3 before any fault took effect: FAILED test_a",
        ),
        ("[ $(redis-cli -h $DB incr runs) = 1 ]", "", INVALID, "a second time"),
        ("[ $(redis-cli -h $DB get seed) = 1 ]", "", INVALID, "If the tests do not retry, let"),
        (
            "echo '<testsuite/>' > $1/a.xml",
            "",
            UNKNOWN,
            "skipped them all; see nodes/clients/commands.log",
        ),
        ("redis-cli -h db ping; echo '<testsuite>' > $1/a.xml", "", UNKNOWN, "as JUnit XML"),
        ("sleep 99", "--recovery-timeout 3s", UNKNOWN, "was cut off"),
    ];
    for (script, options, code, words) in table {
        for testbed in ["sim", "test"] {
            let project =
                project(&[("system.toml", &system), ("faults.toml", faults), ("test.sh", script)]);
            let line = format!(
                "{testbed} {BRIEFLY} --rate 20 --faults faults.toml {options} -- sh test.sh \
                 {{results}}"
            );
            run(project.path(), &line).expect_code(code).expect_words(&[words]);
            expect_same_verdict_from_check(&project.path().join("labrys-runs/latest"));
        }
    }
}

#[test]
fn a_missing_command_an_empty_template_and_a_failed_job_are_errors() {
    let project = project(&[(
        "system.toml",
        "start = ['sleep', '99']\nrestart = 'always'\n\
         jobs.migrate.start = ['sh', '-c', 'mkdir {data}/once || exit 0; echo no table; exit 2']",
    )]);
    run(project.path(), "sim -- ./missing")
        .expect_code(USAGE)
        .expect_words(&["cannot run `./missing`"]);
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
    run(project.path(), "sim --seed 1 -- python3 test.py 2")
        .expect_code(0)
        .expect_words(&["in recorded histories, the model is"]);
    let with_total = test.replace("('write', 1), ('write', 2)", "('add', 1)");
    fs::write(project.path().join("total.py"), &with_total).unwrap();
    run(project.path(), "sim --seed 1 --model counter -- python3 total.py 1")
        .expect_code(UNKNOWN)
        .expect_words(&["add-and-get"]);
    fs::write(
        project.path().join("twice.py"),
        with_total.replace("value or", "None if value else"),
    )
    .unwrap();
    run(project.path(), "sim --seed 1 --model counter -- python3 twice.py 1").expect_code(0);
    run(project.path(), "sim --seed 1 --model counter -- python3 twice.py 2")
        .expect_code(UNKNOWN)
        .expect_words(&["unless its keys had values before"]);
    run(project.path(), "sim --seed 1 -- python3 test.py 1")
        .expect_code(INVALID)
        .expect_words(&["recorded an invalid history", "Stale read"]);
    fs::write(project.path().join("test.py"), format!("{test}\nsys.exit('wrong balance')"))
        .unwrap();
    run(project.path(), "sim --seed 1 -- python3 test.py 1")
        .expect_code(INVALID)
        .expect_words(&["wrong balance", "Stale read"]);
}

#[requires("cc")]
#[test]
fn a_flaky_test_becomes_a_seed() {
    let source = "#include <pthread.h>\nvolatile int n;\n\
        void *add(void *_) { for (int i = 0; i < 9; i++) ADD; return 0; }\n\
        int main() { pthread_t a, b; pthread_create(&a, 0, add, 0); pthread_create(&b, 0, add, \
        0); pthread_join(a, 0); pthread_join(b, 0); return n != 18; }";
    let project = project(&[("test.c", source)]);
    for (name, add) in [("racy", "-DADD=n++"), ("atomic", "-DADD=__sync_fetch_and_add(&n,1)")] {
        finish(
            Command::new("cc")
                .args(["-pthread", "test.c", add, "-o", name])
                .current_dir(project.path()),
        )
        .expect_code(0);
    }
    let runs = &run(project.path(), "sim --test-count 300 --json -- ./racy")
        .expect_code(INVALID)
        .json()["runs"];
    run(project.path(), "sim labrys-runs/latest/test.toml")
        .expect_code(INVALID)
        .expect_words(&["replayed: identical"]);
    run(project.path(), &format!("sim --test-count {runs} -- ./atomic")).expect_code(0);
}

#[requires("python3")]
#[test]
fn eventually_waits_for_late_work_and_fails_if_that_never_comes() {
    let system = "start = ['sleep', '999']\nport = 1\nready = ['true']\n\
        client = ['python3', 'client.py']\nworkloads = ['late.py']";
    let client = "import labrys, time\nstart = time.time()\n\
        labrys.client(lambda op: min(int(time.time() - start), 5), reads=['done'])";
    for (wanted, code) in [(5, 0), (6, INVALID)] {
        let workload = format!(
            "import labrys\ndef generate(random, client):\n    while True: yield {{'f': 'done'}}\n\
             def final():\n    yield from labrys.eventually({{'f': 'done'}}, lambda done: done == \
             {wanted})\n\
             def check(history):\n    if history[-1].result != 5: yield 'it has not waited'"
        );
        let project =
            project(&[("system.toml", system), ("client.py", client), ("late.py", &workload)]);
        let line = format!(
            "sim {BRIEFLY} --nodes 1 --concurrency 1 --rate 10 --nemesis none --recovery-timeout 2s"
        );
        run(project.path(), &line).expect_code(code);
    }
}

#[requires("etcd", "psql", "mariadb-install-db", "/usr/lib/rabbitmq/bin/rabbitmq-server")]
#[test]
#[ignore = "slow: RabbitMQ starts twice"]
fn each_shipped_role_starts_and_returns_after_a_kill() {
    let roles = ["postgresql", "mariadb", "redis", "etcd", "rabbitmq"]
        .map(|name| format!("roles.{name}.system = '{name}'\n"));
    let faults = "faults = [{ at-ms = 0, duration-ms = 500, kind = 'kill', target = 'all' }]";
    let project = project(&[("system.toml", &roles.concat()), ("faults.toml", faults)]);
    run(
        project.path(),
        &format!("test {BRIEFLY} --workload none --recovery-timeout 120s --faults faults.toml"),
    )
    .expect_code(0);
}

#[requires("redis-server")]
#[test]
fn a_compose_file_runs_without_images() {
    let compose = "services:\n  cache: { image: 'redis:7-alpine' }\n  worker: { build: ., \
        depends_on: [cache] }";
    let dockerfile = "FROM debian\nWORKDIR /app\nENV WORD=hello\nCMD [\"sh\", \"/app/work.sh\"]";
    let work = "echo $WORD > own-file && redis-cli -h cache set word $(cat own-file)$(cat \
                end.txt); exec sleep 99";
    let test = "until [ \"$(redis-cli -h cache get word)\" = hello! ]; do sleep 0.1; done";
    let project = project(&[
        ("compose.yaml", compose),
        ("Dockerfile", dockerfile),
        ("work.sh", work),
        ("end.txt", "!"),
        ("test.sh", test),
    ]);
    run(project.path(), "system new shop --from compose.yaml")
        .expect_code(0)
        .expect_words(&["the installed redis stands for"]);
    // On a busy machine, a real millisecond can be over before the first command starts.
    for (testbed, time) in [("sim", "1ms"), ("test", "1s")] {
        run(
            project.path(),
            &format!(
                "{testbed} --system shop --seed 1 --time-limit {time} --nemesis none -- sh test.sh"
            ),
        )
        .expect_code(0);
    }
    assert!(!project.path().join("own-file").exists());
}

#[requires("python3")]
#[test]
fn a_story_blames_a_power_cut_only_for_what_the_disk_has_lost() {
    let server = "import http.server, os, sys
file = os.open(sys.argv[1] + '/values', os.O_RDWR | os.O_CREAT | FLAGS)
os.fsync(file)
class Api(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        _, key, *value = self.path.split('/')
        if value: os.pwrite(file, value[0].encode().ljust(16), 16 * int(key))
        found = os.pread(file, 16, 16 * int(key)).strip(b' \\0')
        self.send_response(200 if found else 404); self.end_headers(); self.wfile.write(found)
    do_PUT = do_GET
    def log_message(*_): pass
http.server.HTTPServer(('', 8080), Api).serve_forever()";
    let system = "port = 8080\nstart = ['python3', '{system}/server.py', '{data}']\n\
        client.http = { read = 'GET /{key}', write = 'PUT /{key}/{value}' }";
    let campaign = "system = '.'\nnodes = 1\nconcurrency = 2\nrate = 100.0\ntime-limit = '1s'\n\
        faults = [{ at-ms = 900, duration-ms = 100, kind = 'power-cut', target = 'n1', loss = \
        'everything' }]";
    for (flags, is_lost) in [("0", true), ("os.O_SYNC | os.O_TRUNC", false)] {
        let project = project(&[
            ("server.py", &server.replace("FLAGS", flags)),
            ("system.toml", system),
            ("campaign.toml", campaign),
        ]);
        let output = run(project.path(), "sim campaign.toml --test-count 8 --jobs 1")
            .expect_code(INVALID)
            .stdout;
        assert!(output.contains("data/values"), "{output}");
        assert_eq!(output.contains("because it was not synced"), is_lost, "{output}");
        let page = fs::read_to_string(project.path().join("labrys-runs/latest/report/index.html"));
        assert_eq!(page.unwrap().contains("loses unsynced data"), is_lost);
    }
}
