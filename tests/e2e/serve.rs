//! The index of many runs, and `labrys serve`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use labrys_browser::Browser;
use labrys_prerequisites::requires;

use crate::common::{Finished, INVALID, Process, USAGE, finish, labrys, run, search_seeds};

/// Simulates a small cluster with a defect, which most seeds show as a stale read.
fn simulate_defect(directory: &Path, options: &str) -> Finished {
    let campaign = "checks = 'black-box'\nnodes = 3\nkey-count = 1\nrate = 100.0\n\
        time-limit = '1s'\nfail-fast = false\nfaults = [{ at-ms = 200, duration-ms = 800, \
        kind = 'partition', shape = { apart = 'one of followers' } }]";
    fs::write(directory.join("cut.toml"), campaign).unwrap();
    run(directory, &format!("sim cut.toml --defect follower-read {options}"))
}

/// Simulates a short valid run into `directory/labrys-runs`, and returns its directory.
fn simulate_valid(directory: &Path) -> PathBuf {
    let sim =
        "sim --swarm false --nodes 1 --time-limit 500ms --rate 100 --nemesis none --seed 9 --json";
    run(directory, sim).expect_code(0).run_directory()
}

/// Starts the server and returns its address.
pub fn serve(directory: &Path) -> (Process, String) {
    let mut server =
        Process(labrys(directory, "serve --port 0").stdout(Stdio::piped()).spawn().unwrap());
    let url = BufReader::new(server.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    (server, url.strip_prefix("http://").unwrap().trim_end_matches('/').to_owned())
}

/// Sends a request without normalizing its path. Returns the status and the body.
pub fn request(address: &str, line: &str, host: &str) -> (u16, Vec<u8>) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = Vec::new();
    write!(stream, "{line} HTTP/1.0\r\nHost: {host}\r\n\r\n").unwrap();
    stream.read_to_end(&mut response).unwrap();
    let body = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    (String::from_utf8_lossy(&response[9..12]).parse().unwrap(), response.split_off(body))
}

#[test]
fn a_series_writes_an_index_in_which_one_defect_is_one_group() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    run(here, "report .").expect_one_clear_error(USAGE, &["has no runs"]);
    let series = search_seeds(20, "two stale reads in a row", |pair| {
        let options = format!("--seed {} --test-count 2 --keep-going", 2 * pair);
        let series = simulate_defect(here, &options);
        if series.stdout.matches(": invalid: linearizable/stale-read").count() == 2 {
            return Ok(series);
        }
        fs::remove_dir_all(here.join("labrys-runs")).unwrap();
        Err(series)
    });
    series.expect_code(INVALID).expect_words(&["index   labrys-runs/index.html"]);
    simulate_valid(here);
    let report = run(here, "report labrys-runs").expect_code(INVALID);
    let start = "3 runs: 2 invalid, 1 valid\n    2 of 2  labrys-store with follower-read: \
                 linearizable/stale-read";
    assert!(
        report.stdout.starts_with(start) && report.stdout.lines().count() == 4,
        "{}",
        report.stdout
    );
    fs::write(here.join("labrys-runs/index.html"), "mine").unwrap();
    run(here, "report labrys-runs")
        .expect_code(INVALID)
        .expect_words(&["was not written by Labrys"]);
    assert_eq!(fs::read_to_string(here.join("labrys-runs/index.html")).unwrap(), "mine");
}

#[test]
fn the_server_is_read_only_and_stays_in_its_directory() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let recorded = simulate_valid(here);
    run(here, "serve labrys-runs/latest")
        .expect_one_clear_error(USAGE, &["not a directory of runs"]);
    fs::write(here.join("secret"), "hunter2").unwrap();
    symlink(here.join("secret"), recorded.join("link")).unwrap();
    symlink(here, recorded.join("up")).unwrap();
    let (_server, address) = serve(here);
    let get = |path: &str| request(&address, &format!("GET {path}"), &address);
    assert_eq!(get("/latest/test.toml"), (200, fs::read(recorded.join("test.toml")).unwrap()));
    let absolute = format!("/{}", here.join("secret").display());
    let outside = [
        "/../secret",
        "/%2e%2e/secret",
        "/..%2fsecret",
        "/latest/link",
        "/latest/up/secret",
        "/%00",
        &absolute,
    ];
    for path in outside.into_iter().chain([
        "/-/archive/..",
        "/-/archive/latest/up",
        "/-/live/latest/up",
        "/latest",
    ]) {
        assert_eq!(get(path), (404, b"not found".to_vec()), "{path}");
    }
    assert_eq!(request(&address, "GET /", "attacker.example").0, 403);
    assert_eq!(request(&address, "DELETE /latest/test.toml", &address).0, 405);

    fs::write(here.join("run.tar.gz"), get("/-/archive/latest").1).unwrap();
    let listed = finish(Command::new("tar").args(["-tzf", "run.tar.gz"]).current_dir(here))
        .expect_code(0)
        .stdout;
    assert!(
        listed.contains("/report/index.html\n") && listed.contains("/history.jsonl\n"),
        "{listed}"
    );
    assert!(!listed.contains("/link") && !listed.contains("secret"), "{listed}");

    fs::remove_file(recorded.join("history.jsonl")).unwrap();
    symlink(here.join("secret"), recorded.join("history.jsonl")).unwrap();
    assert_eq!(get("/-/live/latest").0, 404);
}

#[test]
fn the_live_page_of_a_run_whose_model_is_a_program_does_not_execute_it() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let live = simulate_valid(directory.path());
    fs::remove_dir_all(live.join("report")).unwrap();
    fs::remove_file(live.join("verdict.json")).unwrap();
    let model = here.join("model.py");
    let trace = here.join("executed");
    fs::write(&model, format!("open({trace:?}, 'w')")).unwrap();
    let config = fs::read_to_string(live.join("test.toml")).unwrap();
    assert!(config.contains("\nmodel = \"\"\n"), "{config}");
    fs::write(
        live.join("test.toml"),
        config.replace("\nmodel = \"\"\n", &format!("\nmodel = {model:?}\n")),
    )
    .unwrap();
    let (_server, address) = serve(here);
    let (status, page) = request(&address, "GET /-/live/latest", &address);
    assert_eq!(status, 200);
    assert!(String::from_utf8_lossy(&page).contains("not checked yet") && !trace.exists());
}

#[requires("a browser")]
#[test]
fn a_browser_follows_a_run_to_its_report() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let (_server, address) = serve(here);
    let mut browser = Browser::start(1400, 900);
    let url = format!("http://{address}/");
    browser.open(&url);
    assert!(browser.text("h1").starts_with("0 runs"));
    simulate_valid(here);
    let live = search_seeds(20, "a stale read", |seed| {
        let finished = simulate_defect(here, &format!("--json --seed {seed}"));
        let run = finished.run_directory();
        if finished.stderr.lines().any(|line| line.starts_with("  Stale read"))
            && !finished.stderr.contains("Stale empty read")
        {
            return Ok(run);
        }
        fs::remove_dir_all(run).unwrap();
        Err(finished)
    });
    // Imitate a run in progress by truncating the history of a finished run and appending the rest
    // later. This does not depend on timing.
    let history = fs::read_to_string(live.join("history.jsonl")).unwrap();
    let lines: Vec<&str> = history.split_inclusive('\n').collect();
    fs::remove_dir_all(live.join("report")).unwrap();
    fs::remove_file(live.join("verdict.json")).unwrap();
    let cut = 1 + lines.iter().position(|line| line.contains(r#""f":"leader""#)).unwrap();
    fs::write(live.join("history.jsonl"), lines[..cut].concat() + &lines[cut][..20]).unwrap();

    browser.wait_for("$('header .reason').innerText == '1 running, 1 valid'");
    browser.click("header a");
    browser.wait_for("$('h1').innerText == 'In progress: no violation found so far'");
    assert!(browser.text(".states").contains("leader of term"));
    let mut file = fs::OpenOptions::new().append(true).open(live.join("history.jsonl")).unwrap();
    file.write_all(&lines[cut..lines.len() - 1].concat().as_bytes()[20..]).unwrap();
    browser.wait_for(
        "$('h1').innerText == 'In progress: Stale read' && $('.diagram .culprit') && $('#faults')",
    );
    // A run that writes nothing, as during its replay, is in progress for as long as it is held.
    let held = fs::File::open(&live).unwrap();
    held.lock().unwrap();
    for name in ["test.toml", "history.jsonl", "internal/labrys.log"] {
        fs::File::open(live.join(name)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    let page = request(&address, "GET /-/live/latest", &address).1;
    assert!(String::from_utf8_lossy(&page).contains("In progress"));
    drop(held);
    browser.wait_for("$('h1').innerText.startsWith('Ended without a report')");
    run(here, &format!("report {}", live.display())).expect_code(INVALID);
    browser.wait_for("document.body.dataset.timeline == 'ready'");
    browser.type_into("#interactive canvas", "0");
    browser.wait_for("location.hash.includes('window=')");
    browser.click("nav a");
    browser.wait_for("$('header .reason').innerText == '1 invalid, 1 valid'");

    browser.assert_clean(&url);
}
