//! Tests the suggestions for histories with unknown function names.

use super::meaning::{edn, judged, message};
use crate::verdict::Verdict::Unknown;

type Row<'a> = (u32, &'a str, &'a str, &'a str, &'a str);

fn asked(operations: &[Row<'_>]) -> String {
    let judgement = judged(&edn(operations), None, None, None);
    assert_eq!(judgement.verdict, Unknown, "{:#?}", judgement.findings);
    let evidence = &judgement.decisive().expect("a finding").evidence;
    format!("{}\n{}", message(&judgement), evidence.join("\n"))
}

#[test]
fn what_nobody_knows_is_asked_with_the_objects_that_it_may_be() {
    let said = asked(&[(0, "coin", "nil", "ok", "nil"), (0, "push", "nil", "ok", "nil")]);
    assert!(
        said.contains("what `coin` and `push` do; its built-in models cover registers"),
        "{said}"
    );
    assert!(said.contains("for a lock, type `--fields acquire=coin,release=push`"), "{said}");
    assert!(!said.contains("a counter"), "{said}");
    let turns = [(0, "coin", "nil", "ok", "nil"), (0, "count", "nil", "ok", "1")];
    let said = asked(&turns);
    assert!(said.contains("for a counter, type `--fields inc=coin,read=count`"), "{said}");
    let said = asked(&[(0, "stow", "3", "ok", "3"), (0, "grab", "nil", "ok", "3")]);
    assert!(!said.contains("for a set"), "{said}");
    assert!(said.contains("for a queue, type `--fields enqueue=stow,dequeue=grab`"), "{said}");
    assert!(!said.contains("a lock"), "{said}");
    let said = asked(&[(0, "give", "3", "ok", "3"), (0, "all", "nil", "ok", "[3]")]);
    assert!(said.contains("for a set, type `--fields add=give,read=all`"), "{said}");
    // A lock needs both an acquire and a release, and a counter must return numbers.
    let said = asked(&[(0, "toggle", "nil", "ok", "nil")]);
    assert!(said.contains("map them with `--fields …=toggle`"), "{said}");
    let said = asked(&[(0, "open", "nil", "ok", "nil"), (0, "look", "nil", "ok", ":open")]);
    assert!(!said.contains("a counter"), "{said}");
}

#[test]
fn the_names_that_are_known_tell_the_object() {
    let said = asked(&[(0, "enqueue", "3", "ok", "3"), (0, "grab", "nil", "ok", "3")]);
    assert!(said.contains("for a queue, type `--fields dequeue=grab`"), "{said}");
    assert!(!said.contains("for a register"), "{said}");
    let said = asked(&[(0, "enqueue", "3", "ok", "3"), (0, "clear", "nil", "ok", "nil")]);
    assert!(said.contains("map them with `--fields …=clear`"), "{said}");
}

#[test]
fn a_known_name_that_the_model_lacks_is_no_question_of_names() {
    let said = asked(&[(0, "enqueue", "3", "ok", "3"), (0, "inc", "nil", "ok", "nil")]);
    assert!(said.contains("`inc` on line 2 is not an operation of a queue"), "{said}");
}
