//! Checks the first law on rows that have one rounded time and a duration.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::verdict::Verdict::{Invalid, Unknown, Valid};

use super::recording::RecordedRows;
use super::{TypedOptions, check, output_of, verdict_after_printed_option};
use crate::oracle::{OracleOutcome, SoundnessAction, is_linearizable_with};

/// One tick of the recorder's clock becomes a millisecond.
fn write_table(rows: &RecordedRows, has_ends: bool, has_fractions: bool) -> String {
    let time = if has_ends { "end_ms" } else { "start_ms" };
    let mut text = format!("client,op,key,value,status,{time},took_ms\n");
    for (index, it) in rows.operations.iter().enumerate() {
        let (f, key, value) = match it.action {
            SoundnessAction::Write(key, value) => ("put", key, value),
            SoundnessAction::Read(key, value) => ("get", key, value),
            _ => unreachable!("the store has only registers"),
        };
        let value = if value == 0 { "null".to_owned() } else { value.to_string() };
        let status = if it.outcome == OracleOutcome::Completed { "ok" } else { "timeout" };
        let time = 1_769_903_999_001 + if has_ends { it.returned_ns } else { it.invoked_ns };
        let [begin_ns, end_ns] = rows.exact_times_ns[index];
        let took = ((end_ns - begin_ns) * 1_000 / rows.tick_ns) as f64 / 1e3;
        let took = if has_fractions { took } else { took.floor() };
        text += &format!("{},{f},k{key},{value},{status},{time},{took}\n", rows.clients[index]);
    }
    text
}

#[test]
#[ignore = "slow: checks 1,000 tables"]
fn rounding_a_time_and_a_duration_makes_no_violation() {
    let options = TypedOptions { fields: "duration=took_ms".parse().unwrap(), order: None };
    let mut verdicts = Vec::new();
    for seed in 0..1_000 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rows = RecordedRows::generate(rng);
        let text = write_table(&rows, rng.random(), rng.random());
        let result = check(&options.read(&text).expect(&text), "");
        let context = format!("seed {seed}: {}\n{text}", output_of(&result));
        assert!(!rows.is_correct || result.verdict != Invalid, "{context}");
        let is_broken = !is_linearizable_with(&rows.operations, |_, _| false);
        assert!(!is_broken || result.verdict != Valid, "{context}");
        verdicts.push(result.verdict);
    }
    let count = |verdict| verdicts.iter().filter(|it| **it == verdict).count();
    assert!(count(Invalid) > count(Unknown), "{} are unknown", count(Unknown));
}

/// Returns the log of four clients of a correct register. `ts` is the start or the end of each row.
fn write_log(rng: &mut ChaCha8Rng, has_ends: bool) -> String {
    let mut operations = Vec::new();
    for client in 0..4 {
        let mut now_us = 0;
        for _ in 0..25 {
            let begin_us = now_us + rng.random_range(10..500);
            now_us = begin_us + rng.random_range(100..8_000);
            operations.push((rng.random_range(begin_us..now_us), client, begin_us, now_us));
        }
    }
    operations.sort_unstable();
    let mut value = 0;
    let mut rows = Vec::new();
    for (index, (_, client, begin_us, end_us)) in operations.into_iter().enumerate() {
        let is_write = index == 0 || rng.random();
        value += u32::from(is_write);
        let op = if is_write { "put" } else { "get" };
        let time_us = if has_ends { end_us } else { begin_us };
        let took_ms = f64::from(end_us - begin_us) / 1e3;
        let row = format!(
            "ts=2026-03-04T10:15:00.{time_us:06}Z client=c{client} op={op} key=x value={value} \
             took={took_ms}ms status=ok\n"
        );
        rows.push((time_us, row));
    }
    rows.sort();
    rows.into_iter().map(|(_, row)| row).collect()
}

#[test]
fn the_printed_option_puts_a_duration_on_the_right_side_of_its_time() {
    for seed in 0..20 {
        let text = write_log(&mut ChaCha8Rng::seed_from_u64(seed), seed % 2 == 0);
        assert_eq!(verdict_after_printed_option(&text), Valid, "seed {seed}\n{text}");
    }
}
