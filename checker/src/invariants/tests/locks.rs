//! Tests the lock checker: known answers, leases, and agreement with the linearizability checker.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{check_with_model, object_verdict};
use crate::history::History;
use crate::history::testing::rounds;
use crate::model::ModelChoice::{Lock, Mutex};
use crate::verdict::Verdict;

/// Builds the history of one lock from rows `process f invoked returned`, with times in
/// milliseconds. As `returned`, `-` means an unknown outcome and `9!` a failure at 9 ms.
fn lock_history(rows: &str, lease_ms: Option<u64>) -> History {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for row in rows.lines().map(str::trim).filter(|row| !row.is_empty()) {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [process, f, invoked, returned] = columns[..] else { panic!("{row}") };
        let mut line = |ms: &str, kind: &str| {
            let ms: u64 = ms.parse().expect("a time in milliseconds");
            let ns = ms * 1_000_000;
            let text = format!(
                r#"{{"time":{ns},"type":"{kind}","process":{process},"f":"{f}","value":null}}"#
            );
            lines.push((ms, text));
        };
        line(invoked, "invoke");
        match returned {
            "-" => {}
            refused if refused.ends_with('!') => line(refused.trim_end_matches('!'), "fail"),
            returned => line(returned, "ok"),
        }
    }
    lines.sort_by_key(|(ms, _)| *ms);
    let lines: Vec<String> = lines.into_iter().map(|(_, text)| text).collect();
    let mut history = History::read(lines.join("\n").as_bytes()).expect("a history");
    if let Some(lease_ms) = lease_ms {
        let header =
            serde_json::json!({ "squall_history": 1, "workload": "lock", "lease_ms": lease_ms });
        history.header = Some(serde_json::from_value(header).expect("a header"));
    }
    history
}

#[track_caller]
fn assert_lock_verdict(rows: &str, expected: Verdict) {
    let result = check_with_model(&lock_history(rows, None), Lock);
    assert_eq!(result.verdict, expected, "{:?}", result.findings);
}

const HELD: &str = "
    1 acquire 0 1
    1 release 5 6
";

#[test]
fn two_clients_never_hold_a_lock_at_once() {
    assert_lock_verdict(&format!("{HELD} 2 acquire 5 7"), Verdict::Valid);
    assert_lock_verdict(&format!("{HELD} 2 acquire 2 5"), Verdict::Valid);
    assert_lock_verdict(&format!("{HELD} 2 acquire 2 4\n 2 release 6 7"), Verdict::Invalid);
    assert_lock_verdict(&format!("{HELD} 2 acquire 2 4"), Verdict::Invalid);
    // Process 2 never releases, so it may have crashed and lost the lock to process 1.
    assert_lock_verdict(&format!("{HELD} 2 acquire 1 4"), Verdict::Valid);
    for harmless in ["2 acquire 2 4!", "2 acquire 2 -", "2 release 2 4"] {
        assert_lock_verdict(&format!("{HELD} {harmless}"), Verdict::Valid);
    }
    // A release that was invoked may have taken effect, whatever its outcome.
    assert_lock_verdict("1 acquire 0 1\n 1 release 2 -\n 2 acquire 3 4", Verdict::Valid);
    assert_lock_verdict("1 acquire 0 1\n 2 acquire 3 4", Verdict::Valid);
    let both = format!("{HELD} 2 acquire 2 4\n 2 release 6 7");
    let result = check_with_model(&lock_history(&both, None), Lock);
    let finding = result.most_severe_finding().expect("it is broken");
    assert_eq!(finding.message, "the lock was held by two clients at once");
    assert_eq!(
        finding.evidence[0],
        "process 1 held the lock from 0.001 s until 0.005 s, but process 2 also acquired it in that interval, at 0.004 s"
    );
}

#[test]
fn a_lock_with_an_expired_lease_is_free() {
    let verdict_after = |lease_ms| {
        let rows = "1 acquire 0 1\n 1 release 50 51!\n 2 acquire 30 32\n 2 release 33 34";
        check_with_model(&lock_history(rows, Some(lease_ms)), Lock).verdict
    };
    assert_eq!(verdict_after(20), Verdict::Valid);
    assert_eq!(verdict_after(32), Verdict::Valid);
    assert_eq!(verdict_after(33), Verdict::Invalid);
}

/// Generates rows in which each of three clients alternately acquires and releases at random times.
fn random_rows(rng: &mut ChaCha8Rng) -> String {
    let mut rows = String::new();
    for process in 1..=3 {
        let mut now = rng.random_range(0..12);
        for _ in 0..rng.random_range(0..3) {
            for f in ["acquire", "release"] {
                let ended = now + rng.random_range(1..4);
                rows += &format!("{process} {f} {now} {ended}\n");
                now = ended + rng.random_range(1..6);
            }
        }
    }
    rows
}

#[test]
fn locks_without_a_lease_agree_with_linearizability() {
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    let mut count = [0; 2];
    for _ in 0..rounds(5_000) {
        let rows = random_rows(&mut rng);
        let history = lock_history(&rows, None);
        let expected = object_verdict(&history, Mutex);
        assert_eq!(object_verdict(&history, Lock), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(500)), "{count:?}");
}

#[test]
fn an_acquire_without_a_release_needs_a_moment_at_which_the_lock_may_be_free() {
    let mut rng = ChaCha8Rng::seed_from_u64(12);
    let mut n_decisive = 0;
    for _ in 0..rounds(5_000) {
        let others = random_rows(&mut rng);
        let began = rng.random_range(0..20);
        let ended = began + rng.random_range(1..4);
        let rows = format!("{others}4 acquire {began} {ended}\n");
        let numbers = Vec::from_iter(others.split_whitespace().filter_map(|it| it.parse().ok()));
        // Each hold has two rows of a process and two times.
        let is_held = |ms: i32| numbers.chunks(6).any(|it: &[i32]| it[2] < ms && ms < it[4]);
        let are_others_valid =
            object_verdict(&lock_history(&others, None), Mutex) != Verdict::Invalid;
        let is_valid = are_others_valid && !(began..=ended).all(is_held);
        let verdict = object_verdict(&lock_history(&rows, None), Lock);
        assert_eq!(verdict == Verdict::Valid, is_valid, "{rows}");
        n_decisive += usize::from(!is_valid && are_others_valid);
    }
    assert!(n_decisive > 0);
}
