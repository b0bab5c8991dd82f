//! [`Question`]: the model and the initial value of a check, from the user or detected from the history.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use labrys_checker::linearizable::{INITIAL, Initial, NEVER_OBSERVED};
use labrys_checker::models::{self, ModelChoiceError};
use labrys_checker::specifications::Specification;
use labrys_checker::transactions::consistency::{Level, Levels};
use labrys_checker::transactions::sessions::{Guarantee, Sessions};
use labrys_checker::transactions::{AnomaliesFirst, DataModel};
use labrys_checker::verdict::{CheckVerdict, Evidence, PartitionVerdict, Validity, Verdict};
use labrys_checker::{Budget, CheckConfig, Isolation, Linearizable, check};
use labrys_history::{Completion, History, Operation, ReadOptions, Value, read_value};

use crate::commands::asked::Asked;
use crate::commands::order_named;

/// How to read the values and the order of a history.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Reading {
    /// Read values as [key value] pairs, as in Jepsen's independent workloads, and check each key separately [default: detected
    /// from the values]
    #[arg(long)]
    pub independent: bool,
    /// Order of the events: their order in the file (record) or their times (time) [default: detected from the file]
    #[arg(long, value_name = "record|time", value_parser = order_named)]
    pub order_by: Option<labrys_history::OrderBy>,
}

impl Reading {
    /// The same for the reader of histories.
    pub fn options(self, format: Option<labrys_history::Format>) -> ReadOptions {
        ReadOptions { format, independent: self.independent.then_some(true), order_by: self.order_by }
    }
}

/// What a check may use that is only for a note.
const TIME_FOR_NOTE: Duration = Duration::from_secs(1);
const MEMORY_FOR_NOTE_BYTES: usize = 256 << 20;
/// With more events, a note that needs several checks would take longer than the verdict is worth waiting for.
const EVENTS_FOR_NOTE: usize = 50_000;

/// The word for an unknown initial value.
const UNKNOWN: &str = "unknown";

/// The initial value as the command line has it: a value in EDN, `unknown`, or `@FILE` with such a value.
///
/// # Errors
/// What is wrong with it.
pub fn initial(text: &str) -> anyhow::Result<Value> {
    let wrong = |error: String| anyhow!("--initial {text}: {error}");
    let Some(file) = text.strip_prefix('@') else { return read_value(text).map_err(wrong) };
    let text = std::fs::read_to_string(file).with_context(|| format!("--initial @{file}"))?;
    match serde_json::from_str(&text) {
        Ok(value) => Ok(value),
        Err(_) => read_value(text.trim()).map_err(wrong),
    }
}

/// The model, and what it held before the first operation.
pub struct Question {
    /// The name of the model.
    pub model: String,
    /// Why that model, if the user did not say it.
    found_by: Option<String>,
    initial: Initial,
    /// As the command line has it; none if the user did not say it.
    initial_text: Option<String>,
    /// The question itself, if the model is one of transactions that write each value once.
    isolation: Option<Isolation>,
    /// The question itself, if it is one about single reads and writes.
    sessions: Option<Sessions>,
    /// Whether another program wrote the history.
    is_foreign: bool,
    /// Whether all operations are transactions.
    are_transactions: bool,
}

impl Question {
    /// What `history` is asked. Without a model it is the one that its operations mean; without an initial value there was nothing before, or,
    /// in a history of another program's, what the first observation says. Of transactions, only the first `looked_at` count for the model.
    ///
    /// # Errors
    /// If no model fits, or several do, or the initial value is none of the model's, or a level is asked of operations that have none.
    pub fn of(
        history: &History,
        is_foreign: bool,
        model: Option<&str>,
        initial: Option<(&str, &Value)>,
        asked: Asked,
        looked_at: usize,
    ) -> anyhow::Result<Question> {
        let operations = history.operations();
        let are_transactions =
            !operations.is_empty() && operations.iter().all(|operation| operation.f() == "txn");
        // Of single operations, strict serializability is linearizability.
        let is_default = asked.level() == Some(Level::default()) && asked.assume.is_none();
        let has_options = asked.is_more_than_default() && (are_transactions || !is_default);
        let (model, found_by) =
            model_for(history, &operations, model, are_transactions, has_options, looked_at)?;
        if initial.is_some_and(|(text, _)| text == UNKNOWN) && !may_be_unknown(&model) {
            bail!(
                "--initial {UNKNOWN} is for registers, lists and maps, not for the model {model}. Give its initial value"
            );
        }
        let meant = match initial {
            Some((UNKNOWN, _)) => Initial::Unknown,
            Some((_, value)) => by_key(history, value),
            None if is_foreign => Initial::NotSaid,
            None => Initial::Value(Value::Nil),
        };
        let isolation = DataModel::named(&model).map(|data| Isolation {
            level: asked.level().unwrap_or_default(),
            assumption: asked.assume.unwrap_or_default(),
            initial: meant.clone(),
            ..Isolation::of(data)
        });
        let is_of_registers = !are_transactions && has_levels(&model, false);
        let sessions = asked.guarantee().filter(|_| is_of_registers).map(|guarantee| Sessions {
            model: model.clone(),
            initial: meant.clone(),
            guarantee,
        });
        let is_other_level = isolation.is_some() && asked.guarantee().is_some() && asked.level().is_none();
        let has_checker = isolation.is_some() || (sessions.is_some() && asked.assume.is_none());
        if is_other_level || (has_options && !has_checker) {
            bail!(
                "{} {}",
                asked.options().join(" "),
                why_not(history, &model, are_transactions, is_other_level)
            );
        }
        Ok(Question {
            model,
            found_by,
            initial: meant,
            initial_text: initial.map(|(text, _)| text.to_owned()),
            isolation,
            sessions,
            is_foreign,
            are_transactions,
        })
    }

    /// The checker that answers.
    ///
    /// # Errors
    /// If there is no such model, or not with that initial value.
    pub fn config<'a>(&self) -> Result<CheckConfig<'a>, ModelChoiceError> {
        if let Some(isolation) = &self.isolation {
            return Ok(CheckConfig::default().with(isolation.clone()));
        }
        if let Some(sessions) = &self.sessions {
            return Ok(CheckConfig::default().with(sessions.clone()));
        }
        let mut config = CheckConfig::linearizable(&self.model, self.initial.clone())?;
        if self.are_transactions && matches!(self.model.as_str(), "kv" | "multi-register") {
            let search = config.checkers.remove(0);
            config.checkers.insert(0, Box::new(AnomaliesFirst::new(self.initial.clone(), search)));
        }
        Ok(config)
    }

    /// The question about isolation, if the operations are transactions: the one above, or that of [`AnomaliesFirst`].
    pub fn isolation(&self) -> Isolation {
        let of_registers =
            || Isolation { initial: self.initial.clone(), ..Isolation::of(DataModel::RwRegister) };
        self.isolation.clone().unwrap_or_else(of_registers)
    }

    /// What the verdict rests on, and what was found besides.
    pub fn notes(&self, history: &History, verdict: &Verdict) -> Vec<String> {
        let model = self.found_by.as_ref().map(|why| {
            format!("checked with the model {}, because {why}. Use --model for another", self.model)
        });
        let notes = model.into_iter().chain(self.taken_to_be_there(verdict));
        let notes = notes.chain(self.note_on_initial(history, verdict));
        let notes =
            notes.chain(self.notes_on_isolation(verdict)).chain(self.note_on_levels(history, verdict));
        let notes = notes.chain(self.note_on_sessions(history, verdict));
        notes.chain(self.notes_on_conventions(history, verdict)).collect()
    }

    /// What operations were taken to mean where programs differ.
    fn notes_on_conventions(&self, history: &History, verdict: &Verdict) -> impl Iterator<Item = String> {
        let nil =
            verdict.checks.iter().find_map(|check| check.statistics.get("convention.read-nil")?.as_str());
        let operations = history.operations();
        let has = |functions: &[&str], is_it: fn(&Completion<'_>) -> bool| {
            operations
                .iter()
                .any(|operation| functions.contains(&operation.f()) && is_it(&operation.completion()))
        };
        let has_nil =
            has(&["read", "r", "get"], |end| matches!(end, Completion::Ok { value: Value::Nil, .. }));
        let has_plain_failures = has(&["cas"], |end| matches!(end, Completion::Fail { error: None, .. }));
        let is_doubtful = self.is_foreign && verdict.validity == Validity::Invalid;
        let mut notes = Vec::new();
        if has_nil && nil == Some("not known") {
            notes.push(
                "reads of nil are taken to mean \"no answer\", because something was there and no operation removes it. \
                 With --initial nil they mean \"nothing was there\"",
            );
        }
        if has_nil && is_doubtful && nil == Some("nothing there") {
            notes.push(
                "reads of nil are taken to mean \"nothing was there\". If your test records nil for a read without an answer, or does not record \
                 the result of a read, this verdict can be false: record the result, or `info`",
            );
        }
        if has_plain_failures {
            notes.push("cas that failed without an error are taken as not executed");
        }
        if is_doubtful && verdict.checks.iter().any(|check| check.reason.contains(", which failed.")) {
            notes.push(
                "operations that failed are taken to have had no effect. Without an answer, e.g. after a timeout, the status must be `info`",
            );
        }
        let is_sum_right =
            verdict.checks.iter().any(|check| check.checker == "bank" && check.validity == Validity::Valid);
        if is_sum_right && self.model == "bank" && self.found_by.is_some() {
            notes.push(
                "only the sum of all balances was checked. Use --model accounts to check each transfer",
            );
        }
        if is_sum_right && self.model == "accounts" && verdict.validity != Validity::Valid {
            notes.push(
                "the sum of all balances stayed the same. Use --model bank if the system promises only that, as with snapshot isolation",
            );
        }
        notes.into_iter().map(str::to_owned)
    }

    /// What a verdict on isolation says besides: levels that were not asked for, and what is not known.
    fn notes_on_isolation(&self, verdict: &Verdict) -> Vec<String> {
        let Some(isolation) = &self.isolation else { return Vec::new() };
        let statistics = verdict.checks.iter().find(|check| check.checker == Isolation::NAME);
        let statistic = |name: &str| statistics.and_then(|check| check.statistics.get(name));
        let mut notes = Vec::new();
        let violated = statistic("not").and_then(serde_json::Value::as_array).into_iter().flatten();
        let violated: Vec<&str> = violated.filter_map(serde_json::Value::as_str).collect();
        if verdict.validity == Validity::Valid && !violated.is_empty() {
            let (violated, level) = (violated.join(" and "), isolation.level);
            notes.push(format!("the transactions violate {violated}, but no violation of {level} was found"));
        }
        let held = statistic(Isolation::HELD_BEFORE).and_then(serde_json::Value::as_str);
        if let Some(held) = held.filter(|_| verdict.validity == Validity::Valid) {
            notes.push(format!(
                "the verdict assumes that {held} before the first transaction, because no transaction wrote that. Use --initial nil if nothing was there"
            ));
        }
        let unordered = statistic("unordered-values").and_then(serde_json::Value::as_u64).unwrap_or(0);
        let is_registers = isolation.data == DataModel::RwRegister;
        if unordered > 0 && is_registers && verdict.validity != Validity::Valid {
            notes.push(format!(
                "the order of {unordered} written values is unknown, so some anomalies may be missing. Registers show more of it with \
                 --assume linearizable-keys, if each key by itself is linearizable"
            ));
        }
        notes
    }

    /// The strongest isolation levels that hold, if the one that was asked for does not. Anomalies alone do not show that, so each level is checked.
    fn note_on_levels(&self, history: &History, verdict: &Verdict) -> Option<String> {
        let check = verdict.checks.iter().find(|check| check.checker == Isolation::NAME)?;
        if check.validity != Validity::Invalid || history.events().len() > EVENTS_FOR_NOTE {
            return None;
        }
        let (asked, started) = (self.isolation(), Instant::now());
        let (mut satisfied, mut undecided) = (Levels::default(), Levels::default());
        // The stronger ones first: what they include needs no check.
        for level in Vec::from_iter(Level::all()).into_iter().rev() {
            let mut anomalies = check.evidence.iter().filter(|found| matches!(found, Evidence::Anomaly(_)));
            let is_violated =
                level.included().contains(asked.level) || anomalies.any(|found| level.is_violated_by(found));
            if is_violated || satisfied.contains(level) {
                continue;
            }
            let config = CheckConfig::default().with(Isolation { level, ..asked.clone() });
            let verdict =
                (started.elapsed() < TIME_FOR_NOTE).then(|| self.checked_for_note(history, config, started));
            match verdict.flatten().map_or(Validity::Unknown, |verdict| verdict.validity) {
                Validity::Valid => satisfied = satisfied.union(level.included()),
                Validity::Unknown => undecided = undecided.union(Levels::of([level])),
                Validity::Invalid => {}
            }
        }
        let parts =
            [("the strongest levels that the transactions satisfy", satisfied), ("not decided", undecided)];
        let parts = parts.into_iter().filter(|(_, levels)| !levels.is_empty());
        let parts = parts.map(|(what, levels)| format!("{what}: {}", levels.strongest().names().join(", ")));
        (!satisfied.is_empty()).then(|| parts.collect::<Vec<_>>().join("; "))
    }

    /// The strongest guarantees that hold for single reads and writes, if they are more than what was asked for, or less than linearizability.
    fn note_on_sessions(&self, history: &History, verdict: &Verdict) -> Option<String> {
        if let Some(sessions) = &self.sessions {
            let holding = strongest(verdict)?;
            let is_more = verdict.validity == Validity::Valid && holding != sessions.guarantee.name();
            return is_more.then(|| format!("the operations satisfy {holding}"));
        }
        let is_violated =
            |check: &CheckVerdict| check.checker == Linearizable::NAME && check.validity == Validity::Invalid;
        let is_of_registers = Sessions::MODELS.contains(&&*self.model) && self.model != "session-register";
        if !is_of_registers || self.are_transactions || !verdict.checks.iter().any(is_violated) {
            return None;
        }
        let sessions = Sessions {
            model: self.model.clone(),
            initial: self.initial.clone(),
            guarantee: Guarantee::CausalConvergence,
        };
        // An error only says that some value was written twice.
        let holding = strongest(&self.checked_for_note(
            history,
            CheckConfig::default().with(sessions),
            Instant::now(),
        )?)?;
        Some(format!("the operations are not linearizable, but satisfy {holding}"))
    }

    /// The initial value that makes the history linearizable, if the user did not say one.
    fn note_on_initial(&self, history: &History, verdict: &Verdict) -> Option<String> {
        // Of models that can do without an initial value, the checker has tried others.
        let is_searched = !may_be_unknown(&self.model) && !self.are_transactions;
        if self.initial != Initial::NotSaid || !is_searched || verdict.validity != Validity::Invalid {
            return None;
        }
        let found = first_found(&history.operations())?;
        let text = found.to_string();
        let config = CheckConfig::linearizable(&self.model, Some(found)).ok()?;
        let is_valid = self.checked_for_note(history, config, Instant::now())?.validity == Validity::Valid;
        let option = word(&text);
        is_valid.then(|| {
            format!(
                "if it held {text} before the first operation, it is linearizable: add --initial {option}"
            )
        })
    }

    /// The verdict of a check that is only for a note, if it can be had soon after the note was `started`.
    fn checked_for_note(
        &self,
        history: &History,
        config: CheckConfig<'_>,
        started: Instant,
    ) -> Option<Verdict> {
        let clock = || started.elapsed();
        let budget = Budget::unlimited()
            .with_time_limit(&clock, TIME_FOR_NOTE)
            .with_memory_limit_bytes(MEMORY_FOR_NOTE_BYTES);
        let config = config.of_another_program(self.is_foreign).within(budget);
        check(history, &config).ok()
    }

    /// The options that ask the same of `file` again.
    pub fn command(&self, file: &Path, options: &[String]) -> String {
        let mut command =
            format!("labrys check {} --model {}", word(&file.display().to_string()), self.model);
        if let Some(initial) = &self.initial_text {
            let _ = write!(command, " --initial {}", word(initial));
        }
        options.iter().for_each(|option| {
            let _ = write!(command, " {option}");
        });
        command
    }

    /// What keys were taken to hold before the first operation, if nobody said it.
    fn taken_to_be_there(&self, verdict: &Verdict) -> Option<String> {
        if !matches!(self.initial, Initial::Unknown | Initial::NotSaid) {
            return None;
        }
        let held: Vec<String> = partitions(verdict)
            .filter_map(|partition| initial_of(partition).map(|initial| held(partition, initial)))
            .collect();
        let more = match held.len() {
            0 => return None,
            1..=3 => String::new(),
            more => format!(", and {} more", more - 3),
        };
        Some(format!(
            "{}{more} before the first operation, as the results show. Use --initial nil if nothing was there",
            held[..held.len().min(3)].join(", ")
        ))
    }
}

fn partitions(verdict: &Verdict) -> impl Iterator<Item = &PartitionVerdict> {
    verdict.checks.iter().flat_map(|check| &check.partitions)
}

/// What a key was taken to hold before the first operation, if that is something.
fn initial_of(partition: &PartitionVerdict) -> Option<&str> {
    partition.statistics.get(INITIAL)?.as_str()
}

/// `key "x" held 5`.
fn held(partition: &PartitionVerdict, initial: &str) -> String {
    let key = if partition.key.is_null() { "it".to_owned() } else { format!("key {}", partition.key) };
    let initial = if initial == NEVER_OBSERVED { "an unknown value" } else { initial };
    format!("{key} held {initial}")
}

/// Whether a check by this model can do without an initial value.
fn may_be_unknown(model: &str) -> bool {
    let others = ["accounts", "bank", "kafka", "list"];
    Sessions::MODELS.contains(&model) || DataModel::named(model).is_some() || others.contains(&model)
}

/// What the first read found in an object, less what had been added to a counter until then.
fn first_found(operations: &[Operation<'_>]) -> Option<Value> {
    let mut added = 0_i64;
    for operation in operations {
        let Completion::Ok { value, .. } = operation.completion() else { continue };
        let number = operation.value().as_int().unwrap_or(1);
        let (f, returns_total) = match operation.f().strip_suffix("-and-get") {
            Some(f) => (f, true),
            None => (operation.f(), operation.f() == "read"),
        };
        added = match f {
            "add" | "increment" => added.saturating_add(number),
            "decrement" => added.saturating_sub(number),
            _ => added,
        };
        if !returns_total || value.is_nil() {
            continue;
        }
        let Value::Int(total) = value else { return Some(value.clone()) };
        // Less than nothing is no explanation, but the sign of a lost increment.
        return Some(total.saturating_sub(added)).filter(|found| *found >= 0).map(Value::Int);
    }
    None
}

/// The strongest guarantees that a verdict on single reads and writes says to hold, if there are any.
fn strongest(verdict: &Verdict) -> Option<String> {
    let check = verdict.checks.iter().find(|check| check.checker == Sessions::NAME)?;
    let names: Vec<&str> =
        check.statistics.get("holds")?.as_array()?.iter().filter_map(serde_json::Value::as_str).collect();
    (!names.is_empty()).then(|| names.join(" and "))
}

/// Text as one word of a shell.
pub fn word(text: &str) -> String {
    shlex::try_quote(text).map_or_else(|_| text.to_owned(), |quoted| quoted.into_owned())
}

/// The functions, and the specification that a history means to which no model fits.
fn specification_of(error: ModelChoiceError) -> anyhow::Result<(Vec<String>, &'static str)> {
    if let ModelChoiceError::SeveralMatch { models, .. } = &error {
        bail!("{error}. Add --model {}", models.join(" or --model "));
    }
    if let ModelChoiceError::NoneMatches { functions, .. } = &error
        && let Some(name) = Specification::meant_by(functions)
    {
        return Ok((functions.clone(), name));
    }
    let remedy = match error {
        ModelChoiceError::NoneMatches { nearly: Some(_), .. } => {
            "Write it so, or add --model with another model"
        }
        _ => "Rename the functions to those of a model",
    };
    bail!("cannot detect the model: {error}. {remedy}; `labrys check --help` lists the models")
}

/// Whether operations of this kind can satisfy less than the model demands.
fn has_levels(model: &str, are_transactions: bool) -> bool {
    if are_transactions { DataModel::named(model).is_some() } else { Sessions::MODELS.contains(&model) }
}

/// The model `named`, or the one that the operations mean, and then why. With `has_options` it is one with levels, if they mean such a one.
fn model_for(
    history: &History,
    operations: &[Operation<'_>],
    named: Option<&str>,
    are_transactions: bool,
    has_options: bool,
    looked_at: usize,
) -> anyhow::Result<(String, Option<String>)> {
    if let Some(model) = named
        && (!has_options || has_levels(model, are_transactions))
    {
        return Ok((model.to_owned(), None));
    }
    if operations.is_empty() {
        return Ok((named.unwrap_or("register").to_owned(), None));
    }
    // Without a level, values of registers may be written more than once: see [`AnomaliesFirst`].
    let among: &[DataModel] = if has_options { &DataModel::ALL } else { &[DataModel::ListAppend] };
    let data = if are_transactions { DataModel::meant_by(history, among, looked_at) } else { None };
    let meant = match (data, Specification::shown_by(operations)) {
        (Some(data), _) => Ok((data.name(), "the operations are transactions".to_owned())),
        (None, Some(name)) => Ok((name, "the operations have arguments of that form".to_owned())),
        (None, None) => models::meant_by(operations)
            .or_else(specification_of)
            .map(|(functions, model)| (model, format!("the operations are {}", functions.join(", ")))),
    };
    match (named, meant) {
        (None, meant) => meant.map(|(model, why)| (model.to_owned(), Some(why))),
        (Some(named), Ok((model, _))) if has_levels(model, are_transactions) => {
            Ok((model.to_owned(), Some(format!("{named} has no levels for these operations"))))
        }
        (Some(named), _) => Ok((named.to_owned(), None)),
    }
}

/// Why a level cannot be checked with this model, and what can be.
fn why_not(history: &History, model: &str, are_transactions: bool, is_other_level: bool) -> String {
    let guarantees = Guarantee::ALL.map(Guarantee::name).join(", ");
    let registers = Sessions::MODELS.join(", ");
    match (are_transactions, has_levels(model, false)) {
        (true, _) if is_other_level => {
            "is for single reads and writes, and these are transactions. Use a level of docs/transactions.md"
                .to_owned()
        }
        (true, _) => match DataModel::obstacle(history) {
            Some(error) => format!("cannot be checked: {error}"),
            None => "needs transactions that write each value once".to_owned(),
        },
        (_, true) => format!(
            "needs transactions, and these are single reads and writes. Use --consistency with one of {guarantees}, linearizable"
        ),
        _ => format!(
            "cannot be checked: the model {model} has no levels for these operations. Those that have are list-append and rw-register for transactions, \
             and {registers} for single reads and writes. Remove the option to check whether the history is one of a correct {model}"
        ),
    }
}

/// A map whose keys are independent keys of the history has an initial value for each.
fn by_key(history: &History, value: &Value) -> Initial {
    if let Value::Map(entries) = value {
        let is_key = |key: &Value| history.events().iter().any(|event| event.key.as_ref() == Some(key));
        if entries.iter().any(|(key, _)| is_key(key)) {
            return Initial::ByKey(entries.iter().cloned().collect());
        }
    }
    Initial::Value(value.clone())
}
