//! Backpressure, and the limit on data.

use super::*;
use crate::disk::SimulatedDisk;
use crate::snapshots::tests::{open, point};

#[test]
fn a_stalled_applier_stops_writes_but_not_heartbeats() {
    for stalled in [&[0][..], &[1, 2]] {
        let mut cluster = Cluster::new(Defects::NONE);
        let leader = cluster.leader();
        let never = SnapshotPolicy { entries: u64::MAX, bytes: u64::MAX };
        for applier in &mut cluster.appliers {
            *applier = Applier::new(applier.machine().clone(), never, Defects::NONE);
        }
        cluster.stalled =
            stalled.iter().map(|offset| ((leader + offset) % 3, Vec::new())).collect();
        let term = cluster.replicas[leader].raft().status().term;
        for session in 1..=14 {
            cluster.request(leader, write(session, Operation::put("x", vec![0; 3 << 20])));
            cluster.advance(40);
        }
        cluster.advance(1000);
        let status = cluster.replicas[leader].raft().status();
        assert_eq!((status.role, status.term, status.commit), (Role::Leader, term, LogIndex(12)));

        for (position, jobs) in std::mem::take(&mut cluster.stalled) {
            let progress = jobs
                .into_iter()
                .filter_map(|job| cluster.appliers[position].handle(job, 0, &mut drop));
            let inputs = progress.map(ReplicaInput::Applied).collect();
            cluster.input(position, inputs);
        }
        assert!(has_result(&cluster.call(leader, put(20, "1")), &StepResult::Put));
    }
}

#[test]
fn entries_wait_for_a_checkpoint_when_memory_is_full() {
    let policy = SnapshotPolicy { entries: u64::MAX, bytes: 100_000 };
    let mut applier =
        Applier::new(Machine::new(MachineOptions::default(), Defects::NONE), policy, Defects::NONE);
    let mut store = open(&SimulatedDisk::new(), Defects::NONE).unwrap();
    let body = Body::Client(Command {
        write_id: WriteId::NONE,
        operation: Operation::put("x", vec![0; 100_000]),
    });
    let payload = Payload::Command(Stamped { time_ms: 0, body }.encode());
    let entries = (1..=7).map(|index| Entry {
        term: Term(1),
        index: LogIndex(index),
        payload: payload.clone(),
    });
    let mut job = ApplyJob::Entries(
        entries.map(|entry| Committed { entry, token: None, query: None }).collect(),
    );
    for applied in [3, 6, 7] {
        let state = applier.handle(job, 0, &mut drop).unwrap().to_save.unwrap();
        assert_eq!(state.applied(), LogIndex(applied));
        job = ApplyJob::Saved(Some(store.take(point(applied), &state).unwrap()));
    }
}

#[test]
fn a_full_store_refuses_new_data_until_some_is_deleted() {
    let mut cluster = Cluster::new(Defects::NONE);
    let leader = cluster.leader();
    cluster.replicas[leader].max_data_bytes = 100;
    assert!(has_result(&cluster.call(leader, put(1, "1")), &StepResult::Put));
    assert!(matches!(
        cluster.call(leader, put(2, "2")),
        Reply::Failed { error: AttemptError::NoSpace, .. }
    ));
    cluster.call(leader, write(3, Operation::Step(Step::Delete { key: "x".into() })));
    assert!(has_result(&cluster.call(leader, put(4, "4")), &StepResult::Put));
}

#[test]
fn changes_of_the_members_that_could_not_be_undone_are_refused() {
    use labrys_raft::Change::{AddLearner, Remove};
    let mut cluster = Cluster::new(Defects::NONE);
    let leader = cluster.leader();
    let [up, down] = [1, 2].map(|offset| NodeId((leader as u64 + offset) % 3 + 1));
    cluster.cut = (4..70).map(NodeId).chain([down]).collect();
    let since_ms = cluster.now_ms + 1;
    cluster.advance(40);
    assert_eq!(
        [up, down].map(|id| cluster.replicas[leader].raft().is_in_doubt(&Remove { id }, since_ms)),
        [Ok(true), Ok(false)]
    );
    cluster.advance(200);
    let mut change = |change| match cluster.call(leader, ClientRequest::Change(change)) {
        Reply::Ok(_) => Ok(()),
        Reply::Failed { detail, .. } => Err(detail),
        other => panic!("{other:?}"),
    };
    let add = |id| AddLearner { id: NodeId(id), address: "n:1".to_owned() };
    assert_eq!(change(Remove { id: up }), Err(ChangeRefusal::NoLiveMajority.to_string()));
    assert_eq!(change(Remove { id: down }), Ok(()));
    assert_eq!(
        change(add(u64::MAX)),
        Err(ChangeRefusal::IdTooHigh { last: NodeId(3) }.to_string())
    );
    assert_eq!(
        (4..70).try_for_each(|id| change(add(id))),
        Err(ChangeRefusal::TooManyLearners.to_string())
    );
}
