use labrys_faults::types::{Cut, DiskFault, Fault, Link, PartitionShape, RestartData};
use labrys_host::{CLIENTS, Failpoint};
use labrys_seed::Seed;
use proptest::prelude::*;

use super::*;

const SIZES: [usize; 9] = [1, 2, 3, 4, 5, 6, 7, 8, 11];

fn view(count: usize, leaders: &[&str]) -> View {
    View {
        nodes: (1..=count).map(|number| format!("n{number}")).collect(),
        leaders: leaders.iter().map(ToString::to_string).collect(),
        ..View::default()
    }
}

fn links_of(shape: PartitionShape, view: &View, seed: u64) -> BTreeSet<Link> {
    let Fault::Partition(Cut { links, .. }) =
        resolve(&Fault::partition(shape), view, &mut Seed(seed).rng())
    else {
        panic!("a partition is resolved to links")
    };
    assert!(links.is_sorted(), "{links:?}");
    let set: BTreeSet<Link> = links.iter().cloned().collect();
    assert_eq!(set.len(), links.len(), "duplicate link: {links:?}");
    assert!(set.iter().all(|link| link.from != link.to), "{links:?}");
    set
}

fn nodes_of(target: Target, view: &View, seed: u64) -> Vec<String> {
    let mut rng = Seed(seed).rng();
    let Fault::Kill { target: nodes } =
        resolve(&Fault::Kill { target: target.clone() }, view, &mut rng)
    else {
        panic!("a kill is resolved to nodes")
    };
    let paused = resolve(&Fault::Pause { target }, view, &mut Seed(seed).rng());
    assert_eq!(paused, Fault::Pause { target: nodes.clone() });
    assert!(nodes.iter().all(|node| view.nodes.contains(node)));
    nodes
}

#[test]
fn any_failpoint_resolves_to_one_of_the_systems_if_it_has_any() {
    let fault = Fault::Application { target: Target::All, command: NodeCommandName::AnyFailpoint };
    let command = |view: &View, seed| match resolve(&fault, view, &mut Seed(seed).rng()) {
        Fault::Application { command, .. } => command,
        other => panic!("{other}"),
    };
    let failpoint = |at: &str| Failpoint { at: at.to_owned(), action: "exit".to_owned() };
    let known = View { failpoints: vec![failpoint("a"), failpoint("b")], ..view(3, &[]) };
    let drawn: BTreeSet<String> = (0..20).map(|seed| command(&known, seed).to_string()).collect();
    assert_eq!(drawn, ["exit a", "exit b"].map(str::to_owned).into());
    assert_eq!(command(&view(3, &[]), 1), NodeCommandName::AnyFailpoint);
}

#[test]
fn a_standard_command_that_the_system_lacks_resolves_to_one_that_it_has() {
    let view = View { standard_commands: vec![NodeCommandName::Snapshot], ..view(3, &[]) };
    let defrag = Fault::Application { target: Target::All, command: NodeCommandName::Defrag };
    let resolved = resolve(&defrag, &view, &mut Seed(1).rng());
    assert!(
        matches!(resolved, Fault::Application { command: NodeCommandName::Snapshot, .. }),
        "{resolved}"
    );
}

/// Returns the nodes from which `node` receives, including itself.
fn received_by(node: &str, view: &View, cut: &BTreeSet<Link>) -> BTreeSet<String> {
    let receives =
        |from: &&String| !cut.contains(&Link { from: (*from).clone(), to: node.to_owned() });
    view.nodes.iter().filter(receives).cloned().collect()
}

fn is_symmetric(cut: &BTreeSet<Link>) -> bool {
    cut.iter().all(|link| cut.contains(&Link { from: link.to.clone(), to: link.from.clone() }))
}

/// Returns the sorted sizes of the connected components. Panics unless the cut splits the nodes
/// into disjoint cliques.
fn group_sizes(view: &View, cut: &BTreeSet<Link>) -> Vec<usize> {
    assert!(is_symmetric(cut));
    let groups: BTreeSet<BTreeSet<String>> =
        view.nodes.iter().map(|n| received_by(n, view, cut)).collect();
    let mut sizes: Vec<usize> = groups.iter().map(BTreeSet::len).collect();
    assert_eq!(sizes.iter().sum::<usize>(), view.nodes.len(), "groups overlap: {groups:?}");
    sizes.sort_unstable();
    sizes
}

proptest! {
    #[test]
    fn side_sizes_match_the_shape(
        seed in any::<u64>(),
        count in proptest::sample::select(&SIZES[1..]),
    ) {
        let view = view(count, &["n2", "stranger"]);
        let sizes = |shape| group_sizes(&view, &links_of(shape, &view, seed));
        prop_assert_eq!(sizes(PartitionShape::Halves), vec![count / 2, count.div_ceil(2)]);
        prop_assert_eq!(sizes(PartitionShape::One), vec![1, count - 1]);
        let minority = sizes(PartitionShape::MajorityMinority)[0];
        prop_assert!(minority * 2 < count || count == 2, "{minority}");
        prop_assert!(minority >= if count >= 5 { 2 } else { 1 }, "{minority}");
        let third = sizes(PartitionShape::MinorityThird)[0];
        prop_assert!(third * 3 < count || (third == 1 && count <= 3), "{third}");
        prop_assert!((third + 1) * 3 >= count, "{third}");
    }

    #[test]
    fn the_leader_is_alone_or_with_a_minority(
        seed in any::<u64>(),
        count in proptest::sample::select(&SIZES[1..]),
    ) {
        let view = view(count, &["n2", "stranger"]);
        let cut = links_of(PartitionShape::Leader, &view, seed);
        prop_assert_eq!(received_by("n2", &view, &cut), BTreeSet::from(["n2".to_owned()]));
        prop_assert_eq!(group_sizes(&view, &cut), vec![1, count - 1]);
        let cut = links_of(PartitionShape::LeaderMinority, &view, seed);
        let side = received_by("n2", &view, &cut);
        prop_assert!(side.len() * 2 < count || count == 2, "{side:?}");
        prop_assert_eq!(side.len() >= 2, count >= 5, "{:?}", side);
        prop_assert_eq!(group_sizes(&view, &cut).len(), 2);
    }

    #[test]
    fn a_bridge_receives_from_all_nodes_and_each_side_only_from_itself_and_the_bridge(
        seed in any::<u64>(),
        count in proptest::sample::select(&SIZES[2..]),
    ) {
        let view = view(count, &[]);
        let cut = links_of(PartitionShape::Bridge, &view, seed);
        prop_assert!(is_symmetric(&cut));
        let received: Vec<BTreeSet<String>> =
            view.nodes.iter().map(|n| received_by(n, &view, &cut)).collect();
        prop_assert_eq!(received.iter().filter(|h| h.len() == count).count(), 1);
        let sides: BTreeSet<&BTreeSet<String>> =
            received.iter().filter(|h| h.len() < count).collect();
        prop_assert_eq!(sides.len(), 2);
        // The bridge is counted on both sides.
        prop_assert_eq!(sides.iter().map(|side| side.len()).sum::<usize>(), count + 1);
        let smaller = sides.iter().map(|side| side.len()).min();
        let larger = sides.iter().map(|side| side.len()).max();
        prop_assert!(larger.unwrap() - smaller.unwrap() <= 1);
    }

    #[test]
    fn in_a_ring_of_majorities_each_node_sees_another_majority(
        seed in any::<u64>(),
        count in 3..24_usize,
    ) {
        let view = view(count, &[]);
        let cut = links_of(PartitionShape::MajoritiesRing, &view, seed);
        prop_assert!(is_symmetric(&cut), "connections need both directions");
        let majority = count / 2 + 1;
        let received: Vec<BTreeSet<String>> =
            view.nodes.iter().map(|n| received_by(n, &view, &cut)).collect();
        prop_assert!(received.iter().all(|h| h.len() >= majority));
        prop_assert_eq!(received.iter().collect::<BTreeSet<_>>().len(), count, "{:?}", received);
        // Minimal up to parity: no regular graph has both an odd order and an odd degree.
        let impossible = count % 2 == 1 && (majority - 1) % 2 == 1;
        let largest = received.iter().map(BTreeSet::len).max().unwrap();
        prop_assert_eq!(largest, if impossible { majority + 1 } else { majority });
    }

    #[test]
    fn two_nodes_are_cut_from_each_other_by_every_symmetric_shape(seed in any::<u64>()) {
        let view = view(2, &[]);
        for shape in [
            PartitionShape::Bridge,
            PartitionShape::MajoritiesRing,
            PartitionShape::MajorityMinority,
        ] {
            prop_assert_eq!(links_of(shape, &view, seed).len(), 2);
        }
    }

    #[test]
    fn one_way_cuts_only_one_direction_from_one_side_to_all_others(
        seed in any::<u64>(),
        count in proptest::sample::select(&SIZES[1..]),
    ) {
        let view = view(count, &[]);
        let cut = links_of(PartitionShape::OneWay, &view, seed);
        let from: BTreeSet<&String> = cut.iter().map(|link| &link.from).collect();
        let to: BTreeSet<&String> = cut.iter().map(|link| &link.to).collect();
        prop_assert!(from.is_disjoint(&to));
        prop_assert_eq!(from.len() + to.len(), count);
        prop_assert_eq!(cut.len(), from.len() * to.len());
    }

    #[test]
    fn targets_have_the_expected_sizes(seed in any::<u64>(), count in 1..12_usize) {
        let view = view(count, &["n1"]);
        prop_assert_eq!(nodes_of(Target::One, &view, seed).len(), 1);
        prop_assert_eq!(&nodes_of(Target::All, &view, seed), &view.nodes);
        prop_assert_eq!(nodes_of(Target::Leader, &view, seed), vec!["n1".to_owned()]);
        prop_assert_eq!(nodes_of(Target::Followers, &view, seed), view.nodes[1..].to_vec());
        let minority = nodes_of(Target::Minority, &view, seed).len();
        prop_assert!(minority >= 1 && (minority * 2 < count || (count <= 2 && minority == 1)));
        let majority = nodes_of(Target::Majority, &view, seed).len();
        prop_assert!(majority * 2 > count && (majority < count || count <= 2));
    }

    #[test]
    fn targeted_nodes_are_cut_off_in_the_directions_of_the_shape(
        seed in any::<u64>(),
        count in proptest::sample::select(&SIZES[2..]),
    ) {
        let view = view(count, &["n2"]);
        let pair = || "leader + n1".parse::<Target>().unwrap();
        let cut = links_of(PartitionShape::Apart(pair()), &view, seed);
        prop_assert_eq!(
            received_by("n2", &view, &cut),
            BTreeSet::from(["n1".to_owned(), "n2".to_owned()])
        );
        prop_assert!(is_symmetric(&cut));
        let inbound = links_of(PartitionShape::Inbound(pair()), &view, seed);
        prop_assert_eq!(received_by("n2", &view, &inbound).len(), 2);
        prop_assert_eq!(received_by("n3", &view, &inbound).len(), count);
        let outbound = links_of(PartitionShape::Outbound(pair()), &view, seed);
        prop_assert_eq!(received_by("n1", &view, &outbound).len(), count);
        prop_assert_eq!(received_by("n3", &view, &outbound).len(), count - 2);
        prop_assert!(inbound.is_disjoint(&outbound));
        prop_assert_eq!(inbound.union(&outbound).cloned().collect::<BTreeSet<_>>(), cut);
    }

    #[test]
    fn client_links_of_the_targets_are_cut_in_the_given_direction(
        seed in any::<u64>(),
        count in 1..9_usize,
    ) {
        let view = view(count, &["n1"]);
        let link = |from: &str, to: &str| Link { from: from.to_owned(), to: to.to_owned() };
        let requests = links_of(PartitionShape::ClientRequests(Target::Leader), &view, seed);
        prop_assert_eq!(&requests, &BTreeSet::from([link(CLIENTS, "n1")]));
        let replies = links_of(PartitionShape::ClientReplies(Target::Leader), &view, seed);
        prop_assert_eq!(&replies, &BTreeSet::from([link("n1", CLIENTS)]));
        let both = links_of(PartitionShape::ClientLinks(Target::All), &view, seed);
        prop_assert_eq!(both.len(), 2 * count);
        prop_assert!(both.iter().all(|link| (link.from == CLIENTS) != (link.to == CLIENTS)));
    }

    #[test]
    fn targets_combine_like_sets_and_mean_the_same_leader_throughout(
        seed in any::<u64>(),
        count in 3..9_usize,
    ) {
        let view = view(count, &["n1", "n2"]);
        let nodes = |text: &str| nodes_of(text.parse().unwrap(), &view, seed);
        prop_assert!(nodes("leader & not-leader").is_empty());
        prop_assert_eq!(&nodes("leader + not-leader"), &view.nodes);
        prop_assert_eq!(nodes("not-leader").len(), count - 1);
        prop_assert_eq!(nodes("followers").len(), count - 2);
        prop_assert_eq!(nodes("primaries"), vec!["n1".to_owned(), "n2".to_owned()]);
        let two = nodes("leader + one of followers");
        prop_assert!(
            two.len() == 2 && two.iter().any(|node| node != "n1" && node != "n2"),
            "{two:?}"
        );
        prop_assert!(!nodes("all without n3").contains(&"n3".to_owned()));
        let minority = nodes("minority of not-leader");
        prop_assert!(!minority.is_empty() && minority.len() * 2 < count, "{minority:?}");
        let majority = nodes("majority of (all without n1)");
        prop_assert!(majority.len() * 2 > count && majority.len() < count, "{majority:?}");
        prop_assert_eq!(nodes("#3 + #99"), vec!["n3".to_owned()]);
    }

    #[test]
    fn without_a_known_leader_a_random_node_is_chosen(seed in any::<u64>(), count in 1..8_usize) {
        let view = view(count, &["not-a-node"]);
        prop_assert_eq!(nodes_of(Target::Leader, &view, seed).len(), 1);
        prop_assert_eq!(nodes_of(Target::Followers, &view, seed).len(), count - 1);
        let cut = links_of(PartitionShape::Leader, &view, seed);
        prop_assert_eq!(cut.len(), 2 * (count - 1));
    }
}

#[test]
fn a_single_node_has_no_links_and_no_nodes_have_no_targets() {
    for count in [0, 1] {
        let view = view(count, &[]);
        for shape in [
            PartitionShape::Halves,
            PartitionShape::One,
            PartitionShape::MajorityMinority,
            PartitionShape::Leader,
            PartitionShape::Bridge,
            PartitionShape::MajoritiesRing,
            PartitionShape::OneWay,
            PartitionShape::MinorityThird,
            PartitionShape::LeaderMinority,
            PartitionShape::Apart(Target::One),
            PartitionShape::Outbound(Target::All),
            PartitionShape::InboundData(Target::All),
        ] {
            assert!(links_of(shape, &view, 1).is_empty());
        }
    }
    let no_nodes = View::default();
    for target in
        ["one", "minority", "majority", "all", "leader", "followers", "not-leader", "one of leader"]
    {
        assert!(nodes_of(target.parse().unwrap(), &no_nodes, 1).is_empty());
    }
}

#[test]
fn corruption_never_affects_a_majority_in_one_run_unless_that_was_asked_for() {
    let corrupt = |target: Target, view: &View, seed: u64| {
        // Corruption and restarts share one limit.
        let fault = match seed % 2 {
            0 => Fault::Disk { target, fault: DiskFault::FlipBit },
            _ => Fault::Restart { target, data: RestartData::Stale },
        };
        let resolved = resolve(&fault, view, &mut Seed(seed).rng());
        resolved.corrupted_nodes().into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    for target in [Target::One, Target::Minority, Target::Leader, Target::Followers] {
        let mut view = view(5, &["n3"]);
        let mut corrupted = BTreeSet::new();
        for seed in 0..50 {
            corrupted.extend(corrupt(target.clone(), &view, seed));
            view.corrupted = corrupted.iter().cloned().collect();
            assert!(corrupted.len() <= 2, "{target:?} {corrupted:?}");
            assert!(target == Target::Leader || !corrupt(target.clone(), &view, seed).is_empty());
        }
        assert_eq!(corrupted.len(), if target == Target::Leader { 1 } else { 2 }, "{target:?}");
    }
    assert_eq!(corrupt(Target::All, &view(3, &[]), 1).len(), 3);
    let slow = Fault::Disk { target: Target::Followers, fault: DiskFault::SlowSyncMs(5) };
    assert_eq!(resolve(&slow, &view(3, &["n1"]), &mut Seed(1).rng()).nodes().len(), 2);
}

#[test]
fn every_node_and_every_leader_is_eventually_chosen() {
    let view = view(5, &["n2", "n4"]);
    let targeted = |target: &Target| -> BTreeSet<String> {
        (0..100).flat_map(|seed| nodes_of(target.clone(), &view, seed)).collect()
    };
    assert_eq!(targeted(&Target::One).len(), 5);
    assert_eq!(targeted(&Target::Leader), BTreeSet::from(["n2".to_owned(), "n4".to_owned()]));
    assert_eq!(nodes_of(Target::Followers, &view, 1), ["n1", "n3", "n5"]);
}

#[test]
fn named_nodes_keep_the_order_of_the_view_and_unknown_ones_are_left_out() {
    let view = view(11, &[]);
    let named = Target::Named(vec!["n10".to_owned(), "n2".to_owned(), "n99".to_owned()]);
    assert_eq!(nodes_of(named, &view, 1), ["n2", "n10"]);
}

#[test]
fn descriptions_name_both_sides_of_a_cut() {
    let view = view(3, &["n2"]);
    let describe = |shape| resolve(&Fault::partition(shape), &view, &mut Seed(5).rng()).to_string();
    assert_eq!(describe(PartitionShape::Leader), "partition n2 | n1 n3");
    assert!(describe(PartitionShape::OneWay).contains(" -x-> "));
    assert!(describe(PartitionShape::Bridge).contains(" bridged by "));
    let leader = || Target::Leader;
    assert_eq!(describe(PartitionShape::ClientRequests(leader())), "partition clients -x-> n2");
    assert_eq!(describe(PartitionShape::ClientReplies(leader())), "partition n2 -x-> clients");
    assert_eq!(describe(PartitionShape::ClientLinks(leader())), "partition clients | n2");
}

#[test]
fn the_steps_of_a_sequence_count_from_the_node_that_led_when_it_began() {
    let mut resolver = Resolver::new(Seed(1));
    let mut paused = |target: &str, sequence_at_ms, leaders: &[&str]| {
        let fault = Fault::Pause { target: target.parse().unwrap() };
        resolver
            .resolve(&Scheduled { sequence_at_ms, ..Scheduled::at(50, 1, fault) }, view(5, leaders))
            .nodes()
            .join(" ")
    };
    assert_eq!(paused("leader", Some(10), &["n4", "n2"]), "n4", "the newest term");
    assert_eq!(paused("leader", Some(20), &["n2"]), "n2", "another sequence");
    assert_eq!(paused("leader", Some(10), &["n1"]), "n4");
    assert_eq!(paused("#1 + #3", Some(10), &[]), "n1 n4");
    assert_eq!(paused("#1 + #3", None, &["n4"]), "n1 n3", "a single fault");
    let without_leader: BTreeSet<String> =
        (0..20).map(|_| paused("leader", Some(30), &[])).collect();
    assert_eq!(without_leader.len(), 1, "{without_leader:?}");
}

fn sharded_view() -> View {
    View { groups: crate::fake::groups(), ..view(7, &["n2", "n6"]) }
}

#[test]
fn a_sequence_runs_in_one_group_and_counts_from_its_leader() {
    let config = labrys_faults::plan::PlanConfig {
        groups: crate::fake::groups(),
        ..labrys_faults::plan::PlanConfig::new(
            ["power-cut-staggered", "upgrade"].map(|name| name.parse().unwrap()).into(),
            1_000,
            60_000,
            7,
        )
    };
    let mut resolver = Resolver::new(Seed(1));
    let mut hit = BTreeMap::<_, BTreeSet<String>>::new();
    for step in labrys_faults::plan::plan(Seed(1), &config).schedule.faults {
        if let Fault::PowerCut { target, .. } | Fault::Restart { target, .. } =
            resolver.resolve(&step, sharded_view())
        {
            hit.entry((step.fault.family().name(), step.sequence_at_ms))
                .or_default()
                .extend(target);
        }
    }
    let outcomes: BTreeSet<String> = hit
        .into_iter()
        .map(|((family, _), nodes)| {
            format!("{family} {}", nodes.into_iter().collect::<Vec<_>>().join(" "))
        })
        .collect();
    assert_eq!(
        outcomes.into_iter().collect::<Vec<_>>(),
        ["power-cut n1 n2 n3", "power-cut n4 n5 n6", "restart n1 n2 n3 n4 n5 n6 n7"]
    );
    assert_eq!(
        View { leader_of_sequence: Some(5), ..sharded_view() }.numbered(),
        [5, 3, 4, 6, 0, 1, 2]
    );
}

#[test]
fn data_is_lost_only_on_a_minority_of_each_group() {
    let wipe = Scheduled::at(
        0,
        1,
        Fault::Restart { target: Target::One, data: labrys_faults::types::RestartData::Empty },
    );
    for seed in 0..20 {
        let mut resolver = Resolver::new(Seed(seed));
        (0..100).for_each(|_| drop(resolver.resolve(&wipe, sharded_view())));
        let lost = |group: &Group| {
            group.nodes.iter().filter(|node| resolver.corrupted.contains(*node)).count()
        };
        assert_eq!(crate::fake::groups().iter().map(lost).collect::<Vec<_>>(), [1, 1, 0]);
    }
}

#[test]
fn targets_name_roles_and_groups_and_majorities_are_those_of_a_group() {
    let view = sharded_view();
    let outcomes = |target: &str| {
        let chosen = |seed| {
            chosen_nodes(&target.parse().unwrap(), &[], &view, &mut Seed(seed).rng()).join(" ")
        };
        (0..200).map(chosen).collect::<BTreeSet<String>>().into_iter().collect::<Vec<_>>()
    };
    assert_eq!(outcomes("gateway"), ["n7"]);
    assert_eq!(outcomes("shard without shard-1"), ["n4 n5 n6"]);
    assert_eq!(outcomes("leader of shard-2"), ["n6"]);
    assert_eq!(outcomes("leader of shard"), ["n2", "n6"]);
    assert_eq!(outcomes("majority of shard-1"), ["n1 n2", "n1 n3", "n2 n3"]);
    assert_eq!(outcomes("minority"), view.nodes);
    assert_eq!(outcomes("majority"), ["n1 n2", "n1 n3", "n2 n3", "n4 n5", "n4 n6", "n5 n6", "n7"]);
}

#[test]
fn a_pause_finds_the_node_that_is_up() {
    let view = View { down: vec!["n1".to_owned(), "n3".to_owned()], ..view(3, &[]) };
    for seed in 0..50 {
        assert_eq!(nodes_of(Target::One, &view, seed), ["n2"]);
        assert_eq!(nodes_of(Target::Numbers(vec![1]), &view, seed), ["n1"]);
    }
}
