//! The reference store's defects, as a client of etcd's API meets them.

use std::fs;

use labrys_prerequisites::requires;

use crate::common::{Finished, INVALID, USAGE, root, run, search_seeds};
use crate::services::project;

const CLIENTS: &str = "client = { etcd = {} }\n\
    other-client = ['/usr/bin/python3', 'client.py', '{address}:{port}']";

/// Runs a campaign through etcd's API. Only what its clients see counts.
fn through_etcd(campaign: &str, options: &str) -> Finished {
    let system = fs::read_to_string(root().join("systems/labrys-store/system.toml")).unwrap();
    let system = system
        .replace(r#"client = "labrys-store""#, CLIENTS)
        .replace(r#"common = ["#, r#"common = ["--failpoints", "#);
    let directory = project(&[
        ("system.toml", &system),
        ("client.py", include_str!("etcd_client.py")),
        ("campaign.toml", &format!("checks = 'black-box'\n{campaign}")),
    ]);
    let finished = run(directory.path(), &format!("test campaign.toml --system . {options}"));
    println!("{options}: {}", finished.printed());
    finished
}

/// Returns the files of the defects that are not marked, by their names.
fn unmarked() -> Vec<(String, toml::Table)> {
    let mut defects = Vec::new();
    for entry in fs::read_dir(root().join("store/defects")).unwrap() {
        let path = entry.unwrap().path();
        let file: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();
        if !file.contains_key("hidden-from-clients") && !file.contains_key("etcd-lacks") {
            defects.push((path.file_stem().unwrap().to_str().unwrap().to_owned(), file));
        }
    }
    defects
}

/// Returns the campaigns for real nodes of the defects that are not marked, by their names.
fn campaigns() -> Vec<(String, toml::Value)> {
    let campaign = |(name, mut file): (String, toml::Table)| Some((name, file.remove("real")?));
    unmarked().into_iter().filter_map(campaign).collect()
}

/// Asserts that each campaign finds its defect with one of three seeds.
fn expect_found(campaigns: &[(String, toml::Value)]) {
    let is_missed = |(name, campaign): &&(String, toml::Value)| {
        let campaign = toml::to_string(campaign).unwrap();
        (1..=3).all(|seed| {
            let options = format!("--defect {name} --fail-fast --swarm false --seed {seed}");
            through_etcd(&campaign, &options).code != Some(INVALID)
        })
    };
    let missed: Vec<&String> = campaigns.iter().filter(is_missed).map(|(name, _)| name).collect();
    assert!(campaigns.len() > 5 && missed.is_empty(), "missed {missed:?}");
}

#[test]
fn the_manual_names_each_unmarked_defect_that_has_no_campaign() {
    let further: toml::Table = include_str!("etcd_campaigns.toml").parse().unwrap();
    let manual = fs::read_to_string(root().join("store/server/README.md")).unwrap();
    let (_, rest) = manual.split_once("No campaign has yet shown").unwrap();
    let (sentence, _) = rest.split_once('.').unwrap();
    for (name, file) in unmarked() {
        let has_campaign = file.contains_key("real") || further.contains_key(&name);
        assert_eq!(sentence.contains(&format!("`{name}`")), !has_campaign, "{name}");
    }
}

#[test]
#[ignore = "slow: a campaign on real nodes for each defect"]
fn unmarked_defects_show_in_the_registers_of_etcds_api() {
    let mut campaigns = campaigns();
    campaigns.retain(|(_, campaign)| campaign.get("workload").is_none());
    expect_found(&campaigns);
}

#[requires("/dev/fuse")]
#[test]
#[ignore = "slow: a campaign on real nodes for each defect"]
fn defects_of_the_simulators_campaigns_show_through_etcds_api() {
    let campaigns: toml::Table = include_str!("etcd_campaigns.toml").parse().unwrap();
    for campaign in campaigns.values() {
        through_etcd(&toml::to_string(campaign).unwrap(), "--swarm false --seed 1").expect_code(0);
    }
    expect_found(&campaigns.into_iter().collect::<Vec<_>>());
}

#[requires("/usr/lib/python3/dist-packages/etcd3")]
#[test]
#[ignore = "slow: a campaign on real nodes for each defect"]
fn unmarked_defects_show_in_the_transactions_watches_and_leases_of_etcds_api() {
    for workload in ["list-append", "watch", "lease"] {
        let control = format!("--workload {workload} --nemesis partition --time-limit 10s");
        through_etcd("swarm = false", &control).expect_code(0);
    }
    let mut campaigns = campaigns();
    campaigns.retain(|(_, campaign)| campaign.get("workload").is_some());
    expect_found(&campaigns);
}

#[test]
fn a_defect_reaches_a_store_that_a_script_starts() {
    let system = fs::read_to_string(root().join("systems/labrys-store/system.toml")).unwrap();
    let store = env!("CARGO_BIN_EXE_labrys-store");
    let wrapped = format!("start = ['sh', '-c', 'exec {store} \"$@\"', 'store',");
    let system = system.replace(r#"start = ["labrys-store","#, &wrapped);
    let directory = project(&[("system.toml", &system)]);
    let options = "--swarm false --nemesis none --key-count 1 --rate 500 --time-limit 2s \
        --test-count 50 --jobs 1";
    run(directory.path(), &format!("sim --system . --defect cas-evaluated-at-propose {options}"))
        .expect_code(INVALID);
}

#[test]
fn a_defect_reaches_only_the_role_that_is_the_store() {
    let system = "client = { etcd = {} }\n\
        roles.db = { system = 'labrys-store', count = 3, clients = true }\n\
        roles.app.start = ['sleep', '999']";
    let directory = project(&[("system.toml", system)]);
    let test = |options: &str| {
        let line = "sim --system . --swarm false --nemesis none --time-limit 2s --key-count 1";
        run(directory.path(), &format!("{line} --rate 500 --concurrency 9 {options}"))
    };
    let (seed, found) = search_seeds(50, "two compare-and-sets race", |seed| {
        let found = test(&format!("--seed {seed} --defect cas-evaluated-at-propose")).if_invalid();
        found.map(|found| (seed, found))
    });
    found.expect_words(&["cas"]);
    test(&format!("--seed {seed}")).expect_code(0);
    test("--defect no-request-deduplication").expect_code(USAGE).expect_words(&["needs sessions"]);
}
