//! Benchmarks isolation checking on simulated histories: time, memory and the share of unknown
//! results. `cargo bench -p squall-checker --bench transactions` prints the table of
//! docs/benchmarks.md; a numeric argument caps the number of transactions.

#![allow(clippy::print_stdout, reason = "a benchmark prints its table")]

mod simulate;

use std::time::Instant;

use simulate::{Size, Store, Work, simulate};
use squall_checker::transactions::{Level, Levels, Options, scan};

/// Number of blind-write histories sampled to measure the share of unknown results.
const TRIED: u64 = 200;

fn main() {
    let most = std::env::args().filter_map(|text| text.parse().ok()).next().unwrap_or(1_000_000);
    println!("{:>9}  {:<28} {:>9} {:>8}  holds", "", "history", "CPU s", "peak MB");
    let mut n = 100_000;
    while n <= most {
        for (name, store, work) in [
            ("lists, serial store", Store::Serial, Work::Append),
            ("lists, snapshots", Store::Snapshot, Work::Append),
            ("registers, read first", Store::Serial, Work::Update),
            ("registers, read first, snap.", Store::Snapshot, Work::Update),
            ("registers, blind", Store::Serial, Work::Write),
        ] {
            row(n, name, store, work);
        }
        n *= 10;
    }
    unknown();
}

/// Parses one simulated history, checks all isolation levels and prints a table row.
fn row(n: usize, name: &str, store: Store, work: Work) {
    let size = Size { transactions: n, clients: 20, keys: 10, writes_per_key: 64 };
    let lines = simulate(store, work, size, 1);
    let began = cpu_s();
    let all = scan(lines.as_bytes(), true).expect("bytes can be read").expect("the usual shape");
    let levels = Levels::of(&all.expect("a history"), &Options::default()).expect("unique values");
    let strongest: Vec<String> = levels.strongest.iter().map(ToString::to_string).collect();
    println!(
        "{n:>9}  {name:<28} {:>9.2} {:>8}  {}",
        cpu_s() - began,
        peak_mb().saturating_sub(lines.len() as u64 >> 20),
        strongest.join(", ")
    );
}

/// Prints how often a level stays undecided for 1,000 blind-write transactions of 20 clients on 10
/// keys that are never retired.
fn unknown() {
    let size = Size { transactions: 1_000, clients: 20, keys: 10, writes_per_key: u32::MAX };
    for store in [Store::Serial, Store::Snapshot] {
        let (mut open, began) = (0, Instant::now());
        for seed in 0..TRIED {
            let lines = simulate(store, Work::Write, size, seed);
            let all = scan(lines.as_bytes(), true).expect("bytes").expect("the usual shape");
            let levels = Levels::of(&all.expect("a history"), &Options::default());
            let levels = levels.expect("unique values");
            open += usize::from(Level::all().any(|level| levels.holds(level).is_none()));
        }
        println!(
            "{store:?} store, 1,000 transactions with blind writes: a level is unknown in {open} of {TRIED} histories, {:.3} s each",
            began.elapsed().as_secs_f64() / TRIED as f64
        );
    }
}

fn proc(file: &str) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

/// Returns the CPU time of this process in seconds, from fields 14 and 15 of `/proc/self/stat`.
fn cpu_s() -> f64 {
    let stat = proc("/proc/self/stat");
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0
}

fn peak_mb() -> u64 {
    let status = proc("/proc/self/status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or_default();
    line.split_whitespace().next().and_then(|kb| kb.parse::<u64>().ok()).unwrap_or(0) >> 10
}
