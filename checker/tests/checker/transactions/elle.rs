//! Compares our verdicts with those of Elle's unit tests and of elle-cli, on their histories.
//!
//! A unit test's file starts with comments that hold its options and results:
//! `;; opts {:consistency-models [:serializable]}`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use labrys_checker::Isolation;
use labrys_checker::ModelId;
use labrys_checker::initial::Initial;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::{Assumption, DataModel};
use labrys_checker::verdict::{CheckVerdict, Evidence, UnknownKind, Validity};
use labrys_history::{Details, EventKind, History, ReadOptions, Value, read_history, read_value};

use super::{anomalies, check_operations, level, names};

/// Files on which we deliberately disagree, with the reason.
const DISAGREEMENTS: [(&str, &str); 3] = [
    ("rw-register/checker-test-01.edn", STALE),
    ("elle-cli/elle/rw-register.edn", STALE),
    ("elle-cli/elle/rw-register.json", STALE),
];

const STALE: &str =
    "an unwritten initial value is read after a write: a stale read, which Elle does not report";

/// A manifest row for a transactional history.
struct Row {
    file: PathBuf,
    data: DataModel,
    /// Whether the expected verdict is for plain serializability.
    is_serializable: bool,
    verdict: String,
}

#[expect(clippy::disallowed_methods, reason = "the test reads files so that the checker need not")]
fn text(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// Returns the rows, except [`DISAGREEMENTS`].
fn rows() -> Vec<Row> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/histories");
    let manifest = text(&directory.join("MANIFEST.tsv")).expect("the corpus has a manifest");
    let row = |line: &str| {
        let columns: Vec<&str> = line.split('\t').collect();
        let [file, format, model, _, against, verdict, ..] = columns[..] else {
            panic!("a short row: {line}")
        };
        if format == "awdit-text" {
            return None;
        }
        let data = ModelId::named(model.split(' ').next()?).and_then(ModelId::data_model)?;
        if DISAGREEMENTS.iter().any(|(other, _)| file.ends_with(other)) {
            return None;
        }
        let is_serializable = against == "serializable" || model.ends_with("(serializable)");
        Some(Row { file: directory.join(file), data, is_serializable, verdict: verdict.to_owned() })
    };
    let rows: Vec<Row> = manifest.lines().skip(1).filter_map(row).collect();
    assert!(rows.len() > 45, "the manifest has {} rows about transactions", rows.len());
    rows
}

fn read(row: &Row) -> History {
    read_history(&row.file, &ReadOptions::default())
        .unwrap_or_else(|error| panic!("{error}"))
        .history
}

fn isolation(data: DataModel, level: Level) -> Isolation {
    Isolation { level, initial: Initial::Unknown, ..Isolation::of(data) }
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_has_its_transactional_verdicts() {
    for row in rows().iter().filter(|row| !row.file.to_string_lossy().contains("/unit/")) {
        let required = if row.is_serializable { level("serializable") } else { Level::default() };
        let verdict = check_operations(&read(row), isolation(row.data, required));
        let expected = if row.verdict == "valid" { Validity::Valid } else { Validity::Invalid };
        assert_eq!(verdict.validity, expected, "{}: {}", row.file.display(), verdict.reason);
    }
}

/// Levels that Elle lacks: it has only their variants without session order.
const SESSIONS: [&str; 3] =
    ["strong-session-read-atomic", "strong-session-causal", "strong-session-prefix"];

/// The options and the results of a unit test.
struct UnitTest {
    /// The requested levels.
    levels: Vec<Level>,
    /// The anomalies requested by name.
    wanted: BTreeSet<String>,
    assumption: Assumption,
    /// The database's sequence number for each transaction, by position.
    transaction_order: Vec<(Value, Value)>,
    valid: Value,
    found: BTreeSet<String>,
    not: BTreeSet<String>,
    also_not: BTreeSet<String>,
}

fn keywords(value: Option<&Value>) -> BTreeSet<String> {
    let values = value.and_then(Value::as_sequence).unwrap_or_default().iter();
    values.map(|value| value.as_text().expect("a keyword").to_owned()).collect()
}

/// Returns our canonical names for the levels.
fn levels(value: Option<&Value>) -> BTreeSet<String> {
    keywords(value).iter().map(|name| level(name).name().to_owned()).collect()
}

impl UnitTest {
    fn of(text: &str) -> UnitTest {
        let header = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(&format!(";; {name} ")));
            read_value(line.unwrap_or_else(|| panic!("no header {name}"))).expect("EDN")
        };
        let options = header("opts");
        let is_set = |name: &str| options.get(name) == Some(&Value::Bool(true));
        let mut found = keywords(Some(&header("anomaly-types")));
        // This means that nothing was checked; it is not an anomaly.
        found.remove("empty-transaction-graph");
        UnitTest {
            levels: match options.get("consistency-models") {
                None => vec![Level::default()],
                models => keywords(models).iter().map(|name| level(name)).collect(),
            },
            wanted: keywords(options.get("anomalies")),
            assumption: match (is_set("linearizable-keys?"), is_set("sequential-keys?")) {
                (true, _) => Assumption::LinearizableKeys,
                (_, true) => Assumption::SequentialKeys,
                _ => Assumption::Nothing,
            },
            transaction_order: match options.get("transaction-order") {
                Some(Value::Map(numbers)) => numbers.to_vec(),
                _ => Vec::new(),
            },
            valid: header("valid?"),
            found,
            not: levels(Some(&header("not"))),
            also_not: levels(Some(&header("also-not"))),
        }
    }

    /// Adds the transactions' sequence numbers to their completions, where Labrys expects them.
    fn numbered(&self, history: History) -> History {
        let order_by = history.order_by();
        let mut events = history.into_events();
        for (position, event) in
            (0..).zip(events.iter_mut().filter(|event| event.kind == EventKind::Ok))
        {
            if let Some((_, number)) =
                self.transaction_order.iter().find(|(of, _)| *of == Value::Int(position))
            {
                event.details =
                    Details::new(None, vec![("transaction-order".into(), number.clone())]);
            }
        }
        History::from_validated(events).ordered_by(order_by)
    }

    /// Returns the serializable level with exactly the session and real-time orders that the test
    /// requests.
    fn level_to_check(&self) -> Level {
        let asks_for = |order: &str| {
            self.levels.iter().any(|required| required.included().contains(level(order)))
        };
        level(
            match (asks_for("strong-read-uncommitted"), asks_for("strong-session-read-uncommitted"))
            {
                (true, _) => "strict-serializable",
                (_, true) => "strong-session-serializable",
                _ => "serializable",
            },
        )
    }

    /// Returns those of the verdict's anomalies that the unit test asks about, either by name or
    /// through a level that they violate.
    fn requested(&self, verdict: &CheckVerdict) -> BTreeSet<String> {
        // Elle omits a cycle that violates no further level. We add one if it is the shortest.
        let is_added = match verdict.evidence.as_slice() {
            [Evidence::Anomaly(first), Evidence::Anomaly(second), ..] => {
                (1..second.dependencies.len()).contains(&first.dependencies.len())
                    && !self.found.contains(first.name.name())
            }
            _ => false,
        };
        let mut requested = BTreeSet::new();
        for evidence in &verdict.evidence[usize::from(is_added)..] {
            let Evidence::Anomaly(anomaly) = evidence else { panic!("{evidence:?}") };
            let violates = |required: &Level| {
                anomaly.violates.iter().any(|name| required.included().contains(level(name)))
            };
            if self.levels.iter().any(violates)
                || self.wanted.iter().any(|wanted| is_a(anomaly.name.name(), wanted))
            {
                requested.insert(anomaly.name.to_string());
            }
        }
        requested
    }
}

/// Returns whether the anomaly `name` is a special case of `wanted`.
fn is_a(name: &str, wanted: &str) -> bool {
    match wanted {
        "G1" => ["G0", "G1a", "G1b", "G1c", "dirty-update", "future-read", "incompatible-order"]
            .contains(&name),
        "G-single" => name == "G-single-item",
        "G2" => ["G-single-item", "G-nonadjacent-item", "G2-item", "lost-update"].contains(&name),
        _ => name == wanted,
    }
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_has_the_anomalies_and_levels_of_elles_unit_tests() {
    let mut tests = 0;
    for row in rows().iter().filter(|row| row.file.to_string_lossy().contains("/unit/")) {
        let name = row.file.display().to_string();
        let test = UnitTest::of(&text(&row.file).expect("a file of the manifest"));
        let history = test.numbered(read(row));
        let checked = |level| {
            check_operations(
                &history,
                Isolation { assumption: test.assumption, ..isolation(row.data, level) },
            )
        };
        let verdict = checked(test.level_to_check());
        assert_eq!(test.requested(&verdict), test.found, "{name}: {:?}", anomalies(&verdict));
        if test.valid != Value::Bool(true) {
            assert_eq!(names(&verdict, "not"), test.not, "{name}");
            // Elle does not have these levels.
            let mut also_not = names(&verdict, "also-not");
            also_not.retain(|level| !SESSIONS.contains(&level.as_str()));
            assert_eq!(also_not, test.also_not, "{name}");
        }
        match &test.valid {
            // The dependency graph is empty, so the verdict is unknown at any level.
            Value::Keyword(_) => {
                assert_eq!(
                    checked(level("read-uncommitted")).validity,
                    Validity::Unknown(UnknownKind::NothingTested),
                    "{name}"
                );
            }
            valid => {
                let expected =
                    if *valid == Value::Bool(true) { Validity::Valid } else { Validity::Invalid };
                if let [required] = test.levels[..] {
                    assert_eq!(checked(required).validity, expected, "{name}");
                }
            }
        }
        tests += 1;
    }
    assert!(tests == 0 || tests > 40, "{tests} unit tests");
}
