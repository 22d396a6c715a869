//! Tests that no verdict rests on a guess about an object's consistency model or the meaning of a
//! result. Each detection heuristic has a history on which it must not fire.

use super::interpretation::{assert_verdict, check_text, decisive_message, sequential_edn};
use crate::check::CheckResult;
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Vacuous, Valid};

type EdnOperationRow<'a> = (u32, &'a str, &'a str, &'a str, &'a str);

/// Asserts that the verdict is unknown without a model, that the message suggests each of `models`,
/// and that each gives the expected verdict.
#[track_caller]
fn assert_model_decides(operations: &[EdnOperationRow<'_>], models: &[(&str, Verdict)]) {
    let text = sequential_edn(operations);
    let guessed = check_text(&text, None, None, None);
    assert_eq!(guessed.verdict, Unknown, "{operations:?}\n{:#?}", guessed.findings);
    for (model, expected) in models {
        let explanation = decisive_message(&guessed);
        assert!(
            explanation.contains(&format!("{expected} with `--model {model}`")),
            "{model}: {explanation}"
        );
        assert_eq!(check_with_model(&text, model).verdict, *expected, "{model}: {operations:?}");
    }
}

fn check_with_model(text: &str, model: &str) -> CheckResult {
    check_text(text, None, None, Some(ModelChoice::from_name(model).expect("a model")))
}

fn acquire(process: u32) -> EdnOperationRow<'static> {
    (process, "acquire", "nil", "ok", "nil")
}

fn release(process: u32) -> EdnOperationRow<'static> {
    (process, "release", "nil", "ok", "nil")
}

#[test]
fn a_lock_may_be_reentrant() {
    let again = [acquire(0), acquire(0), release(0), release(0), acquire(1)];
    assert_model_decides(
        &again,
        &[("mutex", Invalid), ("reentrant-lock", Valid), ("semaphore-2", Valid)],
    );
    assert_eq!(check_with_model(&sequential_edn(&again), "owner-mutex").verdict, Invalid);
    // After only one release, process 0 still holds the lock.
    let early = [acquire(0), acquire(0), release(0), acquire(1), release(1), release(0)];
    assert_eq!(check_with_model(&sequential_edn(&early), "reentrant-mutex").verdict, Invalid);
    assert_verdict(&[acquire(0), release(0), acquire(1), release(1)], Valid);
}

#[test]
fn two_clients_at_once_may_have_a_lease_or_two_permits() {
    assert_model_decides(
        &[acquire(0), acquire(1)],
        &[("mutex", Invalid), ("lock", Valid), ("semaphore-2", Valid)],
    );
    let both = [acquire(0), acquire(1), release(0), release(1)];
    assert_model_decides(&both, &[("mutex", Invalid), ("semaphore-2", Valid)]);
    // A client that releases the lock held it until then.
    assert_eq!(check_with_model(&sequential_edn(&both), "lock").verdict, Invalid);
    let three = [acquire(0), acquire(1), acquire(2), release(0), release(1), release(2)];
    assert_model_decides(&three, &[("semaphore-3", Valid)]);
    assert_eq!(check_with_model(&sequential_edn(&three), "semaphore-2").verdict, Invalid);
    let unnamed = check_with_model(&sequential_edn(&three), "semaphore");
    assert!(
        decisive_message(&unnamed).contains("--model semaphore-3"),
        "{}",
        decisive_message(&unnamed)
    );
}

#[test]
fn a_lock_that_returns_fencing_tokens_is_not_a_semaphore() {
    let took = |process, number| (process, "acquire", "nil", "ok", number);
    let both = [took(0, "31"), took(1, "32"), release(0), release(1)];
    assert_verdict(&both, Invalid);
    // A decreasing token violates only a fenced lock.
    let older = [took(0, "32"), release(0), took(1, "31")];
    assert_model_decides(&older, &[("mutex", Valid), ("fenced-lock", Invalid)]);
    assert_verdict(&[took(0, "31"), release(0), took(1, "32")], Valid);
    // Some lock scripts return 1 on every success.
    assert_verdict(&[took(0, "1"), release(0), took(1, "1")], Valid);
    assert_verdict(&[took(0, "32"), release(0), took(1, "nil"), release(1), took(0, "31")], Valid);
}

#[test]
fn a_set_or_a_counter_may_be_right_only_at_the_end() {
    let late = [
        (0, "add", "2", "ok", "2"),
        (1, "read", "nil", "ok", "#{}"),
        (1, "read", "nil", "ok", "#{2}"),
    ];
    assert_model_decides(&late, &[("set", Invalid), ("tolerant-set", Valid)]);
    assert_eq!(check_with_model(&sequential_edn(&late), "set-full").verdict, Valid);
    assert_verdict(&late[..2], Invalid);
    let counted =
        [(0, "add", "2", "ok", "2"), (1, "read", "nil", "ok", "0"), (1, "read", "nil", "ok", "2")];
    assert_model_decides(&counted, &[("counter", Invalid), ("tolerant-counter", Valid)]);
    assert_eq!(check_with_model(&sequential_edn(&counted), "pn-counter").verdict, Valid);
    assert_verdict(&counted[..2], Invalid);
    // A tolerant set has no `remove`, so that model cannot explain this history.
    let removed = [late[0], (0, "remove", "7", "ok", "7"), late[1], late[2]];
    assert_verdict(&removed, Invalid);
}

#[test]
fn what_additions_return_may_be_their_elements() {
    let row = |id| format!("{{:val {id} :sts {}}}", 900 + id);
    let (one, two) = (row(1), row(2));
    let read = |seen: &str| format!("[{seen}]");
    let add = |argument, row| (0, "add", argument, "ok", row);
    let both = read(&format!("{one} {two}"));
    let made = [add("0", &*one), add("1", &*two)];
    let reads = |seen| [made[0], made[1], (1, "read", "nil", "ok", seen)];
    let result = check_text(&sequential_edn(&reads(&both)), None, None, None);
    assert_eq!(result.verdict, Valid, "{:#?}", result.findings);
    assert!(
        result.note_texts().iter().any(|note| note.contains("returned")),
        "{:?}",
        result.note_texts()
    );
    assert_verdict(&reads(&read(&one)), Invalid);
    // The result is the number of added elements, not an element.
    let counted = [add("5", "1"), add("6", "1"), (1, "read", "nil", "ok", "[5 6]")];
    assert_verdict(&counted, Valid);
    assert_verdict(&[counted[0], counted[1], (1, "read", "nil", "ok", "[5]")], Invalid);
    // The 2 may be the argument of the second add or the result of the first.
    let open = [add("1", "2"), (2, "add", "2", "info", "nil"), (1, "read", "nil", "ok", "[2]")];
    let result = check_text(&sequential_edn(&open), None, None, None);
    assert_eq!(result.verdict, Unknown);
    assert!(
        decisive_message(&result).contains("record only the element"),
        "{}",
        decisive_message(&result)
    );
}

#[test]
fn numbers_that_all_additions_return_may_be_rows_that_changed() {
    let add = |process, returned| (process, "add", "5", "ok", returned);
    let read = |seen| (0, "read", "nil", "ok", seen);
    assert_model_decides(
        &[add(0, "1"), add(1, "1"), read("10")],
        &[("counter", Invalid), ("plain-counter", Valid)],
    );
    assert_verdict(&[add(0, "1"), add(1, "1"), read("5")], Invalid);
    // The results are revisions of the store.
    assert_model_decides(&[add(0, "105"), add(1, "106"), read("10")], &[("plain-counter", Valid)]);
    // Results that can be counter values are treated as such.
    let inc = |process, returned| (process, "inc", "nil", "ok", returned);
    assert_verdict(&[inc(0, "1"), inc(1, "2"), inc(2, "2"), read("3")], Invalid);
    assert_verdict(&[inc(0, "1"), inc(1, "2"), read("2")], Valid);
    // The first result equals its argument, but still counts as a counter value.
    let one = |returned| (0, "inc", "1", "ok", returned);
    assert_verdict(&[one("1"), one("2"), one("2")], Invalid);
}

#[test]
fn an_empty_dequeue_reveals_a_queue_that_lost_everything() {
    let put = (1, "enqueue", "71", "ok", "71");
    let empty = (3, "dequeue", "nil", "ok", "nil");
    let total = |rows: &[EdnOperationRow<'_>]| {
        check_with_model(&sequential_edn(rows), "total-queue").verdict
    };
    assert_eq!(total(&[put, empty]), Invalid);
    assert_eq!(total(&[put]), Vacuous);
    assert_eq!(total(&[empty, put]), Vacuous);
    // Another consumer may hold the remaining element.
    assert_eq!(
        check_with_model(&sequential_edn(&[put, empty]), "unordered-queue").verdict,
        Vacuous
    );
    assert_eq!(check_with_model(&sequential_edn(&[put, empty]), "queue").verdict, Invalid);
    // A dequeue that timed out may have taken the element.
    assert_eq!(total(&[put, (2, "dequeue", "nil", "info", "nil"), empty]), Vacuous);
}

#[test]
fn accounts_that_nobody_reads_must_not_be_overdrawn() {
    let transfer = |process, amount| (process, "transfer", amount, "ok", amount);
    let spent = [transfer(0, "[6 10]"), transfer(1, "[6 -9]"), transfer(2, "[6 -9]")];
    assert_eq!(check_with_model(&sequential_edn(&spent), "ledger").verdict, Invalid);
    assert_model_decides(&spent, &[("ledger", Invalid)]);
    assert_verdict(&spent[..2], Valid);
    let bank = [(0, "transfer", "{:from 0 :to 1 :amount 5}", "ok", "nil")];
    assert_verdict(&bank, Vacuous);
}

#[test]
fn a_record_that_is_upserted_twice_is_created_once() {
    let upsert = |process, request, id| (process, "upsert", request, "ok", id);
    let read = |seen| (0, "read", "nil", "ok", seen);
    let both = "[\"0x7\" \"0x9\"]";
    assert_verdict(
        &[upsert(0, "nil", "\"0x7\""), upsert(1, "nil", "\"0x9\""), read(both)],
        Invalid,
    );
    assert_verdict(
        &[upsert(0, "nil", "\"0x7\""), upsert(1, "nil", "\"0x7\""), read("[\"0x7\"]")],
        Valid,
    );
    assert_verdict(
        &[upsert(0, "\"a\"", "\"0x7\""), upsert(1, "\"b\"", "\"0x9\""), read(both)],
        Valid,
    );
}

#[test]
fn a_fault_during_which_nothing_succeeded_is_reported() {
    let line = |time: u64, process: &str, kind: &str, f: &str, value: &str| {
        format!("{{:time {time} :process {process} :type :{kind} :f :{f} :value {value}}}\n")
    };
    let fault = |during: &str| {
        [
            line(10, "0", "invoke", "write", "1"),
            line(20, "0", "ok", "write", "1"),
            line(30, ":nemesis", "info", "start-partition", ":majority"),
            line(40, "0", "invoke", "write", "2"),
            line(50, "0", during, "write", "2"),
            line(80, ":nemesis", "info", "stop-partition", "nil"),
            line(90, "0", "invoke", "read", "nil"),
            line(99, "0", "ok", "read", if during == "ok" { "2" } else { "1" }),
        ]
        .concat()
    };
    let notes = |during| {
        let result = check_text(&fault(during), None, None, None);
        assert_eq!(result.verdict, Valid, "{:#?}", result.findings);
        result.note_texts()
    };
    let mentions_fault =
        |notes: &[String]| notes.iter().any(|note| note.contains("`start-partition`"));
    assert!(mentions_fault(&notes("fail")), "{:?}", notes("fail"));
    assert!(!mentions_fault(&notes("ok")));
}
