use labrys_history::faults::{Action, Family, FaultEvent, Phase};
use labrys_history::{Draft, Event, EventKind, Process, Value};
use labrys_seed::Seed;
use labrys_synthetic::in_order;
use rand::RngExt as _;

use super::*;
use crate::types::lasting::LastingFault;
use crate::types::observer::ExitStatus;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const DEADLINE_MS: u64 = 10_000;
const END_MS: u64 = 40_000;

/// A run of three nodes, of which n1 leads at first.
struct Run(Vec<Event>);

impl Run {
    fn new(except: &[&str]) -> Run {
        let except = except.iter().map(|name| name.parse().unwrap()).collect();
        let mut run = Run(Vec::new());
        let planned = Planned {
            client_nodes: NODES.map(str::to_owned).to_vec(),
            client_period: 3,
            promise: Some(Promise { deadline_ms: DEADLINE_MS, except }),
            ..Planned::default()
        };
        run.see(0, &Observation::Planned(planned));
        run.see(0, &Observation::Leader { node: "n1".to_owned(), term: 1 });
        run.see(END_MS + 2_000, &Observation::RunEnded);
        run
    }

    fn add(&mut self, at_ms: u64, draft: Draft) {
        self.0.push(draft.at(0, at_ms * MILLISECOND_NS));
    }

    fn see(&mut self, at_ms: u64, seen: &Observation) {
        self.add(at_ms, seen.draft());
    }

    /// Adds a fault, given as `kill n1`, `disk-hang n2` or `cut n1>n2 n2>n1`.
    fn fault(&mut self, text: &str, from_ms: u64, until_ms: u64) {
        let (name, rest) = text.split_once(' ').unwrap();
        let family = Family::ALL.into_iter().find(|family| name.starts_with(family.name()));
        let id = self.0.len() as u64;
        for (at_ms, action) in [(from_ms, Action::Apply), (until_ms, Action::Undo)] {
            let family = family.unwrap_or(Family::Partition);
            let mut event = FaultEvent::new(id, action, Phase::Complete, family);
            event.details.what = text.to_owned();
            event.details.name = (family != Family::Partition).then(|| name.to_owned());
            for word in rest.split(' ') {
                match word.split_once('>') {
                    Some((from, to)) => event.details.cut.push((from.to_owned(), to.to_owned())),
                    None => event.details.nodes.push(word.to_owned()),
                }
            }
            self.add(at_ms, event.draft());
        }
    }

    /// Adds a client of a node, which rests for `pause_ms` between operations. `is_served` says
    /// whether one that begins at some time takes 5 ms. Otherwise it times out after a second.
    fn client(&mut self, node: u64, f: &str, pause_ms: u64, is_served: impl Fn(u64) -> bool) {
        let mut process = Process::Client(node + 3 * self.0.len() as u64);
        let mut at_ms = 1 + node;
        while at_ms < END_MS {
            let (kind, took_ms) =
                if is_served(at_ms) { (EventKind::Ok, 5) } else { (EventKind::Info, 1_000) };
            for (at_ms, kind) in [(at_ms, EventKind::Invoke), (at_ms + took_ms, kind)] {
                self.add(at_ms, Draft::new(process.clone(), kind, f, Value::Int(1)));
            }
            process = Process::Client(node + 3 * self.0.len() as u64);
            at_ms += took_ms + pause_ms;
        }
    }

    /// Adds a writer on each node, of which none is served in this period.
    fn out(mut self, from_ms: u64, until_ms: u64) -> Run {
        for node in 0..3 {
            self.client(node, "write", 200, |at_ms| !(from_ms..until_ms).contains(&at_ms));
        }
        self
    }

    fn measured(self) -> (Service, Judgement) {
        let history = in_order(self.0);
        let service = Service::of(&history, &history.operations(), None);
        let judgement = service.judge(&promise_of(&history).unwrap(), &history);
        (service, judgement)
    }

    /// Returns the names of the violations.
    fn violations(self) -> Vec<String> {
        self.measured().1.violations.iter().map(|it| it.name().unwrap().to_owned()).collect()
    }
}

/// The oracle is the outage that was planted. Clients of the broken node, reads and the rate are
/// drawn independently of it.
#[test]
fn no_broken_node_cache_or_low_rate_hides_an_outage_or_invents_one() {
    for seed in 0..150 {
        let rng = &mut Seed(seed).rng();
        let length_ms = [0, 3_000, 6_000, 18_000, 25_000][rng.random_range(0..5)];
        let pause_ms = [100, 400, 1_500][rng.random_range(0..3)];
        let broken_serves: bool = rng.random();
        let mut run = Run::new(&[]);
        run.fault("cut n1>n2 n2>n1 n1>n3 n3>n1", 5_000, 35_000);
        run.client(0, "write", 100, |at_ms| broken_serves || !(5_000..35_000).contains(&at_ms));
        for node in 1..3 {
            run.client(node, "write", pause_ms, |at| !(5_000..5_000 + length_ms).contains(&at));
            if rng.random() {
                run.client(node, "read", 150, |_| true);
            }
        }
        let (service, judgement) = run.measured();
        let measured_ms = service.longest().map_or(0, |outage| outage.duration_ms);
        // Each end of the outage is seen only by the next attempt.
        let precision_ms = if length_ms == 0 { 0 } else { 2 * pause_ms + 1_010 };
        assert!(measured_ms.abs_diff(length_ms) <= precision_ms, "seed {seed}: {measured_ms}");
        assert_eq!(judgement.violations.len(), usize::from(length_ms > DEADLINE_MS), "{seed}");
        let [row] = &service.table().0[..] else { panic!("seed {seed}") };
        assert_eq!((&*row.fault, row.never_served), ("isolated:leader", 0));
        assert!(row.worst_ms.abs_diff(measured_ms) <= 5, "seed {seed}: {row:?}");
    }
}

#[test]
fn each_fault_on_a_minority_is_judged_under_its_name_unless_it_is_an_exception() {
    for (fault, kind) in [
        ("kill n1", "kill:leader"),
        ("power-cut n2", "kill:follower"),
        ("pause n3", "pause:follower"),
        ("cut n1>n2 n2>n1 n1>n3 n3>n1", "isolated:leader"),
        ("cut n2>n1 n3>n1", "deaf:leader"),
        ("cut n1>n2 n3>n2", "deaf:follower"),
        ("cut n1>n2 n1>n3", "mute:leader"),
        ("cut n1>n3 n3>n1", "partial-cut:leader"),
        ("cut n2>n3", "partial-cut:follower"),
        ("disk-full n1", "disk-full:leader"),
        ("disk-errors n2", "disk-errors:follower"),
        ("disk-hang n1", "disk-hang:leader"),
    ] {
        let violations = |except: &[&str]| {
            let mut run = Run::new(except);
            run.fault(fault, 5_000, 30_000);
            run.out(5_000, 30_000).violations()
        };
        let is_other = |other: &LastingFault| other.to_string() != kind;
        let others: Vec<_> = LastingFault::all().filter(is_other).map(String::from).collect();
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        assert_eq!(violations(&others), [kind.replace(':', "-")]);
        assert!(violations(&[kind]).is_empty(), "{kind}");
        assert!(violations(&[kind.split(':').next().unwrap()]).is_empty(), "{kind}");
    }
}

#[test]
fn nothing_is_judged_without_a_healthy_majority_that_has_had_its_time() {
    for (other, from_ms, until_ms) in [
        ("kill n2", 5_000, 30_000),
        ("cut n2>n3", 5_000, 30_000),
        ("cut clients>n2", 5_000, 30_000),
        ("network-delay n1", 5_000, 30_000),
        ("restart-empty n2", 1_000, 2_000),
        ("pause n2", 12_000, 23_000),
    ] {
        let mut run = Run::new(&[]);
        run.fault("kill n1", 5_000, 30_000);
        run.fault(other, from_ms, until_ms);
        assert!(run.out(5_000, 30_000).violations().is_empty(), "{other}");
    }
    let mut run = Run::new(&[]);
    run.fault("restart-empty n2", 1_000, 2_000);
    run.see(3_000, &Observation::AllReady);
    run.fault("kill n1", 5_000, 30_000);
    run.fault("pause n2", 6_000, 7_000);
    assert_eq!(run.out(5_000, 30_000).violations(), ["kill-leader"]);
}

#[test]
fn an_overloaded_machine_turns_a_violation_into_a_doubt() {
    let mut run = Run::new(&[]);
    run.fault("kill n1", 5_000, 30_000);
    run.see(20_000, &Observation::Overloaded { age_ms: 9_000 });
    let (_, judgement) = run.out(5_000, 30_000).measured();
    assert!(judgement.violations.is_empty());
    assert!(judgement.doubt.unwrap().contains("the machine was overloaded for 9 s"));
}

#[test]
fn the_table_counts_the_outages_that_lasted_to_the_end_of_their_fault() {
    let mut run = Run::new(&[]);
    run.fault("kill n1 n2", 5_000, 9_000);
    run.fault("pause n2", 20_000, 24_000);
    run.fault("kill n3", 30_000, 33_000);
    run.fault("pause n3", 29_000, 34_000);
    let (service, _) = run.out(5_000, 9_000).measured();
    assert_eq!(service.longest().unwrap().after.unwrap(), "kill n1 n2");
    let table = service.table();
    let rows = table.0.iter().map(|row| (&*row.fault, row.worst_ms / 1_000, row.never_served));
    assert_eq!(rows.collect::<Vec<_>>(), [("kill:majority", 4, 1), ("pause:follower", 0, 0)]);
}

#[test]
fn either_end_of_a_cut_link_may_be_the_only_node_that_serves() {
    for leader in 0..3 {
        let mut run = Run::new(&[]);
        run.fault("cut n1>n3 n3>n1", 5_000, 30_000);
        for node in 0..3 {
            run.client(node, "write", 50, |_| node == leader);
        }
        assert_eq!(run.measured().0.longest(), None, "{leader}");
    }
}

#[test]
fn writes_of_the_set_up_do_not_hide_the_outage_of_other_functions() {
    let mut run = Run::new(&[]);
    run.client(1, "put", END_MS, |_| true);
    run.fault("kill n1", 5_000, 30_000);
    run.client(2, "reserve", 200, |at_ms| !(5_000..30_000).contains(&at_ms));
    assert_eq!(run.violations(), ["kill-leader"]);
}

#[test]
fn a_spare_is_a_member_once_it_runs_and_a_removed_node_is_none() {
    let violations = |fault, replaced_ms| {
        let mut run = Run::new(&[]);
        for (node, at_ms) in [("n1", 0), ("n2", 0), ("n3", 0), ("n4", replaced_ms)] {
            run.see(at_ms, &Observation::Started { node: node.to_owned(), unix_ms: None });
        }
        let exit = Observation::Exit {
            node: "n3".to_owned(),
            status: ExitStatus::Code(0),
            expected: true,
            excuse: None,
            environment: None,
            log: Vec::new(),
            log_file: None,
            is_restarted: false,
            unix_ms: None,
        };
        run.see(replaced_ms + 1, &exit);
        run.see(replaced_ms + 2, &Observation::AllReady);
        run.fault(fault, 5_000, 30_000);
        run.out(5_000, 30_000).violations()
    };
    assert_eq!(violations("kill n1", 2_000), ["kill-leader"]);
    assert!(violations("kill n1 n3", 35_000).is_empty());
}

#[test]
fn the_first_nodes_are_members_before_their_start_is_recorded() {
    let mut run = Run::new(&[]);
    run.fault("kill n1", 5_000, 30_000);
    for node in NODES {
        run.see(25_000, &Observation::Started { node: node.to_owned(), unix_ms: None });
    }
    assert_eq!(run.out(5_000, 30_000).violations(), ["kill-leader"]);
}
