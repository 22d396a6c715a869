//! Tests proof replay for every model: the checker's proofs must replay, and a tampered proof must
//! be rejected unless it is still correct.

use std::collections::HashSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::fuzz::history_from_ops;
use super::oracle::{TimedOracleAction, apply_action, is_linearizable};
use super::random::{
    ModelHistoryParams, generate_linearizable, initial_state, linearizability_models, perturb,
};
use crate::history::History;
use crate::history::testing::rounds;
use crate::linearizability::general::ModelChoice;
use crate::linearizability::{ObjectProof, Options, ProofConclusion, check_objects, verify_proof};
use crate::verdict::Verdict;

struct ReplayCase {
    model: ModelChoice,
    history: History,
    /// The operations, indexed as in `history`.
    operations: Vec<TimedOracleAction>,
    proofs: Vec<ObjectProof>,
}

impl ReplayCase {
    fn new(model: ModelChoice, mut operations: Vec<TimedOracleAction>) -> ReplayCase {
        operations.sort_by_key(|operation| operation.invoked_ns);
        let history = history_from_ops(&operations);
        let options = Options::default();
        let proofs = ObjectProof::from_results(
            &history,
            model,
            &check_objects(&history, model, &options),
            &options,
        );
        ReplayCase { model, history, operations, proofs }
    }

    fn verify_proof(&self, proofs: &[ObjectProof]) -> Result<ProofConclusion, String> {
        // Proofs must survive a round trip through JSON.
        let text = serde_json::to_string(proofs).unwrap();
        let read: Vec<ObjectProof> = serde_json::from_str(&text).unwrap();
        assert_eq!(read, proofs);
        verify_proof(&self.history, self.model, proofs).map_err(|wrong| wrong.why)
    }

    /// Returns whether `order` respects real time and is legal according to the oracle.
    fn is_linearization(&self, order: &[usize]) -> bool {
        let mut state = initial_state(self.model);
        let in_time = (1..order.len()).all(|index| {
            let then = &self.operations[order[index]];
            let late = |&before: &usize| self.operations[before].invoked_ns > then.returned_ns;
            then.is_unknown || !order[..index].iter().any(late)
        });
        in_time
            && order.iter().all(|&index| {
                let operation = &self.operations[index];
                let next = apply_action(&state, &operation.action, operation.is_unknown);
                next.is_some_and(|next| {
                    state = next;
                    true
                })
            })
    }
}

fn random_params(rng: &mut ChaCha8Rng, model: ModelChoice) -> ModelHistoryParams {
    ModelHistoryParams {
        model,
        is_simple: rng.random_ratio(2, 3),
        operations: rng.random_range(2..=9),
        duration_ns: rng.random_range(0..=9),
        unknown_one_in: rng.random_range(0..=5),
    }
}

fn with_order(proof: &ObjectProof, order: Vec<usize>) -> ObjectProof {
    let mut proof = proof.clone();
    match &mut proof {
        ObjectProof::Register(proof) => proof.order = Some(order),
        ObjectProof::Other(proof) => proof.order = Some(order),
    }
    proof
}

#[test]
fn every_proof_replays_with_the_same_verdict() {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    for model in linearizability_models() {
        let mut seen = HashSet::new();
        for _ in 0..rounds(2_000) {
            let params = random_params(&mut rng, model);
            let mut operations = generate_linearizable(&mut rng, params);
            for _ in 0..rng.random_range(0..=2) {
                perturb(&mut rng, &mut operations);
            }
            let case = ReplayCase::new(model, operations);
            let proved = case
                .verify_proof(&case.proofs)
                .unwrap_or_else(|why| panic!("{why}: {:#?}\n{:#?}", case.operations, case.proofs));
            // The plain register model cannot decide a key with a compare-and-set.
            if case.proofs.iter().any(|proof| proof.verdict() == Verdict::Unknown) {
                continue;
            }
            let valid = is_linearizable(&initial_state(model), &case.operations);
            assert_eq!(
                matches!(proved, ProofConclusion::Valid),
                valid,
                "{proved:?} {:#?}",
                case.proofs
            );
            assert_eq!(matches!(proved, ProofConclusion::Invalid(_)), !valid, "{proved:?}");
            seen.insert(valid);
        }
        assert_eq!(seen.len(), 2, "{model:?} has valid and invalid histories");
    }
}

#[test]
fn an_order_with_two_operations_swapped_is_accepted_only_if_still_valid() {
    let mut rng = ChaCha8Rng::seed_from_u64(32);
    let (mut accepted, mut rejected) = (0, 0);
    let models = linearizability_models();
    for round in 0..rounds(6_000) {
        let model = models[round % models.len()];
        let params = random_params(&mut rng, model);
        let case = ReplayCase::new(model, generate_linearizable(&mut rng, params));
        for (number, proof) in
            case.proofs.iter().enumerate().filter(|(_, proof)| proof.verdict() == Verdict::Valid)
        {
            let order = proof.order().unwrap();
            for one in 0..order.len() {
                for other in one + 1..order.len() {
                    let mut swapped = order.to_vec();
                    swapped.swap(one, other);
                    let is_order = case.is_linearization(&swapped);
                    let mut proofs = case.proofs.clone();
                    proofs[number] = with_order(proof, swapped.clone());
                    assert_eq!(
                        case.verify_proof(&proofs).is_ok(),
                        is_order,
                        "{swapped:?} of {model:?} {:#?}\n{order:?}",
                        case.operations
                    );
                    if is_order { accepted += 1 } else { rejected += 1 }
                }
            }
        }
    }
    assert!(
        accepted > rounds(1_000) && rejected > rounds(1_000),
        "{accepted} believed, {rejected} rejected"
    );
}

#[test]
fn an_order_that_drops_doubles_or_invents_an_operation_is_never_accepted() {
    let mut rng = ChaCha8Rng::seed_from_u64(33);
    let mut tampered = 0;
    let models = linearizability_models();
    for round in 0..rounds(4_000) {
        let model = models[round % models.len()];
        let params = ModelHistoryParams { unknown_one_in: 0, ..random_params(&mut rng, model) };
        let case = ReplayCase::new(model, generate_linearizable(&mut rng, params));
        for (number, proof) in
            case.proofs.iter().enumerate().filter(|(_, proof)| proof.verdict() == Verdict::Valid)
        {
            let order = proof.order().unwrap();
            let Some(index) = (!order.is_empty()).then(|| rng.random_range(0..order.len())) else {
                continue;
            };
            let mut dropped = order.to_vec();
            dropped.remove(index);
            let mut doubled = order.to_vec();
            doubled.insert(rng.random_range(0..=order.len()), order[index]);
            let mut invented = order.to_vec();
            invented[index] = case.operations.len() + rng.random_range(0..3);
            for (order, nothing_left) in
                [(dropped, order.len() == 1), (doubled, false), (invented, false)]
            {
                let mut proofs = case.proofs.clone();
                proofs[number] = with_order(proof, order);
                match case.verify_proof(&proofs) {
                    // The proof no longer contains any operation of the object, so the object is
                    // not covered.
                    Ok(ProofConclusion::Open(_)) => assert!(
                        nothing_left
                            || proofs.iter().any(|proof| proof.verdict() == Verdict::Unknown)
                    ),
                    Ok(proved) => panic!("{proved:?}: {:#?}", proofs[number]),
                    Err(_) => tampered += 1,
                }
            }
            let mut proofs = case.proofs.clone();
            proofs.remove(number);
            let proved = case.verify_proof(&proofs);
            assert!(
                matches!(proved, Ok(ProofConclusion::Open(_))),
                "an object without a proof is open: {proved:?}"
            );
        }
    }
    assert!(tampered > rounds(3_000), "{tampered} were tampered with");
}

#[test]
fn a_refutation_of_one_history_is_rejected_for_a_linearizable_one() {
    let mut rng = ChaCha8Rng::seed_from_u64(34);
    let (mut rejected, mut claims) = (0, HashSet::new());
    let models = linearizability_models();
    for round in 0..rounds(30_000) {
        let model = models[round % models.len()];
        let params = random_params(&mut rng, model);
        let good = generate_linearizable(&mut rng, params);
        if !is_linearizable(&initial_state(model), &good) {
            continue;
        }
        let mut operations = good.clone();
        perturb(&mut rng, &mut operations);
        let refuted = ReplayCase::new(model, operations);
        let valid = ReplayCase::new(model, good);
        for proof in refuted.proofs.iter().filter(|proof| proof.verdict() == Verdict::Invalid) {
            let replayed = valid.verify_proof(std::slice::from_ref(proof));
            assert!(
                !matches!(replayed, Ok(ProofConclusion::Invalid(_))),
                "{proof:#?} of {:#?}",
                valid.operations
            );
            rejected += 1;
            if let ObjectProof::Other(proof) = proof {
                claims.insert(proof.claim.as_ref().map(std::mem::discriminant));
            }
        }
    }
    assert!(rejected > rounds(1_000), "{rejected} rejected");
    assert!(claims.len() >= 9, "{} kinds of claims and windows", claims.len());
}

#[test]
fn two_orders_may_not_share_an_object() {
    let history = History::read(
        br#"{"time":0,"type":"invoke","process":0,"f":"write","key":"k","value":1}
{"time":1,"type":"ok","process":0,"f":"write","key":"k","value":1}
{"time":2,"type":"invoke","process":0,"f":"read","key":"k"}
{"time":3,"type":"ok","process":0,"f":"read","key":"k","value":null}"#
            .as_slice(),
    )
    .unwrap();
    let order = |order: &str| -> ObjectProof {
        serde_json::from_str(&format!(r#"{{"key":"k","verdict":"valid","order":{order}}}"#))
            .unwrap()
    };
    let wrong =
        verify_proof(&history, ModelChoice::Register, &[order("[0]"), order("[1]")]).unwrap_err();
    assert_eq!(
        (wrong.proof, wrong.why.as_str()),
        (
            Some(1),
            "operation 1 belongs to an object that a different order in the proof already \
            covers"
        )
    );
}
