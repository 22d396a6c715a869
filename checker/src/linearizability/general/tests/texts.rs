//! Tests string registers with writes, appends and reads against brute force. The alphabets are
//! small, so that strings collide.

use crate::history::testing::rounds;
use std::collections::{BTreeMap, HashSet};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::history::History;
use crate::history::operation::Outcome;
use crate::history::testing::{OperationSpec, history_from_specs};
use crate::linearizability::general::{ModelChoice, verify};
use crate::linearizability::{ObjectProof, Options, ProofConclusion, check_objects, verify_proof};
use crate::verdict::Verdict;

/// An operation on a string register; `None` is null.
#[derive(Debug, Clone, PartialEq)]
enum TextAction {
    Read(Option<String>),
    Write(Option<String>),
    Append(String),
    Cas(Option<String>, Option<String>),
}

#[derive(Debug, Clone)]
struct TimedTextAction {
    action: TextAction,
    invoked_ns: u64,
    returned_ns: u64,
    is_unknown: bool,
}

impl TextAction {
    fn apply(&self, current: &Option<String>, is_unknown: bool) -> Option<Option<String>> {
        match self {
            TextAction::Read(seen) => (is_unknown || seen == current).then(|| current.clone()),
            TextAction::Write(new) => Some(new.clone()),
            TextAction::Append(text) => Some(Some(current.clone().unwrap_or_default() + text)),
            TextAction::Cas(expected, new) => (expected == current).then(|| new.clone()),
        }
    }
}

fn is_linearizable(operations: &[TimedTextAction]) -> bool {
    let mut tried = HashSet::new();
    let mut stack = vec![(0_u32, None)];
    while let Some((done, current)) = stack.pop() {
        let remaining: Vec<usize> =
            (0..operations.len()).filter(|index| done >> index & 1 == 0).collect();
        if remaining.iter().all(|&index| operations[index].is_unknown) {
            return true;
        }
        if !tried.insert((done, current.clone())) {
            continue;
        }
        for &index in &remaining {
            let TimedTextAction { action: act, invoked_ns, is_unknown: unknown, .. } =
                &operations[index];
            let waits = |other: &&usize| {
                !operations[**other].is_unknown && operations[**other].returned_ns < *invoked_ns
            };
            if !remaining.iter().any(|other| waits(&other))
                && let Some(after) = act.apply(&current, *unknown)
            {
                stack.push((done | 1 << index, after));
            }
        }
    }
    false
}

fn history_from_ops(operations: &[TimedTextAction]) -> History {
    let json =
        |text: &Option<String>| text.as_ref().map_or("null".to_owned(), |text| format!("{text:?}"));
    let to_spec = |operation: &TimedTextAction| {
        let (f, argument, seen) = match &operation.action {
            TextAction::Read(seen) => ("read", "null".to_owned(), json(seen)),
            TextAction::Write(new) => ("write", json(new), json(new)),
            TextAction::Append(text) => ("append", format!("{text:?}"), format!("{text:?}")),
            TextAction::Cas(expected, new) => {
                let pair = format!("[{},{}]", json(expected), json(new));
                ("cas", pair.clone(), pair)
            }
        };
        OperationSpec {
            f,
            key: Some("k"),
            argument,
            observed: (!operation.is_unknown).then_some(seen),
            invoked_ns: operation.invoked_ns,
            returned_ns: operation.returned_ns,
            outcome: if operation.is_unknown { Outcome::Unknown } else { Outcome::Ok },
        }
    };
    history_from_specs(&operations.iter().map(to_spec).collect::<Vec<_>>())
}

/// Generates operations that take effect atomically within their intervals, and perturbs half of
/// the histories. With `distinct`, all strings are unique, so a read decomposes in only one way.
fn random_operations(rng: &mut ChaCha8Rng, distinct: bool) -> Vec<TimedTextAction> {
    let count = rng.random_range(2..=8_u64);
    let duration_ns = rng.random_range(0..=6);
    let (one_unknown_in, cas) = (rng.random_range(3..=9), !distinct && rng.random_ratio(1, 3));
    let mut moments: Vec<(u64, TimedTextAction)> = (0..count)
        .map(|_| {
            let invoked_ns = rng.random_range(0..=2 * count);
            let returned_ns = invoked_ns + rng.random_range(0..=duration_ns);
            let unknown = rng.random_ratio(1, one_unknown_in);
            let last_ns = if unknown { 3 * count } else { returned_ns };
            let moment = rng.random_range(invoked_ns..=last_ns.max(invoked_ns));
            let done = TimedTextAction {
                action: TextAction::Read(None),
                invoked_ns,
                returned_ns,
                is_unknown: unknown,
            };
            (moment, done)
        })
        .collect();
    moments.sort_by_key(|(moment, _)| *moment);
    let mut current = None;
    for (number, (_, operation)) in moments.iter_mut().enumerate() {
        let mut text = || match distinct {
            true => format!("{number}."),
            false => (*["", "a", "b", "ab", "aa", "p."].choose(rng).unwrap()).to_owned(),
        };
        let (one, other) = (text(), text());
        operation.action = match rng.random_range(0..8) {
            0 if cas => TextAction::Cas(current.clone(), Some(one)),
            0..=3 => TextAction::Read(current.clone()),
            4 if !distinct && one.is_empty() => TextAction::Write(None),
            4 => TextAction::Write(Some(one)),
            5 if rng.random_ratio(1, 2) => TextAction::Write(Some(other)),
            _ => TextAction::Append(one),
        };
        if !operation.is_unknown || rng.random_ratio(1, 2) {
            current = operation.action.apply(&current, operation.is_unknown).unwrap_or(current);
        }
    }
    let mut operations: Vec<TimedTextAction> = moments.into_iter().map(|(_, done)| done).collect();
    if rng.random_ratio(1, 2) {
        perturb(rng, &mut operations);
    }
    operations.sort_by_key(|operation| operation.invoked_ns);
    operations
}

fn perturb(rng: &mut ChaCha8Rng, operations: &mut [TimedTextAction]) {
    let (one, other) =
        (rng.random_range(0..operations.len()), rng.random_range(0..operations.len()));
    let seen = match &operations[other].action {
        TextAction::Read(text) | TextAction::Write(text) | TextAction::Cas(_, text) => text.clone(),
        TextAction::Append(text) => Some(text.clone()),
    };
    if let TextAction::Read(text) = &mut operations[one].action {
        *text = match (text.clone(), seen) {
            (Some(before), Some(more)) if rng.random_ratio(1, 2) => Some(before + &more),
            (_, seen) => seen,
        };
    } else {
        operations[one].invoked_ns = operations[other].invoked_ns;
        operations[one].returned_ns = operations[other].returned_ns;
    }
}

#[test]
fn texts_agree_with_all_orders_and_their_proofs_replay() {
    let mut rng = ChaCha8Rng::seed_from_u64(41);
    let mut counts: BTreeMap<(&str, Verdict, bool), usize> = BTreeMap::new();
    for number in 0..rounds(40_000) {
        let distinct = number % 2 == 0;
        let operations = random_operations(&mut rng, distinct);
        let history = history_from_ops(&operations);
        let options = Options::default();
        let objects = check_objects(&history, ModelChoice::Kv, &options);
        let expected = is_linearizable(&operations);
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(
            objects[0].verdict(),
            verdict,
            "history {number}: {operations:#?}\n{objects:#?}"
        );
        let proofs = ObjectProof::from_results(&history, ModelChoice::Kv, &objects, &options);
        let proved = verify_proof(&history, ModelChoice::Kv, &proofs);
        let expected = if expected { ProofConclusion::Valid } else { ProofConclusion::Invalid(1) };
        assert_eq!(proved, Ok(expected), "history {number}: {operations:#?}\n{proofs:#?}");
        *counts.entry((objects[0].algorithm(), verdict, distinct)).or_default() += 1;
    }
    for (distinct, at_least) in [(true, 1_500), (false, 800)] {
        for verdict in [Verdict::Valid, Verdict::Invalid] {
            let found = counts.get(&("texts", verdict, distinct)).copied().unwrap_or_default();
            assert!(found > rounds(at_least), "{counts:?}");
        }
    }
}

#[test]
fn no_subset_of_the_operations_of_a_linearizable_key_refutes_it() {
    let mut rng = ChaCha8Rng::seed_from_u64(42);
    let mut tried = 0;
    for number in 0..rounds(20_000) {
        let operations = random_operations(&mut rng, number % 4 == 0);
        if !is_linearizable(&operations) {
            continue;
        }
        let history = history_from_ops(&operations);
        let indices: Vec<u32> = (0..operations.len() as u32).collect();
        // Passing all operations covers everything that any subset could show.
        let all: Vec<usize> = (0..operations.len()).collect();
        assert!(
            !verify::texts::proves_not_linearizable(&history, &indices, &all),
            "history {number}: {operations:#?}"
        );
        tried += 1;
    }
    assert!(tried > rounds(5_000), "{tried}");
}

#[track_caller]
fn assert_decided_by(rows: &[(&str, &str, u64, u64)], algorithm: &str, verdict: Verdict) {
    let to_spec =
        |&(f, text, invoked_ns, returned_ns): &(&'static str, &str, u64, u64)| OperationSpec {
            f,
            key: Some("k"),
            argument: if f == "read" { "null".to_owned() } else { format!("{text:?}") },
            observed: (returned_ns > 0).then(|| format!("{text:?}")),
            invoked_ns,
            returned_ns: returned_ns.max(invoked_ns),
            outcome: if returned_ns > 0 { Outcome::Ok } else { Outcome::Unknown },
        };
    let rows: Vec<(&'static str, &str, u64, u64)> = rows
        .iter()
        .map(|&(f, text, invoked_ns, returned_ns)| {
            let f = ["read", "write", "append"].into_iter().find(|known| *known == f).unwrap();
            (f, text, invoked_ns, returned_ns)
        })
        .collect();
    let history = history_from_specs(&rows.iter().map(to_spec).collect::<Vec<_>>());
    let objects = check_objects(&history, ModelChoice::Kv, &Options::default());
    assert_eq!(
        (objects[0].algorithm(), objects[0].verdict()),
        (algorithm, verdict),
        "{objects:#?}"
    );
}

#[test]
fn an_append_is_lost_only_if_nothing_else_explains_the_read() {
    let lost = [("write", "p.", 1, 2), ("append", "q.", 3, 4), ("read", "p.", 5, 6)];
    assert_decided_by(&lost, "texts", Verdict::Invalid);
    // Another write restored the value, or may have.
    for again in [("write", "p.", 3, 6), ("write", "p.", 1, 0)] {
        assert_decided_by(&[&lost[..], &[again]].concat(), "texts", Verdict::Valid);
    }
    // A second write does not help if it starts after the read or completes before the append.
    assert_decided_by(&[&lost[..], &[("write", "p.", 7, 8)]].concat(), "texts", Verdict::Invalid);
    assert_decided_by(&[&lost[..], &[("write", "p.", 1, 2)]].concat(), "search", Verdict::Invalid);
    // A later write has the same prefix.
    let alike = [
        ("write", "p.", 1, 2),
        ("append", "q.", 3, 4),
        ("write", "p.x", 5, 6),
        ("read", "p.x", 7, 8),
    ];
    assert_decided_by(&alike, "texts", Verdict::Valid);
    // The read contains the appended text, which other appends can also form.
    let pieces = [
        ("write", "p", 1, 2),
        ("append", "ab", 3, 4),
        ("append", "a", 5, 6),
        ("append", "b", 7, 8),
    ];
    assert_decided_by(
        &[&pieces[..], &[("read", "pabab", 9, 10)]].concat(),
        "search",
        Verdict::Valid,
    );
    assert_decided_by(
        &[&pieces[..], &[("read", "pab", 9, 10)]].concat(),
        "search",
        Verdict::Invalid,
    );
    // Operations that touch in time may take effect in either order.
    assert_decided_by(
        &[("write", "p.", 1, 2), ("append", "q.", 2, 4), ("read", "p.", 4, 6)],
        "texts",
        Verdict::Valid,
    );
}

#[test]
fn text_appended_once_is_read_once_and_not_before_its_append() {
    assert_decided_by(&[("append", "a.", 1, 2), ("read", "a.a.", 3, 4)], "texts", Verdict::Invalid);
    assert_decided_by(
        &[("append", "a.", 1, 2), ("append", "a.", 1, 0), ("read", "a.a.", 3, 4)],
        "texts",
        Verdict::Valid,
    );
    assert_decided_by(&[("read", "a.", 1, 2), ("append", "a.", 3, 4)], "texts", Verdict::Invalid);
    assert_decided_by(
        &[
            ("append", "a.", 1, 9),
            ("append", "b.", 1, 9),
            ("read", "a.", 2, 3),
            ("read", "b.", 2, 3),
        ],
        "texts",
        Verdict::Invalid,
    );
    assert_decided_by(
        &[
            ("append", "a.", 1, 9),
            ("append", "b.", 1, 9),
            ("read", "a.b.", 2, 3),
            ("read", "a.", 4, 5),
        ],
        "texts",
        Verdict::Invalid,
    );
}

/// 100,000 appends to one key, with occasional full reads, are far too many for a search.
#[test]
#[ignore = "a very large input"]
fn many_appends_take_one_pass() {
    let mut operations = Vec::new();
    let mut current = String::new();
    for number in 0..100_000_u64 {
        let (act, time_ns) = if number % 1_000 == 999 {
            (TextAction::Read(Some(current.clone())), 10 * number)
        } else {
            let text = format!("{number} ");
            current += &text;
            (TextAction::Append(text), 10 * number)
        };
        operations.push(TimedTextAction {
            action: act,
            invoked_ns: time_ns,
            // Five operations overlap at a time, and they complete in invocation order.
            returned_ns: time_ns + 45,
            is_unknown: false,
        });
    }
    let verdict = |operations: &[TimedTextAction]| {
        let objects =
            check_objects(&history_from_ops(operations), ModelChoice::Kv, &Options::default());
        (objects[0].algorithm(), objects[0].verdict())
    };
    assert_eq!(verdict(&operations), ("texts", Verdict::Valid));
    let TextAction::Read(Some(last)) = &mut operations[99_999].action else { unreachable!() };
    *last = last.replace(" 50000 ", " ");
    assert_eq!(verdict(&operations), ("texts", Verdict::Invalid));
}
