//! Tests of parsing and validating descriptions.

use super::*;

const SMALLEST: &str = "summary = 'a'\nport = 1\nclient = 'x'\nstart = ['db', '--name={node}']\n";

fn problem(text: &str) -> String {
    Description::parse(text, Path::new("s.toml")).expect_err("refused").to_string()
}

#[test]
fn a_minimal_description_parses_and_mistakes_are_rejected() {
    let smallest = Description::parse(SMALLEST, Path::new("s.toml")).expect("enough");
    assert_eq!((smallest.program(), &smallest.workloads[..]), ("db", &["register".to_owned()][..]));
    assert!(problem(&format!("{SMALLEST}prot = 1")).contains("unknown field `prot`"));
    let typing_error = problem(&SMALLEST.replace("{node}", "{nod}"));
    assert!(
        typing_error.starts_with("s.toml: `start`: unknown variable `{nod}`"),
        "{typing_error}"
    );
    assert!(
        problem(&format!("{SMALLEST}prepare = [[]]"))
            .contains("`prepare`: a command has no program")
    );
    assert!(
        problem(&format!("{SMALLEST}exits.removed = ' '")).contains("`exits.removed` is empty")
    );
    let unknown_level = problem(&format!("{SMALLEST}consistency = ['serializable', 'chaos']"));
    assert!(unknown_level.contains("unknown isolation level `chaos`"), "{unknown_level}");
    let unknown_command =
        problem(&format!("{SMALLEST}[commands.orders]\nflush = ['db-ctl', 'flush']"));
    assert!(unknown_command.contains("`commands`: unknown field `orders`"), "{unknown_command}");
}

#[test]
fn the_description_directory_is_needed_only_if_a_command_uses_it() {
    let needs = |from: &str, to: &str| {
        let text = SMALLEST.replace(from, to);
        Description::parse(&text, Path::new("s.toml")).expect("valid").needs_description_directory()
    };
    assert!(!needs("", "") && !needs("'db'", "'/usr/bin/db'"));
    assert!(needs("'db'", "'./db'") && needs("{node}", "{system}/conf"));
    assert!(!needs("'x'", "['sh', '{system}/client.sh']"), "clients are on this machine");
}

#[test]
fn a_client_is_a_protocol_with_or_without_settings_or_a_program() {
    let client = |written: &str| {
        let text = SMALLEST.replace("'x'", written);
        Description::parse(&text, Path::new("s.toml")).map(|description| description.client)
    };
    let protocol = |settings: &str| ClientKind::Protocol {
        name: "x".to_owned(),
        settings: toml::Value::Table(settings.parse().expect("a table")),
    };
    assert_eq!(client("'x'").expect("a name"), protocol(""));
    assert_eq!(
        client("{ x = { get = '{node}/{key}' } }").expect("a table"),
        protocol("get = '{node}/{key}'")
    );
    assert_eq!(client("['x']").expect("a command"), ClientKind::Program(vec!["x".to_owned()]));
    for (wrong, expected) in [
        ("{ x = {}, y = {} }", "`client` needs the settings of one protocol"),
        ("1", "the name of a protocol, its name with settings, or a command"),
        ("{ x = { get = ['{id}'] } }", "`client`: unknown variable `{id}` in `{id}`. Known: "),
    ] {
        let problem = client(wrong).expect_err(wrong).to_string();
        assert!(problem.contains(expected), "{wrong}: {problem}");
    }
}

#[test]
fn the_failover_time_can_depend_on_an_option() {
    let options = "[options.timeout]\nhelp = 'x'\ndefault = '300'";
    let of = |time: &str| {
        let text = format!("{SMALLEST}failover-time = '{time}'\n{options}");
        Description::parse(&text, Path::new("s.toml"))
    };
    let description = of("{timeout}ms").expect("a duration");
    assert_eq!(description.failover(&[]), Some(Duration::from_millis(300)));
    assert_eq!(description.failover(&["timeout=2000".to_owned()]), Some(Duration::from_secs(2)));
    let problem = of("{time}ms").expect_err("no such option").to_string();
    assert!(problem.contains("`failover-time`: `{time}ms` is not a duration"), "{problem}");
}

#[test]
fn exit_codes_without_a_meaning_are_crashes_unless_the_disk_failed() {
    let exits: Exits =
        toml::from_str("environment = { 3 = 'no port' }\nordered = [14]").expect("exits");
    assert_eq!((exits.environment_cause(3), exits.environment_cause(4)), (Some("no port"), None));
    assert!(exits.allows_disk_exit(1));
    let exits = Exits { disk: Some(vec![6]), ..exits };
    assert!(exits.allows_disk_exit(6) && !exits.allows_disk_exit(1));
}

fn parse(text: &str) -> Description {
    Description::parse(text, Path::new("s.toml")).expect(text)
}

#[test]
fn a_use_asks_only_for_the_keys_that_it_needs() {
    let no_ports: &[Option<u16>] = &[None, None];
    let ports: &[Option<u16>] = &[Some(1), Some(2)];
    for (text, running, has_workload, expected) in [
        ("client = 'x'\nport = 1", Some(no_ports), true, ""),
        ("client = 'x'", Some(ports), true, ""),
        ("client = 'x'", Some(&[Some(1), None]), true, "`port` is missing"),
        ("client = 'x'\nroles.a.clients = true\nroles.b = {}", Some(&[Some(1), None]), true, ""),
        ("client = 'x'\nport = 1", None, true, "`start` has no program"),
        ("roles.a.start = ['a']\nroles.b = {}", None, false, "`roles.b`: `start` has no program"),
        ("client = ['x']\nstart = ['db']", None, false, ""),
        ("client = ['x']\nstart = ['db']", None, true, "`port` is missing"),
    ] {
        let problem = parse(text).check_use(running, has_workload).err().unwrap_or_default();
        assert!(problem.starts_with(expected), "{text}: {problem}");
        assert_eq!(problem.is_empty(), expected.is_empty(), "{text}: {problem}");
    }
}

#[test]
fn a_mistake_is_reported_where_it_was_written() {
    const ROLES: &str = "roles.a.start = ['a']\nroles.b.start = ['b']\njobs.c.start = ['c']\n";
    let of_any_part = [
        ("environment.A = '{adress}'", "`environment.A`"),
        ("files.a = '{adress}'", "`files.a`"),
        ("container.user = 'a'", "`container`"),
        ("image = 'db:{node}'", "`image`"),
    ];
    let of_nodes = [
        ("ready = []", "`ready`"),
        ("leads = [{ expect = '{x}' }]", "`leads`"),
        ("digest = ['{x}']", "`digest`"),
        ("prepare = [['{x}']]", "`prepare`"),
        ("join = ['{x}']", "`join`"),
        ("host-names = ['{x}']", "`host-names`"),
    ];
    let of_top_level = [
        ("commands.flush = 1", "`commands`"),
        ("consistency = ['x']", "`consistency`"),
        ("failover-time = 'x'", "`failover-time`"),
        ("versions = { install = [], program = 'a' }", "`versions`"),
        ("client = ['{x}']", "`client`"),
        ("form-cluster = [['{x}']]", "`form-cluster`"),
        ("logs.files = ['{x}']", "`logs.files`"),
        ("logs.allowed = ['(']", "`logs.allowed`"),
        ("states.s.log = '('", "`states.s`"),
        ("words.w = ['{adress}']", "`words.w`"),
        ("lists.l.each = '{adress}'", "`lists.l`"),
        ("options.o.arguments = ['{adress}']", "`options.o`"),
        ("python-packages = ['{data}/a']", "`python-packages`"),
        ("words.v = ['{w}']\nlists.w.each = '{v}'", "`{v}` uses `{w}` uses `{v}`"),
    ];
    let expect = |line: &str, place: &str| {
        let problem = problem(&format!("{ROLES}{line}"));
        assert!(problem.starts_with(&format!("s.toml: {place}")), "{line}: {problem}");
    };
    for (line, key) in of_any_part.iter().chain(&of_nodes) {
        expect(&format!("roles.b.{line}"), &format!("`roles.b`: {key}"));
    }
    for (line, key) in of_any_part {
        expect(&format!("jobs.c.{line}"), &format!("`jobs.c`: {key}"));
    }
    for (line, key) in of_any_part.iter().chain(&of_nodes).chain(&of_top_level) {
        expect(line, key);
    }
    // Only the roles that run a command need its variables.
    let client = "client = ['{id}']\nroles.a.variables.id = ['1']\n";
    parse(&format!("{ROLES}{client}roles.a.clients = true"));
    expect(client, "`roles.b`: `client`");
}

/// Returns the start command and the variables of each of `nodes`, whose addresses are `a1`, `a2`…
fn started(text: &str, nodes: usize, options: &[String]) -> Vec<(String, Variables)> {
    let description = parse(text);
    let members = description.members(nodes);
    let mut all = vec![Variables::default(); members.len()];
    for (number, variables) in (1..).zip(&mut all) {
        variables.set("address", format!("a{number}"));
    }
    description.define_variables(
        &members,
        members.len(),
        &all_options(&description, options).unwrap(),
        &mut all,
    );
    let line = |(member, variables): (&Member, Variables)| {
        (variables.fill_line(&member.description.start_line()).join("|"), variables)
    };
    members.iter().zip(all).map(line).collect()
}

#[test]
fn every_node_but_the_first_of_its_group_joins() {
    for (text, nodes, expected) in [
        ("start = ['db']", 1, "db"),
        ("start = ['db']", 3, "db, db|-j|a2, db|-j|a3"),
        ("start = ['db', '{join}', 'dir']", 2, "db|dir, db|-j|a2|dir"),
        ("start = ['sh', 'db {join}']", 2, "sh|db , sh|db -j a2"),
        ("start = ['db']\nfiles.conf = '{join}'", 2, "db, db"),
        ("image = 'db'", 2, ", -j|a2"),
        ("roles.a = { start = ['a'], count = 2, groups = 2 }", 0, "a, a|-j|a2, a, a|-j|a4"),
        ("roles.a = { start = ['a'], count = 2, join = ['own'] }", 0, "a, a|own"),
    ] {
        let lines = started(&format!("join = ['-j', '{{address}}']\n{text}"), nodes, &[]);
        let lines: Vec<_> = lines.into_iter().map(|(line, _)| line).collect();
        assert_eq!(lines.join(", "), expected, "{text}");
    }
}

#[test]
fn each_kind_of_variable_can_use_each_other_kind() {
    let kinds = [
        "options.NAME.default = 'TEXT'",
        "roles.db.variables.NAME = ['TEXT']",
        "lists.NAME.each = 'TEXT'",
        "words.NAME = ['TEXT']",
    ];
    let define = |kind: &str, name, text: &str| kind.replace("NAME", name).replace("TEXT", text);
    for outer in kinds {
        for inner in kinds {
            for (first, second) in [("a", "b"), ("b", "a")] {
                let outer = define(outer, first, &format!("<{{{second}}}>"));
                let inner = define(inner, second, "{address}");
                let text = format!("roles.db.start = ['{{{first}}}']\n{outer}\n{inner}");
                let (line, variables) = started(&text, 0, &[]).remove(0);
                assert_eq!((&*line, variables.get("program")), ("<a1>", Some("<a1>")), "{text}");
            }
        }
    }
    for (value, expected) in [("{address}/x", "db|a1/x"), ("{{x}} {y}", "db|{{x}} {y}")] {
        let lines = started("start = ['db', '{o}']\noptions.o = {}", 1, &[format!("o={value}")]);
        assert_eq!(lines[0].0, expected);
    }
}

#[test]
fn a_variable_in_a_pattern_matches_exactly_the_value_of_its_node() {
    let mut logs = parse(r"logs.violations = ['^\p{Lu}{2} lost {address}$']").logs;
    for (node, address) in [("n1", "1.1"), ("n2", "1.2")] {
        logs.variables.entry(node.to_owned()).or_default().set("address", address);
    }
    let circumstances = oracles::Circumstances {
        crashes: Vec::new(),
        has_disk_faults: false,
        had_disk_errors: false,
    };
    let found = |node| logs.scan(node, b"DB lost 1.1\nDB lost 1x2\n", &circumstances, |_| 0);
    assert_eq!(["n1", "n2", "other"].map(|node| found(node).unwrap().len()), [1, 0, 0]);
    assert!(logs.matcher()("DB lost 1.1"));
}

#[test]
fn options_choose_images() {
    let mut description =
        parse("image = 'db:{v}'\njobs.a.image = '{system}/a.tar'\noptions.v.default = '1'");
    description.choose_images(&["v=2".to_owned()]).unwrap();
    assert_eq!(description.images(), ["./a.tar", "db:2"].into());
}

#[test]
fn a_version_replaces_the_program_of_an_own_role_and_not_of_a_built_in_one() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("system.toml");
    let versions = "versions = { install = ['true'], program = '{directory}/my-service' }";
    for (name, other_version, expected) in [
        ("api", "upgrade-to = '/opt/my-service'", "my-service"),
        ("web", "upgrade-to = '/opt/my-service'", "my-service"),
        ("web", versions, "my-service"),
        ("web", "", "labrys-store"),
    ] {
        let roles =
            format!("roles.db.system = 'labrys-store'\nroles.{name}.start = ['my-service']");
        std::fs::write(&path, format!("{other_version}\n{roles}")).unwrap();
        let system = crate::load::find(path.to_str().unwrap()).unwrap();
        assert_eq!(system.description.program(), expected, "{name}: {other_version}");
    }
}

#[test]
fn the_advice_for_a_missing_program_is_that_of_its_role() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("system.toml");
    for (lines, expected) in [
        ("", "add its directory to `program-directories` in the description"),
        ("install = 'make'", "Install it: make"),
        ("install = 'make'\nroles.a.install = 'make a'", "Install it: make a"),
        ("install = 'make'\npython-packages = ['./a']", "labrys system install PATH"),
    ] {
        let roles = "roles.a.start = ['no-such-program']\nroles.db.system = 'redis'";
        std::fs::write(&path, format!("{roles}\n{lines}")).unwrap();
        let name = path.to_str().unwrap();
        let system = crate::load::find(name).unwrap();
        let problem = crate::system::find_programs(&system).unwrap_err().to_string();
        assert!(problem.ends_with(&expected.replace("PATH", name)), "{problem}");
        assert_eq!(problem.starts_with("`roles.a`"), !lines.contains("python"), "{problem}");
    }
}
