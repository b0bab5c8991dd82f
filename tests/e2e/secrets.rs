//! What nodes inherit, what is masked, and what CI uploads. `SECURITY.md` states the rules.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use labrys_prerequisites::requires;
use serde_json::json;
use tempfile::TempDir;

use crate::common::{
    Finished, INVALID, Process, UNKNOWN, USAGE, eventually, finish, labrys, nothing, root, run,
};

const SMALL: &str = "--system ./db --swarm false --seed 1 --nodes 1 --nemesis none";

/// Returns a project whose system `db` has this description, and no client.
fn project(description: &str) -> TempDir {
    let project = tempfile::tempdir().unwrap();
    fs::create_dir(project.path().join("db")).unwrap();
    let description = format!("port = 7000\nready = ['true']\n{description}");
    fs::write(project.path().join("db/system.toml"), description).unwrap();
    project
}

/// Returns the files below `labrys-runs` that contain `text`.
fn files_with(project: &Path, text: &str) -> Vec<String> {
    let mut grep = Command::new("grep");
    let found = finish(grep.args(["-rlaF", text, "labrys-runs"]).current_dir(project));
    found.stdout.lines().map(str::to_owned).collect()
}

fn node_log(project: &Path) -> String {
    fs::read_to_string(project.join("labrys-runs/latest/nodes/n1/db.log")).unwrap_or_default()
}

#[test]
fn a_node_gets_the_listed_variables_and_those_that_are_passed_by_name() {
    for command in ["test", "sim"] {
        let project = project(
            "start = ['sh', '-c', 'env | grep -v ^QUIET=; echo ${#QUIET} bytes; exec sleep 600']\n\
             pass-environment = ['REGION', 'QUIET', 'UNSET']",
        );
        let project = project.path();
        let mut test = labrys(project, &format!("{command} {SMALL} --time-limit 100ms -- true"));
        test.envs([
            ("DEPLOY_TOKEN", "hunter2"),
            ("REGION", "north"),
            ("QUIET", "hunter2"),
            ("ASAN_OPTIONS", "verbosity=0"),
            ("LANG", "C"),
            ("TZ", "UTC0"),
        ]);
        finish(&mut test);
        let log = node_log(project);
        for line in ["REGION=north", "ASAN_OPTIONS=verbosity=0", "LANG=C", "TZ=UTC0", "7 bytes"] {
            assert!(log.contains(line), "{command}: no {line} in {log}");
        }
        assert!(!log.contains("UNSET"), "{log}");
        nothing(files_with(project, "hunter2")).unwrap();
    }
}

#[test]
#[requires("root", "sshd")]
#[ignore = "slow: uploads Labrys to a machine"]
fn a_node_on_another_machine_gets_the_same_variables_and_its_files_arrive_masked() {
    let machines = crate::ssh::Machines::three();
    machines.write(
        "db.toml",
        "port = 7000\nready = ['true']\nsecrets = ['KEY']\npass-environment = ['QUIET']\n\
         start = ['sh', '-c', 'env | grep -v ^QUIET=; echo ${#QUIET} bytes; exec sleep 600']",
    );
    let mut test = machines.labrys(
        "test --testbed ssh --hosts hosts.toml --system db.toml --nodes 1 --workload none \
         --nemesis kill --nemesis-interval 300ms --time-limit 2s --swarm false",
    );
    test.envs(["DEPLOY_TOKEN", "QUIET", "KEY"].map(|name| (name, format!("hunter2-{name}"))));
    let finished = finish(test.env("ASAN_OPTIONS", "verbosity=0"));
    let log = machines.read("labrys-runs/latest/logs/n1.log");
    for line in ["ASAN_OPTIONS=verbosity=0", "KEY=[****1]", "13 bytes"] {
        assert!(log.contains(line), "no {line} in {log}\n{finished:?}");
    }
    assert_eq!(machines.here("grep -rl hunter2 labrys-runs || :"), "");
}

#[test]
fn after_sigkill_neither_the_history_nor_any_output_has_a_secret() {
    let project = project(
        "start = ['sh', '-c', 'echo node $LABRYS_SECRET_A db://me:hunter2-b@h; exec sleep 600']\n\
         client = ['sh', 'client.sh']",
    );
    let project = project.path();
    let client = r#"echo client $LABRYS_SECRET_A >&2
        while read -r _; do echo "{\"type\": \"fail\", \"error\": \"no $LABRYS_SECRET_A\"}"; done"#;
    fs::write(project.join("db/client.sh"), client).unwrap();
    let mut test = labrys(project, &format!("test {SMALL} --concurrency 1 --time-limit 10m"));
    test.env("LABRYS_SECRET_A", "hunter2-a").stdout(Stdio::null()).stderr(Stdio::null());
    let test = Process(test.spawn().unwrap());
    eventually(60, "the run has written", || {
        let texts = ["node [****1] db://me:[****2]@h", "client [****1]", "no [****1]"];
        nothing(texts.iter().filter(|text| files_with(project, text).is_empty()).count())
    });
    drop(test);
    nothing(files_with(project, "hunter2")).unwrap();
}

#[test]
fn after_sigkill_the_uploaded_log_has_no_secret_that_a_node_appended_by_name() {
    let project = project("start = ['sh', '-c', 'echo own $LABRYS_SECRET_A >> db.log; sleep 600']");
    let project = project.path();
    let mut test = labrys(project, &format!("test {SMALL} --time-limit 10m -- sleep 600"));
    test.env("LABRYS_SECRET_A", "hunter2-a").stdout(Stdio::null()).stderr(Stdio::null());
    let test = Process(test.spawn().unwrap());
    let uploaded = || fs::read_to_string(project.join("labrys-runs/latest/logs/n1.log"));
    let has_line = || uploaded().is_ok_and(|log| log.contains("own "));
    eventually(60, "the log has the line", || nothing(usize::from(!has_line())));
    drop(test);
    assert_eq!(uploaded().unwrap(), "own [****1]\n");
}

#[test]
fn logs_are_searched_without_their_masks() {
    for command in ["test", "sim"] {
        let project = project(
            "start = ['sh', '-c', 'echo lost $LABRYS_SECRET_A; exec sleep 600']\n\
             logs.violations = ['lost hunter']",
        );
        let project = project.path();
        let mut test = labrys(project, &format!("{command} {SMALL} --time-limit 100ms -- true"));
        finish(test.env("LABRYS_SECRET_A", "hunter2-a"))
            .expect_code(INVALID)
            .expect_words(&["lost [****1]"]);
        nothing(files_with(project, "hunter2")).unwrap();
    }
}

#[test]
#[requires("redis-server")]
fn the_password_of_a_client_is_secret_without_being_declared() {
    let project = project(
        "start = ['sh', '-c', 'echo postgres is not {password}; exec redis-server --port 7000 \
         --protected-mode no --requirepass {password}']\n\
         options.password = { help = '', default = 'hunter2-default' }\n\
         client.redis.password = '{password}'",
    );
    let project = project.path();
    let small = format!("sim {SMALL} --time-limit 1s --rate 30 --concurrency 2");
    let replay = || labrys(project, "sim labrys-runs/latest/test.toml");

    run(project, &small).expect_code(0);
    finish(&mut replay()).expect_code(0);
    run(project, &format!("{small} --option password=hunter2-given")).expect_code(0);
    assert!(node_log(project).contains("postgres is not [****"));
    finish(replay().env("LABRYS_SECRET_PASSWORD", "hunter2-given")).expect_code(0);
    nothing(files_with(project, "hunter2")).unwrap();

    run(project, &format!("{small} --option password=postgres")).expect_code(0);
    assert!(node_log(project).contains("postgres is not postgres"));
    nothing(files_with(project, "password=postgres")).unwrap();
    run(project, &format!("{small} --option password=guest")).expect_code(0);
}

/// A node that prints its token, keeps it in its data, and panics, so that the run keeps all.
const TELLER: &str = "start = ['sh', '-c', '[ -z $TOKEN ] || { mkdir -p {data}; \
    echo $TOKEN > {data}/kept; echo panic: token $TOKEN; }; exec sleep 600']";

/// A test or a fault that restarts the node with a token, which it makes up.
const STARTER: &str = r#"
def restart_with_token(cluster, random):
    node = cluster.nodes[0]
    node.kill()
    node.start(environment={"TOKEN": "hunter" + "2-late"})
    node.log.wait_for("panic")
if __name__ == "__main__":
    import json, os, socket
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(os.environ["LABRYS_CONTROL"])
        lines = control.makefile("rw")
        for call in [
            {"call": "begin", "fault": {"kind": "kill", "target": "all"}},
            {"call": "start", "nodes": ["n1"], "environment": {"TOKEN": "hunter" + "2-late"}},
            {"call": "wait", "until": {"for": "log", "node": "n1", "pattern": "panic"}},
        ]:
            print(json.dumps(call), file=lines, flush=True)
            assert "ok" in json.loads(lines.readline())
"#;

#[test]
#[requires("python3")]
fn a_declared_secret_is_masked_wherever_it_is_set() {
    let kill = "workload = 'none'\n\
                faults = [{ at-ms = 0, duration-ms = 50, kind = 'kill', target = 'all' }]";
    let test = "own-test = 't'\ntime-limit = '60s'\ncommand = ['python3', 'starter.py']";
    let fault = "own-faults.restart-with-token = 'starter.py'\nworkload = 'none'\n\
                 faults = [{ at-ms = 0, duration-ms = 50, kind = 'restart-with-token' }]";
    // A value that a program chooses must also leave the simulator.
    let both = "test sim";
    for (commands, setting, campaign) in [
        ("sim", "roles.db.environment.TOKEN = '{token}'", kill),
        ("test", "roles.db = { variables.own = ['a-{token}'], environment.TOKEN = '{own}' }", kill),
        ("test", "environment.TOKEN = '{token}-{seed}'", kill),
        (
            "test",
            "roles.db = {}\njobs.seed.environment.TOKEN = '{token}'\n\
             jobs.seed.start = ['sh', '-c', 'echo token $TOKEN']",
            kill,
        ),
        (both, "", test),
        (both, "", fault),
    ] {
        for command in commands.split(' ') {
            let project =
                project(&format!("secrets = ['TOKEN']\noptions.token = {{}}\n{TELLER}\n{setting}"));
            let project = project.path();
            fs::write(project.join("starter.py"), STARTER).unwrap();
            let limit = if campaign == test { "" } else { "time-limit = '200ms'" };
            fs::write(project.join("c.toml"), format!("{limit}\n{campaign}")).unwrap();
            let option = if setting.is_empty() { "" } else { "--option token=hunter2-given" };
            let line = format!("{command} c.toml --system ./db --seed 1 --nodes 1 {option}");
            let finished = run(project, line.trim_end());
            let case = format!("{command}, {setting}, {campaign}: {finished:?}");
            assert!(!files_with(project, "token [****").is_empty(), "{case}");
            assert_eq!(files_with(project, "hunter2"), [""; 0], "{case}");
            assert!(!finished.printed().contains("hunter2"), "{case}");
        }
    }
}

#[test]
fn a_secret_that_nothing_can_set_is_refused() {
    let project =
        project("start = ['sleep', '600']\nsecrets = ['DB_TOKN']\nenvironment.DB_TOKEN = ''");
    let project = project.path();
    fs::write(project.join("c.toml"), "own-test = 't'\ncommand = ['true']").unwrap();
    for line in ["test --system db", "sim --system db", "sim c.toml --system db", "system check db"]
    {
        run(project, line).expect_one_clear_error(USAGE, &["`DB_TOKN`", "Write `DB_TOKEN`"]);
    }
    let project = self::project(
        "start = ['sleep', '600']\nsecrets = ['unset', 'AT_TIMES', 'EMPTY']\n\
         options.unset = {}\npass-environment = ['AT_TIMES']",
    );
    let line = "sim --system db --swarm false --seed 1 --nodes 1 --workload none --nemesis kill \
                --nemesis-interval 300ms --time-limit 3s";
    finish(labrys(project.path(), line).env("EMPTY", "")).expect_code(0);
}

#[test]
fn an_option_in_a_header_is_secret_unless_the_header_is_plain() {
    for (header, value, is_kept) in [
        ("X-Api-Key = '{token}'", "hunter2-given", false),
        ("Cookie = 'a={outer}; b=1'", "hunter2-given", false),
        ("Authorization = 'Token {token} realm'", "hunter2-given", false),
        ("X-Api-Key = '{token}'", "ab", false),
        ("Accept = '{token}'", "text/plain", true),
    ] {
        let project = project(&format!(
            "start = ['sleep', '600']\noptions.token = {{}}\nwords.outer = ['{{token}}']\n\
             client.http = {{ read = 'GET /{{key}}', write = 'PUT /{{key}} {{value}}', \
             headers = {{ {header} }} }}"
        ));
        let project = project.path();
        let small = "--time-limit 100ms --recovery-timeout 1s --concurrency 1 --rate 10";
        let finished = run(project, &format!("sim {SMALL} {small} --option token={value}"));
        let config = fs::read_to_string(project.join("labrys-runs/latest/test.toml"));
        assert!(config.is_ok_and(|text| text.contains("token=")), "{header}: {finished:?}");
        assert_eq!(!files_with(project, &format!("token={value}")).is_empty(), is_kept, "{header}");
    }
}

/// A client with one register, which is its own server. With `STALE`, it loses later writes.
const REGISTER: &str = r#"
import json, sys
value = None
for line in sys.stdin:
    request = json.loads(line)
    if request["f"] == "write" and not (value and "STALE" in sys.argv):
        value = request["value"]
    result = value if request["f"] == "read" else None
    print(json.dumps({"type": "ok", "value": result}), flush=True)
"#;

const ROTATION: &str = r#"
import itertools
model = "register"
def generate(random, client):
    for number in itertools.count():
        yield {"f": "write", "value": f"db://app:hunter2-{number}@db"}
        yield {"f": "read"}
"#;

/// A model that a mask would mislead.
const MODEL: &str = r#"
initial = None
def step(state, op):
    if op.f == "read" or "hunter2" in op.value:
        yield state
"#;

#[test]
#[requires("python3")]
fn masks_never_change_a_verdict() {
    let simulate = |argument: &str, options: &str| -> (TempDir, Finished) {
        let project = project(&format!(
            "start = ['sleep', '600']\nclient = ['python3', 'client.py', '{argument}']"
        ));
        for (name, text) in [("db/client.py", REGISTER), ("rotate.py", ROTATION), ("m.py", MODEL)] {
            fs::write(project.path().join(name), text).unwrap();
        }
        let small = "--workload rotate.py --concurrency 1 --rate 20 --time-limit 1s";
        let finished = run(project.path(), &format!("sim {SMALL} {small} {options}"));
        nothing(files_with(project.path(), "hunter2-")).unwrap();
        (project, finished)
    };
    let (project, fresh) = simulate("FRESH", "");
    fresh.expect_code(0);
    run(project.path(), "check labrys-runs/latest --model m.py")
        .expect_code(UNKNOWN)
        .expect_words(&["has a mask"]);
    let (project, stale) = simulate("STALE", "");
    stale.expect_code(INVALID);
    run(project.path(), "check labrys-runs/latest").expect_code(INVALID);
}

#[test]
fn a_built_in_model_judges_masks_only_if_it_merely_compares_values() {
    let project = tempfile::tempdir().unwrap();
    // The secret is `abcdef`.
    for (second, code) in [("put", INVALID), ("append", UNKNOWN)] {
        let operations = [("put", "abc"), (second, "def"), ("get", "[****1]")];
        let mut history = String::new();
        for (f, value) in operations {
            let argument = (f != "get").then_some(value);
            for (kind, value) in [("invoke", argument), ("ok", Some(value))] {
                let event = json!({"process": 0, "type": kind, "f": f, "key": 1, "value": value});
                history += &format!("{event}\n");
            }
        }
        fs::write(project.path().join("history.jsonl"), history).unwrap();
        run(project.path(), "check history.jsonl --model kv --initial nil").expect_code(code);
    }
}

/// Returns the patterns of the files of runs that a part of a CI configuration uploads.
fn uploads(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| letter.is_whitespace() || ",'\"".contains(letter));
    words.filter(|word| word.contains("labrys-runs/")).collect()
}

#[test]
fn ci_uploads_the_evidence_and_none_of_the_files_of_nodes_or_users() {
    let action = fs::read_to_string(root().join("action.yml")).unwrap();
    let listed = uploads(action.split_once("- name: Keep the files").unwrap().1);
    let page = fs::read_to_string(root().join("docs/ci.md")).unwrap();
    for heading in ["## GitLab\n", "## Jenkins\n"] {
        let recipe = page.split_once(heading).unwrap().1.split("```").nth(1).unwrap();
        assert_eq!(uploads(recipe), listed, "{heading}");
    }

    for command in ["test", "sim"] {
        let project = project("start = ['sh', '{system}/node.sh', '{data}']");
        let project = project.path();
        let node = "echo PRIVATE | tee $1/table 000001.log > server.conf\n\
                    echo 'panic: PUBLIC'; exec sleep 600";
        fs::write(project.join("db/node.sh"), node).unwrap();
        run(project, &format!("{command} {SMALL} --time-limit 100ms -- true")).expect_code(INVALID);
        assert!(files_with(project, "PRIVATE").len() >= 3);

        let patterns = listed.iter().copied().collect::<Vec<_>>().join(" ");
        let upload = format!(
            "shopt -s globstar nullglob; mkdir artifact; for file in {patterns}; do \
             [ ! -f $file ] || cp --parents $file artifact; done"
        );
        finish(Command::new("bash").args(["-ec", &upload]).current_dir(project)).expect_code(0);
        let artifact = project.join("artifact");
        nothing(files_with(&artifact, "PRIVATE")).unwrap();
        let public = files_with(&artifact, "panic: PUBLIC");
        assert!(public.iter().any(|file| file.ends_with("logs/n1.log")), "{public:?}");
        let log = Path::new(public.iter().find(|file| file.ends_with("n1.log")).unwrap());
        let copy = log.ancestors().nth(2).unwrap().display();
        run(&artifact, &format!("check {copy}")).expect_code(INVALID);
        run(&artifact, &format!("report {copy}")).expect_code(INVALID);
    }
}

/// Runs `labrys`, none of whose processes may have more than `mib` of data.
fn run_within_memory(project: &Path, mib: u64, arguments: &str) -> Finished {
    let test = labrys(project, arguments);
    let mut capped = Command::new("prlimit");
    capped.arg(format!("--data={}", mib << 20)).arg(test.get_program()).args(test.get_args());
    finish(capped.current_dir(project).env_remove("GITHUB_ACTIONS"))
}

#[test]
#[ignore = "slow: prints a gigabyte twice"]
fn a_command_that_floods_its_log_takes_little_memory_and_disk() {
    for command in ["test", "sim --test-count 1"] {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        fs::write(project.join("flood.sh"), "head -c 1G /dev/zero >&2; exit 3").unwrap();
        run_within_memory(project, 700, &format!("{command} --seed 1 -- sh flood.sh"))
            .expect_code(INVALID);
        let log = project.join("labrys-runs/latest/nodes/n1/command-1.log");
        assert!(fs::metadata(log).unwrap().len() < 66 << 20);
    }
}

#[test]
#[ignore = "slow: searches 800 MiB of logs twice"]
fn a_violation_after_a_flood_of_a_log_is_found_in_little_memory() {
    for command in ["test", "sim"] {
        let project = project("start = ['sh', '{system}/node.sh', '{shared}']");
        let project = project.path();
        let node = "yes \"$(printf %0999d 0)\" | head -c 800M\n\
                    echo; echo 'panic: late'; touch $1/done; exec sleep 600";
        fs::write(project.join("db/node.sh"), node).unwrap();
        fs::write(project.join("wait.sh"), "until [ -e $1/done ]; do sleep 1; done").unwrap();
        let options = "--time-limit 100ms --recovery-timeout 5m -- sh wait.sh {shared}";
        run_within_memory(project, 700, &format!("{command} {SMALL} {options}"))
            .expect_code(INVALID)
            .expect_words(&["panic: late"]);
        assert!(node_log(project).len() < 66 << 20);
    }
}

#[test]
#[ignore = "slow: searches 700 MiB"]
fn a_huge_log_file_or_file_of_assertions_hides_no_violation() {
    for (node, code, words) in [
        ("truncate -s 700M app.log; printf '\\npanic: late\\n' >> app.log", INVALID, "panic: late"),
        ("truncate -s 700M $ANTITHESIS_SDK_LOCAL_OUTPUT", UNKNOWN, "64 MiB of assertions"),
    ] {
        let project = project("start = ['sh', '{system}/node.sh']\nlogs.files = ['app.log']");
        let project = project.path();
        fs::write(project.join("db/node.sh"), format!("{node}; exec sleep 600")).unwrap();
        run_within_memory(project, 700, &format!("test {SMALL} --time-limit 1s -- true"))
            .expect_code(code)
            .expect_words(&[words]);
    }
}

#[test]
fn an_endless_initial_value_is_refused() {
    let project = tempfile::tempdir().unwrap();
    run_within_memory(project.path(), 700, "check history.csv --initial @/dev/zero")
        .expect_code(crate::common::USAGE)
        .expect_words(&["limit of 64 MiB"]);
}
