//! Replaying a recorded violation with a changed system.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{INVALID, UNKNOWN, finish, run};

/// Registers that a restart empties, unless `DURABLE` holds.
const NODE: &str = r#"
#include <arpa/inet.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>
int main(void) {
    unsigned draw, yes = 1, key;
    getrandom(&draw, sizeof draw, 0);
    dprintf(2, "draw %u\n", draw);
    int file = open("values", O_RDWR | O_CREAT | (DURABLE ? 0 : O_TRUNC), 0600);
    int server = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(server, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    bind(server, (void *)&(struct sockaddr_in){AF_INET, htons(8080)}, sizeof(struct sockaddr_in));
    listen(server, 9);
    for (int client; (client = accept(server, 0, 0)) >= 0; close(client)) {
        char request[999] = "", value[16] = "";
        for (int length = 0, more = 1; more > 0 && !strstr(request, "\r\n\r\n"); length += more)
            more = read(client, request + length, 998 - length);
        if (sscanf(request, "PUT /%u/%15s", &key, value) == 2) pwrite(file, value, 16, 16 * key);
        if (sscanf(request, "GET /%u", &key) == 1) pread(file, value, 16, 16 * key);
        dprintf(client, "HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %zu\r\n\r\n%s",
                *value ? 200 : 404, strlen(value), value);
    }
}"#;

const DESCRIPTION: &str = "summary = 'registers in a file'
port = 8080
start = ['{system}/node']
client.http = { read = 'GET /{key}', write = 'PUT /{key}/{value}' }";

const CAMPAIGN: &str = "system = '.'
nodes = 1
concurrency = 2
rate = 100.0
time-limit = '400ms'
faults = [{ at-ms = 300, duration-ms = 100, kind = 'kill', target = 'n1' }]";

fn compile(home: &Path, durable: &str) {
    fs::write(home.join("node.c"), NODE.replace("DURABLE", durable)).unwrap();
    finish(Command::new("cc").args(["-o", "node", "node.c"]).current_dir(home)).expect_code(0);
}

#[test]
#[requires("cc")]
fn only_a_real_fix_is_called_fixed_and_the_gate_keeps_it_so() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("system.toml"), DESCRIPTION).unwrap();
    fs::write(home.join("kill.toml"), CAMPAIGN).unwrap();
    compile(home, "0");
    run(home, "sim kill.toml --test-count 20 --jobs 1").expect_code(INVALID);
    fs::rename(home.join("labrys-runs/latest").canonicalize().unwrap(), home.join("failed"))
        .unwrap();

    // This hides the bug from the one seed, as a change of the schedule can.
    let log = fs::read_to_string(home.join("failed/nodes/n1/system.log")).unwrap();
    let lucky = format!("draw == {}u", log.rsplit("draw ").next().unwrap().trim());
    compile(home, &lucky);
    fs::copy(home.join("failed/test.toml"), home.join("alone.toml")).unwrap();
    run(home, "sim alone.toml").expect_code(INVALID).expect_words(&["not fixed: failed in 1 of"]);

    compile(home, "1");
    let elsewhere = tempfile::tempdir().unwrap();
    run(elsewhere.path(), &format!("sim {}/failed/test.toml", home.display()))
        .expect_code(UNKNOWN)
        .expect_words(&["is not here", "Name it with --system"]);
    run(home, "sim failed/test.toml --rate 90")
        .expect_code(UNKNOWN)
        .expect_words(&["has changed the test"]);
    run(home, "sim failed/test.toml")
        .expect_code(0)
        .expect_words(&["failed in 8 of", "before; in 0 of"]);

    fs::copy(home.join("labrys-runs/latest/test.toml"), home.join("lost.toml")).unwrap();
    compile(home, &lucky);
    let gate = run(home, "gate lost.toml --test-count 5 --json").expect_code(INVALID).json();
    assert_eq!(gate["summary"]["campaigns"]["lost"]["runs"], 1, "{gate}");
}

#[test]
#[requires("cc")]
fn a_replay_whose_fault_meets_no_operation_is_still_varied() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("system.toml"), DESCRIPTION).unwrap();
    fs::write(home.join("kill.toml"), CAMPAIGN.replace("duration-ms = 100", "duration-ms = 10"))
        .unwrap();
    compile(home, "1");
    let misses = |seed| {
        run(home, &format!("sim kill.toml --rate 50 --seed {seed}"))
            .stdout
            .contains("no fault overlapped")
    };
    assert!((1..=30).any(misses));
    let missed = fs::read_to_string(home.join("labrys-runs/latest/test.toml")).unwrap();
    let violation = "violation = { checker = 'linearizable', failed = 8, runs = 8 }";
    fs::write(home.join("lost.toml"), format!("{violation}\n{missed}")).unwrap();
    // `fix::tests` has the rest with a fake runner, so a day's run ends at the decision whether to
    // vary.
    run(home, "sim lost.toml --check-time-limit 100s")
        .expect_code(UNKNOWN)
        .expect_words(&["the replay passes, but"]);
    if crate::common::IS_FULL_SIZE {
        run(home, "sim lost.toml").expect_code(0).expect_words(&["in 0 of 30 now"]);
    }
}
