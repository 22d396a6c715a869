//! Change feeds in a plan: how many, and what they need.

use serde_json::Value;
use squall_workloads::WorkloadInfo;

use super::{MIXED, Plan};
use crate::systems::SystemPlan;

/// Most feeds: each is a process of its own.
pub(crate) const FEEDS_MAX: u32 = 100;

/// As many feeds as the workload `feed` has where nobody says it: one shows some keys only.
const FEEDS_USUAL: u32 = 3;

/// The field of a history's header that says what feeds do not promise.
const NOT_PROMISED: &str = "feeds";

/// What `squall list workloads` says of it.
pub(crate) const WORKLOAD: WorkloadInfo = WorkloadInfo {
    name: "feed",
    about: "clients read and write single keys while change feeds watch them; Squall disconnects \
        the feeds, slows them down and resumes them on other nodes",
    model: "register; feeds must not lose, duplicate, invent or reorder events",
};

/// The workload of the clients, and how many feeds there are beside them. A store that promises
/// something of feeds by name has them in its usual run, and among all that it can do.
pub(crate) fn of_workload<'a>(
    name: &'a str,
    feeds: Option<u32>,
    system: &SystemPlan,
    is_usual: bool,
) -> (&'a str, u32) {
    if name == WORKLOAD.name {
        return ("register", feeds.unwrap_or(FEEDS_USUAL));
    }
    let declares = matches!(system, SystemPlan::ClusterFile(settings)
        if settings.cluster.promises.has_feeds() && !settings.cluster.is_elsewhere());
    let has_feeds = declares && (is_usual || name == MIXED);
    (name, feeds.unwrap_or(if has_feeds { FEEDS_USUAL } else { 0 }))
}

/// What the cluster file says that feeds do not promise, for the header of the history.
pub(super) fn not_promised(plan: &Plan) -> Option<(String, Value)> {
    let SystemPlan::ClusterFile(settings) = &plan.system else { return None };
    let words = settings.cluster.promises.of_feeds().filter(|_| plan.feeds > 0)?;
    Some((NOT_PROMISED.to_owned(), words.into()))
}

/// Whether the system can have feeds.
///
/// # Errors
/// One sentence that says what is missing.
pub(super) fn fit(plan: &Plan) -> Result<(), String> {
    if plan.feeds == 0 {
        return Ok(());
    }
    if plan.feeds > FEEDS_MAX {
        return Err(format!("`feeds` is {}, but the maximum is {FEEDS_MAX}", plan.feeds));
    }
    let has_client = match &plan.system {
        SystemPlan::ClusterFile(settings) => {
            settings.cluster.client.is_some() && !settings.cluster.is_elsewhere()
        }
        _ => false,
    };
    if has_client {
        return Ok(());
    }
    Err(format!(
        "`{}` does not support change feeds, which need a cluster file with a client program; \
         `squall init etcd` creates an example",
        plan.system.name()
    ))
}
