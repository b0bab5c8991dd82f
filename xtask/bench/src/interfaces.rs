//! The second table of `cargo xtask bench files`: one history of a register, through each
//! interface that users call.

use labrys_checker::verdict::Validity;
use labrys_sanitize::shell;
use labrys_seed::Seed;
use serde::Serialize;
use serde_json::json;

use crate::files::{self, MEMORY_LIMIT_BYTES, TIME_LIMIT};
use crate::measure::WRONG_VERDICT;
use crate::own::{Cell, Kind, MODELS, Row, Session};
use crate::{Report, table};

const PYTHON_LIBRARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/python");

/// The time of one interface on one history.
#[derive(Serialize)]
struct Measurement {
    interface: &'static str,
    row: Row,
    cell: Cell,
    is_wrong: bool,
}

impl Measurement {
    fn text(&self) -> String {
        match &self.cell {
            _ if self.is_wrong => WRONG_VERDICT.to_owned(),
            Cell::Decided { cpu_seconds, .. } => format!("{cpu_seconds:.3}"),
            Cell::OverLimit => format!("over {}", TIME_LIMIT.as_secs()),
            Cell::Missing(reason) => reason.clone(),
        }
    }
}

/// Measures a valid and an invalid history of each length.
pub(crate) fn run(lengths: &[usize], seed: Seed) -> anyhow::Result<Report> {
    let session = Session::new(seed, TIME_LIMIT, MEMORY_LIMIT_BYTES)?;
    let mut heading = "interface, in CPU seconds".to_owned();
    let mut columns = Vec::new();
    for &operations in lengths {
        for (is_valid, verdict) in [(true, "valid"), (false, "invalid")] {
            eprintln!("each interface: {operations} operations, {verdict}");
            heading += &format!(" | {operations}, {verdict}");
            columns.push(measure(&session, Row::plain(Kind::Register, operations, is_valid))?);
        }
    }
    let line = |(position, first): (usize, &Measurement)| {
        let cells: Vec<String> = columns.iter().map(|column| column[position].text()).collect();
        format!("{} | {}", first.interface, cells.join(" | "))
    };
    let rows: Vec<String> = columns.first().into_iter().flatten().enumerate().map(line).collect();
    Ok(Report {
        table: table::markdown(&heading, &rows),
        is_wrong: columns.iter().flatten().any(|measurement| measurement.is_wrong),
        results: json!(columns),
    })
}

fn measure(session: &Session, row: Row) -> anyhow::Result<Vec<Measurement>> {
    let models = session.measure(row)?;
    let parser =
        Cell::Decided { validity: Validity::Valid, cpu_seconds: files::parse(&session.file())? };
    session.run("gzip -1 --force --keep history.jsonl")?;
    let check = |input: &str| format!("labrys check {input} --initial 0");
    let checks = [
        ("`labrys check`", models.built_in),
        ("with `--json`", session.run(&check("history.jsonl --json"))?),
        ("with `--report`", session.run(&check("history.jsonl --report report"))?),
        ("from a pipe", session.run(&format!("cat history.jsonl | {}", check("-")))?),
        ("from gzip", session.run(&check("history.jsonl.gz"))?),
        ("own model in Python", models.python),
        ("own model in Go, without reading", models.go),
        ("own model in Rust, without reading", models.rust),
    ];
    let record = |way: &str| {
        let library = shell::path(PYTHON_LIBRARY);
        let script = shell::path(format!("{MODELS}/record.py"));
        session.run(&format!("PYTHONPATH={library} python3 -B {script} {way} {}", row.operations))
    };
    let without_verdict = [
        (
            "`labrys convert` to EDN",
            session.run("labrys convert history.jsonl history.edn --force")?,
        ),
        ("the bare parser", parser),
        ("Python's recorder", record("recorder")?),
        ("the same lines by `json.dumps`", record("json")?),
    ];
    let wrong = if row.is_valid { Validity::Invalid } else { Validity::Valid };
    let checks = checks.into_iter().map(|(interface, cell)| {
        let is_wrong = matches!(cell, Cell::Decided { validity, .. } if validity == wrong);
        Measurement { interface, row, cell, is_wrong }
    });
    let others = without_verdict.into_iter().map(|(interface, cell)| {
        let is_wrong = matches!(cell, Cell::Decided { validity: Validity::Invalid, .. });
        Measurement { interface, row, cell, is_wrong }
    });
    Ok(checks.chain(others).collect())
}
