//! Tests the invariant checkers against known answers, against brute force and on large histories.

mod banks;
mod brute_force;
mod counters;
mod final_reads;
mod forks;
mod ids;
mod ledgers;
mod locks;
mod log_oracle;
mod logs;
mod named_models;
mod owners;
mod permits;
mod queue_oracle;
mod queues;
mod records;
mod sets;
mod unfinished_runs;
mod weak_registers;

use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability, check_history_with};
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::history::operation::Outcome;
use crate::history::testing::{OperationSpec, history_from_specs};
use crate::linearizability::LinearizabilityWitness;
use crate::linearizability::general::{ModelResult, check_model};
use crate::linearizability::{ObjectResult, Options};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// Builds a history without keys from rows `f argument invoked returned observed`, with times in
/// milliseconds. A dash as `returned` means an unknown outcome, and `fail` as `observed` a definite
/// failure. Each row has its own process.
fn history_from_rows(rows: &str) -> History {
    history_from_specs(&parse_rows(rows))
}

fn parse_rows(rows: &str) -> Vec<OperationSpec> {
    let rows = rows.lines().map(str::trim).filter(|row| !row.is_empty());
    let parse_row = |row: &str| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [f, argument, invoked, returned, observed] = columns[..] else { panic!("{row}") };
        let outcome = match (returned, observed) {
            ("-", _) => Outcome::Unknown,
            (_, "fail") => Outcome::Fail,
            _ => Outcome::Ok,
        };
        OperationSpec {
            f: static_function_name(f),
            key: None,
            argument: argument.to_owned(),
            observed: (outcome == Outcome::Ok).then(|| observed.to_owned()),
            invoked_ns: parse_ms_as_ns(invoked),
            returned_ns: if returned == "-" { 0 } else { parse_ms_as_ns(returned) },
            outcome,
        }
    };
    rows.map(parse_row).collect()
}

fn parse_ms_as_ns(time: &str) -> u64 {
    time.parse::<u64>().unwrap() * 1_000_000
}

fn static_function_name(name: &str) -> &'static str {
    const FUNCTIONS: [&str; 11] = [
        "enqueue", "dequeue", "drain", "generate", "add", "read", "remove", "txn", "write",
        "transfer", "deposit",
    ];
    FUNCTIONS.into_iter().find(|f| *f == name).unwrap()
}

fn check_with_model(history: &History, model: ModelChoice) -> CheckResult {
    let check_options = CheckOptions { model: Some(model), options: Options::default() };
    check_history_with(history, NodeTraceAvailability::Missing, &check_options)
}

/// Checks `rows` and formats the verdict with the message and evidence of the decisive finding.
fn describe_verdict(model: ModelChoice, rows: &str) -> String {
    let result = check_with_model(&history_from_rows(rows), model);
    let finding = result.most_severe_finding().unwrap();
    let evidence: String = finding.evidence.iter().map(|line| format!("\n  {line}")).collect();
    format!("{}: {}{evidence}", result.verdict, finding.message)
}

#[track_caller]
fn assert_verdict(model: ModelChoice, rows: &str, expected: Verdict) {
    assert_eq!(
        check_with_model(&history_from_rows(rows), model).verdict,
        expected,
        "{}",
        describe_verdict(model, rows)
    );
}

/// Returns the verdict on the history's only object, and asserts that any witness is itself an
/// invalid history.
fn object_verdict(history: &History, model: ModelChoice) -> Verdict {
    let results = check_model(history, model, &Options::default());
    let [result] = &results[..] else {
        assert!(results.is_empty(), "{results:?}");
        return Verdict::Valid;
    };
    let witness = LinearizabilityWitness::from_model_result(history, model, result);
    assert_eq!(witness.is_some(), result.answer.verdict() == Verdict::Invalid);
    if let Some(witness) = witness {
        assert_witness_is_invalid(&witness, model);
    }
    result.answer.verdict()
}

fn assert_witness_is_invalid(witness: &LinearizabilityWitness, model: ModelChoice) {
    let lines = witness.history_lines();
    let alone = match model {
        // Only the reader of external files understands the seek flag.
        ModelChoice::Log => read(&lines[..], &ReadOptions::default()).unwrap().history,
        _ => History::read(&lines[..]).unwrap(),
    };
    let results = check_model(&alone, model, &Options::default());
    let is_invalid = |result: &ModelResult| result.answer.verdict() == Verdict::Invalid;
    assert!(
        results.iter().any(is_invalid),
        "{}\n{}",
        witness.text(),
        String::from_utf8_lossy(&lines)
    );
}

#[test]
fn every_key_is_an_object_of_its_own() {
    let mut operations = parse_rows(
        "generate null 0 1 7\ngenerate null 2 3 7\ngenerate null 4 5 8\ngenerate null 6 7 8",
    );
    for (operation, key) in operations.iter_mut().zip(["a", "b", "a", "b"]) {
        operation.key = Some(key);
    }
    assert_eq!(
        check_with_model(&history_from_specs(&operations), ModelChoice::UniqueIds).verdict,
        Verdict::Valid
    );
    operations[3].observed = Some("7".to_owned());
    let result = check_with_model(&history_from_specs(&operations), ModelChoice::UniqueIds);
    assert_eq!(
        result.most_severe_finding().unwrap().message,
        "id generator `b` returned the same id twice"
    );
    assert_eq!(result.most_severe_finding().unwrap().rule.as_str(), "unique-ids");
    let verdicts: Vec<Verdict> =
        result.examination.objects.iter().map(ObjectResult::verdict).collect();
    assert_eq!(verdicts, [Verdict::Valid, Verdict::Invalid]);
}

#[test]
fn an_unsupported_operation_makes_its_object_unknown() {
    let bank = "read null 0 1 {\"a\":5}\nread null 4 5 {\"a\":9}\n";
    assert_verdict(ModelChoice::Bank, bank, Verdict::Invalid);
    for unknown in ["deposit 4 2 3 4", "deposit 4 2 - -"] {
        let description = describe_verdict(ModelChoice::Bank, &format!("{bank}{unknown}"));
        assert_eq!(
            description,
            "unknown: the bank could not be checked: `deposit` on line 5 is not an operation of this model"
        );
    }
    // A failed operation had no effect.
    assert_verdict(ModelChoice::Bank, &format!("{bank}deposit 4 2 3 fail"), Verdict::Invalid);
    // An operation without a key may have affected any bank.
    let mut operations = parse_rows(&format!("{bank}deposit 4 2 3 4"));
    operations[0].key = Some("a");
    operations[1].key = Some("a");
    let history = history_from_specs(&operations);
    let results = check_model(&history, ModelChoice::Bank, &Options::default());
    assert!(
        results.iter().all(|result| result.answer.verdict() == Verdict::Unknown),
        "{results:?}"
    );
    operations[2].key = Some("b");
    assert_eq!(
        check_with_model(&history_from_specs(&operations), ModelChoice::Bank).verdict,
        Verdict::Invalid
    );
}

#[test]
fn without_an_observation_nothing_is_proved() {
    let unseen = [
        (ModelChoice::UnorderedQueue, "enqueue 1 0 1 1\ndequeue null 2 3 null\ndequeue null 2 - -"),
        (ModelChoice::TotalQueue, "enqueue 1 0 - -\ndequeue null 2 3 null"),
        (ModelChoice::UniqueIds, "generate null 0 1 fail"),
        (ModelChoice::TolerantSet, "add 1 0 1 1\nread null 2 - -"),
        (ModelChoice::LongFork, "write [[\"w\",1,1]] 0 1 null\nread null 2 3 fail"),
        (ModelChoice::Bank, "transfer {\"from\":0} 0 1 null\nread null 2 3 fail"),
    ];
    for (model, rows) in unseen {
        assert_verdict(model, rows, Verdict::Vacuous);
    }
    assert_eq!(
        describe_verdict(unseen[0].0, unseen[0].1),
        "vacuous: no element was dequeued, so there was nothing to check\n  \
         remedy: the history needs successful reads, including the values they returned"
    );
}

#[test]
fn a_stopped_check_is_unknown() {
    let stop = || true;
    let options = Options { stop: Some(&stop), ..Options::default() };
    let results =
        check_model(&history_from_rows("generate null 0 1 7"), ModelChoice::UniqueIds, &options);
    assert_eq!(results[0].answer.verdict(), Verdict::Unknown);
}
