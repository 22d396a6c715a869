//! Determines the number of change feeds in a plan, and checks that the system supports them.

use squall_workloads::WorkloadInfo;

use super::{MIXED, RunPlan};
use crate::stores::SystemPlan;

/// Maximum number of change feeds; each runs in its own process.
pub(crate) const FEEDS_MAX: u32 = 100;

/// Default number of change feeds. Every third feed watches only some of the keys, so three feeds
/// cover both kinds.
const FEEDS_DEFAULT: u32 = 3;

/// The entry for the `feed` workload in `squall list workloads`.
pub(crate) const FEED_WORKLOAD: WorkloadInfo = WorkloadInfo {
    name: "feed",
    about: "clients read and write single keys while change feeds watch them; Squall disconnects \
        the feeds, slows them down and resumes them on other nodes",
    model: "register; feeds must not lose, duplicate, invent or reorder events",
};

/// Translates `--workload name` into the workload that the clients run and the number of change
/// feeds.
///
/// The name `feed` means the register workload plus change feeds. The default workload and `mixed`
/// also get feeds if the store claims guarantees for them. `feeds`, if given, overrides the number.
pub(crate) fn resolve_workload_and_feeds<'a>(
    name: &'a str,
    feeds: Option<u32>,
    system: &SystemPlan,
    is_default_workload: bool,
) -> (&'a str, u32) {
    if name == FEED_WORKLOAD.name {
        return ("register", feeds.unwrap_or(FEEDS_DEFAULT));
    }
    let declares = system.spec().change_feeds.is_promised;
    let has_feeds = declares && (is_default_workload || name == MIXED);
    (name, feeds.unwrap_or(if has_feeds { FEEDS_DEFAULT } else { 0 }))
}

/// Returns how change feeds may deviate from exactly-once delivery, according to the cluster file.
/// Returns `None` if they may not, or if the plan has no feeds.
pub(super) fn feed_deviations(plan: &RunPlan) -> Option<String> {
    if plan.feeds > 0 { plan.system.spec().change_feeds.relaxations } else { None }
}

/// Checks that the system supports the plan's number of change feeds.
///
/// # Errors
/// A message that says what is missing.
pub(super) fn validate_feeds(plan: &RunPlan) -> Result<(), String> {
    if plan.feeds == 0 {
        return Ok(());
    }
    if plan.feeds > FEEDS_MAX {
        return Err(format!("`feeds` is {}, but the maximum is {FEEDS_MAX}", plan.feeds));
    }
    plan.system.spec().change_feeds.availability
}
