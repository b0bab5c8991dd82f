//! One rule for what was tested: each way to ask for a fault, against each place of the data.
#![cfg(target_arch = "x86_64")]

use labrys_prerequisites::requires;

use crate::common::{Finished, INVALID, UNKNOWN, run};
use crate::services::project;

/// A node that stores ten synced lines in `place` at each start.
fn system(place: &str) -> String {
    format!(
        "start = ['sh', '-c', 'for _ in $(seq 10); do echo x >> {place}/values; \
         sync {place}/values; done; touch /tmp/up-{{node}}; exec sleep 999']\n\
         ready = ['test', '-e', '/tmp/up-{{node}}']\n"
    )
}

/// A test that begins and ends each fault in `steps.json`.
const TEST: &str = r#"import json, os, socket
control = socket.socket(socket.AF_UNIX)
control.connect(os.environ["LABRYS_CONTROL"])
replies = control.makefile()
def call(**fields):
    control.sendall(json.dumps(fields).encode() + b"\n")
    return json.loads(replies.readline())["ok"]
for fault in json.load(open("steps.json")):
    call(call="end", id=call(call="begin", fault=fault)["id"])
"#;

/// A fault of the user's that does the same.
const FAULT: &str = r#"import json
def mine(cluster, random):
    for fault in json.load(open("steps.json")):
        cluster.begin(**fault).end()
"#;

const IN_TEST: &str = "own-test = 't'\ncommand = ['python3', '-S', 'test.py']\n\
    needs = ['power-cut', 'disk']";
const IN_OWN_FAULT: &str = "own-faults.mine = { file = 'f.py', needs = ['power-cut', 'disk'] }\n\
    faults = [{ at-ms = 0, duration-ms = 100, kind = 'mine' }]";

const CUT: &str = r#"{"kind": "power-cut", "target": "n1"}"#;
const WIPE: &str = r#"{"kind": "restart", "data": "empty", "target": "n1"}"#;
const FULL: &str = r#"{"kind": "disk", "fault": "full", "target": "n1"}"#;

const NO_DATA: &str = "touched none of the system's data";

fn simulate(system: &str, campaign: &str, steps: &[&str]) -> Finished {
    let steps = format!("[{}]", steps.join(","));
    let campaign =
        format!("system = '.'\nworkload = 'none'\ntime-limit = '5s'\nswarm = false\n{campaign}");
    let project = project(&[
        ("system.toml", system),
        ("c.toml", &campaign),
        ("steps.json", &steps),
        ("test.py", TEST),
        ("f.py", FAULT),
    ]);
    run(project.path(), "sim c.toml --seed 1")
}

#[requires("python3", "/dev/fuse")]
#[test]
fn a_disk_fault_of_a_program_must_reach_a_place_that_is_written() {
    let idle = r#"{"kind": "partition", "shape": {"apart": "n1"}}"#;
    for program in [IN_TEST, IN_OWN_FAULT] {
        let campaign = format!("nodes = 2\n{program}");
        // None of these finds anything to do, except for the first wipe.
        simulate(&system("{data}"), &campaign, &[CUT, FULL, WIPE, WIPE, idle]).expect_code(0);
        for (place, step) in [("/tmp", CUT), (".", WIPE), (".", FULL)] {
            simulate(&system(place), &campaign, &[step])
                .expect_code(UNKNOWN)
                .expect_words(&[NO_DATA]);
        }
    }
    let waived = format!("nodes = 1\nrequire-effect = ['none']\n{IN_TEST}");
    simulate(&system("/tmp"), &waived, &[CUT]).expect_code(0);
}

#[requires("python3", "/dev/fuse")]
#[test]
fn the_data_of_another_role_does_not_count_and_a_point_must_be_reached() {
    let roles = format!("[roles.a]\n{}[roles.b]\n{}", system("/tmp"), system("{data}"));
    let cut = |role| CUT.replace("n1", role);
    simulate(&roles, IN_TEST, &[&cut("b")]).expect_code(0);
    simulate(&roles, IN_TEST, &[&cut("a")])
        .expect_code(UNKNOWN)
        .expect_words(&["the test's `power-cut` had no effect"]);
    let point = r#"{"kind": "io-point", "target": "b", "action": "kill", "point": "sync none"}"#;
    simulate(&roles, IN_TEST, &[point]).expect_code(UNKNOWN).expect_words(&["had no effect"]);
}

#[requires("/dev/fuse")]
#[test]
fn promised_power_cuts_must_reach_the_data_and_untried_own_kinds_are_listed() {
    for (place, code, words) in [("{data}", 0, "flush"), ("/tmp", UNKNOWN, NO_DATA)] {
        let system = format!(
            "{}faults = ['power-cut']\ndefaults.nemesis = ['power-cut=1s', 'pause=1s']\n\
             commands.by-name.flush = {{ run = ['true'], by-default = true }}\n\
             commands.by-name.erase = ['true']",
            system(place)
        );
        let finished = simulate(&system, "nodes = 1", &[]).expect_code(code).expect_words(&[words]);
        assert!(!finished.printed().contains("erase"), "{finished:?}");
    }
}

#[requires("/dev/fuse")]
#[test]
fn a_named_log_is_no_data_for_a_power_cut() {
    let cut = "nodes = 1\nfaults = [{ at-ms = 0, duration-ms = 100, kind = 'power-cut', \
               target = 'n1' }]";
    for place in ["{data}", "{directory}"] {
        simulate(&system(place), cut, &[]).expect_code(0);
        let system = format!("{}logs.files = ['{place}/values']", system(place));
        simulate(&system, cut, &[]).expect_code(UNKNOWN).expect_words(&["had no effect"]);
    }
}

#[requires("/dev/fuse")]
#[test]
fn promised_wipes_must_reach_the_data() {
    for (place, code, words) in [("{data}", 0, &[][..]), (".", UNKNOWN, &[NO_DATA])] {
        let system = format!(
            "{}faults = ['restart']\ndefaults.nemesis = ['restart-empty=1s', 'pause=1s']",
            system(place)
        );
        simulate(&system, "nodes = 3", &[]).expect_code(code).expect_words(words);
    }
}

/// Runs the function `mine`, whose body is `body`, once on a node that runs `script`.
fn with_own_fault(script: &str, body: &str, more_faults: &str) -> Finished {
    let system = "start = ['sh', '{system}/node.sh']\nready = ['true']\nown-faults.mine = 'f.py'";
    let function = format!("import labrys\ndef mine(cluster, _):\n  n1 = cluster['n1']\n  {body}");
    let faults =
        format!("faults = [{{ at-ms = 100, duration-ms = 900, kind = 'mine' }}, {more_faults}]");
    let project = project(&[
        ("system.toml", system),
        ("node.sh", &format!("{script}\nexec sleep 999")),
        ("f.py", &function),
        ("c.toml", &faults),
    ]);
    run(project.path(), "sim c.toml --system . --nodes 2 --workload none --time-limit 2s --seed 1")
}

#[requires("python3")]
#[test]
fn an_own_fault_that_gives_up_has_not_taken_effect() {
    let beside = "{ at-ms = 0, duration-ms = 1500, kind = 'pause', target = 'n2' }";
    with_own_fault("", "n1.kill(); raise labrys.Unavailable('no quorum')", beside)
        .expect_code(UNKNOWN)
        .expect_words(&["had no effect", "gave up: "]);
}

#[requires("python3")]
#[test]
fn a_permitted_exit_is_no_crash_unless_it_is_a_memory_error() {
    let body = "n1.may_exit(); n1.kill().end()";
    for (end, code) in [
        ("echo panic: no storage; exit 2", 0),
        ("kill -SEGV $$", INVALID),
        ("echo ERROR: AddressSanitizer: heap-use-after-free; exit 1", INVALID),
        ("echo ERROR: AddressSanitizer: heap-use-after-free > asan; exit 1", UNKNOWN),
        ("echo panic: no storage > data/log; exit 2", 0),
    ] {
        // Only the second process ends so.
        let script =
            format!("echo >> starts; [ $(wc -l < starts) != 2 ] || {{ sleep 0.3; {end}; }}");
        with_own_fault(&script, body, "").expect_code(code);
    }
}

#[requires("python3", "/dev/fuse")]
#[test]
fn a_panic_in_the_data_directory_is_unknown_unless_it_is_data() {
    let once = "[ -e {data}/values ] || echo panic: bad >> {data}/server.log";
    let stored = "echo panic: bad >> {data}/store";
    let pause = "{ at-ms = 0, duration-ms = 100, kind = 'pause', target = 'n1' }";
    let cut = "{ at-ms = 0, duration-ms = 100, kind = 'power-cut', target = 'n1', \
               loss = 'everything' }";
    let named = ["`panic: bad` to {data}/server.log", "`logs.files`"];
    // Only the first process panics, and each begins the log anew.
    let first = "([ -e seen ] || echo panic: bad) > {data}/server.log; touch seen";
    let kill = "{ at-ms = 0, duration-ms = 100, kind = 'kill', target = 'n1' }";
    let wipe = "{ at-ms = 0, duration-ms = 100, kind = 'restart', target = 'n1', data = 'empty' }";
    for (script, fault, code, words) in [
        (once, pause, UNKNOWN, &named[..]),
        (once, cut, UNKNOWN, &named),
        (first, kill, UNKNOWN, &named),
        (first, cut, UNKNOWN, &named),
        (first, wipe, UNKNOWN, &named),
        (&format!("{stored}; cat {{data}}/store > /dev/null"), pause, 0, &[]),
        (&format!("cat {{data}}/store > /dev/null; {stored}; sync {{data}}/store"), cut, 0, &[]),
    ] {
        let system = system("{data}").replacen("'for", &format!("'{script}; for"), 1);
        let campaign = format!("nodes = 1\nfaults = [{fault}]");
        simulate(&system, &campaign, &[]).expect_code(code).expect_words(words);
    }
    let sends = "n1.run('sh', '-c', 'echo set k $0 >> $1/store', 'panicked at a.rs', n1.data)";
    with_own_fault("", sends, "").expect_code(0);
}

#[requires("faketime")]
#[test]
fn a_clock_fault_that_reaches_only_the_shell_has_no_effect() {
    for (prefix, code, words) in
        [("", 0, "took effect"), ("LD_PRELOAD=", UNKNOWN, "keeps the true time")]
    {
        let system = format!(
            "start = ['sh', '-c', '{prefix} sh -c \"echo > up; while :; do sleep 9; done\"; :']\n\
             ready = ['test', '-e', '{{directory}}/up']"
        );
        let faults = "faults = [{ at-ms = 0, duration-ms = 100, kind = 'clock', target = 'n1', \
                      change = { jump-ms = 60000 } }]";
        let project = project(&[("system.toml", &system), ("c.toml", faults)]);
        run(project.path(), "test c.toml --system . --nodes 1 --workload none --time-limit 500ms")
            .expect_code(code)
            .expect_words(&[words]);
    }
}
