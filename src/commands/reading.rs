//! How commands read a history: the options of `check` and `convert`, and the limit on memory of
//! those without `--memory-limit`.

use std::path::Path;

use anyhow::anyhow;
use labrys_checker::models_with_field;
use labrys_history::{
    FUNCTIONS, OrderBy, Outcome, ReadError, ReadOptions, ReadReport, TRANSACTION_ORDER,
    is_field_name, read_history,
};
use labrys_import::allocator::confine;
use labrys_import::memory::memory_budget_bytes;

use crate::exit::USAGE;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Reading the file")]
pub struct Reading {
    /// Read values as [key value] pairs, as in Jepsen's independent workloads, and check each key
    /// separately; with =false, a pair is just a value. If both fit, and the two verdicts disagree,
    /// the result is unknown [default: check both ways]
    #[arg(
        long,
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        hide_possible_values = true,
        hide_short_help = true
    )]
    independent: Option<bool>,
    /// Order events by their position in the file (record) or by their timestamps (time). If the
    /// two orders give different verdicts, the result is unknown [default: check both ways]
    #[arg(long, value_name = "record|time", value_parser = order, hide_short_help = true)]
    order_by: Option<OrderBy>,
    /// Read only this part of a file to which several recorders of a test run have written,
    /// counting from 1 [default: check each part]
    #[arg(long, value_name = "NUMBER", hide_short_help = true)]
    part: Option<u32>,
    /// Read the file's field NAME as a standard field or a model's, e.g. request.k=key or
    /// t0=start_ms; repeatable
    #[arg(long, value_name = "NAME=FIELD", value_parser = field, hide_short_help = true)]
    field: Vec<(String, String)>,
    /// Declare that a field does not affect the verdict: a name, or '*' for all that are not
    /// standard; repeatable
    #[arg(long, value_name = "NAME", value_parser = for_whole_file, hide_short_help = true)]
    ignore_field: Vec<String>,
    /// Read the file's function NAME as a function of the model, e.g. fetch=read; repeatable
    #[arg(long, value_name = "NAME=FUNCTION", value_parser = pair, hide_short_help = true)]
    function: Vec<(String, String)>,
    /// Read a type, status or error with exactly this TEXT as invoke, return, ok, fail (no effect),
    /// info (unknown effect), not-found or precondition-failed. '*' stands for all other statuses
    /// and errors; repeatable
    #[arg(
        long,
        value_name = "TEXT=OUTCOME",
        value_parser = outcome,
        hide_short_help = true,
        allow_hyphen_values = true
    )]
    outcome: Vec<(String, Outcome)>,
}

impl Reading {
    /// Adds these options to `options`, overriding existing values.
    pub fn apply(&self, options: &mut ReadOptions) {
        options.independent = self.independent.or(options.independent);
        options.order_by = self.order_by.or(options.order_by);
        options.part = self.part.or(options.part);
        options.fields.extend(self.field.iter().cloned());
        options.ignore_fields.extend(self.ignore_field.iter().cloned());
        options.functions.extend(self.function.iter().cloned());
        options.outcomes.extend(self.outcome.iter().cloned());
    }
}

/// Reads a history within half of the machine's memory. If its text fits but its events do not,
/// ends the process with a usage error.
pub fn read_within_memory(file: &Path, options: ReadOptions) -> anyhow::Result<ReadReport> {
    let limit_bytes = memory_budget_bytes();
    let too_large = format!(
        "{}: reading it needs more than the limit of {} MiB, which is half of the available memory",
        file.display(),
        limit_bytes >> 20
    );
    let exceeded = || {
        eprintln!("labrys: {too_large}");
        std::process::exit(USAGE.into())
    };
    let options = ReadOptions { memory_limit_bytes: Some(limit_bytes), ..options };
    match confine(limit_bytes, exceeded, || read_history(file, &options)) {
        Err(ReadError::TooLarge { .. }) => Err(anyhow!(too_large)),
        read => Ok(read?),
    }
}

fn order(name: &str) -> Result<OrderBy, String> {
    OrderBy::ALL
        .into_iter()
        .find(|order| order.name() == name)
        .ok_or_else(|| "use record or time".to_owned())
}

/// Refuses a name such as `get:result`, which would match nothing.
fn for_whole_file(name: &str) -> Result<String, String> {
    let is_of_function = name
        .split_once(':')
        .is_some_and(|(f, rest)| !rest.starts_with(' ') && FUNCTIONS.concat().contains(&f));
    if name.is_empty() || is_of_function {
        return Err("options rename for the whole file. One function or a missing field needs a \
                    filter: see docs/formats.md"
            .to_owned());
    }
    Ok(name.to_owned())
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (from, to) = text
        .rsplit_once('=')
        .filter(|(_, to)| !to.is_empty())
        .ok_or("write the file's name, `=`, and its meaning")?;
    // The readers drop the colon of a name.
    Ok((for_whole_file(from.strip_prefix(':').unwrap_or(from))?, to.to_owned()))
}

fn field(text: &str) -> Result<(String, String), String> {
    let (from, to) = pair(text)?;
    if is_field_name(&to) || to == TRANSACTION_ORDER || models_with_field(&to).next().is_some() {
        return Ok((from, to));
    }
    let names = labrys_history::field_names().map(|names| names[0]).collect::<Vec<_>>().join(", ");
    Err(format!("`{to}` is not a standard field. Use one of {names}, or a field of a model"))
}

fn outcome(text: &str) -> Result<(String, Outcome), String> {
    let (from, to) = pair(text)?;
    let names = || Outcome::CODES.map(|(outcome, _)| outcome.name()).join(", ");
    let unknown = || format!("`{to}` is not an outcome. Use one of {}", names());
    Ok((from, Outcome::named(&to).ok_or_else(unknown)?))
}
