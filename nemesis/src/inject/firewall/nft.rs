//! Reads and writes the rules of `nft`. Each fault has tables of its own. No other table can accept
//! what these drop, so order does not matter.

use std::collections::BTreeMap;

use labrys_host::HostError;
use labrys_sort::InsertAll as _;

use super::{Action, Counter, Listing, PREFIX, Payload, Rule, Rules, Stage, Table, word_after};

pub(super) fn list(rules: &Rules<'_>, table: Table) -> Result<Listing, HostError> {
    let name = format!(
        "table {} {PREFIX}{}.{}.{}",
        family(table),
        rules.run_tag,
        rules.fault_id,
        table.stage.name()
    );
    let exists = rules.host.run("nft", &["list", "tables"])?.lines().any(|line| line == name);
    let text = if exists { rules.host.run("nft", &["list", &name])? } else { String::new() };
    let counters: BTreeMap<_, _> = text.lines().filter_map(counter).insert_all();
    let is_complete = rules.of_table(table).all(|(position, _)| counters.contains_key(&position));
    Ok(Listing {
        counters,
        to_install: (!is_complete).then(|| {
            format!("add {name}\ndelete {name}\n{name} {{\n{}\n}}\n", chains(rules, table))
        }),
        to_remove: exists.then(|| format!("delete {name}\n")),
    })
}

fn family(table: Table) -> &'static str {
    if table.is_ipv6 { "ip6" } else { "ip" }
}

fn counter(line: &str) -> Option<(usize, Counter)> {
    let number = |key| word_after(line, key)?.parse::<u64>().ok();
    Some((
        number("comment")?.try_into().ok()?,
        Counter { packets: number("packets")?, bytes: number("bytes")? },
    ))
}

fn chains(rules: &Rules<'_>, table: Table) -> String {
    // Just before the standard chains of the same stage.
    let priority = match table.stage {
        Stage::Mangle => -151,
        Stage::Filter => -1,
    };
    let mut lines = vec!["chain faults {".to_owned()];
    for (position, rule) in rules.of_table(table) {
        lines.push(format!(
            "{} counter {} comment \"{position}\"",
            matches(rule),
            statement(rule.action)
        ));
    }
    lines.push("}".to_owned());
    for hook in rules.hooks(table) {
        lines.push(format!(
            "chain {hook} {{ type filter hook {} priority {priority}; jump faults; }}",
            hook.to_lowercase()
        ));
    }
    lines.join("\n")
}

fn matches(rule: &Rule) -> String {
    let family = family(rule.table());
    let mut words: Vec<_> =
        rule.source.map(|source| format!("{family} saddr {source}")).into_iter().collect();
    words.extend(rule.destination.map(|destination| format!("{family} daddr {destination}")));
    if rule.meets_icmpv6() {
        words.push("meta l4proto != 58".to_owned());
    }
    if let Some(ports) = &rule.ports {
        let (end, numbers) = ports.words();
        words.push(format!("{} {end} {{ {numbers} }}", ports.protocol.name()));
    }
    if let Some(Payload { length_bytes, spares_sack }) = &rule.payload {
        words.push(format!(
            "tcp flags & syn == 0 meta length {}-{}",
            length_bytes.start(),
            length_bytes.end()
        ));
        if *spares_sack {
            words.push("tcp option sack missing".to_owned());
        }
    }
    match rule.action {
        Action::Reset => words.push("tcp flags & rst == 0".to_owned()),
        Action::Duplicate(_) => words.push("iifname != \"lo\"".to_owned()),
        Action::Drop | Action::Queue(_) => {}
    }
    if let Some(permille @ ..1000) = rule.permille {
        words.push(format!("numgen random mod 1000 < {permille}"));
    }
    words.join(" ")
}

fn statement(action: Action) -> String {
    match action {
        Action::Drop => "drop".to_owned(),
        Action::Reset => "reject with tcp reset".to_owned(),
        Action::Duplicate(to) => format!("dup to {to}"),
        Action::Queue(number) => format!("queue num {number} bypass"),
    }
}
