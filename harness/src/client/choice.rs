//! Selects the node for a client's next attempt: always the same node, the next one after a
//! failure, or the leader.

use squall_workloads::{CONFLICT, MISMATCH, OVERDRAWN, Outcome};

use super::Bind;

/// One in this many leader-following clients stays pinned to its node. Otherwise all clients would
/// be on the old leader when it is partitioned, and none would write to the new one meanwhile.
const FOLLOWERS_PER_RESIDENT: u32 = 5;

/// Error kinds that are normal responses from a healthy store.
pub(crate) const ANSWERS: [&str; 3] = [MISMATCH, CONFLICT, OVERDRAWN];

/// Tracks a client's current node, and whether its last attempt calls for switching to another.
#[derive(Debug, Clone)]
pub(crate) struct NodeChoice {
    bind: Bind,
    /// Whether the client stays on its node after a timeout, as half do with [`Bind::Follow`].
    is_loyal: bool,
    n_members: usize,
    at: usize,
    /// Whether the last attempt failed, so that a client not bound to its node should switch.
    failed: bool,
    /// Name of the node that the last error redirected to.
    pointed_to: Option<String>,
    /// Whether a redirect, which shows that the store has a leader, switches the client to
    /// [`Bind::Follow`].
    heeds_redirects: bool,
}

/// The destination of a client's next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The node with this index.
    Node(usize),
    /// The leader if one is found, or else the node with this index.
    LeaderOr(usize),
}

impl NodeChoice {
    /// Creates the selector of client `number`, which starts on node `number % n_members`.
    pub(crate) fn new(bind: Bind, number: u32, n_members: usize) -> NodeChoice {
        let stays = bind == Bind::Follow && number % FOLLOWERS_PER_RESIDENT == 2;
        NodeChoice {
            bind: if stays { Bind::Node } else { bind },
            is_loyal: bind == Bind::Follow && number % 2 == 1,
            n_members,
            at: number as usize % n_members,
            failed: bind == Bind::Leader,
            pointed_to: None,
            heeds_redirects: false,
        }
    }

    /// Makes a node-bound client follow redirects, for stores whose leader is known only from
    /// those.
    pub(crate) fn heeding_redirects(self) -> NodeChoice {
        NodeChoice { heeds_redirects: self.bind == Bind::Node, ..self }
    }

    /// Returns the index of the current node.
    pub(crate) fn at(&self) -> usize {
        self.at
    }

    /// Chooses the node for the next attempt, or returns `None` to keep the node and its
    /// connection. `index_of` looks up a node by name.
    pub(crate) fn next(&mut self, place_of: impl Fn(&str) -> Option<usize>) -> Option<Goal> {
        if !self.failed || self.bind == Bind::Node {
            return None;
        }
        self.failed = false;
        let pointed_to = self.pointed_to.take().and_then(|name| place_of(&name));
        let next = (self.at + 1) % self.n_members;
        Some(match (pointed_to, self.bind) {
            (Some(place), _) => Goal::Node(place),
            (None, Bind::Leader) => Goal::LeaderOr(next),
            (None, _) => Goal::Node(next),
        })
    }

    /// Makes the node with this index the current one.
    pub(crate) fn go_to(&mut self, place: usize) {
        self.at = place;
    }

    /// Records the outcome of an attempt. `was_prepared` is false if the operation was never sent.
    pub(crate) fn after(&mut self, outcome: &Outcome, was_prepared: bool) {
        self.failed |= match outcome {
            Outcome::Ok(_) => false,
            // The node responded normally, even though the operation failed.
            Outcome::Failed(note) if ANSWERS.contains(&&*note.kind) => false,
            Outcome::Failed(note) | Outcome::Unknown(note) => {
                !(was_prepared && self.is_loyal && note.kind == "timeout")
            }
        };
        if let Outcome::Failed(note) = outcome {
            self.pointed_to.clone_from(&note.leader);
            if self.heeds_redirects && note.leader.is_some() {
                self.bind = Bind::Follow;
            }
        }
    }

    /// Records that the node did not respond in time.
    pub(crate) fn after_silence(&mut self) {
        self.failed |= !self.is_loyal;
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ErrorNote, Seen};

    use super::*;

    fn failed(kind: &'static str, leader: Option<&str>) -> Outcome {
        let leader = leader.map(str::to_owned);
        Outcome::Failed(ErrorNote { leader, ..ErrorNote::new(kind, "") })
    }

    fn lost(kind: &'static str) -> Outcome {
        Outcome::Unknown(ErrorNote::new(kind, ""))
    }

    /// Returns where client `number` goes after `outcome`, in a cluster of five nodes.
    fn after(bind: Bind, number: u32, outcome: &Outcome) -> Option<Goal> {
        let mut choice = NodeChoice::new(bind, number, 5);
        choice.failed = false;
        choice.after(outcome, true);
        choice.next(|name| name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1))
    }

    #[test]
    fn a_client_bound_to_a_node_stays_whatever_happens() {
        for outcome in [failed("not-leader", Some("n4")), lost("timeout"), lost("connection-lost")]
        {
            assert_eq!(after(Bind::Node, 2, &outcome), None);
        }
    }

    #[test]
    fn a_client_that_is_sent_elsewhere_follows_from_then_on() {
        let place_of = |name: &str| name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1);
        let mut choice = NodeChoice::new(Bind::Node, 2, 5).heeding_redirects();
        choice.after(&lost("connection-lost"), true);
        assert_eq!(choice.next(place_of), None, "nobody has said that another node leads");
        choice.after(&failed("refused", Some("n4")), true);
        assert_eq!(choice.next(place_of), Some(Goal::Node(3)));
        choice.go_to(3);
        choice.after(&lost("connection-lost"), true);
        assert_eq!(choice.next(place_of), Some(Goal::Node(4)), "the leader is gone");
    }

    #[test]
    fn one_of_five_followers_stays_at_its_node() {
        let lost = lost("connection-lost");
        let staying = (0..10).filter(|number| after(Bind::Follow, *number, &lost).is_none());
        assert_eq!(staying.collect::<Vec<_>>(), [2, 7]);
        assert!((0..10).all(|number| after(Bind::Any, number, &lost).is_some()));
    }

    #[test]
    fn others_follow_a_refusal_and_else_take_the_next_node() {
        for bind in [Bind::Any, Bind::Follow, Bind::Leader] {
            assert_eq!(after(bind, 4, &failed("not-leader", Some("n1"))), Some(Goal::Node(0)));
            assert_eq!(after(bind, 4, &Outcome::Ok(Seen::Nothing)), None);
            assert_eq!(after(bind, 4, &failed(MISMATCH, None)), None, "that is an answer");
        }
        assert_eq!(after(Bind::Any, 4, &failed("no-quorum", None)), Some(Goal::Node(0)));
        assert_eq!(after(Bind::Leader, 4, &failed("no-quorum", None)), Some(Goal::LeaderOr(0)));
    }

    #[test]
    fn every_other_follower_stays_through_a_timeout_and_nothing_else() {
        assert_eq!(after(Bind::Follow, 1, &lost("timeout")), None);
        assert_eq!(after(Bind::Follow, 4, &lost("timeout")), Some(Goal::Node(0)));
        assert_eq!(after(Bind::Follow, 1, &lost("connection-lost")), Some(Goal::Node(2)));
    }
}
