//! Defines the records of how a fault was injected and verified, for the history.
//!
//! Receipts contain only durations; the owner of the run's clock adds timestamps. Together with the
//! fault's number and kind, which the history stores next to it, a receipt suffices to replay the
//! injection.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::balancer::BalancerReport;
use crate::clock::{ClockChange, ClockEvidence};
use crate::disk::probe::DiskReport;
use crate::effect::EffectReport;
use crate::fault::{DutyCycle, ResolvedFault};
use crate::limits::descriptors::DescriptorLimits;
use crate::limits::load::{CpuLimitReport, OomKillReport};
use crate::link_control::AppliedLinks;
use crate::probe::ProbeReport;
use crate::process::{KillReport, PauseReport};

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
    pub resolved: ResolvedFault,
    /// The back end and duration of the change to the links, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<AppliedLinks>,
    /// The nodes whose clocks were set, and how long that took.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, ClockChange>,
    /// The on/off cycle of an intermittent fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beat: Option<DutyCycle>,
    /// Time spent waiting for the targets to become known after the fault was due, in milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub waited_ms: u64,
    /// The event that triggered the fault, if it had a trigger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<TriggerRecord>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The record of the event that triggered a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriggerRecord {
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
pub struct ProbeEvidence {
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
    pub killed: Option<KillReport>,
    /// The states of a node's processes after a pause or resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processes: Option<PauseReport>,
    /// The reading of a node's wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockEvidence>,
    /// The result of running a CPU burner in the node's cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuLimitReport>,
    /// The result of running a memory hog in the node's cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<OomKillReport>,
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
    pub answered: Option<SystemResponse>,
}

/// The result of a request to the system under test, such as a leadership transfer or membership
/// change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SystemResponse {
    /// Whether a leader reports the requested change.
    pub ok: bool,
    /// One-line summary of the observation.
    pub said: String,
    /// Time from the request to the observation, in microseconds.
    pub duration_us: u64,
}

impl ProbeEvidence {
    /// Attributes the evidence to `node`.
    #[must_use]
    pub fn with_node(self, node: &str) -> ProbeEvidence {
        ProbeEvidence { node: Some(node.to_owned()), ..self }
    }
}

impl From<ProbeReport> for ProbeEvidence {
    fn from(report: ProbeReport) -> ProbeEvidence {
        ProbeEvidence { ok: report.ok, links: Some(report), ..ProbeEvidence::default() }
    }
}

impl From<EffectReport> for ProbeEvidence {
    fn from(report: EffectReport) -> ProbeEvidence {
        ProbeEvidence { ok: report.ok, effect: Some(report), ..ProbeEvidence::default() }
    }
}

impl From<KillReport> for ProbeEvidence {
    fn from(killed: KillReport) -> ProbeEvidence {
        ProbeEvidence { ok: killed.ok, killed: Some(killed), ..ProbeEvidence::default() }
    }
}

impl From<DiskReport> for ProbeEvidence {
    fn from(report: DiskReport) -> ProbeEvidence {
        ProbeEvidence {
            ok: report.ok,
            node: Some(report.node.clone()),
            disk: Some(report),
            ..ProbeEvidence::default()
        }
    }
}

impl From<BalancerReport> for ProbeEvidence {
    fn from(report: BalancerReport) -> ProbeEvidence {
        ProbeEvidence { ok: report.ok, balancer: Some(report), ..ProbeEvidence::default() }
    }
}

impl From<PauseReport> for ProbeEvidence {
    fn from(paused: PauseReport) -> ProbeEvidence {
        ProbeEvidence { ok: paused.ok, processes: Some(paused), ..ProbeEvidence::default() }
    }
}

impl From<ClockEvidence> for ProbeEvidence {
    fn from(reading: ClockEvidence) -> ProbeEvidence {
        ProbeEvidence {
            ok: reading.ok,
            node: Some(reading.node.clone()),
            clock: Some(reading),
            ..ProbeEvidence::default()
        }
    }
}

impl From<CpuLimitReport> for ProbeEvidence {
    fn from(report: CpuLimitReport) -> ProbeEvidence {
        ProbeEvidence { ok: report.ok, cpu: Some(report), ..ProbeEvidence::default() }
    }
}

impl From<OomKillReport> for ProbeEvidence {
    fn from(report: OomKillReport) -> ProbeEvidence {
        ProbeEvidence { ok: report.ok, memory: Some(report), ..ProbeEvidence::default() }
    }
}

impl From<DescriptorLimits> for ProbeEvidence {
    fn from(limits: DescriptorLimits) -> ProbeEvidence {
        ProbeEvidence { ok: limits.ok, descriptors: Some(limits), ..ProbeEvidence::default() }
    }
}

impl From<SystemResponse> for ProbeEvidence {
    fn from(response: SystemResponse) -> ProbeEvidence {
        ProbeEvidence { ok: response.ok, answered: Some(response), ..ProbeEvidence::default() }
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{ProbeEvidence as Proof, SystemResponse as Answered, TriggerRecord as Triggered};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link_control::BackEnd;
    use crate::partition::isolate;
    use crate::world::DesiredState;

    #[test]
    fn a_receipt_is_enough_to_inject_the_same_again() {
        let cuts = isolate("n1", &["n1", "n2"].map(String::from));
        let resolved = ResolvedFault {
            nodes: vec!["n1".into()],
            key: None,
            state: DesiredState { cuts, ..DesiredState::default() },
        };
        let receipt = Receipt {
            back_end: "nftables".into(),
            resolved,
            links: Some(AppliedLinks {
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
    fn evidence_serialises_ok_first() {
        let leaked = vec![("n1".to_string(), "n2".to_string())];
        let proof = ProbeEvidence::from(ProbeReport {
            ok: false,
            leaked,
            dead: vec![],
            rounds: 9,
            took_us: 5_000,
        });
        let text = serde_json::to_string(&proof).unwrap();
        insta::assert_snapshot!(text, @r#"{"ok":false,"links":{"ok":false,"leaked":[["n1","n2"]],"dead":[],"rounds":9,"took_us":5000}}"#);
    }
}
