//! Helpers for reading histories and formatting the result.

use labrys_history::{Completion, Format, ReadError, ReadOptions, ReadReport, read_bytes};

/// Reads `text` as a file named `h`, with format detection.
pub fn read(text: &str) -> ReadReport {
    read_bytes(text.as_bytes(), "h", &ReadOptions::default())
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

pub fn error_of(text: &str) -> String {
    read_bytes(text.as_bytes(), "h", &ReadOptions::default()).expect_err(text).to_string()
}

pub fn read_as(text: &str, format: Format) -> Result<ReadReport, ReadError> {
    read_bytes(
        text.as_bytes(),
        "h",
        &ReadOptions { format: Some(format), ..ReadOptions::default() },
    )
}

/// Returns the warnings with their positions.
pub fn warnings(report: &ReadReport) -> Vec<String> {
    report.warnings.iter().map(ToString::to_string).collect()
}

/// Formats each operation as `process f key value -> completion`.
pub fn formatted_operations(report: &ReadReport) -> Vec<String> {
    let format_operation = |operation: &labrys_history::Operation| {
        let key = operation.key().map_or("-".to_owned(), ToString::to_string);
        let completion = match operation.completion() {
            Completion::Ok { value, .. } => value.to_string(),
            other => other.kind().to_string(),
        };
        format!(
            "{} {} {key} {} -> {completion}",
            operation.process(),
            operation.f(),
            operation.value()
        )
    };
    report.history.operations().iter().map(format_operation).collect()
}

/// Formats each event as `process kind f value`.
pub fn formatted_events(report: &ReadReport) -> Vec<String> {
    let events = report.history.events().iter();
    events
        .map(|event| format!("{} {} {} {}", event.process, event.kind, event.f, event.value))
        .collect()
}

/// Returns the configuration of a property test: `full` cases if `LABRYS_READER_CASES` asks for a
/// long run, and otherwise a tenth of that.
#[allow(clippy::disallowed_methods, reason = "affects only how long the test runs")]
pub fn up_to_cases(full: u32) -> proptest::test_runner::Config {
    let is_long_run = std::env::var_os("LABRYS_READER_CASES").is_some();
    proptest::test_runner::Config::with_cases(if is_long_run { full } else { full / 10 })
}

/// Returns a sample first line of a file in `format`.
pub fn example(format: Format) -> &'static str {
    match format {
        Format::JsonLines => {
            r#"{"index":0,"time_ns":0,"process":0,"kind":"invoke","f":"write","value":1}"#
        }
        Format::Edn => "{:process 0, :type :invoke, :f :write, :value 1}",
        Format::Json => r#"{"process":0,"type":"invoke","f":"write","value":1}"#,
        Format::Csv => "process,type,f,value",
        Format::JepsenLog => "0 :invoke :write 1",
        Format::Porcupine => {
            r#"{"ClientId":0,"Input":{"f":"read"},"Call":1,"Output":{"value":3},"Return":2}"#
        }
        Format::Awdit => "w 0 1",
        Format::Plume => "w(0,1,0,0)",
    }
}
