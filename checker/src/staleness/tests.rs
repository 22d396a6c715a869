//! Compares each staleness metric with its definition, evaluated by brute force on small random
//! histories.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::registers::{ALWAYS, NEVER};
use super::*;
use crate::history::History;
use crate::history::operation::{Function, Operation};
use crate::history::testing::{of_notation, of_operations, operation, rounds};

/// A read or write of `value` for the brute-force oracle. The initial value is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Step {
    writes: bool,
    value: i64,
    client: u64,
    begin: i64,
    /// [`NEVER`] if the outcome is unknown.
    end: i64,
}

/// Generates operations of sequential clients. Each read returns a random written value or 0.
fn draw(chance: &mut ChaCha8Rng, count: usize, clients: u64) -> Vec<Step> {
    let mut free = vec![0; clients as usize];
    let mut steps = Vec::new();
    for value in 1..=count as i64 {
        let client = chance.random_range(0..clients);
        let begin = free[client as usize] + chance.random_range(1..6);
        let end = begin + chance.random_range(0..8);
        free[client as usize] = end;
        let writes = chance.random_ratio(1, 2);
        let is_unknown = writes && chance.random_ratio(1, 6);
        let end = if is_unknown { NEVER } else { end };
        steps.push(Step { writes, value, client, begin, end });
    }
    let written: Vec<i64> = steps.iter().filter(|it| it.writes).map(|it| it.value).collect();
    for step in steps.iter_mut().filter(|step| !step.writes) {
        let seen = chance.random_range(0..=written.len());
        step.value = seen.checked_sub(1).map_or(0, |place| written[place]);
    }
    steps.sort_by_key(|step| step.begin);
    steps
}

fn history(steps: &[Step]) -> History {
    let operation = |(place, step): (u32, &Step)| -> Operation {
        let f = if step.writes { Function::Write } else { Function::Read };
        let value = (step.value != 0).then_some(step.value);
        let end = (step.end != NEVER).then_some(step.end as u64);
        let mut made = operation(place, f, value, step.begin as u64, end);
        made.process = step.client;
        made
    };
    of_operations((0..).zip(steps).map(operation).collect())
}

/// Relaxation of the real-time order, as in Δ-atomicity and Γ-atomicity.
#[derive(Clone, Copy, Default)]
struct Leeway {
    /// Amount by which the invocation of each read is moved earlier.
    delta: i64,
    /// Total amount by which every operation's interval is widened.
    gamma: i64,
}

impl Leeway {
    fn is_before(self, one: &Step, other: &Step) -> bool {
        let earlier = if other.writes { 0 } else { self.delta };
        one.end != NEVER && one.end + self.gamma < other.begin - earlier
    }
}

/// Returns whether the operations can be ordered so that each read sees one of the last `k` writes.
fn is_atomic(steps: &[Step], k: usize, leeway: Leeway) -> bool {
    fn place(left: &[Step], written: &mut Vec<i64>, k: usize, leeway: Leeway) -> bool {
        if left.iter().all(|step| step.end == NEVER) {
            return true;
        }
        (0..left.len()).any(|next| {
            let step = left[next];
            if left.iter().any(|other| leeway.is_before(other, &step)) {
                return false;
            }
            let rest = [&left[..next], &left[next + 1..]].concat();
            if !step.writes {
                return written.iter().rev().take(k).any(|it| *it == step.value)
                    && place(&rest, written, k, leeway);
            }
            written.push(step.value);
            let found = place(&rest, written, k, leeway);
            written.pop();
            found
        })
    }
    place(steps, &mut vec![0], k, leeway)
}

/// Returns the earliest time by which `value` was certainly written. Ignores reads that completed
/// before the write was invoked.
fn known(steps: &[Step], value: i64) -> i64 {
    let Some(write) = write_of(steps, value) else { return ALWAYS };
    let ends = steps.iter().filter(|step| step.value == value).map(|step| step.end);
    ends.filter(|end| *end >= write.begin).min().expect("the write itself")
}

fn write_of(steps: &[Step], value: i64) -> Option<&Step> {
    steps.iter().find(|step| step.writes && step.value == value)
}

#[test]
fn k_is_the_smallest_of_all_orders() {
    let mut chance = ChaCha8Rng::seed_from_u64(18);
    let mut seen = [0; 4];
    for _ in 0..rounds(40_000) {
        let count = chance.random_range(2..8);
        let steps = draw(&mut chance, count, 4);
        let history = history(&steps);
        let found = atomicity(&Registers::of(&history));
        let k = (1..=count + 1).find(|k| is_atomic(&steps, *k, Leeway::default()));
        match (&found, k) {
            (Atomicity::One, Some(1)) => seen[0] += 1,
            (Atomicity::Two, Some(2)) => seen[1] += 1,
            (Atomicity::AtLeastThree(places), Some(3..)) => {
                seen[2] += 1;
                let part: Vec<Step> =
                    places.iter().filter_map(|it| it.operation()).map(|it| steps[it]).collect();
                assert!(!is_atomic(&part, 2, Leeway::default()), "{part:?} of {steps:?}");
            }
            (Atomicity::Never(_), None) => seen[3] += 1,
            _ => panic!("{found:?}, but k is {k:?}: {steps:#?}"),
        }
    }
    assert!(seen.iter().all(|times| *times > 20), "each answer was tried: {seen:?}");
}

#[test]
fn the_gaps_are_the_smallest_leeway_that_makes_it_linearizable() {
    let mut chance = ChaCha8Rng::seed_from_u64(19);
    let (mut with_gap, mut with_lost) = (0, 0);
    for _ in 0..rounds(20_000) {
        let count = chance.random_range(2..7);
        let steps = draw(&mut chance, count, 3);
        let made = history(&steps);
        let registers = Registers::of(&made);
        if registers.impossible_reads() > 0 {
            continue;
        }
        let found = gaps(&registers);
        // A write is lost if it was never read and an older value was read after its completion.
        let is_lost = |write: &Step| {
            let is_read = steps.iter().any(|it| !it.writes && it.value == write.value);
            let older = |it: &&Step| !it.writes && it.begin > write.end;
            let mut after = steps.iter().filter(older);
            write.writes && !is_read && after.any(|it| known(&steps, it.value) < write.begin)
        };
        let (lost, kept): (Vec<Step>, Vec<Step>) = steps.iter().partition(|step| is_lost(step));
        assert_eq!(found.lost_writes, lost.len() as u64, "{steps:#?}");
        let least = |leeway: fn(i64) -> Leeway| {
            (0..).find(|&gap| is_atomic(&kept, 1, leeway(gap))).expect("some leeway suffices")
        };
        let delta = least(|delta| Leeway { delta, gamma: 0 });
        let gamma = least(|gamma| Leeway { delta: 0, gamma });
        let last = |gaps: &[u64]| gaps.last().map_or(0, |gap| *gap as i64);
        assert_eq!((last(&found.delta_ns), last(&found.gamma_ns)), (delta, gamma), "{steps:#?}");
        with_gap += u32::from(delta > 0);
        with_lost += u32::from(!lost.is_empty());
    }
    assert!(with_gap > 20 && with_lost > 20, "{with_gap} gaps, {with_lost} lost writes");
}

#[test]
fn stale_reads_are_those_of_the_definition() {
    let mut chance = ChaCha8Rng::seed_from_u64(20);
    let mut all_stale = 0;
    for _ in 0..rounds(20_000) {
        let count = chance.random_range(2..30);
        let steps = draw(&mut chance, count, 4);
        let made = history(&steps);
        let found = stale_reads(&Registers::of(&made));
        let ended = |value| if value == 0 { ALWAYS } else { write_of(&steps, value).unwrap().end };
        let is_possible = |read: &&Step| {
            !read.writes && write_of(&steps, read.value).is_none_or(|it| it.begin <= read.end)
        };
        let missed = |read: &Step| {
            let newer =
                |it: &&Step| it.writes && it.begin > ended(read.value) && it.end < read.begin;
            steps.iter().filter(newer).count()
        };
        let all_missed: Vec<usize> = steps.iter().filter(is_possible).map(missed).collect();
        let at_least = |k| all_missed.iter().filter(|missed| **missed >= k).count() as u64;
        let expected: Vec<u64> = (1..).map(at_least).take_while(|reads| *reads > 0).collect();
        assert_eq!(found.all, all_missed.len() as u64);
        assert_eq!((found.stale, &found.missed), (at_least(1), &expected), "{steps:#?}");
        // The visibility curve counts a read only if the latest completed write overlaps no other
        // write.
        let is_after_lone_write = |read: &&Step| {
            let newest = steps.iter().filter(|it| it.writes && it.end < read.begin);
            newest.max_by_key(|it| it.begin).is_some_and(|newest| {
                let end =
                    |it: &Step| if it.end == NEVER { known(&steps, it.value) } else { it.end };
                let overlaps = |it: &&Step| it.begin <= newest.end && newest.begin <= end(it);
                let happened = |it: &&Step| it.writes && end(it) != NEVER;
                steps.iter().filter(happened).filter(overlaps).count() == 1
            })
        };
        let curve: Vec<&Step> =
            steps.iter().filter(is_possible).filter(is_after_lone_write).collect();
        let of_curve =
            |count: fn(&Visibility) -> u64| found.visibility.iter().map(count).sum::<u64>();
        assert_eq!(of_curve(|range| range.reads), curve.len() as u64, "{steps:#?}");
        let missed = curve.iter().filter(|read| missed(read) > 0).count() as u64;
        assert_eq!(of_curve(|range| range.stale), missed);
        all_stale += missed;
    }
    assert!(all_stale > 100, "{all_stale}");
}

#[test]
fn sessions_are_judged_as_they_are_defined() {
    let mut chance = ChaCha8Rng::seed_from_u64(21);
    let mut sum = [0; 4];
    for _ in 0..rounds(20_000) {
        let count = chance.random_range(4..24);
        let steps = draw(&mut chance, count, 3);
        let made = history(&steps);
        let found = session_breaches(&Registers::of(&made), client_of(&made));
        let writer = |value| write_of(&steps, value).map(|write| write.client);
        let is_older = |a, b| write_of(&steps, b).is_some_and(|b| known(&steps, a) < b.begin);
        let mut expected = [0; 4];
        let possible = |read: &&Step| {
            !read.writes && write_of(&steps, read.value).is_none_or(|it| it.begin <= read.end)
        };
        for read in steps.iter().filter(possible) {
            let before = |it: &&Step| it.client == read.client && it.end < read.begin;
            let wrote = steps.iter().filter(before).filter(|it| it.writes);
            let saw: Vec<&Step> = steps.iter().filter(before).filter(possible).collect();
            let answers = |b: i64| {
                let (Some(writer), Some(write)) = (writer(b), write_of(&steps, b)) else {
                    return false;
                };
                steps
                    .iter()
                    .filter(possible)
                    .any(|it| it.client == writer && it.value == read.value && it.end < write.begin)
            };
            let newer = |it: &&&Step| is_older(read.value, it.value);
            let breaches = [
                wrote.clone().any(|it| is_older(read.value, it.value)),
                saw.iter().any(|it| newer(&it)),
                saw.iter().filter(newer).any(|it| {
                    writer(read.value).is_some() && writer(it.value) == writer(read.value)
                }),
                saw.iter().any(|it| answers(it.value)),
            ];
            for (sum, breach) in expected.iter_mut().zip(breaches) {
                *sum += u64::from(breach);
            }
        }
        let SessionBreaches {
            read_your_writes,
            monotonic_reads,
            monotonic_writes,
            writes_follow_reads,
        } = found;
        let found = [read_your_writes, monotonic_reads, monotonic_writes, writes_follow_reads];
        assert_eq!(found, expected, "{steps:#?}");
        if is_atomic_small(&steps) {
            assert_eq!(found, [0; 4], "a linearizable store keeps every promise");
        }
        sum = [0, 1, 2, 3].map(|place| sum[place] + found[place]);
    }
    assert!(sum.iter().all(|breaches| *breaches > 20), "{sum:?}");
}

fn is_atomic_small(steps: &[Step]) -> bool {
    steps.len() < 7 && is_atomic(steps, 1, Leeway::default())
}

#[test]
fn a_client_is_the_same_after_an_unknown_outcome() {
    let lines = r#"{"squall_history":1,"seats":2,"clients":2}
{"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
{"time":3,"type":"invoke","process":0,"f":"write","key":"y","value":2}
{"time":4,"type":"info","process":0,"f":"write","key":"y","value":2}
{"time":5,"type":"invoke","process":2,"f":"read","key":"x","value":null}
{"time":6,"type":"ok","process":2,"f":"read","key":"x","value":null}"#;
    let history = History::read(lines.as_bytes()).unwrap();
    let breaches = session_breaches(&Registers::of(&history), client_of(&history));
    assert_eq!(breaches.read_your_writes, 1);
    let by_process = session_breaches(&Registers::of(&history), |process| process);
    assert_eq!(by_process.read_your_writes, 0);
}

#[test]
fn what_is_no_register_is_left_out_and_counted() {
    let twice = of_notation("0 write 1 1 2\n0 write 1 3 4\n0 read - 5 6");
    let registers = Registers::of(&twice);
    assert_eq!((registers.left_out(), stale_reads(&registers).all), (3, 0));
    let queue = of_notation("0 enqueue 1 1 2");
    assert_eq!(Registers::of(&queue).left_out(), 1);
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
    let registers = Registers::of(&history);
    assert_eq!(atomicity(&registers), Atomicity::Two, "it found 1 after 2 was acknowledged");
}
