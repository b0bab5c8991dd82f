//! What the result of an operation says, in the words of the models: the one place that decides it, for events and whole operations.
//!
//! | function | result | becomes |
//! | --- | --- | --- |
//! | `cas` | `ok false`, or an error that says so | `fail`: the values were not equal |
//! | `acquire`, `release` | `ok false` | `fail`: it did nothing |
//! | `acquire`, `release` | `ok true` | `ok nil`: `true` is no token |
//! | `read`, `get` | an error that says that nothing is there | `ok nil`, with `found` false |
//! | `delete` | the same, or `ok false` | `fail`: nothing was there |
//! | `add`, `remove` of a set | `ok true`, `ok false` | the same: whether the set changed |
//! | other updates, such as `write` and `transfer` | `ok false` | `info`: it did not succeed |
//! | `increment`, `decrement` | `ok t`, not its argument | `increment-and-get`, `decrement-and-get` |
//! | `write`, `put` | the value that it replaced | `cas` from that value |
//!
//! A flag that is named after the function has its result: `"acquired": false`. `"found": false` is a read of nothing. 1 and 0 are `true` and
//! `false`, if the other results of the function show it. Jepsen's words are those of the models already: there only the first two rows count,
//! and of the first only `false`. Linear in the number of events.

use rustc_hash::FxHashMap;

use super::operation::{says_nothing_is_there, status};
use crate::adapt::operations;
use crate::doubt::{is_in_doubt, mark, unmarked};
use crate::names::{FOUND, asks_for_a_value, is_one_of, letters, name_as_the_models};
use crate::order::Gathered;
use crate::remark::{Remark, Tally};
use crate::{Details, Event, EventKind, Text, Value};

/// What the names of functions end with whose result is known to be the new value of the counter.
pub(super) const AND_GET: &str = "-and-get";

/// Functions whose result may be a number that says yes or no.
const ANSWERING: [&str; 7] = ["cas", "acquire", "release", "add", "remove", "contains", "delete"];

/// Says the functions and results of another program in the words of the models. The events must be in order. Returns what to warn of: results that
/// are not checked, or not clear.
pub(crate) fn understand_results(gathered: &mut Gathered, is_of_jepsen: bool) -> Vec<Remark> {
    let is_of_redis = !is_of_jepsen && understand_functions(&mut gathered.events);
    if !gathered.events.iter().any(|event| may_say_more(event, is_of_jepsen)) {
        return Vec::new();
    }
    let pairs = operations(&gathered.events, |event| event.process.is_client());
    let pairs: Vec<(usize, usize)> =
        pairs.into_iter().filter_map(|(invoked, completed)| Some((invoked, completed?))).collect();
    if !is_of_jepsen {
        pairs.iter().for_each(|(_, completed)| take_flag(&mut gathered.events[*completed]));
    }
    let words = Words::of(&gathered.events, &pairs, is_of_jepsen, is_of_redis);
    let has_replaced = !is_of_jepsen && writes_return_replaced(&gathered.events, &pairs);
    let (mut unchecked, mut replaced) = (Tally::default(), Tally::default());
    let (mut unsuccessful, mut unclear) = (Tally::default(), Tally::default());
    for (invoked, completed) in pairs {
        let (before, rest) = gathered.events.split_at_mut(completed);
        let (invocation, completion) = (&mut before[invoked], &mut rest[0]);
        let offset = gathered.offsets[invoked];
        if has_replaced && has_returned(invocation, completion) {
            replaced.add(offset);
            swap(invocation, completion);
        }
        if !words.understand(invocation, completion) {
            unchecked.add(offset);
        }
        match completion.kind {
            _ if !is_in_doubt(completion) => {}
            EventKind::Ok => unclear.add(offset),
            _ => unsuccessful.add(offset),
        }
    }
    if words.has_totals {
        rename(&mut gathered.events, "increment", "increment-and-get");
        rename(&mut gathered.events, "decrement", "decrement-and-get");
    }
    let remarks = [
        unchecked.remark("results of `add`, `remove` or `delete` that are not checked"),
        replaced.remark("results of `put` or `write`, taken for the values that these replaced"),
        unsuccessful.remark(
            "operations that did not succeed, but not because of a timeout or a lost connection (probably a `cas` found another value, a read \
             found nothing, and others had no effect; a field `status` with `fail` or `info` says it for certain)",
        ),
        unclear.remark("results `true` of `add` or `remove`, which probably say that the set changed"),
    ];
    remarks.into_iter().flatten().collect()
}

/// Calls functions what the models call them, and says whether some had names of Redis for sets.
fn understand_functions(events: &mut [Event]) -> bool {
    name_as_the_models(events);
    let has_list = |is_it: fn(&str) -> bool| {
        events.iter().any(|event| is_it(&event.f) && event.value.as_sequence().is_some())
    };
    // An `insert` of a key is a write of it, as in SQL. If what comes back is a list, it may be an addition to that.
    let is_addition = has_list(asks_for_a_value) && !has_list(|f| f == "insert");
    if !is_addition && events.iter().any(|event| &*event.f == "insert" && event.key.is_some()) {
        rename(events, "insert", "write");
    }
    let names_key = |event: &Event| match &*event.f {
        "get" | "read" | "delete" => event.key.is_some() || !event.value.is_nil(),
        // Under a key with a lease, `put` means something else.
        f => event.key.is_some() || f == "grant",
    };
    let is_single = !events
        .iter()
        .any(|event| event.process.is_client() && event.kind == EventKind::Invoke && names_key(event));
    if is_single {
        rename(events, "get", "read");
        rename(events, "put", "write");
    }
    if events.iter().any(is_of_counter) {
        rename(events, "get", "read");
    }
    rename(events, "sadd", "add") | rename(events, "srem", "remove")
}

/// Calls a function something else, and says whether there was any call of it.
fn rename(events: &mut [Event], from: &str, to: &str) -> bool {
    let (to, mut is_there): (Text, bool) = (to.into(), false);
    for event in events.iter_mut().filter(|event| &*event.f == from && event.process.is_client()) {
        event.f = to.clone();
        is_there = true;
    }
    is_there
}

fn is_of_counter(event: &Event) -> bool {
    matches!(event.f.trim_end_matches(AND_GET), "increment" | "decrement")
}

/// Whether the result of this event may say more than its value. Most histories have none, and need no second look.
fn may_say_more(event: &Event, is_of_jepsen: bool) -> bool {
    let is_answer = event.kind == EventKind::Ok
        && match event.value {
            Value::Bool(_) => true,
            Value::Nil => false,
            _ => !is_of_jepsen && (is_write(event) || ANSWERING.contains(&&*event.f)),
        };
    // The mark of a result that says too little is a flag, too.
    let has_flag = || event.extra().iter().any(|(_, value)| matches!(value, Value::Bool(_)));
    is_answer || !is_of_jepsen && (is_of_counter(event) || event.error().is_some() || has_flag())
}

/// Whether a flag of that name has the result of `f`, such as `acquired` or `lock.acquired` that of `acquire`.
pub(super) fn is_result_flag(name: &str, f: &str) -> bool {
    if asks_for_a_value(f) || f == "contains" {
        return is_one_of(name, FOUND);
    }
    let word: String = letters(name).collect();
    matches!((f, &*word), ("acquire", "granted") | ("cas", "swapped"))
        || f.len() > 2
            && ["d", "ed"].iter().any(|end| word.strip_suffix(end).is_some_and(|stem| stem.ends_with(f)))
}

/// Takes the result of an operation from a flag, if one has it. The value beside `"found": false` is what Go or Java have for nothing: `""` or 0.
fn take_flag(completion: &mut Event) {
    let flag = completion.extra().iter().find_map(|(name, value)| match value {
        Value::Bool(flag) if is_result_flag(name, &completion.f) => Some(*flag),
        _ => None,
    });
    match flag.filter(|_| completion.kind == EventKind::Ok) {
        Some(false) if asks_for_a_value(&completion.f) => completion.value = Value::Nil,
        Some(flag) if !asks_for_a_value(&completion.f) && (!flag || completion.value.is_nil()) => {
            completion.value = Value::Bool(flag);
        }
        _ => {}
    }
}

fn is_write(event: &Event) -> bool {
    matches!(&*event.f, "write" | "put")
}

/// Whether a `write` or `put` returned something of its own.
fn has_returned(invocation: &Event, completion: &Event) -> bool {
    let is_empty = matches!(completion.value, Value::Nil | Value::Bool(_) | Value::Int(0))
        || completion.value.as_text() == Some("");
    is_write(invocation)
        && completion.kind == EventKind::Ok
        && !is_empty
        && !is_argument(invocation, completion)
        && status(&completion.value) != Some(EventKind::Ok)
}

/// Whether `write` and `put` return what they replaced, like those of a map in Java: half of them returned what was written before under their key, and
/// the others at most one value for each key, which was there at first.
fn writes_return_replaced(events: &[Event], pairs: &[(usize, usize)]) -> bool {
    if !pairs.iter().any(|(invoked, completed)| has_returned(&events[*invoked], &events[*completed])) {
        return false;
    }
    // By key and value where the first write of it begins.
    let mut begun: FxHashMap<(&Option<Value>, &Value), usize> = FxHashMap::default();
    let (mut writes, mut replaced) = (0, 0);
    for (position, event) in events.iter().enumerate() {
        if event.kind == EventKind::Invoke
            && let Some(value) = written(event)
        {
            begun.entry((&event.key, value)).or_insert(position);
        }
        writes += usize::from(is_write(event) && event.kind == EventKind::Ok);
    }
    let mut at_first: FxHashMap<&Option<Value>, &Value> = FxHashMap::default();
    for (invoked, completed) in pairs {
        let (invocation, completion) = (&events[*invoked], &events[*completed]);
        if !has_returned(invocation, completion) {
            continue;
        }
        let begun = begun.get(&(&invocation.key, &completion.value));
        if begun.is_some_and(|begun| begun < completed) {
            replaced += 1;
        } else if **at_first.entry(&invocation.key).or_insert(&completion.value) != completion.value {
            return false;
        }
    }
    2 * replaced >= writes && !writes_return_versions(events, pairs)
}

/// What the key holds after this operation, if it says so.
fn written(event: &Event) -> Option<&Value> {
    match (&*event.f, event.value.as_sequence()) {
        ("write" | "put", _) => Some(&event.value),
        ("cas", Some([_, new])) => Some(new),
        _ => None,
    }
}

/// Whether the results of writes count up under each key. If the values written do so too, these may be what was replaced.
fn writes_return_versions(events: &[Event], pairs: &[(usize, usize)]) -> bool {
    let counts_up = |last: Option<i64>, next: Option<i64>| last.is_some() && last < next;
    // By key the last value that was written, and the last result.
    let mut last: FxHashMap<&Option<Value>, (Option<i64>, Option<i64>)> = FxHashMap::default();
    let (mut values_count_up, mut results_count_up) = (true, true);
    for (invoked, completed) in pairs {
        let (invocation, completion) = (&events[*invoked], &events[*completed]);
        if !is_write(invocation) || completion.kind != EventKind::Ok {
            continue;
        }
        let (value, result) = (invocation.value.as_int(), completion.value.as_int());
        if let Some((last_value, last_result)) = last.insert(&invocation.key, (value, result)) {
            values_count_up &= counts_up(last_value, value);
            results_count_up &= counts_up(last_result, result);
        }
    }
    results_count_up && !values_count_up
}

/// Makes a write that returned what it replaced a `cas` that succeeded.
fn swap(invocation: &mut Event, completion: &mut Event) {
    let pair = Value::vector([completion.value.clone(), invocation.value.clone()]);
    for event in [invocation, completion] {
        (event.f, event.value) = ("cas".into(), pair.clone());
    }
}

/// What the results of a function are in a whole file.
#[derive(Clone, Copy, Default)]
struct Answers {
    /// One is `false` or 0.
    has_no: bool,
    /// One is neither `true` nor `false`, and neither 1 nor 0.
    has_other: bool,
    /// One is not the argument.
    has_new: bool,
}

/// What the results of a file depend on.
struct Words {
    is_of_jepsen: bool,
    /// Whether this is a set: somebody asks whether a value is in it, or reads all of them.
    is_set: bool,
    /// Whether `true` of an `add` or a `remove` says for certain that the set changed, and not only that it was done.
    says_changes: bool,
    /// Whether increments and decrements return the new value of the counter.
    has_totals: bool,
    answers: FxHashMap<Text, Answers>,
}

impl Words {
    fn of(events: &[Event], pairs: &[(usize, usize)], is_of_jepsen: bool, is_of_redis: bool) -> Words {
        let is_of_set = |event: &Event| {
            &*event.f == "contains" || &*event.f == "read" && event.value.as_sequence().is_some()
        };
        let mut words = Words {
            is_of_jepsen,
            is_set: is_of_redis || events.iter().any(is_of_set),
            says_changes: is_of_redis,
            has_totals: false,
            answers: FxHashMap::default(),
        };
        for &(invoked, completed) in pairs {
            let (invocation, completion) = (&events[invoked], &events[completed]);
            if completion.kind != EventKind::Ok || completion.value.is_nil() {
                continue;
            }
            let is_new = !is_argument(invocation, completion);
            let is_no = matches!(completion.value, Value::Bool(false) | Value::Int(0));
            let found = words.answers.entry(invocation.f.clone()).or_default();
            found.has_no |= is_no;
            found.has_other |= !matches!(completion.value, Value::Bool(_) | Value::Int(0 | 1));
            found.has_new |= is_new;
            words.says_changes |= is_no && is_new && matches!(&*invocation.f, "add" | "remove");
            words.has_totals |= !is_of_jepsen
                && is_new
                && is_of_counter(invocation)
                && matches!(completion.value, Value::Int(_));
        }
        words
    }

    /// Whether 1 and 0 are `true` and `false` as results of `f`. Others may be tokens, or the value of a register: there a 0 must show it.
    fn says_yes_and_no(&self, f: &str) -> bool {
        let is_shown = |found: &Answers| match f {
            "contains" => true,
            "add" | "remove" => self.is_set && found.has_new,
            "delete" => found.has_new,
            _ => ANSWERING.contains(&f) && found.has_no,
        };
        let found = self.answers.get(f).filter(|found| !found.has_other && !self.is_of_jepsen);
        found.is_some_and(is_shown)
    }

    /// Says how an operation ended in the words of the models; and whether all that its result says is checked.
    fn understand(&self, invocation: &Event, completion: &mut Event) -> bool {
        if completion.kind != EventKind::Ok {
            if !self.is_of_jepsen {
                self.understand_error(completion);
            }
            return true;
        }
        if let Value::Int(number @ (0 | 1)) = completion.value
            && self.says_yes_and_no(&invocation.f)
        {
            completion.value = Value::Bool(number == 1);
        }
        let is_argument = is_argument(invocation, completion);
        match (&*invocation.f, &completion.value) {
            ("cas", Value::Bool(false)) => fail(completion, "precondition-failed"),
            ("acquire" | "release", Value::Bool(false)) => {
                (completion.kind, completion.value) = (EventKind::Fail, Value::Nil);
            }
            _ if self.is_of_jepsen => {}
            ("add" | "remove", Value::Bool(true)) if self.is_set && !is_argument && !self.says_changes => {
                completion.value = Value::Nil;
                put_in_doubt(completion);
            }
            ("add" | "remove", Value::Bool(_)) if self.is_set => {}
            ("acquire" | "release", Value::Bool(true)) => completion.value = Value::Nil,
            ("increment" | "decrement", _) if self.has_totals && is_argument => completion.value = Value::Nil,
            _ if is_argument => {}
            ("delete", Value::Bool(false)) => fail(completion, "not-found"),
            (f, Value::Bool(false)) if !asks_for_a_value(f) && !ANSWERING.contains(&f) => {
                completion.kind = EventKind::Info;
                put_in_doubt(completion);
            }
            ("add", Value::Bool(_) | Value::Int(_)) | ("remove" | "delete", Value::Bool(_)) => return false,
            _ => {}
        }
        true
    }

    /// What the error of an operation says that did not succeed.
    fn understand_error(&self, completion: &mut Event) {
        let Some(error) = completion.error() else { return };
        let is_refused = status(error) == Some(EventKind::Fail);
        let is_lost = leaves_open(error);
        match &*completion.f {
            "read" | "r" | "get" if says_nothing_is_there(error) => {
                let found = (Text::from("found"), Value::Bool(false));
                let extra = unmarked(completion).into_iter().chain([found]).collect();
                (completion.kind, completion.value) = (EventKind::Ok, Value::Nil);
                completion.details = Details::new(None, extra);
            }
            "delete" | "remove" if says_nothing_is_there(error) => {
                fail(completion, if self.is_set { "absent" } else { "not-found" });
            }
            "cas" if says_unequal(error) => fail(completion, "precondition-failed"),
            f if is_in_doubt(completion) && (is_refused || is_lost || asks_for_a_value(f)) => {
                if is_refused {
                    completion.kind = EventKind::Fail;
                }
                completion.details = Details::new(completion.error().cloned(), unmarked(completion));
            }
            _ => {}
        }
    }
}

/// Whether a completion has the argument for a result, as in Jepsen's histories.
fn is_argument(invocation: &Event, completion: &Event) -> bool {
    completion.value == invocation.value && !completion.f.ends_with(AND_GET)
}

/// Says that an operation certainly had no effect, and why.
fn fail(completion: &mut Event, error: &str) {
    completion.kind = EventKind::Fail;
    completion.details = Details::new(Some(error.into()), unmarked(completion));
}

fn put_in_doubt(completion: &mut Event) {
    let extra = completion.extra().iter().cloned().chain(mark(true)).collect();
    completion.details = Details::new(completion.error().cloned(), extra);
}

/// Whether an error says that a `cas` found another value.
fn says_unequal(error: &Value) -> bool {
    let letters: String = letters(error.as_text().unwrap_or_default()).collect();
    let words = ["preconditionfailed", "conditionalcheckfailed", "comparefailed"];
    *error == Value::Int(412) || words.iter().any(|words| letters.contains(words))
}

/// Whether an operation may have taken effect, or still may, that ended with this error: its answer was lost, or the server did not know more.
pub(super) fn leaves_open(error: &Value) -> bool {
    const SENT: &str = "timeout timedout deadline reset closed";
    const LOST: &str = "connect pipe eof cancel interrupt crash lost unavailable unreachable unknown internal servererror gateway network \
                        socket shutdown stopped leader quorum";
    let letters: String = letters(&error.to_string()).collect();
    let has_one_of = |words: &str| words.split_ascii_whitespace().any(|word| letters.contains(word));
    // If a connection is refused, nothing was sent, unless the error also says that an answer did not come: then an earlier attempt may have been sent.
    let is_lost = has_one_of(SENT) || has_one_of(LOST) && !letters.contains("refused");
    matches!(error, Value::Bool(_)) || status(error) == Some(EventKind::Info) || is_lost
}
