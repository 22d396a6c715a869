//! Benchmarks isolation checking on simulated histories: time, memory and the share of unknown
//! results. `cargo bench -p squall-checker --bench transactions` prints a table;
//! a numeric argument caps the number of transactions.

#![allow(clippy::print_stdout, reason = "a benchmark prints its table")]

mod simulate;

use std::time::Instant;

use simulate::{SimulationSize, StoreIsolation, WriteStyle, simulate};
use squall_checker::files::read_transactions;
use squall_checker::transactions::{IsolationLevel, IsolationReport, Options};

/// Number of blind-write histories sampled to measure the share of unknown results.
const N_SAMPLES: u64 = 200;

fn main() {
    let n_max = std::env::args().filter_map(|text| text.parse().ok()).next().unwrap_or(1_000_000);
    println!("{:>9}  {:<28} {:>9} {:>8}  holds", "", "history", "CPU s", "peak MB");
    let mut n = 100_000;
    while n <= n_max {
        for (name, store, work) in [
            ("lists, serial store", StoreIsolation::Serial, WriteStyle::Append),
            ("lists, snapshots", StoreIsolation::Snapshot, WriteStyle::Append),
            ("registers, read first", StoreIsolation::Serial, WriteStyle::Update),
            ("registers, read first, snap.", StoreIsolation::Snapshot, WriteStyle::Update),
            ("registers, blind", StoreIsolation::Serial, WriteStyle::Write),
        ] {
            print_row(n, name, store, work);
        }
        n *= 10;
    }
    print_unknown_share();
}

/// Parses one simulated history, checks all isolation levels and prints a table row.
fn print_row(n: usize, name: &str, store: StoreIsolation, work: WriteStyle) {
    let size = SimulationSize { transactions: n, clients: 20, keys: 10, writes_per_key: 64 };
    let lines = simulate(store, work, size, 1);
    let began = cpu_s();
    let file = read_transactions(lines.as_bytes(), true).expect("the usual shape");
    let levels =
        IsolationReport::check(&file.transactions, &Options::default()).expect("unique values");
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
fn print_unknown_share() {
    let size =
        SimulationSize { transactions: 1_000, clients: 20, keys: 10, writes_per_key: u32::MAX };
    for store in [StoreIsolation::Serial, StoreIsolation::Snapshot] {
        let (mut n_unknown, began) = (0, Instant::now());
        for seed in 0..N_SAMPLES {
            let lines = simulate(store, WriteStyle::Write, size, seed);
            let file = read_transactions(lines.as_bytes(), true).expect("the usual shape");
            let levels = IsolationReport::check(&file.transactions, &Options::default());
            let levels = levels.expect("unique values");
            n_unknown +=
                usize::from(IsolationLevel::all().any(|level| levels.holds(level).is_none()));
        }
        println!(
            "{store:?} store, 1,000 transactions with blind writes: a level is unknown in {n_unknown} of {N_SAMPLES} histories, {:.3} s each",
            began.elapsed().as_secs_f64() / N_SAMPLES as f64
        );
    }
}

fn read_proc_file(file: &str) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

/// Returns the CPU time of this process in seconds, from fields 14 and 15 of `/proc/self/stat`.
fn cpu_s() -> f64 {
    let stat = read_proc_file("/proc/self/stat");
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0
}

fn peak_mb() -> u64 {
    let status = read_proc_file("/proc/self/status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or_default();
    line.split_whitespace().next().and_then(|kb| kb.parse::<u64>().ok()).unwrap_or(0) >> 10
}
