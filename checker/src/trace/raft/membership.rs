//! Rules T13 and T18: membership changes one step at a time, and each node uses the latest
//! configuration in its own log or snapshot.
//!
//! A configuration applies as soon as its entry is in the log, until the entry is removed (Raft
//! §6). A node must therefore trace its new configuration before it sends its next message. Traces
//! do not record a snapshot's configuration, so it is inferred as the last one applied up to the
//! snapshot's index. T18 therefore needs complete traces.

use std::collections::BTreeMap;

use super::context::RaftTraceContext;
use super::describe::format_entry;
use super::event::{ConfigStage, TraceLogIndex, TraceRole, TraceTerm, VoterConfig};
use super::names::NameId;
use super::node::{ConfigSwitch, TracedNode};
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations};

/// Maximum number of members in two configurations for the exhaustive overlap check (2^12 subsets).
const MEMBERS_MAX: usize = 12;

/// Maximum number of configurations kept. The oldest are evicted first.
const CONFIGS_MAX: usize = 1 << 12;

/// State of rules T13 and T18: the configuration in each configuration entry.
#[derive(Debug, Clone, Default)]
pub(super) struct MembershipRules {
    known: BTreeMap<(TraceLogIndex, TraceTerm), (VoterConfig, RaftEventRef)>,
    /// The applied configurations by log index, with the initial one at index 0.
    applied: BTreeMap<TraceLogIndex, VoterConfig>,
    /// Whether a log predates the traces, so that earlier configuration changes are unknown.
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
            check_one_at_a_time(context, before, index, violations);
            check_majorities_overlap(context, index, config, violations);
        }
        let (known, at) =
            self.known.entry((index, term)).or_insert_with(|| (config.clone(), context.event_ref));
        if known != config {
            violations.add(RaftTraceRule::Membership, || {
                let position = format_entry(index, term);
                let message = format!(
                    "{position} contains two different configurations: {} and {}",
                    format_config(context, known),
                    format_config(context, config)
                );
                let describe = |config: &VoterConfig| {
                    format!("configuration at {position}: {}", format_config(context, config))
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

    /// Records the initial configuration from a node that recovered no configuration entry.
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

    /// Returns the configuration of a snapshot that ends at `index`, if known.
    fn snapshot_config(&self, index: TraceLogIndex) -> Option<&VoterConfig> {
        let last = self.applied.range(..=index).next_back();
        last.map(|(_, config)| config).filter(|_| !self.has_untraced_prefix)
    }

    /// Checks, at a node's next send, that it switched configuration after a truncation or
    /// snapshot.
    pub(super) fn check_config_switch(
        &self,
        context: RaftTraceContext<'_>,
        cause: ConfigSwitch,
        violations: &mut RaftViolations,
    ) {
        let state = context.node_state();
        let expected = match (state.config_entries.last(), cause) {
            (Some(entry_id), _) => self.known.get(entry_id).map(|(config, _)| config),
            (None, ConfigSwitch::Truncated(_)) => state.base_config.as_ref(),
            (None, ConfigSwitch::Installed(index, _)) => self.snapshot_config(index),
        };
        let Some(expected) = expected.filter(|expected| **expected != state.config) else {
            return;
        };
        let send_evidence = || {
            let own = format_config(context, &state.config);
            context.event_ref.with_text(format!("sends a message while using configuration {own}"))
        };
        match cause {
            ConfigSwitch::Truncated(event_ref) => violations.add(RaftTraceRule::Membership, || {
                let message = format!(
                    "{} removed a membership change from its log but still uses configuration {}; \
                     it should have reverted to {}",
                    context.node_name(),
                    format_config(context, &state.config),
                    format_config(context, expected)
                );
                (
                    message,
                    vec![
                        event_ref.with_text("removes the membership change from its log"),
                        send_evidence(),
                    ],
                )
            }),
            ConfigSwitch::Installed(_, event_ref) => {
                violations.add_if_complete(
                    RaftTraceRule::SnapshotMembers,
                    context.all_nodes(),
                    || {
                        let message = format!(
                            "{} installed a snapshot with configuration {}, but still uses \
                         configuration {}",
                            context.node_name(),
                            format_config(context, expected),
                            format_config(context, &state.config)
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

    /// Checks that a node that counts votes or replicas uses the latest configuration in its log,
    /// committed or not (Raft §6). `action` is a verb for the message.
    pub(super) fn check_uses_latest_config(
        &self,
        context: RaftTraceContext<'_>,
        action: &str,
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
            let own = format_config(context, &state.config);
            let message = format!(
                "{} {action} using configuration {own}, but the latest configuration in its log is \
                 {}",
                context.node_name(),
                format_config(context, config)
            );
            let evidence = vec![
                at.with_text(format!("configuration appended: {}", format_config(context, config))),
                context.event_ref.with_text(format!("{action} using configuration {own}")),
            ];
            (message, evidence)
        });
    }
}

/// Checks that a leader appends a configuration only after the previous one is committed (Ongaro's
/// thesis §4.1 and §4.3).
fn check_one_at_a_time(
    context: RaftTraceContext<'_>,
    before: Option<(TraceLogIndex, TraceTerm)>,
    index: TraceLogIndex,
    violations: &mut RaftViolations,
) {
    let state = context.node_state();
    let Some((before, term)) = before.filter(|(before, _)| *before > state.commit) else {
        return;
    };
    violations.add(RaftTraceRule::Membership, || {
        let earlier = format_entry(before, term);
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
        let (old, new) = (format_config(context, before), format_config(context, config));
        let names: Vec<&str> = majority.iter().map(|member| context.member_name(*member)).collect();
        let message = format!(
            "at index {index}, {} changed the configuration from {old} to {new}, which allows two \
             disjoint majorities: {} in the old configuration, and the other nodes in the new one",
            context.node_name(),
            names.join(" and ")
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
fn find_disjoint_majority(one: &VoterConfig, other: &VoterConfig) -> Option<Vec<NameId>> {
    let mut members: Vec<NameId> =
        one.voter_sets().chain(other.voter_sets()).flatten().copied().collect();
    members.sort_unstable();
    members.dedup();
    if members.len() > MEMBERS_MAX {
        return None;
    }
    let has_majority = |config: &VoterConfig, side: u32, chosen: u32| {
        config.voter_sets().all(|set| {
            let is_chosen = |member: &&NameId| {
                members.binary_search(member).is_ok_and(|position| (chosen >> position & 1) == side)
            };
            set.iter().filter(is_chosen).count() > set.len() / 2
        })
    };
    let chosen = (0..1u32 << members.len())
        .find(|chosen| has_majority(one, 1, *chosen) && has_majority(other, 0, *chosen))?;
    let is_chosen = |position: &usize| chosen >> position & 1 == 1;
    Some((0..members.len()).filter(is_chosen).map(|position| members[position]).collect())
}

fn format_config(context: RaftTraceContext<'_>, config: &VoterConfig) -> String {
    let set = |members: &[NameId]| {
        members.iter().map(|member| context.member_name(*member)).collect::<Vec<_>>().join(" ")
    };
    match &config.voters_old {
        Some(old) => format!("[{}] jointly with [{}]", set(&config.voters), set(old)),
        None => format!("[{}]", set(&config.voters)),
    }
}

/// Records that a configuration entry was appended to the node's log.
pub(super) fn push_config_entry(node: &mut TracedNode, index: TraceLogIndex, term: TraceTerm) {
    node.config_entries.push((index, term));
}

/// Marks the node's pending configuration switch as checked.
pub(super) fn finish_config_switch(node: &mut TracedNode) {
    node.config_switch = None;
    if node.config_entries.is_empty() {
        node.base_config = Some(node.config.clone());
    }
}

/// Drops the configuration entries from index `from` on and, if any, expects a configuration
/// switch.
pub(super) fn truncate_config_entries(
    node: &mut TracedNode,
    from: TraceLogIndex,
    event_ref: RaftEventRef,
) {
    if node.config_entries.last().is_some_and(|(index, _)| *index >= from) {
        node.config_switch = Some(ConfigSwitch::Truncated(event_ref));
    }
    while node.config_entries.last().is_some_and(|(index, _)| *index >= from) {
        node.config_entries.pop();
    }
}
