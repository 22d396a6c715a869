//! Tests the lock checker: known answers, leases, and agreement with the linearizability checker.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{judged, verdict};
use crate::history::History;
use crate::history::testing::rounds;
use crate::model::ModelChoice::{Lock, Mutex};
use crate::verdict::Verdict;

/// Builds the history of one lock from rows `process f invoked returned`, with times in
/// milliseconds. As `returned`, `-` means an unknown outcome and `9!` a failure at 9 ms.
fn history(rows: &str, lease_ms: Option<u64>) -> History {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for row in rows.lines().map(str::trim).filter(|row| !row.is_empty()) {
        let words: Vec<&str> = row.split_whitespace().collect();
        let [process, f, invoked, returned] = words[..] else { panic!("{row}") };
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
fn check(rows: &str, expected: Verdict) {
    let judgement = judged(&history(rows, None), Lock);
    assert_eq!(judgement.verdict, expected, "{:?}", judgement.findings);
}

const HELD: &str = "
    1 acquire 0 1
    1 release 5 6
";

#[test]
fn two_clients_never_hold_a_lock_at_once() {
    check(&format!("{HELD} 2 acquire 5 7"), Verdict::Valid);
    check(&format!("{HELD} 2 acquire 2 5"), Verdict::Valid);
    check(&format!("{HELD} 2 acquire 2 4\n 2 release 6 7"), Verdict::Invalid);
    // Process 2 never releases, so it may have crashed and lost the lock to process 1.
    check(&format!("{HELD} 2 acquire 2 4"), Verdict::Valid);
    for harmless in ["2 acquire 2 4!", "2 acquire 2 -", "2 release 2 4"] {
        check(&format!("{HELD} {harmless}"), Verdict::Valid);
    }
    // A release that was invoked may have taken effect, whatever its outcome.
    check("1 acquire 0 1\n 1 release 2 -\n 2 acquire 3 4", Verdict::Valid);
    check("1 acquire 0 1\n 2 acquire 3 4", Verdict::Valid);
    let both = format!("{HELD} 2 acquire 2 4\n 2 release 6 7");
    let judgement = judged(&history(&both, None), Lock);
    let finding = judgement.decisive().expect("it is broken");
    assert_eq!(finding.message, "the lock was held by two clients at once");
    assert_eq!(
        finding.evidence[0],
        "process 1 held the lock from 0.001 s until 0.005 s, but process 2 also acquired it in that interval, at 0.004 s"
    );
}

#[test]
fn a_lock_that_ran_out_is_free() {
    let verdict_after = |lease_ms| {
        let rows = "1 acquire 0 1\n 1 release 50 51!\n 2 acquire 30 32\n 2 release 33 34";
        judged(&history(rows, Some(lease_ms)), Lock).verdict
    };
    assert_eq!(verdict_after(20), Verdict::Valid);
    assert_eq!(verdict_after(32), Verdict::Valid);
    assert_eq!(verdict_after(33), Verdict::Invalid);
}

/// Generates rows in which each of three clients alternately acquires and releases at random times.
fn drawn(chance: &mut ChaCha8Rng) -> String {
    let mut rows = String::new();
    for process in 1..=3 {
        let mut now = chance.random_range(0..12);
        for _ in 0..chance.random_range(0..3) {
            for f in ["acquire", "release"] {
                let ended = now + chance.random_range(1..4);
                rows += &format!("{process} {f} {now} {ended}\n");
                now = ended + chance.random_range(1..6);
            }
        }
    }
    rows
}

#[test]
fn locks_that_never_run_out_are_judged_as_linearizability_does() {
    let mut chance = ChaCha8Rng::seed_from_u64(11);
    let mut count = [0; 2];
    for _ in 0..rounds(5_000) {
        let rows = drawn(&mut chance);
        let history = history(&rows, None);
        let expected = verdict(&history, Mutex);
        assert_eq!(verdict(&history, Lock), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(500)), "{count:?}");
}
