//! Checks the first law on rows that have one rounded time and a duration.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::verdict::Verdict::{Invalid, Unknown, Valid};

use super::recording::RecordedRows;
use super::{TypedOptions, check, output_of};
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
