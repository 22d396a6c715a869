//! Collects the facts that a report gives about a history besides the check result and the
//! statistics.

use std::collections::BTreeMap;

use squall_checker::check::evidence::{RunEvidence, store_refusal};
use squall_checker::check::timeline::Timeline;
use squall_checker::history::History;

use super::losses::{self, PowerLoss};
use super::outages::Outages;
use super::{Report, ReportExtent};

/// The parts of a report that the released structs `Report` and `RunStats` have no fields for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReportEvidence {
    /// Summary of what a recorded run confirmed and what it could not observe.
    pub(super) account: Option<RunEvidence>,
    pub(super) outages: Outages,
    pub(super) losses: Vec<PowerLoss>,
    /// The store's response to each fault that it refused, by fault number.
    pub(super) refusals: BTreeMap<u64, String>,
    /// Unrecognised fields in a history from another tool.
    pub(super) ignored_fields: Vec<String>,
}

impl ReportEvidence {
    /// Collects the evidence. For another tool's history, outages are measured only if latencies
    /// are.
    pub(super) fn from_history(history: &History, extent: ReportExtent) -> ReportEvidence {
        let timeline = Timeline::from_history(history);
        let account = RunEvidence::from_history(history, &timeline);
        let is_measured = account.is_some() || extent.latencies;
        let outages = if is_measured {
            Outages::from_history(history, &timeline)
        } else {
            Outages::default()
        };
        // Without operations the cluster never started, so there is nothing to summarise.
        let account = account.filter(|_| !history.operations.is_empty());
        let (losses, refusals) = (losses::read_power_losses(history), fault_refusals(&timeline));
        ReportEvidence { account, outages, losses, refusals, ignored_fields: Vec::new() }
    }
}

impl Report {
    /// Attaches the names of the unrecognised fields in the input file.
    pub(crate) fn with_ignored_fields(mut self, names: &[String]) -> Report {
        self.objects.evidence.ignored_fields = names.to_vec();
        self
    }
}

/// Returns the store's response to each fault that it refused, by fault number.
pub(super) fn fault_refusals(timeline: &Timeline) -> BTreeMap<u64, String> {
    timeline.injections.iter().filter_map(|it| Some((it.id, store_refusal(it)?))).collect()
}
