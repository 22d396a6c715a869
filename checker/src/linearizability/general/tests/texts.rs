//! Tests string registers with writes, appends and reads against brute force. The alphabets are
//! small, so that strings collide.

use crate::history::testing::rounds;
use std::collections::{BTreeMap, HashSet};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::history::History;
use crate::history::operation::Outcome;
use crate::history::testing::{Written, of_written};
use crate::linearizability::general::{ModelChoice, verify};
use crate::linearizability::{ObjectProof, Options, Proved, check_objects, replay};
use crate::verdict::Verdict;

/// An operation on a string register; `None` is null.
#[derive(Debug, Clone, PartialEq)]
enum Act {
    Read(Option<String>),
    Write(Option<String>),
    Append(String),
    Cas(Option<String>, Option<String>),
}

#[derive(Debug, Clone)]
struct Done {
    act: Act,
    invoked_ns: u64,
    returned_ns: u64,
    unknown: bool,
}

impl Act {
    fn after(&self, held: &Option<String>, unknown: bool) -> Option<Option<String>> {
        match self {
            Act::Read(seen) => (unknown || seen == held).then(|| held.clone()),
            Act::Write(new) => Some(new.clone()),
            Act::Append(text) => Some(Some(held.clone().unwrap_or_default() + text)),
            Act::Cas(expected, new) => (expected == held).then(|| new.clone()),
        }
    }
}

fn is_linearizable(operations: &[Done]) -> bool {
    let mut tried = HashSet::new();
    let mut open = vec![(0_u32, None)];
    while let Some((done, held)) = open.pop() {
        let left: Vec<usize> =
            (0..operations.len()).filter(|place| done >> place & 1 == 0).collect();
        if left.iter().all(|&place| operations[place].unknown) {
            return true;
        }
        if !tried.insert((done, held.clone())) {
            continue;
        }
        for &place in &left {
            let Done { act, invoked_ns, unknown, .. } = &operations[place];
            let waits = |other: &&usize| {
                !operations[**other].unknown && operations[**other].returned_ns < *invoked_ns
            };
            if !left.iter().any(|other| waits(&other))
                && let Some(after) = act.after(&held, *unknown)
            {
                open.push((done | 1 << place, after));
            }
        }
    }
    false
}

fn history_of(operations: &[Done]) -> History {
    let json =
        |text: &Option<String>| text.as_ref().map_or("null".to_owned(), |text| format!("{text:?}"));
    let written = |operation: &Done| {
        let (f, argument, seen) = match &operation.act {
            Act::Read(seen) => ("read", "null".to_owned(), json(seen)),
            Act::Write(new) => ("write", json(new), json(new)),
            Act::Append(text) => ("append", format!("{text:?}"), format!("{text:?}")),
            Act::Cas(expected, new) => {
                let pair = format!("[{},{}]", json(expected), json(new));
                ("cas", pair.clone(), pair)
            }
        };
        Written {
            f,
            key: Some("k"),
            argument,
            seen: (!operation.unknown).then_some(seen),
            invoked_ns: operation.invoked_ns,
            returned_ns: operation.returned_ns,
            outcome: if operation.unknown { Outcome::Unknown } else { Outcome::Ok },
        }
    };
    of_written(&operations.iter().map(written).collect::<Vec<_>>())
}

/// Generates operations that take effect atomically within their intervals, and perturbs half of
/// the histories. With `distinct`, all strings are unique, so a read decomposes in only one way.
fn random(chance: &mut ChaCha8Rng, distinct: bool) -> Vec<Done> {
    let count = chance.random_range(2..=8_u64);
    let duration_ns = chance.random_range(0..=6);
    let (one_unknown_in, cas) =
        (chance.random_range(3..=9), !distinct && chance.random_ratio(1, 3));
    let mut moments: Vec<(u64, Done)> = (0..count)
        .map(|_| {
            let invoked_ns = chance.random_range(0..=2 * count);
            let returned_ns = invoked_ns + chance.random_range(0..=duration_ns);
            let unknown = chance.random_ratio(1, one_unknown_in);
            let last_ns = if unknown { 3 * count } else { returned_ns };
            let moment = chance.random_range(invoked_ns..=last_ns.max(invoked_ns));
            let done = Done { act: Act::Read(None), invoked_ns, returned_ns, unknown };
            (moment, done)
        })
        .collect();
    moments.sort_by_key(|(moment, _)| *moment);
    let mut held = None;
    for (number, (_, operation)) in moments.iter_mut().enumerate() {
        let mut text = || match distinct {
            true => format!("{number}."),
            false => (*["", "a", "b", "ab", "aa", "p."].choose(chance).unwrap()).to_owned(),
        };
        let (one, other) = (text(), text());
        operation.act = match chance.random_range(0..8) {
            0 if cas => Act::Cas(held.clone(), Some(one)),
            0..=3 => Act::Read(held.clone()),
            4 if !distinct && one.is_empty() => Act::Write(None),
            4 => Act::Write(Some(one)),
            5 if chance.random_ratio(1, 2) => Act::Write(Some(other)),
            _ => Act::Append(one),
        };
        if !operation.unknown || chance.random_ratio(1, 2) {
            held = operation.act.after(&held, operation.unknown).unwrap_or(held);
        }
    }
    let mut operations: Vec<Done> = moments.into_iter().map(|(_, done)| done).collect();
    if chance.random_ratio(1, 2) {
        disturb(chance, &mut operations);
    }
    operations.sort_by_key(|operation| operation.invoked_ns);
    operations
}

fn disturb(chance: &mut ChaCha8Rng, operations: &mut [Done]) {
    let (one, other) =
        (chance.random_range(0..operations.len()), chance.random_range(0..operations.len()));
    let seen = match &operations[other].act {
        Act::Read(text) | Act::Write(text) | Act::Cas(_, text) => text.clone(),
        Act::Append(text) => Some(text.clone()),
    };
    if let Act::Read(text) = &mut operations[one].act {
        *text = match (text.clone(), seen) {
            (Some(before), Some(more)) if chance.random_ratio(1, 2) => Some(before + &more),
            (_, seen) => seen,
        };
    } else {
        operations[one].invoked_ns = operations[other].invoked_ns;
        operations[one].returned_ns = operations[other].returned_ns;
    }
}

#[test]
fn texts_agree_with_all_orders_and_their_proofs_replay() {
    let mut chance = ChaCha8Rng::seed_from_u64(41);
    let mut answers: BTreeMap<(&str, Verdict, bool), usize> = BTreeMap::new();
    for number in 0..rounds(40_000) {
        let distinct = number % 2 == 0;
        let operations = random(&mut chance, distinct);
        let history = history_of(&operations);
        let options = Options::default();
        let objects = check_objects(&history, ModelChoice::Kv, &options);
        let expected = is_linearizable(&operations);
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(
            objects[0].verdict(),
            verdict,
            "history {number}: {operations:#?}\n{objects:#?}"
        );
        let proofs = ObjectProof::of_all(&history, ModelChoice::Kv, &objects, &options);
        let proved = replay(&history, ModelChoice::Kv, &proofs);
        let expected = if expected { Proved::Valid } else { Proved::Invalid(1) };
        assert_eq!(proved, Ok(expected), "history {number}: {operations:#?}\n{proofs:#?}");
        *answers.entry((objects[0].algorithm(), verdict, distinct)).or_default() += 1;
    }
    for (distinct, at_least) in [(true, 1_500), (false, 800)] {
        for verdict in [Verdict::Valid, Verdict::Invalid] {
            let found = answers.get(&("texts", verdict, distinct)).copied().unwrap_or_default();
            assert!(found > rounds(at_least), "{answers:?}");
        }
    }
}

#[test]
fn no_few_operations_of_a_linearizable_key_refute_it() {
    let mut chance = ChaCha8Rng::seed_from_u64(42);
    let mut tried = 0;
    for number in 0..rounds(20_000) {
        let operations = random(&mut chance, number % 4 == 0);
        if !is_linearizable(&operations) {
            continue;
        }
        let history = history_of(&operations);
        let places: Vec<u32> = (0..operations.len() as u32).collect();
        // Passing all operations covers everything that any subset could show.
        let all: Vec<usize> = (0..operations.len()).collect();
        assert!(
            !verify::texts::refutes(&history, &places, &all),
            "history {number}: {operations:#?}"
        );
        tried += 1;
    }
    assert!(tried > rounds(5_000), "{tried}");
}

#[track_caller]
fn check(rows: &[(&str, &str, u64, u64)], algorithm: &str, verdict: Verdict) {
    let written = |&(f, text, invoked_ns, returned_ns): &(&'static str, &str, u64, u64)| Written {
        f,
        key: Some("k"),
        argument: if f == "read" { "null".to_owned() } else { format!("{text:?}") },
        seen: Some(format!("{text:?}")).filter(|_| returned_ns > 0),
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
    let history = of_written(&rows.iter().map(written).collect::<Vec<_>>());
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
    check(&lost, "texts", Verdict::Invalid);
    // Another write restored the value, or may have.
    for again in [("write", "p.", 3, 6), ("write", "p.", 1, 0)] {
        check(&[&lost[..], &[again]].concat(), "texts", Verdict::Valid);
    }
    // A second write does not help if it starts after the read or completes before the append.
    check(&[&lost[..], &[("write", "p.", 7, 8)]].concat(), "texts", Verdict::Invalid);
    check(&[&lost[..], &[("write", "p.", 1, 2)]].concat(), "search", Verdict::Invalid);
    // A later write has the same prefix.
    let alike = [
        ("write", "p.", 1, 2),
        ("append", "q.", 3, 4),
        ("write", "p.x", 5, 6),
        ("read", "p.x", 7, 8),
    ];
    check(&alike, "texts", Verdict::Valid);
    // The read contains the appended text, which other appends can also form.
    let pieces = [
        ("write", "p", 1, 2),
        ("append", "ab", 3, 4),
        ("append", "a", 5, 6),
        ("append", "b", 7, 8),
    ];
    check(&[&pieces[..], &[("read", "pabab", 9, 10)]].concat(), "search", Verdict::Valid);
    check(&[&pieces[..], &[("read", "pab", 9, 10)]].concat(), "search", Verdict::Invalid);
    // Operations that touch in time may take effect in either order.
    check(
        &[("write", "p.", 1, 2), ("append", "q.", 2, 4), ("read", "p.", 4, 6)],
        "texts",
        Verdict::Valid,
    );
}

#[test]
fn what_was_appended_once_is_read_once_and_by_nobody_before() {
    check(&[("append", "a.", 1, 2), ("read", "a.a.", 3, 4)], "texts", Verdict::Invalid);
    check(
        &[("append", "a.", 1, 2), ("append", "a.", 1, 0), ("read", "a.a.", 3, 4)],
        "texts",
        Verdict::Valid,
    );
    check(&[("read", "a.", 1, 2), ("append", "a.", 3, 4)], "texts", Verdict::Invalid);
    check(
        &[
            ("append", "a.", 1, 9),
            ("append", "b.", 1, 9),
            ("read", "a.", 2, 3),
            ("read", "b.", 2, 3),
        ],
        "texts",
        Verdict::Invalid,
    );
    check(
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
    let mut held = String::new();
    for number in 0..100_000_u64 {
        let (act, time_ns) = if number % 1_000 == 999 {
            (Act::Read(Some(held.clone())), 10 * number)
        } else {
            let text = format!("{number} ");
            held += &text;
            (Act::Append(text), 10 * number)
        };
        operations.push(Done {
            act,
            invoked_ns: time_ns,
            // Five operations overlap at a time, and they complete in invocation order.
            returned_ns: time_ns + 45,
            unknown: false,
        });
    }
    let verdict = |operations: &[Done]| {
        let objects = check_objects(&history_of(operations), ModelChoice::Kv, &Options::default());
        (objects[0].algorithm(), objects[0].verdict())
    };
    assert_eq!(verdict(&operations), ("texts", Verdict::Valid));
    let Act::Read(Some(last)) = &mut operations[99_999].act else { unreachable!() };
    *last = last.replace(" 50000 ", " ");
    assert_eq!(verdict(&operations), ("texts", Verdict::Invalid));
}
