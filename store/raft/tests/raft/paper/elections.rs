//! Terms, followers, candidates, RequestVote (paper 5.1, 5.2, 5.4.1; thesis 4.2.3, 9.6).

use super::*;

/// Returns a node in each role, all in term 2.
fn in_every_role() -> Vec<(Role, Solo)> {
    let follower = Solo::new(3, 2, &[1]);
    let mut pre_candidate = Solo::new(3, 2, &[1]);
    pre_candidate.advance(200);
    let mut candidate = Solo::with(Config { pre_vote: false, ..config(1, 3) }, 1, &[1]);
    candidate.advance(200);
    let leader = Solo::leader(1, &[1]);
    let all = [follower, pre_candidate, candidate, leader];
    let roles = [Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader];
    for (role, solo) in roles.iter().zip(&all) {
        assert_eq!((solo.node.status().role, solo.node.status().term), (*role, Term(2)));
    }
    roles.into_iter().zip(all).collect()
}

#[test]
fn higher_term_is_adopted_in_every_role() {
    for (role, mut solo) in in_every_role() {
        solo.append(2, 3, (1, 1), &[], 0);
        let status = solo.node.status();
        assert_eq!(
            (status.role, status.term, status.leader),
            (Role::Follower, Term(3), Some(NodeId(2))),
            "{role:?}"
        );
        assert_eq!(solo.node.hard_state().voted_for, None, "{role:?}");
    }
    // Reference: section 5.1
}

#[test]
fn stale_request_is_rejected_with_the_current_term() {
    for (role, mut solo) in in_every_role() {
        for (body, kind) in [(vote(9, 1), "vote"), (append_body(), "append")] {
            let effects = solo.receive(2, 1, body);
            let replies = messages(&effects);
            assert_eq!(replies.len(), 1, "{role:?} {kind}");
            assert_eq!(replies[0].term, Term(2), "{role:?} {kind}");
            assert!(
                granted(&effects) == Some(false) || matches!(outcome(&effects), Some(Err(_))),
                "{role:?} {kind}"
            );
            assert_eq!(solo.node.status().role, role);
        }
    }
    // Reference: section 5.1
}

fn append_body() -> MessageBody {
    MessageBody::Append {
        prev_index: LogIndex(0),
        prev_term: Term(0),
        entries: Vec::new(),
        commit: LogIndex(0),
        round: 1,
    }
}

#[test]
fn a_heartbeat_keeps_a_follower_from_campaigning() {
    let mut solo = Solo::new(3, 1, &[]);
    for _ in 0..20 {
        solo.append(2, 1, (0, 0), &[], 0);
        assert!(sent(&solo.advance(99)).is_empty());
        assert_eq!(solo.node.status().role, Role::Follower);
    }
    // Reference: section 5.2
}

#[test]
fn a_request_that_is_refused_does_not_keep_a_follower_from_campaigning() {
    let mut solo = Solo::with(Config { pre_vote: false, ..config(1, 3) }, 1, &[1]);
    for _ in 0..4 {
        solo.advance(50);
        solo.receive(2, 1, vote(0, 0));
    }
    assert_eq!(solo.node.status().role, Role::Candidate);
    // Reference: section 5.2 (Figure 2: "without receiving AppendEntries from current leader or
    // granting vote")
}

#[test]
fn election_timeouts_are_random_and_within_their_bounds() {
    let mut timeouts = std::collections::BTreeSet::new();
    for seed in 0..100 {
        let mut solo = Solo::with(Config { seed, ..config(1, 3) }, 1, &[]);
        let fired = (1..=200)
            .find(|_| !sent(&solo.advance(1)).is_empty())
            .expect("a timeout within 200 ms");
        assert!((100..125).contains(&fired), "{fired}");
        timeouts.insert(fired);
    }
    assert!(timeouts.len() > 15, "too few different timeouts: {timeouts:?}");
    // Reference: section 5.2
}

/// Returns the intervals between the first `campaigns` campaigns of a node that gets no replies.
fn waits(config: Config, campaigns: usize) -> Vec<u64> {
    let mut solo = Solo::with(config, 1, &[]);
    let mut wait_ms =
        || (1..=1000).find(|_| !sent(&solo.advance(1)).is_empty()).expect("a campaign");
    (0..campaigns).map(|_| wait_ms()).collect()
}

#[test]
fn failed_campaign_is_retried_quickly_and_then_with_growing_jitter() {
    let wait_range = |position: usize, pre_vote: bool| {
        let of_seed = |seed| waits(Config { seed, pre_vote, ..config(1, 3) }, 6)[position];
        let all: Vec<u64> = (0..100).map(of_seed).collect();
        (all.iter().min().copied().unwrap_or(0), all.iter().max().copied().unwrap_or(0))
    };
    for retry in 1..=3 {
        let (min_ms, max_ms) = wait_range(retry, true);
        assert!(
            min_ms >= 10 && max_ms <= 20,
            "retry {retry} after {min_ms} to {max_ms} ms, the interval is 20 ms"
        );
    }
    let (min_ms, max_ms) = wait_range(4, true);
    assert!(
        min_ms >= 100 && (180..200).contains(&max_ms),
        "later retries wait as in the paper: {min_ms} to {max_ms} ms"
    );
    // Without pre-vote, each retry starts a new term and disrupts other candidates, so the node
    // never retries quickly.
    for (position, limit) in [(0, 125), (1, 150), (2, 200), (5, 200)] {
        let (min_ms, max_ms) = wait_range(position, false);
        assert!(
            min_ms >= 100 && max_ms <= limit && max_ms > limit - 20,
            "{position}: {min_ms} to {max_ms} ms"
        );
    }
    // Reference: section 5.2 (each candidate restarts its randomised timeout); thesis 9.3
}

#[test]
fn a_handicap_lets_all_others_campaign_first_and_is_off_by_default() {
    assert_eq!(config(1, 3).election_handicap, 0);
    let first_wait =
        |seed, election_handicap| waits(Config { seed, election_handicap, ..config(1, 3) }, 1)[0];
    for seed in 0..100 {
        let without = first_wait(seed, 0);
        let with_two = first_wait(seed, 2);
        assert_eq!(with_two, without + 200, "two more election timeouts");
    }
    // The handicap affects only timing: the node still votes and campaigns.
    let mut solo = Solo::with(Config { election_handicap: 2, ..config(1, 3) }, 1, &[]);
    assert_eq!(granted(&solo.receive(2, 2, vote(0, 0))), Some(true));
    solo.advance(400);
    assert_eq!(solo.node.status().role, Role::PreCandidate);
    // Reference: none; see the deviations in PAPER.md
}

#[test]
fn of_two_simultaneous_candidates_one_withdraws() {
    for (log, rival_last, withdraws) in
        [(&[1][..], (1, 1), true), (&[1, 1], (1, 1), false), (&[1], (2, 1), true)]
    {
        let mut solo = Solo::new(3, 1, log);
        solo.advance(200);
        assert_eq!(solo.node.status().role, Role::PreCandidate);
        let pre_vote = MessageBody::PreVote {
            last_index: LogIndex(rival_last.0),
            last_term: Term(rival_last.1),
        };
        let reply = granted(&solo.receive(2, 2, pre_vote));
        let role = solo.node.status().role;
        assert_eq!(
            (reply, role == Role::Follower),
            (Some(withdraws), withdraws),
            "{log:?} {rival_last:?}"
        );
        // A node that has withdrawn ignores replies that grant its abandoned pre-vote, and retries
        // soon if no leader emerges.
        solo.receive(2, 2, MessageBody::PreVoteReply { granted: true });
        let expected = if withdraws { Role::Follower } else { Role::Candidate };
        assert_eq!(solo.node.status().role, expected);
        if withdraws {
            solo.advance(20);
            assert_eq!(solo.node.status().role, Role::PreCandidate);
        }
    }
    // With equal logs, the higher id wins.
    let mut solo = Solo::with(Config { id: NodeId(1), ..config(1, 3) }, 1, &[1]);
    solo.advance(200);
    let pre_vote = MessageBody::PreVote { last_index: LogIndex(1), last_term: Term(1) };
    let message = Message { from: NodeId(3), to: NodeId(1), term: Term(2), body: pre_vote };
    solo.step(Input::Receive(message));
    assert_eq!(solo.node.status().role, Role::Follower);
    // Reference: thesis 9.6; the paper's section 5.2, last paragraph, on ranks
}

#[test]
fn votes_from_non_voters_are_not_recorded() {
    for pre_vote in [false, true] {
        let mut solo = Solo::with(Config { pre_vote, ..config(1, 3) }, 1, &[]);
        solo.advance(200);
        let term = solo.node.status().term.0 + u64::from(pre_vote);
        let before = crate::states::fingerprint(&solo.node);
        for non_voter in 4..9 {
            let body = if pre_vote {
                MessageBody::PreVoteReply { granted: true }
            } else {
                MessageBody::VoteReply { granted: true }
            };
            assert_eq!(solo.receive(non_voter, term, body), []);
        }
        assert_eq!(crate::states::fingerprint(&solo.node), before, "pre-vote {pre_vote}");
    }
    // Reference: thesis 4.2.2 (votes are counted by the configuration in effect)
}

#[test]
fn at_most_one_vote_per_term_and_repeated_requests_get_the_same_reply() {
    let mut solo = Solo::new(5, 1, &[]);
    assert_eq!(granted(&solo.receive(2, 2, vote(0, 0))), Some(true));
    assert_eq!(granted(&solo.receive(3, 2, vote(0, 0))), Some(false));
    assert_eq!(granted(&solo.receive(2, 2, vote(0, 0))), Some(true));
    assert_eq!(
        granted(&solo.receive(3, 3, vote(0, 0))),
        Some(true),
        "a node may vote again in a new term"
    );
    // Reference: section 5.2
}

#[test]
fn a_vote_requires_a_log_that_is_at_least_as_up_to_date() {
    let cases: [(&[u64], (u64, u64), bool); 9] = [
        (&[1], (1, 1), true),
        (&[1], (1, 2), true),
        (&[1], (2, 1), true),
        (&[1, 1], (1, 1), false),
        (&[1, 1], (1, 2), true),
        (&[1, 1], (3, 1), true),
        (&[2], (1, 1), false),
        (&[2], (5, 1), false),
        (&[], (0, 0), true),
    ];
    for (log, (last_index, last_term), expected) in cases {
        let real = Solo::new(3, 2, log).receive(2, 3, vote(last_index, last_term));
        let pre_vote =
            MessageBody::PreVote { last_index: LogIndex(last_index), last_term: Term(last_term) };
        let pre_vote = Solo::new(3, 2, log).receive(2, 3, pre_vote);
        assert_eq!(granted(&real), Some(expected), "{log:?} {last_index}/{last_term}");
        assert_eq!(
            granted(&pre_vote),
            Some(expected),
            "{log:?} {last_index}/{last_term}, pre-vote"
        );
    }
    // Reference: section 5.4.1
}

#[test]
fn vote_is_sent_only_once_it_is_durable() {
    let mut solo = Solo::new(3, 1, &[]);
    solo.slow = true;
    assert_eq!(granted(&solo.receive(2, 2, vote(0, 0))), None);
    assert_eq!(
        granted(&solo.receive(2, 2, vote(0, 0))),
        None,
        "a repeated request gets no reply either"
    );
    let written = solo.batches.last().and_then(|batch| batch.hard_state);
    assert_eq!(written, Some(HardState { term: Term(2), voted_for: Some(NodeId(2)) }));
    let effects = solo.persisted();
    assert_eq!(
        sent(&effects),
        [&MessageBody::VoteReply { granted: true }],
        "the vote is sent only once"
    );
    // Reference: section 5.1 (Figure 2: "updated on stable storage before responding to RPCs")
}

#[test]
fn withheld_vote_is_dropped_when_its_term_ends() {
    let mut solo = Solo::new(5, 1, &[]);
    solo.slow = true;
    solo.receive(2, 2, vote(0, 0));
    solo.receive(3, 3, vote(0, 0));
    let effects = solo.persisted();
    let receivers: Vec<NodeId> = messages(&effects).into_iter().map(|message| message.to).collect();
    assert_eq!(receivers, [NodeId(3)]);
    // Reference: section 5.1
}

#[test]
fn a_candidate_becomes_leader_with_a_majority_of_votes_of_its_term_each_voter_counted_once() {
    let mut solo = Solo::with(Config { pre_vote: false, ..config(1, 5) }, 1, &[]);
    solo.advance(200);
    let yes = MessageBody::VoteReply { granted: true };
    for (from, term, body) in [
        (2, 2, yes.clone()),
        (2, 2, yes.clone()),
        (3, 1, yes.clone()),
        (4, 2, MessageBody::VoteReply { granted: false }),
        (9, 2, yes.clone()),
    ] {
        solo.receive(from, term, body);
        assert_eq!(
            solo.node.status().role,
            Role::Candidate,
            "after the reply of {from} in term {term}"
        );
    }
    solo.receive(5, 2, yes);
    assert_eq!(solo.node.status().role, Role::Leader);
    // Reference: section 5.2
}

#[test]
fn a_candidate_follows_a_leader_of_its_own_term() {
    let mut solo = Solo::with(Config { pre_vote: false, ..config(1, 3) }, 1, &[]);
    solo.advance(200);
    solo.append(2, 2, (0, 0), &[], 0);
    let status = solo.node.status();
    assert_eq!(
        (status.role, status.term, status.leader),
        (Role::Follower, Term(2), Some(NodeId(2)))
    );
    // Reference: section 5.2
}

#[test]
fn a_pre_vote_changes_neither_term_nor_vote_of_any_node() {
    let mut candidate_node = Solo::new(3, 1, &[]);
    candidate_node.advance(200);
    assert_eq!((candidate_node.node.hard_state().term, candidate_node.batches.len()), (Term(1), 0));
    let mut voter = Solo::new(3, 1, &[]);
    let pre_vote = MessageBody::PreVote { last_index: LogIndex(0), last_term: Term(0) };
    assert_eq!(granted(&voter.receive(2, 2, pre_vote.clone())), Some(true));
    assert_eq!(
        granted(&voter.receive(3, 2, pre_vote)),
        Some(true),
        "a pre-vote may be granted to several candidates"
    );
    assert_eq!(voter.node.hard_state(), HardState { term: Term(1), voted_for: None });
    // Reference: thesis, section 9.6
}

#[test]
fn node_with_a_live_leader_ignores_vote_requests_for_an_election_timeout() {
    let pre_vote = MessageBody::PreVote { last_index: LogIndex(9), last_term: Term(9) };
    let mut solo = Solo::new(3, 1, &[]);
    solo.append(2, 1, (0, 0), &[], 0);
    solo.advance(99);
    assert_eq!(granted(&solo.receive(3, 2, pre_vote.clone())), Some(false));
    assert_eq!(granted(&solo.receive(3, 2, vote(9, 9))), None);
    assert_eq!(solo.node.status().term, Term(1));
    let mut leader = Solo::leader(1, &[]);
    assert_eq!(granted(&leader.receive(3, 3, pre_vote.clone())), Some(false));
    leader.receive(3, 3, vote(9, 9));
    assert_eq!((leader.node.status().role, leader.node.status().term), (Role::Leader, Term(2)));
    solo.advance(1);
    assert_eq!(granted(&solo.receive(3, 2, pre_vote)), Some(true));
    assert_eq!(granted(&solo.receive(3, 2, vote(9, 9))), Some(true));
    // Reference: thesis, sections 4.2.3 and 9.6
}
