//! Tests owner-aware, reentrant and fenced locks against every order of small histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute::{Op, has_order, history};
use super::{judged, verdict};
use crate::history::testing::rounds;
use crate::model::ModelChoice::{self, FencedLock, OwnerLock, ReentrantFencedLock, ReentrantLock};
use crate::verdict::Verdict;

/// The lock's owner, its hold count, and the highest fencing token before and including this
/// tenure.
type State = (Option<u64>, usize, i64, i64);

fn step(state: &State, op: &Op, model: ModelChoice) -> Option<State> {
    let again = matches!(model, ReentrantLock | ReentrantFencedLock);
    let fenced = matches!(model, FencedLock | ReentrantFencedLock);
    let &(owner, depth, before, highest) = state;
    let number = op.seen.parse::<i64>().ok().filter(|_| fenced);
    match (op.f, op.ended) {
        // After an unknown outcome, the client may continue as another process and release the
        // lock.
        (_, None) => (owner == Some(op.process)).then_some((None, 0, before, highest)),
        ("acquire", _) => {
            let before = if owner.is_none() { highest } else { before };
            let is_free = owner.is_none() || again && owner == Some(op.process);
            let is_newer = number.is_none_or(|number| number > before);
            (is_free && is_newer).then(|| {
                (Some(op.process), depth + 1, before, highest.max(number.unwrap_or(highest)))
            })
        }
        _ if owner != Some(op.process) => None,
        _ if depth == 1 => Some((None, 0, before, highest)),
        _ => Some((owner, depth - 1, before, highest)),
    }
}

/// Generates about seven operations of three clients. With `has_unknown`, a client's last operation
/// may have an unknown outcome.
fn drawn(chance: &mut ChaCha8Rng, has_unknown: bool) -> Vec<Op> {
    let mut ops: Vec<Op> = Vec::new();
    for process in 0..3 {
        let mut now = chance.random_range(0..14);
        let mut held = 0;
        for _ in 0..chance.random_range(0..5) {
            let ended = now + chance.random_range(0..4);
            let releases = held > 0 && chance.random_ratio(3, 5) || chance.random_ratio(1, 40);
            let f = if releases { "release" } else { "acquire" };
            held = if releases { held.max(1) - 1 } else { held + 1 };
            let is_unknown = has_unknown && chance.random_ratio(1, 6);
            let mut op = Op::new(process, f, now, (!is_unknown).then_some(ended));
            if !releases && chance.random_ratio(4, 5) {
                // Fencing tokens mostly increase with time.
                op.seen = (ended / 2 + chance.random_range(0..2)).to_string();
            }
            ops.push(op);
            if is_unknown || ops.len() == 7 {
                break;
            }
            now = ended + 1 + chance.random_range(0..5);
        }
    }
    ops
}

#[test]
fn agree_with_every_order() {
    let mut chance = ChaCha8Rng::seed_from_u64(31);
    for model in [OwnerLock, ReentrantLock, FencedLock, ReentrantFencedLock] {
        let mut count = [0; 2];
        for round in 0..rounds(6_000) {
            let has_unknown = round % 3 == 0;
            let ops = drawn(&mut chance, has_unknown);
            let holds = has_order(&ops, &(None, 0, i64::MIN, i64::MIN), &|state, op| {
                step(state, op, model)
            });
            let said = verdict(&history(&ops), model);
            if said == Verdict::Unknown {
                assert!(has_unknown && !holds, "{model:?} {ops:#?}");
                continue;
            }
            let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
            assert_eq!(said, expected, "{model:?} {ops:#?}");
            count[usize::from(holds)] += 1;
        }
        assert!(count.iter().all(|&count| count > rounds(450)), "{model:?} {count:?}");
    }
}

#[test]
fn a_number_may_stand_in_a_map() {
    let took = |process, at, seen: &str| Op {
        seen: seen.to_owned(),
        ..Op::new(process, "acquire", at, Some(at + 1))
    };
    let freed = |process, at| Op::new(process, "release", at, Some(at + 1));
    for field in ["fence", ":token"] {
        let number = |number: u32| format!(r#"{{"{field}":{number},"client":"n1"}}"#);
        let rows = |second| [took(0, 1, &number(8)), freed(0, 3), took(1, 5, &number(second))];
        assert_eq!(judged(&history(&rows(7)), FencedLock).verdict, Verdict::Invalid);
        assert_eq!(judged(&history(&rows(9)), FencedLock).verdict, Verdict::Valid);
        assert_eq!(judged(&history(&rows(7)), OwnerLock).verdict, Verdict::Valid);
    }
}

#[test]
fn a_client_that_went_on_under_a_new_number_may_release_its_lock() {
    let ops = [
        Op::new(0, "acquire", 1, Some(2)),
        Op::new(0, "release", 3, None),
        Op::new(7, "release", 5, Some(6)),
    ];
    assert_eq!(verdict(&history(&ops), OwnerLock), Verdict::Unknown);
    assert_eq!(verdict(&history(&[ops[0].clone(), ops[2].clone()]), OwnerLock), Verdict::Invalid);
}
