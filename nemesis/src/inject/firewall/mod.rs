//! Packet rules as data, and the two programs that install them: [`iptables`] and [`nft`].
//!
//! A rule is known by its position among the rules of its fault, which it carries in a comment.
//! Nothing else is ever deleted or flushed.

mod iptables;
mod nft;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use labrys_host::{Firewall, Host, HostError};

use super::journal::RunTag;

/// The start of the name of each chain and table that Labrys creates. The run's tag follows.
const PREFIX: &str = "LABRYS-";

/// The most ports in one rule, which is the limit of iptables.
pub(super) const MAX_PORTS: usize = 15;

/// What is done to which packets. A rule has at least one address, and all are of one IP version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rule {
    pub source: Option<IpAddr>,
    pub destination: Option<IpAddr>,
    pub ports: Option<Ports>,
    pub payload: Option<Payload>,
    /// The share of the matching packets, chosen at random; `None` for all.
    pub permille: Option<u16>,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ports {
    pub protocol: Protocol,
    pub end: End,
    pub numbers: Vec<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Udp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Source,
    Destination,
}

/// TCP segments without SYN, by their size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Payload {
    /// The length of the packet, with its headers.
    pub length_bytes: RangeInclusive<u16>,
    /// Whether segments with a selective acknowledgement are spared.
    pub spares_sack: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Action {
    #[default]
    Drop,
    /// Answers a TCP segment with a reset, unless it is one.
    Reset,
    /// Sends a copy to this address. Copies that arrive through `lo` are not duplicated again.
    Duplicate(IpAddr),
    /// Hands the packet to the process that has bound this queue, or lets it pass if none has.
    Queue(u16),
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        }
    }
}

impl Ports {
    /// Returns the end and the numbers as both programs write them, e.g. `sport` and `2379,2380`.
    fn words(&self) -> (&'static str, String) {
        let end = match self.end {
            End::Source => "sport",
            End::Destination => "dport",
        };
        (end, self.numbers.iter().map(u16::to_string).collect::<Vec<_>>().join(","))
    }
}

impl Rule {
    /// Returns the protocol that it is limited to.
    pub fn protocol(&self) -> Option<Protocol> {
        if self.payload.is_some() || self.action == Action::Reset {
            Some(Protocol::Tcp)
        } else {
            self.ports.as_ref().map(|ports| ports.protocol)
        }
    }

    /// Returns whether it would match ICMPv6, which is spared as ARP is. Without neighbour
    /// discovery, a cut would act in both directions, and outlast its rules.
    fn meets_icmpv6(&self) -> bool {
        self.table().is_ipv6 && self.protocol().is_none()
    }

    fn table(&self) -> Table {
        let stage = match self.action {
            Action::Drop | Action::Reset => Stage::Filter,
            Action::Duplicate(_) | Action::Queue(_) => Stage::Mangle,
        };
        Table {
            is_ipv6: self.source.or(self.destination).is_some_and(|address| address.is_ipv6()),
            stage,
        }
    }
}

/// The rules of one table change atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Table {
    is_ipv6: bool,
    stage: Stage,
}

/// Packets pass `Mangle` first, so a delayed one can still be dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Filter,
    Mangle,
}

impl Stage {
    fn name(self) -> &'static str {
        match self {
            Stage::Filter => "filter",
            Stage::Mangle => "mangle",
        }
    }
}

/// What has matched a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counter {
    pub packets: u64,
    pub bytes: u64,
}

/// What a table has of a fault.
struct Listing {
    /// By the position of the rule.
    counters: BTreeMap<usize, Counter>,
    /// The input that puts all rules of the fault ahead of other people's, unless they are there.
    to_install: Option<String>,
    /// The input that removes them and whatever only they need, unless nothing of that is there.
    to_remove: Option<String>,
}

/// What [`Rules::remove`] has found.
#[derive(Default)]
pub(super) struct Removed {
    /// By the position of the rule.
    pub counters: BTreeMap<usize, Counter>,
    /// Whether some rule was gone, or behind one of another program.
    pub were_disturbed: bool,
}

/// The rules of one fault on one host.
pub(super) struct Rules<'a> {
    pub host: &'a dyn Host,
    /// The firewall of a [shared network](labrys_host::SharedNetwork).
    pub shared: Option<Firewall>,
    pub run_tag: &'a RunTag,
    pub fault_id: u64,
    pub rules: Vec<Rule>,
}

impl Rules<'_> {
    /// Adds the missing rules. This costs two commands for each table.
    pub fn install(&self) -> Result<(), HostError> {
        self.tables()
            .into_iter()
            .try_for_each(|table| self.change(table, self.list(table)?.to_install))
    }

    pub fn are_installed(&self) -> Result<bool, HostError> {
        Ok(self.listings()?.iter().all(|listing| listing.to_install.is_none()))
    }

    /// Removes the rules. Their counters vanish with them, so `removed` gets those even if a later
    /// table fails.
    pub fn remove(&self, removed: &mut Removed) -> Result<(), HostError> {
        for table in self.tables() {
            let listing = self.list(table)?;
            self.change(table, listing.to_remove)?;
            removed.counters.extend(listing.counters);
            removed.were_disturbed |= listing.to_install.is_some();
        }
        Ok(())
    }

    pub fn are_gone(&self) -> Result<bool, HostError> {
        Ok(self.listings()?.iter().all(|listing| listing.to_remove.is_none()))
    }

    fn tables(&self) -> BTreeSet<Table> {
        self.rules.iter().map(Rule::table).collect()
    }

    fn of_table(&self, table: Table) -> impl Iterator<Item = (usize, &Rule)> {
        self.rules.iter().enumerate().filter(move |(_, rule)| rule.table() == table)
    }

    /// Returns where packets meet the rules. Those of a container are forwarded, and replies to
    /// clients are dropped as they leave.
    fn hooks(&self, table: Table) -> &'static [&'static str] {
        match (self.shared, table.stage) {
            (None, _) => &["INPUT"],
            (Some(_), Stage::Mangle) => &["INPUT", "FORWARD"],
            (Some(_), Stage::Filter) => &["INPUT", "FORWARD", "OUTPUT"],
        }
    }

    fn listings(&self) -> Result<Vec<Listing>, HostError> {
        self.tables().into_iter().map(|table| self.list(table)).collect()
    }

    fn list(&self, table: Table) -> Result<Listing, HostError> {
        match self.shared.unwrap_or_default() {
            Firewall::Iptables => iptables::list(self, table),
            Firewall::Nft => nft::list(self, table),
        }
    }

    /// Pipes `input` through a shell, because [`Host::run`] has no standard input.
    fn change(&self, table: Table, input: Option<String>) -> Result<(), HostError> {
        let Some(input) = input else { return Ok(()) };
        let command = match self.shared.unwrap_or_default() {
            Firewall::Iptables => iptables::restore_command(table),
            Firewall::Nft => "nft -f -".to_owned(),
        };
        match self.host.run("sh", &["-c", &format!("printf %s \"$1\" | {command}"), "sh", &input]) {
            Err(HostError::Command { host, detail, exit_code, .. }) => {
                Err(HostError::Command { host, command, detail, exit_code })
            }
            result => result.map(drop),
        }
    }
}

/// Returns the word that follows `key` in a line of a listing, without quotes.
fn word_after<'l>(line: &'l str, key: &str) -> Option<&'l str> {
    line.split_ascii_whitespace()
        .skip_while(|word| *word != key)
        .nth(1)
        .map(|word| word.trim_matches('"'))
}

/// Returns the firewall of a machine: iptables if that works, and otherwise nft.
///
/// # Errors
/// The error of iptables, if neither works.
pub fn find_firewall(host: &dyn Host) -> Result<Firewall, HostError> {
    match host.run("iptables-save", &["-t", "filter"]) {
        Ok(_) => Ok(Firewall::Iptables),
        Err(_) if host.run("nft", &["list", "tables"]).is_ok() => Ok(Firewall::Nft),
        Err(error) => Err(error),
    }
}

/// Returns the chains and tables that one run has on a machine, or that all have. A program that
/// cannot list any cannot have created any.
pub fn firewall_traces(host: &dyn Host, run_tag: Option<&RunTag>) -> BTreeSet<String> {
    let listed = host.run("sh", &["-c", "iptables-save; ip6tables-save; nft list tables; true"]);
    let is_ours = |word: &&str| {
        let tag = word.strip_prefix(PREFIX).and_then(|rest| rest.split('.').next());
        tag.is_some_and(|tag| run_tag.is_none_or(|own| own.to_string() == tag))
    };
    listed
        .iter()
        .flat_map(|text| text.split([' ', ':', '\n']))
        .filter(is_ours)
        .map(str::to_owned)
        .collect()
}
