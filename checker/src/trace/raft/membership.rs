//! Rules T13 and T18: membership changes one step at a time, and each node uses the latest
//! configuration in its own log or snapshot.
//!
//! A configuration applies as soon as its entry is in the log, until the entry is removed (Raft
//! §6). A node must therefore trace its new configuration before it sends its next message. Traces
//! do not record a snapshot's configuration, so it is inferred as the last one applied up to the
//! snapshot's index. T18 therefore needs complete traces.

use std::collections::BTreeMap;

use squall_record::trace::SharedStr;
use squall_record::trace::raft::{ConfigStage, TraceRole};

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{TraceLogIndex, TraceTerm, VoterConfig};
use super::node::{ConfigChangeCause, TracedNode};
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations};

/// Two configurations are checked for disjoint majorities only if they have at most this many
/// members together, because the check tries every subset.
const MEMBERS_MAX: usize = 12;

/// Maximum number of configurations kept. The oldest are evicted first.
const CONFIGS_MAX: usize = 1 << 12;

/// State for checking membership changes (rules T13 and T18): the voters of each configuration
/// entry seen so far.
#[derive(Debug, Clone, Default)]
pub(super) struct MembershipRules {
    known: BTreeMap<(TraceLogIndex, TraceTerm), (VoterConfig, RaftEventRef)>,
    /// The applied configurations by log index, with the initial one at index 0.
    applied: BTreeMap<TraceLogIndex, VoterConfig>,
    /// Whether some node already had log entries when its trace began. Configuration changes in
    /// those entries are unknown.
    pub(super) has_untraced_prefix: bool,
}

impl MembershipRules {
    /// Checks a newly appended configuration against the previous one and against other nodes'
    /// copies.
    pub(super) fn check_config(
        &mut self,
        context: RaftTraceContext<'_>,
        index: TraceLogIndex,
        stage: ConfigStage,
        config: &VoterConfig,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        if stage != ConfigStage::Appended {
            return;
        }
        let Some(position) = state.config_entries.iter().rposition(|(at, _)| *at == index) else {
            return;
        };
        let term = state.config_entries[position].1;
        if state.role == TraceRole::Leader {
            let before = position.checked_sub(1).map(|before| state.config_entries[before]);
            check_previous_config_committed(context, before, index, violations);
            check_majorities_overlap(context, index, config, violations);
        }
        let (known, at) =
            self.known.entry((index, term)).or_insert_with(|| (config.clone(), context.event_ref));
        if known != config {
            violations.add(RaftTraceRule::Membership, || {
                let position = format_entry(index, term);
                let message = format!(
                    "{position} contains two different configurations: {} and {}",
                    format_config(known),
                    format_config(config)
                );
                let describe = |config: &VoterConfig| {
                    format!("configuration at {position}: {}", format_config(config))
                };
                (
                    message,
                    vec![
                        at.with_text(describe(known)),
                        context.event_ref.with_text(describe(config)),
                    ],
                )
            });
        }
        if self.known.len() > CONFIGS_MAX {
            self.known.pop_first();
        }
    }

    /// Takes the cluster's initial configuration from `node`, provided that its log is still empty.
    pub(super) fn record_initial_config(&mut self, node: &TracedNode) {
        // A node that joins later does not know the initial configuration.
        if node.log.last_index() == 0 && !node.config.voters.is_empty() {
            self.applied.entry(0).or_insert_with(|| node.config.clone());
        }
    }

    /// Records the configuration in an applied entry, if it has one.
    pub(super) fn on_apply(&mut self, index: TraceLogIndex, term: TraceTerm) {
        if let Some((config, _)) = self.known.get(&(index, term)) {
            self.applied.entry(index).or_insert_with(|| config.clone());
            if self.applied.len() > CONFIGS_MAX {
                self.applied.pop_first();
            }
        }
    }

    /// Returns the cluster configuration that was in effect at log `index`, which a snapshot up to
    /// that index must contain. Returns `None` if it is unknown.
    fn snapshot_config(&self, index: TraceLogIndex) -> Option<&VoterConfig> {
        let last = self.applied.range(..=index).next_back();
        last.map(|(_, config)| config).filter(|_| !self.has_untraced_prefix)
    }

    /// Checks that a node switched to the right cluster configuration after it truncated its log or
    /// installed a snapshot. Call this at the node's next send.
    pub(super) fn check_config_switch(
        &self,
        context: RaftTraceContext<'_>,
        cause: ConfigChangeCause,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        let expected = match (state.config_entries.last(), cause) {
            (Some(entry_id), _) => self.known.get(entry_id).map(|(config, _)| config),
            (None, ConfigChangeCause::Truncated(_)) => state.base_config.as_ref(),
            (None, ConfigChangeCause::Installed(index, _)) => self.snapshot_config(index),
        };
        let Some(expected) = expected.filter(|expected| **expected != state.config) else {
            return;
        };
        let send_evidence = || {
            let own = format_config(&state.config);
            context.event_ref.with_text(format!("sends a message while using configuration {own}"))
        };
        match cause {
            ConfigChangeCause::Truncated(event_ref) => violations.add(RaftTraceRule::Membership,
                || {
                let message = format!(
                    "{} removed a membership change from its log but still uses configuration {}; \
                     it should have reverted to {}",
                    context.node_name(),
                    format_config(&state.config),
                    format_config(expected)
                );
                (
                    message,
                    vec![
                        event_ref.with_text("removes the membership change from its log"),
                        send_evidence(),
                    ],
                )
            }),
            ConfigChangeCause::Installed(_, event_ref) => {
                violations.add_assuming_complete_traces(
                    RaftTraceRule::SnapshotMembers,
                    context.all_nodes(),
                    || {
                        let message = format!(
                            "{} installed a snapshot with configuration {}, but still uses \
                         configuration {}",
                            context.node_name(),
                            format_config(expected),
                            format_config(&state.config)
                        );
                        (
                            message,
                            vec![event_ref.with_text("installs the snapshot"), send_evidence()],
                        )
                    },
                );
            }
        }
    }

    /// Checks that a node uses the latest configuration in its log, committed or not (Raft §6).
    /// `verb` tells the violation message what the node was doing, such as `requests votes`.
    pub(super) fn check_uses_latest_config(
        &self,
        context: RaftTraceContext<'_>,
        verb: &str,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        let Some((config, at)) =
            state.config_entries.last().and_then(|entry_id| self.known.get(entry_id))
        else {
            return;
        };
        if *config == state.config {
            return;
        }
        violations.add(RaftTraceRule::Membership, || {
            let own = format_config(&state.config);
            let message = format!(
                "{} {verb} using configuration {own}, but the latest configuration in its log is \
                 {}",
                context.node_name(),
                format_config(config)
            );
            let evidence = vec![
                at.with_text(format!("configuration appended: {}", format_config(config))),
                context.event_ref.with_text(format!("{verb} using configuration {own}")),
            ];
            (message, evidence)
        });
    }
}

/// Checks that a leader appends a configuration entry only after the previous one is committed
/// (Ongaro's thesis §4.1 and §4.3).
fn check_previous_config_committed(
    context: RaftTraceContext<'_>,
    previous: Option<(TraceLogIndex, TraceTerm)>,
    index: TraceLogIndex,
    violations: &mut RaftViolations,
) {
    let state = context.node_state();
    let Some((previous, term)) = previous.filter(|(previous, _)| *previous > state.commit) else {
        return;
    };
    violations.add(RaftTraceRule::Membership, || {
        let earlier = format_entry(previous, term);
        let message = format!(
            "{} appended a configuration change at index {index} while the previous change, at \
             {earlier}, was not yet committed",
            context.node_name()
        );
        (
            message,
            vec![context.event_ref.with_text(format!(
                "configuration appended at index {index}, committed up to {}",
                state.commit
            ))],
        )
    });
}

fn check_majorities_overlap(
    context: RaftTraceContext<'_>,
    index: TraceLogIndex,
    config: &VoterConfig,
    violations: &mut RaftViolations,
) {
    let before = &context.node_state().config;
    let Some(majority) = find_disjoint_majority(before, config) else { return };
    violations.add(RaftTraceRule::Membership, || {
        let (old, new) = (format_config(before), format_config(config));
        let message = format!(
            "at index {index}, {} changed the configuration from {old} to {new}, which allows two \
             disjoint majorities: {} in the old configuration, and the other nodes in the new one",
            context.node_name(),
            majority.join(" and ")
        );
        (
            message,
            vec![
                context.event_ref.with_text(format!("configuration appended: {new}, after {old}")),
            ],
        )
    });
}

/// Returns a majority of `one` whose complement is a majority of `other`, if there is any.
fn find_disjoint_majority(one: &VoterConfig, other: &VoterConfig) -> Option<Vec<SharedStr>> {
    let mut members: Vec<SharedStr> =
        one.voter_sets().chain(other.voter_sets()).flatten().cloned().collect();
    members.sort_unstable();
    members.dedup();
    if members.len() > MEMBERS_MAX {
        return None;
    }
    let has_majority = |config: &VoterConfig, side: u32, chosen: u32| {
        config.voter_sets().all(|set| {
            let is_chosen = |member: &&SharedStr| {
                members.binary_search(member).is_ok_and(|position| (chosen >> position & 1) == side)
            };
            set.iter().filter(is_chosen).count() > set.len() / 2
        })
    };
    let chosen = (0..1u32 << members.len())
        .find(|chosen| has_majority(one, 1, *chosen) && has_majority(other, 0, *chosen))?;
    let is_chosen = |position: &usize| chosen >> position & 1 == 1;
    Some((0..members.len()).filter(is_chosen).map(|position| members[position].clone()).collect())
}

fn format_config(config: &VoterConfig) -> String {
    match &config.voters_old {
        Some(old) => format!("[{}] jointly with [{}]", config.voters.join(" "), old.join(" ")),
        None => format!("[{}]", config.voters.join(" ")),
    }
}

/// Records that a configuration entry was appended to the node's log.
pub(super) fn push_config_entry(node: &mut TracedNode, index: TraceLogIndex, term: TraceTerm) {
    node.config_entries.push((index, term));
}

/// Marks the configuration change that followed a truncation or snapshot as checked. If the log has
/// no configuration entry left, saves the current configuration as `base_config`.
pub(super) fn finish_config_switch(node: &mut TracedNode) {
    node.config_switch = None;
    if node.config_entries.is_empty() {
        node.base_config = Some(node.config.clone());
    }
}

/// Forgets the node's configuration entries at index `from` and above. If there were any, the node
/// must revert to an earlier configuration, which is noted for a later check.
pub(super) fn truncate_config_entries(
    node: &mut TracedNode,
    from: TraceLogIndex,
    event_ref: RaftEventRef,
) {
    if node.config_entries.last().is_some_and(|(index, _)| *index >= from) {
        node.config_switch = Some(ConfigChangeCause::Truncated(event_ref));
    }
    while node.config_entries.last().is_some_and(|(index, _)| *index >= from) {
        node.config_entries.pop();
    }
}
