//! A plan, played in the simulator: the same clients, schedule and judge as with real processes, in
//! one thread and in virtual time.
//!
//! What a plan says is translated, not drawn anew: each client has the generator, the binding and
//! the waits of `run`, each fault is resolved by the same rules against what the simulated cluster
//! shows, and what happened is a [`History`] with the same marks, judged by the same rules. So a
//! plan that breaks a store here can be given to real processes, and the other way round.
//!
//! **The main decision: nothing is rendered.** Operations and Raft traces go to the judge as
//! values; text costs ten times the simulation. Transactions alone go there as lines. Not taken: running the async clients on a paused
//! clock. It would share one more file with `run`, and the order of their tasks would be the
//! runtime's.
//!
//! Faults that nothing here can suffer (limits, beats, what waits for an event) are left out, as on
//! a machine that cannot do them. [`refusals`] names them. `explore` plays many plans at once, and
//! `folder` keeps one of them as if it had been a real run.
//!
//! What is harsher than on one machine: a kill takes the power away as well, so unsynced writes may
//! be lost or torn; a one-way cut stays one-way; messages overtake each other. What is absent:
//! sockets, and with them bounded buffers; a core is never held back.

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

/// What one object of a simulated run may cost: about a second. Where clients lost many answers a search
/// can take minutes, in which a hundred other runs are played. It is counted in steps, so that the same
/// run has the same verdict everywhere.
const BUDGET: Budget = Budget { configurations: 2_000_000, bytes: 1 << 28 };

/// How to simulate.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// How the world treats the cluster. Its traces are kept whatever it says, unless nothing is
    /// judged.
    pub world: World,
    /// What is done with what happened.
    pub judging: Judging,
}

/// What is done with what happened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Judging {
    /// Every rule that applies, as `squall check` does.
    #[default]
    Full,
    /// Nothing, and no trace is kept: for the speed of the simulation itself, and to compare
    /// digests.
    Nothing,
}

/// What came of a simulated run.
#[derive(Debug)]
pub struct SimReport {
    /// What the clients saw, what was done to the cluster, what was found.
    pub history: History,
    /// The nodes' traces as the rules read them; empty if nothing was judged.
    pub traces: NodeTraces,
    /// The nodes' traces as they told them; empty if nothing was judged.
    pub logs: Vec<TraceLog>,
    /// What it is worth, if it was judged.
    pub judgement: Option<Judgement>,
    /// One number for all that happened: every event, trace line and outcome in order.
    pub trace_hash: u64,
    /// How much was done.
    pub counts: Counts,
}

/// Plays a plan. A pure function: the same plan and options give the same report.
///
/// # Errors
/// One sentence, if the plan is not valid or its system has no core to simulate.
pub fn simulate(plan: &Plan, options: &Options) -> Result<SimReport, String> {
    Ok(report(played(plan, options, false)?, options.judging))
}

/// Plays a plan; `has_lines`: the history is wanted as text, too.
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

/// Whether a system can be simulated, by its name.
pub(crate) fn has_core(system: &str) -> bool {
    matches!(system, "quorum" | "raft")
}

/// The kinds of faults in a plan that cannot be simulated, each with the reason.
pub(crate) fn refusals(plan: &Plan) -> BTreeMap<String, String> {
    let refused = plan.schedule.iter().filter_map(|injection| {
        Some((injection.fault.kind().to_owned(), nemesis::refusal(injection)?.to_owned()))
    });
    refused.collect()
}

/// Checks what a plan asks of its surroundings: what the simulator would pass over in silence is
/// refused.
///
/// # Errors
/// One sentence with the reason.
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

/// The plan without the faults that cannot be simulated.
fn simulated(plan: &Plan) -> Plan {
    let mut simulated = plan.clone();
    simulated.leave_out(&refusals(plan));
    // What could take them is left out.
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
