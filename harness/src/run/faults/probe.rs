//! Probe results for one stage (injection or healing) of a fault, as written to the history.
//!
//! A single-node fault reports its worst evidence. A multi-node fault reports the worst evidence
//! for each node, and succeeds only if all nodes do.

use serde::Serialize;
use squall_nemeses::effect::LinkEffectReport;
use squall_nemeses::switch::ReleaseReport;
use squall_nemeses::{FaultMechanism, ProbeEvidence, ResolvedFault};

use super::pulse::PulseCounts;

/// The result of verifying that a fault was injected, or that it was healed.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum FaultVerification {
    /// A single observation, about either one node or the fault as a whole.
    One(FaultObservation),
    /// Several observations, in order.
    Several { ok: bool, proofs: Vec<FaultObservation> },
    /// The system's response to a fault that is a request, such as a leadership transfer. A refusal
    /// does not necessarily make `ok` false.
    Request { ok: bool, proof: Box<ProbeEvidence> },
}

/// An observation of a fault's effect on one node or on the whole cluster.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum FaultObservation {
    /// Evidence gathered by a probe.
    Proof(Box<ProbeEvidence>),
    /// The fault had no observable effect. `reason` says why, and `ok` says whether that is
    /// acceptable.
    Nothing {
        ok: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        reason: String,
    },
    /// A node was restarted. `incarnation` identifies its new process, if the system reports one,
    /// and `ok` is false if that incarnation is not new.
    Returned { ok: bool, node: String, launched: bool, incarnation: Option<u64> },
}

/// The record written when a fault is healed. It says whether the healing was verified, and what
/// happened while the fault was active.
#[derive(Debug, Serialize)]
pub(super) struct FaultHealReport {
    #[serde(flatten)]
    pub(super) probe: FaultVerification,
    /// For an intermittent fault, the number of times it was switched on and the number of times it
    /// took effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) beats: Option<PulseCounts>,
    /// If a packet triggered the fault: how long that packet was held back, and whether it was then
    /// dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) packet: Option<ReleaseReport>,
    /// The leader's response to a `secede` fault, which isolates the leader and asks it to remove
    /// all other members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request: Option<String>,
}

impl FaultObservation {
    /// Creates the observation that the fault had no visible effect at all, for the given `reason`.
    pub(super) fn no_effect(is_acceptable: bool, reason: &str) -> FaultObservation {
        FaultObservation::Nothing { ok: is_acceptable, node: None, reason: reason.to_owned() }
    }

    /// Creates the observation that the fault had no visible effect on `node`, for the given
    /// `reason`.
    pub(super) fn no_effect_on_node(
        node: &str,
        is_acceptable: bool,
        reason: &str,
    ) -> FaultObservation {
        FaultObservation::Nothing {
            ok: is_acceptable,
            node: Some(node.to_owned()),
            reason: reason.to_owned(),
        }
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

impl FaultVerification {
    pub(super) fn is_ok(&self) -> bool {
        match self {
            FaultVerification::One(observation) => observation.is_ok(),
            FaultVerification::Several { ok, .. } | FaultVerification::Request { ok, .. } => *ok,
        }
    }

    fn failed_observations(&self) -> impl Iterator<Item = &FaultObservation> {
        let observations = match self {
            FaultVerification::One(observation) => std::slice::from_ref(observation),
            FaultVerification::Several { proofs, .. } => proofs,
            FaultVerification::Request { .. } => &[],
        };
        observations.iter().filter(|observation| !observation.is_ok())
    }

    /// Returns what a custom fault's command said when it failed.
    pub(super) fn failed_command_output(&self) -> Option<&str> {
        self.failed_observations().find_map(|observation| match observation {
            FaultObservation::Proof(proof) => Some(proof.answered.as_ref()?.said.as_str()),
            _ => None,
        })
    }

    /// Returns whether the fault is unverified only because there was nothing to act on or to
    /// measure, as opposed to a measurement that refutes it. A fault that hit some nodes has had an
    /// effect.
    pub(super) fn saw_nothing(&self) -> bool {
        let is_empty = |observation: &FaultObservation| match observation {
            FaultObservation::Proof(proof) => {
                proof.effect.as_ref().is_some_and(LinkEffectReport::has_no_measurements)
            }
            FaultObservation::Nothing { .. } => true,
            FaultObservation::Returned { .. } => false,
        };
        matches!(self, FaultVerification::One(it) if !it.is_ok() && is_empty(it))
    }

    /// Builds the result of verifying that a fault was injected. It is `ok` only if the fault was
    /// observed on every target node. For example, it is not `ok` if a target was already down, so
    /// that nothing changed.
    pub(super) fn from_injection_evidence(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        evidence: Vec<ProbeEvidence>,
    ) -> FaultVerification {
        FaultVerification::from_evidence_for_targets(
            mechanism,
            resolved,
            evidence,
            false,
            "the fault changed nothing",
        )
    }

    /// Builds the result of verifying a heal. A target node without any evidence counts as healed,
    /// with `no_evidence_reason` as the explanation.
    pub(super) fn from_heal_evidence(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        evidence: Vec<ProbeEvidence>,
        no_evidence_reason: &str,
    ) -> FaultVerification {
        FaultVerification::from_evidence_for_targets(
            mechanism,
            resolved,
            evidence,
            true,
            no_evidence_reason,
        )
    }

    /// Wraps `proofs` in a [`FaultVerification::Several`], even if the list has only one element.
    pub(super) fn from_evidence_list(ok: bool, proofs: Vec<ProbeEvidence>) -> FaultVerification {
        FaultVerification::Several {
            ok,
            proofs: proofs.into_iter().map(FaultObservation::from).collect(),
        }
    }

    /// Combines observations into a result that is `ok` only if all of them are.
    pub(super) fn from_observations(mut observations: Vec<FaultObservation>) -> FaultVerification {
        if observations.len() == 1 {
            return FaultVerification::One(observations.remove(0));
        }
        FaultVerification::Several {
            ok: observations.iter().all(FaultObservation::is_ok),
            proofs: observations,
        }
    }

    fn from_evidence_for_targets(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
        ok_without_evidence: bool,
        no_evidence_reason: &str,
    ) -> FaultVerification {
        if resolved.nodes.len() < 2 || !mechanism.is_per_node() {
            let worst = proofs.into_iter().reduce(first_if_failed_else_second);
            return FaultVerification::One(worst.map_or_else(
                || FaultObservation::no_effect(ok_without_evidence, no_evidence_reason),
                FaultObservation::from,
            ));
        }
        let is_on_target = |proof: &ProbeEvidence| {
            proof.node.as_ref().is_some_and(|node| resolved.nodes.contains(node))
        };
        let (on_targets, others): (Vec<ProbeEvidence>, Vec<ProbeEvidence>) =
            proofs.into_iter().partition(is_on_target);
        let observe_node = |node: &String| {
            let own = on_targets.iter().filter(|proof| proof.node.as_ref() == Some(node));
            let worst = own.cloned().reduce(first_if_failed_else_second);
            worst.map_or_else(
                || {
                    FaultObservation::no_effect_on_node(
                        node,
                        ok_without_evidence,
                        no_evidence_reason,
                    )
                },
                FaultObservation::from,
            )
        };
        let others =
            others.into_iter().reduce(first_if_failed_else_second).map(FaultObservation::from);
        FaultVerification::from_observations(
            resolved.nodes.iter().map(observe_node).chain(others).collect(),
        )
    }
}

/// Returns `first` if it is a failure, and `second` otherwise.
fn first_if_failed_else_second(first: ProbeEvidence, second: ProbeEvidence) -> ProbeEvidence {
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
        json!(FaultVerification::from_injection_evidence(mechanism, resolved, proofs))
    }

    fn heal_json(
        mechanism: FaultMechanism,
        resolved: &ResolvedFault,
        proofs: Vec<ProbeEvidence>,
        reason: &str,
    ) -> Value {
        json!(FaultVerification::from_heal_evidence(mechanism, resolved, proofs, reason))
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
        let healed = |probe: FaultVerification, beats: Option<PulseCounts>| {
            json!(FaultHealReport { probe, beats, packet: None, request: None })
        };
        assert_eq!(
            healed(FaultVerification::One(returned), Some(PulseCounts { came: 3, bit: 2 })),
            json!({"ok": true, "node": "n1", "launched": true, "incarnation": null, "beats": {"came": 3, "bit": 2}})
        );
        assert_eq!(
            healed(FaultVerification::from_evidence_list(true, vec![evidence("n1", true)]), None),
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1"}]})
        );
        let proof = Box::new(evidence("n1", false));
        assert_eq!(
            healed(FaultVerification::Request { ok: true, proof }, None),
            json!({"ok": true, "proof": {"ok": false, "node": "n1"}})
        );
    }
}
