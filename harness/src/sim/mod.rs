//! Deterministic simulation: runs a plan on one thread in virtual time, with the same clients,
//! schedule and checker as a real run.
//!
//! Each client has the same generator, node binding and delays as in `run`. Faults are resolved by
//! the same rules against the simulated cluster, and the result is a [`History`] that is checked by
//! the same rules. A plan that breaks a store here can therefore be run with real processes, and
//! vice versa.
//!
//! Operations and Raft traces reach the checker as values, because serialising them costs ten times
//! as much as the simulation. Only transactions go through text. Running the async clients on a
//! paused clock would share a little more code with `run`, but would leave task order to the
//! runtime.
//!
//! Faults that cannot be simulated (resource limits, pulses, triggers) are left out;
//! [`unsupported_faults`] lists them. `explore` runs many plans in parallel, and `export` writes
//! one to a run directory.
//!
//! The simulator is harsher than a single machine: a kill is also a power failure, so unsynced
//! writes may be lost or torn; a one-way partition stays one-way; and messages are reordered. It
//! has no sockets, and therefore no bounded buffers or backpressure.

mod book;
mod client;
pub(crate) mod explore;
pub(crate) mod folder;
mod load;
mod members;
mod nemesis;
mod play;
pub(crate) mod report;
mod store;
#[cfg(test)]
mod tests;
mod traces;

use std::collections::BTreeMap;

use squall_checker::history::History;
use squall_checker::judge::{Judgement, Traces, judge_with};
use squall_checker::linearizability::Budget;
use squall_checker::trace::NodeTraces;
pub use squall_node::sim::{Counts, Delay, TraceLog, World};

use self::play::{Played, play};
use self::store::{Quorum, Raft};
use crate::plan::Plan;
use crate::systems::SystemPlan;

/// Linearizability search budget per object, about one second. With many indeterminate operations a
/// search could take minutes, enough for a hundred other runs. The budget counts steps, so the
/// verdict does not depend on the machine.
const BUDGET: Budget = Budget { configurations: 2_000_000, bytes: 1 << 28 };

/// Options for a simulated run.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Parameters of the simulated environment. Its `keeps_traces` is ignored: traces are kept
    /// exactly when the run is checked.
    pub world: World,
    /// Whether to check the run.
    pub judging: Judging,
}

/// Whether a simulated run is checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Judging {
    /// Applies all relevant rules, as `squall check` does.
    #[default]
    Full,
    /// Checks nothing and keeps no traces; for benchmarking the simulator and comparing digests.
    Nothing,
}

/// The result of a simulated run.
#[derive(Debug)]
pub struct SimReport {
    /// The history of operations, faults and findings.
    pub history: History,
    /// The nodes' traces in the checker's representation; empty if the run was not checked.
    pub traces: NodeTraces,
    /// The traces as the nodes emitted them; empty if the run was not checked.
    pub logs: Vec<TraceLog>,
    /// The check result, or `None` if the run was not checked.
    pub judgement: Option<Judgement>,
    /// A hash of every event, trace line and outcome, in order.
    pub trace_hash: u64,
    /// Counters of the work that the simulator did.
    pub counts: Counts,
}

/// Simulates a plan. Deterministic: the same plan and options give the same report.
///
/// # Errors
/// If the plan is invalid or its system cannot be simulated.
pub fn simulate(plan: &Plan, options: &Options) -> Result<SimReport, String> {
    Ok(report(played(plan, options, false)?, options.judging))
}

/// Simulates a plan without checking it. With `has_lines`, also serialises the history.
fn played(plan: &Plan, options: &Options, has_lines: bool) -> Result<Played, String> {
    plan.validate()?;
    let plan = &simulated(plan);
    let world = World { keeps_traces: options.judging == Judging::Full, ..options.world.clone() };
    match &plan.system {
        SystemPlan::Quorum(settings) => play(plan, &Quorum::new(settings)?, world, has_lines),
        SystemPlan::Raft(settings) => play(plan, &Raft::new(settings)?, world, has_lines),
        other => Err(no_core(other.name())),
    }
}

fn no_core(system: &str) -> String {
    format!("`{system}` cannot be simulated: the simulator supports only Squall's built-in stores")
}

/// Returns whether the named system can be simulated.
pub(crate) fn has_core(system: &str) -> bool {
    matches!(system, "quorum" | "raft")
}

/// Returns the fault kinds in `plan` that cannot be simulated, with the reason for each.
pub(crate) fn refusals(plan: &Plan) -> BTreeMap<String, String> {
    let refused = plan.schedule.iter().filter_map(|injection| {
        Some((injection.fault.kind().to_owned(), nemesis::refusal(injection)?.to_owned()))
    });
    refused.collect()
}

/// Rejects a plan that needs features which the simulator would silently ignore.
///
/// # Errors
/// The message names the unsupported system or feature.
pub(crate) fn check(plan: &Plan) -> Result<(), String> {
    let asked = [
        (plan.has_latency(), "a topology with latencies"),
        (plan.balancer, "a load balancer"),
        (plan.overlay.is_some(), "an overlay network"),
        (plan.pcap, "packet capture"),
    ];
    if !has_core(plan.system.name()) {
        return Err(no_core(plan.system.name()));
    }
    match asked.into_iter().find(|(is_asked, _)| *is_asked) {
        Some((_, what)) => Err(format!("the simulator does not support {what}")),
        None => Ok(()),
    }
}

/// Returns `plan` without the faults that cannot be simulated.
fn simulated(plan: &Plan) -> Plan {
    let mut simulated = plan.clone();
    simulated.leave_out(&refusals(plan));
    // The faults that would use spare nodes have been left out.
    simulated.spares = 0;
    simulated
}

fn report(played: Played, judging: Judging) -> SimReport {
    let Played { history, logs, trace_hash, counts, .. } = played;
    let (traces, judgement) = match judging {
        Judging::Nothing => (NodeTraces::default(), None),
        Judging::Full => {
            let traces = traces::read(&logs);
            let options =
                squall_checker::linearizability::Options { budget: BUDGET, ..Default::default() };
            let judging = squall_checker::judge::Judging { options, ..Default::default() };
            let judgement = judge_with(&history, Traces::AtHand(&traces), &judging);
            (traces, Some(judgement))
        }
    };
    SimReport { history, traces, logs, judgement, trace_hash, counts }
}
