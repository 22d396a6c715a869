//! What a report says about a history beside its judgement and its numbers.

use std::collections::BTreeMap;

use squall_checker::history::History;
use squall_checker::judge::account::{Account, refusal};
use squall_checker::judge::timeline::Timeline;

use super::losses::{self, PowerLoss};
use super::outages::Outages;
use super::{Extent, Report};

/// The parts of a report that the released structs `Report` and `Numbers` have no fields for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Evidence {
    /// What a recorded run confirmed and could not observe.
    pub(super) account: Option<Account>,
    pub(super) outages: Outages,
    pub(super) losses: Vec<PowerLoss>,
    /// The store's answer to each fault that it refused, by the fault's number.
    pub(super) refusals: BTreeMap<u64, String>,
    /// The fields of a foreign file whose meaning is unknown.
    pub(super) ignored_fields: Vec<String>,
}

impl Evidence {
    /// Of the history of another tool, outages are measured only together with latencies.
    pub(super) fn of(history: &History, extent: Extent) -> Evidence {
        let timeline = Timeline::of(history);
        let account = Account::of(history, &timeline);
        let is_measured = account.is_some() || extent.latencies;
        let outages =
            if is_measured { Outages::of(history, &timeline) } else { Outages::default() };
        // A cluster that never started has nothing to account for.
        let account = account.filter(|_| !history.operations.is_empty());
        let (losses, refusals) = (losses::of(history), refusals(&timeline));
        Evidence { account, outages, losses, refusals, ignored_fields: Vec::new() }
    }
}

impl Report {
    /// The report with the fields of its file whose meaning is unknown.
    pub(crate) fn with_ignored_fields(mut self, names: &[String]) -> Report {
        self.objects.evidence.ignored_fields = names.to_vec();
        self
    }
}

/// The store's answer to each fault that it refused, by the fault's number.
pub(super) fn refusals(timeline: &Timeline) -> BTreeMap<u64, String> {
    timeline.injections.iter().filter_map(|it| Some((it.id, refusal(it)?))).collect()
}
