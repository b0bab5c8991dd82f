use labrys_catalog::bugs;
use labrys_catalog::description::{ClientKind, Description};
use labrys_catalog::embedded::{DIRECTORIES, names};
use labrys_config::TestbedKind;
use labrys_faults::plan::FaultKind;

use super::*;
use crate::doctor::missing_families;
use crate::faults::planned;

fn of(text: &str) -> Result<System, ConfigError> {
    let options = TestOptions::parse(text, Path::new("campaign.toml")).expect(text);
    resolve(options, Seed(1)).map(|(_, system)| system)
}

#[test]
fn every_built_in_system_has_a_valid_description_and_a_readme() {
    assert!(names().contains(&"labrys-store"), "{:?}", names());
    for name in names() {
        let system = find(name).unwrap_or_else(|error| panic!("{error}"));
        assert!(system.description.install.is_some(), "{name}");
        assert!(
            DIRECTORIES.get_file(Path::new(name).join("README.md")).is_some(),
            "{name} has no README"
        );
    }
}

#[test]
fn faults_that_a_system_does_not_support_are_refused_before_anything_is_started() {
    let at_failpoint = |at: &str, action: &str| {
        format!(
            "faults = [{{ at-ms = 1, duration-ms = 1, kind = 'application', target = 'all', \
             command = {{ failpoint = {{ at = '{at}', action = '{action}' }} }} }}]"
        )
    };
    assert!(
        of("option = ['snapshot-entries=50', 'segment-bytes=4096', 'read-mode=lease']").is_ok()
    );
    for (text, expected) in [
        ("system = 'oracle'", "--system: unknown system `oracle`. Use "),
        ("option = ['snapshot-entries=many']", "--option: invalid value 'many'"),
        ("option = ['snapshots=1']", "--option: unexpected argument '--snapshots'"),
        ("option = ['data-dir=/']", "--option: `data-dir` is set by labrys test itself"),
        ("option = ['read-mode=fast']", "--option: `read-mode` cannot be `fast`. Use log, "),
        ("defect = ['bad-luck']", "--defect: "),
        (
            "defect = ['sharded-late-prewrite']",
            "--defect: `sharded-late-prewrite` is a defect of the sharded",
        ),
        ("system = 'etcd'\ndefect = ['bad-luck']", "--defect: no node of `etcd` runs labrys-store"),
        (
            "system = 'etcd'\nworkload = 'kafka'",
            "--workload: `etcd` does not support `kafka`. Use register",
        ),
        (
            &at_failpoint("lunch", "exit"),
            "--faults: at: unknown failpoint `lunch`; failpoints: before-intake, ",
        ),
        (
            &at_failpoint("before-step", "sleep"),
            "--faults: action: `sleep` is not a failpoint action",
        ),
    ] {
        let problem = of(text).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(problem.starts_with(expected), "{text}: {problem}");
    }
}

#[test]
fn isolation_levels_that_a_client_does_not_implement_are_refused() {
    let resolved = |system: &str, workload: &str, level: &str| {
        let text = format!("system = '{system}'\nworkload = '{workload}'\nconsistency = '{level}'");
        let options = TestOptions::parse(&text, Path::new("campaign.toml")).expect(&text);
        resolve(options, Seed(1))
            .map(|(config, _)| config.consistency)
            .map_err(|error| error.to_string())
    };
    for (system, workload, level) in [
        ("postgresql", "list-append", "read-committed"),
        ("postgresql", "rw-register", "repeatable-read"),
        ("postgresql", "write-skew", "update-serializable"),
        ("galera", "list-append", "strict-serializable"),
        ("labrys-store", "bank", "parallel-snapshot-isolation"),
    ] {
        let error = resolved(system, workload, level).expect_err(level);
        let expected = format!(
            "--consistency: the client of `{system}` does not implement `{level}`. Use \
             snapshot-isolation, "
        );
        assert!(error.starts_with(&expected), "{error}");
    }
    for (system, workload, level, canonical) in [
        ("postgresql", "list-append", "strong-session-serializable", "strong-session-serializable"),
        ("labrys-store", "list-append", "si", "snapshot-isolation"),
        ("galera", "register", "strict-serializable", "strict-serializable"),
        ("postgresql", "sessions", "causal", "causal"),
    ] {
        assert_eq!(resolved(system, workload, level).as_deref(), Ok(canonical));
    }
}

#[test]
fn nemesis_all_expands_to_the_supported_faults() {
    let nemesis = |text: &str| {
        let options = TestOptions::parse(text, Path::new("campaign.toml")).expect(text);
        resolve(options, Seed(1)).unwrap_or_else(|error| panic!("{error}")).0.nemesis
    };
    assert_eq!(nemesis("nemesis = ['all']"), ["all"]);
    let of_etcd = nemesis("system = 'etcd'\nnemesis = ['all=3s']");
    assert!(
        of_etcd.contains(&"kill=3s".to_owned()) && !of_etcd.contains(&"clock=3s".to_owned()),
        "{of_etcd:?}"
    );
    let by_library = nemesis("system = 'redis'\nnemesis = ['all']\nclock-by = 'libfaketime'");
    assert!(by_library.contains(&"clock".to_owned()), "{by_library:?}");
    assert!(of_etcd.contains(&"application=3s".to_owned()), "{of_etcd:?}");
    assert!(of_etcd.contains(&"membership=3s".to_owned()), "{of_etcd:?}");
    assert!(!by_library.iter().any(|kind| kind.starts_with("membership")), "{by_library:?}");
    assert!(!by_library.iter().any(|kind| kind.starts_with("application")), "{by_library:?}");
    let refused =
        of("system = 'redis'\nnemesis = ['membership']").err().map(|error| error.to_string());
    assert!(refused.unwrap_or_default().starts_with("--nemesis: `redis` has no `commands`"));
    let refused =
        of("system = 'zookeeper'\ninbound-cut = 'removed'").err().map(|error| error.to_string());
    assert!(refused.unwrap_or_default().starts_with("--inbound-cut: `zookeeper` has no commands"));
}

#[test]
fn the_files_of_an_image_are_never_copied_from_outside() {
    let directory = tempfile::tempdir().expect("a directory");
    let description = "summary = 'a'\nimage = 'db:1'\nport = 1\nclient = ['db-client']";
    std::fs::write(directory.path().join(DESCRIPTION), description).expect("written");
    let with = |faults: &str| {
        of(&format!("system = '{}'\n{faults}", directory.path().display())).map(drop)
    };
    with("nemesis = ['restart-empty']").expect("nothing is copied");
    let listed = "faults = [{ at-ms = 1, duration-ms = 1, kind = 'restart', target = 'one', data \
        = 'stale' }]";
    for faults in
        ["nemesis = ['restart-stale']", "nemesis = ['brief-restart-stale:leader']", listed]
    {
        assert!(
            with(faults).expect_err(faults).to_string().contains("not safe for an image"),
            "{faults}"
        );
    }
}

#[test]
fn randomized_options_are_valid_for_every_system() {
    let run = |system: &str, testbed: TestbedKind, seed: u64| {
        let options = TestOptions {
            system: Some(system.to_owned()),
            testbed: Some(testbed),
            swarm: Some(true),
            ..TestOptions::default()
        };
        resolve(options, Seed(seed))
            .unwrap_or_else(|error| panic!("{system}, seed {seed}: {error}"))
    };
    for name in names() {
        let description = find(name).unwrap_or_else(|error| panic!("{error}")).description;
        for ruled_out in
            description.options.values().flat_map(|option| &option.draw).flat_map(|one| &one.unless)
        {
            let others = [
                "inbound-cut-leader",
                "inbound-cut-follower",
                "inbound-cut-removed",
                TestbedKind::Netns.name(),
                TestbedKind::Ssh.name(),
                TestbedKind::Sim.name(),
            ];
            let is_known =
                others.contains(&ruled_out.as_str()) || ruled_out.parse::<FaultKind>().is_ok();
            assert!(is_known, "{name}: {ruled_out}");
        }
        let seeds = if option_env!("TEST_FULL_SIZE").is_some() { 100 } else { 10 };
        for seed in 0..seeds {
            let (config, system) = run(name, TestbedKind::Netns, seed);
            // Only what this machine lacks, such as FUSE or libfaketime, may keep a fault out of
            // the plan.
            let missing = missing_families(&system, TestbedKind::Netns);
            for family in &config.unavailable {
                assert!(missing.contains(family), "{name}, seed {seed}: {family:?} is available");
            }
            let on_any_machine = TestConfig { unavailable: Vec::new(), ..config };
            let unplanned = planned(&on_any_machine).expect("known kinds").left_out;
            assert_eq!(unplanned, [], "{name}, seed {seed}");
        }
        (0..seeds / 5).for_each(|seed| drop(run(name, TestbedKind::Sim, seed)));
    }
}

#[test]
fn only_workloads_beyond_registers_use_the_other_client_and_need_its_driver() {
    let of_redis = |workload: &str| {
        let system = of(&format!("system = 'redis'\nworkload = '{workload}'")).expect(workload);
        let Description { client, needs, .. } = system.description;
        (
            matches!(client, ClientKind::Program(_)),
            needs.iter().any(|path| path.ends_with("python-packages")),
        )
    };
    assert_eq!(
        ["register", "sessions", "lock"].map(of_redis),
        [(false, false), (false, false), (true, true)]
    );
}

#[test]
fn the_workload_files_of_built_in_systems_are_among_their_files() {
    let mut count = 0;
    for name in names() {
        let system = find(name).unwrap_or_else(|error| panic!("{error}"));
        for workload in system.description.workloads.iter().filter(|name| name.ends_with(".py")) {
            count += 1;
            let of_driver =
                system.description.driver.iter().flat_map(|it| it.driver.workload_files());
            let mut files = system.files.iter().copied().chain(of_driver);
            assert!(files.any(|(file, _)| format!("{{system}}/{file}") == *workload), "{workload}");
        }
    }
    assert!(count > 0);
}

#[test]
fn an_attached_cluster_gets_no_faults_by_default() {
    let text = "system = 'zookeeper'\ntestbed = 'attached'\n\
                hosts = { faults = true, hosts = { n1 = 'localhost' } }";
    let resolved = |extra: &str| {
        let options =
            TestOptions::parse(&format!("{extra}{text}"), Path::new("campaign.toml")).expect(text);
        resolve(options, Seed(1)).unwrap_or_else(|error| panic!("{error}")).0
    };
    let config = resolved("");
    assert_eq!(
        (config.nodes, config.has_faults().expect("known")),
        (1, false),
        "the system's defaults must not apply"
    );
    assert!(resolved("nemesis = ['partition']\n").has_faults().expect("known"));
}

#[test]
fn a_user_description_is_a_file_or_a_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join(DESCRIPTION);
    std::fs::write(&file, "summary = 'x'\nport = 1\nclient = ['x']\nstart = ['x']")
        .expect("written");
    for path in [&*file, directory.path()] {
        let system = find(&path.to_string_lossy()).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((system.description.port, &*system.directory), (1, directory.path()));
    }
    std::fs::write(&file, "summary = 'x'\nport = 1\nclient = 'ftp'\nstart = ['x']")
        .expect("written");
    let problem =
        find(&file.to_string_lossy()).err().map(|error| error.to_string()).unwrap_or_default();
    assert!(problem.contains("unknown protocol `ftp` in `client`. Use amqp, etcd, "), "{problem}");
}

#[test]
fn invalid_client_settings_are_refused_up_front() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join(DESCRIPTION);
    for (client, expected) in [
        ("'http'", "`client`: missing field `read`"),
        ("{ http = { read = 'GET /', write = 'PUT' } }", "`client`: `PUT`: "),
        ("{ redis = { sentinels = 'x' } }", "`client`: unknown field `sentinels`, expected "),
        ("{ etcd = { reads = 'any' } }", "`client`: unknown variant `any`, expected "),
        ("{ labrys-store = { x = 1 } }", "`client`: `labrys-store` has no settings"),
    ] {
        let text = format!("summary = 'x'\nport = 1\nclient = {client}\nstart = ['x']");
        std::fs::write(&file, text).expect("written");
        let problem =
            find(&file.to_string_lossy()).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(problem.contains(expected), "{client}: {problem}");
    }
}

#[test]
fn every_bug_and_its_control_resolve() {
    let mut count = 0;
    for system in names() {
        for bug in bugs::of(system).unwrap_or_else(|error| panic!("{error}")) {
            count += 1;
            assert!(bug.signature.is_some() || system == bugs::TEXTBOOK, "{}", bug.name);
            let repository = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
            assert!(
                bug.report.starts_with("https://") || repository.join(&bug.report).is_file(),
                "{}",
                bug.name
            );
            assert_ne!(
                bug.options(true),
                bug.options(false),
                "{}: the control is the same test",
                bug.name
            );
            for options in [bug.options(false), bug.options(true)] {
                // The version need not be installed here.
                let options = TestOptions { system: Some(system.to_owned()), ..options };
                resolve(options, Seed(1)).unwrap_or_else(|error| panic!("{}: {error}", bug.name));
            }
        }
    }
    assert!(count >= 6, "{count}");
    assert!(bugs::find("etcd", "none").unwrap_err().to_string().contains("lost-after-power-cut"));
}
