//! A gate is red only for a reason, and the output says each thing once.

use std::fs;
use std::process::{Command, Stdio};

use labrys_prerequisites::requires;

use crate::common::{Finished, INVALID, UNKNOWN, eventually, labrys, run, verdict};
use crate::services::project;

const STORE: &str = "sim --swarm false --nodes 3 --time-limit 1s --rate 100 --seed 1";
/// It always drops a heartbeat, and the follower never learns of a write.
const PARTITION: &str = "faults = [{ at-ms = 0, duration-ms = 900, kind = 'partition', \
    shape = { apart = 'one of followers' } }]";
const SLEEPERS: &str = "[roles.app]\ncount = 3\nstart = ['sleep', '99999']";

/// Returns the output without what depends on the machine or the build: progress, numbers, and the
/// operations of a picture.
fn shape(finished: &Finished) -> String {
    let output = format!("{}{}", finished.stderr, finished.stdout);
    let is_progress = |line: &str| line.starts_with("simulating: ") || line.contains(" runs done");
    let lines = output.lines().filter(|line| !is_progress(line));
    let mut text = lines.collect::<Vec<_>>().join("\n");
    for (pattern, replacement) in [
        (r"\S*labrys-runs\S*", "PATH"),
        (r"(?m)(^    process .*\n)+", "    PICTURE\n"),
        (r"(?m)(^  (n\d |Faults |Earlier faults ).*\n)+", "  NODES AND FAULTS\n"),
        (r"(?m)^(✗ INVALID.*\n).*", "$1  SENTENCE"),
        (r"linearizable/[a-z-]+", "ANOMALY"),
        (r"(?m)^(Also found\n(  .*\n)+|.*on real nodes.*\n)", ""),
        (r"(?m)^Story.*\n(  .*\n)*", "STORY\n"),
        (r"(?m)^  These .*\n", ""),
        (r"(?m)^  not covered .*\n", ""),
        (r"(?m)^(  outage  +).*", "${1}LONGEST"),
        (r"(?m)^  outages .*\n(  .*\n)*", ""),
        (r"\d+([.,]\d+)*", "N"),
    ] {
        text = regex::Regex::new(pattern).unwrap().replace_all(&text, replacement).into_owned();
    }
    text
}

#[test]
fn a_pass_an_unknown_and_a_series_take_a_few_lines() {
    let directory = project(&[("cut.toml", PARTITION)]);
    let store = |options| run(directory.path(), &format!("{STORE} {options}"));
    insta::assert_snapshot!("pass", shape(&store("cut.toml").expect_code(0)));
    let series = store("cut.toml --test-count 2 --jobs 1").expect_code(0);
    insta::assert_snapshot!("series", shape(&series));
    fs::write(directory.path().join("system.toml"), "start = ['sleep', '99999']").unwrap();
    let unknown = store("--system . --name a --workload none --nemesis partition=100ms");
    insta::assert_snapshot!("unknown", shape(&unknown.expect_code(UNKNOWN)));
}

#[test]
fn only_the_report_of_a_pass_names_what_the_simulator_has_faked() {
    let directory = project(&[("size.sh", "cat /proc/self/statm")]);
    let page_of = |line| {
        let passed = run(directory.path(), &format!("sim -- {line}")).expect_code(0);
        assert!(!passed.printed().contains("real resident"));
        fs::read_to_string(directory.path().join("labrys-runs/latest/report/index.html")).unwrap()
    };
    assert!(page_of("sh size.sh").contains("real resident"));
    assert!(!page_of("true").contains("real resident"));
}

#[test]
fn a_violation_says_its_sentence_once() {
    // The run stops at its violation, so only an unlucky seed pays for the length.
    let directory = project(&[("cut.toml", &PARTITION.replace("900", "20000"))]);
    let store = STORE.replace("1s", "20s");
    let options = "cut.toml --defect follower-read --test-count 3 --jobs 1";
    let found = run(directory.path(), &format!("{store} {options}")).expect_code(INVALID);
    assert!(found.printed().lines().count() <= 25, "{}", found.printed());
    let sentence = found.stdout.lines().skip_while(|line| !line.contains("INVALID")).nth(1);
    assert_eq!(found.printed().matches(&sentence.unwrap().trim()[..30]).count(), 1);
    insta::assert_snapshot!("violation", shape(&found));
    let page = fs::read_to_string(directory.path().join("labrys-runs/latest/report/index.html"));
    assert!(!page.unwrap().split_once("<script").unwrap().0.contains("UNKNOWN"));
}

#[test]
fn a_gate_replaces_runs_whose_faults_missed_and_all_outputs_count_alike() {
    let gate = "test-count = 6\nreal-every = 0\n[campaigns.a]\nsystem = '.'\ntestbed = 'sim'\n\
                workload = 'none'\nnemesis = ['kill', 'pause']";
    let directory = project(&[("system.toml", SLEEPERS), ("gate.toml", gate)]);
    let directory = directory.path();
    let passed = run(directory, "gate gate.toml --seed 1 --jobs 1 --junit j.xml").expect_code(0);
    insta::assert_snapshot!("gate", shape(&passed));
    let junit = fs::read_to_string(directory.join("j.xml")).unwrap();
    assert_eq!(junit.matches("<testcase").count(), 6, "{junit}");
    assert!(junit.contains("name=\"a: seed 1000005\""), "{junit}");

    // In a short run, the outage budget sometimes has no room for one of the two.
    let short = "sim --system . --workload none --nemesis kill,pause --time-limit 10s \
                 --test-count 20 --seed 1";
    let replaced = run(directory, short).expect_code(0);
    replaced.expect_words(&["does not count", "20 valid, ", " not counted"]);

    // Nodes that send nothing never notice a partition.
    let silent = gate.replace("'kill', 'pause']", "'kill=1s', 'partition=1s']\ntime-limit = '5s'");
    fs::write(directory.join("gate.toml"), silent).unwrap();
    let arguments = "gate gate.toml --seed 1 --junit j.xml --out missed";
    run(directory, arguments).expect_code(UNKNOWN).expect_words(&["half of the runs or more"]);
    let junit = fs::read_to_string(directory.join("j.xml")).unwrap();
    assert_eq!((junit.matches("<skipped").count(), junit.matches("<error").count()), (11, 1));
    let index = fs::read_to_string(directory.join("missed/index.html")).unwrap();
    assert!(index.contains("11 not counted"));
}

#[test]
fn a_system_that_does_not_recover_in_one_run_fails_its_gate() {
    // A node is ready once the file has its pid, which a doomed one writes only at its first start.
    let node =
        "cd $1; echo $2 > seed; [ -e pid -a $2 = DOOMED ] || echo $$ > pid; exec sleep 99999";
    let system = "start = ['sh', '{system}/node.sh', '{directory}', '{seed}']\n\
                  ready = ['sh', '-c', 'kill -0 $(cat {directory}/pid)']";
    let campaign = "system = '.'\ntestbed = 'sim'\nworkload = 'none'\nnodes = 1\n\
                    time-limit = '1s'\nrecovery-timeout = '2s'\n\
                    faults = [{ at-ms = 500, duration-ms = 200, kind = 'kill', target = 'n1' }]";
    let gate = "test-count = 12\nreal-every = 0\ncampaigns.a = 'a.toml'";
    let directory = project(&[
        ("system.toml", system),
        ("node.sh", node),
        ("a.toml", campaign),
        ("gate.toml", gate),
    ]);
    // The node recognizes the gate's last run by its own seed, which follows from that of the run.
    let last = run(directory.path(), "sim a.toml --seed 1000011 --json").expect_code(0);
    let seed = fs::read_to_string(last.run_directory().join("nodes/n1/seed")).unwrap();
    fs::write(directory.path().join("node.sh"), node.replace("DOOMED", seed.trim())).unwrap();
    let failed = run(directory.path(), "gate gate.toml --seed 1 --json").expect_code(UNKNOWN);
    let counts = &failed.json()["summary"]["campaigns"]["a"];
    assert_eq!(counts["unknown_kind"], "not-recovered");
    assert_eq!(counts["valid"], 11, "{counts}");
}

#[requires("python3")]
#[test]
fn a_violation_survives_a_node_that_then_stops_the_clock() {
    // The node spins once it is told to end, which takes the simulator minutes.
    let node = "import signal, time\ndef spin(*_):\n    while True: time.time()\n\
                signal.signal(signal.SIGTERM, spin)\nprint('wrong sum', flush=True)\n\
                time.sleep(9999)";
    let system = "start = ['python3', '-S', '{system}/node.py']\nlogs.violations = ['wrong']";
    let directory = project(&[("system.toml", system), ("node.py", node)]);
    let arguments = "sim --system . --nodes 1 --workload none --nemesis pause=5s --seed 1";
    let mut command = labrys(directory.path(), arguments);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let latest = directory.path().join("labrys-runs/latest");
    eventually(60, "the verdict is written", || fs::metadata(latest.join("verdict.json")));
    Command::new("kill").arg(child.id().to_string()).status().unwrap();
    Finished::from(child.wait_with_output().unwrap())
        .expect_code(INVALID)
        .expect_words(&["n1 says: wrong sum", "its replay is not confirmed"]);
    assert_eq!(verdict(&latest)["validity"], "invalid");
    assert!(latest.join("report/index.html").exists());
}

#[requires("python3")]
#[test]
fn a_checker_that_needs_the_final_reads_does_not_judge_a_run_without_them() {
    let checker = "def check(history):\n    yield 'a write was lost', history[0]";
    let directory = project(&[("lost.py", checker)]);
    let directory = directory.path();
    run(directory, &format!("{STORE} --nemesis none")).expect_code(0);
    let history = fs::read_to_string(directory.join("labrys-runs/latest/history.jsonl")).unwrap();
    let check = |lines: usize| {
        let part: String = history.split_inclusive('\n').take(lines).collect();
        fs::write(directory.join("part.jsonl"), part).unwrap();
        run(directory, "check part.jsonl --model lost.py")
    };
    check(usize::MAX).expect_code(INVALID);
    check(100).expect_code(UNKNOWN).expect_words(&["lacks final reads"]);
}
