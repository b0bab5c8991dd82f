//! What users' programs do to a history besides choosing a format: they name things their own way,
//! and spread it over files.

use std::collections::BTreeMap;
use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::data::Data;
use crate::history::{History, Outcome};
use crate::writers::{Record, Style, renamed};

/// A peculiarity of the records. Labrys must ask about it, and propose the option that deals with
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quirk {
    OwnFieldNames,
    /// A field that has no bearing on the verdict.
    TraceIds,
    /// A timeout has a status that Labrys does not know.
    OwnStatus,
    /// A duration without a unit in place of the end.
    Durations,
    /// `fetch` in place of `read`.
    OwnFunction,
    /// Results that are integers are written as strings.
    NumbersAsText,
    /// The clients' logs are concatenated.
    LinesByClient,
}

impl Quirk {
    pub const ALL: &[Quirk] = &[
        Quirk::OwnFieldNames,
        Quirk::TraceIds,
        Quirk::OwnStatus,
        Quirk::Durations,
        Quirk::OwnFunction,
        Quirk::NumbersAsText,
        Quirk::LinesByClient,
    ];

    /// Returns the options that deal with the quirk.
    pub fn remedies(self) -> &'static [[&'static str; 2]] {
        match self {
            Quirk::OwnFieldNames => &[
                ["--field", "pid=process"],
                ["--field", "cmd=f"],
                ["--field", "k=key"],
                ["--field", "output=result"],
                ["--field", "t1=end"],
            ],
            Quirk::TraceIds => &[["--ignore-field", "trace_id"]],
            Quirk::OwnStatus => &[["--outcome", "reset=info"]],
            Quirk::Durations => &[["--field", "duration=duration_ns"]],
            Quirk::OwnFunction => &[["--function", "fetch=read"]],
            Quirk::NumbersAsText => &[["--compare", "loose"]],
            Quirk::LinesByClient => &[["--order-by", "time"]],
        }
    }

    pub fn suits(self, style: Style, history: &History) -> bool {
        let operations = || history.operations.iter();
        let has_events = matches!(style, Style::JsonEvents | Style::CsvEvents);
        match self {
            Quirk::OwnFieldNames | Quirk::TraceIds => style.has_intervals() || has_events,
            Quirk::OwnStatus => {
                style.has_intervals()
                    && operations().any(|operation| operation.outcome == Outcome::Unknown)
            }
            Quirk::Durations => style.has_intervals(),
            Quirk::OwnFunction => {
                has_events && operations().any(|operation| operation.call.f == "read")
            }
            // The file must spell some number in both ways.
            Quirk::NumbersAsText => {
                let is_written = |number: &Data| {
                    operations().any(|operation| operation.call.argument == *number)
                };
                matches!(style, Style::JsonOperations | Style::JsonLinesOperations)
                    && operations()
                        .filter_map(|operation| operation.outcome.result())
                        .any(|result| matches!(result, Data::Int(_)) && is_written(result))
            }
            Quirk::LinesByClient => has_events || style == Style::EdnWithKeys,
        }
    }

    pub fn apply(self, mut records: Vec<Record>) -> Vec<Record> {
        let mut replace = |name: &str, replacement: &dyn Fn(&Record, &Data) -> Option<Data>| {
            for record in &mut records {
                if let Some(new) = record.get(name).and_then(|old| replacement(record, old)) {
                    record.fields.iter_mut().find(|(other, _)| *other == name).unwrap().1 = new;
                }
            }
        };
        match self {
            Quirk::OwnFieldNames => {
                let names = [
                    ("client", "pid"),
                    ("op", "cmd"),
                    ("f", "cmd"),
                    ("key", "k"),
                    ("result", "output"),
                    ("end", "t1"),
                ];
                return renamed(records, &names);
            }
            Quirk::TraceIds => records
                .iter_mut()
                .for_each(|record| record.fields.push(("trace_id", Data::text("f00d")))),
            Quirk::OwnStatus => replace("status", &|_, old| {
                (*old == Data::Name("timeout")).then_some(Data::Name("reset"))
            }),
            Quirk::Durations => {
                replace("end", &|record, end| {
                    (!end.is_nil())
                        .then(|| Data::Int(end.int() - record.get("start").unwrap().int()))
                });
                return renamed(records, &[("start", "start_ns"), ("end", "duration")]);
            }
            Quirk::OwnFunction => {
                replace("f", &|_, old| (*old == Data::Name("read")).then_some(Data::Name("fetch")))
            }
            Quirk::NumbersAsText => replace("result", &|_, old| {
                matches!(old, Data::Int(_)).then(|| Data::Text(old.plain()))
            }),
            Quirk::LinesByClient => records.sort_by_key(|record| record.process),
        }
        records
    }
}

/// How a history is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    File,
    Compressed,
    /// A directory with one file for each client.
    ByClient,
    /// A log that was rotated once.
    Rotated,
    /// The directory of a Jepsen run.
    JepsenRun,
    /// The directory of a Maelstrom run.
    MaelstromRun,
    /// Jepsen's `store/`, with two runs that were compressed afterwards.
    Store,
}

/// Paths with their contents.
pub type Files = BTreeMap<String, Vec<u8>>;

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

impl Layout {
    pub const ALL: &[Layout] = &[
        Layout::File,
        Layout::Compressed,
        Layout::ByClient,
        Layout::Rotated,
        Layout::JepsenRun,
        Layout::MaelstromRun,
        Layout::Store,
    ];

    pub fn suits(self, style: Style) -> bool {
        match self {
            Layout::File | Layout::Compressed => true,
            Layout::ByClient => style.has_times(),
            Layout::Rotated => !style.is_by_session() && style != Style::PorcupineEvents,
            Layout::JepsenRun | Layout::MaelstromRun | Layout::Store => style == Style::Edn,
        }
    }

    /// Returns whether the files are parts of one history.
    pub fn has_parts(self) -> bool {
        matches!(self, Layout::ByClient | Layout::Rotated)
    }

    /// Returns the files, and the paths that the user names.
    pub fn files(self, style: Style, records: &[Record]) -> (Files, Vec<String>) {
        let text = style.text(records);
        let extension = style.extension();
        let part = |name: String, records: &[Record]| {
            (format!("{name}.{extension}"), style.text(records).into_bytes())
        };
        // Every run directory has the history in a second format, and the verdict of Jepsen's own
        // checker.
        let run = |directory: &str, others: Vec<(&str, Vec<u8>)>| -> Files {
            let common = [
                ("history.txt", Style::HistoryTxt.text(records).into()),
                ("results.edn", "{:valid? true}\n".into()),
            ];
            common
                .into_iter()
                .chain(others)
                .map(|(name, content)| (format!("{directory}/{name}"), content))
                .collect()
        };
        let log = "2026-01-05 10:00:00 listening on port 2379\n";
        let files: Files = match self {
            Layout::File => [part("my history".to_owned(), records)].into(),
            Layout::Compressed => [(format!("history.{extension}.gz"), gzip(&text))].into(),
            Layout::ByClient => {
                let mut records = records.to_vec();
                records.sort_by_key(|record| record.process);
                let clients = records.chunk_by(|a, b| a.process == b.process);
                clients
                    .map(|records| part(format!("logs/client-{}", records[0].process), records))
                    .collect()
            }
            Layout::Rotated => {
                let (first, second) = records.split_at(records.len() / 2);
                [part("log-1".to_owned(), first), part("log-2".to_owned(), second)].into()
            }
            Layout::JepsenRun => run(
                "run",
                vec![
                    ("history.edn", text.into()),
                    ("jepsen.log", Style::JepsenLog.text(records).into()),
                    ("test.jepsen", b"JEPSEN\0\0\0\x01".into()),
                    ("latency-raw.png", b"\x89PNG\r\n".into()),
                    ("n1/db.log", log.into()),
                ],
            ),
            Layout::MaelstromRun => run(
                "run",
                vec![
                    ("history.edn", text.into()),
                    ("net-journal/0.fressian", b"\xef\xde\x03net".into()),
                    ("node-logs/n0.log", log.into()),
                ],
            ),
            Layout::Store => {
                let others = || vec![("history.edn.gz", gzip(&text)), ("n1/stdout.gz", gzip(log))];
                ["store/db/20260105T100000", "store/db/20260105T110000"]
                    .into_iter()
                    .flat_map(|name| run(name, others()))
                    .collect()
            }
        };
        let mut paths: Vec<String> =
            files.keys().map(|path| path.split('/').next().unwrap().to_owned()).collect();
        paths.dedup();
        (files, paths)
    }
}
