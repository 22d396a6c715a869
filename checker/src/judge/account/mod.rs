//! The account of a run: what it confirmed, and what it could not observe.
//!
//! A checker that finds no violation has proved something only if the run could have shown one. Each
//! file here examines one kind of evidence and enters its result in the [`Account`]. A run is `VALID`
//! only if no [`Gap`] of its account withholds that verdict (docs/verdicts.md).
//!
//! The account depends on the history alone. It counts for the verdict only if all phases ran, because
//! evidence that is missing from a prefix may just not have come yet.

mod access;
mod faults;
mod final_reads;
mod leaders;
mod load;

use serde::Serialize;

pub use self::access::{Access, OBJECTS, ObjectKind, Workloads};
pub use self::faults::refusal;
pub(super) use self::final_reads::final_reads_began_ns;
pub use self::final_reads::{WITHOUT_CLIENTS, WorkloadAccount};
pub use self::leaders::{LEADER_CLAIM, LEADER_WATCH};
pub use self::load::OPERATIONS_MIN;
use super::reach;
use super::timeline::Timeline;
use super::vacuity::RULE;
pub use crate::finding::REMEDY;
use crate::finding::{RuleFinding, vacuous};
use crate::history::History;
use crate::history::mark::Header;

/// Longest list of objects or nodes that a message spells out.
const NAMES_MAX: usize = 5;

/// What a run confirmed, and what it could not observe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Account {
    /// The changes and final reads of each workload.
    pub workloads: Vec<WorkloadAccount>,
    /// Acknowledged writes that began after the last heal; `None` in a run without faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_after_last_heal: Option<u64>,
    /// How often another node became the leader; `None` if leaders were not watched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_changes: Option<u64>,
    /// Operations of the load that got a conclusive answer.
    pub answered_operations: u64,
    /// How many of those overlapped another one in time.
    pub overlapping_operations: u64,
    /// What the run could not observe, the likeliest cause of the others first.
    pub gaps: Vec<Gap>,
}

/// Evidence that a run lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Gap {
    /// What was not observed: lower case, without a full stop.
    pub message: String,
    /// What to change so that the next run observes it.
    pub remedy: String,
    /// Whether the run is `VACUOUS` because of it. If not, it only limits what `VALID` means.
    pub withholds_valid: bool,
}

/// A recorded run, as all parts of the account see it.
struct Run<'a> {
    header: &'a Header,
    history: &'a History,
    timeline: &'a Timeline,
    /// What each operation does, in the order of the history.
    accesses: Vec<Access<'a>>,
    workloads: Workloads<'a>,
}

impl Account {
    /// The account of a run that Squall recorded; `None` for the history of another tool.
    pub fn of(history: &History, timeline: &Timeline) -> Option<Account> {
        let header = history.header.as_ref();
        let header = header.filter(|header| header.is_of_run() || timeline.end.is_some())?;
        let workloads = Workloads::of(history);
        let accesses = history.operations.iter().map(|it| workloads.access(it)).collect();
        let run = Run { header, history, timeline, accesses, workloads };
        let mut account = Account::default();
        // A failing command of the cluster file is the cause of whatever else is missing.
        faults::enter_failed_commands(&run, &mut account);
        load::enter_writes(&run, &mut account);
        load::enter_operation_counts(&run, &mut account);
        final_reads::enter_objects(&run, &mut account);
        final_reads::enter_nodes(&run, &mut account);
        faults::enter_effects(&run, &mut account);
        leaders::enter(&run, &mut account);
        load::enter_overlap(&run, &mut account);
        if reach::unmoved_deadline(history).is_some() {
            for gap in account.gaps.iter_mut().filter(|gap| gap.remedy.ends_with(SLOW_RECOVERY)) {
                gap.remedy =
                    "remove the clock faults from `--faults`: they do not shift this store's \
                     wall-clock deadlines, which can stall the store"
                        .into();
            }
        }
        Some(account)
    }

    /// One `VACUOUS` finding for each gap that withholds `VALID`.
    pub(super) fn findings(&self) -> impl Iterator<Item = RuleFinding> {
        let withholding = self.gaps.iter().filter(|gap| gap.withholds_valid);
        withholding.map(|gap| vacuous(RULE, &gap.message, &gap.remedy))
    }

    /// One note for each other gap.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let limiting = self.gaps.iter().filter(|gap| !gap.withholds_valid);
        limiting.map(|gap| format!("{}; {}", gap.message, gap.remedy))
    }

    /// Enters evidence without which the run is not valid.
    fn lacks(&mut self, message: impl Into<String>, remedy: impl Into<String>) {
        let (message, remedy) = (message.into(), remedy.into());
        self.gaps.push(Gap { message, remedy, withholds_valid: true });
    }

    /// Enters something that the run did not test, and that `VALID` therefore does not cover.
    fn leaves_untested(&mut self, message: impl Into<String>, remedy: impl Into<String>) {
        let (message, remedy) = (message.into(), remedy.into());
        self.gaps.push(Gap { message, remedy, withholds_valid: false });
    }
}

/// The remedy for a store that did not serve in time after the faults.
const SLOW_RECOVERY: &str = "look for the cause in the node logs; if the store is just slow to recover, increase \
     `returns` in the cluster file or `recovery_bound_ms` in the plan";

/// `key k1, k2 and 7 more were written …`; nothing for no names.
fn listed(names: &[&str], noun: &str, one: &str, many: &str) -> Option<String> {
    let spelled = names.iter().take(NAMES_MAX).copied().collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} {spelled} {one}")),
        count if count <= NAMES_MAX => Some(format!("{noun}s {spelled} {many}")),
        count => Some(format!("{noun}s {spelled} and {} more {many}", count - NAMES_MAX)),
    }
}
