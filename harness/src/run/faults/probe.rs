//! Probe results for one stage (injection or healing) of a fault, as written to the history.
//!
//! A single-node fault reports its worst evidence. A multi-node fault reports the worst evidence
//! for each node, and succeeds only if all nodes do.

use serde::Serialize;
use squall_nemeses::switch::Released;
use squall_nemeses::{Mechanism, Proof, Resolved};

use super::pulse::Pulses;

/// The probe result for one stage of a fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum Probe {
    /// An observation of a single node or of the whole fault.
    One(Seen),
    /// Several observations, in order.
    Several { ok: bool, proofs: Vec<Seen> },
    /// The system's response to one request. A refusal is not necessarily a failure.
    Request { ok: bool, proof: Box<Proof> },
}

/// An observation of a fault's effect on one node or on the whole cluster.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum Seen {
    /// Evidence gathered by a probe.
    Proof(Box<Proof>),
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
pub(super) struct Healed {
    #[serde(flatten)]
    pub(super) probe: Probe,
    /// Pulse counts, if the fault was intermittent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) beats: Option<Pulses>,
    /// Fate of the held packet that triggered the fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) packet: Option<Released>,
    /// Outcome of the membership request of a `secede` fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request: Option<String>,
}

impl Seen {
    /// Records that the fault as a whole had no observable effect.
    pub(super) fn nothing(ok: bool, reason: &str) -> Seen {
        Seen::Nothing { ok, node: None, reason: reason.to_owned() }
    }

    /// Records that the fault had no observable effect on `node`.
    pub(super) fn nothing_of(node: &str, ok: bool, reason: &str) -> Seen {
        Seen::Nothing { ok, node: Some(node.to_owned()), reason: reason.to_owned() }
    }

    fn is_ok(&self) -> bool {
        match self {
            Seen::Proof(proof) => proof.ok,
            Seen::Nothing { ok, .. } | Seen::Returned { ok, .. } => *ok,
        }
    }
}

impl From<Proof> for Seen {
    fn from(proof: Proof) -> Seen {
        Seen::Proof(Box::new(proof))
    }
}

impl Probe {
    /// Builds the result of an injection, which must be observed on every target node. A fault that
    /// changed nothing, for example because its node was already down, is not `ok`.
    pub(super) fn of_injection(
        mechanism: Mechanism,
        resolved: &Resolved,
        proofs: Vec<Proof>,
    ) -> Probe {
        Probe::of_stage(mechanism, resolved, proofs, false, "the fault changed nothing")
    }

    /// Builds the result of healing. `reason` explains a node for which there is no evidence.
    pub(super) fn of_heal(
        mechanism: Mechanism,
        resolved: &Resolved,
        proofs: Vec<Proof>,
        reason: &str,
    ) -> Probe {
        Probe::of_stage(mechanism, resolved, proofs, true, reason)
    }

    /// Wraps `proofs` in a list, even if there is only one.
    pub(super) fn of_proofs(ok: bool, proofs: Vec<Proof>) -> Probe {
        Probe::Several { ok, proofs: proofs.into_iter().map(Seen::from).collect() }
    }

    /// Combines observations into a result that is `ok` only if all of them are.
    pub(super) fn of_all(mut seen: Vec<Seen>) -> Probe {
        if seen.len() == 1 {
            return Probe::One(seen.remove(0));
        }
        Probe::Several { ok: seen.iter().all(Seen::is_ok), proofs: seen }
    }

    fn of_stage(
        mechanism: Mechanism,
        resolved: &Resolved,
        proofs: Vec<Proof>,
        ok: bool,
        reason: &str,
    ) -> Probe {
        if resolved.nodes.len() < 2 || !mechanism.is_of_nodes() {
            let worst = proofs.into_iter().reduce(worse);
            return Probe::One(worst.map_or_else(|| Seen::nothing(ok, reason), Seen::from));
        }
        let is_hit =
            |proof: &Proof| proof.node.as_ref().is_some_and(|node| resolved.nodes.contains(node));
        let (of_nodes, others): (Vec<Proof>, Vec<Proof>) = proofs.into_iter().partition(is_hit);
        let of_node = |node: &String| {
            let own = of_nodes.iter().filter(|proof| proof.node.as_ref() == Some(node));
            let worst = own.cloned().reduce(worse);
            worst.map_or_else(|| Seen::nothing_of(node, ok, reason), Seen::from)
        };
        let others = others.into_iter().reduce(worse).map(Seen::from);
        Probe::of_all(resolved.nodes.iter().map(of_node).chain(others).collect())
    }
}

/// Returns `first` if it is a failure, and `second` otherwise.
fn worse(one: Proof, other: Proof) -> Proof {
    if one.ok { other } else { one }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use squall_nemeses::State;

    use super::*;

    fn of_bite(mechanism: Mechanism, resolved: &Resolved, proofs: Vec<Proof>) -> Value {
        json!(Probe::of_injection(mechanism, resolved, proofs))
    }

    fn of_heal(
        mechanism: Mechanism,
        resolved: &Resolved,
        proofs: Vec<Proof>,
        reason: &str,
    ) -> Value {
        json!(Probe::of_heal(mechanism, resolved, proofs, reason))
    }

    fn hit(nodes: &[&str]) -> Resolved {
        Resolved {
            nodes: nodes.iter().map(ToString::to_string).collect(),
            key: None,
            state: State::default(),
        }
    }

    fn seen(node: &str, ok: bool) -> Proof {
        Proof { ok, ..Proof::default() }.on(node)
    }

    #[test]
    fn a_fault_of_several_nodes_bit_only_if_each_of_them_was_seen_to_be_hit() {
        let bite = |proofs: Vec<Proof>| of_bite(Mechanism::Life, &hit(&["n1", "n3"]), proofs);
        assert_eq!(
            bite(vec![seen("n1", true), seen("n3", true)]),
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1"}, {"ok": true, "node": "n3"}]})
        );
        assert_eq!(bite(vec![seen("n1", true), seen("n3", false)])["ok"], false);
        assert_eq!(
            bite(vec![seen("n1", true)]),
            json!({"ok": false, "proofs": [{"ok": true, "node": "n1"}, {"ok": false, "node": "n3", "reason": "the fault changed nothing"}]})
        );
        let twice =
            bite(vec![seen("n1", true), seen("n3", true), seen("n1", false), seen("n3", true)]);
        assert_eq!(
            (&twice["ok"], twice["proofs"].as_array().map(Vec::len)),
            (&json!(false), Some(2)),
            "the worst of each"
        );
        assert_eq!(
            bite(vec![seen("n1", true), seen("n3", true), seen("n2", false)])["ok"],
            false,
            "another node is no less wrong"
        );
        assert_eq!(bite(Vec::new())["ok"], false);
    }

    #[test]
    fn of_one_node_and_of_the_whole_network_the_worst_proof_is_told() {
        assert_eq!(
            of_bite(Mechanism::Life, &hit(&["n1"]), vec![seen("n1", true)]),
            json!({"ok": true, "node": "n1"})
        );
        assert_eq!(
            of_bite(Mechanism::Life, &hit(&["n1"]), Vec::new()),
            json!({"ok": false, "reason": "the fault changed nothing"})
        );
        let links = Proof { ok: true, ..Proof::default() };
        assert_eq!(of_bite(Mechanism::Cuts, &hit(&["n1", "n3"]), vec![links]), json!({"ok": true}));
    }

    #[test]
    fn a_heal_says_of_a_node_why_there_is_nothing_to_be_seen_of_it() {
        let healed = of_heal(
            Mechanism::Motion,
            &hit(&["n1", "n3"]),
            vec![seen("n3", true)],
            "killed meanwhile",
        );
        assert_eq!(
            healed,
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1", "reason": "killed meanwhile"}, {"ok": true, "node": "n3"}]})
        );
        assert_eq!(
            of_heal(Mechanism::Motion, &hit(&["n1", "n3"]), vec![seen("n3", false)], "")["ok"],
            false
        );
    }

    #[test]
    fn a_healed_fault_says_beside_its_probe_what_happened_meanwhile() {
        let returned =
            Seen::Returned { ok: true, node: "n1".into(), launched: true, incarnation: None };
        let healed = |probe: Probe, beats: Option<Pulses>| {
            json!(Healed { probe, beats, packet: None, request: None })
        };
        assert_eq!(
            healed(Probe::One(returned), Some(Pulses { came: 3, bit: 2 })),
            json!({"ok": true, "node": "n1", "launched": true, "incarnation": null, "beats": {"came": 3, "bit": 2}})
        );
        assert_eq!(
            healed(Probe::of_proofs(true, vec![seen("n1", true)]), None),
            json!({"ok": true, "proofs": [{"ok": true, "node": "n1"}]})
        );
        let proof = Box::new(seen("n1", false));
        assert_eq!(
            healed(Probe::Request { ok: true, proof }, None),
            json!({"ok": true, "proof": {"ok": false, "node": "n1"}})
        );
    }
}
