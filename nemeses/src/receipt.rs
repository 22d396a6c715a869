//! Defines the records of how a fault was injected and verified, for the history.
//!
//! Receipts contain only durations; the owner of the run's clock adds timestamps. Together with the
//! fault's number and kind, which the history stores next to it, a receipt suffices to replay the
//! injection.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::balancer::BalancerReport;
use crate::clock::{Seen, Set};
use crate::disk::probe::DiskReport;
use crate::effect::EffectReport;
use crate::fault::{Pulse, Resolved};
use crate::limits::descriptors::DescriptorLimits;
use crate::limits::load::{Burnt, Exhausted};
use crate::links::Applied;
use crate::probe::ProbeReport;
use crate::process::{Killed, Paused};

/// The record of a fault's injection: its resolved targets and how it was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Receipt {
    /// The mechanism used: the link back end, `sigkill`, `sigstop`, `vdso`, `cgroup-v1`,
    /// `cgroup-v2`, `prlimit`, `fuse`, `conntrack`, `simulator`, or `system` for a request to the
    /// system under test. Empty if other faults had already caused the same state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub back_end: String,
    /// The fault's targets and the state that it imposed.
    pub resolved: Resolved,
    /// The back end and duration of the change to the links, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Applied>,
    /// The nodes whose clocks were set, and how long that took.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, Set>,
    /// The on/off cycle of an intermittent fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beat: Option<Pulse>,
    /// Time spent waiting for the targets to become known after the fault was due, in milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub waited_ms: u64,
    /// The event that triggered the fault, if it had a trigger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Triggered>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The record of the event that triggered a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Triggered {
    /// Description of the awaited event.
    pub event: String,
    /// The node on which the event occurred, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The triggering packet, if the event was a packet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packet: Option<HeldPacket>,
    /// Whether the node or packet was held at the event until the fault was applied. Otherwise the
    /// fault lags the event by `latency_us`.
    pub held: bool,
    /// Time from observing the event to applying the fault, in microseconds.
    pub latency_us: u64,
}

/// The packet that triggered a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldPacket {
    /// Name of the sending endpoint.
    pub from: String,
    /// Name of the receiving endpoint.
    pub to: String,
    /// Payload size in bytes.
    pub bytes: u64,
}

/// The observations of the probes that verify an injection or a heal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    /// Whether at least one probe ran and all saw the expected effect.
    pub ok: bool,
    /// The probed node, if the evidence concerns a single node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The result of probing connectivity between all pairs of nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<ProbeReport>,
    /// The measured effect of link faults on datagrams and connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<EffectReport>,
    /// The result of killing a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub killed: Option<Killed>,
    /// The states of a node's processes after a pause or resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processes: Option<Paused>,
    /// The reading of a node's wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<Seen>,
    /// The result of running a CPU burner in the node's cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Burnt>,
    /// The result of running a memory hog in the node's cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Exhausted>,
    /// The file descriptor limits of the node's processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub descriptors: Option<DescriptorLimits>,
    /// The result of operations on a probe file on the node's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskReport>,
    /// The result of probe connections through the load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancer: Option<BalancerReport>,
    /// The system's response to a request, and the state that it then reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered: Option<Answered>,
}

/// The result of a request to the system under test, such as a leadership transfer or membership
/// change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answered {
    /// Whether a leader reports the requested change.
    pub ok: bool,
    /// One-line summary of the observation.
    pub said: String,
    /// Time from the request to the observation, in microseconds.
    pub duration_us: u64,
}

impl Proof {
    /// Attributes the evidence to `node`.
    #[must_use]
    pub fn on(self, node: &str) -> Proof {
        Proof { node: Some(node.to_owned()), ..self }
    }
}

impl From<ProbeReport> for Proof {
    fn from(report: ProbeReport) -> Proof {
        Proof { ok: report.ok, links: Some(report), ..Proof::default() }
    }
}

impl From<EffectReport> for Proof {
    fn from(report: EffectReport) -> Proof {
        Proof { ok: report.ok, effect: Some(report), ..Proof::default() }
    }
}

impl From<Killed> for Proof {
    fn from(killed: Killed) -> Proof {
        Proof { ok: killed.ok, killed: Some(killed), ..Proof::default() }
    }
}

impl From<DiskReport> for Proof {
    fn from(report: DiskReport) -> Proof {
        Proof {
            ok: report.ok,
            node: Some(report.node.clone()),
            disk: Some(report),
            ..Proof::default()
        }
    }
}

impl From<BalancerReport> for Proof {
    fn from(report: BalancerReport) -> Proof {
        Proof { ok: report.ok, balancer: Some(report), ..Proof::default() }
    }
}

impl From<Paused> for Proof {
    fn from(paused: Paused) -> Proof {
        Proof { ok: paused.ok, processes: Some(paused), ..Proof::default() }
    }
}

impl From<Seen> for Proof {
    fn from(seen: Seen) -> Proof {
        Proof { ok: seen.ok, node: Some(seen.node.clone()), clock: Some(seen), ..Proof::default() }
    }
}

impl From<Burnt> for Proof {
    fn from(burnt: Burnt) -> Proof {
        Proof { ok: burnt.ok, cpu: Some(burnt), ..Proof::default() }
    }
}

impl From<Exhausted> for Proof {
    fn from(exhausted: Exhausted) -> Proof {
        Proof { ok: exhausted.ok, memory: Some(exhausted), ..Proof::default() }
    }
}

impl From<DescriptorLimits> for Proof {
    fn from(limits: DescriptorLimits) -> Proof {
        Proof { ok: limits.ok, descriptors: Some(limits), ..Proof::default() }
    }
}

impl From<Answered> for Proof {
    fn from(answered: Answered) -> Proof {
        Proof { ok: answered.ok, answered: Some(answered), ..Proof::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::BackEnd;
    use crate::partition::isolate;
    use crate::world::State;

    #[test]
    fn a_receipt_is_enough_to_inject_the_same_again() {
        let cuts = isolate("n1", &["n1", "n2"].map(String::from));
        let resolved = Resolved {
            nodes: vec!["n1".into()],
            key: None,
            state: State { cuts, ..State::default() },
        };
        let receipt = Receipt {
            back_end: "nftables".into(),
            resolved,
            links: Some(Applied {
                back_end: BackEnd::Nftables,
                shaping: None,
                n_cuts: 2,
                n_bad: 0,
                n_reset: 0,
                seed: None,
                duration_us: 310,
            }),
            clocks: BTreeMap::new(),
            beat: None,
            waited_ms: 0,
            trigger: None,
        };
        let text = serde_json::to_string(&receipt).unwrap();
        insta::assert_snapshot!(text, @r#"{"back_end":"nftables","resolved":{"nodes":["n1"],"state":{"cuts":[["n1","n2"],["n2","n1"]]}},"links":{"back_end":"nftables","n_cuts":2,"duration_us":310}}"#);
        assert_eq!(serde_json::from_str::<Receipt>(&text).unwrap(), receipt);
    }

    #[test]
    fn a_proof_says_first_whether_it_is_one() {
        let leaked = vec![("n1".to_string(), "n2".to_string())];
        let proof =
            Proof::from(ProbeReport { ok: false, leaked, dead: vec![], rounds: 9, took_us: 5_000 });
        let text = serde_json::to_string(&proof).unwrap();
        insta::assert_snapshot!(text, @r#"{"ok":false,"links":{"ok":false,"leaked":[["n1","n2"]],"dead":[],"rounds":9,"took_us":5000}}"#);
    }
}
