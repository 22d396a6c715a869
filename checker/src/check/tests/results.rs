//! Tests how the results of micro-operations and additions are interpreted, and when they are
//! ambiguous.

use super::interpretation::{decisive_message, sequential_edn};
use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability};
use crate::files::{check_interpretations, check_transaction_file};
use crate::formats::{EdnValue, ReadOptions, read_interpretations};
use crate::model::ModelChoice;
use crate::transactions::{extract_transactions, verify_proof};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Checks a file as `squall check` does with these command-line options, and replays the proofs of
/// its isolation levels.
pub(super) fn check_with_args(text: &str, options: &str) -> CheckResult {
    let args: Vec<&str> = options.split(' ').collect();
    let option = |name: &str| Some(args[args.iter().position(|arg| *arg == name)? + 1]);
    let level = option("--level").map(|level| level.parse().unwrap());
    let model = option("--model").map(|model| ModelChoice::from_name(model).unwrap());
    let check_options = CheckOptions { model, ..CheckOptions::default() };
    let read_options = ReadOptions {
        initial: option("--init").map(|init| EdnValue::parse(init).unwrap()),
        fields: option("--fields").map(|fields| fields.parse().unwrap()).unwrap_or_default(),
        ..ReadOptions::default()
    };
    let read =
        read_interpretations(text.as_bytes(), None, &read_options, None).unwrap().interpretations;
    let result =
        check_interpretations(&read, NodeTraceAvailability::Missing, &check_options, level);
    let is_plain = model.is_none() && read_options.initial.is_none();
    if let Some(file) = crate::files::read_transactions(text.as_bytes(), false).filter(|_| is_plain)
    {
        assert_eq!(
            check_transaction_file(file, &check_options, level).0.verdict,
            result.verdict,
            "{text}"
        );
    }
    if let Some(levels) = result.levels.as_ref().filter(|_| read.others.is_empty()) {
        let all = extract_transactions(&read.main.history, read.initial_is_known).unwrap();
        let all = match model {
            Some(model) if model.object_noun() == "counter" => {
                all.interpret_increment_results(model == ModelChoice::Counter)
            }
            _ => all,
        };
        for proof in levels.proofs() {
            verify_proof(&all, &proof).unwrap_or_else(|why| panic!("{proof:?}: {why}\n{text}"));
        }
    }
    result
}

#[track_caller]
pub(super) fn assert_verdict_and_message(
    text: &str,
    options: &str,
    verdict: Verdict,
    expected: &str,
) {
    let result = check_with_args(text, options);
    assert_eq!(result.verdict, verdict, "{options}\n{text}\n{:#?}", result.findings);
    assert!(decisive_message(&result).contains(expected), "{:#?}", result.findings);
}

/// Builds sequential transactions as EDN, each by its own client. In a micro-operation, `A>B` means
/// A in the invocation and B in the completion, and `?B` is short for `nil>B`.
fn transactions_edn(specs: &[&str]) -> String {
    let side = |steps: &str, side: usize| {
        let word = |word: &str| match word.replace('?', "nil>").split_once('>') {
            Some((argument, returned)) => [argument, returned][side].replace(',', " "),
            None => word.to_owned(),
        };
        let step = |step: &str| step.split(' ').map(word).collect::<Vec<_>>().join(" ");
        format!(
            "[{}]",
            steps.split("; ").map(|one| format!("[:{}]", step(one))).collect::<String>()
        )
    };
    let lines = (0..).zip(specs).flat_map(|(process, steps)| {
        [("invoke", 0), ("ok", 1)].map(|(kind, number)| {
            format!("{{:process {process} :type :{kind} :f :txn :value {}}}\n", side(steps, number))
        })
    });
    lines.collect()
}

#[track_caller]
fn assert_at_strong_ser(specs: &[&str], options: &str, verdict: Verdict, expected: &str) {
    assert_verdict_and_message(
        &transactions_edn(specs),
        &format!("--level strong-ser {options}"),
        verdict,
        expected,
    );
}

#[test]
fn an_acknowledged_write_wrote_the_value_of_its_invocation() {
    for answer in ["nil", "true", "\"OK\"", "5"] {
        let write = format!("w 1 5>{answer}");
        assert_at_strong_ser(&["r 1 ?nil", &write, "r 1 ?5"], "", Valid, "holds");
        assert_at_strong_ser(&[&write, "r 1 ?nil"], "", Invalid, "is violated");
        assert_at_strong_ser(&[&write, "r 1 ?0"], "--init 0", Invalid, "is violated");
    }
    assert_at_strong_ser(&["append 1 5>true", "r 1 ?[5]"], "--init nil", Valid, "holds");
    // The 7 may be the previous value, a row count, or the value as the store converted it.
    for seen in ["r 1 ?5", "r 1 ?7"] {
        assert_at_strong_ser(
            &["r 1 ?nil", "w 1 5>7", seen],
            "",
            Unknown,
            "returned a different value",
        );
    }
    assert_at_strong_ser(&["r 1 ?nil", "w 1 ?7", "r 1 ?7"], "", Valid, "holds");
}

#[test]
fn a_delete_is_checked_only_if_it_removes_the_whole_key() {
    assert_at_strong_ser(&["r 1 ?0", "delete 1", "r 1 ?nil"], "--init 0", Valid, "holds");
    assert_at_strong_ser(&["w 1 5", "delete 1", "r 1 ?5"], "--init 0", Invalid, "is violated");
    assert_at_strong_ser(&["W 1 5", "DELETE 1", "r 1 ?5"], "", Invalid, "is violated");
    assert_at_strong_ser(
        &["append 1 1; append 1 2", "remove 1 1", "r 1 ?[2]"],
        "",
        Unknown,
        "specifies a value",
    );
    assert_at_strong_ser(
        &["w 1 5", "delete 1 ?false", "r 1 ?5"],
        "",
        Unknown,
        "could mean that the store \
        rejected it",
    );
    assert_at_strong_ser(&["w 1 5", "delete 1 ?true", "r 1 ?5"], "", Invalid, "is violated");
}

#[test]
fn a_list_may_have_begun_with_elements_whichever_model_is_named() {
    let deleted = ["r 1 ?[2]", "delete 1", "r 1 ?nil"];
    assert_at_strong_ser(&deleted, "", Unknown, "`--init nil`");
    assert_at_strong_ser(&deleted, "--init nil", Invalid, "is violated");
    let grown = transactions_edn(&["r 1 ?[9]", "append 1 1", "r 1 ?[9,1]"]);
    assert_verdict_and_message(&grown, "--model list-append", Unknown, "`--init nil`");
    assert_verdict_and_message(
        &grown,
        "--model list-append --init nil",
        Invalid,
        "a value that was never written",
    );
}

#[test]
fn increments_return_the_old_numbers_the_new_ones_or_counts() {
    for ([first, second], verdict) in
        [([0, 1], Valid), ([1, 2], Valid), ([0, 2], Invalid), ([1, 1], Invalid)]
    {
        let [first, second] = [first, second].map(|number| format!("inc 1 ?{number}"));
        assert_at_strong_ser(&[&first, &second, "r 1 ?2"], "--init nil", verdict, "");
    }
    let rows = ["inc 1 5>1", "inc 1 5>1", "r 1 ?10"];
    assert_at_strong_ser(&rows, "--init nil", Unknown, "`--model plain-counter`");
    assert_at_strong_ser(&rows, "--init nil --model plain-counter", Valid, "holds");
    assert_at_strong_ser(&rows, "--init nil --model counter", Invalid, "is violated");
}

#[test]
fn an_ambiguous_read_keeps_its_position_in_its_transaction() {
    let with_reads = |reads| transactions_edn(&["w 1 1", "w 1 1", reads]);
    assert_verdict_and_message(
        &with_reads("r 1 ?1; r 1 ?nil"),
        "--level rc",
        Invalid,
        "is violated",
    );
    assert_verdict_and_message(&with_reads("r 1 ?nil; r 1 ?1"), "--level rc", Valid, "holds");
}

#[test]
fn a_long_cycle_has_a_proof() {
    let n = 40;
    let ring = |step: &dyn Fn(usize, usize) -> String| {
        let specs: Vec<String> = (0..n).map(|key| step(key, (key + 1) % n)).collect();
        transactions_edn(&specs.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let skew = ring(&|key, next| format!("r {key} ?nil; w {next} 1"));
    assert_verdict_and_message(&skew, "--level ser", Invalid, "is violated");
    let reads = ring(&|key, next| format!("r {key} ?[1]; append {next} 1"));
    assert_verdict_and_message(&reads, "--level pl-2", Invalid, "is violated");
}

#[test]
fn a_level_outweighs_the_model_of_registers_and_lists() {
    let stale = transactions_edn(&["append 1 1", "r 1 ?nil"]);
    assert_verdict_and_message(&stale, "--model list-append", Invalid, "strong-ser");
    assert_verdict_and_message(&stale, "--model list-append --level ser", Valid, "(ser) holds");
    let plain = sequential_edn(&[(0, "write", "1", "ok", "1"), (1, "read", "nil", "ok", "nil")]);
    assert_verdict_and_message(&plain, "--model register --level sequential", Valid, "holds");
}

#[test]
fn naming_the_model_never_weakens_the_check() {
    let add = |argument, returned| (0, "add", argument, "ok", returned);
    let read = |seen| (1, "read", "nil", "ok", seen);
    assert_verdict_and_message(
        &sequential_edn(&[add("2", "2"), add("3", "5")]),
        "--model counter",
        Valid,
        "",
    );
    assert_verdict_and_message(
        &sequential_edn(&[add("2", "2"), add("3", "5"), add("3", "5")]),
        "--model counter",
        Invalid,
        "the same value to two additions",
    );
    assert_verdict_and_message(
        &sequential_edn(&[read("4")]),
        "--model counter --init 4",
        Valid,
        "",
    );
    assert_verdict_and_message(
        &sequential_edn(&[read("4"), read("5")]),
        "--model counter --init 4",
        Invalid,
        "",
    );
    assert_verdict_and_message(
        &sequential_edn(&[add("2", "2"), read("[7]")]),
        "--model set",
        Invalid,
        "",
    );
    let invented = transactions_edn(&["r 0 ?1; r 1 ?1", "r 0 ?1; r 1 ?nil"]);
    assert_verdict_and_message(
        &invented,
        "--model long-fork",
        Invalid,
        "a value that was never written",
    );
    let append = |element| (0, "append", element, "ok", element);
    assert_verdict_and_message(
        &sequential_edn(&[append("1"), append("2"), read("[1 2]")]),
        "--model list-append",
        Valid,
        "",
    );
    assert_verdict_and_message(
        &sequential_edn(&[append("1"), append("2"), read("[2 1]")]),
        "",
        Invalid,
        "",
    );
}

#[test]
fn a_result_equal_to_its_argument_counts_if_other_results_differ() {
    let add = |returned| (0, "add", "1", "ok", returned);
    let with_results = |numbers: [&'static str; 3]| {
        sequential_edn(&[
            add(numbers[0]),
            add(numbers[1]),
            add(numbers[2]),
            (1, "read", "nil", "ok", "3"),
        ])
    };
    assert_verdict_and_message(
        &with_results(["1", "1", "3"]),
        "--model counter",
        Invalid,
        "the same value to two additions",
    );
    for right in [["1", "2", "3"], ["0", "1", "2"], ["1", "1", "1"]] {
        assert_verdict_and_message(&with_results(right), "--model counter", Valid, "");
    }
    assert_verdict_and_message(
        &sequential_edn(&[add("5"), add("6")]),
        "--model counter --init 5",
        Valid,
        "",
    );
}

#[test]
fn sizes_that_additions_return_are_not_taken_for_elements() {
    let add = |argument, returned| (0, "add", argument, "ok", returned);
    let read = |seen| (1, "read", "nil", "ok", seen);
    assert_verdict_and_message(
        &sequential_edn(&[add("1", "1"), add("9", "2"), read("[1 2]")]),
        "",
        Unknown,
        "may or may not be the added elements",
    );
    assert_verdict_and_message(
        &sequential_edn(&[add("1", "1"), add("9", "2"), read("[1 9]")]),
        "",
        Valid,
        "",
    );
}

#[test]
#[ignore = "a very large input"]
fn bounds_refute_a_counter_that_many_clients_change_both_ways() {
    let mut text = String::new();
    for kind in ["invoke", "ok"] {
        for process in 0..60_i64 {
            let amount = (process * process + 1) * if process % 2 == 0 { 1 } else { -1 };
            text += &format!("{{:process {process} :type :{kind} :f :add :value {amount}}}\n");
        }
        text += &format!("{{:process 99 :type :{kind} :f :read :value 99999}}\n");
    }
    assert_verdict_and_message(&text, "--model counter", Invalid, "");
}
