//! What a run reached: which faults took effect, on whom and in which phase of the protocol, which
//! abstract states the cluster was in, and which states that are rare.
//!
//! An abstract state leaves out what differs from run to run: names, times, exact terms. Of Raft
//! nodes it is the sorted list of roles, of terms beside the newest, and of logs beside the longest;
//! of quorum nodes, what replicas disagreed about and how that was mended. The faults in force
//! belong to both.
//!
//! Source: evidence-fuzzing §7, 6 (ModelFuzz): the number of such states in a run doubled when a
//! hole in the client was mended, so it shows what a run did not try.

mod faults;
mod quorum;
mod raft;
#[cfg(test)]
mod tests;
mod told;

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;

use serde::{Deserialize, Serialize};
use squall_checker::history::History;
use squall_checker::judge::timeline::Timeline;
use squall_node::sim::TraceLog;

use self::faults::Faults;
use self::told::{Event, Told};
use crate::results::RunFolder;

/// What one run reached, or several together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage {
    /// Faults that were seen to take effect, by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) faults: BTreeMap<String, u32>,
    /// Rare states, in words.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) rare: BTreeSet<String>,
    /// Names of abstract states, and `kill of the leader during an election`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) sights: BTreeSet<String>,
    /// The faults that were in force when a promise was broken: `kill of the leader`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) scene: BTreeSet<String>,
}

impl Coverage {
    /// Of a run in the simulator, which broke a promise at this time.
    pub(crate) fn of_simulated(
        history: &History,
        logs: &[TraceLog],
        broke_ns: Option<(u64, u64)>,
    ) -> Coverage {
        let mut all = Vec::new();
        for (node, log) in logs.iter().enumerate() {
            all.extend(log.entries().iter().filter_map(|entry| told::of_entry(node, entry)));
        }
        let names: Vec<&str> = logs.iter().map(|log| log.node().as_ref()).collect();
        of(history, &names, all, broke_ns)
    }

    /// Of a run of real processes; of stores that write no traces the faults alone.
    pub(crate) fn of_run(
        folder: &RunFolder,
        history: &History,
        broke_ns: Option<(u64, u64)>,
    ) -> Coverage {
        let header = history.header.as_ref();
        let origin_ns = header.map_or(0, |header| header.clock.origin_ns);
        let nodes = header.iter().flat_map(|header| header.nodes.iter().chain(&header.spares));
        let nodes: Vec<&str> = nodes.map(String::as_str).collect();
        let mut all = Vec::new();
        for (number, name) in nodes.iter().enumerate() {
            // A store of other people has no trace, and a spare that never joined has none either.
            if let Ok(file) = folder.node(name).open_trace() {
                all.extend(told::of_lines(number, BufReader::new(file), origin_ns));
            }
        }
        of(history, &nodes, all, broke_ns)
    }
}

fn of(
    history: &History,
    nodes: &[&str],
    mut all: Vec<Told>,
    broke_ns: Option<(u64, u64)>,
) -> Coverage {
    let timeline = Timeline::of(history);
    let faults = Faults::of(&timeline, broke_ns);
    for exit in &timeline.exits {
        if let Some(node) = nodes.iter().position(|name| **name == *exit.node) {
            all.push(Told { at_ns: exit.time_ns, node, event: Event::Exit });
        }
    }
    // Equal times keep the order of the nodes.
    all.sort_by_key(|told| told.at_ns);
    let mut coverage = Coverage { faults: faults.effective(), ..Coverage::default() };
    if all.iter().any(|told| matches!(told.event, Event::Role { .. })) {
        raft::walk(&all, nodes, &faults, &mut coverage);
    } else {
        quorum::walk(&all, nodes, &faults, &mut coverage);
    }
    coverage
}

/// A short name for an abstract state or another text: FNV-1a, the same in every version.
pub(crate) fn name(state: &str) -> String {
    let hash = state
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{hash:08x}")
}

/// How reports describe a rare state. Its name is stored in campaigns, and so never changes.
pub(crate) fn describe_rare(state: &str) -> &str {
    match state {
        "a hint handed over" => "hinted handoff",
        "a replica mended by anti-entropy" => "anti-entropy repair",
        "a tombstone let go" => "tombstone garbage collection",
        "entries cut off a log" => "log truncation",
        "a snapshot taken over" => "snapshot installation",
        "members changed under a fault" => "membership change during a fault",
        state => state,
    }
}

/// The rare states that runs of a system can reach.
pub(crate) fn rare_states(system: &str) -> &'static [&'static str] {
    match system {
        "raft" => raft::RARE,
        "quorum" => quorum::RARE,
        _ => &[],
    }
}
