//! Formats linearizations, the parts missing from an explanation, and the configurations that were
//! still possible just before a violation. A configuration is a state of the model together with
//! the pending operations that were linearized to reach it.

use std::fmt::Write as _;

use labrys_checker::verdict::{Configuration, CutShort, ExplanationPart, Verdict};
use labrys_history::History;

use crate::describe::{count, plural, sentence, shortened};
use crate::violations::{find, key_text};

/// Number of operations shown at each end of a linearization.
const OPERATIONS_PER_END: usize = 5;
/// Maximum number of partitions whose linearization is shown.
const PARTITIONS_SHOWN: usize = 3;
/// Maximum length of an operation's description, in characters.
const TEXT_LIMIT: usize = 60;
/// Maximum length of the reason for a missing part, in characters.
const REASON_LIMIT: usize = 300;
/// Maximum number of crashed operations that are named.
const CRASHED_NAMED: usize = 8;

/// Lists the pending operations that a configuration has linearized: `#3, #7 linearized`.
pub(crate) fn linearized(configuration: &Configuration) -> String {
    let name = |index: &u64| format!("#{index}");
    let in_flight: Vec<String> = configuration.linearized.iter().map(name).collect();
    let crashed: Vec<String> =
        configuration.crashed.iter().rev().take(CRASHED_NAMED).rev().map(name).collect();
    let more = configuration
        .omitted_crashed
        .saturating_add((configuration.crashed.len() - crashed.len()) as u64);
    let mut description = if in_flight.is_empty() {
        "no pending operation linearized".to_owned()
    } else {
        format!("{} linearized", in_flight.join(", "))
    };
    if !crashed.is_empty() {
        let more = if more > 0 { format!(" and {} more", count(more)) } else { String::new() };
        let _ = write!(description, ", crashed {}{more} taking effect", crashed.join(", "));
    }
    description
}

/// Describes a part that is missing from an explanation:
/// `the minimal counterexample (the time limit of 1s ran out)`.
pub(crate) fn missing_part(cut_short: &CutShort) -> String {
    let what = match cut_short.part {
        ExplanationPart::ShortestPrefix => "the shortest prefix that is not linearizable",
        ExplanationPart::LongestLinearization => "the longest linearization before the violation",
        ExplanationPart::SurvivingConfigurations => "the other states that were possible",
        ExplanationPart::MinimalHistory => "the minimal counterexample",
    };
    format!("{what} ({})", shortened(&cut_short.reason, REASON_LIMIT))
}

/// Formats the first and last operations of each linearization in a verdict. Returns an empty
/// string if there is none.
#[must_use]
pub fn linearizations(verdict: &Verdict, history: &History) -> String {
    let _notation = history.notation().enter();
    let operations = history.operations();
    let description = |index: &u64| {
        let operation = find(&operations, *index).map(|position| &operations[position]);
        let description = operation.map_or_else(|| "?".to_owned(), sentence);
        format!("    #{index} {}\n", shortened(&description, TEXT_LIMIT))
    };
    let partitions = verdict.checks.iter().flat_map(|check| &check.partitions);
    let linearizations: Vec<_> = partitions
        .filter_map(|partition| Some((key_text(&partition.key), partition.linearization.as_ref()?)))
        .collect();
    let mut text = String::new();
    for (key, order) in linearizations.iter().take(PARTITIONS_SHOWN) {
        let of_key = key.as_ref().map(|key| format!("of key {} ", shortened(key, TEXT_LIMIT)));
        let length = plural(order.len(), "operation");
        let _ = writeln!(text, "  a linearization {}with {length}:", of_key.unwrap_or_default());
        let first = order.len().min(OPERATIONS_PER_END);
        let last = order.len().saturating_sub(OPERATIONS_PER_END).max(first);
        order[..first].iter().for_each(|index| text.push_str(&description(index)));
        if last > first {
            let _ = writeln!(text, "    … {} more", count(last - first));
        }
        order[last..].iter().for_each(|index| text.push_str(&description(index)));
    }
    let more = linearizations.len().saturating_sub(PARTITIONS_SHOWN);
    if more > 0 {
        let _ = writeln!(text, "  … and {}; --json prints them all", plural(more, "more key"));
    }
    text
}

#[cfg(test)]
mod tests {
    use labrys_checker::CheckConfig;
    use labrys_history::{Event, EventKind, Process, Value};

    use super::*;

    #[test]
    fn a_long_linearization_shows_only_its_first_and_last_steps() {
        let events = (0..40).map(|index| {
            let kind = if index % 2 == 0 { EventKind::Invoke } else { EventKind::Ok };
            Event::new(
                index,
                index,
                Process::Client(0),
                kind,
                "write",
                Value::Int(index as i64 / 2),
            )
        });
        let history = History::from_validated(events.collect());
        let mut config = CheckConfig::linearizable("register", None).unwrap();
        config.context.linearization = true;
        let verdict = config.check(&history).unwrap();
        assert_eq!(
            linearizations(&verdict, &history),
            "  a linearization with 20 operations:\n    #0 write 0\n    #2 write 1\n    #4 write \
             2\n    #6 write 3\n    #8 write 4\n    … 10 more\n    #30 write 15\n    #32 write \
             16\n    #34 write 17\n    #36 write 18\n    #38 write 19\n"
        );
        let without = CheckConfig::linearizable("register", None).unwrap();
        assert_eq!(linearizations(&without.check(&history).unwrap(), &history), "");
    }

    #[test]
    fn a_configuration_lists_its_linearized_operations() {
        let mut configuration = Configuration {
            state: "register = 1".to_owned(),
            linearized: Vec::new(),
            crashed: Vec::new(),
            omitted_crashed: 0,
            candidates: Vec::new(),
        };
        assert_eq!(linearized(&configuration), "no pending operation linearized");
        (configuration.linearized, configuration.crashed) = (vec![3, 7], (10..20).collect());
        assert_eq!(
            linearized(&configuration),
            "#3, #7 linearized, crashed #12, #13, #14, #15, #16, #17, #18, #19 and 2 more taking \
             effect"
        );
    }
}
