use std::path::Path;

use labrys_config::TestConfig;

use super::*;
use crate::faults::planned;

const SYSTEM: &str = "
summary = 'x'
port = 1
client = 'x'
start = ['x']
workloads = ['register', 'lease', 'watch']
faults = ['power-cut', 'clock', 'disk', 'application', 'membership', 'resource']
commands.failpoints = { set = ['x'], clear = ['x'], list = { command = ['x'] }, places = ['x'], \
    actions = ['x'] }
clock-arguments = []
tolerates-inbound-cuts = true

[options.reads]
help = 'x'
draw = ['plain', { value = 'lease', with = ['drift=9', 'quorum=true'], unless = ['clock-jump', \
    'inbound-cut-leader'] }]

[options.quorum]
help = 'x'
draw = ['true', { value = 'false', unless = ['inbound-cut-leader'] }]
";

fn without(missing: &[Family]) -> Machine<'_> {
    Machine { missing, cores: 2, can_hand_over: false }
}

fn given(text: &str) -> TestOptions {
    TestOptions::parse(text, Path::new("campaign.toml")).unwrap_or_else(|error| panic!("{error}"))
}

fn of(options: &TestOptions, seed: u64) -> TestOptions {
    let description = Description::parse(SYSTEM, Path::new("system.toml")).expect("a description");
    randomize(options.clone(), Seed(seed), &description, without(&[]))
}

fn resolved(text: &str, seed: u64) -> TestConfig {
    let config = of(&given(text), seed).resolve(Seed(seed));
    config.unwrap_or_else(|error| panic!("{text}, seed {seed}: {error}"))
}

/// Returns the values that occur with seeds 0 to 199.
fn seen<T: Ord>(text: &str, value: impl Fn(&TestConfig) -> Vec<T>) -> BTreeSet<T> {
    (0..200).flat_map(|seed| value(&resolved(text, seed))).collect()
}

#[test]
fn options_are_a_function_of_the_seed() {
    let all: BTreeSet<String> = (0..50).map(|seed| resolved("seed = 1", seed).to_toml()).collect();
    assert!(all.len() > 45, "{}", all.len());
    for seed in 0..50 {
        assert_eq!(resolved("", seed), resolved("", seed));
    }
}

fn families(config: &TestConfig) -> Vec<Family> {
    config.fault_kinds().expect("known kinds").iter().filter_map(FaultKind::family).collect()
}

#[test]
fn every_row_of_every_table_is_drawn() {
    let real: Vec<Family> = tables::KINDS.iter().map(|(family, ..)| *family).collect();
    assert_eq!(seen("", families), real.iter().copied().collect());
    let simulated = real.iter().copied().filter(|family| *family != Family::Resource);
    assert_eq!(seen("testbed = 'sim'", families), simulated.collect());
    let nodes = tables::NODES.iter().map(|(_, nodes)| *nodes);
    assert_eq!(seen("", |config| vec![config.nodes]), nodes.collect());
    let workloads = ["lease", "register", "watch"].map(str::to_owned);
    assert_eq!(seen("", |config| vec![config.workload.clone()]), BTreeSet::from(workloads));
    let options =
        ["drift=9", "quorum=false", "quorum=true", "reads=lease", "reads=plain"].map(str::to_owned);
    assert_eq!(seen("", |config| config.option.clone()), BTreeSet::from(options));
    let inbound_cuts = |text: &str| seen(text, |config| vec![config.inbound_cut.name()]);
    assert_eq!(inbound_cuts(""), BTreeSet::from(["leader", "follower", "removed"]));
    for text in ["nodes = 2", "nemesis = ['kill']", "inbound-cut = 'none'"] {
        assert_eq!(inbound_cuts(text), BTreeSet::from(["none"]), "{text}");
    }
}

#[test]
fn any_ten_seeds_in_a_row_have_each_of_the_main_workloads() {
    let main = ["register", "list-append", "lease", "lock", "watch"];
    // The rotation depends on the order of the workloads, so use the default system's.
    let offered =
        "'list-append', 'rw-register', 'lease', 'lock', 'watch', 'set', 'counter', 'bank']";
    let description =
        Description::parse(&SYSTEM.replace("'lease', 'watch']", offered), Path::new("system.toml"));
    let description = description.expect("a description");
    let workload =
        |seed| randomize(TestOptions::default(), Seed(seed), &description, without(&[])).workload;
    let workloads: Vec<String> = (7_000..7_038).filter_map(workload).collect();
    for ten in workloads.windows(10) {
        assert!(main.iter().all(|name| ten.iter().any(|drawn| drawn == name)), "{ten:?}");
    }
    let count = |name: &str| workloads.iter().filter(|drawn| *drawn == name).count();
    assert_eq!(["register", "lock", "bank"].map(count), [6, 4, 2], "twice their weights");
    assert_eq!(in_turn(&[(0, "never")], 1), None);
}

#[test]
fn a_workload_of_weight_zero_is_left_out_only_among_many_others() {
    let draws_ids = |others: &str| {
        let text = SYSTEM.replace("'lease', 'watch']", &format!("{others}, 'ids']"));
        let description =
            Description::parse(&text, Path::new("system.toml")).expect("a description");
        let workload = |seed| {
            randomize(TestOptions::default(), Seed(seed), &description, without(&[])).workload
        };
        (0..40).filter_map(workload).any(|name| name == "ids")
    };
    assert!(draws_ids("'bank'"));
    assert!(!draws_ids(
        "'list-append', 'rw-register', 'lease', 'lock', 'watch', 'set', 'counter', 'bank'"
    ));
}

#[test]
fn values_are_stratified_within_a_block() {
    let mut pairs = BTreeSet::new();
    for first in (0..300).step_by(10) {
        // Half of the runs of leases have a fixed size.
        let of_seed = |seed| resolved("workload = 'register'", seed);
        let runs: Vec<TestConfig> = (first..first + 10).map(of_seed).collect();
        let large = runs.iter().skip(1).step_by(2).filter(|run| run.nodes == 5).count();
        assert!((2..=3).contains(&large), "half of the five odd seeds, from seed {first}");
        let is_plain = |run: &&TestConfig| run.option.contains(&"reads=plain".to_owned());
        assert_eq!(runs.iter().filter(is_plain).count(), 5, "from seed {first}");
        pairs.extend(runs.iter().map(|run| (run.nodes, run.key_count)));
    }
    assert_eq!(pairs.len(), tables::NODES.len() * tables::KEYS.len());
}

#[test]
fn every_kind_in_the_table_belongs_to_its_family() {
    for (family, _, kinds) in tables::KINDS.iter().chain(tables::FURTHER_KINDS) {
        for (_, name) in *kinds {
            let kind: FaultKind = name.parse().unwrap_or_else(|error| panic!("{error}"));
            // A crash at an I/O point is in the `disk` family. The table lists it under kills or
            // power cuts, because a system that tolerates those must tolerate it too.
            let family = if name.starts_with("disk-point-") { &Family::Disk } else { family };
            assert_eq!(kind.family(), Some(*family), "{name}");
        }
    }
}

#[test]
fn given_options_are_kept_and_do_not_affect_others() {
    let text =
        "nodes = 4\nkey-count = 8\noption = ['quorum=maybe']\nnemesis = ['kill=3s']\nrate = 7.0";
    for seed in 0..100 {
        let free = resolved("", seed);
        let fixed = resolved(text, seed);
        assert_eq!((fixed.nodes, fixed.key_count, fixed.rate), (4, 8, 7.0));
        assert_eq!(fixed.nemesis, ["kill=3s"]);
        let is_mixed = seed % 2 == 1 || free.workload == "lease";
        let budget = if is_mixed { tables::OUTAGE_BUDGET } else { 100 };
        assert_eq!((free.outage_budget, fixed.outage_budget), (budget, 100));
        assert!(
            fixed.option.contains(&"quorum=maybe".to_owned()) && fixed.option.len() <= 3,
            "{fixed:?}"
        );
        assert!(fixed.threads() >= 8);
        let others = |config: &TestConfig| {
            (config.workload.clone(), config.operation_timeout, config.ops_per_key)
        };
        assert_eq!(others(&fixed), others(&free));
    }
    let few = resolved("concurrency = 2", 1);
    assert!(few.threads() == 2 && few.key_count <= 2);
}

fn features(config: &TestConfig) -> BTreeSet<&str> {
    config
        .nemesis
        .iter()
        .map(|kind| FaultKind::name_in(kind))
        .chain([liveness_check(config.inbound_cut)])
        .collect()
}

#[test]
fn system_options_are_never_combined_with_faults_they_exclude() {
    let has = |config: &TestConfig, name: &str| config.option.iter().any(|option| option == name);
    for (text, seed) in (0..200).flat_map(|seed| [("", seed), ("testbed = 'sim'", seed)]) {
        let config = resolved(text, seed);
        let run = features(&config);
        assert!(!has(&config, "reads=lease") || !run.contains("clock-jump"), "{config:?}");
        assert!(!has(&config, "quorum=false") || !run.contains("inbound-cut-leader"), "{config:?}");
        assert_eq!(has(&config, "reads=lease"), has(&config, "drift=9"));
        assert!(!has(&config, "reads=lease") || has(&config, "quorum=true"), "{config:?}");
        assert!(has(&config, "quorum=true") != has(&config, "quorum=false"), "{config:?}");
    }
    // Conversely, an option that the user set excludes the faults.
    for seed in 0..200 {
        let config = resolved("testbed = 'sim'\noption = ['reads=lease']", seed);
        let run = features(&config);
        assert!(!run.contains("clock-jump") && !run.contains("inbound-cut-leader"), "{config:?}");
    }
    for (text, option) in [
        ("nemesis = ['clock-jump']", "reads=lease"),
        ("nemesis = ['clock']\nclock-by = 'libfaketime'", "reads=lease"),
        ("inbound-cut = 'leader'", "quorum=false"),
    ] {
        assert!(!seen(text, |config| config.option.clone()).contains(option), "{text}");
    }
}

#[test]
fn an_option_value_can_be_restricted_to_some_testbeds() {
    let text = format!(
        "{SYSTEM}\n[options.timeout]\nhelp = 'x'\n\
         draw = ['9', {{ value = '1', unless = ['netns', 'ssh'] }}]"
    );
    let description = Description::parse(&text, Path::new("system.toml")).expect("a description");
    let timeouts = |testbed: &str| -> BTreeSet<String> {
        let options = given(&format!("testbed = '{testbed}'"));
        let drawn = |seed| {
            randomize(options.clone(), Seed(seed), &description, without(&[]))
                .option
                .unwrap_or_default()
        };
        (0..50).flat_map(drawn).filter(|option| option.starts_with("timeout=")).collect()
    };
    assert_eq!(timeouts("netns"), BTreeSet::from(["timeout=9".to_owned()]));
    assert_eq!(timeouts("sim"), BTreeSet::from(["timeout=1", "timeout=9"].map(str::to_owned)));
}

#[test]
fn watches_are_not_combined_with_compaction() {
    for seed in 0..200 {
        let config = resolved("", seed);
        let drops_changes =
            config.nemesis.iter().any(|kind| COMPACTING.contains(&FaultKind::name_in(kind)));
        assert!(config.workload != "watch" || !drops_changes, "{config:?}");
        assert_ne!(resolved("nemesis = ['application']", seed).workload, "watch");
    }
}

/// Returns the runs of seeds 0 to 49 for a variation of the system.
fn runs_of(system: &str, options: &str) -> Vec<TestConfig> {
    let description = Description::parse(system, Path::new("system.toml")).expect("a description");
    let options = given(options).or(description.defaults.clone());
    let run = |seed| {
        randomize(options.clone(), Seed(seed), &description, without(&[])).resolve(Seed(seed))
    };
    (0..50).map(|seed| run(seed).expect("a configuration")).collect()
}

#[test]
fn simulated_runs_have_faults_at_messages_only_with_several_roles() {
    let message_kinds = |system: &str, testbed: &str| -> BTreeSet<String> {
        let runs = runs_of(&format!("port = 1\nclient = 'x'\n{system}"), testbed);
        let kinds = runs.into_iter().flat_map(|run| run.nemesis);
        let names = kinds.map(|kind| kind.split('=').next().unwrap().to_owned());
        names.filter(|name| name.starts_with("message-")).collect()
    };
    let roles = "roles.db = { start = ['x'] }\nroles.app = { start = ['x'], clients = true }";
    let all = ["cut", "kill", "stall", "error", "close", "late"].map(|it| format!("message-{it}"));
    assert_eq!(message_kinds(roles, "testbed = 'sim'"), BTreeSet::from(all));
    assert_eq!(message_kinds(roles, ""), BTreeSet::new());
    assert_eq!(message_kinds("start = ['x']", "testbed = 'sim'"), BTreeSet::new());
}

#[test]
fn half_of_the_runs_of_leases_only_pause_the_leader_of_a_small_cluster() {
    let runs = (0..100).map(|seed| resolved("workload = 'lease'", seed));
    let paused =
        |run: &TestConfig| run.nemesis.iter().all(|kind| kind.starts_with("pause:leader="));
    let sizes: Vec<_> = runs.filter(paused).map(|run| (run.nodes, run.key_count)).collect();
    assert!((45..=55).contains(&sizes.len()), "{}", sizes.len());
    assert!(sizes.iter().all(|size| *size == (3, 3)), "{sizes:?}");
}

#[test]
fn leases_and_locks_get_clock_faults() {
    for workload in ["workload = 'lease'", "workload = 'lock'"] {
        assert!(seen(workload, families).contains(&Family::Clock));
        let options = format!("{workload}\nclock-by = 'libfaketime'\noption = ['reads=plain']");
        for run in runs_of(&SYSTEM.replace("clock-arguments = []", ""), &options) {
            assert!(
                features(&run).is_superset(&["clock-jump", "clock-jump-back"].into()),
                "{run:?}"
            );
        }
    }
}

#[test]
fn every_key_has_concurrent_writers() {
    for options in ["nodes = 1", "nodes = 1\nconcurrency = 8", "concurrency = 10"] {
        for run in runs_of(SYSTEM, options) {
            assert!(run.workload_options().threads_per_key() >= 4, "{run:?}");
        }
    }
    let campaign = given("").resolve(Seed(1)).expect("a configuration");
    assert!(campaign.workload_options().threads_per_key() >= 4);
}

#[test]
fn client_programs_fit_the_machine_and_the_nodes_that_serve_them() {
    let programs = SYSTEM.replace("client = 'x'", "client = ['x']");
    for run in runs_of(&programs, "") {
        assert!(run.threads() <= 24 && run.threads() / run.key_count >= 2 * run.nodes, "{run:?}");
    }
    let roles = format!("{SYSTEM}[roles.gateway]\nclients = true\n[roles.shard]\ncount = 7");
    assert!(runs_of(&roles, "").iter().all(|run| run.threads() == 6 * run.key_count));
}

#[test]
fn every_role_is_the_target_of_a_fault() {
    let roles = format!("{SYSTEM}[roles.gateway]\nclients = true\n[roles.s3]\ncount = 3");
    for run in runs_of(&roles, "") {
        for role in ["gateway", "s3"] {
            assert!(
                run.nemesis.iter().any(|kind| kind.ends_with(&format!(":one of {role}"))),
                "{run:?}"
            );
        }
    }
}

#[test]
fn transactions_draw_an_isolation_level_and_sessions_a_guarantee() {
    let text = SYSTEM.replace("port = 1", "port = 1\nconsistency = ['pram', 'serializable']");
    let description = Description::parse(&text, Path::new("system.toml")).expect("a description");
    let consistency = |workload: &str| {
        let options = randomize(
            given(&format!("workload = '{workload}'")),
            Seed(1),
            &description,
            without(&[]),
        );
        options.resolve(Seed(1)).expect("a configuration").consistency
    };
    let drawn = ["sessions", "rw-register", "register"].map(consistency);
    assert_eq!(drawn, ["pram", "serializable", "strict-serializable"]);
}

#[test]
fn only_supported_faults_are_chosen() {
    let machines = "testbed = 'ssh'\n\
        hosts = { hosts = [{ name = 'a', address = '10.0.0.1' }, { name = 'b', address = \
        '10.0.0.2' }] }";
    assert_eq!(seen(machines, |config| vec![config.nodes]), BTreeSet::from([2]));
    seen("nodes = 1", |config| config.nemesis.clone());
    seen("disk = 'ext4'", |config| config.nemesis.clone());
}

#[test]
fn a_missing_family_changes_only_its_own_faults() {
    let description = Description::parse(
        &SYSTEM.replace("start = ['x']", "start = ['x', '{data}']"),
        Path::new("system.toml"),
    )
    .expect("a description");
    let faults = |seed, missing| {
        let config = randomize(TestOptions::default(), Seed(seed), &description, without(missing))
            .resolve(Seed(seed))
            .expect("a configuration");
        assert!(!missing.contains(&Family::Network) || config.inbound_cut == InboundCut::None);
        let plan = planned(&config).expect("a plan");
        let trials = plan.trials.iter().flat_map(|trials| trials.kinds().to_vec());
        let trials: Vec<_> = trials.map(|kind| (kind, None)).collect();
        let timed = plan.kinds.into_iter().zip(plan.schedule.faults.into_iter().map(Some));
        timed.chain(trials).collect::<Vec<_>>()
    };
    for missing in [&[Family::Disk, Family::PowerCut][..], &[Family::Network]] {
        let is_available = |kind: &FaultKind| missing.iter().all(|family| !kind.needs(*family));
        for seed in 0..100 {
            let mut expected = faults(seed, &[]);
            let found = faults(seed, missing);
            expected.retain(|(kind, _)| is_available(kind));
            assert!(
                !found.is_empty() && found.iter().all(|(kind, _)| is_available(kind)),
                "{seed}"
            );
            assert!(
                found == expected
                    || expected.iter().all(|(kind, _)| kind.family() == Some(Family::Clock)),
                "{seed}"
            );
        }
    }
}

#[test]
fn six_simulated_runs_in_ten_are_slow_unless_the_user_counts_on_speed() {
    let system = "port = 1\nclient = 'x'\nstart = ['x', '{data}']\ndefaults.rate = 200.0";
    for (options, expected) in [
        ("", 30),
        ("rate = 30.0", 30),
        ("nodes = 1", 20),
        ("rate = 500.0", 0),
        ("max-outage = '1s'", 0),
        ("sync-latency = '0s'", 0),
    ] {
        let runs = runs_of(system, &format!("testbed = 'sim'\n{options}"));
        let slow: Vec<_> =
            runs.iter().filter(|run| !(run.link_latency + run.sync_latency).is_zero()).collect();
        assert_eq!(slow.len(), expected, "{options}");
        assert!(slow.iter().all(|run| run.rate == tables::SLOW_RATE));
    }
    assert!(runs_of(system, "").iter().all(|run| run.rate == 200.0 && run.link_latency.is_zero()));
}

#[test]
fn an_interval_of_zero_keeps_the_outage_budget() {
    let budget = |text: &str| resolved(text, 1).outage_budget;
    assert_eq!(budget("nemesis-interval = '0s'"), tables::OUTAGE_BUDGET);
    assert_eq!(budget("nemesis-interval = '5s'"), 100);
}

#[test]
fn a_run_with_faults_lasts_for_thirty_failovers() {
    let slow = "failover-time = '3s'";
    let list = "faults = [{ at-ms = 80000, duration-ms = 9, kind = 'pause', target = 'one' }]";
    for (text, seconds) in [
        (String::new(), 30),
        ("failover-time = '150ms'".to_owned(), 30),
        (slow.to_owned(), 90),
        (format!("{slow}\nnemesis = ['partition:leader']"), 90),
        ("failover-time = '1m'".to_owned(), 180),
        (format!("{slow}\ntime-limit = '5s'"), 5),
        (format!("{slow}\nnemesis = ['none']"), 30),
        (format!("{slow}\nnemesis-interval = '5s'"), 90),
        (format!("{slow}\n{list}"), 90),
        (format!("{slow}\n{list}\nnemesis = ['none']"), 90),
        (format!("{slow}\nfaults = []\nnemesis = ['none']"), 30),
    ] {
        let config = resolved(&text, 1);
        assert_eq!(config.time_limit, Duration::from_secs(seconds), "{text}");
    }
}

#[test]
fn programs_get_the_faults_that_their_descriptions_allow() {
    let kinds = |system: &str, options: &str| -> BTreeSet<String> {
        runs_of(system, options).into_iter().flat_map(|run| run.nemesis).collect()
    };
    let plain = "summary = 'x'\nport = 1\nclient = 'x'\nstart = ['x']";
    let with_data = plain.replace("['x']", "['x', '{data}']");
    let rows = [
        (plain.to_owned(), [true, true, false, false, false]),
        (with_data.clone(), [true, true, true, false, false]),
        (with_data + "\nfaults = ['disk', 'restart']", [true; 5]),
    ];
    let names = [
        "brief-kill:leader",
        "partition:one=15000ms",
        "disk-point-kill:all",
        "exposed-disk-full",
        "restart-empty",
    ];
    for (system, expected) in rows {
        for options in ["", "testbed = 'sim'"] {
            let drawn = kinds(&system, options);
            assert_eq!(names.map(|name| drawn.contains(name)), expected, "{system}\n{options}");
        }
    }
}

#[test]
fn a_long_partition_lasts_a_good_part_of_the_run() {
    let runs = runs_of(SYSTEM, "workload = 'register'");
    let long: Vec<&TestConfig> =
        runs.iter().filter(|run| run.nemesis[0] == "partition:one=15000ms").collect();
    assert_eq!(long.len(), 5);
    for run in long {
        assert_eq!(run.nemesis[1..], ["trial-kill:leader", "trial-pause:leader"]);
        let faults = planned(run).expect("a plan").schedule.faults;
        assert!(faults.iter().any(|fault| fault.duration_ms >= 7_500), "{faults:?}");
    }
}

#[test]
fn half_of_the_simulated_runs_step_clocks_unless_the_system_relies_on_them() {
    let plain = "port = 1\nclient = 'x'\nstart = ['x']\n";
    for (more, testbed, expected) in
        [("", "sim", 25), ("", "netns", 0), ("relies-on-clocks = true", "sim", 0)]
    {
        let runs = runs_of(&format!("{plain}{more}"), &format!("nodes = 2\ntestbed = '{testbed}'"));
        assert_eq!(
            runs.iter().filter(|run| families(run).contains(&Family::Clock)).count(),
            expected
        );
    }
}

#[test]
fn a_lasting_clock_step_follows_the_final_restart_unless_a_service_may_have_jobs() {
    let service =
        "port = 1\nclient = 'x'\nroles.a.start = ['x', '{data}']\nroles.b.start = ['x']\n";
    for (workload, expected) in [("register", true), ("queue", false)] {
        let runs =
            runs_of(service, &format!("nodes = 2\ntestbed = 'sim'\nworkload = '{workload}'"));
        let closes_so = |run: &TestConfig| {
            let has = |name: &str| run.nemesis.iter().any(|kind| kind == name);
            has("trial-kill:all") && has("trial-clock-jump-far-back:all")
        };
        assert_eq!(runs.iter().any(closes_so), expected, "{workload}");
    }
}

#[test]
fn an_even_seed_has_only_the_trials_that_a_system_tolerates_and_an_odd_one_ends_with_a_crash() {
    let with_data = "port = 1\nclient = 'x'\nstart = ['x', '{data}']\n";
    for (faults, at_points, crash) in [
        ("[]", &["kill"][..], "kill"),
        ("['disk']", &["kill", "error"], "kill"),
        ("['power-cut']", &["power-cut", "kill"], "power-cut-plain"),
    ] {
        let runs = runs_of(&format!("{with_data}faults = {faults}"), "nodes = 1");
        for run in runs.iter().step_by(2) {
            let plan = planned(run).expect("a plan");
            assert_eq!(plan.schedule.faults, []);
            let kinds = plan.trials.as_ref().expect("trials").kinds();
            let actions = kinds.iter().filter_map(|kind| kind.name().strip_prefix("disk-point-"));
            assert_eq!(actions.collect::<Vec<_>>(), at_points);
        }
        for run in runs.iter().skip(1).step_by(2) {
            assert!(run.nemesis.contains(&format!("trial-{crash}:all")), "{:?}", run.nemesis);
        }
    }
}

#[test]
fn even_seeds_begin_with_each_row_of_trials_in_turn() {
    let system = "port = 1\nclient = 'x'\nstart = ['x', '{data}']\nfaults = ['power-cut', 'disk']";
    let runs = runs_of(system, "");
    assert_eq!(
        [2, 4, 6].map(|seed| runs[seed].nemesis[0].as_str()),
        ["trial-partition:leader", "trial-disk-full:all", "trial-partition:leader"]
    );
}

fn with_leader(text: &str, seed: u64) -> TestOptions {
    let system = "port = 1\nclient = 'x'\nstart = ['x', '{data}']\nfaults = ['power-cut']\n\
                  workloads = ['lease', 'register', 'set', 'list-append']";
    let description = Description::parse(system, Path::new("system.toml")).unwrap();
    let machine = Machine { can_hand_over: true, ..without(&[]) };
    let options = randomize(given(text), Seed(seed), &description, machine);
    assert_eq!(
        needs_of_handovers(&options, &description, machine),
        ["network-delay", "power-cut-plain"]
    );
    options
}

#[test]
fn any_three_seeds_in_a_row_have_each_style() {
    let style = |seed| {
        let config = with_leader("", seed).resolve(Seed(seed)).unwrap();
        Style::of(&config).unwrap()
    };
    for first in (0..30).chain([20_270_109_000_000]) {
        let styles: BTreeSet<Style> = (first..first + 3).map(style).collect();
        assert_eq!(styles.len(), 3, "from seed {first}");
    }
}

#[test]
fn handovers_get_the_most_sensitive_workload_and_few_clients_unless_the_user_has_chosen() {
    for (text, seed, workload) in [
        ("", 3, "list-append"),
        ("", 6, "list-append"),
        ("nemesis = ['handovers']", 1, "list-append"),
        ("workload = 'register'", 3, "register"),
    ] {
        let config = with_leader(text, seed).resolve(Seed(seed)).unwrap();
        assert_eq!(Style::of(&config), Some(Style::Handovers));
        assert_eq!((&*config.workload, config.nodes, config.threads()), (workload, 3, 6));
    }
}

#[test]
fn handovers_respect_what_an_option_rules_out_and_lower_the_load_of_a_description() {
    let system = "port = 1\nclient = 'x'\nstart = ['x', '{data}']\nfaults = ['power-cut']\n\
                  defaults = { rate = 300.0, concurrency = 20 }\n\
                  [options.sync]\nhelp = 'x'\n\
                  draw = [{ value = 'no', unless = ['power-cut'] }, \
                  { value = 'volatile', unless = ['kill'] }]";
    let description = Description::parse(system, Path::new("system.toml")).unwrap();
    let machine = Machine { can_hand_over: true, ..without(&[]) };
    let run = |text, seed| {
        randomize(given(text).or(description.defaults.clone()), Seed(seed), &description, machine)
    };
    for seed in [3, 6, 9, 12] {
        let options = run("", seed);
        assert_eq!(options.option, Some(vec!["sync=no".to_owned()]));
        assert_eq!(needs_of_handovers(&options, &description, machine), ["network-delay"]);
        assert_eq!(
            (options.rate, options.concurrency),
            (Some(30.0), Some(Concurrency::Threads(6)))
        );
        assert_ne!(run("option = ['sync=volatile']", seed).nemesis, options.nemesis);
    }
}

#[test]
fn consecutive_seeds_have_every_lasting_fault_that_the_promise_covers_and_no_other() {
    let promise = "stays-available.except = ['mute', { faults = ['deaf'], if = 'quorum=false' }]";
    let text = SYSTEM.replace("start = ['x']", &format!("start = ['x', '{{data}}']\n{promise}"));
    let description = Description::parse(&text, Path::new("system.toml")).unwrap();
    let of = |text: &str, seed| {
        let options = randomize(given(text), Seed(seed), &description, without(&[]));
        options.resolve(Seed(seed)).unwrap()
    };
    for (quorum, count) in [(true, 16), (false, 14)] {
        let text = format!(
            "workload = 'register'\nnodes = 3\noption = ['quorum={quorum}', 'reads=plain']"
        );
        let faults: BTreeSet<_> =
            (40..48).flat_map(|seed| of(&text, seed).lasting_faults).collect();
        assert_eq!(faults.len(), count, "{faults:?}");
        assert!(!faults.contains("mute:leader") && faults.contains("deaf:leader") == quorum);
    }
    for text in ["nodes = 2", "nemesis = ['kill']", "workload = 'lease'", "max-outage = '9s'"] {
        assert!(of(text, 1).lasting_faults.is_empty(), "{text}");
    }
}
