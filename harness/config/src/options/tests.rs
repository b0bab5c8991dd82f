use labrys_faults::types::Family;

use super::checks::MAX_TOML_SEED;
use super::*;

fn options(text: &str) -> TestOptions {
    TestOptions::parse(text, Path::new("campaign.toml")).unwrap_or_else(|error| panic!("{error}"))
}

fn recorded(config: &TestConfig) -> TestConfig {
    options(&config.to_toml()).resolve(Seed(0)).expect("valid")
}

/// Resolves these options, and checks that the result survives a round trip through TOML.
fn config(text: &str) -> TestConfig {
    let config = options(text).resolve(Seed(1)).unwrap_or_else(|error| panic!("{text}: {error}"));
    assert_eq!(recorded(&config), config, "{text}");
    config
}

fn kinds(config: &TestConfig) -> Vec<String> {
    config.fault_kinds().expect("known").iter().map(|kind| kind.name().to_owned()).collect()
}

fn error_of(text: &str) -> String {
    options(text).resolve(Seed(1)).expect_err(text).to_string()
}

/// Checks that each case, combined with `others`, is rejected with the expected message.
fn assert_rejected(others: &str, cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        let error = error_of(&format!("{others}\n{text}"));
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn flags_win_over_the_file_and_the_file_over_the_defaults() {
    let flags = TestOptions { nodes: Some(3), ..TestOptions::default() };
    let config = flags.or(options("nodes = 7\nrate = 5.0")).resolve(Seed(9)).expect("valid");
    assert_eq!((config.nodes, config.rate, config.key_count), (3, 5.0, 2));
    assert_eq!(config.seed, Seed(9));
    let config = options("concurrency = '2n'").resolve(Seed(MAX_TOML_SEED)).expect("valid");
    assert_eq!(recorded(&config), config);
}

#[test]
fn system_options_are_merged_by_name() {
    let file = options("option = ['a=2', 'b=3']");
    let config = options("option = ['a=1']").or(file).resolve(Seed(1)).expect("valid");
    assert_eq!(config.option, ["a=1", "b=3"]);
    assert_eq!(config.system_option("b"), Some("3"));
}

#[test]
fn options_round_trip_through_toml() {
    let text = "nodes = 3\nswarm = true\ntime-limit = '1m 30s'\nfaults = []\nrate = 0.1\n\
                concurrency = '2n'\n\
                [commands]\nflush = ['sync']";
    for text in ["", text, TWO_MACHINES] {
        let written = options(text).to_toml();
        assert_eq!(options(&written), options(text), "{written}");
    }
}

#[test]
fn availability_is_checked_only_with_a_limit() {
    let limits =
        |text: &str| crate::verdict::spec_of(&config(text)).expect("a specification").availability;
    assert_eq!(limits(""), Default::default());
    let limits = limits("max-recovery = '5s'\nmin-success-percent = 95");
    assert_eq!((limits.max_recovery_ms, limits.min_success_percent), (Some(5_000), Some(95)));
    assert_eq!((limits.max_outage_ms, limits.max_outage_percent), (None, None));
}

#[test]
fn to_campaign_omits_default_options() {
    let text = "testbed = 'sim'\nrate = 5.0\nconcurrency = 12\n\
                faults = [{ kind = 'kill', target = 'leader', at-ms = 1, duration-ms = 2 }]";
    let campaign = options(text)
        .resolve(Seed(7))
        .expect("valid")
        .to_campaign("What.\n\nWhy.", TestOptions::resolve);
    let expected = r#"# What.
#
# Why.
concurrency = "12"
rate = 5.0
seed = 7
testbed = "sim"

faults = [
  { at-ms = 1, duration-ms = 2, kind = "kill", target = "leader" },
]
"#;
    assert_eq!(campaign, expected);
}

#[test]
fn to_campaign_round_trips_when_defaults_depend_on_other_options() {
    for text in [
        "seed = 0",
        "concurrency = 3",
        "concurrency = 3\nkey-count = 2",
        "nemesis-interval = '2s'",
        "nemesis-interval = '2s'\nfault-free = '5s'",
        "nemesis = ['none']\noption = ['a=1']\n[commands]\nflush = ['sync']",
        "faults = [{ at-ms = 9, duration-ms = 2, after = 'new leader elected', kind = \
         'partition', shape = 'leader' }]",
        TWO_MACHINES,
    ] {
        let config = config(text);
        let campaign = config.to_campaign("", TestOptions::resolve);
        assert_eq!(options(&campaign).resolve(Seed(0)).expect("valid"), config, "{campaign}");
        assert!(campaign.lines().count() < 10, "{campaign}");
    }
}

#[test]
fn a_directory_that_toml_cannot_express_is_refused() {
    use std::os::unix::ffi::OsStrExt;
    let out = PathBuf::from(std::ffi::OsStr::from_bytes(b"runs-\xff"));
    let options = TestOptions { out: Some(out), ..TestOptions::default() };
    let error = options.resolve(Seed(1)).expect_err("not UTF-8").to_string();
    assert!(error.starts_with("--out: "), "{error}");
}

#[test]
fn a_concurrency_is_a_number_or_a_multiple_of_the_nodes() {
    assert_eq!("10".parse::<Concurrency>().expect("a number").threads(5), 10);
    assert_eq!("2n".parse::<Concurrency>().expect("per node").threads(5), 10);
    assert!("n".parse::<Concurrency>().is_err());
    assert!("-1".parse::<Concurrency>().is_err());
}

#[test]
fn commands_parse_from_arrays_or_tables() {
    let config = config(
        "nemesis = ['application-command']\n[commands]\nflush = ['sh', '-c', 'echo {node}']\n\
         slow = { run = ['a'], undo = ['b', '{address}'] }\nsnapshot = ['s']",
    );
    assert_eq!(config.commands.custom_names(), ["flush", "slow"]);
    assert_eq!(config.commands.0["flush"].run.0[2], "echo {node}");
    assert_eq!(config.commands.0["slow"].undo.as_ref().expect("an undo").0[1], "{address}");
}

#[test]
fn nemesis_all_expands_to_the_kinds_that_the_testbed_supports() {
    let left_out = |text: &str| -> Vec<Family> {
        let kinds = config(text).fault_kinds().expect("known kinds");
        let is_left_out = |family: &Family| kinds.iter().all(|kind| kind.family() != Some(*family));
        Family::ALL.into_iter().filter(is_left_out).collect()
    };
    assert_eq!(left_out("nemesis = ['all']"), [Family::Message, Family::Restart, Family::Reboot]);
    assert_eq!(
        left_out("nemesis = ['all']\ntestbed = 'sim'"),
        [Family::Message, Family::Resource, Family::Restart, Family::Reboot]
    );
}

#[test]
fn every_invalid_value_is_refused_with_its_option() {
    let cases = [
        ("nodes = 0", "--nodes: 0 is not between 1 and 99"),
        ("concurrency = 0", "--concurrency"),
        ("rate = -1.0", "--rate: -1 is not a rate"),
        ("rate = nan", "--rate"),
        ("key-count = 0", "--key-count"),
        ("key-count = 4\nconcurrency = 3", "--key-count: 4 keys"),
        ("ops-per-key = 0", "--ops-per-key"),
        ("time-limit = '0s'", "--time-limit: must be at least 1ms"),
        ("name = 'a/b'", "--name"),
        ("option = ['a']", "--option: `a` is not NAME=VALUE"),
        ("out = '/dev/shm/runs'", "--out: a run has its own /dev/shm"),
        ("nemesis-interval = '19ms'", "--nemesis-interval: 19ms is too short. Use at least 20ms"),
        ("nemesis = ['kill=19ms']", "--nemesis: 19ms is too short. Use at least 20ms"),
        ("workload = 'banana'", "--workload"),
        ("consistency = 'banana'", "--consistency: unknown isolation level `banana`"),
        ("nemesis = ['earthquake']", "--nemesis"),
        ("nemesis = ['kill=often']", "--nemesis: `kill=often`: "),
        ("nemesis = ['quake=3s']", "--nemesis: unknown fault kind `quake`"),
        ("require-effect = ['disk']", "--require-effect: this run has no `disk` faults"),
        ("nemesis = ['application-command']", "commands: application-command needs a command"),
        ("commands = { any-command = ['x'] }", "commands: `any-command` is reserved"),
        ("commands = { x = [] }", "commands: `x`: the command is empty"),
        ("testbed = 'ssh'", "add --hosts hosts.toml"),
        (
            "finally = 'true'",
            "--finally: it checks what a test command has done, but there is none",
        ),
        (
            "finally = 'true'\ncommand = ['true']\nworkload = 'none'\nsystem = 'none'",
            "--finally: it checks the data of a system, but there is none",
        ),
    ];
    assert_rejected("", &cases);
    config("out = '/dev/shm/runs'\ntestbed = 'sim'");
    let unsupported =
        [("nemesis = ['resource']", "--nemesis: the simulator does not support `resource`")];
    assert_rejected("testbed = 'sim'", &unsupported);
}

fn explicit_fault(fault: &str) -> String {
    format!("faults = [{{ at-ms = 5, duration-ms = 10, {fault} }}]\n")
}

#[test]
fn explicit_faults_that_cannot_be_injected_are_refused_with_their_field() {
    for (fault, expected) in [
        ("kind = 'kill', target = '#6'", "--faults: unknown node #6: the cluster has 5 nodes"),
        (
            "kind = 'clock', target = 'all', change = { drift-percent = 10000 }",
            "--faults: fault 1 (clock at 5 ms): drift-percent: 10000 is not between -100 and 9900",
        ),
        (
            "kind = 'network', target = 'all', fault = { }",
            "--faults: fault 1 (network at 5 ms): fault: it is empty",
        ),
        ("kind = 'disk', target = 'one', fault = { slow-sync-ms = 0 }", "slow-sync-ms"),
        (
            "kind = 'application', target = 'all', command = { command = 'x' }",
            "--faults: unknown command `x`",
        ),
    ] {
        assert_rejected("", &[(&explicit_fault(fault), expected)]);
    }
}

const TWO_MACHINES: &str = "testbed = 'ssh'\n\
    hosts = { hosts = [{ name = 'a', address = '10.0.0.1' }, { name = 'b', address = '10.0.0.2' \
    }] }\n";

#[test]
fn libfaketime_requires_the_local_testbed() {
    assert_eq!(config("").clock_by, ClockMechanism::Own);
    let libfaketime = config("clock-by = 'libfaketime'");
    assert_eq!(libfaketime.clock_by, ClockMechanism::Libfaketime);
    assert!(libfaketime.to_toml().contains("clock-by = \"libfaketime\"\n"));
    let cases: [(&str, &str); 7] = [
        ("testbed = 'sim'", "clock-by: `libfaketime` works only with --testbed netns"),
        (TWO_MACHINES, "real-clock"),
        ("nemesis = ['resource']", "opens a file at each read of the clock"),
        ("nemesis = ['resource']", "opens a file at each read of the clock"),
        ("nemesis = ['resource-memory']", "opens a file at each read of the clock"),
        (
            &explicit_fault("kind = 'resource', target = 'one', fault = 'descriptors'"),
            "opens a file",
        ),
        (
            &explicit_fault("kind = 'clock', target = 'one', change = { drift-percent = 1001 }"),
            "at most 1000",
        ),
    ];
    assert_rejected("clock-by = 'libfaketime'", &cases);
    let names = kinds(&config("clock-by = 'libfaketime'\nnemesis = ['all']"));
    assert!(
        names.contains(&"resource-processor".to_owned()) && !names.contains(&"resource".to_owned()),
        "{names:?}"
    );
}

#[test]
fn any_fault_can_be_given_explicitly_and_the_simulator_refuses_those_it_does_not_have() {
    for (fault, is_simulated) in [
        ("kind = 'kill', target = 'one'", true),
        ("kind = 'membership', target = 'one', change = 'remove'", true),
        ("kind = 'resource', target = 'one', fault = 'descriptors'", false),
        ("kind = 'restart', target = 'one', data = 'stale'", true),
        ("kind = 'disk', target = 'one', fault = 'reads-fail'", true),
    ] {
        config(&explicit_fault(fault));
        let simulated =
            options(&format!("testbed = 'sim'\n{}", explicit_fault(fault))).resolve(Seed(1));
        assert_eq!(simulated.is_ok(), is_simulated, "{fault}");
        let error = simulated.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(is_simulated || error.contains("the simulator does not support"), "{error}");
    }
}

#[test]
fn the_inventory_determines_the_nodes() {
    let config = config(TWO_MACHINES);
    assert_eq!((config.nodes, config.node_names()), (2, vec!["a".to_owned(), "b".to_owned()]));
    let cases = [
        ("nodes = 3", "--nodes: 3 nodes need as many machines, but --hosts has 2"),
        ("nemesis = ['membership']", "does not work with --testbed ssh"),
    ];
    assert_rejected(TWO_MACHINES, &cases);
    assert_rejected("", &[(&TWO_MACHINES.replace("'ssh'", "'netns'"), "are for --testbed ssh")]);
}

#[test]
fn a_running_cluster_has_only_the_faults_that_its_file_allows() {
    let attached = |more: &str, nemesis: &str| {
        let hosts = "hosts = { n1 = '10.0.0.1:2379', n2 = '10.0.0.2' }";
        format!("testbed = 'attached'\nnemesis = ['{nemesis}']\nhosts = {{ {more}{hosts} }}")
    };
    let without = config(&attached("", "none"));
    assert_eq!((without.nodes, without.node_names()), (2, vec!["n1".to_owned(), "n2".to_owned()]));
    let with_process = "faults = true, process = { pid = 'cat pid' }, ";
    let with_restart = "faults = true, process = { pid = 'cat pid', restart = 'x' }, ";
    for (more, nemesis, expected) in [
        (
            "",
            "partition",
            "--nemesis: `partition`: Labrys injects faults into a running cluster only if",
        ),
        ("", "all", "only if hosts.toml allows it with `faults = true`"),
        ("faults = true, ", "pause", "must say how to find the processes"),
        (with_process, "kill:leader", "must say how to find and start the processes"),
        (with_restart, "clock", "only partition, network, pause, kill and reboot"),
    ] {
        assert_rejected("", &[(&attached(more, nemesis), expected)]);
    }
    for (more, expected) in [
        ("faults = true, ", &["partition", "network"][..]),
        (with_process, &["partition", "pause", "network"][..]),
        (with_restart, &["partition", "pause", "kill", "network"][..]),
    ] {
        assert_eq!(kinds(&config(&attached(more, "all"))), expected, "{more}");
    }
    let pause = explicit_fault("kind = 'pause', target = 'one'");
    assert_rejected(&attached("", "none"), &[(&pause, "--faults: `pause`: Labrys injects faults")]);
    let with_port = "hosts = { hosts = { n1 = '10.0.0.1:2379' } }";
    assert_rejected(
        "testbed = 'ssh'",
        &[(with_port, "--hosts: `10.0.0.1:2379`: remove the port.")],
    );
}

#[test]
fn real_clock_faults_are_opt_in_and_limited() {
    let real = TWO_MACHINES.replace("hosts = { ", "hosts = { real-clock = true, ");
    assert!(config(&format!("nemesis = ['clock', 'clock-jump']\n{real}")).hosts.real_clock);
    assert!(!config(TWO_MACHINES).hosts.real_clock);
    let fault = |change: &str| {
        explicit_fault(&format!("kind = 'clock', target = 'one', change = {change}"))
    };
    let cases: [(&str, &str); 4] = [
        ("nemesis = ['clock-skew']", "`clock-skew` does not work with the real clocks of machines"),
        (
            "nemesis = ['clock-partitioned']",
            "--nemesis: `clock-partitioned` does not work with the",
        ),
        (&fault("'freeze'"), "--faults: a machine's own clock cannot be frozen"),
        (
            &fault("{ drift-percent = 11 }"),
            "--faults: a machine's own clock can run 10 percent fast or slow at most",
        ),
    ];
    assert_rejected(&real, &cases);
    for (more, _) in cases {
        // The store's own clock supports all of them.
        config(&format!("{more}\n{TWO_MACHINES}"));
    }
    config(&format!("{}{real}", fault("{ drift-percent = -10 }")));
}

#[test]
fn parse_errors_name_the_file_and_line() {
    for (text, expected) in [
        ("nodes = 3\nnemisis = []", ["line 2", "nemisis"]),
        ("disk = 'ext3'", ["line 1", "one of `fuse`, `journaled`, `ext4`"]),
    ] {
        let error =
            TestOptions::parse(text, Path::new("c.toml")).expect_err("a mistake").to_string();
        assert!(
            error.contains("c.toml") && expected.iter().all(|part| error.contains(part)),
            "{error}"
        );
    }
}

#[test]
fn ext4_supports_power_cuts_and_no_other_disk_fault() {
    assert_eq!(
        config("disk = 'ext4'\nnemesis = ['power-cut-plain=3s', 'kill']").disk,
        DiskKind::Ext4
    );
    let names = kinds(&config("disk = 'ext4'\nnemesis = ['all']"));
    assert!(names.contains(&"power-cut-plain".to_owned()), "{names:?}");
    assert!(
        !names.contains(&"power-cut".to_owned()) && !names.contains(&"disk".to_owned()),
        "{names:?}"
    );
    let cut =
        "{ at-ms = 1, duration-ms = 1, kind = 'power-cut', target = 'all', loss = 'everything' }";
    // Explicit faults replace planned ones.
    config(&format!("disk = 'ext4'\nnemesis = ['disk']\nfaults = [{cut}]"));

    let slow = "{ at-ms = 1, duration-ms = 1, kind = 'disk', target = 'all', fault = { \
                slow-sync-ms = 3 } }";
    let cases: [(&str, &str); 6] = [
        ("nemesis = ['power-cut-loop']", "disk: `ext4` does not support `power-cut-loop`."),
        ("nemesis = ['partition', 'disk-full=2s']", "disk: `ext4` does not support `disk-full`."),
        (
            &format!("faults = [{cut}, {slow}]"),
            "disk: `ext4` does not support fault 2 of the list.",
        ),
        (&format!("faults = [{}]", cut.replace("everything", "torn")), "fault 1 of the list."),
        ("testbed = 'sim'", "the simulator has its own disks. Remove `disk`"),
        (TWO_MACHINES, "disk: `ext4` works only with --testbed netns"),
    ];
    assert_rejected("disk = 'ext4'", &cases);
}
