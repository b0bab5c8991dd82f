//! Compares the defaults that the pages state in their own words with those of the program.

use std::path::Path;
use std::time::{Duration, SystemTime};

use labrys_checker::transactions::Assumption;
use labrys_checker::transactions::sessions::Guarantee;
use labrys_config::inventory::Inventory;
use labrys_config::{OwnFault, TestConfig, TestOptions};
use labrys_run::resolve::resolve;
use labrys_run::swarm::tables;
use labrys_seed::Seed;

/// Returns the complete options of a run of `campaign`.
fn resolved(campaign: &str) -> TestConfig {
    let options = TestOptions::parse(campaign, Path::new("campaign.toml")).unwrap();
    resolve(options, Seed(1)).unwrap().0
}

/// Returns the name of the file system that a run with `config` has.
fn disk_of(config: &TestConfig) -> String {
    serde_json::to_value(config.disk).unwrap().as_str().unwrap().to_owned()
}

/// Returns the fault families that every system gets, as a page lists them.
fn universal_families() -> String {
    let mut names: Vec<String> =
        tables::UNIVERSAL_FAMILIES.iter().map(|family| format!("`{family}`")).collect();
    names.sort_unstable();
    let last = names.pop().unwrap();
    format!("{} and {last}", names.join(", "))
}

/// Returns each page that states a default, relative to `docs/`, and the words in which it must do
/// so.
fn statements() -> Vec<(&'static str, String)> {
    let test = resolved("own-test = 'test'\ncommand = ['true']\nsystem = 'labrys-store'");
    let example = resolved("own-test = 'test'\ncommand = ['true']\nsystem = 'example'");
    let fixed = TestConfig::defaults();
    let simulated_minutes = resolved("testbed = 'sim'").late_work_timeout().as_secs() / 60;
    let own_fault = OwnFault::try_from(toml::Value::from("faults.py")).unwrap();
    let mut assumptions = Assumption::NAMED.into_iter();
    let (assumption, _) = assumptions.find(|(_, named)| *named == Assumption::default()).unwrap();
    let machines = Inventory::default();
    let memory = if labrys_import::memory::BUDGET_DIVISOR == 2 { "half" } else { "another share" };
    vec![
        ("../ARCHITECTURE.md", format!("`{}` is the default", fixed.system)),
        ("faults.md", format!("more than {} % of the time", tables::OUTAGE_BUDGET)),
        ("faults.md", format!("or {} % for a service", tables::SERVICE_OUTAGE_BUDGET)),
        ("faults.md", format!("On `{}`, the default,", disk_of(&example))),
        ("faults.md", format!("On `{}`, the default for the reference store", disk_of(&test))),
        ("limits.md", format!("by default {memory} of the machine's")),
        ("own-faults.md", format!("by default `{}`", own_fault.target)),
        ("own-tests.md", format!("It has {} nodes unless", test.nodes)),
        ("own-tests.md", format!("by default {} minutes", test.time_limit.as_secs() / 60)),
        ("own-tests.md", format!("by default `{}`", test.out.display())),
        ("reference/hosts.md", format!("by default, `{}`", machines.directory().display())),
        ("services.md", format!("by default {simulated_minutes} virtual minutes")),
        ("services.md", format!("or {} s on real nodes", fixed.late_work_timeout().as_secs())),
        // Randomized runs have a constant of their own.
        ("systems.md", format!("which is {} s by default", fixed.failover_time.as_secs())),
        ("systems.md", format!("which is {} s by default", tables::FAILOVER_TIME.as_secs())),
        ("systems.md", format!("Labrys runs the `{}` workload", fixed.workload)),
        ("systems.md", format!("under the faults {},", universal_families())),
        ("transactions.md", format!("`{assumption}` (default)")),
        ("workloads.md", format!("by default `{}`", Guarantee::default())),
    ]
}

#[test]
fn the_pages_state_the_defaults_of_the_program() {
    let is_missing = |(page, words): &(&str, String)| {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(page);
        !std::fs::read_to_string(path).unwrap().replace('\n', " ").contains(words)
    };
    let missing: Vec<_> = statements().into_iter().filter(is_missing).collect();
    assert!(missing.is_empty(), "these pages must say: {missing:#?}");
}

/// `docs/own-tests.md` and the reference of campaigns say so.
#[test]
fn the_simulated_date_is_fixed_unless_it_is_tomorrow() {
    assert_eq!(resolved("testbed = 'sim'").date, "2027-01-01T00:00:00Z");
    let before = SystemTime::now();
    let date = resolved("testbed = 'sim'\ndate = 'tomorrow'").date().unwrap();
    let day = Duration::from_secs(24 * 60 * 60);
    assert!(before < date && date <= SystemTime::now() + day, "{date:?}");
}

/// `sdk/rust/README.md` says so.
#[test]
fn the_rust_library_needs_only_a_hash_table_by_default() {
    let required = |manifest: &str| -> Vec<String> {
        let manifest: toml::Table = manifest.parse().unwrap();
        assert!(manifest.get("features").and_then(|features| features.get("default")).is_none());
        let all = manifest["dependencies"].as_table().unwrap().iter();
        let required = all.filter(|(_, dependency)| dependency.get("optional").is_none());
        required.map(|(name, _)| name.clone()).collect()
    };
    let library = required(include_str!("../../sdk/rust/Cargo.toml"));
    assert_eq!(library, ["labrys-search", "rustc-hash"]);
    let search = required(include_str!("../../checker/search/Cargo.toml"));
    assert_eq!(search, ["hashbrown", "rustc-hash"]);
}
