//! Works out what a run confirmed and what it could not observe.
//!
//! Finding no violation proves something only if the run could have revealed one. Each submodule
//! examines one kind of evidence and records the result in [`RunEvidence`]. A run is `VALID` only
//! if no [`EvidenceGap`] withholds that verdict (docs/verdicts.md).
//!
//! The evidence depends only on the history. It affects the verdict only if all phases ran, because
//! a run that ended early may simply not have gathered it yet.

mod access;
mod drivers;
mod faults;
mod final_reads;
mod leader_claims;
mod leader_faults;
mod leaders;
mod load;
mod upgrade;

use serde::Serialize;

use self::access::ReadWriteSet;
pub use self::access::WorkloadTable;
pub(super) use self::faults::failed_fault_command_output;
pub use self::faults::fault_rejection_message;
pub use self::final_reads::WorkloadWriteCoverage;
pub(super) use self::final_reads::{
    final_reads_start_ns, nodes_without_clients, redirecting_nodes,
};
pub use self::leader_claims::leader_claims;
use self::leader_faults::LeaderFaultCount;
pub use self::leaders::FailoverCount;
pub use self::load::OPERATIONS_MIN;
use super::{fault_notes, scenario};

use crate::finding::{Rule, RuleFinding, vacuous_finding};
use crate::history::History;
use crate::history::mark::HistoryHeader;
use crate::history::timeline::Timeline;
use crate::note::{EvidenceGap, Note};

/// Maximum number of objects or nodes that a message lists.
const NAMES_MAX: usize = 5;

/// Maximum length of the name of a role or group in a message, in characters.
const NAME_CHARS_MAX: usize = 40;

/// A summary of what a run actually tested, such as writes, final reads and leader changes, and of
/// what it failed to test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RunEvidence {
    /// Write and final-read counts for each workload.
    pub workloads: Vec<WorkloadWriteCoverage>,
    /// Number of writes that were invoked and acknowledged between the first fault and the last
    /// heal; `None` in a run without faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_during_faults: Option<u64>,
    /// Number of acknowledged writes invoked after the last heal; `None` in a run without faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_after_last_heal: Option<u64>,
    /// Number of leader changes; `None` if leaders were not watched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_changes: Option<u64>,
    /// The leader changes of each role and group; empty if the cluster has neither.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failovers: Vec<FailoverCount>,
    /// The faults that hit a leader; `None` if leaders were not watched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_faults: Option<LeaderFaultCount>,
    /// Number of conclusive operations invoked before the final reads. An operation is conclusive
    /// if it succeeded, or failed and reported the value that it found.
    pub answered_operations: u64,
    /// Number of the `answered_operations` that ran concurrently with another one.
    pub overlapping_operations: u64,
    /// The missing evidence. Gaps that are likely to have caused others come first.
    pub gaps: Vec<EvidenceGap>,
    /// The nodes that no effective fault hit, if there was any such fault.
    #[serde(skip)]
    pub spared_nodes: Vec<String>,
    /// Whether no node took over although a fault disabled the leader for long enough.
    #[serde(skip)]
    pub has_missed_failover: bool,
    /// Whether the remedy of some gap is the client self-test.
    #[serde(skip)]
    pub needs_self_test: bool,
}

/// The inputs shared by all evidence checks.
struct EvidenceCheckInputs<'a> {
    header: &'a HistoryHeader,
    history: &'a History,
    timeline: &'a Timeline,
    /// The objects that each operation reads and changes, in history order.
    accesses: Vec<ReadWriteSet<'a>>,
    workloads: WorkloadTable<'a>,
    /// Whether the steps of a scenario say what the run is to test.
    has_scenario: bool,
}

impl EvidenceCheckInputs<'_> {
    /// Returns the advice for a store that did not recover in time.
    fn slow_recovery_remedy(&self) -> &'static str {
        match fault_notes::clock_fault_limitation_note(self.history) {
            Some(_) => {
                "remove the clock faults from `--faults`: they do not shift this store's \
                 wall-clock deadlines, which can stall the store"
            }
            None => SLOW_RECOVERY_REMEDY,
        }
    }
}

impl RunEvidence {
    /// Collects the evidence of a run that Squall recorded. Returns `None` for an external history.
    pub fn from_history(history: &History, timeline: &Timeline) -> Option<RunEvidence> {
        let header = history.header.as_ref();
        let header =
            header.filter(|header| header.has_nodes_or_faults() || timeline.end.is_some())?;
        let workloads = WorkloadTable::from_history(history);
        let accesses = history.operations.iter().map(|it| workloads.object_access(it)).collect();
        let has_scenario = scenario::has_scenario(history);
        let context =
            EvidenceCheckInputs { header, history, timeline, accesses, workloads, has_scenario };
        let mut evidence = RunEvidence::default();
        // Failed fault commands and stages come first, because they cause the other gaps.
        faults::check_fault_commands(&context, &mut evidence);
        upgrade::check_upgrade(&context, &mut evidence);
        if !header.has_only_drivers() {
            load::check_named_workloads_ran(&context, &mut evidence);
            load::check_writes_acknowledged(&context, &mut evidence);
            load::check_operation_counts(&context, &mut evidence);
            final_reads::check_final_reads_cover_writes(&context, &mut evidence);
            final_reads::check_final_reads_cover_nodes(&context, &mut evidence);
        }
        drivers::check_driver_activity(&context, &mut evidence);
        faults::check_fault_effects(&context, &mut evidence);
        let n_gaps = evidence.gaps.len();
        leaders::check_failover(&context, &mut evidence);
        faults::check_opening_was_reached(&context, &mut evidence);
        faults::check_faults_reach_roles(&context, &mut evidence);
        load::check_concurrency(&context, &mut evidence);
        if has_scenario {
            // The author has chosen what to test, so only the counts of these checks matter.
            evidence.gaps.truncate(n_gaps);
            evidence.has_missed_failover = false;
        } else {
            faults::find_spared_nodes(&context, &mut evidence);
        }
        Some(evidence)
    }

    /// Returns a `VACUOUS` finding for each piece of missing evidence that rules out a `VALID`
    /// verdict.
    pub(super) fn findings(&self) -> impl Iterator<Item = RuleFinding> {
        let withholding = self.gaps.iter().filter(|gap| gap.withholds_valid);
        withholding.map(|gap| RuleFinding {
            detail: gap.detail.clone(),
            ..vacuous_finding(Rule::Vacuity, &gap.message, &gap.remedy)
        })
    }

    /// Returns notes about missing evidence that is minor: the user is told, but the verdict is
    /// unaffected.
    pub(super) fn missing_evidence_notes(&self) -> impl Iterator<Item = Note> {
        let limiting = self.gaps.iter().filter(|gap| !gap.withholds_valid);
        limiting.cloned().map(Note::Gap)
    }

    /// Records missing evidence that makes the verdict `VACUOUS` instead of `VALID`.
    fn record_missing_essential_evidence(
        &mut self,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.gaps.push(EvidenceGap::essential(message, remedy));
    }

    /// Records something that the run did not test. It is reported as a note, and the verdict can
    /// still be `VALID`.
    fn record_missing_minor_evidence(
        &mut self,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.gaps.push(EvidenceGap::minor(message, remedy));
    }

    /// Records minor evidence whose absence leaves `what` untested.
    fn record_untested(
        &mut self,
        what: String,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.gaps.push(EvidenceGap { untested: Some(what), ..EvidenceGap::minor(message, remedy) });
    }
}

/// Advice for a store that did not recover in time after the faults.
pub(super) const SLOW_RECOVERY_REMEDY: &str = "look for the cause in the node logs; if the store \
    is just slow to recover, increase `returns` in the cluster file or \
    `recovery_bound_ms` in the plan";

/// Formats a sentence like `keys k1, k2 and 7 more were written …`, or `None` if `names` is empty.
fn format_name_list(
    names: &[&str],
    noun: &str,
    singular_phrase: &str,
    plural_phrase: &str,
) -> Option<String> {
    let joined = names.iter().take(NAMES_MAX).copied().collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} {joined} {singular_phrase}")),
        count if count <= NAMES_MAX => Some(format!("{noun}s {joined} {plural_phrase}")),
        count => Some(format!("{noun}s {joined} and {} more {plural_phrase}", count - NAMES_MAX)),
    }
}
