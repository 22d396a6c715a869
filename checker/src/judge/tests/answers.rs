//! Tests how the results of micro-operations and additions are interpreted, and when they are
//! ambiguous.

use super::meaning::{edn, message};
use crate::formats::{self, EdnValue, ReadOptions, understand};
use crate::judge::{Judgement, Judging, Traces, judge_interpretations_at, judge_transactions};
use crate::model::ModelChoice;
use crate::transactions::{all_of, replay};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Checks a file as `squall check` does with these command-line options, and replays the proofs of
/// its isolation levels.
pub(super) fn checked(text: &str, options: &str) -> Judgement {
    let words: Vec<&str> = options.split(' ').collect();
    let option = |name: &str| Some(words[words.iter().position(|word| *word == name)? + 1]);
    let level = option("--level").map(|level| level.parse().unwrap());
    let model = option("--model").map(|model| ModelChoice::named(model).unwrap());
    let judging = Judging { model, ..Judging::default() };
    let reading = ReadOptions {
        initial: option("--init").map(|init| EdnValue::parse(init).unwrap()),
        fields: option("--fields").map(|fields| fields.parse().unwrap()).unwrap_or_default(),
        ..ReadOptions::default()
    };
    let read = understand(text.as_bytes(), &reading, None).unwrap().interpretations;
    let judgement = judge_interpretations_at(&read, Traces::Missing, &judging, level);
    let is_plain = model.is_none() && reading.initial.is_none();
    if let Some(file) = formats::transactions(text.as_bytes(), false).filter(|_| is_plain) {
        assert_eq!(
            judge_transactions(file, &judging, level).0.verdict,
            judgement.verdict,
            "{text}"
        );
    }
    if let Some(levels) = judgement.levels.as_ref().filter(|_| read.others.is_empty()) {
        let all = all_of(&read.main.history, read.initial_is_known).unwrap();
        let all = match model {
            Some(model) if model.noun() == "counter" => {
                all.with_additions_as(model == ModelChoice::Counter)
            }
            _ => all,
        };
        for proof in levels.proofs() {
            replay(&all, &proof).unwrap_or_else(|why| panic!("{proof:?}: {why}\n{text}"));
        }
    }
    judgement
}

#[track_caller]
pub(super) fn check(text: &str, options: &str, verdict: Verdict, words: &str) {
    let judgement = checked(text, options);
    assert_eq!(judgement.verdict, verdict, "{options}\n{text}\n{:#?}", judgement.findings);
    assert!(message(&judgement).contains(words), "{:#?}", judgement.findings);
}

/// Builds sequential transactions as EDN, each by its own client. In a micro-operation, `A>B` means
/// A in the invocation and B in the completion, and `?B` is short for `nil>B`.
fn transactions(each: &[&str]) -> String {
    let side = |steps: &str, side: usize| {
        let word = |word: &str| match word.replace('?', "nil>").split_once('>') {
            Some((asked, answered)) => [asked, answered][side].replace(',', " "),
            None => word.to_owned(),
        };
        let step = |step: &str| step.split(' ').map(word).collect::<Vec<_>>().join(" ");
        format!(
            "[{}]",
            steps.split("; ").map(|one| format!("[:{}]", step(one))).collect::<String>()
        )
    };
    let lines = (0..).zip(each).flat_map(|(process, steps)| {
        [("invoke", 0), ("ok", 1)].map(|(kind, number)| {
            format!("{{:process {process} :type :{kind} :f :txn :value {}}}\n", side(steps, number))
        })
    });
    lines.collect()
}

#[track_caller]
fn strictly(each: &[&str], options: &str, verdict: Verdict, words: &str) {
    check(&transactions(each), &format!("--level strong-ser {options}"), verdict, words);
}

#[test]
fn a_write_that_was_acknowledged_wrote_what_it_was_asked_to() {
    for answer in ["nil", "true", "\"OK\"", "5"] {
        let write = format!("w 1 5>{answer}");
        strictly(&["r 1 ?nil", &write, "r 1 ?5"], "", Valid, "holds");
        strictly(&[&write, "r 1 ?nil"], "", Invalid, "is violated");
        strictly(&[&write, "r 1 ?0"], "--init 0", Invalid, "is violated");
    }
    strictly(&["append 1 5>true", "r 1 ?[5]"], "--init nil", Valid, "holds");
    // The 7 may be the previous value, a row count, or the value as the store converted it.
    for seen in ["r 1 ?5", "r 1 ?7"] {
        strictly(&["r 1 ?nil", "w 1 5>7", seen], "", Unknown, "returned a different value");
    }
    strictly(&["r 1 ?nil", "w 1 ?7", "r 1 ?7"], "", Valid, "holds");
}

#[test]
fn a_delete_is_judged_only_where_it_takes_the_whole_key_away() {
    strictly(&["r 1 ?0", "delete 1", "r 1 ?nil"], "--init 0", Valid, "holds");
    strictly(&["w 1 5", "delete 1", "r 1 ?5"], "--init 0", Invalid, "is violated");
    strictly(&["W 1 5", "DELETE 1", "r 1 ?5"], "", Invalid, "is violated");
    strictly(
        &["append 1 1; append 1 2", "remove 1 1", "r 1 ?[2]"],
        "",
        Unknown,
        "specifies a value",
    );
    strictly(
        &["w 1 5", "delete 1 ?false", "r 1 ?5"],
        "",
        Unknown,
        "could mean that the store \
        rejected it",
    );
    strictly(&["w 1 5", "delete 1 ?true", "r 1 ?5"], "", Invalid, "is violated");
}

#[test]
fn a_list_may_have_begun_with_elements_whichever_model_is_named() {
    let deleted = ["r 1 ?[2]", "delete 1", "r 1 ?nil"];
    strictly(&deleted, "", Unknown, "`--init nil`");
    strictly(&deleted, "--init nil", Invalid, "is violated");
    let grown = transactions(&["r 1 ?[9]", "append 1 1", "r 1 ?[9,1]"]);
    check(&grown, "--model list-append", Unknown, "`--init nil`");
    check(&grown, "--model list-append --init nil", Invalid, "a value that was never written");
}

#[test]
fn increments_return_the_old_numbers_the_new_ones_or_counts() {
    for ([first, second], verdict) in
        [([0, 1], Valid), ([1, 2], Valid), ([0, 2], Invalid), ([1, 1], Invalid)]
    {
        let [first, second] = [first, second].map(|number| format!("inc 1 ?{number}"));
        strictly(&[&first, &second, "r 1 ?2"], "--init nil", verdict, "");
    }
    let rows = ["inc 1 5>1", "inc 1 5>1", "r 1 ?10"];
    strictly(&rows, "--init nil", Unknown, "`--model plain-counter`");
    strictly(&rows, "--init nil --model plain-counter", Valid, "holds");
    strictly(&rows, "--init nil --model counter", Invalid, "is violated");
}

#[test]
fn a_read_that_several_writes_explain_keeps_its_place_in_its_transaction() {
    let of = |reads| transactions(&["w 1 1", "w 1 1", reads]);
    check(&of("r 1 ?1; r 1 ?nil"), "--level rc", Invalid, "is violated");
    check(&of("r 1 ?nil; r 1 ?1"), "--level rc", Valid, "holds");
}

#[test]
fn a_long_cycle_has_a_proof() {
    let n = 40;
    let ring = |step: &dyn Fn(usize, usize) -> String| {
        let each: Vec<String> = (0..n).map(|key| step(key, (key + 1) % n)).collect();
        transactions(&each.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let skew = ring(&|key, next| format!("r {key} ?nil; w {next} 1"));
    check(&skew, "--level ser", Invalid, "is violated");
    let reads = ring(&|key, next| format!("r {key} ?[1]; append {next} 1"));
    check(&reads, "--level pl-2", Invalid, "is violated");
}

#[test]
fn a_level_outweighs_the_model_of_registers_and_lists() {
    let stale = transactions(&["append 1 1", "r 1 ?nil"]);
    check(&stale, "--model list-append", Invalid, "strong-ser");
    check(&stale, "--model list-append --level ser", Valid, "(ser) holds");
    let plain = edn(&[(0, "write", "1", "ok", "1"), (1, "read", "nil", "ok", "nil")]);
    check(&plain, "--model register --level sequential", Valid, "holds");
}

#[test]
fn naming_the_model_never_gives_less() {
    let add = |asked, answered| (0, "add", asked, "ok", answered);
    let read = |seen| (1, "read", "nil", "ok", seen);
    check(&edn(&[add("2", "2"), add("3", "5")]), "--model counter", Valid, "");
    check(
        &edn(&[add("2", "2"), add("3", "5"), add("3", "5")]),
        "--model counter",
        Invalid,
        "the same value to two additions",
    );
    check(&edn(&[read("4")]), "--model counter --init 4", Valid, "");
    check(&edn(&[read("4"), read("5")]), "--model counter --init 4", Invalid, "");
    check(&edn(&[add("2", "2"), read("[7]")]), "--model set", Invalid, "");
    let invented = transactions(&["r 0 ?1; r 1 ?1", "r 0 ?1; r 1 ?nil"]);
    check(&invented, "--model long-fork", Invalid, "a value that was never written");
    let append = |element| (0, "append", element, "ok", element);
    check(&edn(&[append("1"), append("2"), read("[1 2]")]), "--model list-append", Valid, "");
    check(&edn(&[append("1"), append("2"), read("[2 1]")]), "", Invalid, "");
}

#[test]
fn a_number_that_equals_its_step_counts_where_others_are_results() {
    let add = |answered| (0, "add", "1", "ok", answered);
    let of = |numbers: [&'static str; 3]| {
        edn(&[add(numbers[0]), add(numbers[1]), add(numbers[2]), (1, "read", "nil", "ok", "3")])
    };
    check(&of(["1", "1", "3"]), "--model counter", Invalid, "the same value to two additions");
    for right in [["1", "2", "3"], ["0", "1", "2"], ["1", "1", "1"]] {
        check(&of(right), "--model counter", Valid, "");
    }
    check(&edn(&[add("5"), add("6")]), "--model counter --init 5", Valid, "");
}

#[test]
fn sizes_that_additions_return_are_not_taken_for_elements() {
    let add = |asked, answered| (0, "add", asked, "ok", answered);
    let read = |seen| (1, "read", "nil", "ok", seen);
    check(
        &edn(&[add("1", "1"), add("9", "2"), read("[1 2]")]),
        "",
        Unknown,
        "may or may not be the added elements",
    );
    check(&edn(&[add("1", "1"), add("9", "2"), read("[1 9]")]), "", Valid, "");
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
    check(&text, "--model counter", Invalid, "");
}
