//! Collects the faults and harness observations of a run from the non-client events of its history.
//!
//! The rules and the report both use this module, so they always agree on when a fault was active.

use std::collections::BTreeMap;

use squall_record::rule::Rule;

use super::NonClientEvent;
use super::fault_remarks::FaultRemark;
use super::mark::{
    EndReason, FaultEffect, FaultRequest, FaultStageEvent, HarnessEvent, InjectionStage,
    ProbeResult, ReadinessWaitReason, Receipt, UncoveredDirectory,
};
use crate::fault_remarks::{PROCESS_GONE, PROPOSAL_HEAD};
use crate::mark::RunPhase;

/// The non-client events of one history, grouped by kind and in history order.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Timeline {
    /// The fault injections, one for each id in the schedule.
    pub injections: Vec<InjectionRecord>,
    /// The waits for a node to become ready.
    pub readiness: Vec<NodeReadinessWait>,
    /// The exits of node processes.
    pub exits: Vec<NodeExit>,
    /// The start time, in nanoseconds, and the name of each phase.
    pub phases: Vec<(u64, RunPhase)>,
    /// The longest time for which the harness was starved of CPU, in milliseconds; 0 if no stall
    /// was recorded.
    pub worst_stall_ms: u64,
    /// The last reported statistics counters of each node, by node name and then counter name. The
    /// clients' counters are under the name `clients`.
    pub counters: BTreeMap<String, BTreeMap<String, u64>>,
    /// Each directory, with its node, in which files changed that disk faults cannot reach.
    pub uncovered_directories: Vec<(String, UncoveredDirectory)>,
    /// The first violation that the online checker reported, if any.
    pub seen_online: Option<OnlineViolationRecord>,
    /// Reports on whether each node reads its wall clock in a way that clock faults can affect.
    pub clock_watches: Vec<ClockFaultBypassReport>,
    /// How the recording ended; `None` if it is truncated.
    pub end: Option<HistoryEndRecord>,
}

/// The stages of one fault injection, from request to heal. Times are nanoseconds on the history's
/// clock.
#[derive(Debug, Clone, PartialEq)]
pub struct InjectionRecord {
    /// The injection's number in the schedule.
    pub id: u64,
    /// The fault's kind, such as `partition`.
    pub kind: String,
    /// When the nemesis started to inject the fault.
    pub asked_ns: Option<u64>,
    /// When the injection mechanism reported the fault as active.
    pub applied_ns: Option<u64>,
    /// When the nemesis started to heal the fault.
    pub heal_asked_ns: Option<u64>,
    /// When a probe checked that the fault had been healed.
    pub healed_ns: Option<u64>,
    /// Whether the fault took effect according to all of its probes; `None` if no probe ran.
    pub bit: Option<bool>,
    /// Whether the fault stopped having an effect before it was healed: one probe saw the effect,
    /// but a later one did not.
    pub ceased: bool,
    /// Whether the probe confirmed the heal; `None` if no probe ran.
    pub healed: Option<bool>,
    /// The reason why the fault was skipped, if it was.
    pub skipped: Option<String>,
    /// The fault as the plan specifies it.
    pub asked: Option<FaultRequest>,
    /// The fault with roles resolved to nodes, and partition shapes to pairs of nodes.
    pub resolved: Option<Receipt>,
    /// The result of the probe that checked whether the fault took effect. With several probes,
    /// this is the first failed one, or the first one if none failed.
    pub bite_probe: Option<ProbeResult>,
    /// The full result of the latest probe, for use as evidence.
    pub probe: Option<ProbeResult>,
}

impl InjectionRecord {
    fn new(id: u64, kind: &str) -> InjectionRecord {
        InjectionRecord {
            id,
            kind: kind.to_owned(),
            asked_ns: None,
            applied_ns: None,
            heal_asked_ns: None,
            healed_ns: None,
            bit: None,
            ceased: false,
            healed: None,
            skipped: None,
            asked: None,
            resolved: None,
            bite_probe: None,
            probe: None,
        }
    }

    /// Names the injection for messages, such as `fault 4 (partition)`.
    pub fn name(&self) -> String {
        format!("fault {} ({})", self.id, self.kind)
    }

    /// Returns the earliest time at which the fault may have been active, or `None` if it was
    /// skipped.
    pub fn began_ns(&self) -> Option<u64> {
        if self.skipped.is_some() { None } else { self.asked_ns.or(self.applied_ns) }
    }

    /// Returns whether the fault was actually injected. A later stage, such as a probe or a heal,
    /// counts as proof too.
    pub fn was_applied(&self) -> bool {
        self.applied_ns.is_some()
            || self.bit.is_some()
            || self.heal_asked_ns.is_some()
            || self.healed_ns.is_some()
    }

    /// Returns what this fault did, which is nothing if it has no receipt.
    pub fn effect(&self) -> FaultEffect<'_> {
        self.resolved.as_ref().map(Receipt::effect).unwrap_or_default()
    }

    /// Returns the remark that the history has on this fault.
    pub fn remark(&self) -> Option<FaultRemark<'_>> {
        let response = self.probe.as_ref().and_then(ProbeResult::response_to_request);
        if let Some(remark) =
            self.skipped.as_deref().or(response).and_then(FaultRemark::from_reason)
        {
            return Some(remark);
        }
        FaultRemark::from_probe(self.bite_probe.as_ref()?, self.bit == Some(true))
    }

    fn record_stage(&mut self, time_ns: u64, stage: FaultStageEvent) {
        let probe = stage.probe.map(ProbeResult::from);
        match stage.stage {
            InjectionStage::Asked => self.asked_ns = Some(time_ns),
            InjectionStage::Applied => self.applied_ns = Some(time_ns),
            InjectionStage::Probed => {
                let took_effect = probe.as_ref().is_some_and(ProbeResult::is_ok);
                self.ceased |= self.bit == Some(true) && !took_effect;
                // Keep the first probe result, unless a later one contradicts its success.
                if self.bit.is_none_or(|confirmed| confirmed && !took_effect) {
                    self.bite_probe.clone_from(&probe);
                }
                self.bit = Some(took_effect && self.bit != Some(false));
            }
            InjectionStage::HealAsked => self.heal_asked_ns = Some(time_ns),
            InjectionStage::Healed => {
                self.healed_ns = Some(time_ns);
                self.healed = probe.as_ref().map(ProbeResult::is_ok);
            }
            InjectionStage::Skipped => {
                self.skipped = Some(stage.reason.unwrap_or_else(|| "no reason given".into()))
            }
        }
        if let Some(asked) = stage.asked {
            self.asked = Some(asked.into());
        }
        if let Some(resolved) = stage.resolved {
            self.resolved = Some(resolved.into());
        }
        if probe.is_some() {
            self.probe = probe;
        }
    }
}

/// One wait for a node to become ready: a [`HarnessEvent::Ready`] with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReadinessWait {
    /// When the wait ended, in nanoseconds.
    pub time_ns: u64,
    /// Name of the node.
    pub node: String,
    /// The event that the wait followed.
    pub after: ReadinessWaitReason,
    /// Whether the node became ready.
    pub ok: bool,
    /// Duration of the wait, in milliseconds.
    pub waited_ms: u64,
    /// The last response to the readiness check, if the node did not become ready.
    pub reason: Option<String>,
    /// The last lines of the node's log, if it did not become ready.
    pub log_tail: Vec<String>,
}

/// The exit of a node process: a [`HarnessEvent::Exit`] with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeExit {
    /// When the exit was noticed, in nanoseconds.
    pub time_ns: u64,
    /// Name of the node.
    pub node: String,
    /// Whether an active fault explains the exit.
    pub expected: bool,
    /// The exit status, such as `signal 6 (SIGABRT)`.
    pub status: String,
    /// The last lines of the node's log.
    pub log_tail: Vec<String>,
}

/// A violation that the online checker reported: a [`HarnessEvent::Violation`] with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnlineViolationRecord {
    /// When the violation was reported, in nanoseconds.
    pub time_ns: u64,
    /// The affected key; `None` for operations without a key.
    pub key: Option<String>,
    /// Time of the completion or trace event that proved the violation, in nanoseconds.
    pub completed_ns: u64,
    /// The violated trace rule; `None` if the violation is in the client operations.
    pub rule: Option<Rule>,
}

/// A report on whether a node reads its wall clock in ways that bypass clock faults, from a
/// [`HarnessEvent::ClockWatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockFaultBypassReport {
    /// Name of the node.
    pub node: String,
    /// Number of times that the node read the wall clock by a system call. Clock faults only affect
    /// reads through the vDSO.
    pub n_past: u64,
    /// Total number of system calls observed.
    pub n_calls: u64,
    /// Number of the node's processes that are immune to clock faults, such as 32-bit programs.
    pub n_unreached: u64,
    /// The last of the node's programs that was seen to read the real time despite clock faults.
    pub program: Option<String>,
    /// Why the node's clock reads could not be observed; `None` if they could.
    pub reason: Option<String>,
}

/// The end of the recording: a [`HarnessEvent::End`] with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryEndRecord {
    /// When the recording ended, in nanoseconds.
    pub time_ns: u64,
    /// Why the recording ended.
    pub reason: EndReason,
    /// Further explanation for the user, such as an error message.
    pub detail: Option<String>,
}

impl HistoryEndRecord {
    /// Returns whether the detail has lines for the cluster file.
    pub fn proposes_lines(&self) -> bool {
        let mut lines = self.detail.iter().flat_map(|detail| detail.lines());
        lines.any(|line| line.starts_with(PROPOSAL_HEAD))
    }
}

impl NodeReadinessWait {
    /// Returns whether the wait ended because the node's process was gone, rather than by a timeout.
    pub fn has_exited(&self) -> bool {
        self.reason.as_ref().is_some_and(|reason| reason.starts_with(PROCESS_GONE))
    }
}

/// Function name (`f` field) of the nemesis event that heals all faults at once.
const HEAL_ALL: &str = "heal-all";

impl Timeline {
    pub(crate) fn from_marks(marks: &[NonClientEvent]) -> Timeline {
        let mut timeline = Timeline::default();
        let mut index_by_id = BTreeMap::new();
        for mark in marks {
            let time_ns = mark.event.time;
            if let Some(stage) = mark.fault_stage() {
                let index = *index_by_id.entry(stage.id).or_insert(timeline.injections.len());
                if index == timeline.injections.len() {
                    timeline.injections.push(InjectionRecord::new(stage.id, &mark.event.f));
                }
                let injection = &mut timeline.injections[index];
                injection.record_stage(time_ns, stage.clone());
                if mark.event.f == HEAL_ALL {
                    // `heal-all` records no separate heal request for each fault.
                    injection.heal_asked_ns = injection.heal_asked_ns.or(Some(time_ns));
                }
            } else if let Some(event) = mark.harness_event() {
                timeline.record_event(time_ns, event);
            }
        }
        timeline
    }

    fn record_event(&mut self, time_ns: u64, event: &HarnessEvent) {
        match event {
            HarnessEvent::Phase { name, .. } => self.phases.push((time_ns, *name)),
            HarnessEvent::Ready { node, at, ok, after_ms, reason, log_tail } => {
                self.readiness.push(NodeReadinessWait {
                    time_ns,
                    node: node.clone(),
                    after: *at,
                    ok: *ok,
                    waited_ms: *after_ms,
                    reason: reason.clone(),
                    log_tail: log_tail.clone(),
                });
            }
            HarnessEvent::Exit { node, expected, status, log_tail } => {
                self.exits.push(NodeExit {
                    time_ns,
                    node: node.clone(),
                    expected: *expected,
                    status: status.clone(),
                    log_tail: log_tail.clone(),
                });
            }
            HarnessEvent::Stall { worst_ms } => {
                self.worst_stall_ms = self.worst_stall_ms.max(*worst_ms);
            }
            HarnessEvent::Counters { node, counters } => {
                for directory in
                    counters.keys().filter_map(|it| UncoveredDirectory::from_counter_name(it))
                {
                    self.uncovered_directories.push((node.clone(), directory));
                }
                self.counters.entry(node.clone()).or_default().extend(counters.clone());
            }
            HarnessEvent::Violation { key, completed_ns, rule, .. } => {
                self.seen_online.get_or_insert(OnlineViolationRecord {
                    time_ns,
                    key: key.clone(),
                    completed_ns: *completed_ns,
                    rule: rule.clone(),
                });
            }
            HarnessEvent::ClockWatch {
                node,
                n_past,
                n_calls,
                n_unreached,
                program,
                reason,
                ..
            } => {
                self.clock_watches.push(ClockFaultBypassReport {
                    node: node.clone(),
                    n_past: *n_past,
                    n_calls: *n_calls,
                    n_unreached: *n_unreached,
                    program: program.clone(),
                    reason: reason.clone(),
                });
            }
            HarnessEvent::End { reason, detail } => {
                self.end =
                    Some(HistoryEndRecord { time_ns, reason: *reason, detail: detail.clone() });
            }
            _ => {}
        }
    }

    /// Returns the start time of a phase in nanoseconds, or `None` if it never started.
    pub fn phase_began_ns(&self, wanted: RunPhase) -> Option<u64> {
        self.phases.iter().find(|(_, phase)| *phase == wanted).map(|(time_ns, _)| *time_ns)
    }

    /// Returns the injections that were not skipped, except the restart that follows the final reads.
    pub fn injected_under_load(&self) -> impl Iterator<Item = &InjectionRecord> {
        let restart_ns = self.last_restart_ns();
        self.injected().filter(move |it| restart_ns.is_none() || it.began_ns() < restart_ns)
    }

    /// Returns when the run began to restart its nodes in order to repeat its final reads.
    pub fn last_restart_ns(&self) -> Option<u64> {
        let final_ns = self.phase_began_ns(RunPhase::Final)?;
        self.injected().filter_map(InjectionRecord::began_ns).filter(|it| *it > final_ns).min()
    }

    /// Returns the injections that were not skipped.
    pub fn injected(&self) -> impl Iterator<Item = &InjectionRecord> {
        self.injections.iter().filter(|injection| injection.skipped.is_none())
    }
}
