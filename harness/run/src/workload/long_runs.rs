//! Runs the workloads in parts against systems with planted anomalies, and compares the check by
//! parts with the ordinary check of the whole history.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use labrys_checker::Budget;
use labrys_checker::lasting::Promise;
use labrys_checker::observer::{Observation, Planned};
use labrys_checker::verdict::{Validity, Verdict};
use labrys_checker::violation::Violation;
use labrys_config::TestConfig;
use labrys_config::verdict::{check_run, spec_of};
use labrys_history::faults::{Action, Family, FaultEvent, Phase};
use labrys_history::{Event, EventKind, History, Value, is_write, write_json_lines};
use labrys_import::{PartFiles, PartsCheck};
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::parts::{Borders, Division, Parts};
use labrys_workloads::testing::Reply;
use labrys_workloads::transactions::steps_of;
use labrys_workloads::{Op, Outcome, WORKLOADS};

use super::simulated::{Moment, Recording, config_of};

const MS: u64 = 1_000_000;

/// Ends a part after a number of operations, and notes each event with the operation after it.
struct Counted {
    operations: Arc<AtomicU64>,
    per_part: u64,
    due_at: AtomicU64,
    events: Mutex<Vec<(u64, Observation)>>,
}

impl Borders for Counted {
    fn is_due(&self) -> bool {
        self.operations.load(Relaxed) >= self.due_at.load(Relaxed)
    }

    fn retire_keys(&self) {
        self.events.lock().unwrap().push((self.operations.load(Relaxed), Observation::KeysRetired));
    }

    fn has_room(&self) -> bool {
        true
    }

    fn begin_part(&self, first_key: i64) {
        let mut events = self.events.lock().unwrap();
        let part =
            events.iter().filter(|(_, it)| *it != Observation::KeysRetired).count() as u32 + 2;
        events.push((self.operations.load(Relaxed), Observation::PartBegan { part, first_key }));
        self.due_at.store(self.operations.load(Relaxed) + self.per_part, Relaxed);
    }
}

/// Returns the parts of a run of about 2,000 operations in 2 s.
fn record(
    config: &TestConfig,
    per_part: u64,
    mut system: impl FnMut(Moment, &Op) -> Reply + 'static,
) -> Vec<Vec<Event>> {
    let operations = Arc::new(AtomicU64::new(0));
    let borders = Arc::new(Counted {
        operations: Arc::clone(&operations),
        per_part,
        due_at: per_part.into(),
        events: Mutex::default(),
    });
    let entry = labrys_workloads::entry(&config.workload).unwrap();
    let build = Box::new(|options: &_| entry.build_under(options));
    let parts = Parts::new(&config.workload_options(), entry, build, borders.clone());
    let mut recording = Recording::new(config, move |moment, op| {
        operations.fetch_add(1, Relaxed);
        system(moment, op)
    });
    recording.run(parts.main_phase(), false);
    recording.run_final_phase(parts.last_part());
    parts.all_retired_keys().into_iter().for_each(|reads| recording.run(reads, true));
    recording.observe(&Observation::RunEnded);

    let mut borders = std::mem::take(&mut *borders.events.lock().unwrap()).into_iter().peekable();
    let mut parts = vec![Vec::new()];
    let (mut index, mut invoked, mut open) = (0.., 0, 0);
    for event in recording.events {
        while let Some((_, seen)) = borders.next_if(|(at, _)| *at == invoked && open == 0) {
            if seen != Observation::KeysRetired {
                parts.push(Vec::new());
            }
            parts.last_mut().unwrap().push(seen.draft().at(index.next().unwrap(), event.time_ns));
        }
        if event.kind == EventKind::Invoke {
            (invoked, open) = (invoked + 1, open + 1);
        } else if event.process.is_client() {
            open -= 1;
        }
        parts.last_mut().unwrap().push(Event { index: index.next().unwrap(), ..event });
    }
    assert_eq!(borders.next(), None, "an operation was open at a border");
    parts
}

/// Returns the check after all `parts`, some of which are compressed, and their directory.
fn check_of(config: &TestConfig, parts: &[Vec<Event>]) -> (PartsCheck, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let files = PartFiles::of_run(directory.path());
    fs::create_dir(files.directory()).unwrap();
    let mut check = PartsCheck::new(files.clone(), spec_of(config).unwrap(), &[]);
    for (number, part) in (1..).zip(parts) {
        write_json_lines(&mut fs::File::create(files.plain(number)).unwrap(), part).unwrap();
        check.check_next();
        if number % 2 == 1 {
            files.compress(number).unwrap();
        }
    }
    (check, directory)
}

fn history(events: &[Event]) -> History {
    History::new(events.to_vec()).unwrap()
}

/// Returns the verdict by parts, which must agree with that of the whole.
fn agreed(
    options: &str,
    per_part: u64,
    system: impl FnMut(Moment, &Op) -> Reply + 'static,
) -> Verdict {
    agreed_after(|_| {}, options, per_part, system)
}

/// Like [`agreed`], after `edit` has changed the parts.
fn agreed_after(
    edit: impl FnOnce(&mut [Vec<Event>]),
    options: &str,
    per_part: u64,
    system: impl FnMut(Moment, &Op) -> Reply + 'static,
) -> Verdict {
    let config = config_of(&format!(
        "time-limit = '2s'\nrate = 1000.0\nconcurrency = 6\nops-per-key = 30\n\
         unique-values = true\n{options}"
    ));
    let mut parts = record(&config, per_part, system);
    edit(&mut parts);
    (0..).zip(parts.iter_mut().flatten()).for_each(|(index, event)| event.index = index);
    assert!(parts.len() > 2, "{options}");
    let whole = check_run(&config, &history(&parts.concat()), Budget::unlimited()).unwrap();
    let (last, finished) = parts.split_last().unwrap();
    let (check, _directory) = check_of(&config, finished);
    let so_far = check.so_far(history(last), &AtomicBool::new(false)).unwrap();
    let (verdict, outline) = check.finish(history(last)).unwrap();

    let reasons = |verdict: &Verdict| -> Vec<String> {
        verdict.checks.iter().map(|check| format!("{}: {}", check.checker, check.reason)).collect()
    };
    let context = format!("{options}, {per_part}\n{:?}\n{:?}", reasons(&verdict), reasons(&whole));
    assert_eq!(verdict.validity, whole.validity, "{context}");
    assert!(
        so_far.validity != Validity::Invalid || whole.validity == Validity::Invalid,
        "{context}"
    );
    let checkers = |verdict| -> BTreeSet<String> {
        Violation::all(verdict).into_iter().map(|it| it.id.checker).collect()
    };
    assert_eq!(checkers(&verdict), checkers(&whole), "{context}");
    let [coverage, of_whole] = [&verdict, &whole].map(|it| it.coverage.as_ref().unwrap());
    assert_eq!(coverage.longest_outage, of_whole.longest_outage, "{context}");
    let operations = parts.iter().flatten().filter(|it| it.kind == EventKind::Invoke).count();
    assert_eq!(
        verdict.long_run.as_ref().unwrap().outcomes().iter().sum::<u64>(),
        operations as u64
    );
    // The report finds what the evidence names, in a history that can be stored.
    history(&outline.events().to_vec());
    for evidence in verdict.checks.iter().flat_map(|check| check.violations()).take(1) {
        let named = evidence.statement().map(|(_, events)| events).unwrap_or_default();
        assert!(named.iter().all(|index| outline.event(*index).is_some()), "{context}");
    }
    verdict
}

fn keys(op: &Op) -> Vec<i64> {
    let steps = steps_of(op).into_iter().flatten().map(|step| step.key);
    op.key.clone().into_iter().chain(steps).filter_map(|key| key.as_int()).collect()
}

fn reply(map: &InMemory, moment: Moment, op: &Op) -> Reply {
    Reply { latency_ns: (1 + moment.number % 4) * MS, outcome: map.perform(op) }
}

fn with_keys() -> impl Iterator<Item = String> {
    let entries = WORKLOADS.iter().filter(|entry| entry.division == Division::ByKeys);
    let weaker = ["read-committed", "snapshot-isolation"]
        .map(|level| format!("workload = 'list-append'\nconsistency = '{level}'"));
    entries.map(|entry| format!("workload = '{}'", entry.name)).chain(weaker)
}

#[test]
fn writes_that_time_out_may_take_effect_in_any_later_part() {
    for (options, per_part) in with_keys().zip([300, 410, 170].into_iter().cycle()) {
        let map = InMemory::new(Breakage::None);
        let mut delayed = BTreeMap::new();
        let verdict = agreed(&options, per_part, move |moment, op| {
            delayed.remove(&moment.number).inspect(|op| drop(map.perform(op)));
            if moment.number % 37 == 0 && !moment.is_final_phase {
                delayed.insert(moment.number + 1 + moment.number % 900, op.clone());
                return Reply::info(5 * MS);
            }
            reply(&map, moment, op)
        });
        assert_eq!(verdict.validity, Validity::Valid, "{options}: {:?}", verdict.checks);
        let run = verdict.long_run.unwrap();
        assert!(run.late_reads > run.retired_keys && run.retired_keys > 0, "{options}");
    }
}

#[test]
fn the_loss_of_old_keys_is_found_whenever_it_happens() {
    for options in with_keys() {
        for erased_ms in [700, 1_990] {
            let (map, empty) = (InMemory::new(Breakage::None), InMemory::new(Breakage::None));
            let verdict = agreed(&options, 300, move |moment, op| {
                let is_lost =
                    moment.time_ns > erased_ms * MS && keys(op).iter().all(|key| *key < 6);
                reply(if is_lost { &empty } else { &map }, moment, op)
            });
            // A weaker level allows a read of the empty state.
            if !["sessions", "consistency"].iter().any(|word| options.contains(word)) {
                assert_eq!(verdict.validity, Validity::Invalid, "{options} at {erased_ms} ms");
            }
        }
    }
}

#[test]
fn an_anomaly_before_a_border_at_it_or_after_it_is_found() {
    let mut found = 0;
    for options in ["workload = 'register'", "workload = 'list-append'", "workload = 'counter'"] {
        for first in (285..330).step_by(9) {
            let (map, empty) = (InMemory::new(Breakage::None), InMemory::new(Breakage::None));
            let verdict = agreed(options, 300, move |moment, op| {
                reply(
                    if (first..first + 9).contains(&moment.number) { &empty } else { &map },
                    moment,
                    op,
                )
            });
            found += u32::from(verdict.validity == Validity::Invalid);
        }
    }
    assert!(found >= 10, "{found}");
}

#[test]
fn a_retired_key_must_not_go_back_after_a_late_write() {
    let map = InMemory::new(Breakage::None);
    let mut late_writes = BTreeMap::new();
    let mut newest_key = 0;
    let verdict = agreed("workload = 'register'\nkey-count = 1", 300, move |moment, op| {
        let key = keys(op)[0];
        newest_key = newest_key.max(key);
        if &*op.f == "write" && !late_writes.contains_key(&key) {
            late_writes.insert(key, op.value.clone());
            return Reply::info(MS);
        }
        // A part has about 10 keys. Only the samples show the write, and the last reads do not.
        match late_writes.get(&key).filter(|_| key + 15 < newest_key && !moment.is_final_phase) {
            Some(value) => Reply { latency_ns: MS, outcome: Outcome::Ok(value.clone()) },
            None => reply(&map, moment, op),
        }
    });
    assert_eq!(verdict.validity, Validity::Invalid);
}

#[test]
fn an_id_must_differ_from_those_of_all_earlier_parts() {
    let texts = |number: u64| Value::from(format!("id-{number}"));
    let numbers = |number: u64| Value::Int(number.cast_signed());
    for id in [texts, numbers] {
        for (period, expected) in [(u64::MAX, Validity::Valid), (1_500, Validity::Invalid)] {
            let verdict = agreed("workload = 'ids'", 300, move |moment, _| Reply {
                latency_ns: MS,
                outcome: Outcome::Ok(id(moment.number % period)),
            });
            assert_eq!(verdict.validity, expected);
        }
    }
}

#[test]
fn outages_and_shares_are_those_of_the_whole_run() {
    for (limit, expected) in [
        ("max-outage = '700ms'", Validity::Invalid),
        ("max-outage = '900ms'", Validity::Valid),
        ("max-outage-percent = 30", Validity::Invalid),
        ("max-outage-percent = 50", Validity::Valid),
        ("min-success-percent = 85", Validity::Invalid),
        ("min-success-percent = 60", Validity::Valid),
    ] {
        let map = InMemory::new(Breakage::None);
        // Reads go on, so the outage has borders in it.
        let verdict = agreed(&format!("workload = 'register'\n{limit}"), 170, move |moment, op| {
            if (500 * MS..1_300 * MS).contains(&moment.time_ns) && is_write(&op.f, &op.value) {
                return Reply::fail(MS);
            }
            reply(&map, moment, op)
        });
        assert_eq!(verdict.validity, expected, "{limit}: {:?}", verdict.checks);
    }
}

/// Adds a promise to stay available, and a pause of n1 from 400 ms to 1,500 ms.
fn promise_under_pause(parts: &mut [Vec<Event>], deadline_ms: u64) {
    let planned = Planned {
        client_nodes: ["n1", "n2", "n3"].map(str::to_owned).to_vec(),
        client_period: 6,
        promise: Some(Promise { deadline_ms, except: Default::default() }),
        ..Planned::default()
    };
    parts[0][1] = Observation::Planned(planned).draft().at(1, 0);
    for (time_ns, action) in [(400 * MS, Action::Apply), (1_500 * MS, Action::Undo)] {
        let mut fault = FaultEvent::new(0, action, Phase::Complete, Family::Pause);
        fault.details.name = Some("pause".to_owned());
        fault.details.nodes.push("n1".to_owned());
        let part = parts.iter_mut().rfind(|part| part[0].time_ns <= time_ns).unwrap();
        let position = part.partition_point(|event| event.time_ns <= time_ns);
        part.insert(position, fault.draft().at(0, time_ns));
    }
}

#[test]
fn a_promise_is_judged_across_borders() {
    for (deadline_ms, expected) in [(300, Validity::Invalid), (900, Validity::Valid)] {
        let map = InMemory::new(Breakage::None);
        let edit = |parts: &mut [_]| promise_under_pause(parts, deadline_ms);
        let verdict = agreed_after(edit, "workload = 'register'", 170, move |moment, op| {
            if (500 * MS..1_300 * MS).contains(&moment.time_ns) && is_write(&op.f, &op.value) {
                return Reply::fail(MS);
            }
            reply(&map, moment, op)
        });
        assert_eq!(verdict.validity, expected, "{deadline_ms}: {:?}", verdict.checks);
    }
}

#[test]
fn a_run_that_lacks_a_part_or_its_end_or_an_old_key_is_not_valid() {
    let config =
        config_of("time-limit = '1s'\nrate = 1000.0\nops-per-key = 30\nrecovery-timeout = '1s'");
    let map = InMemory::new(Breakage::None);
    let mut parts = record(&config, 200, move |moment, op| {
        if moment.is_final_phase && keys(op) == [0] {
            Reply::fail(MS)
        } else {
            reply(&map, moment, op)
        }
    });
    let reason = |finished: &[Vec<Event>], last: &[Event]| {
        let (check, _directory) = check_of(&config, finished);
        let (verdict, _) = check.finish(history(last)).unwrap();
        assert!(verdict.validity.is_unknown());
        verdict.checks.iter().map(|check| check.reason.as_str()).collect::<String>()
    };
    let last = parts.pop().unwrap();
    assert!(reason(&parts, &last).contains("1 of "));
    assert!(reason(&parts, &[]).contains("The run was killed"));
    assert!(check_run(&config, &history(&parts[1]), Budget::unlimited()).is_err());
    parts[1].truncate(1);
    assert!(reason(&parts, &last).contains("part 3 could not be checked: events before it"));
}
