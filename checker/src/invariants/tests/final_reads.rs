//! Tests counters and sets with several reads, some marked as final, against brute force.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{BruteForceOp, has_linearization};
use super::object_verdict;
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::history::testing::rounds;
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// Builds a history from operations, each paired with extra JSON fields for its completion.
fn history_with_fields(ops: &[(BruteForceOp, &str)]) -> History {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for (
        BruteForceOp { process, f, argument, invoked: began, returned: ended, observed: seen },
        more,
    ) in ops
    {
        let line = |time: u64, kind: &str, value: &str, more: &str| {
            let fields = format!(r#""time":{time},"type":"{kind}","process":{process},"f":"{f}""#);
            (time, format!("{{{fields},\"value\":{value}{more}}}\n"))
        };
        lines.push(line(*began, "invoke", argument, ""));
        lines.extend(ended.map(|ended| line(ended, "ok", seen, more)));
    }
    lines.sort();
    let text: String = lines.into_iter().map(|(_, line)| line).collect();
    read(text.as_bytes(), &ReadOptions::default()).unwrap().history
}

/// Compares the checker with brute force on histories that add 1, 2 and 4. The state is the bit set
/// of applied additions, and `format_state` renders it as the result of a read.
fn compare_with_brute_force(model: ModelChoice, add: &'static str, format_state: fn(u8) -> String) {
    const FINAL_FLAGS: [(&str, bool); 4] = [
        ("", false),
        (r#","final?":false"#, false),
        (r#","final?":true"#, true),
        (r#","Final":true"#, true),
    ];
    let mut rng = ChaCha8Rng::seed_from_u64(51);
    let step = |bits: &u8, op: &BruteForceOp| match op.f {
        "read" => (op.observed == format_state(*bits)).then_some(*bits),
        _ => Some(bits | op.argument.parse::<u8>().ok()?),
    };
    let mut count = [0; 2];
    for _ in 0..rounds(800) {
        let mut addition = |process: u64| {
            let ended = rng.random_ratio(1, 2).then(|| rng.random_range(1..25));
            let argument = (1 << process).to_string();
            BruteForceOp {
                observed: argument.clone(),
                argument,
                ..BruteForceOp::new(process, add, 0, ended)
            }
        };
        let additions: Vec<BruteForceOp> = (0..3).map(&mut addition).collect();
        let mut ops: Vec<(BruteForceOp, &str)> =
            additions.iter().map(|op| (op.clone(), "")).collect();
        let mut holds = true;
        for process in 3..6 {
            let bits = if rng.random_ratio(1, 2) { 7 } else { rng.random_range(0..8) };
            // All reads overlap, so none has to include what another one returned.
            let read = BruteForceOp {
                observed: format_state(bits),
                ..BruteForceOp::new(process, "read", 12, Some(30 + process))
            };
            let (flag, is_final) = FINAL_FLAGS[rng.random_range(0..4)];
            if is_final || process == 5 {
                holds &= has_linearization(
                    &[&additions[..], std::slice::from_ref(&read)].concat(),
                    &0,
                    &step,
                );
            }
            ops.push((read, flag));
        }
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(object_verdict(&history_with_fields(&ops), model), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(80)), "{count:?}");
}

#[test]
fn every_final_read_of_a_counter_is_a_sum_of_the_additions() {
    compare_with_brute_force(ModelChoice::TolerantCounter, "add", |bits| bits.to_string());
}

#[test]
fn every_final_read_of_a_set_is_complete() {
    let format_state =
        |bits: u8| format!("{:?}", Vec::from_iter([1, 2, 4].iter().filter(|it| bits & *it > 0)));
    compare_with_brute_force(ModelChoice::TolerantSet, "add", format_state);
    compare_with_brute_force(ModelChoice::SetFull, "broadcast", format_state);
}
