//! AppendEntries on a follower, and applying entries (paper 5.3).

use super::*;

#[test]
fn committed_entries_are_applied_in_order_once_and_only_up_to_the_commit_index() {
    let mut solo = Solo::new(3, 1, &[]);
    let mut applied = Vec::new();
    for (prev, terms, commit) in
        [((0, 0), [1, 1], 1), ((2, 1), [1, 1], 3), ((2, 1), [1, 1], 3), ((4, 1), [1, 1], 6)]
    {
        for effect in solo.append(2, 1, prev, &terms, commit) {
            if let Effect::Apply { entries } = effect {
                applied.extend(entries.into_iter().map(|(entry, _)| entry.index.0));
            }
        }
        assert_eq!(applied.last().copied(), Some(commit));
    }
    assert_eq!(applied, [1, 2, 3, 4, 5, 6]);
    // Reference: section 5.3
}

#[test]
fn append_or_heartbeat_without_a_matching_previous_entry_is_rejected() {
    for (log, prev) in [(&[1][..], (2, 1)), (&[1, 1], (2, 2)), (&[], (1, 1))] {
        for terms in [&[][..], &[2]] {
            let mut solo = Solo::new(3, 2, log);
            let before = solo.terms();
            let effects = solo.append(2, 2, prev, terms, 9);
            assert!(matches!(outcome(&effects), Some(Err(_))), "{log:?} {prev:?} {terms:?}");
            assert_eq!((solo.terms(), solo.commit()), (before, 0), "{log:?} {prev:?} {terms:?}");
        }
    }
    // Reference: section 5.3
}

#[test]
fn conflicting_entries_are_truncated_and_new_ones_appended() {
    let cases: [(Terms, Position, Terms, Terms); 6] = [
        (&[1, 2], (2, 2), &[3], &[1, 2, 3]),
        (&[1, 2], (1, 1), &[3, 4], &[1, 3, 4]),
        (&[1, 2], (0, 0), &[3, 4], &[3, 4]),
        (&[1, 2], (0, 0), &[1], &[1, 2]),
        (&[1, 2, 3], (1, 1), &[2], &[1, 2, 3]),
        (&[1, 2, 2, 2], (1, 1), &[2, 4], &[1, 2, 4]),
    ];
    for (log, prev, terms, expected) in cases {
        let mut solo = Solo::new(3, 4, log);
        solo.append(2, 4, prev, terms, 0);
        assert_eq!(solo.terms(), expected, "{log:?} {prev:?} {terms:?}");
    }
    // Reference: section 5.3
}

#[test]
fn acknowledgement_is_sent_only_once_the_entries_are_durable() {
    let mut solo = Solo::new(3, 1, &[]);
    solo.slow = true;
    assert_eq!(outcome(&solo.append(2, 1, (0, 0), &[1, 1], 0)), None);
    assert_eq!(
        outcome(&solo.append(2, 1, (0, 0), &[1, 1], 0)),
        None,
        "a duplicate gets no reply either"
    );
    let heartbeat = solo.append(2, 1, (2, 1), &[], 0);
    assert_eq!(
        outcome(&heartbeat),
        Some(Ok(LogIndex(0))),
        "a heartbeat reply carries the durable index"
    );
    assert_eq!(outcome(&solo.persisted()), Some(Ok(LogIndex(2))));
    // Reference: section 5.3; thesis, section 3.8
}

#[test]
fn late_sync_of_replaced_entries_does_not_make_their_replacements_durable() {
    let mut solo = Solo::new(3, 1, &[]);
    solo.slow = true;
    solo.append(2, 1, (0, 0), &[1, 1], 0);
    // The new term is written before its leader's entries.
    solo.append(3, 2, (9, 2), &[], 0);
    let with_term = solo.written;
    solo.append(3, 2, (1, 1), &[2], 0);
    let effects = solo.step(Input::Persisted { sequence: with_term });
    let acknowledged =
        |body: &&MessageBody| matches!(body, MessageBody::AppendReply { outcome: Ok(_), .. });
    let last = sent(&effects).into_iter().rfind(acknowledged);
    assert_eq!(last, Some(&MessageBody::AppendReply { round: 1, outcome: Ok(LogIndex(1)) }));
    // Reference: section 5.3
}

#[test]
fn commit_index_follows_the_leader_only_up_to_the_last_new_entry() {
    let cases = [
        ((3, 1), &[2][..], 3, 3),
        ((3, 1), &[2], 4, 4),
        ((3, 1), &[2], 9, 4),
        ((1, 1), &[], 3, 1),
        ((3, 1), &[], 2, 2),
    ];
    for (prev, terms, leader_commit, expected) in cases {
        let mut solo = Solo::new(3, 2, &[1, 1, 1]);
        solo.append(2, 2, prev, terms, leader_commit);
        assert_eq!(solo.commit(), expected, "{prev:?} {terms:?} {leader_commit}");
    }
    // Reference: section 5.3 (Figure 2, step 5)
}

#[test]
fn rejection_hints_where_the_logs_may_match_by_term() {
    let cases: [(Terms, Position, Position); 4] = [
        (&[1, 1], (9, 5), (2, 1)),
        (&[1, 1, 4, 4, 4, 4], (5, 3), (2, 1)),
        (&[1, 1, 2, 2, 2, 2], (5, 3), (5, 2)),
        (&[4, 4], (2, 3), (0, 0)),
    ];
    for (log, prev, (hint_index, hint_term)) in cases {
        let mut solo = Solo::new(3, 5, log);
        let rejection = AppendRejection {
            rejected: LogIndex(prev.0),
            hint_index: LogIndex(hint_index),
            hint_term: Term(hint_term),
        };
        assert_eq!(
            outcome(&solo.append(2, 5, prev, &[], 0)),
            Some(Err(rejection)),
            "{log:?} {prev:?}"
        );
    }
    // Reference: section 5.3, its end
}
