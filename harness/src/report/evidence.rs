//! Collects the facts that a report gives about a history besides the check result and the
//! statistics.

use std::collections::BTreeMap;

use squall_checker::check::assertions::AssertionOutcome;
use squall_checker::check::drivers::timed_violations;
use squall_checker::check::evidence::{RunEvidence, fault_rejection_message};
use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::check::{NodeTraceAvailability, Rule};
use squall_checker::history::History;

use squall_checker::history::fault_remarks::FaultRemark;
use squall_checker::history::mark::{EndReason, HarnessEvent};
use squall_checker::history::timeline::Timeline;

use super::cause::ViolationDiagnosis;
use super::client_limits::client_limit_hints;
use super::content::setting::ConfigurationAdvice;
use super::losses::{self, TimedPowerLoss};
use super::notes::steps::describe_steps;
use super::outages::Outages;
use super::quotes::NodeQuotation;
use super::{Report, ReportSections};
use crate::plan::recorded::RecordedPlan;
use crate::plan::upgrade::versions::RollingUpgrade;

/// Additional facts for a report, such as outages and power losses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReportEvidence {
    /// How much the run tested, such as the numbers of writes and leader changes, and which
    /// evidence it failed to gather.
    pub(super) run_evidence: Option<RunEvidence>,
    /// What the run did not test; `None` if the history is not that of a run.
    pub(super) untested: Option<Vec<String>>,
    /// Whether the run went through all its phases, with no node crashing.
    pub(super) has_reached_end: bool,
    /// Whether a running cluster was too unhealthy for faults.
    pub(crate) was_not_serving: bool,
    pub(crate) was_disk_full: bool,
    /// Whether the check had the traces of the nodes.
    pub(super) has_traces: bool,
    pub(super) outages: Outages,
    pub(super) losses: Vec<TimedPowerLoss>,
    /// The line of a cluster file that would rule out power failures, if it does not mention them.
    pub(super) power_disclaimer: Option<String>,
    /// The store's response to each fault that it refused, by fault number.
    pub(super) refusals: BTreeMap<u64, String>,
    /// Unrecognised fields in a history from another tool.
    pub(super) ignored_fields: Vec<String>,
    /// Advice for a run that its clients limited.
    pub(super) client_hints: Vec<String>,
    pub(super) cause: ViolationDiagnosis,
    pub(super) setting: Option<ConfigurationAdvice>,
    /// The SVG of each violation that the verdict does not show, with its index in the outcome.
    pub(super) further_diagrams: Vec<(usize, String)>,
    /// Names the variant, the versions and the verified stages of an upgrade.
    pub(super) upgrade: Option<String>,
    /// A row for each step of the scenario.
    pub(super) steps: Vec<String>,
    pub(super) quotations: Vec<NodeQuotation>,
    pub(super) assertions: Vec<AssertionOutcome>,
    /// The rule and the time of each violation that a driver or a node reported itself.
    pub(super) reported_violations: Vec<(Rule, u64)>,
}

impl ReportEvidence {
    /// Returns whether a quotation already shows this line of a finding's evidence.
    pub(super) fn quotes(&self, line: &str) -> bool {
        self.quotations.iter().any(|it| it.contains(line))
    }

    /// Collects outages, power losses and refused faults from `history`. If another tool recorded
    /// the history, outages are measured only when `sections.latencies` is set.
    pub(super) fn from_history(history: &History, sections: ReportSections) -> ReportEvidence {
        let timeline = history.timeline();
        let account = RunEvidence::from_history(history, timeline);
        let has_client = !history.header.as_ref().is_some_and(|it| it.has_only_drivers());
        let is_measured = has_client && (account.is_some() || sections.latencies);
        let reported = timed_violations(history, timeline).into_iter();
        let outages =
            if is_measured { Outages::from_history(history, timeline) } else { Outages::default() };
        // Without operations the cluster never started, so there is nothing to summarise.
        let account = account.filter(|_| !history.operations.is_empty());
        let (losses, refusals) =
            (losses::read_power_losses(history), collect_fault_rejection_messages(timeline));
        let has_power_failure =
            timeline.injected().any(|it| ["power", "torn"].contains(&&*it.kind));
        let plan = history
            .header
            .as_ref()
            .filter(|_| has_power_failure)
            .and_then(RecordedPlan::from_header);
        ReportEvidence {
            run_evidence: account,
            untested: None,
            was_disk_full: history.has_event(|it| *it == HarnessEvent::ResultsDiskFull),
            was_not_serving: timeline
                .injections
                .iter()
                .any(|it| it.remark() == Some(FaultRemark::ClusterNotServing)),
            has_reached_end: timeline
                .end
                .as_ref()
                .is_some_and(|it| it.reason == EndReason::Complete)
                && timeline.exits.iter().all(|it| it.expected),
            outages,
            losses,
            power_disclaimer: plan
                .as_ref()
                .and_then(|it| it.system.as_ref()?.spec().power_disclaimer),
            refusals,
            ignored_fields: Vec::new(),
            client_hints: client_limit_hints(history, timeline),
            cause: ViolationDiagnosis::default(),
            has_traces: false,
            setting: None,
            further_diagrams: Vec::new(),
            upgrade: describe_upgrade(history),
            steps: describe_steps(history),
            quotations: Vec::new(),
            assertions: AssertionOutcome::from_history(history),
            // `check` runs after the damage, whose time it does not tell.
            reported_violations: reported
                .filter(|(_, it)| it.rule != Rule::Check)
                .map(|(at_ns, finding)| (finding.rule, at_ns))
                .collect(),
        }
    }
}

impl Report {
    /// Records whether the check had the traces of the nodes.
    pub(crate) fn with_traces(mut self, traces: NodeTraceAvailability<'_>) -> Report {
        self.evidence.has_traces = matches!(traces, NodeTraceAvailability::AtHand(_));
        self
    }

    /// Attaches the names of the unrecognised fields in the input file.
    pub(crate) fn with_ignored_fields(mut self, names: &[String]) -> Report {
        self.evidence.ignored_fields = names.to_vec();
        self
    }
}

fn describe_upgrade(history: &History) -> Option<String> {
    let UpgradeRecord { variant, stages, .. } = UpgradeRecord::from_history(history)?;

    let versions = match RollingUpgrade::from_header(history.header.as_ref()?)?.names {
        [old, new] if old == new => "with the same program".to_owned(),
        [old, new] => format!("from {old} to {new}"),
    };
    let verified: Vec<&str> =
        stages.iter().filter(|it| it.is_verified).map(|it| &*it.name).collect();
    let verified = if verified.is_empty() { "none".into() } else { verified.join(", ") };
    Some(format!("upgrade ({variant}) {versions}; stages completed: {verified}"))
}

/// Returns the store's response to each fault that it refused, by fault number.
pub(super) fn collect_fault_rejection_messages(timeline: &Timeline) -> BTreeMap<u64, String> {
    timeline
        .injections
        .iter()
        .filter_map(|it| Some((it.id, fault_rejection_message(it)?)))
        .collect()
}
