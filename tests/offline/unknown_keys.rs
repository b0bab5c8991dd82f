//! Every file of ours refuses a key that it does not know, in each of its tables. A misspelt key
//! would otherwise change a test in silence.

use std::fs;
use std::path::Path;

use anyhow::{Result, anyhow};
use labrys_campaign::gate::GateFile;
use labrys_catalog::{bugs, load};
use labrys_checker::spec::CheckSpec;
use labrys_config::TestOptions;
use labrys_config::inventory::Inventory;
use labrys_faults::plan::FaultList;
use serde_json::Value;

use crate::common::root;

/// Each kind of fault, and each table that a fault can have, without its times.
const FAULTS: &[&str] = &[
    "kind = 'partition', shape = { links = [{ from = 'n1', to = 'n2' }] }",
    "kind = 'partition', shape = { apart = { named = ['n1'] } }",
    "kind = 'pause', target = { named = ['n1'] }, after = 'new leader elected'",
    "kind = 'kill', target = 'one', optional = true",
    "kind = 'power-cut', target = 'one'",
    "kind = 'reboot', target = 'one'",
    "kind = 'network', target = 'one', fault = { delay-ms = 5 }",
    "kind = 'clock', target = 'one', change = { jump-ms = 5 }",
    "kind = 'disk', target = 'one', fault = { slow-sync-ms = 5 }",
    "kind = 'io-point', target = 'one', action = 'kill'",
    "kind = 'message', target = 'one', action = 'kill'",
    "kind = 'application', target = 'one', command = { failpoint = { at = 'a', action = 'b' } }",
    "kind = 'membership', target = 'one', change = 'remove'",
    "kind = 'resource', target = 'one', fault = { cpu-percent = 5 }",
    "kind = 'restart', target = 'one', data = 'empty'",
];

const HOSTS: &str = "process = { pid = 'pidof db' }
    hosts = [{ name = 'n1', address = '10.0.0.1' }]";

const CAMPAIGN: &str = "violation = { checker = 'linearizable', failed = 1, runs = 2 }
    commands.flush = { run = ['flush'], verify = { command = ['count'] } }
    hosts.hosts.n1 = '10.0.0.1'";

const GATE: &str = "[campaigns.a]
    faults = [{ at-ms = 0, duration-ms = 1, kind = 'kill', target = 'one' }]";

const WAIVERS: &str =
    "'a/linearizable' = { since = '2020-01-01', ticket = '1', expires = '2099-01-01' }";

/// The tables that the shipped descriptions do not have.
const SERVICE: &str = "port = 1
    client.http = { read = 'GET /{key}', write = 'PUT /{key}', statuses = { 409 = 'fail' } }
    logs.allowed = ['harmless']
    states.full.log = 'is full'
    options.mode = { help = 'a mode', draw = [{ value = 'a', unless = ['kill'] }] }
    jobs.migrate.start = ['migrate']
    [roles.app]
    image = 'app.tar'
    clients = true
    container.user = 'app'
    ready = [{ send = 'ping', expect = 'pong' }]";

const CHECK: &str = "read.independent = true
    availability.max_outage_ms = 1
    run.is_black_box = true";

/// Returns the JSON pointers of all tables in `value`, which is at `pointer`.
fn tables(value: &Value, pointer: &str) -> Vec<String> {
    let below = |name: &str, child| {
        tables(child, &format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1")))
    };
    let mut found = Vec::new();
    if let Some(table) = value.as_object() {
        found.push(pointer.to_owned());
        found.extend(table.iter().flat_map(|(key, child)| below(key, child)));
    }
    for (index, child) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(below(&index.to_string(), child));
    }
    found
}

/// Asserts that `read` accepts a file called `name` with the content of the TOML `example`, but
/// not with an unknown key in any one table.
fn expect_strict(name: &str, example: &str, read: fn(&Path) -> Result<()>) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(name);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    let try_with = |content: &Value| {
        let is_json = name.ends_with(".json");
        let text = if is_json { content.to_string() } else { toml::to_string(content).unwrap() };
        fs::write(&file, text).unwrap();
        read(&file)
    };
    let content: Value = toml::from_str(example).unwrap();
    try_with(&content).unwrap_or_else(|error| panic!("{error:#}\n{example}"));
    for pointer in tables(&content, "") {
        let mut edited = content.clone();
        // Where the user chooses the keys, as in `environment`, no value is a number.
        edited.pointer_mut(&pointer).unwrap()["misspelt"] = 1.into();
        assert!(try_with(&edited).is_err(), "`{pointer}` accepts any key in {name}:\n{example}");
    }
}

#[test]
fn every_table_of_every_file_refuses_an_unknown_key() {
    let timed = |fault| format!("{{ at-ms = 0, duration-ms = 1, {fault} }},\n");
    let schedule = format!("faults = [{}]", FAULTS.iter().map(timed).collect::<String>());
    expect_strict("faults.toml", &schedule, |file| Ok(FaultList::read(file).map(drop)?));
    expect_strict("test.toml", &format!("{schedule}\n{CAMPAIGN}"), |file| {
        Ok(TestOptions::read(file).map(drop)?)
    });
    expect_strict("hosts.toml", HOSTS, |file| {
        Inventory::read(file).map(drop).map_err(|problem| anyhow!(problem))
    });
    expect_strict("gate.toml", GATE, |file| GateFile::read(file).map(drop));
    expect_strict("waivers.toml", WAIVERS, |file| {
        let gate = file.with_file_name("gate.toml");
        fs::write(&gate, GATE)?;
        GateFile::read(&gate).map(drop)
    });
    expect_strict("check.json", CHECK, |file| {
        Ok(serde_json::from_slice::<CheckSpec>(&fs::read(file)?).map(drop)?)
    });

    let shipped = |path| fs::read_to_string(root().join("systems").join(path)).unwrap();
    let descriptions = ["etcd/system.toml", "redis/system.toml", "labrys-store/system.toml"];
    for description in descriptions.map(shipped).iter().map(String::as_str).chain([SERVICE]) {
        expect_strict("system.toml", description, |file| {
            Ok(load::find(file.to_str().unwrap()).map(drop)?)
        });
    }
    for bug in ["etcd/bugs/removed-member-panics.toml", "etcd/bugs/stale-read.toml"] {
        expect_strict("bugs/a.toml", &shipped(bug), |file| {
            let system = file.ancestors().nth(2).unwrap();
            fs::write(system.join("system.toml"), SERVICE)?;
            Ok(bugs::known(system.to_str().unwrap()).map(drop)?)
        });
    }
}
