//! Probe results for one stage (injection or healing) of a fault, as written to the history.
//!
//! A single-node fault reports its worst evidence. A multi-node fault reports the worst evidence
//! for each node, and succeeds only if all nodes do.

use serde::Serialize;
use squall_nemeses::switch::ReleaseReport;
use squall_nemeses::{FaultMechanism, ProbeEvidence, ResolvedFault};

use super::pulse::PulseCounts;

/// The probe result for one stage of a fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum StageProbe {
    /// An observation of a single node or of the whole fault.
    One(FaultObservation),
    /// Several observations, in order.
    Several { ok: bool, proofs: Vec<FaultObservation> },
    /// The system's response to one request. A refusal is not necessarily a failure.
    Request { ok: bool, proof: Box<ProbeEvidence> },
}

/// An observation of a fault's effect on one node or on the whole cluster.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum FaultObservation {
    /// Evidence gathered by a probe.
    Proof(Box<ProbeEvidence>),
    /// There was no effect to observe, for the given reason.
    Nothing {
        ok: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        reason: String,
    },
    /// The node has restarted. `incarnation` is set if the system reports one.
    Returned { ok: bool, node: String, launched: bool, incarnation: Option<u64> },
}

/// The probe result of healing a fault, plus events from the time it was active.
#[derive(Debug, Serialize)]
pub(super) struct HealReport {
    #[serde(flatten)]
    pub(super) probe: StageProbe,
    /// Pulse counts, if the fault was intermittent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) beats: Option<PulseCounts>,
    /// Fate of the held packet that triggered the fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) packet: Option<ReleaseReport>,
    /// Outcome of the membership request of a `secede` fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request: Option<String>,
}

impl FaultObservation {
    /// Records that the fault as a whole had no observable effect.
    pub(super) fn no_effect(ok: bool, reason: &str) -> FaultObservation {
        FaultObservation::Nothing { ok, node: None, reason: reason.to_owned() }
    }

    /// Records that the fault had no observable effect on `node`.
    pub(super) fn no_effect_on(node: &str, ok: bool, reason: &str) -> FaultObservation {
        FaultObservation::Nothing { ok, node: Some(node.to_owned()), reason: reason.to_owned() }
    }

    fn is_ok(&self) -> bool {
        match self {
            FaultObservation::Proof(proof) => proof.ok,
            FaultObservation::Nothing { ok, .. } | FaultObservation::Returned { ok, .. } => *ok,
        }
    }
}

impl From<ProbeEvidence> for FaultObservation {
    fn from(proof: ProbeEvidence) -> FaultObservation {
        FaultObservation::Proof(Box::new(proof))
    }
}

impl StageProbe {
    /// Builds the result of an injection, which must be observed on every target node. A fault that
    /// changed nothing, for example because its node was already down, is not `ok`.
    pub(super) fn from_injection(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
    ) -> StageProbe {
        StageProbe::from_stage(mechanism, resolved, proofs, false, "the fault changed nothing")
    }

    /// Builds the result of healing. `reason` explains a node for which there is no evidence.
    pub(super) fn from_heal(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
        reason: &str,
    ) -> StageProbe {
        StageProbe::from_stage(mechanism, resolved, proofs, true, reason)
    }

    /// Wraps `proofs` in a list, even if there is only one.
    pub(super) fn from_evidence(ok: bool, proofs: Vec<ProbeEvidence>) -> StageProbe {
        StageProbe::Several { ok, proofs: proofs.into_iter().map(FaultObservation::from).collect() }
    }

    /// Combines observations into a result that is `ok` only if all of them are.
    pub(super) fn from_observations(mut observations: Vec<FaultObservation>) -> StageProbe {
        if observations.len() == 1 {
            return StageProbe::One(observations.remove(0));
        }
        StageProbe::Several {
            ok: observations.iter().all(FaultObservation::is_ok),
            proofs: observations,
        }
    }

    fn from_stage(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
        ok: bool,
        reason: &str,
    ) -> StageProbe {
        if resolved.nodes.len() < 2 || !mechanism.is_per_node() {
            let worst = proofs.into_iter().reduce(prefer_failure);
            return StageProbe::One(
                worst.map_or_else(
                    || FaultObservation::no_effect(ok, reason),
                    FaultObservation::from,
                ),
            );
        }
        let is_on_target = |proof: &ProbeEvidence| {
            proof.node.as_ref().is_some_and(|node| resolved.nodes.contains(node))
        };
        let (on_targets, others): (Vec<ProbeEvidence>, Vec<ProbeEvidence>) =
            proofs.into_iter().partition(is_on_target);
        let observe_node = |node: &String| {
            let own = on_targets.iter().filter(|proof| proof.node.as_ref() == Some(node));
            let worst = own.cloned().reduce(prefer_failure);
            worst.map_or_else(
                || FaultObservation::no_effect_on(node, ok, reason),
                FaultObservation::from,
            )
        };
        let others = others.into_iter().reduce(prefer_failure).map(FaultObservation::from);
        StageProbe::from_observations(
            resolved.nodes.iter().map(observe_node).chain(others).collect(),
        )
    }
}

/// Returns `first` if it is a failure, and `second` otherwise.
fn prefer_failure(first: ProbeEvidence, second: ProbeEvidence) -> ProbeEvidence {
    if first.ok { second } else { first }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use squall_nemeses::DesiredState;

    use super::*;

    fn injection_json(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
    ) -> Value {
        json!(StageProbe::from_injection(mechanism, resolved, proofs))
    }

    fn heal_json(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
        reason: &str,
    ) -> Value {
        json!(StageProbe::from_heal(mechanism, resolved, proofs, reason))
    }

    fn targeting(nodes: &[&str]) -> ResolvedFault {
        ResolvedFault {
            nodes: nodes.iter().map(ToString::to_string).collect(),
            key: None,
            state: DesiredState::default(),
        }
    }

    fn evidence(node: &str, ok: bool) -> ProbeEvidence {
        ProbeEvidence { ok, ..ProbeEvidence::default() }.with_node(node)
    }

    #[test]
    fn a_multi_node_fault_must_be_observed_on_every_target() {
        let inject = |proofs: Vec<ProbeEvidence>| {
            injection_json(FaultMechanism::Life, &targeting(&["n1", "n3"]), proofs)
        };
        assert_eq!(
            inject(vec![evidence("n1", true), evidence("n3", true)]),
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1"}, {"ok": true, "node": "n3"}]})
        );
        assert_eq!(inject(vec![evidence("n1", true), evidence("n3", false)])["ok"], false);
        assert_eq!(
            inject(vec![evidence("n1", true)]),
            json!({"ok": false, "proofs": [{"ok": true, "node": "n1"}, {"ok": false, "node": "n3", "reason": "the fault changed nothing"}]})
        );
        let twice = inject(vec![
            evidence("n1", true),
            evidence("n3", true),
            evidence("n1", false),
            evidence("n3", true),
        ]);
        assert_eq!(
            (&twice["ok"], twice["proofs"].as_array().map(Vec::len)),
            (&json!(false), Some(2)),
            "the worst of each"
        );
        assert_eq!(
            inject(vec![evidence("n1", true), evidence("n3", true), evidence("n2", false)])["ok"],
            false,
            "another node is no less wrong"
        );
        assert_eq!(inject(Vec::new())["ok"], false);
    }

    #[test]
    fn single_node_and_network_faults_report_their_worst_evidence() {
        assert_eq!(
            injection_json(FaultMechanism::Life, &targeting(&["n1"]), vec![evidence("n1", true)]),
            json!({"ok": true, "node": "n1"})
        );
        assert_eq!(
            injection_json(FaultMechanism::Life, &targeting(&["n1"]), Vec::new()),
            json!({"ok": false, "reason": "the fault changed nothing"})
        );
        let links = ProbeEvidence { ok: true, ..ProbeEvidence::default() };
        assert_eq!(
            injection_json(FaultMechanism::Cuts, &targeting(&["n1", "n3"]), vec![links]),
            json!({"ok": true})
        );
    }

    #[test]
    fn a_heal_gives_a_reason_for_nodes_without_evidence() {
        let healed = heal_json(
            FaultMechanism::Motion,
            &targeting(&["n1", "n3"]),
            vec![evidence("n3", true)],
            "killed meanwhile",
        );
        assert_eq!(
            healed,
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1", "reason": "killed meanwhile"}, {"ok": true, "node": "n3"}]})
        );
        assert_eq!(
            heal_json(
                FaultMechanism::Motion,
                &targeting(&["n1", "n3"]),
                vec![evidence("n3", false)],
                ""
            )["ok"],
            false
        );
    }

    #[test]
    fn a_heal_report_flattens_its_probe_and_adds_pulse_counts() {
        let returned = FaultObservation::Returned {
            ok: true,
            node: "n1".into(),
            launched: true,
            incarnation: None,
        };
        let healed = |probe: StageProbe, beats: Option<PulseCounts>| {
            json!(HealReport { probe, beats, packet: None, request: None })
        };
        assert_eq!(
            healed(StageProbe::One(returned), Some(PulseCounts { came: 3, bit: 2 })),
            json!({"ok": true, "node": "n1", "launched": true, "incarnation": null, "beats": {"came": 3, "bit": 2}})
        );
        assert_eq!(
            healed(StageProbe::from_evidence(true, vec![evidence("n1", true)]), None),
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1"}]})
        );
        let proof = Box::new(evidence("n1", false));
        assert_eq!(
            healed(StageProbe::Request { ok: true, proof }, None),
            json!({"ok": true, "proof": {"ok": false, "node": "n1"}})
        );
    }
}
