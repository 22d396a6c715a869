//! Tests how the search ends: exhausted budgets, cancellation and the reasons reported for them.
//! Also covers high concurrency, thread counts and saved proofs.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::random::{
    ValueUniqueness, linearizable_cas_history, linearizable_operations, perturb_one_read,
};
use super::registers::{check, check_with, linearization};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::testing::{history_from_operations, operation};
use crate::linearizability::{
    Budget, KeyResult, ObjectProof, Options, ProofConclusion, RegisterProof, check_objects,
    verify_proof,
};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// Returns a history that is expensive to search: twelve clients and few distinct values.
fn hard_history() -> History {
    linearizable_cas_history(
        &mut ChaCha8Rng::seed_from_u64(30),
        2_000,
        12,
        ValueUniqueness::Repeated,
        false,
    )
}

#[track_caller]
fn unknown_verdict_reason(options: &Options<'_>) -> String {
    let results = check_with(&hard_history(), options);
    let again = check_with(&hard_history(), options);
    assert_eq!(results, again, "the same work ends at the same place");
    assert_eq!(results[0].verdict, Verdict::Unknown);
    results[0].reason.clone().unwrap()
}

#[track_caller]
fn assert_reports_progress(reason: &str, prefix: &str) {
    assert!(reason.starts_with(prefix), "{reason}");
    for part in [
        " between ",
        " operations were concurrent and ",
        " with an unknown outcome were pending; ",
        " have a valid order",
    ] {
        assert!(reason.contains(part), "{part:?} is missing: {reason}");
    }
}

#[test]
fn an_exhausted_configuration_budget_reports_the_verified_prefix() {
    let budget = Budget { configurations: 500, ..Budget::default() };
    let reason = unknown_verdict_reason(&Options { budget, ..Options::default() });
    assert_reports_progress(
        &reason,
        "the search reached its limit of 500 configurations (search states) between ",
    );
}

#[test]
fn an_exhausted_memory_budget_reports_the_verified_prefix() {
    let budget = Budget { bytes: 20_000, ..Budget::default() };
    let reason = unknown_verdict_reason(&Options { budget, ..Options::default() });
    assert_reports_progress(&reason, "the search reached its memory limit of 20000 bytes between ");
}

#[test]
fn a_cancelled_search_reports_the_verified_prefix() {
    let reason = unknown_verdict_reason(&Options { stop: Some(&|| true), ..Options::default() });
    assert_reports_progress(&reason, "the check was stopped between ");
}

#[test]
fn the_prefix_reported_as_verified_is_linearizable() {
    let history = hard_history();
    for configurations in [500, 1_000, 2_000] {
        let budget = Budget { configurations, ..Budget::default() };
        let options = Options { budget, ..Options::default() };
        let reason = check_with(&history, &options).remove(0).reason.unwrap();
        let (_, line) = reason.rsplit_once("(line ").unwrap();
        let line: u64 = line[..line.find(')').unwrap()].parse().unwrap();
        let ended =
            history.operations.iter().find(|operation| operation.complete_line() == Some(line));
        let end_ns = ended.and_then(Operation::returned_ns).unwrap();
        // Writes in progress at the cut become indeterminate.
        let cut = |operation: &Operation| match operation.returned_ns() {
            Some(returned_ns) if returned_ns >= end_ns => {
                let is_change = operation.f != OpFunction::Read && operation.outcome == Outcome::Ok;
                (is_change && operation.invoked_ns <= end_ns).then(|| operation.into_pending())
            }
            _ => Some(*operation),
        };
        let proved = History {
            operations: history.operations.iter().filter_map(cut).collect(),
            ..history.clone()
        };
        assert_eq!(check(&proved)[0].verdict, Verdict::Valid);
    }
}

#[test]
#[ignore = "a very large input"]
fn any_number_of_operations_may_be_concurrent() {
    for width in [65_u32, 130, 600, 3_000] {
        let mut operations: Vec<_> = (0..width)
            .map(|index| {
                operation(index, OpFunction::Write, Some(i64::from(index % 3)), 1, Some(1_000))
            })
            .collect();
        let read = |index: u32, value: i64, at_ns: u64| {
            operation(index, OpFunction::Read, Some(value), at_ns, Some(at_ns + 1))
        };
        operations.extend([read(width, 2, 10), read(width + 1, 1, 20), read(width + 2, 2, 30)]);
        let good = history_from_operations(operations.clone());
        let result = check(&good).remove(0);
        assert_eq!(
            (result.verdict, result.algorithm),
            (Verdict::Valid, "frontier"),
            "{:?}",
            result.reason
        );
        let order = linearization(&good, &result).unwrap();
        assert_eq!(super::order_oracle::verify_order(&good, result.key, &order), Ok(()));
        operations.push(read(width + 3, 7, 40));
        assert_eq!(check(&history_from_operations(operations))[0].verdict, Verdict::Invalid);
    }
}

/// Parses a history of forty keys of different lengths. Every third key has a perturbed read.
fn multi_key_history() -> History {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for key in 0..40 {
        let values = if key % 2 == 0 { ValueUniqueness::Unique } else { ValueUniqueness::Repeated };
        let mut operations = linearizable_operations(&mut rng, 20 + 10 * key, 4, values);
        if key % 3 == 0 {
            operations = perturb_one_read(&mut rng, operations);
        }
        for operation in operations {
            let (process, f) = (1_000 * key as u64 + operation.process, operation.f);
            let name = if f == OpFunction::Read { "read" } else { "write" };
            let mut push = |time_ns: u64, kind: &str, value: Option<i64>| {
                let value = value.map_or("null".to_owned(), |value| value.to_string());
                let line = format!(
                    r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"{name}","key":"k{key}","value":{value}}}"#
                );
                events.push((time_ns, kind != "invoke", line));
            };
            push(operation.invoked_ns, "invoke", operation.argument.integer());
            if let Some(returned_ns) = operation.returned_ns() {
                push(
                    returned_ns,
                    "ok",
                    operation.observed().unwrap_or(operation.argument).integer(),
                );
            }
        }
    }
    events.sort_by_key(|&(time_ns, is_return, _)| (time_ns, is_return));
    let lines: Vec<String> = events.into_iter().map(|(.., line)| line).collect();
    History::read(lines.join("\n").as_bytes()).unwrap()
}

const MODEL: ModelChoice = ModelChoice::CasRegister;

fn prove(history: &History, options: &Options<'_>) -> Vec<ObjectProof> {
    ObjectProof::from_results(history, MODEL, &check_objects(history, MODEL, options), options)
}

#[test]
fn the_answer_is_the_same_for_any_number_of_threads() {
    let history = multi_key_history();
    let with = |threads: usize| -> (Vec<KeyResult>, String) {
        let options = Options { threads, ..Options::default() };
        let results = check_with(&history, &options);
        let proofs = prove(&history, &options);
        assert_eq!(proofs.len(), 40);
        assert!(matches!(verify_proof(&history, MODEL, &proofs), Ok(ProofConclusion::Invalid(_))));
        (results, serde_json::to_string(&proofs).unwrap())
    };
    let one = with(1);
    let verdicts: BTreeSet<Verdict> = one.0.iter().map(|result| result.verdict).collect();
    assert_eq!(verdicts, BTreeSet::from([Verdict::Valid, Verdict::Invalid]));
    for threads in [0, 2, 7] {
        assert_eq!(with(threads), one);
    }
}

#[test]
fn a_saved_proof_verifies_and_a_tampered_one_is_rejected() {
    let history = multi_key_history();
    let saved = serde_json::to_string(&prove(&history, &Options::default())).unwrap();
    let proofs: Vec<RegisterProof> = serde_json::from_str(&saved).unwrap();
    let verify = |proof: &RegisterProof| {
        verify_proof(&history, MODEL, &[ObjectProof::Register(proof.clone())])
    };
    for proof in proofs {
        assert!(verify(&proof).is_ok());
        let flipped = match proof.verdict {
            Verdict::Valid => Verdict::Invalid,
            _ => Verdict::Valid,
        };
        // The operations tell the object, so another key cannot make a proof cover more.
        for key in [Some("k40".to_owned()), None] {
            let renamed = verify(&RegisterProof { key, ..proof.clone() });
            assert!(renamed.is_err() || renamed == verify(&proof), "{renamed:?}");
        }
        let forgeries = [
            RegisterProof { verdict: flipped, ..proof.clone() },
            RegisterProof { order: None, certificate: None, ..proof.clone() },
            RegisterProof {
                order: proof.order.clone().map(|order| order[1..].to_vec()),
                certificate: None,
                ..proof
            },
        ];
        for forgery in forgeries {
            assert!(verify(&forgery).is_err(), "{forgery:?}");
        }
    }
}
