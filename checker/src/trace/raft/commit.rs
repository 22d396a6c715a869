//! Rules T8 and T9: a leader commits only entries of its own term that are durable on a majority.
//!
//! **Why comparing clocks is sound.** A follower sends its acknowledgement after fsync returns, and
//! timestamps the `fsync` event in between, on the same CLOCK_MONOTONIC as the leader's `commit`.
//! In a correct run, the fsync is therefore never later than the commit. If `clocks` finds that the
//! clocks disagree, only the causal order is checked.

use super::breach::{Breaches, Fact, Nodes, Rests, Rule, Sight};
use super::clocks::Clocks;
use super::event::{By, Index, Role, Term};
use super::node::NodeState;
use super::scene::{Missing, Scene, bit};
use super::slots::{Committed, Slots};
use super::tell::entry;

/// State of rules T8 and T9: how far leaders have committed.
#[derive(Debug, Clone, Default)]
pub(super) struct Commits {
    /// The highest index that any leader committed, or that a node knew to be committed at
    /// start-up.
    upto: Index,
    /// The highest index whose committed entry is recorded in the slots.
    filled: Index,
}

impl Commits {
    /// Records a node's commit index at start-up, which may predate the traces.
    pub(super) fn start(&mut self, commit: Index) {
        self.upto = self.upto.max(commit);
    }

    /// Checks a commit that a leader made by counting replicas. Returns whether it satisfies T8.
    pub(super) fn count(
        &mut self,
        scene: Scene<'_>,
        (to, term_at, term): (Index, Term, Term),
        clocks: &Clocks,
        slots: &mut Slots,
        breaches: &mut Breaches,
    ) -> bool {
        let is_own = own_term(scene, to, term_at, term, breaches);
        self.majority(scene, to, term_at, clocks, breaches);
        self.upto = self.upto.max(to);
        self.fill(scene, to, term, slots);
        is_own
    }

    /// T9: checks that the entry is durable on a majority of each current voter set.
    fn majority(
        &self,
        scene: Scene<'_>,
        to: Index,
        term_at: Term,
        clocks: &Clocks,
        breaches: &mut Breaches,
    ) {
        let config = &scene.me().config;
        let is_there = |node: &NodeState| is_durable(scene, node, to, term_at, clocks);
        let Some(missing) = scene.majority_missing(config, |_, node| is_there(node)) else {
            return;
        };
        let rests =
            Rests { absent: missing.absent, timed: timed(scene, to, term_at, missing.absent) };
        breaches.add_resting(Rule::DurableMajority, rests, || {
            let Missing { n_there, n_voters, .. } = missing;
            let place = entry(to, term_at);
            let message = format!(
                "{} committed {place}, but the entry was durable on only {n_there} of {n_voters} \
                 voters",
                scene.name()
            );
            let mut facts: Vec<Fact> =
                scene.nodes.iter().filter_map(|node| durable_fact(node, to)).collect();
            facts.push(scene.sight.says(format!("commits {place} by counting replicas")));
            (message, facts)
        });
    }

    /// Records in `slots` which entry the leader committed at each index up to `to`.
    fn fill(&mut self, scene: Scene<'_>, to: Index, term: Term, slots: &mut Slots) {
        let log = &scene.me().log;
        // Compacted entries were committed earlier. The log's end bounds the loop if `to` is
        // corrupt.
        let begin = self.filled.max(log.base_index());
        for index in begin + 1..=to.min(log.last_index()) {
            let (Some(term_at), Some(slot)) = (log.term_at(index), slots.at(index)) else {
                continue;
            };
            let sight = scene.sight;
            let committed =
                slot.committed.get_or_insert(Committed { term_at, counted_in: None, sight });
            if committed.term_at == term_at {
                committed.counted_in.get_or_insert(term);
            }
        }
        self.filled = self.filled.max(to.min(log.last_index()));
    }

    /// Checks that a follower's commit index does not exceed what any leader has committed.
    pub(super) fn learned(
        &self,
        scene: Scene<'_>,
        to: Index,
        term_at: Term,
        by: By,
        breaches: &mut Breaches,
    ) {
        if to <= self.upto || matches!(by, By::Start | By::Other) {
            return;
        }
        breaches.add_absent(Rule::DurableMajority, scene.everybody(), || {
            let message = format!(
                "{} considers index {to} committed, but no leader had committed beyond index {}",
                scene.name(),
                self.upto
            );
            (message, vec![scene.sight.says(format!("commits up to {}", entry(to, term_at)))])
        });
    }

    /// Checks that an entry acknowledged to a client was committed by a leader.
    pub(super) fn answered(
        &self,
        scene: Scene<'_>,
        index: Index,
        term_at: Term,
        breaches: &mut Breaches,
    ) {
        if index <= self.upto {
            return;
        }
        breaches.add_absent(Rule::DurableMajority, scene.everybody(), || {
            let place = entry(index, term_at);
            let message = format!(
                "{} acknowledged {place} to a client, but no leader had committed beyond index {}",
                scene.name(),
                self.upto
            );
            (message, vec![scene.sight.says(format!("responds ok for {place}"))])
        });
    }
}

/// T8: checks that only a leader commits by counting replicas, and only an entry of its own term
/// (Raft §5.4.2, Figure 8). Returns whether the rule holds.
fn own_term(
    scene: Scene<'_>,
    to: Index,
    term_at: Term,
    term: Term,
    breaches: &mut Breaches,
) -> bool {
    let me = scene.me();
    let is_leader = me.role == Role::Leader;
    if is_leader && term_at == term {
        return true;
    }
    breaches.add(Rule::OwnTermCommit, || {
        let place = entry(to, term_at);
        let message = if is_leader {
            format!(
                "{}, the leader of term {term}, committed {place} by counting replicas, which is \
                 only allowed for entries of its own term",
                scene.name()
            )
        } else {
            format!(
                "{} committed {place} by counting replicas, but is not the leader of term {term}",
                scene.name()
            )
        };
        let role = me.role_at.map(|sight| sight.says("the node's last role change"));
        let count =
            scene.sight.says(format!("commits {place} by counting replicas, in term {term}"));
        (message, role.into_iter().chain([count]).collect())
    });
    false
}

/// Returns whether the entry was durable on `node` before the current event; true if unknown.
fn is_durable(
    scene: Scene<'_>,
    node: &NodeState,
    index: Index,
    term: Term,
    clocks: &Clocks,
) -> bool {
    if index <= node.snapshot || index <= node.log.base_index() {
        return true;
    }
    if index <= node.untold && node.log.term_at(index) == Some(term) {
        return true;
    }
    durable_since(node, index, term).is_some_and(|at| !clocks.is_later(at, scene.sight))
}

/// Returns the event at which the entry first became durable on `node`, if seen so far.
fn durable_since(node: &NodeState, index: Index, term: Term) -> Option<Sight> {
    let mark = node.durable.since(index)?;
    (node.log.term_at(index) == Some(term)).then_some(mark.sight)
}

/// Returns the nodes whose clocks were compared to conclude that an fsync on `absent` was too late.
fn timed(scene: Scene<'_>, index: Index, term: Term, absent: Nodes) -> Nodes {
    let late = |node: &usize| {
        absent & bit(*node) != 0 && durable_since(&scene.nodes[*node], index, term).is_some()
    };
    let late = (0..scene.nodes.len()).filter(late).fold(0, |nodes, node| nodes | bit(node));
    if late == 0 { 0 } else { late | bit(scene.node) }
}

fn durable_fact(node: &NodeState, index: Index) -> Option<Fact> {
    let mark = node.durable.since(index).or_else(|| node.durable.last())?;
    Some(mark.sight.says(format!("durable up to {}", entry(mark.upto, mark.term_at))))
}

/// T9: checks that durable entries survive a restart. Call it when the node's log replay has ended.
pub(super) fn found_again(scene: Scene<'_>, began: Sight, breaches: &mut Breaches) {
    let me = scene.me();
    let Some(owed) = me.replay.and_then(|replay| replay.owed) else {
        return;
    };
    if owed.upto <= me.snapshot || me.log.term_at(owed.upto) == Some(owed.term_at) {
        return;
    }
    breaches.add(Rule::DurableMajority, || {
        let place = entry(owed.upto, owed.term_at);
        let (last, term) = me.log.last();
        let message =
            format!("{} lost {place} in a restart, although the entry was durable", scene.name());
        let facts = vec![
            owed.sight.says(format!("durable up to {place}")),
            began.says(format!("starts with a log up to {}", entry(last, term))),
        ];
        (message, facts)
    });
}
