//! Outages: how they are measured, the promise to stay available, and the lasting faults.

use std::fs;
use std::path::Path;

use labrys_browser::Browser;
use labrys_prerequisites::requires;
use serde_json::Value;

use crate::common::{INVALID, USAGE, expect_effects, expect_same_verdict_from_check, run, verdict};

/// A small, quick cluster whose deadline is 3.5 s.
const CAMPAIGN: &str = "checks = 'black-box'\nnodes = 3\nrate = 20.0\nconcurrency = 6\n\
    key-count = 1\nworkload = 'register'\nrecovery-timeout = '2s'\nswarm = false\n\
    operation-timeout = '300ms'\n\
    option = ['election-timeout-ms=150', 'attempt-timeout-ms=100']\n";

const LASTING: &str = "nemesis = ['none']\ntime-limit = '300ms'\n";

fn home_with(campaign: &str) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("c.toml"), format!("{CAMPAIGN}{campaign}")).unwrap();
    home
}

fn events(run: &Path) -> Vec<Value> {
    let history = fs::read_to_string(run.join("history.jsonl")).unwrap();
    history.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the directory of a run in which a deaf leader has broken the promise.
fn home_with_deaf_leader() -> tempfile::TempDir {
    let home = home_with(&format!("{LASTING}lasting-faults = ['pause:follower', 'deaf:leader']"));
    let failed = run(home.path(), "sim c.toml --defect no-check-quorum --json");
    failed.expect_code(INVALID).expect_words(&["could send but not receive"]);
    home
}

#[test]
fn a_deaf_leader_breaks_the_promise() {
    let home = home_with_deaf_leader();
    expect_same_verdict_from_check(&home.path().join("labrys-runs/latest"));
}

#[test]
#[ignore = "takes minutes: cargo xtask test --all"]
fn an_outage_shrinks_to_its_lasting_fault() {
    let home = home_with_deaf_leader();
    let shrunk = run(home.path(), "shrink labrys-runs/latest --file small.toml").expect_code(0);
    shrunk.expect_words(&["No scheduled fault came before"]);
    let small = fs::read_to_string(home.path().join("small.toml")).unwrap();
    assert!(small.contains("lasting-faults = [\"deaf:leader\"]"), "{small}");
}

#[test]
fn a_gate_judges_a_scheduled_fault_by_the_options_and_has_waivers_and_a_table() {
    let home = home_with(
        "testbed = 'sim'\ntime-limit = '5500ms'\nfaults = [{ at-ms = 500, duration-ms = 4800, \
         kind = 'partition', shape = { inbound-data = 'leader' } }]\n",
    );
    let campaign = fs::read_to_string(home.path().join("c.toml")).unwrap();
    for (name, text) in [
        ("defect.toml", format!("{campaign}defect = ['no-check-quorum']")),
        ("option.toml", campaign.replace("option = [", "option = ['check-quorum=false', ")),
        (
            "gate.toml",
            "test-count = 1\nrepetitions = 0\nreal-every = 0\n\
             campaigns = { good = 'c.toml', defect = 'defect.toml', option = 'option.toml' }"
                .to_owned(),
        ),
        (
            "waivers.toml",
            "['defect/available/unavailable/deaf-leader']\nsince = 2027-01-01\n\
             ticket = 'https://example.org/1'\nexpires = 2999-01-01"
                .to_owned(),
        ),
    ] {
        fs::write(home.path().join(name), text).unwrap();
    }
    let gate = run(home.path(), "gate gate.toml --seed 1 --json").expect_code(0);
    let summary = &gate.expect_words(&["outages of option", "never served"]).json()["summary"];
    for (name, count, never_served) in
        [("good", "valid", 0), ("defect", "known_violations", 1), ("option", "valid", 1)]
    {
        assert_eq!(summary["campaigns"][name][count], 1, "{name}: {summary}");
        let row = &summary["outages"][name][0];
        assert_eq!(row["fault"], "deaf:leader", "{name}");
        assert_eq!(row["never_served"], never_served, "{name}");
    }
}

#[test]
fn lasting_faults_need_a_majority_clients_and_a_known_name() {
    let home = tempfile::tempdir().unwrap();
    for (flags, words) in [
        ("--lasting-faults dead", "unknown lasting fault `dead`. Use kill, pause"),
        ("--lasting-faults kill --nodes 2", "--nodes 3"),
        ("--lasting-faults all --nodes 3 --workload none", "give a --workload"),
    ] {
        run(home.path(), &format!("sim {flags}")).expect_one_clear_error(USAGE, &[words]);
    }
}

/// The server's main thread waits for the sync.
#[test]
#[requires("python3")]
fn a_node_whose_sync_hangs_can_be_killed_and_goes_on_when_the_disk_does() {
    let home = tempfile::tempdir().unwrap();
    let hang = "kind = 'disk', target = 'n1', fault = 'syncs-hang'";
    let faults = format!(
        "faults = [{{ at-ms = 300, duration-ms = 2200, {hang} }}, {{ at-ms = 900, duration-ms = \
         100, kind = 'kill', target = 'n1' }}]"
    );
    fs::write(home.path().join("faults.toml"), faults).unwrap();
    for command in ["sim", "test"] {
        let flags = "--system example --swarm false --faults faults.toml --concurrency 2 \
            --key-count 1 --rate 50 --time-limit 3s --json";
        let run = run(home.path(), &format!("{command} {flags}")).expect_code(0).run_directory();
        expect_effects(&run, &["disk", "kill"]);
        // From the hang's start to its end, no write is acknowledged but those that were synced.
        let events = events(&run);
        let is_step =
            |event: &Value, phase| event["f"] == "disk" && event["value"]["phase"] == phase;
        let begun = events.iter().position(|event| is_step(event, "complete")).unwrap();
        let ended = events.iter().rposition(|event| is_step(event, "invoke")).unwrap();
        let is_write = |event: &&Value| event["kind"] == "ok" && event["f"] != "read";
        assert!(events[begun..ended].iter().filter(is_write).count() <= 2, "{command}");
    }
}

#[test]
#[requires("a browser")]
fn the_plot_and_the_lanes_of_the_nodes_agree_with_the_history() {
    let faults = "lasting-faults = ['pause:leader', 'disk-errors:follower', 'kill:follower']";
    let home = home_with(&format!("{LASTING}{faults}"));
    // The election then takes far longer than the gap between two writes.
    let slow = "--option election-timeout-ms=1500 --recovery-timeout 30s";
    let passed = run(home.path(), &format!("sim c.toml {slow}")).expect_code(0);
    passed.expect_words(&["outage ", ", after pause n", "(pause:leader)"]);
    let latest = home.path().join("labrys-runs/latest");
    let events = events(&latest);
    let ms = |event: &Value| event["time_ns"].as_f64().unwrap() / 1e6;
    let mut browser = Browser::start(1400, 900);
    browser.open_file(&latest.join("report/index.html"), "");
    browser.wait_for("document.body.dataset.timeline == 'ready'");

    // The longest time without an acknowledged write bounds the outage under the pause. The pause
    // may come before the first one.
    let is_write = |event: &&Value| event["kind"] == "ok" && event["f"] == "write";
    let writes = events.iter().filter(is_write);
    let writes_ms: Vec<f64> =
        events.first().into_iter().chain(writes).chain(events.last()).map(ms).collect();
    let gap_ms = writes_ms.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);
    let rows = verdict(&latest)["coverage"]["outages"].as_array().unwrap().clone();
    let times_ms: Vec<f64> = rows.iter().map(|row| row["worst_ms"].as_f64().unwrap()).collect();
    assert_eq!((rows.len(), &rows[0]["fault"]), (3, &"pause:leader".into()));
    assert!((100.0..=gap_ms).contains(&times_ms[0]), "{times_ms:?} {gap_ms}");
    assert_eq!(browser.text("#outages tbody th"), "pause:leader");
    let widths = "$$('#outages svg rect[opacity=\"0.3\"]').map(bar => bar.getBBox().width)";
    let widths: Vec<f64> = serde_json::from_value(browser.evaluate(widths)).unwrap();
    assert_eq!(widths.len(), 3);
    for (width, time_ms) in widths.iter().zip(&times_ms) {
        assert!((width - widths[0] * time_ms / times_ms[0]).abs() < 2.0, "{widths:?}");
    }

    // A node is drawn down once for each restart, and answers nothing meanwhile.
    let nodes = browser.evaluate("JSON.parse($('#timeline-data').textContent).nodes");
    let mut restarts = 0;
    for node in nodes.as_array().unwrap() {
        let of_node = |f: &str| -> Vec<f64> {
            let is_it = |event: &&Value| event["f"] == f && event["value"]["node"] == node["name"];
            events.iter().filter(is_it).map(ms).collect()
        };
        let spans = node["spans"].as_array().unwrap().iter().filter(|span| span[0] == "down");
        let spans: Vec<_> = spans.map(|span| [1, 2].map(|at| span[at].as_f64().unwrap())).collect();
        assert_eq!(spans.len() + 1, of_node("started").len(), "{node}");
        restarts += spans.len();
        for [from_ns, to_ns] in spans {
            // An answer is recorded up to 100 ms later.
            let inside = from_ns / 1e6 + 101.0..to_ns / 1e6;
            assert!(!of_node("digest").iter().any(|at_ms| inside.contains(at_ms)), "{node}");
        }
    }
    assert_eq!(restarts, 2, "the killed node, and the one whose disk has failed");
}
