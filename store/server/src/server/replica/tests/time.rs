//! Log time and leases across leader changes, and the defects of deposed leaders.

use proptest::prelude::*;

use super::*;

const TTL_MS: u64 = 1000;

impl Cluster {
    /// Retries a write at the current leader until it succeeds. Each attempt uses a new session.
    fn write(&mut self, operation: Operation) -> Done {
        for _ in 0..50 {
            let leader = self.leader();
            let session = 1_000_000 + u128::from(self.next_token);
            let token = self.request(leader, write(session, operation.clone()));
            self.advance(20);
            if let Some(Reply::Ok(Success::Written(written))) = self.replies.get(&token) {
                return written.done.clone();
            }
        }
        panic!("no leader executes {operation:?}");
    }

    fn grant(&mut self, ttl_ms: u64) -> LeaseId {
        match self.write(Operation::GrantLease { ttl_ms }) {
            Done::LeaseGranted { lease } => lease,
            other => panic!("{other:?}"),
        }
    }

    fn cut_off(&mut self, position: usize) {
        self.cut = vec![NodeId(position as u64 + 1)];
    }

    /// Counts the replicas that have `lease`, which must be the only lease.
    fn holders(&self, lease: LeaseId) -> usize {
        let has = |replica: &&Replica| {
            replica.progress.next_expiry.is_some_and(|(_, first)| first == lease)
        };
        self.replicas.iter().filter(has).count()
    }
}

#[derive(Clone, Debug)]
enum Event {
    Pass(u64),
    CutLeader,
    Heal,
    Write,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (1..30u64).prop_map(|steps| Event::Pass(steps * 5)),
        1 => Just(Event::CutLeader),
        1 => Just(Event::Heal),
        1 => Just(Event::Write),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::machine::tests::properties::cases() / 10))]

    /// For any leader changes and clock offsets, a lease lasts at least its TTL, measured in real
    /// time from the moment it was requested. The lease expires on all nodes once the cluster is
    /// healed, even without writes.
    #[test]
    fn leases_never_expire_early_and_always_expire(
        ahead_ms in prop::array::uniform3(0..1_000_000u64),
        events in prop::collection::vec(event(), 0..12),
    ) {
        let mut cluster = Cluster::new(Defects::NONE);
        cluster.ahead_ms = ahead_ms;
        cluster.leader();
        let requested_ms = cluster.now_ms;
        let lease = cluster.grant(TTL_MS);
        cluster.advance(50);
        for event in events {
            match event {
                Event::Pass(duration_ms) => cluster.advance(duration_ms),
                Event::CutLeader => {
                    let leader = cluster.leader();
                    cluster.cut_off(leader);
                }
                Event::Heal => cluster.cut.clear(),
                Event::Write => drop(cluster.write(Operation::put("x", "1"))),
            }
            if cluster.now_ms < requested_ms + TTL_MS {
                let elapsed_ms = cluster.now_ms - requested_ms;
                prop_assert_eq!(cluster.holders(lease), 3, "at {} ms of {}", elapsed_ms, TTL_MS);
            }
        }
        cluster.cut.clear();
        cluster.leader();
        for _ in 0..100 {
            if cluster.holders(lease) == 0 {
                break;
            }
            cluster.advance(100);
        }
        prop_assert_eq!(cluster.holders(lease), 0, "the leader's tick expires the lease");
        cluster.advance(200);
        let digests = cluster.digests();
        prop_assert!(digests.iter().all(|digest| *digest == digests[0]));
    }
}

/// Pauses the leader for longer than a lease's TTL while its successor renews the lease, then gets
/// the old leader re-elected. Returns whether the lease survived.
fn survives_return_of_old_leader(defects: Defects) -> bool {
    let mut cluster = Cluster::new(defects);
    let old = cluster.leader();
    let lease = cluster.grant(5000);
    cluster.paused = Some(old);
    cluster.cut_off(old);
    for _ in 0..8 {
        cluster.write(Operation::RenewLease { lease });
        cluster.advance(1000);
    }
    cluster.paused = None;
    cluster.advance(5);
    cluster.cut.clear();
    // Cut off each new leader in turn until the old leader wins an election. This takes less than
    // the TTL.
    cluster.write(Operation::RenewLease { lease });
    let renewed_ms = cluster.now_ms;
    while cluster.leader() != old {
        let other = cluster.leader();
        cluster.cut_off(other);
        cluster.leader();
        cluster.cut.clear();
        cluster.advance(100);
        assert!(cluster.now_ms < renewed_ms + 4000, "the old leader was not re-elected");
    }
    cluster.write(Operation::put("x", "1"));
    cluster.advance(200);
    cluster.holders(lease) > 0
}

#[test]
fn with_lease_revoked_by_old_leader_a_renewed_lease_is_revoked() {
    assert!(survives_return_of_old_leader(Defects::NONE));
    assert!(!survives_return_of_old_leader(Defects::NONE.with(Defect::LeaseRevokedByOldLeader)));
}

/// Returns whether a leader that steps down claims that a pending write will never take effect.
fn stepdown(defects: Defects) -> bool {
    let mut cluster = Cluster::new(defects);
    let leader = cluster.leader();
    cluster.cut_off(leader);
    let token = cluster.request(leader, put(1, "1"));
    cluster.advance(500);
    match &cluster.replies[&token] {
        Reply::Failed { error: AttemptError::LeadershipLost, detail } => detail.contains("never"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn with_stepdown_keeps_pending_a_deposed_leader_fails_its_proposals_definitely() {
    assert!(!stepdown(Defects::NONE));
    assert!(stepdown(Defects::NONE.with(Defect::StepdownKeepsPending)));
}

/// Returns what a partitioned leader reads after its own uncommitted write, and what its successor
/// reads.
fn uncommitted(defects: Defects) -> (Option<Option<Bytes>>, Option<Bytes>) {
    let mut cluster = Cluster::new(defects);
    let leader = cluster.leader();
    cluster.cut_off(leader);
    cluster.request(leader, put(1, "never committed"));
    let read = cluster.request(leader, get());
    let shown = cluster.replies.get(&read).cloned().map(value_of);
    cluster.advance(500);
    let next = cluster.leader();
    (shown, value_of(cluster.call(next, get())))
}

#[test]
fn with_txn_read_uncommitted_a_leader_shows_a_write_that_never_happens() {
    assert_eq!(uncommitted(Defects::NONE), (None, None));
    let (shown, committed) = uncommitted(Defects::NONE.with(Defect::TxnReadUncommitted));
    assert_eq!((shown, committed), (Some(Some(Bytes::from_static(b"never committed"))), None));
}

#[test]
fn the_leader_proposes_one_tick_at_a_time_and_none_without_a_lease_that_is_due() {
    let mut cluster = Cluster::new(Defects::NONE);
    let leader = cluster.leader();
    cluster.grant(TTL_MS);
    let before = cluster.replicas[leader].raft().status().last_index;
    cluster.advance(500);
    assert_eq!(cluster.replicas[leader].raft().status().last_index, before, "nothing is due");
    let followers: Vec<NodeId> =
        (0..3).filter(|node| *node != leader).map(|node| NodeId(node as u64 + 1)).collect();
    // The leader's tick cannot be committed while the followers are cut off.
    cluster.advance(TTL_MS - 580);
    cluster.cut = followers;
    cluster.now_ms += 60; // Stays within the election timeout, so the leader does not step down.
    cluster.advance(15);
    assert_eq!(cluster.replicas[leader].raft().status().last_index, LogIndex(before.0 + 1));
}
