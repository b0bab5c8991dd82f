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
