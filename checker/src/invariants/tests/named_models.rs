//! Tests that files from other tools can be checked with no option other than `--model`.

use crate::check::{CheckOptions, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{FieldMapping, ReadOptions, read_interpretations};
use crate::linearizability::Options;
use crate::model::ModelChoice;

/// Checks successful EDN operations `(f, argument, result)` and returns the verdict or the read
/// error.
fn verdict_or_error(model: Option<&str>, operations: &[(&str, &str, &str)]) -> String {
    let lines = operations.iter().flat_map(|(f, argument, seen)| {
        let line =
            |kind, value| format!("{{:type :{kind}, :process 0, :f :{f}, :value {value}}}\n");
        [line("invoke", argument), line("ok", seen)]
    });
    let model = model.map(|name| ModelChoice::from_name(name).unwrap());
    let fields = model.into_iter().fold(FieldMapping::default(), FieldMapping::for_model);
    let options = ReadOptions { fields, ..ReadOptions::default() };
    match read_interpretations(lines.collect::<String>().as_bytes(), None, &options, None) {
        Ok(file) => {
            let check_options = CheckOptions { model, options: Options::default() };
            let result = check_interpretations(
                &file.interpretations,
                NodeTraceAvailability::Missing,
                &check_options,
                None,
            );
            result.verdict.to_string()
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_broadcast_is_an_addition_to_a_set() {
    for model in [None, Some("broadcast"), Some("g-set")] {
        let with_read =
            |seen| verdict_or_error(model, &[("broadcast", "3", "3"), ("read", "nil", seen)]);
        assert_eq!([with_read("[3]"), with_read("[]")], ["valid", "invalid"], "{model:?}");
    }
}

#[test]
fn any_operation_that_moves_an_amount_is_a_transfer() {
    for [open, close] in [["insert", "delete"], ["write", "move"], ["transfer", "update"]] {
        let with_last = |last| {
            let (there, back) = ("{:from 0, :to 5, :amount 4}", "{:from 5, :to 0, :amount 4}");
            let read = |seen| ("read", "nil", seen);
            let [open, close] = [(open, there, there), (close, back, back)];
            verdict_or_error(
                Some("bank"),
                &[read("{0 9, 1 0}"), open, read("{0 5, 1 0, 5 4}"), close, read(last)],
            )
        };
        assert_eq!(with_last("{0 9, 1 0}"), "valid", "{open} {close}");
        assert_eq!(with_last("{0 5, 1 0}"), "invalid", "{open} {close}");
        // No transfer explains that account 1 is gone.
        assert_eq!(with_last("{0 9}"), "unknown", "{open} {close}");
    }
}

#[test]
fn a_hint_fits_the_named_model() {
    let operations = [("insert", "1", "1"), ("read", "nil", "[1]")];
    let hint = verdict_or_error(Some("set"), &operations);
    assert!(hint.contains("add=insert") && !hint.contains("write=insert"), "{hint}");
    assert_eq!(verdict_or_error(Some("bank"), &operations), "unknown");
}

#[test]
fn a_read_of_micro_operations_names_its_group_of_registers() {
    let write = ("write", "[6 [[:w 0 3] [:w 1 4]]]", "[6 [[:w 0 3] [:w 1 4]]]");
    let other_group = ("read", "[7 [[:r 0 nil]]]", "[7 [[:r 0 nil]]]");
    let with_read = |seen| {
        let read = ("read", "[6 [[:r 0 nil] [:r 1 nil]]]", seen);
        verdict_or_error(Some("multi-register"), &[write, other_group, read])
    };
    assert_eq!(with_read("[6 [[:r 0 3] [:r 1 4]]]"), "valid");
    assert_eq!(with_read("[6 [[:r 0 3] [:r 1 nil]]]"), "invalid");
}

#[test]
fn a_set_whose_reads_return_plain_lists_has_no_keys() {
    let with_read = |seen| {
        let adds = [("add", "[0 1]", "[0 1]"), ("add", "[0 2]", "[0 2]")];
        verdict_or_error(Some("set-full"), &[adds[0], adds[1], ("read", "[0 nil]", seen)])
    };
    assert_eq!(with_read("[0 [1 2]]"), "valid");
    assert_eq!(with_read("[[0 1] [0 2]]"), "valid");
    assert_eq!(with_read("[[0 1]]"), "invalid");
}
