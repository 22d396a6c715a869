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
//! `unsupported_faults` lists them. `export` writes a simulated run to a run directory.
//!
//! The simulator is harsher than a single machine: a kill is also a power failure, so unsynced
//! writes may be lost or torn; a one-way partition stays one-way; and messages are reordered. It
//! has no sockets, and therefore no bounded buffers or backpressure.

mod client;
pub(crate) mod export;
mod load;
mod members;
mod nemesis;
mod recorder;
mod simulation;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use squall_checker::check::{CheckResult, NodeTraceAvailability, check_history_with};
use squall_checker::history::History;
use squall_checker::linearizability::Budget;
use squall_checker::trace::NodeTraces;
pub(crate) use squall_node::sim::{SimCounters, SimEnvironment, SimTraceLog};

use self::simulation::{SimOutput, run_simulation};
use self::store::{SimQuorumStore, SimRaftStore};
use crate::plan::RunPlan;
use crate::stores::SystemPlan;

/// Linearizability search budget per object, about one second. With many indeterminate operations a
/// search could take minutes, enough for a hundred other runs. The budget counts steps, so the
/// verdict does not depend on the machine.
const SEARCH_BUDGET: Budget = Budget { configurations: 2_000_000, bytes: 1 << 28 };

/// Options for a simulated run.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Parameters of the simulated environment. Its `keeps_traces` is ignored: traces are kept
    /// exactly when the run is checked.
    pub world: SimEnvironment,
    /// Whether to run the checkers on the simulated history.
    pub judging: SimCheckMode,
}

/// Whether a simulated run is checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SimCheckMode {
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
    pub logs: Vec<SimTraceLog>,
    /// The check result, or `None` if the run was not checked.
    pub judgement: Option<CheckResult>,
    /// A hash of every event, trace line and outcome, in order.
    pub trace_hash: u64,
    /// Counters of the work that the simulator did.
    pub counts: SimCounters,
}

/// Simulates a plan. Deterministic: the same plan and options give the same report.
///
/// # Errors
/// If the plan is invalid or its system cannot be simulated.
pub fn simulate_plan(plan: &RunPlan, options: &Options) -> Result<SimReport, String> {
    Ok(build_report(simulate_unchecked(plan, options, false)?, options.judging))
}

/// Simulates a plan without checking it. With `serialize_history`, also writes out the history's
/// lines.
fn simulate_unchecked(
    plan: &RunPlan,
    options: &Options,
    serialize_history: bool,
) -> Result<SimOutput, String> {
    plan.validate()?;
    let plan = &without_unsupported_faults(plan);
    let world = SimEnvironment {
        keeps_traces: options.judging == SimCheckMode::Full,
        ..options.world.clone()
    };
    match &plan.system {
        SystemPlan::Quorum(settings) => {
            run_simulation(plan, &SimQuorumStore::new(settings)?, world, serialize_history)
        }
        SystemPlan::Raft(settings) => {
            run_simulation(plan, &SimRaftStore::new(settings)?, world, serialize_history)
        }
        other => Err(unsupported_system_message(other.name())),
    }
}

fn unsupported_system_message(system: &str) -> String {
    format!("`{system}` cannot be simulated: the simulator supports only Squall's built-in stores")
}

/// Returns whether the named system can be simulated.
pub(crate) fn is_supported_system(system: &str) -> bool {
    matches!(system, "quorum" | "raft")
}

/// Returns the fault kinds in `plan` that cannot be simulated, with the reason for each.
pub(crate) fn unsupported_faults(plan: &RunPlan) -> BTreeMap<String, String> {
    let refused = plan.schedule.iter().filter_map(|injection| {
        Some((
            injection.fault.kind().to_owned(),
            nemesis::unsupported_reason(injection)?.to_owned(),
        ))
    });
    refused.collect()
}

/// Rejects a plan that needs features which the simulator would silently ignore.
///
/// # Errors
/// The message names the unsupported system or feature.
pub(crate) fn ensure_plan_can_be_simulated(plan: &RunPlan) -> Result<(), String> {
    let features = [
        (plan.has_inter_domain_latency(), "a topology with latencies"),
        (plan.balancer, "a load balancer"),
        (plan.overlay.is_some(), "an overlay network"),
        (plan.pcap, "packet capture"),
        (plan.has_episodes(), "episodes"),
        (plan.upgrade.is_some(), "upgrades"),
        (plan.scenario.is_some(), "scenarios"),
    ];
    if !is_supported_system(plan.system.name()) {
        return Err(unsupported_system_message(plan.system.name()));
    }
    match features.into_iter().find(|(is_required, _)| *is_required) {
        Some((_, feature)) => Err(format!("the simulator does not support {feature}")),
        None => Ok(()),
    }
}

/// Returns `plan` without the faults that cannot be simulated.
fn without_unsupported_faults(plan: &RunPlan) -> RunPlan {
    let mut simulated = plan.clone();
    simulated.remove_fault_kinds(&unsupported_faults(plan));
    // The faults that would use spare nodes have been left out.
    simulated.spares = 0;
    simulated.aimed_clients = false;
    simulated.aimed_requests.clear();
    simulated.schedule.iter_mut().for_each(|injection| injection.quiet = false);
    simulated
}

fn build_report(output: SimOutput, check_mode: SimCheckMode) -> SimReport {
    let SimOutput { history, logs, trace_hash, counts, .. } = output;
    let (traces, check_result) = match check_mode {
        SimCheckMode::Nothing => (NodeTraces::default(), None),
        SimCheckMode::Full => {
            // Printing and parsing the events would cost more than checking them.
            let sources: Vec<_> = logs.iter().map(|log| (&**log.node(), log.entries())).collect();
            let traces = NodeTraces::from_entries(&sources);
            let options = squall_checker::linearizability::Options {
                budget: SEARCH_BUDGET,
                ..Default::default()
            };
            let check_mode = squall_checker::check::CheckOptions { options, ..Default::default() };
            let check_result =
                check_history_with(&history, NodeTraceAvailability::AtHand(&traces), &check_mode);
            (traces, Some(check_result))
        }
    };
    SimReport { history, traces, logs, judgement: check_result, trace_hash, counts }
}
