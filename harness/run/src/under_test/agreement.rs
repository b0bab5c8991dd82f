//! Decides from one round of node statuses whether a group, or a cluster without groups, is ready
//! or has recovered. `names` are those of its nodes. No I/O.

use std::collections::BTreeSet;

use labrys_catalog::clients::NodeStatus;

use super::Readiness;

/// The cluster is ready for clients when every node responds, the leader has committed an entry,
/// and a majority recognizes that leader in its term. Requiring every node catches one that never
/// started.
pub(super) fn is_ready(replies: &[Result<NodeStatus, String>], names: &[String]) -> Readiness {
    let statuses = all(replies)?;
    let leader = newest_leader(&statuses)?;
    let leading = node_name(&statuses, names, leader.member);
    let term = leader.term;
    let following = statuses.iter().filter(|status| follows(status, leader)).count();
    if following <= statuses.len() / 2 {
        return Err(format!(
            "{leading} is the leader of term {term}, but is recognized by only {following} of the \
             nodes"
        ));
    }
    if leader.committed == 0 {
        return Err(format!(
            "{leading} is the leader of term {term}, but has committed nothing yet"
        ));
    }
    Ok(())
}

/// The cluster has recovered when every node responds, recognizes the same leader and term, and has
/// applied everything that the leader has committed.
///
/// Digests are not compared: divergence is for the checker to report.
pub(super) fn has_recovered(replies: &[Result<NodeStatus, String>], names: &[String]) -> Readiness {
    let statuses = all(replies)?;
    let leader = newest_leader(&statuses)?;
    let leading = node_name(&statuses, names, leader.member);
    for status in &statuses {
        let node = node_name(&statuses, names, status.member);
        if !follows(status, leader) {
            let known = status
                .leader
                .map_or_else(|| "no node".to_owned(), |id| node_name(&statuses, names, id));
            return Err(format!(
                "{node} is in term {} with {known} as leader, but {leading} is the leader of term \
                 {}",
                status.term, leader.term
            ));
        }
        if status.applied < leader.committed {
            return Err(format!(
                "{node} has applied {} of the {} entries that {leading} has committed",
                status.applied, leader.committed
            ));
        }
    }
    Ok(())
}

/// Returns the statuses if every node responded with a distinct member ID.
fn all(replies: &[Result<NodeStatus, String>]) -> Result<Vec<&NodeStatus>, String> {
    let statuses: Vec<&NodeStatus> =
        replies.iter().map(Result::as_ref).collect::<Result<_, _>>()?;
    let ids: BTreeSet<u64> = statuses.iter().map(|status| status.member).collect();
    if ids.len() == statuses.len() {
        Ok(statuses)
    } else {
        Err("two nodes report the same member ID".to_owned())
    }
}

/// Returns the leader with the highest term. There may be several, because a deposed leader may not
/// have noticed its replacement yet.
fn newest_leader<'a>(statuses: &[&'a NodeStatus]) -> Result<&'a NodeStatus, String> {
    let leaders = statuses.iter().copied().filter(|status| status.leads());
    leaders.max_by_key(|status| status.term).ok_or_else(|| "no node is the leader".to_owned())
}

fn follows(status: &NodeStatus, leader: &NodeStatus) -> bool {
    status.leader == Some(leader.member) && status.term == leader.term
}

/// Returns the name of the node with this member ID. IDs are not positions: a removed node rejoins
/// with a new one.
fn node_name(statuses: &[&NodeStatus], names: &[String], member: u64) -> String {
    let position = statuses.iter().position(|status| status.member == member);
    position.map_or_else(|| format!("member {member}"), |position| names[position].clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(
        node: u64,
        term: u64,
        leader: Option<u64>,
        commit_index: u64,
    ) -> Result<NodeStatus, String> {
        Ok(NodeStatus {
            member: node,
            term,
            leader,
            committed: commit_index,
            applied: commit_index,
            ..NodeStatus::default()
        })
    }

    fn reason(readiness: Readiness) -> String {
        readiness.expect_err("the cluster must not be ready")
    }

    #[test]
    fn ready_needs_a_majority_and_a_commit() {
        let following = [status(1, 2, Some(1), 1), status(2, 2, Some(1), 0), status(3, 1, None, 0)];
        assert_eq!(is_ready(&following, &labrys_config::inventory::numbered_names(5)), Ok(()));

        let alone = [status(1, 2, Some(1), 1), status(2, 1, None, 0), status(3, 1, None, 0)];
        assert!(
            reason(is_ready(&alone, &labrys_config::inventory::numbered_names(5)))
                .contains("by only 1 of the nodes")
        );
        let nothing =
            [status(1, 2, Some(1), 0), status(2, 2, Some(1), 0), status(3, 2, Some(1), 0)];
        assert!(
            reason(is_ready(&nothing, &labrys_config::inventory::numbered_names(5)))
                .contains("committed nothing")
        );
        let no_leader = [status(1, 2, None, 1), status(2, 2, None, 1), status(3, 2, None, 1)];
        assert_eq!(
            reason(is_ready(&no_leader, &labrys_config::inventory::numbered_names(5))),
            "no node is the leader"
        );
        let silent =
            [status(1, 2, Some(1), 1), status(2, 2, Some(1), 1), Err("refused".to_owned())];
        assert_eq!(
            reason(is_ready(&silent, &labrys_config::inventory::numbered_names(5))),
            "refused"
        );
        let twice = [status(1, 2, Some(1), 1), status(1, 2, Some(1), 1), status(2, 2, Some(1), 1)];
        assert!(
            reason(is_ready(&twice, &labrys_config::inventory::numbered_names(5)))
                .contains("the same")
        );
    }

    #[test]
    fn recovered_needs_every_node_to_have_caught_up() {
        let caught_up =
            [status(1, 2, Some(1), 9), status(2, 2, Some(1), 9), status(3, 2, Some(1), 9)];
        assert_eq!(has_recovered(&caught_up, &labrys_config::inventory::numbered_names(5)), Ok(()));

        let lagging =
            [status(1, 2, Some(1), 9), status(2, 2, Some(1), 9), status(3, 2, Some(1), 8)];
        assert!(
            reason(has_recovered(&lagging, &labrys_config::inventory::numbered_names(5)))
                .contains("n3 has applied 8 of the 9")
        );
        let old_leader =
            [status(1, 2, Some(1), 9), status(2, 3, Some(2), 9), status(3, 3, Some(2), 9)];
        assert!(
            reason(has_recovered(&old_leader, &labrys_config::inventory::numbered_names(5)))
                .contains("n1 is in term 2 with n1 as leader, but n2 is the leader of term 3")
        );
    }
}
