//! Gives all the load of some runs to one workload, or to one key. A mixed run spreads it too thinly for
//! the bugs that need contention.

use rand::RngExt;

use crate::plan::options::run_options::RunOptions;
use crate::support::seed::generator;

const ONE_WORKLOAD_PERCENT: u32 = 35;
const HOT_KEY_PERCENT: u32 = 20;

/// All clients share one key, and keep it for a few seconds.
const HOT_KEY: &str =
    "--clients 10 --clients-per-key 10 --keys-at-once 1 --lasting-keys 0 --ops-per-key 1000";

/// Draws the load options for a run that is otherwise `given`. Returns `None` if it keeps its usual load.
pub(super) fn draw_focus(given: &RunOptions, seed: u64) -> Option<RunOptions> {
    let mut rng = generator(seed, "fuzz.focus");
    let roll =
        Some(rng.random_range(0..100)).filter(|it| *it < HOT_KEY_PERCENT + ONE_WORKLOAD_PERCENT)?;
    let (is_hot, planner) = (roll < HOT_KEY_PERCENT, given.planner().ok()?);
    let plan = planner.plan(seed).ok().filter(|it| it.system.has_client())?;
    let mut parts = plan.workload.component_workloads();
    let is_mixed = parts.len() > 1;
    // The server of a built-in client may lack a workload, which only a mixed run can skip.
    let has_protocol = plan.system.spec().protocol.is_some();
    parts.truncate(if has_protocol { 1 } else { parts.len() });
    parts.retain(|it| it.object_workload_kind().is_some() || !is_hot);
    parts.retain(|it| plan.system.settings().promise_for(it.name()).is_claimed);
    let part = parts.get(rng.random_range(0..parts.len().max(1))).filter(|_| is_hot || is_mixed)?;
    let mut focus = RunOptions::from_line(if is_hot { HOT_KEY } else { "" }).ok()?;
    if is_mixed {
        focus.test.workload = Some(part.name().into());
        focus.test.cas = Some(part.options().cas_percent).filter(|it| *it > 0);
        focus.test.deletes = Some(part.options().deletes_percent).filter(|it| *it > 0);
    }
    (focus.without(given).without(&planner.usual) == focus).then_some(focus)
}
