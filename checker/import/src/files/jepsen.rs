//! The run directories of Jepsen and Maelstrom.
//!
//! | file | written | content |
//! | --- | --- | --- |
//! | `jepsen.log` | from the start, since 2016 | the test's options, and usually each operation |
//! | `history.edn` | after the last operation, since 2017 | the history |
//! | `history.txt` | likewise, by all versions | the history, without times and extra fields |
//! | `results.edn` | after the analysis | Jepsen's verdict |
//! | `independent/KEY/` | likewise | the history and the verdict of one key |
//! | `test.fressian`, `test.jepsen` | | all of these, in a binary format that Labrys cannot read |

use std::path::Path;

use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::Validity;
use labrys_checker::{CheckSpec, ModelId};
use labrys_history::{EventKind, File, History, Value, read_start, read_value};

use super::plain_name;
use crate::arguments::has_levels;

/// The files with a history, the most complete first.
const HISTORIES: [&str; 2] = ["history.edn", "history.txt"];
const LOG: &str = "jepsen.log";
const RESULTS: &str = "results.edn";
pub(super) const INDEPENDENT: &str = "independent";

/// The files that only Jepsen and Maelstrom write.
const MARKS: [&str; 9] = [
    LOG,
    RESULTS,
    INDEPENDENT,
    "test.jepsen",
    "test.fressian",
    "test.edn",
    "history.fressian",
    "node-logs",
    "net-journal",
];

/// How much to read of the log and of the results. The log can be huge, but has the options at its
/// start. The results must be parsed whole, so they get more.
const LOG_START_BYTES: usize = 1 << 20;
const RESULTS_BYTES: usize = 16 << 20;

/// A checker of Jepsen that asks for less than linearizability, although its operations are those
/// of a linearizable object. See `jepsen/checker.clj` and `jepsen/tests/` in Jepsen's source.
struct WeakerChecker {
    /// The model that asks for the same.
    model: ModelId,
    /// The workloads of Maelstrom that use it.
    workloads: &'static [&'static str],
    /// The keys that identify its part of `results.edn`.
    results: &'static [&'static str],
    /// Its classes among the options in the log: a record in newer versions, and an anonymous
    /// class in older ones.
    classes: &'static [&'static str],
}

/// Jepsen's checker of linearizability, as in [`WeakerChecker`].
const KNOSSOS_RESULTS: &[&str] = &["configs"];
const KNOSSOS_CLASSES: [&str; 2] = ["jepsen.checker.Linearizable{", "jepsen.checker$linearizable$"];

const BANK_RESULTS: &[&str] = &["read-count", "error-count", "first-error"];

/// If a test has several of these checkers, the first one counts, so stricter ones come first.
const WEAKER_CHECKERS: [WeakerChecker; 8] = [
    WeakerChecker {
        model: ModelId::Bank,
        workloads: &[],
        results: BANK_RESULTS,
        classes: &["jepsen.tests.bank$checker$"],
    },
    WeakerChecker {
        model: ModelId::SetFull,
        workloads: &["broadcast", "g-set"],
        results: &["stable-count", "never-read"],
        // The log does not always show whether it has `:linearizable?`.
        classes: &[],
    },
    WeakerChecker {
        model: ModelId::CounterBounds,
        workloads: &[],
        results: &["reads", "errors"],
        classes: &["jepsen.checker.Counter{", "jepsen.checker$counter$"],
    },
    WeakerChecker {
        model: ModelId::EventualCounter,
        workloads: &["g-counter", "pn-counter"],
        results: &["final-reads", "acceptable"],
        classes: &[],
    },
    WeakerChecker {
        model: ModelId::TotalQueue,
        workloads: &[],
        results: &["recovered", "unexpected", "duplicated"],
        classes: &["jepsen.checker.TotalQueue{", "jepsen.checker$total_queue$"],
    },
    // `jepsen.checker/queue`, which asks only that each dequeue has an enqueue of its own.
    WeakerChecker {
        model: ModelId::Bag,
        workloads: &[],
        results: &["final-queue"],
        classes: &["jepsen.checker.Queue{", "jepsen.checker$queue$"],
    },
    // `jepsen.checker/set`, which looks for the acknowledged elements in the final read, and
    // ignores duplicates.
    WeakerChecker {
        model: ModelId::RecordAppend,
        workloads: &[],
        results: &["recovered", "unexpected", "lost"],
        classes: &["jepsen.checker.Set{", "jepsen.checker$set$"],
    },
    WeakerChecker {
        model: ModelId::LongFork,
        workloads: &[],
        results: &["reads-count", "early-read-count", "late-read-count"],
        classes: &["jepsen.tests.long_fork$checker$"],
    },
];

/// A run directory.
#[derive(Clone)]
pub struct JepsenRun {
    log: Option<File>,
    results: Option<File>,
    has_history: bool,
    has_maelstrom_files: bool,
}

/// What a run directory says about its history, besides the options of the check.
#[derive(Default)]
pub struct FromRun {
    /// A sentence about each option that was taken from it.
    pub assumptions: Vec<String>,
    /// Whether the test ran to its end.
    pub finished: Option<bool>,
    /// The levels that the test asked for, if they match no single level of Labrys.
    pub unclear_levels: Option<Value>,
}

impl JepsenRun {
    /// Returns the run in `directory`, which has these entries, if it is one.
    pub(super) fn of(directory: &File, entries: &[File]) -> Option<JepsenRun> {
        let has = |name: &str| entries.iter().any(|entry| plain_name(&entry.path) == name);
        let file = |name: &str| {
            entries
                .iter()
                .find(|entry| plain_name(&entry.path) == name && entry.path.is_file())
                .cloned()
        };
        let is_run = MARKS.into_iter().any(has)
            || HISTORIES.into_iter().all(has)
            || is_start_time(plain_name(&directory.path));
        is_run.then(|| JepsenRun {
            log: file(LOG),
            results: file(RESULTS),
            has_history: history(entries).is_some(),
            has_maelstrom_files: has("node-logs") || has("net-journal"),
        })
    }

    /// Returns the log if it may have operations. A run that was interrupted leaves no other
    /// history.
    pub(super) fn log_with_operations(&self, limit_bytes: usize) -> Option<&File> {
        let log = self.log.as_ref()?;
        let Ok(bytes) = read_start(log, limit_bytes) else { return Some(log) };
        let has_invocation = || bytes.utf8_chunks().any(|text| text.valid().contains(":invoke"));
        (bytes.len() > limit_bytes || has_invocation()).then_some(log)
    }

    /// Sets the model, the level and the total that the run was checked with, unless `spec` has its
    /// own.
    pub fn complete(&self, spec: &mut CheckSpec, history: &History) -> FromRun {
        let clients = || history.events().iter().filter(|event| event.process.is_client());
        let log = text(self.log.as_ref(), LOG_START_BYTES);
        let mut assumptions = Vec::new();
        let mut unclear_levels = None;
        if clients().next().is_none() {
            return FromRun::default();
        }
        let results = self.results();
        if spec.consistency.is_none()
            && spec.model.is_none()
            && let Some((model, source)) = self.weaker_checker(&log, results.as_ref(), history)
        {
            assumptions.push(format!(
                "the test used the checker {}, as {source} says (change with --model)",
                model.name()
            ));
            spec.model = Some(model.name().to_owned());
        } else if clients().all(|event| event.f == "txn") {
            let named = option(&log, ":consistency-models")
                .or_else(|| option(&log, ":expected-consistency-model"));
            if let Some(named) = named
                && !named.is_nil()
                && spec.consistency.is_none()
                && spec.model.as_deref().is_none_or(has_levels)
            {
                match level(&named) {
                    Some(level) if level == Level::default() => {}
                    Some(level) => {
                        assumptions.push(format!(
                            "the test asked for {level}, as {LOG} says (change with --consistency)"
                        ));
                        spec.consistency = Some(level.name().to_owned());
                    }
                    None => unclear_levels = Some(named),
                }
            }
        }
        let is_bank = match &spec.model {
            Some(model) => matches!(ModelId::named(model), Some(ModelId::Bank | ModelId::Accounts)),
            None => clients().any(|event| event.f == "transfer"),
        };
        if is_bank
            && spec.initial.is_none()
            && let Some((rules, source)) = bank_rules(&log, results.as_ref(), history)
        {
            assumptions.push(format!(
                "the bank has the rules {rules}, as {source} says (change with --initial)"
            ));
            spec.initial = Some(rules);
        }
        let finished = match (&self.results, self.has_history) {
            (Some(_), _) => Some(true),
            (None, true) => None,
            (None, false) => Some(false),
        };
        FromRun { assumptions, finished, unclear_levels }
    }

    /// Returns the contents of `results.edn`, if it can be read.
    fn results(&self) -> Option<Value> {
        read_value(&text(self.results.as_ref(), RESULTS_BYTES)).ok()
    }

    /// Returns the model for the test's checker, and the file that shows it.
    fn weaker_checker(
        &self,
        log: &str,
        results: Option<&Value>,
        history: &History,
    ) -> Option<(ModelId, &'static str)> {
        let fits = |checker: &&WeakerChecker| {
            let model = checker.model.declaration();
            history.each_operation().all(|operation| model.function(operation.f()).is_some())
        };
        let find = |is_used: &dyn Fn(&WeakerChecker) -> bool| {
            WEAKER_CHECKERS.iter().filter(|checker| is_used(checker)).find(fits)
        };
        let is_maelstrom = self.has_maelstrom_files || log.contains("maelstrom.");
        let workload = if is_maelstrom { option(log, ":workload") } else { None };
        if let Some(workload) = workload.as_ref().and_then(Value::as_text)
            && let Some(checker) = find(&|checker| checker.workloads.contains(&workload))
        {
            return Some((checker.model, LOG));
        }
        let Some(results) = results else {
            let classes = option_text(log, ":checker")?;
            let has_any = |names: &[&str]| names.iter().any(|name| classes.contains(name));
            if has_any(&KNOSSOS_CLASSES) {
                return None;
            }
            return Some((find(&|checker| has_any(checker.classes))?.model, LOG));
        };
        if !parts(results, KNOSSOS_RESULTS).is_empty() {
            return None;
        }
        let checker = find(&|checker| !parts(results, checker.results).is_empty())?;
        // The results do not show whether `set-full` had `:linearizable?`, and failed for that.
        let has_failed = |part: &&Value| validity(part) == Some(Validity::Invalid);
        if checker.model == ModelId::SetFull
            && parts(results, checker.results).iter().any(has_failed)
        {
            return None;
        }
        Some((checker.model, RESULTS))
    }

    /// Returns a note if Jepsen's verdict is the opposite of `ours`.
    pub fn disagreement(&self, ours: Validity) -> Option<String> {
        match (ours, validity(&self.results()?)?) {
            (Validity::Invalid, Validity::Valid) => Some(format!(
                "{RESULTS} says valid. If the test asks for less than was assumed here, choose \
                 that with --model, --consistency or --initial. Knossos also lets a read of nil \
                 match any value, as --nil-read any does"
            )),
            (Validity::Valid | Validity::Unknown(_), Validity::Invalid) => Some(format!(
                "{RESULTS} says invalid. Look there for the check that failed: a test can also \
                 fail for its errors, or for a property of its own"
            )),
            (Validity::Valid | Validity::Invalid | Validity::Unknown(_), _) => None,
        }
    }
}

/// Returns the best file with the history among a run's entries. A run that is stopped while it
/// writes them can leave some empty.
pub(super) fn history(entries: &[File]) -> Option<&File> {
    let has_content =
        |entry: &&File| entry.path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    HISTORIES.iter().find_map(|name| {
        entries.iter().filter(has_content).find(|entry| plain_name(&entry.path) == *name)
    })
}

/// Returns whether `path` has the name of a file with a run's history.
pub(super) fn is_history(path: &Path) -> bool {
    HISTORIES.contains(&plain_name(path)) || plain_name(path) == LOG
}

pub(super) fn is_own_file(path: &Path) -> bool {
    is_history(path) || MARKS.contains(&plain_name(path))
}

/// Recognizes the name of a run directory, such as `20161213T153259.000Z` or
/// `20240919T134641.076+0530`.
fn is_start_time(name: &str) -> bool {
    let pattern = name.replace(|c: char| c.is_ascii_digit(), "0");
    ["Z", "+0000", "-0000"]
        .iter()
        .any(|zone| pattern.strip_prefix("00000000T000000.000") == Some(zone))
}

/// Returns the start of a file; nothing if it is missing or cannot be read.
fn text(file: Option<&File>, limit_bytes: usize) -> String {
    let bytes = file.and_then(|file| read_start(file, limit_bytes).ok()).unwrap_or_default();
    String::from_utf8_lossy(&bytes[..bytes.len().min(limit_bytes)]).into_owned()
}

/// Returns Jepsen's verdict, unless that is unknown.
fn validity(results: &Value) -> Option<Validity> {
    Some(match results.get("valid?")? {
        Value::Bool(true) => Validity::Valid,
        Value::Bool(false) => Validity::Invalid,
        _ => return None,
    })
}

/// Returns the results of the checker that writes `keys`. `compose` and `independent` nest them in
/// maps, the latter once for each key.
fn parts<'r>(results: &'r Value, keys: &[&str]) -> Vec<&'r Value> {
    let Value::Map(entries) = results else { return Vec::new() };
    // Many tests drop a long list from their results, and keep its count.
    let has = |key: &&str| results.get(key).or(results.get(&format!("{key}-count"))).is_some();
    if results.get("valid?").is_some() && keys.iter().all(has) {
        return vec![results];
    }
    entries.iter().flat_map(|(_, nested)| parts(nested, keys)).collect()
}

/// Returns the text of an option of the test, and of all that follows if it is the last. The log
/// has them as a pretty-printed map, which is not valid EDN as a whole.
fn option_text<'l>(log: &'l str, name: &str) -> Option<&'l str> {
    let (_, test) = log.split_once("Running test:")?;
    let (_, rest) = ["\n ", "\n{"].iter().find_map(|start| {
        [' ', '\n'].iter().find_map(|end| test.split_once(&format!("{start}{name}{end}")))
    })?;
    rest.split("\n :").next()
}

/// Returns an option of the test.
fn option(log: &str, name: &str) -> Option<Value> {
    let rest = option_text(log, name)?;
    // The last option ends before the brace that ends the map. A set has a brace of its own.
    let ends = rest.match_indices('}').map(|(end, _)| end).take(2);
    ends.chain([rest.len()]).find_map(|end| read_value(&rest[..end]).ok())
}

/// Returns the options of a bank test, as `--initial` takes them, and the files that show them.
fn bank_rules(
    log: &str,
    results: Option<&Value>,
    history: &History,
) -> Option<(String, &'static str)> {
    let mut rules = Vec::new();
    let mut source = LOG;
    if let Some(total) = option(log, ":total-amount").and_then(|total| total.as_int()) {
        rules.push(format!(":total {total}"));
    }
    let is_in_log = option(log, ":negative-balances?") == Some(Value::Bool(true));
    // `jepsen.tests.bank/test` passes the option to its checker only, so the log often lacks it.
    let is_in_results =
        !is_in_log && results.is_some_and(|results| accepts_negative_balance(results, history));
    if is_in_results {
        source = if rules.is_empty() { RESULTS } else { "jepsen.log with results.edn" };
    }
    if is_in_log || is_in_results {
        rules.push(":negative-balances true".to_owned());
    }
    (!rules.is_empty()).then(|| (format!("{{{}}}", rules.join(", ")), source))
}

/// Returns whether Jepsen's bank checker has seen a negative balance without objecting to it.
fn accepts_negative_balance(results: &Value, history: &History) -> bool {
    let has_no_objection = |part: &&Value| match part.get("errors") {
        Some(errors @ Value::Map(_)) => errors.get("negative-value").is_none(),
        _ => validity(part) == Some(Validity::Valid),
    };
    let parts = parts(results, BANK_RESULTS);
    let mut reads =
        history.events().iter().filter(|event| event.kind == EventKind::Ok && event.f == "read");
    !parts.is_empty()
        && parts.iter().all(has_no_objection)
        && reads.any(|read| has_negative_balance(read.value))
}

/// Returns whether the result of a read, which may be a pair `[key balances]`, is overdrawn.
fn has_negative_balance(result: &Value) -> bool {
    let Value::Map(balances) = result.as_sequence().and_then(<[Value]>::last).unwrap_or(result)
    else {
        return false;
    };
    balances.iter().any(|(_, balance)| balance.as_int().is_some_and(i64::is_negative))
}

/// Returns the isolation level that the test asked for. If it names several, that is the one which
/// includes the others.
fn level(named: &Value) -> Option<Level> {
    let names: &[Value] = if let Value::Set(names) = named {
        names
    } else {
        named.as_sequence().unwrap_or(std::slice::from_ref(named))
    };
    let levels: Vec<Level> =
        names.iter().map(|name| Level::named(name.as_text()?)).collect::<Option<_>>()?;
    levels
        .iter()
        .copied()
        .find(|level| levels.iter().all(|other| level.included().contains(*other)))
}
