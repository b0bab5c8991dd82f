//! The story of a simulated violation.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::both_testbeds::DESCRIPTION;
use crate::common::{INVALID, finish, root, run};

#[test]
#[requires("cc")]
fn a_race_shows_the_line_of_the_stall() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("system.toml"), DESCRIPTION).unwrap();
    let source = root().join("tests/e2e/small_systems.c");
    finish(
        Command::new("cc").args(["-O1", "-g", "-pthread", "-o"]).arg(home.join("node")).arg(source),
    )
    .expect_code(0);
    let load =
        "--swarm false --nemesis none --time-limit 1s --rate 300 --concurrency 8 --key-count 1";
    let is_explained = |seed| {
        let output = run(
            home,
            &format!("sim --system . --option variant=unlocked-logs --seed {seed} {load}"),
        );
        let is_stall = |line: &str| {
            ["stalls for", "(small_systems.c:", "Meanwhile thread"]
                .iter()
                .all(|part| line.contains(part))
        };
        assert!(!output.printed().contains("does not replay"), "{}", output.printed());
        output.printed().lines().any(is_stall)
    };
    assert!((1..=30).any(is_explained));
}

const WORKLOAD: &str = r#"
import labrys

ready = {"f": "read", "key": 0}

def generate(random, client):
    for value in range(100, 130):
        yield {"f": "write", "key": 0, "value": value}

def check(history):
    yield labrys.Violation("planted", "on purpose", history[15], follow=FOLLOW)
"#;

#[test]
#[requires("python3")]
fn the_story_follows_the_values_or_what_the_checker_names() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    run(home, "system new db").expect_code(0);
    for (follow, is_named) in [("[]", false), ("103", true)] {
        fs::write(home.join("load.py"), WORKLOAD.replace("FOLLOW", follow)).unwrap();
        let load = "--swarm false --nemesis none --time-limit 1s --rate 50 --concurrency 1";
        let output = run(home, &format!("sim --system ./db --workload load.py --seed 1 {load}"));
        let printed = output.expect_code(INVALID).printed();
        let shown = [103, 110, 115].map(|value| printed.contains(&format!(r#"{{"/0": {value}}}"#)));
        assert_eq!(shown, [is_named, false, true], "{printed}");
    }
    let page = fs::read_to_string(home.join("labrys-runs/latest/report/index.html")).unwrap();
    assert!(page.contains("<h2>Story") && page.contains("fsync data/values"));
}

/// Replaces its file by a rename, and syncs everything but the directory.
const RENAMING_SERVER: &str = r#"
import http.server, json, os, sys
os.chdir(sys.argv[2])
values = json.load(open("data.json")) if os.path.exists("data.json") else {}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = values.get(self.path, "null").encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)
    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"])).decode()
        with open("data.new", "w") as file:
            print(json.dumps(values), file=file, flush=True)
            os.fsync(file.fileno())
        os.rename("data.new", "data.json")
        self.do_GET()
http.server.HTTPServer((sys.argv[1], 8080), Handler).serve_forever()
"#;

#[test]
#[requires("python3")]
fn a_power_cut_says_what_it_discarded_and_is_first_tried_alone() {
    let system = "port = 8080\nstart = ['python3', '-S', '{system}/server.py', \
                  '{address}', '{data}']
                  client.http = { read = 'GET /{key}', write = 'PUT /{key} {value}' }";
    let plan = "faults = [
      { at-ms = 1000, duration-ms = 500, kind = 'pause', target = 'all' },
      { at-ms = 3000, duration-ms = 500, kind = 'kill', target = 'all' },
      { at-ms = 7000, duration-ms = 200, kind = 'power-cut', target = 'all', loss = 'everything' },
    ]";
    let files = [("system.toml", system), ("server.py", RENAMING_SERVER), ("plan.toml", plan)];
    let home = crate::services::project(&files);
    let sentence = "the rename of data/data.new to data/data.json was undone, because its \
                    directory was not synced";
    // Keys are soon replaced, so no later write hides the loss from the final reads.
    let test = "sim --system . --swarm false --nodes 1 --rate 30 --concurrency 2 --faults \
                plan.toml --time-limit 9s --unique-values true --ops-per-key 6";
    // The cut undoes only the last write, which may not have been acknowledged yet.
    let lost = crate::common::search_seeds(10, "an acknowledged write is lost", |seed| {
        let finished = run(home.path(), &format!("{test} --seed {seed}"));
        if finished.code == Some(0) { Err(finished) } else { Ok(finished) }
    });
    lost.expect_code(INVALID).expect_words(&[&format!("on n1: {sentence}")]);
    let page = fs::read_to_string(home.path().join("labrys-runs/latest/report/index.html"));
    assert!(page.unwrap().contains(&format!("power cut: {sentence}")));
    let shrunk = run(home.path(), "shrink labrys-runs/latest --runs 1 --repeat 1").expect_code(0);
    shrunk.expect_words(&["  power-cut from 7.0 s (a run of 3.0 s, at rate 30): enough for"]);
}

#[test]
#[requires("python3")]
fn a_long_wait_costs_fewer_stops_than_nodes_that_only_wake_up() {
    let system = "start = ['python3', '-Sc', \"import time\\nwhile True: time.sleep(0.1)\"]";
    let plan = "faults = [{ at-ms = 900000, duration-ms = 100, kind = 'kill', target = 'all' }]";
    let home = crate::services::project(&[("system.toml", system), ("plan.toml", plan)]);
    let test = "sim --system . --nodes 3 --workload none --faults plan.toml --time-limit 901s";
    run(home.path(), test).expect_code(0);
    let costs = fs::read(home.path().join("labrys-runs/latest/internal/costs.json")).unwrap();
    let costs: serde_json::Map<_, _> = serde_json::from_slice(&costs).unwrap();
    let stops = |name: &str| {
        let of_name = costs.iter().filter(|(program, _)| program.starts_with(name));
        of_name.filter_map(|(_, cost)| cost["stops"].as_u64()).sum::<u64>()
    };
    assert!(stops("labrys") < stops("python"), "{costs:#?}");
}
