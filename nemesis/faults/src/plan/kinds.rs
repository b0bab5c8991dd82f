//! The fault kinds that users select by name (`--nemesis partition,pause,kill:leader`). A kind is a
//! [`KindSpec`] of the [catalog](super::catalog) or the user's [`OwnKind`], with an optional
//! target.
//!
//! A kind's generator is pure: it maps a random stream and a cluster size to faults with symbolic
//! targets. [`crate::plan`] decides when they happen, and `labrys_nemesis::resolve` decides which
//! nodes they hit.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use labrys_seed::{Rng, Seed};

use super::catalog::kinds_of;
use super::generate::{Generate, KindSpec, TargetChooser};
use super::own::OwnKind;
use super::sequences::{self, SequenceStep, Window};
use super::timing::MINIMUM_INTERVAL_MS;
use super::trials::HANDOVERS;
use crate::lines::serde_as_string;
use crate::types::{Family, Fault, PointAction, RestartData, Target};

const TYPICAL_WINDOW: Window = Window { node_count: 5, duration_ms: 1_000 };

static NONE: KindSpec = KindSpec::new("none", "no faults", |_, _| None);

/// Returns all kinds, in the order of the help text.
pub(crate) fn specs() -> impl Iterator<Item = &'static KindSpec> {
    [&NONE].into_iter().chain(Family::ALL.into_iter().flat_map(kinds_of))
}

/// The prefix of the kinds that come only in trials. It precedes any other.
pub const TRIAL: &str = "trial-";

/// A prefix that changes how the faults of a kind are used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Plain,
    /// Each fault is as short as possible: a killed node restarts within milliseconds.
    Brief,
    /// Each fault hits a minority, which is then [made to matter](sequences::exposed).
    Exposed,
}

impl Style {
    fn prefix(self) -> &'static str {
        match self {
            Style::Plain => "",
            Style::Brief => "brief-",
            Style::Exposed => "exposed-",
        }
    }

    /// Splits the name of a kind into its style and the rest.
    fn of(name: &str) -> (Style, &str) {
        let split = |style: Style| Some((style, name.strip_prefix(style.prefix())?));
        [Style::Brief, Style::Exposed].into_iter().find_map(split).unwrap_or((Style::Plain, name))
    }
}

/// Where the faults of a kind come from.
#[derive(Clone)]
enum Definition {
    BuiltIn(&'static KindSpec),
    Own(Arc<OwnKind>),
}

/// A fault kind with an optional target: `kill` hits random nodes, `kill:leader` the leader.
#[derive(Clone)]
pub struct FaultKind {
    definition: Definition,
    target: Option<Target>,
    style: Style,
    is_in_trials: bool,
}

serde_as_string!(FaultKind);

impl PartialEq for FaultKind {
    fn eq(&self, other: &FaultKind) -> bool {
        (self.name(), &self.target, self.style, self.is_in_trials)
            == (other.name(), &other.target, other.style, other.is_in_trials)
    }
}

impl Eq for FaultKind {}

impl FaultKind {
    /// Returns every kind without a target, in the order of the help text.
    pub fn all() -> impl Iterator<Item = FaultKind> {
        specs().map(|spec| FaultKind {
            definition: Definition::BuiltIn(spec),
            target: None,
            style: Style::Plain,
            is_in_trials: false,
        })
    }

    /// Returns the [name](FaultKind::name) of the kind that `text` denotes, even if that is unknown
    /// or has an interval.
    pub fn name_in(text: &str) -> &str {
        let text = text.strip_prefix(TRIAL).unwrap_or(text);
        Style::of(text.split_once([':', '=']).map_or(text, |(name, _)| name)).1
    }

    /// Returns the name without a prefix and a target.
    pub fn name(&self) -> &str {
        match &self.definition {
            Definition::BuiltIn(spec) => spec.name,
            Definition::Own(own) => own.name(),
        }
    }

    /// Returns the user's target, if any.
    pub fn target(&self) -> Option<&Target> {
        self.target.as_ref()
    }

    /// Returns a short description for help texts.
    pub fn summary(&self) -> &'static str {
        match self.definition {
            Definition::BuiltIn(spec) => spec.summary,
            Definition::Own(_) => "one of your own faults",
        }
    }

    fn prefixes(&self) -> String {
        format!("{}{}", if self.is_in_trials { TRIAL } else { "" }, self.style.prefix())
    }

    /// Returns the kind as it is written without [`TRIAL`].
    pub(super) fn plain_name(&self) -> String {
        FaultKind { is_in_trials: false, ..self.clone() }.to_string()
    }

    /// Returns the label of its random stream.
    pub(crate) fn stream(&self) -> String {
        let plain = match &self.target {
            None => self.name().to_owned(),
            Some(target) => format!("{}-{target}", self.name()),
        };
        self.prefixes() + &plain
    }

    /// Returns the family (partition, kill, disk and so on) that the kind belongs to; `None` for
    /// the kind `none`. A sequence may also contain faults of other families.
    pub fn family(&self) -> Option<Family> {
        if let Definition::Own(own) = &self.definition {
            return Some(own.family());
        }
        Family::ALL
            .into_iter()
            .find(|family| kinds_of(*family).iter().any(|kind| kind.name == self.name()))
    }

    /// Returns whether a machine must support this family for it.
    pub fn needs(&self, family: Family) -> bool {
        // That kind drops only data packets, with a kernel module that network faults need too.
        self.family() == Some(family)
            || family == Family::Network && self.name() == "membership-partitioned"
    }

    /// Returns whether it generates several faults per window.
    pub(crate) fn is_sequence(&self) -> bool {
        self.sequence().is_some() || self.style == Style::Exposed
    }

    fn is_brief(&self) -> bool {
        self.style == Style::Brief
    }

    /// Returns whether it comes only in trials.
    pub fn is_in_trials(&self) -> bool {
        self.is_in_trials || self.is_handovers()
    }

    /// Returns whether it is the kind [`HANDOVERS`].
    pub fn is_handovers(&self) -> bool {
        matches!(self.definition, Definition::BuiltIn(spec) if spec.name == HANDOVERS)
    }

    /// Returns the faults of a typical window.
    pub fn examples(&self) -> Vec<Fault> {
        let steps = self.generate(&mut Seed(0).rng(), TYPICAL_WINDOW);
        steps.into_iter().map(|step| step.fault).collect()
    }

    /// Returns whether a typical window has such a fault.
    fn has(&self, is_such: impl Fn(&Fault) -> bool) -> bool {
        self.examples().iter().any(is_such)
    }

    /// Returns whether it restarts nodes on this data.
    pub fn restarts_on(&self, wanted: RestartData) -> bool {
        self.has(|fault| matches!(fault, Fault::Restart { data, .. } if *data == wanted))
    }

    /// Returns whether its faults fire only when a node reaches an I/O point.
    pub fn waits_for_io_point(&self) -> bool {
        self.has(|fault| matches!(fault, Fault::IoPoint { .. }))
    }

    /// Returns its action, if it is a single fault at an I/O point of a file.
    pub(super) fn point_action(&self) -> Option<PointAction> {
        match self.examples()[..] {
            [Fault::IoPoint { action, .. }] => Some(action),
            _ => None,
        }
    }

    /// Returns whether it sets clocks back, which the other ways to change a clock cannot do.
    pub fn needs_libfaketime(&self) -> bool {
        self.has(|fault| fault.clock_step_ms().is_some_and(i64::is_negative))
    }

    /// Returns whether it cuts client links.
    pub fn cuts_client_links(&self) -> bool {
        self.has(|fault| matches!(fault, Fault::Partition(cut) if cut.shape.cuts_client_links()))
    }

    /// Returns `false` for the kinds that need more drift than a machine's clock supports, or set
    /// it back.
    pub fn is_supported_by_machine_clocks(&self) -> bool {
        !["clock-skew", "clock-partitioned"].contains(&self.name()) && !self.needs_libfaketime()
    }

    /// Returns whether it is a sequence about one leader and its majority, rather than one that
    /// visits every node.
    pub(crate) fn stays_in_group(&self) -> bool {
        self.is_sequence() && self.name() != "upgrade"
    }

    /// Generates the faults of one window. The result is empty for the kind `none`, or if the
    /// cluster is too small.
    pub fn generate(&self, rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
        if window.node_count == 0 {
            return Vec::new();
        }
        if let Some(generate) = self.sequence() {
            return generate(rng, window);
        }
        let nodes = window.node_count;
        if self.style == Style::Exposed {
            return sequences::exposed(rng, window, |rng, target| {
                self.generate_one(rng, &TargetChooser { nodes, target: Some(target) })
            });
        }
        let longest_ms = if self.is_brief() { MINIMUM_INTERVAL_MS } else { u64::MAX };
        let duration_ms = window.duration_ms.min(longest_ms);
        let fault = self.generate_one(rng, &TargetChooser { nodes, target: self.target.as_ref() });
        fault.map(|fault| SequenceStep { offset_ms: 0, duration_ms, fault }).into_iter().collect()
    }

    /// Returns the generator of a kind that is defined as a sequence.
    fn sequence(&self) -> Option<fn(&mut Rng, Window) -> Vec<SequenceStep>> {
        match self.definition {
            Definition::BuiltIn(KindSpec { generate: Generate::Sequence(generate), .. }) => {
                Some(*generate)
            }
            Definition::BuiltIn(_) | Definition::Own(_) => None,
        }
    }

    /// Generates the fault of a kind that is no sequence.
    fn generate_one(&self, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
        match &self.definition {
            Definition::BuiltIn(KindSpec { generate: Generate::One(generate), .. }) => {
                generate(rng, chooser)
            }
            Definition::BuiltIn(_) => None,
            Definition::Own(own) => own.generate(rng, chooser),
        }
    }

    /// Returns whether its faults use the user's target rather than choosing their own.
    fn takes_target(&self) -> bool {
        let parts = self.generate(&mut Seed(0).rng(), TYPICAL_WINDOW);
        !self.is_sequence()
            && matches!(&parts[..], [part] if part.fault.target() == self.target.as_ref())
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        FaultKind::parse(text, &[])
    }
}

impl FaultKind {
    /// Parses a kind, which may be one of the user's `own`.
    pub fn parse(text: &str, own: &[OwnKind]) -> Result<FaultKind, String> {
        let text = text.trim();
        let unknown = |problem: &str| format!("unknown fault kind `{text}`; {problem}");
        let (name, target) =
            text.split_once(':').map_or((text, None), |(name, target)| (name, Some(target)));
        let in_trials = name.strip_prefix(TRIAL);
        let (style, name) = Style::of(in_trials.unwrap_or(name));
        let built_in = specs().find(|spec| spec.name == name).map(Definition::BuiltIn);
        let users = || own.iter().find(|own| own.name() == name).cloned().map(Arc::new);
        let definition = built_in.or_else(|| users().map(Definition::Own)).ok_or_else(|| {
            if let Some(rest) = name.strip_prefix("episode-").or(name.strip_prefix("final-")) {
                return unknown(&format!("write `{TRIAL}{rest}` in place of `{name}`"));
            }
            let similarity = |known: &str| strsim::jaro_winkler(name, known);
            let closest = specs()
                .map(|spec| spec.name)
                .chain(own.iter().map(OwnKind::name))
                .max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
            unknown(&format!(
                "the closest is `{}`, and `labrys test --help` lists all",
                closest.unwrap_or_default()
            ))
        })?;
        let target =
            target.map(str::parse::<Target>).transpose().map_err(|problem| unknown(&problem))?;
        let kind = FaultKind { definition, target, style, is_in_trials: in_trials.is_some() };
        let is_applicable = match style {
            Style::Plain => !kind.is_in_trials || kind.family().is_some() && !kind.is_handovers(),
            Style::Brief => kind.family().is_some() && !kind.is_sequence(),
            Style::Exposed => {
                FaultKind { target: Some(Target::One), style: Style::Plain, ..kind.clone() }
                    .takes_target()
            }
        };
        if !is_applicable {
            return Err(format!(
                "`{text}`: `{}` needs a kind of single faults, such as `kill`",
                kind.prefixes()
            ));
        }
        if kind.target.is_some() && !kind.takes_target() {
            return Err(format!("`{text}`: `{}{name}` takes no target", style.prefix()));
        }
        Ok(kind)
    }
}

impl fmt::Debug for FaultKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "FaultKind({self})")
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.prefixes(), self.name())?;
        self.target.iter().try_for_each(|target| write!(formatter, ":{target}"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::fake::kinds;

    fn window(node_count: usize) -> Window {
        Window { node_count, duration_ms: 5_000 }
    }

    #[test]
    fn names_are_unique_round_trip_and_start_with_their_family() {
        let names: BTreeSet<_> = FaultKind::all().map(|kind| kind.to_string()).collect();
        assert_eq!(names.len(), FaultKind::all().count());
        let mut rng = Seed(1).rng();
        for kind in FaultKind::all() {
            let json = serde_json::to_string(&kind).unwrap();
            assert_eq!(serde_json::from_str::<FaultKind>(&json).unwrap(), kind);
            let windows: Vec<_> = (0..30).map(|_| kind.generate(&mut rng, window(5))).collect();
            let is_empty = windows.iter().any(Vec::is_empty);
            assert_eq!(
                is_empty,
                kind.name() == "none",
                "{kind}: every kind but `none` generates faults for five nodes"
            );
            // The families that a sequence uses besides its own. A testbed that supports the kind's
            // own family supports these too.
            let supporting = match kind.name() {
                "pause-partitioned" | "clock-partitioned" => vec![Family::Partition],
                "membership-partitioned" => vec![Family::Partition, Family::Kill],
                "power-cut-staggered" | "power-cut-syncing" | "power-cut-loop" => {
                    vec![Family::Disk]
                }
                "clock-step" => vec![Family::Kill],
                HANDOVERS => vec![Family::Network, Family::Kill],
                _ => Vec::new(),
            };
            let families: BTreeSet<Family> =
                windows.iter().flatten().map(|part| part.fault.family()).collect();
            assert_eq!(families, kind.family().into_iter().chain(supporting).collect(), "{kind}");
        }
    }

    #[test]
    fn every_kind_takes_a_prefix_or_refuses_it() {
        let mut accepted = BTreeSet::new();
        for (plain, prefix) in
            FaultKind::all().flat_map(|kind| [(kind.clone(), "brief-"), (kind, "exposed-")])
        {
            let name = format!("{prefix}{plain}");
            let Ok(kind) = name.parse::<FaultKind>() else { continue };
            assert_eq!(
                (kind.to_string(), kind.family(), kind == plain),
                (name.clone(), plain.family(), false)
            );
            for (node_count, duration_ms) in
                (1..8).flat_map(|nodes| [1, 17, 400, 6_000].map(|ms| (nodes, ms)))
            {
                let parts =
                    kind.generate(&mut Seed(duration_ms).rng(), Window { node_count, duration_ms });
                let longest_ms = if prefix == "brief-" { duration_ms.min(20) } else { duration_ms };
                assert!(parts.is_sorted_by_key(|part| part.offset_ms), "{name}");
                for part in &parts {
                    assert!(part.duration_ms > 0, "{name}");
                    assert!(part.offset_ms + part.duration_ms <= longest_ms, "{name}");
                }
            }
            accepted.insert(name);
        }
        let names = [
            "brief-kill",
            "exposed-disk-full",
            "exposed-power-cut",
            "brief-kill-election",
            "exposed-kill-election",
            "brief-none",
        ];
        assert_eq!(
            names.map(|name| accepted.contains(name)),
            [true, true, true, false, false, false]
        );
        assert!(
            "exposed-kill:leader".parse::<FaultKind>().unwrap_err().contains("takes no target")
        );
    }

    #[test]
    fn exposure_restarts_the_damaged_nodes_twice_and_then_takes_the_others_away() {
        let kind: FaultKind = "exposed-disk-full".parse().unwrap();
        for seed in 0..20 {
            let parts = kind.generate(&mut Seed(seed).rng(), window(5));
            let nodes = |part: &SequenceStep| match part.fault.target() {
                Some(Target::Numbers(numbers)) => {
                    numbers.clone().into_iter().collect::<BTreeSet<_>>()
                }
                other => panic!("{other:?}"),
            };
            let [damaged, first, second, others] = &parts.iter().map(nodes).collect::<Vec<_>>()[..]
            else {
                panic!("{parts:?}")
            };
            assert!(damaged.len() <= 2 && first == damaged && second == damaged, "{parts:?}");
            assert!(others.is_disjoint(damaged) && others.len() + damaged.len() == 5, "{parts:?}");
            assert!(parts[1..].iter().all(|part| part.fault.family() == Family::Kill));
        }
    }

    #[test]
    fn every_kind_is_documented() {
        let page = include_str!("../../../../docs/faults.md");
        for kind in FaultKind::all().skip(1) {
            // After a family's first kind, the others may be listed by suffix only.
            let rest = kind.family().and_then(|family| kind.name().strip_prefix(family.name()));
            let has = |name: &str| !name.is_empty() && page.contains(&format!("`{name}`"));
            assert!(
                has(kind.name()) || rest.is_some_and(has),
                "docs/faults.md has no `{}`",
                kind.name()
            );
        }
    }

    #[test]
    fn a_misspelt_name_gets_a_suggestion() {
        let text = "partitoin".parse::<FaultKind>().unwrap_err();
        assert!(text.contains("`partitoin`"), "{text}");
        assert!(text.contains("the closest is `partition`"), "{text}");
    }

    #[test]
    fn a_kind_can_be_combined_with_a_target() {
        for (name, stream, target) in [
            ("kill:leader", "kill-leader", "leader"),
            ("partition:minority", "partition-minority", "minority"),
            ("partition:majority", "partition-majority", "majority"),
            (
                "partition-one-way:leader + one of followers",
                "partition-one-way-leader + one of followers",
                "leader + one of followers",
            ),
            ("disk-full:n2", "disk-full-n2", "n2"),
            ("network-loss:#3", "network-loss-#3", "#3"),
            ("membership:followers", "membership-followers", "followers"),
        ] {
            let kind: FaultKind = name.parse().unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(kind.stream(), stream);
            let mut rng = Seed(4).rng();
            for part in (0..20).flat_map(|_| kind.generate(&mut rng, window(5))) {
                assert_eq!(
                    part.fault.target().expect("the fault has a target").to_string(),
                    target,
                    "{name}"
                );
            }
        }
        for (kind, problem) in [
            ("partition-halves:leader", "takes no target"),
            ("kill-election:leader", "takes no target"),
            ("none:leader", "takes no target"),
            ("kill:leader +", "`leader +` is not a target"),
        ] {
            let error = kind.parse::<FaultKind>().unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn partition_chooses_every_shape_and_pause_and_kill_every_target() {
        let mut rng = Seed(2).rng();
        let mut seen = BTreeSet::new();
        for kind in kinds("partition,pause,kill") {
            for _ in 0..200 {
                let [part] = &kind.generate(&mut rng, window(5))[..] else {
                    panic!("{kind} is one fault")
                };
                assert_eq!((part.offset_ms, part.duration_ms), (0, window(5).duration_ms));
                seen.insert(format!("{:?}", part.fault));
            }
        }
        assert_eq!(seen.len(), 7 + 6 + 6, "{seen:?}");
    }

    #[test]
    fn a_single_node_is_never_partitioned_and_no_nodes_have_no_faults() {
        let mut rng = Seed(3).rng();
        for kind in FaultKind::all() {
            let cuts_nodes = |part: &SequenceStep| {
                let Fault::Partition(cut) = &part.fault else { return false };
                !cut.shape.cuts_client_links()
            };
            assert!(!kind.generate(&mut rng, window(1)).iter().any(cuts_nodes), "{kind}");
            assert_eq!(kind.generate(&mut rng, window(0)), []);
        }
    }
}
