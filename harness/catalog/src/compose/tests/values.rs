//! The expected values are those that `docker compose config` 5.5 prints for the same files.

use super::*;
use crate::description::{Question, Variables};

/// Returns the environment and the command of each node, as it gets them.
fn nodes(description: &Description) -> Vec<(BTreeMap<String, String>, Vec<String>)> {
    let members = description.members(0);
    let of_group = members.chunk_by(|a, b| a.group == b.group).flat_map(|all| (0..).zip(all));
    let node = |(position, member): (usize, &crate::description::Member)| {
        let role = &member.description;
        let mut variables = Variables::default();
        Variables::names_of(role).iter().for_each(|name| variables.set(name, "ours"));
        variables.set("member", (position + 1).to_string());
        for (name, values) in &role.member_variables {
            variables.set(name, variables.fill(&values[position]));
        }
        let fill = |(name, value): (&String, &String)| (name.clone(), variables.fill(value));
        let command = role.container.command.as_ref().unwrap_or(&role.start);
        (role.environment.iter().map(fill).collect(), variables.fill_line(command))
    };
    of_group.map(node).collect()
}

/// Returns the value of `X` in the only service, which has these `settings`.
fn value_of_x(settings: &str, env_file: &str) -> Result<String, String> {
    let compose = format!("services:\n  a:\n    image: a\n    {settings}");
    let files = [("compose.yaml", &compose[..]), ("a.env", env_file), (".env", "A=1\nEMPTY=")];
    let description = import(&files, &[])?.load(&[("SHELL_ONLY", "{port}")])?;
    Ok(nodes(&description)[0].0.get("X").map_or("unset".to_owned(), String::clone))
}

#[test]
fn a_variable_in_the_compose_file_gets_the_value_that_compose_prints() {
    for (written, expected) in [
        ("'$A ${A}x $$A $${A} 5$ $1 é$é'", "1 1x $A ${A} 5$ $1 é$é"),
        ("'${B:-${A}0} ${EMPTY:-x} ${EMPTY-x}.'", "10 x ."),
        ("'${A:+yes}${B:+no}${EMPTY+set}${EMPTY:+no}${A:?x}'", "yesset1"),
        (r#"'${B:-{"a":1}}'"#, r#"{"a":1}"#),
        ("'{port} {{data}} {system} {prot}'", "{port} {{data}} {system} {prot}"),
        ("'{${B:-port}} $SHELL_ONLY'", "{port} {port}"),
        ("'${A:+{{b}}c} ${B:-{}}'", "{{b}c} {}"),
        ("", "unset"),
        ("1.10", "1.1"),
        ("022", "18"),
        ("'022'", "022"),
        ("089", "89"),
        ("1_000", "1000"),
        ("0x1F", "31"),
        ("100000000.0", "1e+08"),
        ("True", "true"),
        ("yes", "yes"),
        ("2001-01-02", "2001-01-02 00:00:00 +0000 UTC"),
        ("|\n        a\n        b", "a\nb"),
    ] {
        let found = value_of_x(&format!("environment:\n      X: {written}"), "");
        assert_eq!(found.as_deref(), Ok(expected), "{written}");
    }
    for written in ["${", "${}", "${A B}", "${1}", "${A:1}", "${B?}", "${EMPTY:?}"] {
        assert!(value_of_x(&format!("environment: ['X={written}']"), "").is_err(), "{written}");
    }
}

#[test]
fn a_variable_in_an_env_file_gets_the_value_that_compose_prints() {
    for (content, expected) in [
        ("X=two words # comment", "two words"),
        ("\u{feff}export X = a#b\r\n", "a#b"),
        ("# X=1\nX: yaml", "yaml"),
        ("H=db\nX=tcp://${H}:$A/${NO:-d}", "tcp://db:1/d"),
        ("A=2\nX=$A$OWN", "1own"),
        (r#"X="{\"a\": $A}\n\$A \q \0101" # c"#, "{\"a\": 1}\n$A \\q A"),
        (r"X='$A\n\'b'", r"$A\n'b"),
        ("X=\"two\nlines\"", "two\nlines"),
        ("X\n", "unset"),
    ] {
        let found = value_of_x("env_file: a.env\n    environment: [OWN=own]", content);
        assert_eq!(found.as_deref(), Ok(expected), "{content}");
    }
    let raw = "env_file: [{ path: a.env, format: raw }, { path: none, required: false }]";
    assert_eq!(value_of_x(raw, "X=\"$A\" # b").as_deref(), Ok("\"$A\" # b"));
    let overridden = value_of_x("env_file: a.env\n    environment: [X]", "X=1");
    assert_eq!(overridden.as_deref(), Ok("unset"));
    for content in ["X=\"hunter2", "hunter 2=1", "\n\nX=${hunter2"] {
        let problem = value_of_x("env_file: a.env", content).expect_err(content);
        assert!(problem.contains("a.env: line ") && !problem.contains("hunter"), "{problem}");
    }
    assert!(value_of_x("env_file: none", "").expect_err("missing").contains("none: it is missing"));
}

#[test]
fn a_command_is_split_as_compose_does() {
    for (line, expected) in [
        (r#"a #b "c\nd" '\q' "\q" """#, Some(vec!["a", "#b", "c\nd", "\\q", "q", ""])),
        ("a $(b \"c d\") `e f`", Some(vec!["a", "$(b \"c d\")", "`e f`"])),
        ("a b && c", Some(vec!["a", "b"])),
        ("a 2>b", Some(vec!["a"])),
        ("a (b)", None),
        ("a\\", None),
    ] {
        let words = words::split(line);
        let words = words.as_ref().map(|words| words.iter().map(String::as_str).collect());
        assert_eq!(words, expected, "{line}");
    }
}

#[test]
fn the_description_has_no_value_and_each_run_takes_the_current_one() {
    let compose = r#"
name: ${V}
x-db: &db
  image: db:${V}
  entrypoint: [run, "${V}"]
  user: ${V}
  working_dir: /${V}
  hostname: ${V}
  networks: { default: }
  ports: ["${PORT}:${PORT}"]
  healthcheck: { test: [CMD, ping, $V] }
  volumes: ["./${V}:/shared", "./${V}.conf:/conf:ro"]
  environment: { OWN: "$V", V: }
services:
  db1: { <<: *db, command: "--id=$$1 $WORDS", env_file: 1.env }
  db2: { <<: *db, command: "--id=$$2 $WORDS", env_file: 2.env }
"#;
    let files = [
        ("compose.yaml", compose),
        (".env", "PORT=4711\nWORDS=hunter2 x"),
        ("1.env", "KEY=hunter3"),
        ("2.env", "KEY={data}"),
        ("hunter1.conf", "x"),
        ("new.conf", "x"),
    ];
    let imported = import(&files, &[("V", "hunter1")]).expect("translated");
    let text = &imported.translation.description;
    assert!(!text.contains("hunter") && !text.contains("4711"), "{text}");

    let now = [("V", "new"), ("PORT", "80"), ("WORDS", "a '{port} b' c")];
    let description = imported.load(&now).expect("valid");
    for ((environment, command), (id, key)) in
        nodes(&description).into_iter().zip([("--id=$1", "hunter3"), ("--id=$2", "{data}")])
    {
        assert_eq!(command, [id, "a", "{port} b", "c"]);
        assert_eq!(environment.into_values().collect::<Vec<_>>(), [key, "new", "new"]);
    }
    let role = description.of_role(&description.roles["db"]);
    assert_eq!((role.image.as_deref(), role.port), (Some("db:new"), 80));
    assert_eq!(role.host_names, ["new", "db{member}"]);
    assert_eq!(role.ready.as_ref().and_then(Question::command).expect("one")[1..], ["ping", "new"]);
    let container = role.container;
    assert_eq!(container.entrypoint.expect("set"), ["run", "new"]);
    assert_eq!([container.user, container.working_directory].map(Option::unwrap), ["new", "/new"]);
    assert_eq!(container.mounts["/conf"], "../new.conf");
    assert_eq!(container.shared["/shared"], "shared");
}

#[test]
fn included_and_extended_services_keep_their_own_directories_and_variables() {
    let compose = "
include: [{ path: [sub/one.yaml, sub/two.yaml] }]
services:
  own:
    extends: { file: base/base.yaml, service: base }
    command: [own]
    environment: { B: own, C: !reset }";
    let base = "services: { base: { image: a, command: [a, b], env_file: e, environment: [B=b, \
                C=c, D=$V] } }";
    let files = [
        ("compose.yaml", compose),
        (".env", "V=top"),
        ("base/base.yaml", base),
        ("base/e", "A=base"),
        ("sub/one.yaml", "services: { sub: { image: a, environment: [LOST=1], env_file: e } }"),
        ("sub/two.yaml", "services: { sub: { environment: !override [A=$V$W] } }"),
        ("sub/.env", "V=sub\nW=-$V"),
        ("sub/e", "B=sub"),
    ];
    let description = import(&files, &[]).expect("translated").load(&[]).expect("valid");
    let shown = nodes(&description).into_iter().map(|node| format!("{node:?}"));
    let expected = [
        r#"({"A": "base", "B": "own", "D": "top"}, ["own"])"#,
        r#"({"A": "top-top", "B": "sub"}, [])"#,
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
}
