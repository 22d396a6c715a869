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
use crate::effect::LinkEffectReport;
use crate::fault::{DutyCycle, ResolvedFault};
use crate::limits::descriptors::DescriptorLimits;
use crate::limits::load::{CpuLimitReport, OomKillReport};
use crate::link_control::LinkChangeSummary;
use crate::probe::ProbeReport;
use crate::process::{KillReport, PauseReport};

/// The record of a fault's injection: its resolved targets and how it was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultReceipt {
    /// How the fault was injected: the name of the network back end, `sigkill`, `sigstop`, `vdso`,
    /// `cgroup-v1`, `cgroup-v2`, `prlimit`, `fuse`, `conntrack` or `simulator`. `system` means a
    /// request to the system under test.
    ///
    /// Empty if nothing had to be done, because other active faults already had the same effect.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub back_end: String,
    /// The concrete nodes that the fault was applied to, and what was done to them.
    pub resolved: ResolvedFault,
    /// For a network fault, which back end changed the links and how long that took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<LinkChangeSummary>,
    /// The nodes whose clocks were set, and how long that took.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, ClockChange>,
    /// The on and off times of an intermittent fault; `None` for a continuous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beat: Option<DutyCycle>,
    /// Milliseconds by which the injection was delayed while its targets were determined, for
    /// example while waiting for a leader.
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
    /// Whether the triggering node or packet was kept waiting until the fault was in place. If not,
    /// the system ran on for `latency_us` between the event and the fault.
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
    /// Whether the injection or heal was confirmed: at least one probe ran, and every probe saw the
    /// expected effect.
    pub ok: bool,
    /// The probed node, if the evidence concerns a single node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The result of probing connectivity between all pairs of nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<ProbeReport>,
    /// Measurements of test datagrams and connections, which show whether a network fault such as
    /// delay or loss is in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<LinkEffectReport>,
    /// The result of killing a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub killed: Option<KillReport>,
    /// The states of a node's processes after a pause or resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processes: Option<PauseReport>,
    /// The reading of a node's wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockEvidence>,
    /// The result of checking a CPU limit by running a busy process in the node's cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuLimitReport>,
    /// The result of exhausting the node's memory with a process that allocates in its cgroup.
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
    /// How the system under test responded to an administrative request, such as a leadership
    /// transfer, and the state that it then reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered: Option<AdminRequestResult>,
}

/// The result of a request to the system under test, such as a leadership transfer or membership
/// change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminRequestResult {
    /// Whether the requested change was confirmed, for example by the leader reporting the new
    /// membership.
    pub ok: bool,
    /// One-line description of the system's response and of its state afterwards.
    pub said: String,
    /// Microseconds from sending the request until its outcome was seen.
    pub duration_us: u64,
}

impl ProbeEvidence {
    /// Returns this evidence with `node` recorded as the node that was probed.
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

impl From<LinkEffectReport> for ProbeEvidence {
    fn from(report: LinkEffectReport) -> ProbeEvidence {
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

impl From<AdminRequestResult> for ProbeEvidence {
    fn from(response: AdminRequestResult) -> ProbeEvidence {
        ProbeEvidence { ok: response.ok, answered: Some(response), ..ProbeEvidence::default() }
    }
}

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
        let receipt = FaultReceipt {
            back_end: "nftables".into(),
            resolved,
            links: Some(LinkChangeSummary {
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
        assert_eq!(serde_json::from_str::<FaultReceipt>(&text).unwrap(), receipt);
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
