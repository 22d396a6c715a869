//! Tests the suggestions for histories with unknown function names.

use super::interpretation::{check_text, decisive_message, sequential_edn};
use crate::verdict::Verdict::Unknown;

type UnknownFunctionRow<'a> = (u32, &'a str, &'a str, &'a str, &'a str);

fn unknown_verdict_text(operations: &[UnknownFunctionRow<'_>]) -> String {
    let result = check_text(&sequential_edn(operations), None, None, None);
    assert_eq!(result.verdict, Unknown, "{:#?}", result.findings);
    let evidence = &result.most_severe_finding().expect("a finding").evidence;
    format!("{}\n{}", decisive_message(&result), evidence.join("\n"))
}

#[test]
fn unknown_functions_get_a_suggestion_for_each_plausible_model() {
    let text =
        unknown_verdict_text(&[(0, "coin", "nil", "ok", "nil"), (0, "push", "nil", "ok", "nil")]);
    assert!(
        text.contains("what `coin` and `push` do; its built-in models cover registers"),
        "{text}"
    );
    assert!(text.contains("for a lock, type `--fields acquire=coin,release=push`"), "{text}");
    assert!(!text.contains("a counter"), "{text}");
    let turns = [(0, "coin", "nil", "ok", "nil"), (0, "count", "nil", "ok", "1")];
    let text = unknown_verdict_text(&turns);
    assert!(text.contains("for a counter, type `--fields inc=coin,read=count`"), "{text}");
    let text = unknown_verdict_text(&[(0, "stow", "3", "ok", "3"), (0, "grab", "nil", "ok", "3")]);
    assert!(!text.contains("for a set"), "{text}");
    assert!(text.contains("for a queue, type `--fields enqueue=stow,dequeue=grab`"), "{text}");
    assert!(!text.contains("a lock"), "{text}");
    let text = unknown_verdict_text(&[(0, "give", "3", "ok", "3"), (0, "all", "nil", "ok", "[3]")]);
    assert!(text.contains("for a set, type `--fields add=give,read=all`"), "{text}");
    // A lock needs both an acquire and a release, and a counter must return numbers.
    let text = unknown_verdict_text(&[(0, "toggle", "nil", "ok", "nil")]);
    assert!(text.contains("map them with `--fields …=toggle`"), "{text}");
    let text =
        unknown_verdict_text(&[(0, "open", "nil", "ok", "nil"), (0, "look", "nil", "ok", ":open")]);
    assert!(!text.contains("a counter"), "{text}");
}

#[test]
fn known_function_names_determine_the_suggested_model() {
    let text =
        unknown_verdict_text(&[(0, "enqueue", "3", "ok", "3"), (0, "grab", "nil", "ok", "3")]);
    assert!(text.contains("for a queue, type `--fields dequeue=grab`"), "{text}");
    assert!(!text.contains("for a register"), "{text}");
    let text =
        unknown_verdict_text(&[(0, "enqueue", "3", "ok", "3"), (0, "clear", "nil", "ok", "nil")]);
    assert!(text.contains("map them with `--fields …=clear`"), "{text}");
}

#[test]
fn a_known_function_that_the_model_lacks_is_reported_as_unsupported() {
    let text =
        unknown_verdict_text(&[(0, "enqueue", "3", "ok", "3"), (0, "inc", "nil", "ok", "nil")]);
    assert!(text.contains("`inc` on line 2 is not an operation of a queue"), "{text}");
}
