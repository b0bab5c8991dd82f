//! Derives `docs/verdict.schema.json` from the types that are serialized.

use std::path::Path;

use labrys_checker::verdict::Verdict;
use schemars::generate::SchemaSettings;

use super::check::Row;
use super::run_output::RunSummary;

const DESCRIPTION: &str = "The file verdict.json of a run. `labrys test --json` prints a `RunSummary`, and \
    `labrys check --json` an array of `FileResult`. Events are identified by their index in the history. Fields may be added \
    within a schema version.";

fn schema() -> String {
    let mut generator = SchemaSettings::draft2020_12().for_serialize().into_generator();
    generator.subschema_for::<RunSummary>();
    generator.subschema_for::<Row>();
    let mut schema = generator.into_root_schema_for::<Verdict>();
    schema.insert("description".to_owned(), DESCRIPTION.into());
    format!("{:#}\n", schema.to_value())
}

#[test]
fn the_committed_schema_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/verdict.schema.json");
    if std::env::var_os("LABRYS_UPDATE_SCHEMA").is_some() {
        std::fs::write(&path, schema()).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == schema();
    assert!(is_current, "update it with: LABRYS_UPDATE_SCHEMA=1 cargo test -p labrys --bin labrys schema");
}
