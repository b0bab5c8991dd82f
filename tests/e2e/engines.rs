//! Well-tested storage engines on the fault-injecting disk: they survive every kind of power cut,
//! unless they are told not to sync.

use labrys_prerequisites::requires;

use crate::common::{INVALID, root, run};

/// Each cut interrupts a slow sync.
fn cut_power(engine: &str, is_durable: bool, losses: &[&str]) -> crate::common::Finished {
    let faults = losses.iter().zip(1..).map(|(loss, number)| {
        let at_ms = number * 2500;
        format!(
            "{{ at-ms = {}, duration-ms = 400, kind = 'disk', target = 'all', fault = {{ \
             slow-sync-ms = 30 }} }},\n\
             {{ at-ms = {at_ms}, duration-ms = 100, kind = 'power-cut', target = 'all', loss = \
             '{loss}' }},\n",
            at_ms - 300
        )
    });
    let campaign = format!(
        "system = '{}'\noption = ['engine={engine}', 'durable={is_durable}']\ndisk = 'fuse'\n\
         swarm = false\nseed = 1\nrate = 150\n\
         concurrency = 4\nkey-count = 2\nunique-values = true\nrequire-effect = ['power-cut']\n\
         time-limit = '{}ms'\nfaults = [{}]\n",
        root().join("tests/sample/engines").display(),
        losses.len() * 2500 + 1000,
        faults.collect::<String>()
    );
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("campaign.toml"), campaign).unwrap();
    run(directory.path(), "test campaign.toml")
}

fn expect_right_verdicts(engines: &[&str]) {
    for engine in engines {
        cut_power(engine, true, &["reordered", "torn", "everything", "reordered"]).expect_code(0);
        cut_power(engine, false, &["everything"; 3]).expect_code(INVALID);
    }
}

#[requires("python3")]
#[test]
#[ignore = "slow: four runs of ten seconds"]
fn sqlite_loses_writes_only_if_it_does_not_sync() {
    expect_right_verdicts(&["sqlite-wal", "sqlite-journal"]);
}

#[requires("python3", "/usr/include/lmdb.h")]
#[test]
#[ignore = "slow: four runs of ten seconds"]
fn lmdb_loses_writes_only_if_it_does_not_sync() {
    expect_right_verdicts(&["lmdb", "lmdb-mapped"]);
}

#[requires("python3", "ldb")]
#[test]
#[ignore = "slow: two runs of ten seconds"]
fn rocksdb_loses_writes_only_if_it_does_not_sync() {
    expect_right_verdicts(&["rocksdb"]);
}
