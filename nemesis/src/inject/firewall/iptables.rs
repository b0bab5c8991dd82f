//! Reads `iptables-save -c`, and writes the input of `iptables-restore --noflush`.
//!
//! In each table, all rules of a run are in one chain. The first rule of each hook jumps to it, so
//! that established connections are affected too. Declaring an existing chain flushes it even with
//! `--noflush`, so the chain is declared only if it is missing.

use labrys_host::HostError;
use labrys_sort::InsertAll as _;

use super::{Action, Counter, Listing, PREFIX, Payload, Rule, Rules, Stage, Table, word_after};

/// How long `iptables-restore` waits for the xtables lock.
const LOCK_WAIT_S: u32 = 5;

fn program(table: Table) -> &'static str {
    if table.is_ipv6 { "ip6tables" } else { "iptables" }
}

pub(super) fn restore_command(table: Table) -> String {
    format!("{}-restore --noflush -w {LOCK_WAIT_S}", program(table))
}

pub(super) fn list(rules: &Rules<'_>, table: Table) -> Result<Listing, HostError> {
    let text =
        rules.host.run(&format!("{}-save", program(table)), &["-c", "-t", table.stage.name()])?;
    Ok(Saved::parse(rules, table, &text).listing())
}

/// A rule as `iptables-save -c` prints it: `[12:1008] -A CHAIN ARGUMENTS`.
struct Line<'a> {
    counter: Counter,
    chain: &'a str,
    arguments: &'a str,
}

impl Line<'_> {
    fn parse(line: &str) -> Option<Line<'_>> {
        let (counter, rest) = line.strip_prefix('[')?.split_once("] -A ")?;
        let (packets, bytes) = counter.split_once(':')?;
        let (chain, arguments) = rest.trim_end().split_once(' ')?;
        Some(Line {
            counter: Counter { packets: packets.parse().ok()?, bytes: bytes.parse().ok()? },
            chain,
            arguments,
        })
    }
}

/// A table, from the perspective of one fault.
struct Saved<'a> {
    rules: &'a Rules<'a>,
    table: Table,
    chain: String,
    has_chain: bool,
    /// The arguments of a jump to the chain.
    jump: String,
    /// The comment of the fault's rules, up to their position.
    comment: String,
    lines: Vec<Line<'a>>,
}

impl<'a> Saved<'a> {
    /// Skips unrelated and malformed lines.
    fn parse(rules: &'a Rules<'a>, table: Table, text: &'a str) -> Saved<'a> {
        let chain = format!("{PREFIX}{}", rules.run_tag);
        let declaration = format!(":{chain} ");
        Saved {
            rules,
            table,
            has_chain: text.lines().any(|line| line.starts_with(&declaration)),
            jump: format!("-j {chain}"),
            chain,
            comment: format!("labrys-{}-{}.", rules.run_tag, rules.fault_id),
            lines: text.lines().filter_map(Line::parse).collect(),
        }
    }

    fn listing(&self) -> Listing {
        let input = |commands: Vec<String>| {
            (!commands.is_empty())
                .then(|| format!("*{}\n{}\nCOMMIT\n", self.table.stage.name(), commands.join("\n")))
        };
        Listing {
            counters: self.own().map(|(position, line)| (position, line.counter)).insert_all(),
            to_install: input(self.to_install()),
            to_remove: input(self.to_remove()),
        }
    }

    fn of_chain(&self, chain: &str) -> impl Iterator<Item = &Line<'a>> {
        self.lines.iter().filter(move |line| line.chain == chain)
    }

    fn own(&self) -> impl Iterator<Item = (usize, &Line<'a>)> {
        self.of_chain(&self.chain).filter_map(|line| {
            let position = word_after(line.arguments, "--comment")?.strip_prefix(&self.comment)?;
            Some((position.parse().ok()?, line))
        })
    }

    fn to_remove_jumps(&self, hook: &str) -> impl Iterator<Item = String> {
        self.of_chain(hook).filter(|line| line.arguments == self.jump).map(deletion)
    }

    fn to_install(&self) -> Vec<String> {
        let Saved { chain, jump, comment, .. } = self;
        let mut commands = Vec::new();
        if !self.has_chain {
            commands.push(format!(":{chain} - [0:0]"));
        }
        for hook in self.rules.hooks(self.table) {
            if self.of_chain(hook).next().is_none_or(|first| first.arguments != jump) {
                commands.extend(self.to_remove_jumps(hook));
                commands.push(format!("-I {hook} 1 {jump}"));
            }
        }
        let present: Vec<_> = self.own().map(|(position, _)| position).collect();
        let own = (1..).zip(self.rules.of_table(self.table));
        for (line, (position, rule)) in own.filter(|(_, (position, _))| !present.contains(position))
        {
            // A packet that a queue has released meets no further rule of the chain.
            let place = match self.table.stage {
                Stage::Mangle => format!("-I {chain} {line}"),
                Stage::Filter => format!("-A {chain}"),
            };
            commands.push(format!(
                "{place} {} -m comment --comment {comment}{position} -j {}",
                matches(rule),
                target(rule.action)
            ));
        }
        commands
    }

    fn to_remove(&self) -> Vec<String> {
        let mut commands: Vec<_> = self.own().map(|(_, line)| deletion(line)).collect();
        if self.has_chain && commands.len() == self.of_chain(&self.chain).count() {
            commands.extend(
                self.rules.hooks(self.table).iter().flat_map(|hook| self.to_remove_jumps(hook)),
            );
            commands.push(format!("-X {}", self.chain));
        }
        commands
    }
}

fn deletion(line: &Line<'_>) -> String {
    format!("-D {} {}", line.chain, line.arguments)
}

fn matches(rule: &Rule) -> String {
    let mut words: Vec<_> = rule.source.map(|source| format!("-s {source}")).into_iter().collect();
    words.extend(rule.destination.map(|destination| format!("-d {destination}")));
    words.extend(rule.protocol().map(|protocol| format!("-p {}", protocol.name())));
    if rule.meets_icmpv6() {
        words.push("! -p 58".to_owned());
    }
    if let Some(ports) = &rule.ports {
        let (end, numbers) = ports.words();
        words.push(format!("-m multiport --{end}s {numbers}"));
    }
    if let Some(Payload { length_bytes, spares_sack }) = &rule.payload {
        let option = if *spares_sack { " ! --tcp-option 5" } else { "" };
        words.push(format!("-m tcp{option} ! --tcp-flags SYN SYN"));
        words.push(format!("-m length --length {}:{}", length_bytes.start(), length_bytes.end()));
    }
    match rule.action {
        Action::Reset => words.push("-m tcp ! --tcp-flags RST RST".to_owned()),
        Action::Duplicate(_) => words.push("! -i lo".to_owned()),
        Action::Drop | Action::Queue(_) => {}
    }
    if let Some(permille) = rule.permille {
        words.push(format!(
            "-m statistic --mode random --probability {:.3}",
            f64::from(permille.min(1000)) / 1000.0
        ));
    }
    words.join(" ")
}

fn target(action: Action) -> String {
    match action {
        Action::Drop => "DROP".to_owned(),
        Action::Reset => "REJECT --reject-with tcp-reset".to_owned(),
        Action::Duplicate(to) => format!("TEE --gateway {to}"),
        Action::Queue(number) => format!("NFQUEUE --queue-num {number} --queue-bypass"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::fake_host;

    /// Output of iptables v1.8.9, with other people's rules and some noise around ours.
    const SAVED: &str = r#"*filter
:LABRYS-t - [0:0]
:LABRYS-t2 - [0:0]
[7:588] -A INPUT -j LABRYS-t
[1:84] -A INPUT -j ACCEPT
[3:252] -A LABRYS-t -s 10.0.0.1/32 -m comment --comment "labrys-t-3.0" -j DROP
[9:900] -A LABRYS-t2 -s 10.0.0.9/32 -m comment --comment labrys-t-3.1 -j DROP
[x:y] -A LABRYS-t
"#;

    fn listing(text: &str, fault_id: u64) -> Listing {
        let rule = Rule { source: "10.0.0.1".parse().ok(), ..Rule::default() };
        let table = rule.table();
        let rules = Rules {
            host: &*fake_host(2),
            shared: None,
            run_tag: &"t".parse().unwrap(),
            fault_id,
            rules: vec![rule],
        };
        Saved::parse(&rules, table, text).listing()
    }

    #[test]
    fn a_fault_counts_and_removes_only_its_own_rules_and_the_last_one_removes_the_chain() {
        let own = listing(SAVED, 3);
        assert_eq!(own.counters, [(0, Counter { packets: 3, bytes: 252 })].into());
        assert_eq!(own.to_install, None);
        assert!(
            own.to_remove
                .unwrap()
                .ends_with("3.0\" -j DROP\n-D INPUT -j LABRYS-t\n-X LABRYS-t\nCOMMIT\n")
        );

        let other = listing(SAVED, 30);
        assert_eq!(other.to_remove, None);
        assert_eq!(
            other.to_install.unwrap(),
            "*filter\n-A LABRYS-t -s 10.0.0.1 -m comment --comment labrys-t-30.0 -j DROP\nCOMMIT\n"
        );
    }

    #[test]
    fn a_jump_behind_another_rule_is_moved_to_the_front() {
        let overtaken = format!("[0:0] -A INPUT -j ACCEPT\n{SAVED}");
        assert_eq!(
            listing(&overtaken, 3).to_install.unwrap(),
            "*filter\n-D INPUT -j LABRYS-t\n-I INPUT 1 -j LABRYS-t\nCOMMIT\n"
        );
    }
}
