//! Tests owner-aware, reentrant and fenced locks against every order of small histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{BruteForceOp, has_linearization, history_from_ops};
use super::{check_with_model, object_verdict};
use crate::history::testing::rounds;
use crate::model::ModelChoice::{self, FencedLock, OwnerLock, ReentrantFencedLock, ReentrantLock};
use crate::verdict::Verdict;

/// The lock's owner, its hold count, and the highest fencing token before and including this
/// tenure.
type OracleLockState = (Option<u64>, usize, i64, i64);

fn apply_lock_op(
    state: &OracleLockState,
    op: &BruteForceOp,
    model: ModelChoice,
) -> Option<OracleLockState> {
    let is_reentrant = matches!(model, ReentrantLock | ReentrantFencedLock);
    let fenced = matches!(model, FencedLock | ReentrantFencedLock);
    let &(owner, depth, before, highest) = state;
    let token = op.observed.parse::<i64>().ok().filter(|_| fenced);
    match (op.f, op.returned) {
        // After an unknown outcome, the client may continue as another process and release the
        // lock.
        (_, None) => (owner == Some(op.process)).then_some((None, 0, before, highest)),
        ("acquire", _) => {
            let before = if owner.is_none() { highest } else { before };
            let is_free = owner.is_none() || is_reentrant && owner == Some(op.process);
            let is_newer = token.is_none_or(|token| token > before);
            (is_free && is_newer).then(|| {
                (Some(op.process), depth + 1, before, highest.max(token.unwrap_or(highest)))
            })
        }
        _ if owner != Some(op.process) => None,
        _ if depth == 1 => Some((None, 0, before, highest)),
        _ => Some((owner, depth - 1, before, highest)),
    }
}

/// Generates about seven operations of three clients. With `has_unknown`, a client's last operation
/// may have an unknown outcome.
fn random_ops(rng: &mut ChaCha8Rng, has_unknown: bool) -> Vec<BruteForceOp> {
    let mut ops: Vec<BruteForceOp> = Vec::new();
    for process in 0..3 {
        let mut now = rng.random_range(0..14);
        let mut held = 0;
        for _ in 0..rng.random_range(0..5) {
            let ended = now + rng.random_range(0..4);
            let releases = held > 0 && rng.random_ratio(3, 5) || rng.random_ratio(1, 40);
            let f = if releases { "release" } else { "acquire" };
            held = if releases { held.max(1) - 1 } else { held + 1 };
            let is_unknown = has_unknown && rng.random_ratio(1, 6);
            let mut op = BruteForceOp::new(process, f, now, (!is_unknown).then_some(ended));
            if !releases && rng.random_ratio(4, 5) {
                // Fencing tokens mostly increase with time.
                op.observed = (ended / 2 + rng.random_range(0..2)).to_string();
            }
            ops.push(op);
            if is_unknown || ops.len() == 7 {
                break;
            }
            now = ended + 1 + rng.random_range(0..5);
        }
    }
    ops
}

#[test]
fn agree_with_every_order() {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    for model in [OwnerLock, ReentrantLock, FencedLock, ReentrantFencedLock] {
        let mut count = [0; 2];
        for round in 0..rounds(6_000) {
            let has_unknown = round % 3 == 0;
            let ops = random_ops(&mut rng, has_unknown);
            let holds = has_linearization(&ops, &(None, 0, i64::MIN, i64::MIN), &|state, op| {
                apply_lock_op(state, op, model)
            });
            let actual = object_verdict(&history_from_ops(&ops), model);
            if actual == Verdict::Unknown {
                assert!(has_unknown && !holds, "{model:?} {ops:#?}");
                continue;
            }
            let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
            assert_eq!(actual, expected, "{model:?} {ops:#?}");
            count[usize::from(holds)] += 1;
        }
        assert!(count.iter().all(|&count| count > rounds(450)), "{model:?} {count:?}");
    }
}

#[test]
fn a_fencing_token_may_be_a_field_of_a_map() {
    let took = |process, at, seen: &str| BruteForceOp {
        observed: seen.to_owned(),
        ..BruteForceOp::new(process, "acquire", at, Some(at + 1))
    };
    let freed = |process, at| BruteForceOp::new(process, "release", at, Some(at + 1));
    for field in ["fence", ":token"] {
        let number = |number: u32| format!(r#"{{"{field}":{number},"client":"n1"}}"#);
        let rows = |second| [took(0, 1, &number(8)), freed(0, 3), took(1, 5, &number(second))];
        assert_eq!(
            check_with_model(&history_from_ops(&rows(7)), FencedLock).verdict,
            Verdict::Invalid
        );
        assert_eq!(
            check_with_model(&history_from_ops(&rows(9)), FencedLock).verdict,
            Verdict::Valid
        );
        assert_eq!(
            check_with_model(&history_from_ops(&rows(7)), OwnerLock).verdict,
            Verdict::Valid
        );
    }
}

#[test]
fn a_client_may_release_its_lock_under_a_new_process_number() {
    let ops = [
        BruteForceOp::new(0, "acquire", 1, Some(2)),
        BruteForceOp::new(0, "release", 3, None),
        BruteForceOp::new(7, "release", 5, Some(6)),
    ];
    assert_eq!(object_verdict(&history_from_ops(&ops), OwnerLock), Verdict::Unknown);
    assert_eq!(
        object_verdict(&history_from_ops(&[ops[0].clone(), ops[2].clone()]), OwnerLock),
        Verdict::Invalid
    );
}
