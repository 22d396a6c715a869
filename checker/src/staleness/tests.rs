//! Compares each staleness metric with its definition, evaluated by brute force on small random
//! histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::reads::StalenessHistogramBucket;
use super::registers::{TIME_MAX, TIME_MIN};
use super::sessions::SessionViolations;
use super::*;
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::history::testing::{history_from_notation, history_from_operations, operation, rounds};

/// A read or write of `value` for the brute-force oracle. The initial value is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StalenessOracleOp {
    is_write: bool,
    value: i64,
    client: u64,
    begin: i64,
    /// [`TIME_MAX`] if the outcome is unknown.
    end: i64,
}

/// Generates operations of sequential clients. Each read returns a random written value or 0.
fn random_steps(rng: &mut ChaCha8Rng, count: usize, clients: u64) -> Vec<StalenessOracleOp> {
    let mut free = vec![0; clients as usize];
    let mut steps = Vec::new();
    for value in 1..=count as i64 {
        let client = rng.random_range(0..clients);
        let begin = free[client as usize] + rng.random_range(1..6);
        let end = begin + rng.random_range(0..8);
        free[client as usize] = end;
        let writes = rng.random_ratio(1, 2);
        let is_unknown = writes && rng.random_ratio(1, 6);
        let end = if is_unknown { TIME_MAX } else { end };
        steps.push(StalenessOracleOp { is_write: writes, value, client, begin, end });
    }
    let written: Vec<i64> = steps.iter().filter(|it| it.is_write).map(|it| it.value).collect();
    for step in steps.iter_mut().filter(|step| !step.is_write) {
        let seen = rng.random_range(0..=written.len());
        step.value = seen.checked_sub(1).map_or(0, |index| written[index]);
    }
    steps.sort_by_key(|step| step.begin);
    steps
}

fn history_from_steps(steps: &[StalenessOracleOp]) -> History {
    let operation = |(index, step): (u32, &StalenessOracleOp)| -> Operation {
        let f = if step.is_write { OpFunction::Write } else { OpFunction::Read };
        let value = (step.value != 0).then_some(step.value);
        let end = (step.end != TIME_MAX).then_some(step.end as u64);
        let mut made = operation(index, f, value, step.begin as u64, end);
        made.process = step.client;
        made
    };
    history_from_operations((0..).zip(steps).map(operation).collect())
}

/// Relaxation of the real-time order, as in Δ-atomicity and Γ-atomicity.
#[derive(Clone, Copy, Default)]
struct TimeRelaxation {
    /// Amount by which the invocation of each read is moved earlier.
    delta: i64,
    /// Total amount by which every operation's interval is widened.
    gamma: i64,
}

impl TimeRelaxation {
    fn precedes(self, one: &StalenessOracleOp, other: &StalenessOracleOp) -> bool {
        let earlier = if other.is_write { 0 } else { self.delta };
        one.end != TIME_MAX && one.end + self.gamma < other.begin - earlier
    }
}

/// Returns whether the operations can be ordered so that each read sees one of the last `k` writes.
fn is_k_atomic(steps: &[StalenessOracleOp], k: usize, relaxation: TimeRelaxation) -> bool {
    fn can_extend_order(
        remaining: &[StalenessOracleOp],
        written: &mut Vec<i64>,
        k: usize,
        relaxation: TimeRelaxation,
    ) -> bool {
        if remaining.iter().all(|step| step.end == TIME_MAX) {
            return true;
        }
        (0..remaining.len()).any(|next| {
            let step = remaining[next];
            if remaining.iter().any(|other| relaxation.precedes(other, &step)) {
                return false;
            }
            let rest = [&remaining[..next], &remaining[next + 1..]].concat();
            if !step.is_write {
                return written.iter().rev().take(k).any(|it| *it == step.value)
                    && can_extend_order(&rest, written, k, relaxation);
            }
            written.push(step.value);
            let found = can_extend_order(&rest, written, k, relaxation);
            written.pop();
            found
        })
    }
    can_extend_order(steps, &mut vec![0], k, relaxation)
}

/// Returns the earliest time by which `value` was certainly written. Ignores reads that completed
/// before the write was invoked.
fn earliest_confirmation(steps: &[StalenessOracleOp], value: i64) -> i64 {
    let Some(write) = find_write(steps, value) else { return TIME_MIN };
    let ends = steps.iter().filter(|step| step.value == value).map(|step| step.end);
    ends.filter(|end| *end >= write.begin).min().expect("the write itself")
}

fn find_write(steps: &[StalenessOracleOp], value: i64) -> Option<&StalenessOracleOp> {
    steps.iter().find(|step| step.is_write && step.value == value)
}

#[test]
fn k_is_the_smallest_of_all_orders() {
    let mut rng = ChaCha8Rng::seed_from_u64(18);
    let mut seen = [0; 4];
    for _ in 0..rounds(40_000) {
        let count = rng.random_range(2..8);
        let steps = random_steps(&mut rng, count, 4);
        let history = history_from_steps(&steps);
        let found = atomicity(&RegistersByKey::new(&history));
        let k = (1..=count + 1).find(|k| is_k_atomic(&steps, *k, TimeRelaxation::default()));
        match (&found, k) {
            (KAtomicity::One, Some(1)) => seen[0] += 1,
            (KAtomicity::Two, Some(2)) => seen[1] += 1,
            (KAtomicity::AtLeastThree(places), Some(3..)) => {
                seen[2] += 1;
                let part: Vec<StalenessOracleOp> = places
                    .iter()
                    .filter_map(|it| it.operation_index())
                    .map(|it| steps[it])
                    .collect();
                assert!(!is_k_atomic(&part, 2, TimeRelaxation::default()), "{part:?} of {steps:?}");
            }
            (KAtomicity::Never(_), None) => seen[3] += 1,
            _ => panic!("{found:?}, but k is {k:?}: {steps:#?}"),
        }
    }
    assert!(seen.iter().all(|times| *times > 20), "each answer was tried: {seen:?}");
}

#[test]
fn delta_and_gamma_are_the_least_relaxation_that_gives_linearizability() {
    let mut rng = ChaCha8Rng::seed_from_u64(19);
    let (mut with_gap, mut with_lost) = (0, 0);
    for _ in 0..rounds(20_000) {
        let count = rng.random_range(2..7);
        let steps = random_steps(&mut rng, count, 3);
        let made = history_from_steps(&steps);
        let registers = RegistersByKey::new(&made);
        if registers.impossible_reads() > 0 {
            continue;
        }
        let found = delta_gamma(&registers);
        // A write is lost if it was never read and an older value was read after its completion.
        let is_lost = |write: &StalenessOracleOp| {
            let is_read = steps.iter().any(|it| !it.is_write && it.value == write.value);
            let older = |it: &&StalenessOracleOp| !it.is_write && it.begin > write.end;
            let mut after = steps.iter().filter(older);
            write.is_write
                && !is_read
                && after.any(|it| earliest_confirmation(&steps, it.value) < write.begin)
        };
        let (lost, kept): (Vec<StalenessOracleOp>, Vec<StalenessOracleOp>) =
            steps.iter().partition(|step| is_lost(step));
        assert_eq!(found.lost_writes, lost.len() as u64, "{steps:#?}");
        let least = |relaxation: fn(i64) -> TimeRelaxation| {
            (0..).find(|&gap| is_k_atomic(&kept, 1, relaxation(gap))).expect("some leeway suffices")
        };
        let delta = least(|delta| TimeRelaxation { delta, gamma: 0 });
        let gamma = least(|gamma| TimeRelaxation { delta: 0, gamma });
        let last = |gaps: &[u64]| gaps.last().map_or(0, |gap| *gap as i64);
        assert_eq!((last(&found.delta_ns), last(&found.gamma_ns)), (delta, gamma), "{steps:#?}");
        with_gap += u32::from(delta > 0);
        with_lost += u32::from(!lost.is_empty());
    }
    assert!(with_gap > 20 && with_lost > 20, "{with_gap} gaps, {with_lost} lost writes");
}

#[test]
fn stale_reads_are_those_of_the_definition() {
    let mut rng = ChaCha8Rng::seed_from_u64(20);
    let mut all_stale = 0;
    for _ in 0..rounds(20_000) {
        let count = rng.random_range(2..30);
        let steps = random_steps(&mut rng, count, 4);
        let made = history_from_steps(&steps);
        let found = stale_reads(&RegistersByKey::new(&made));
        let ended =
            |value| if value == 0 { TIME_MIN } else { find_write(&steps, value).unwrap().end };
        let is_possible = |read: &&StalenessOracleOp| {
            !read.is_write && find_write(&steps, read.value).is_none_or(|it| it.begin <= read.end)
        };
        let missed = |read: &StalenessOracleOp| {
            let newer = |it: &&StalenessOracleOp| {
                it.is_write && it.begin > ended(read.value) && it.end < read.begin
            };
            steps.iter().filter(newer).count()
        };
        let all_missed: Vec<usize> = steps.iter().filter(is_possible).map(missed).collect();
        let at_least = |k| all_missed.iter().filter(|missed| **missed >= k).count() as u64;
        let expected: Vec<u64> = (1..).map(at_least).take_while(|reads| *reads > 0).collect();
        assert_eq!(found.all, all_missed.len() as u64);
        assert_eq!((found.stale, &found.missed), (at_least(1), &expected), "{steps:#?}");
        // The visibility curve counts a read only if the latest completed write overlaps no other
        // write.
        let is_after_lone_write = |read: &&StalenessOracleOp| {
            let newest = steps.iter().filter(|it| it.is_write && it.end < read.begin);
            newest.max_by_key(|it| it.begin).is_some_and(|newest| {
                let end = |it: &StalenessOracleOp| {
                    if it.end == TIME_MAX {
                        earliest_confirmation(&steps, it.value)
                    } else {
                        it.end
                    }
                };
                let overlaps =
                    |it: &&StalenessOracleOp| it.begin <= newest.end && newest.begin <= end(it);
                let happened = |it: &&StalenessOracleOp| it.is_write && end(it) != TIME_MAX;
                steps.iter().filter(happened).filter(overlaps).count() == 1
            })
        };
        let curve: Vec<&StalenessOracleOp> =
            steps.iter().filter(is_possible).filter(is_after_lone_write).collect();
        let of_curve = |count: fn(&StalenessHistogramBucket) -> u64| {
            found.visibility.iter().map(count).sum::<u64>()
        };
        assert_eq!(of_curve(|range| range.reads), curve.len() as u64, "{steps:#?}");
        let missed = curve.iter().filter(|read| missed(read) > 0).count() as u64;
        assert_eq!(of_curve(|range| range.stale), missed);
        all_stale += missed;
    }
    assert!(all_stale > 100, "{all_stale}");
}

#[test]
fn session_violations_match_their_definitions() {
    let mut rng = ChaCha8Rng::seed_from_u64(21);
    let mut sum = [0; 4];
    for _ in 0..rounds(20_000) {
        let count = rng.random_range(4..24);
        let steps = random_steps(&mut rng, count, 3);
        let made = history_from_steps(&steps);
        let found = session_violations(&RegistersByKey::new(&made), client_of(&made));
        let writer = |value| find_write(&steps, value).map(|write| write.client);
        let is_older = |a, b| {
            find_write(&steps, b).is_some_and(|b| earliest_confirmation(&steps, a) < b.begin)
        };
        let mut expected = [0; 4];
        let possible = |read: &&StalenessOracleOp| {
            !read.is_write && find_write(&steps, read.value).is_none_or(|it| it.begin <= read.end)
        };
        for read in steps.iter().filter(possible) {
            let before = |it: &&StalenessOracleOp| it.client == read.client && it.end < read.begin;
            let wrote = steps.iter().filter(before).filter(|it| it.is_write);
            let saw: Vec<&StalenessOracleOp> =
                steps.iter().filter(before).filter(possible).collect();
            let answers = |b: i64| {
                let (Some(writer), Some(write)) = (writer(b), find_write(&steps, b)) else {
                    return false;
                };
                steps
                    .iter()
                    .filter(possible)
                    .any(|it| it.client == writer && it.value == read.value && it.end < write.begin)
            };
            let newer = |it: &&&StalenessOracleOp| is_older(read.value, it.value);
            let violations = [
                wrote.clone().any(|it| is_older(read.value, it.value)),
                saw.iter().any(|it| newer(&it)),
                saw.iter().filter(newer).any(|it| {
                    writer(read.value).is_some() && writer(it.value) == writer(read.value)
                }),
                saw.iter().any(|it| answers(it.value)),
            ];
            for (sum, is_violated) in expected.iter_mut().zip(violations) {
                *sum += u64::from(is_violated);
            }
        }
        let SessionViolations {
            read_your_writes,
            monotonic_reads,
            monotonic_writes,
            writes_follow_reads,
        } = found;
        let found = [read_your_writes, monotonic_reads, monotonic_writes, writes_follow_reads];
        assert_eq!(found, expected, "{steps:#?}");
        if is_small_and_linearizable(&steps) {
            assert_eq!(found, [0; 4], "a linearizable store keeps every promise");
        }
        sum = [0, 1, 2, 3].map(|index| sum[index] + found[index]);
    }
    assert!(sum.iter().all(|violations| *violations > 20), "{sum:?}");
}

fn is_small_and_linearizable(steps: &[StalenessOracleOp]) -> bool {
    steps.len() < 7 && is_k_atomic(steps, 1, TimeRelaxation::default())
}

#[test]
fn a_client_keeps_its_session_after_an_unknown_outcome() {
    let lines = r#"{"squall_history":1,"seats":2,"clients":2}
{"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
{"time":3,"type":"invoke","process":0,"f":"write","key":"y","value":2}
{"time":4,"type":"info","process":0,"f":"write","key":"y","value":2}
{"time":5,"type":"invoke","process":2,"f":"read","key":"x","value":null}
{"time":6,"type":"ok","process":2,"f":"read","key":"x","value":null}"#;
    let history = History::read(lines.as_bytes()).unwrap();
    let violations = session_violations(&RegistersByKey::new(&history), client_of(&history));
    assert_eq!(violations.read_your_writes, 1);
    let by_process = session_violations(&RegistersByKey::new(&history), |process| process);
    assert_eq!(by_process.read_your_writes, 0);
}

#[test]
fn unsupported_keys_are_skipped_and_their_operations_counted() {
    let twice = history_from_notation("0 write 1 1 2\n0 write 1 3 4\n0 read - 5 6");
    let registers = RegistersByKey::new(&twice);
    assert_eq!((registers.n_unanalysed_operations(), stale_reads(&registers).all), (3, 0));
    let queue = history_from_notation("0 enqueue 1 1 2");
    assert_eq!(RegistersByKey::new(&queue).n_unanalysed_operations(), 1);
}

#[test]
fn a_compare_and_set_reads_and_writes() {
    let lines = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
{"time":3,"type":"invoke","process":0,"f":"write","key":"x","value":2}
{"time":4,"type":"ok","process":0,"f":"write","key":"x","value":2}
{"time":7,"type":"invoke","process":1,"f":"cas","key":"x","value":[1,3]}
{"time":8,"type":"ok","process":1,"f":"cas","key":"x","value":[1,3]}"#;
    let history = History::read(lines.as_bytes()).unwrap();
    let registers = RegistersByKey::new(&history);
    assert_eq!(atomicity(&registers), KAtomicity::Two, "it found 1 after 2 was acknowledged");
}
