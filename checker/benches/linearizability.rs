//! Benchmarks reading and checking a million register operations: `cargo bench -p squall-checker`.
//! The goal is under 1.5 s of CPU time for both steps.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hint::black_box;

use divan::Bencher;
use divan::counter::ItemsCount;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::formats::{self, ChunkOptions, ReadOptions};
use squall_checker::history::History;
use squall_checker::history::binary::write_binary;
use squall_checker::history::event::EventType;
use squall_checker::history::write::{OperationLine, OperationLineValue, write_operation};
use squall_checker::linearizability::{Options, check_objects, first_object_violation};
use squall_checker::model::ModelChoice;
use squall_checker::staleness::{RegistersByKey, atomicity, delta_gamma, stale_reads};
use squall_checker::verdict::Verdict;

fn main() {
    divan::main();
}

const OPERATIONS: usize = 1_000_000;

/// Parameters of a generated history.
#[derive(Debug, Clone, Copy)]
struct BenchShape {
    clients: usize,
    keys: usize,
    unknown_percent: u32,
    /// Whether one read half-way through returns a long-overwritten value.
    stale: bool,
}

impl std::fmt::Display for BenchShape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let BenchShape { clients, keys, unknown_percent, stale } = self;
        write!(
            f,
            "{clients} clients, {keys} keys, {unknown_percent} % unknown, {}",
            if *stale { "stale" } else { "good" }
        )
    }
}

const SHAPES: [BenchShape; 4] = [
    BenchShape { clients: 50, keys: 1, unknown_percent: 0, stale: false },
    BenchShape { clients: 50, keys: 1, unknown_percent: 1, stale: true },
    BenchShape { clients: 5, keys: 10, unknown_percent: 1, stale: false },
    BenchShape { clients: 50, keys: 1_000, unknown_percent: 1, stale: false },
];

/// Generates a history as JSON lines. Each client runs a closed loop, and each operation takes
/// effect when it completes.
fn generate_lines(shape: BenchShape) -> Vec<u8> {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let mut out = Vec::with_capacity(OPERATIONS * 220);
    let key_names: Vec<String> = (0..shape.keys).map(|key| format!("k{key}")).collect();
    let node_names: Vec<String> = (1..6).map(|node| format!("n{node}")).collect();
    let mut written: Vec<Vec<i64>> = vec![Vec::new(); shape.keys];
    let mut process: Vec<u64> = (0..shape.clients as u64).collect();
    // Each client's pending operation: its key and, for a write, its value.
    let mut pending: Vec<Option<(usize, Option<i64>)>> = vec![None; shape.clients];
    let mut next: BinaryHeap<Reverse<(u64, usize)>> =
        (0..shape.clients).map(|client| Reverse((client as u64 * 1_000, client))).collect();
    let (mut index, mut begun, mut planted) = (0, 0, false);
    while let Some(Reverse((time_ns, client))) = next.pop() {
        let (kind, key, argument) = match pending[client].take() {
            None if begun == OPERATIONS => continue,
            None => {
                begun += 1;
                let (key, argument) = (
                    rng.random_range(0..shape.keys),
                    rng.random_ratio(1, 2).then_some(begun as i64),
                );
                pending[client] = Some((key, argument));
                (EventType::Invoke, key, argument)
            }
            Some((key, argument)) if rng.random_ratio(shape.unknown_percent, 100) => {
                (EventType::Info, key, argument)
            }
            Some((key, argument)) => {
                written[key].extend(argument);
                (EventType::Ok, key, argument)
            }
        };
        // The first read of the second half returns a long-overwritten value.
        let stale = shape.stale
            && !planted
            && begun > OPERATIONS / 2
            && kind == EventType::Ok
            && argument.is_none();
        planted |= stale;
        let seen = || written[key].iter().nth_back(if stale { 1_000 } else { 0 }).copied();
        let value = if kind == EventType::Ok { argument.or_else(seen) } else { argument };
        index += 1;
        let line = OperationLine {
            index,
            time_ns,
            kind,
            process: process[client],
            f: if argument.is_some() { "write" } else { "read" },
            key: Some(&key_names[key]),
            value: value.map_or(OperationLineValue::Null, OperationLineValue::Number),
            node: Some(&node_names[client % 5]),
            error: None,
        };
        write_operation(&mut out, &line);
        if kind == EventType::Info {
            process[client] += shape.clients as u64;
        }
        next.push(Reverse((time_ns + rng.random_range(100_000..2_000_000), client)));
    }
    out
}

fn check_and_assert_verdict(history: &History, shape: BenchShape) {
    let results = check_objects(history, ModelChoice::CasRegister, &Options::default());
    let expected = if shape.stale { Verdict::Invalid } else { Verdict::Valid };
    assert_eq!(Verdict::merge(results.iter().map(|result| result.verdict())), expected);
    black_box(
        first_object_violation(&results)
            .and_then(|result| result.witness(history, ModelChoice::CasRegister)),
    );
}

#[divan::bench(args = SHAPES, sample_count = 3)]
fn read(bencher: Bencher<'_, '_>, shape: BenchShape) {
    let lines = generate_lines(shape);
    bencher
        .counter(ItemsCount::new(OPERATIONS))
        .bench(|| History::read(lines.as_slice()).expect("the lines are ours"));
}

/// Reads the history on two threads, as `squall check` does.
#[divan::bench(args = SHAPES, sample_count = 3)]
fn read_on_two_threads(bencher: Bencher<'_, '_>, shape: BenchShape) {
    let lines = generate_lines(shape);
    bencher.counter(ItemsCount::new(OPERATIONS)).bench(|| {
        History::read_chunked(lines.as_slice(), ChunkOptions::with_threads(2))
            .expect("the lines are ours")
    });
}

/// Reads the history in the binary format. Goal: five times faster than JSON lines.
#[divan::bench(args = SHAPES, sample_count = 3)]
fn read_binary(bencher: Bencher<'_, '_>, shape: BenchShape) {
    let history = History::read(generate_lines(shape).as_slice()).expect("the lines are ours");
    let mut bytes = Vec::new();
    write_binary(&history, &mut bytes).expect("a vector takes every byte");
    bencher.counter(ItemsCount::new(OPERATIONS)).bench(|| {
        formats::read(bytes.as_slice(), &ReadOptions::default()).expect("the bytes are ours")
    });
}

#[divan::bench(args = SHAPES, sample_count = 3)]
fn check_only(bencher: Bencher<'_, '_>, shape: BenchShape) {
    let history = History::read(generate_lines(shape).as_slice()).expect("the lines are ours");
    bencher
        .counter(ItemsCount::new(OPERATIONS))
        .bench(|| check_and_assert_verdict(&history, shape));
}

#[divan::bench(args = SHAPES, sample_count = 3)]
fn read_and_check(bencher: Bencher<'_, '_>, shape: BenchShape) {
    let lines = generate_lines(shape);
    bencher.counter(ItemsCount::new(OPERATIONS)).bench(|| {
        check_and_assert_verdict(
            &History::read(lines.as_slice()).expect("the lines are ours"),
            shape,
        )
    });
}

/// Computes Δ, Γ, k-staleness and k-atomicity. Goal: 2 s.
#[divan::bench(args = SHAPES, sample_count = 3)]
fn staleness(bencher: Bencher<'_, '_>, shape: BenchShape) {
    let history = History::read(generate_lines(shape).as_slice()).expect("the lines are ours");
    bencher.counter(ItemsCount::new(OPERATIONS)).bench(|| {
        let registers = RegistersByKey::new(&history);
        black_box((stale_reads(&registers), delta_gamma(&registers), atomicity(&registers)))
    });
}

/// Computes the staleness metrics when a tenth of the reads are stale, as with single-replica
/// reads.
#[divan::bench(sample_count = 3)]
fn staleness_of_a_weak_store(bencher: Bencher<'_, '_>) {
    let history = weak_history();
    bencher.counter(ItemsCount::new(OPERATIONS)).bench(|| {
        let registers = RegistersByKey::new(&history);
        let found = (stale_reads(&registers), delta_gamma(&registers), atomicity(&registers));
        assert!(found.0.stale > OPERATIONS as u64 / 50, "{}", found.0.stale);
        found
    });
}

/// Generates a history of 50 clients on ten keys in which one read in ten is 50 to 54 writes
/// behind.
fn weak_history() -> History {
    let mut rng = ChaCha8Rng::seed_from_u64(9);
    let mut events = Vec::with_capacity(2 * OPERATIONS);
    let mut written = vec![vec![0]; 10];
    for number in 0..OPERATIONS {
        let (client, key) = (number % 50, rng.random_range(0..10_usize));
        let begin_ns = (number / 50 * 1_000_000 + client * 1_000) as u64;
        let end_ns = begin_ns + rng.random_range(100_000..900_000);
        let value = if rng.random_ratio(1, 2) {
            written[key].push(number);
            (number, true)
        } else {
            let back = if rng.random_ratio(1, 10) { rng.random_range(50..55) } else { 0 };
            (written[key].iter().nth_back(back).copied().unwrap_or(0), false)
        };
        events.push((begin_ns, client, key, value, EventType::Invoke));
        events.push((end_ns, client, key, value, EventType::Ok));
    }
    events.sort_by_key(|event| event.0);
    let mut out = Vec::new();
    for (index, (time_ns, client, key, (value, is_write), kind)) in (1..).zip(events) {
        let is_known = value != 0 && (is_write || kind == EventType::Ok);
        let line = OperationLine {
            index,
            time_ns,
            kind,
            process: client as u64,
            f: if is_write { "write" } else { "read" },
            key: Some(&format!("k{key}")),
            value: if is_known {
                OperationLineValue::Number(value as i64)
            } else {
                OperationLineValue::Null
            },
            node: None,
            error: None,
        };
        write_operation(&mut out, &line);
    }
    History::read(out.as_slice()).expect("the lines are ours")
}

/// Writes one history line, as the recorder does. The budget is 100 to 200 ns.
#[divan::bench(sample_size = 1_000)]
fn write_line(bencher: Bencher<'_, '_>) {
    let line = OperationLine {
        index: 123_456,
        time_ns: 12_402_118_377,
        kind: EventType::Ok,
        process: 12,
        f: "write",
        key: Some("k17"),
        value: OperationLineValue::Number(4_000_000_017),
        node: Some("n3"),
        error: None,
    };
    let mut out = Vec::with_capacity(1 << 20);
    bencher.bench_local(|| {
        out.clear();
        write_operation(&mut out, black_box(&line));
        out.len()
    });
}
