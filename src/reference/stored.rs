//! Fails if a stored format has changed without a new version and a sample of it.

use std::path::Path;

use labrys_campaign::gate::Results;
use labrys_checker::CheckSpec;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::Verdict;
use labrys_config::TestOptions;
use labrys_faults::types::InjectedFault;
use labrys_import::{FollowUp, Writer};
use labrys_reports::Arrivals;
use labrys_reports::cause::Cause;
use labrys_reports::ci::Suite;
use labrys_reports::runs::RunSummary;
use labrys_reports::story::Story;
use labrys_run::runner::Recording;
use labrys_stored::Format;
use schemars::schema_for;
use serde_json::Value;

/// The files of a run directory that have no version of their own.
type RunFiles = (Writer, TestOptions, CheckSpec, InjectedFault, Recording, Reported, FollowUp);
type Reported = (Story, Cause, Suite, RunSummary, Arrivals);

/// Keywords of JSON Schema that only explain.
const REMARKS: [&str; 5] = ["$defs", "$schema", "description", "examples", "title"];

/// Writes `schema` without its remarks and the names of Rust's types. A definition stands where it
/// is first used, and later as its position in `seen`.
fn write_shape<'a>(schema: &'a Value, root: &'a Value, seen: &mut Vec<&'a str>, out: &mut String) {
    let Value::Object(keywords) = schema else {
        match schema.as_array() {
            Some(schemas) => schemas.iter().for_each(|inner| write_shape(inner, root, seen, out)),
            None => *out += &format!("{schema},"),
        }
        return;
    };
    out.push('{');
    for (keyword, value) in keywords.iter().filter(|(name, _)| !REMARKS.contains(&name.as_str())) {
        *out += keyword;
        match (keyword.as_str(), value) {
            ("$ref", Value::String(name)) => match seen.iter().position(|other| other == name) {
                Some(position) => *out += &position.to_string(),
                None => {
                    seen.push(name);
                    write_shape(root.pointer(&name[1..]).unwrap(), root, seen, out);
                }
            },
            // A field may be called `description` too.
            ("properties", Value::Object(fields)) => {
                for (name, field) in fields {
                    *out += name;
                    write_shape(field, root, seen, out);
                }
            }
            _ => write_shape(value, root, seen, out),
        }
    }
    out.push('}');
}

#[test]
fn each_stored_format_has_the_shape_of_its_version_and_a_sample() {
    assert_eq!(Verdict::SCHEMA, Format::Verdict.version());
    let event: Value =
        serde_json::from_str(include_str!("../../docs/schemas/history.schema.json")).unwrap();
    let formats = [
        ("history", labrys_history::VERSION, vec![event, schema_for!(Observation).into()]),
        ("run", Format::Run.version(), vec![schema_for!(RunFiles).into()]),
        ("verdict", Format::Verdict.version(), vec![schema_for!(Verdict).into()]),
        ("gate", Format::Gate.version(), vec![schema_for!(Results).into()]),
        ("progress", Format::Progress.version(), vec![labrys_campaign::progress_schema().into()]),
        ("journal", Format::Journal.version(), vec![labrys_nemesis::journal_schema().into()]),
        (
            "trials",
            Format::Attempts.version(),
            vec![labrys_campaign::shrink::journal_schema().into()],
        ),
    ];
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored");
    let frozen = std::fs::read_to_string(stored.join("shapes.txt")).unwrap();
    let mut missing = Vec::new();
    for (name, version, schemas) in formats {
        let mut shape = String::new();
        for schema in &schemas {
            write_shape(schema, schema, &mut Vec::new(), &mut shape);
        }
        let line = format!("{name} {version} {:08x} ", crc32c::crc32c(shape.as_bytes()));
        let first = frozen.lines().find(|other| other.starts_with(&format!("{name} {version} ")));
        let sample = first.and_then(|first| first.strip_prefix(&line));
        if !sample.is_some_and(|sample| stored.join(sample).join("project.tar.gz").is_file()) {
            missing.push(line + "SAMPLE");
        }
    }
    assert!(
        missing.is_empty(),
        "these formats have changed. See \"Change a stored format\" in CONTRIBUTING.md: \
         {missing:#?}"
    );
}
