//! Each option comes from the first source that sets it, and takes effect or is refused.

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Args as _, FromArgMatches as _};
use labrys_catalog::embedded::DESCRIPTION;
use labrys_config::{TestConfig, TestOptions, name_of};
use labrys_faults::types::DiskKind;
use labrys_run::resolve::{chosen, resolve};
use labrys_run::swarm;
use labrys_seed::Seed;

/// A system that accepts every sample.
const SYSTEM: &str = "port = 1\nstart = ['labrys-store']\nclient = ['client']\n\
    workloads = ['register', 'set', 'queue']\nother-options = '--{name}={value}'\n\
    failover-time = '7s'\noptions = { a.help = '', b.help = '' }\nroles.db.count = 5";

const PAUSE: &str = "[{ at-ms = 1, duration-ms = 1, kind = 'pause', target = 'one' }]";
const KILL: &str = "[{ at-ms = 1, duration-ms = 1, kind = 'kill', target = 'one' }]";
const OWN_A: &str = "{ a = '/a.py' }";
const OWN_B: &str = "{ a = '/b.py' }";

/// Each option with two values, and the campaign in which they make sense.
const SAMPLES: &[(&str, [&str; 2], &str)] = &[
    ("name", ["'a'", "'b'"], ""),
    ("nodes", ["2", "4"], ""),
    ("time-limit", ["'41s'", "'42s'"], ""),
    ("concurrency", ["'7'", "'3n'"], ""),
    ("rate", ["77.0", "78.0"], ""),
    ("workload", ["'set'", "'queue'"], ""),
    ("command", ["['a', 'b']", "['c', 'd']"], ""),
    ("finally", ["'a'", "'b'"], "command = ['a', 'b']"),
    ("sweep", ["false", "true"], "command = ['a', 'b']\ntestbed = 'sim'"),
    ("model", ["'register'", "'versioned-register'"], ""),
    ("consistency", ["'serializable'", "'read-committed'"], ""),
    ("nemesis", ["['pause']", "['kill']"], ""),
    ("nemesis-interval", ["'2s'", "'3s'"], ""),
    ("failover-time", ["'2s'", "'3s'"], ""),
    ("fault-free", ["'2s'", "'3s'"], ""),
    ("outage-budget", ["41", "42"], ""),
    ("require-effect", ["['pause']", "['kill']"], "nemesis = ['pause', 'kill']"),
    ("seed", ["41", "42"], ""),
    ("date", ["'2001-01-01T00:00:00Z'", "'2002-01-01T00:00:00Z'"], "testbed = 'sim'"),
    ("link-latency", ["'1ms'", "'2ms'"], "testbed = 'sim'"),
    ("sync-latency", ["'1ms'", "'2ms'"], "testbed = 'sim'"),
    ("unavailable", ["['disk']", "['clock']"], ""),
    ("variation", ["1", "2"], ""),
    ("key-count", ["3", "4"], ""),
    ("ops-per-key", ["41", "42"], ""),
    ("unique-values", ["true", "false"], ""),
    ("testbed", ["'sim'", "'netns'"], ""),
    ("disk", ["'fuse'", "'ext4'"], "nemesis = ['kill']"),
    ("system", ["'example'", "'etcd'"], ""),
    ("option", ["['a=1']", "['a=2']"], ""),
    ("secret", ["['a']", "['a', 'b']"], "option = ['a=sample-secret-1', 'b=sample-secret-2']"),
    ("out", ["'a'", "'b'"], ""),
    ("operation-timeout", ["'41s'", "'42s'"], ""),
    ("recovery-timeout", ["'41s'", "'42s'"], ""),
    ("lasting-faults", ["['kill']", "['pause']"], ""),
    ("inbound-cut", ["'leader'", "'follower'"], ""),
    ("clock-by", ["'libfaketime'", "'own'"], "nemesis = ['kill']"),
    ("checks", ["'black-box'", "'all'"], ""),
    ("check-time-limit", ["'41s'", "'42s'"], ""),
    ("max-outage", ["'41s'", "'42s'"], ""),
    ("max-outage-percent", ["41", "42"], ""),
    ("max-recovery", ["'41s'", "'42s'"], ""),
    ("min-success-percent", ["41", "42"], ""),
    ("fail-fast", ["false", "true"], ""),
    ("defect", ["['follower-read']", "['local-leader-read']"], ""),
    ("hosts", ["{ hosts = { n1 = 'a' } }", "{ hosts = { n1 = 'b' } }"], "testbed = 'ssh'"),
    ("faults", [PAUSE, KILL], ""),
    ("own-faults", [OWN_A, OWN_B], ""),
    ("finished-tests", ["['a']", "['b']"], ""),
    ("own-test", ["'a'", "'b'"], "command = ['a', 'b']"),
    ("needs", ["['pause']", "['kill']"], ""),
    ("spare-nodes", ["1", "2"], ""),
    ("commands", ["{ a = ['a'] }", "{ a = ['b'] }"], ""),
];

const NOT_FOR_DESCRIPTIONS: [&str; 5] = ["system", "testbed", "hosts", "out", "seed"];

fn parsed(text: &str) -> TestOptions {
    TestOptions::parse(text, Path::new("campaign.toml")).expect(text)
}

/// Returns `key = value` as the command line gives it. Some options have no flag, or name a file.
fn as_flag(key: &str, value: &str) -> Option<TestOptions> {
    let parser = TestOptions::augment_args(clap::Command::new("test").no_binary_name(true));
    let has_flag = parser.get_arguments().any(|flag| flag.get_long() == Some(key));
    if !has_flag || ["hosts", "faults"].contains(&key) {
        return None;
    }
    let words = value.trim_matches(['[', ']']).split(", ");
    let flags = words.map(|word| format!("--{key}={}", word.trim_matches('\'')));
    Some(TestOptions::from_arg_matches(&parser.get_matches_from(flags)).expect(key))
}

/// Resolves a run of `system`, whose description ends with `[defaults]` and these `defaults`.
fn run(
    system: &str,
    flags: TestOptions,
    campaign: &str,
    defaults: &str,
) -> Result<TestConfig, String> {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join(DESCRIPTION);
    std::fs::write(&file, format!("{system}\n[defaults]\n{defaults}")).expect("written");
    let mut campaign = parsed(campaign);
    campaign.system.get_or_insert(file.display().to_string());
    let resolved = chosen(flags, Some(campaign)).and_then(|options| resolve(options, Seed(1)));
    resolved.map(|(config, _)| config).map_err(|error| error.to_string())
}

fn value_in(options: &TestOptions, key: &str) -> toml::Value {
    toml::Table::try_from(options).expect("options are TOML")[key].clone()
}

#[test]
fn each_option_is_taken_from_the_first_source_that_sets_it() {
    let all = toml::Table::try_from(TestConfig::defaults()).expect("a configuration is TOML");
    let sampled: BTreeSet<&str> = SAMPLES.iter().map(|(key, ..)| *key).collect();
    assert_eq!(sampled, all.keys().map(String::as_str).collect(), "add the option to SAMPLES");
    for &(key, values, context) in SAMPLES {
        // Roles fix the number of nodes, but a sweep needs them.
        let system = if key == "sweep" { SYSTEM } else { SYSTEM.rsplit_once('\n').unwrap().0 };
        for (swarm, [wanted, other]) in [(false, values), (true, [values[1], values[0]])] {
            let [line, other] = [wanted, other].map(|value| format!("{key} = {value}"));
            let campaign = |line: &str| format!("{context}\nswarm = {swarm}\n{line}");
            let is_described = !NOT_FOR_DESCRIPTIONS.contains(&key);
            let below = if is_described { other.as_str() } else { "" };
            let none = TestOptions::default;
            let mut results = vec![("campaign", run(system, none(), &campaign(&line), below))];
            if let Some(flag) = as_flag(key, wanted) {
                results.push(("flag", run(system, flag, &campaign(&other), below)));
            }
            let described = run(system, none(), &campaign(""), &line);
            if is_described {
                results.push(("description", described));
            } else {
                assert!(described.expect_err(key).contains(&format!("`defaults.{key}`")));
            }
            for (source, config) in results {
                let case = format!("{line} in the {source}, swarm = {swarm}");
                let config = config.unwrap_or_else(|error| panic!("{case}: {error}"));
                let mut found = value_in(&config.to_options(), key);
                let mut expected = value_in(&parsed(&line), key);
                if key == "secret" {
                    // The secrets of all sources are kept.
                    found.as_array_mut().unwrap().truncate(1);
                    expected.as_array_mut().unwrap().truncate(1);
                }
                assert_eq!(found, expected, "{case}");
            }
        }
    }
}

#[test]
fn the_failover_time_of_a_description_applies_with_and_without_swarm() {
    let system = SYSTEM.replace("'7s'", "'{a}s'").replace("a.help", "a.default = '7', a.help");
    for swarm in [false, true] {
        let seconds = |campaign: &str, defaults| {
            let campaign = format!("swarm = {swarm}\n{campaign}");
            run(&system, TestOptions::default(), &campaign, defaults)
                .map(|config| config.failover_time.as_secs())
        };
        assert_eq!(seconds("", ""), Ok(7));
        assert_eq!(seconds("", "option = ['a=8']"), Ok(8));
        assert_eq!(seconds("option = ['a=9']", "option = ['a=8']"), Ok(9));
        assert!(seconds("option = ['a=long']", "").unwrap_err().starts_with("--failover-time: "));
    }
}

#[test]
fn a_slow_simulated_run_lowers_only_the_rate_of_the_description() {
    let rates = |flags: &str| -> BTreeSet<u64> {
        let of_seed = |seed| {
            let campaign = format!("testbed = 'sim'\nswarm = true\nseed = {seed}");
            run(SYSTEM, parsed(flags), &campaign, "rate = 78").expect("a configuration").rate as u64
        };
        (1..=4).map(of_seed).collect()
    };
    assert!(rates("").contains(&(swarm::tables::SLOW_RATE as u64)));
    assert_eq!(rates("rate = 78"), [78].into());
}

#[test]
fn fault_kinds_override_the_list_of_a_later_source() {
    let list = format!("faults = {PAUSE}");
    for (flags, campaign, defaults) in
        [("nemesis = ['kill']", &*list, ""), ("", "nemesis = ['kill']", &*list)]
    {
        let config = run(SYSTEM, parsed(flags), campaign, defaults).expect("a configuration");
        assert_eq!((config.nemesis, config.faults.0), (vec!["kill".to_owned()], Vec::new()));
    }
}

#[test]
fn an_option_of_another_testbed_is_refused_unless_its_run_is_moved_from_there() {
    let slow = "link-latency = '5ms'";
    for (flags, campaign, moved_from) in
        [("testbed = 'netns'", slow, "sim"), ("testbed = 'sim'", "disk = 'ext4'", "netns")]
    {
        let key = name_of(campaign).trim();
        assert!(run(SYSTEM, parsed(flags), campaign, "").unwrap_err().starts_with(key));
        let campaign = format!("{campaign}\ntestbed = '{moved_from}'\nswarm = false");
        let config = run(SYSTEM, parsed(flags), &campaign, "").expect("a configuration");
        assert_eq!((config.link_latency.as_nanos(), config.disk), (0, DiskKind::Journaled));
    }
    let config = run(SYSTEM, TestOptions::default(), "", slow).expect("a configuration");
    assert!(config.link_latency.is_zero(), "the run must not claim it");
}

#[test]
fn an_attached_cluster_refuses_what_only_its_nodes_could_apply() {
    let system = "port = 1\nstart = ['labrys-store', '{cache}']\nclient = ['client', '{login}']\n\
        leads = ['ask', '{admin}']\nwords.login = ['--user={user}']\nother-options = '--{name}'\n\
        options = { cache.help = '', user.help = '', admin.help = '' }";
    let attach = |system: &str, campaign: &str, defaults: &str| {
        let flags = parsed("testbed = 'attached'\nhosts.hosts.n1 = 'localhost'");
        run(system, flags, campaign, defaults)
    };
    for (campaign, problem) in [
        ("defect = ['follower-read']", "--defect: `follower-read` cannot be enabled"),
        ("option = ['cache=1']", "--option: `cache` cannot be set"),
        ("option = ['other=1']", "--option: `other` cannot be set"),
        ("system = 'etcd'\noption = ['pre-vote=true']", "--option: `pre-vote` cannot be set"),
        ("system = 'labrys-store'\noption = ['pre-vote=true']", "--option: `pre-vote` cannot"),
    ] {
        let error = attach(system, campaign, "").expect_err(campaign);
        assert!(error.starts_with(problem), "{error}");
    }
    for campaign in [
        "option = ['user=a', 'admin=b']",
        "system = 'etcd'\noption = ['read-mode=serializable']",
        "system = 'labrys-store'\noption = ['read-mode=log', 'clients=own-node']",
    ] {
        assert_eq!(
            attach(system, campaign, "").map(|it| it.option),
            Ok(parsed(campaign).option.unwrap())
        );
    }
    let defaults = format!("option = ['cache=1', 'user=a']\nfaults = {KILL}");
    let config = attach(system, "swarm = true", &defaults).expect("a configuration");
    assert_eq!((config.has_faults().unwrap(), config.option), (false, vec!["user=a".to_owned()]));
    let one_key =
        "port = 1\nstart = ['db']\nclient.http = { read = 'GET /{key}', write = 'PUT /' }";
    assert!(attach(one_key, "", "").unwrap_err().contains("`write`"));
}
