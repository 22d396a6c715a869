//! Measures the cost of a clock fault: changing the skew, and reading the clock. Run it with `cargo
//! bench -p squall-nemeses --bench clock`.
//!
//! Targets (issue 5): a change takes under 10 us, and a reading under 15 ns more than without
//! redirection. Readings are timed in child processes of this binary, alternately with and without
//! redirection.

#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark talks to its reader and stops when it cannot measure"
)]

use std::hint::black_box;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use nix::time::{ClockId, clock_gettime};
use squall_nemeses::clock::{ClockPage, ClockSkew, Strobe, spawn};

const READER_VAR: &str = "SQUALL_CLOCK_BENCH";
const N_READINGS: u32 = 2_000_000;
const N_ROUNDS: usize = 15;
const N_CHANGES: usize = 20_000;

fn main() {
    if std::env::var_os(READER_VAR).is_some() {
        return print_reading_ns();
    }
    let dir = tempfile::tempdir().unwrap();
    let mut page = ClockPage::create(&dir.path().join("page")).unwrap();
    println!("change              {}", measure_skew_changes(&mut page));
    let strobe = Strobe { offset_ms: 100, period_ms: 10 };
    let skew = ClockSkew { offset_ms: 1000, drift_ppm: 100, strobe: Some(strobe), frozen: false };
    let [mut bare, mut healthy, mut skewed] = [const { Vec::new() }; 3];
    for _ in 0..N_ROUNDS {
        bare.push(measure_reading_ns(|command| command.spawn()));
        page.set(&ClockSkew::default()).unwrap();
        healthy.push(measure_reading_ns(|command| {
            Ok(spawn(command, page.path(), Command::spawn).unwrap().0)
        }));
        page.set(&skew).unwrap();
        skewed.push(measure_reading_ns(|command| {
            Ok(spawn(command, page.path(), Command::spawn).unwrap().0)
        }));
    }
    let bare_ns = median(&mut bare);
    println!("reading, bare       {bare_ns:.1} ns");
    for (name, mut samples) in [("redirected, right", healthy), ("redirected, wrong", skewed)] {
        let ns = median(&mut samples);
        println!("reading, {name} {ns:.1} ns ({:+.1} ns, ratio {:.2})", ns - bare_ns, ns / bare_ns);
    }
}

fn measure_skew_changes(page: &mut ClockPage) -> String {
    let mut took_us: Vec<f64> = (0..N_CHANGES)
        .map(|round| {
            let skew = ClockSkew {
                offset_ms: round as i64,
                drift_ppm: round as i64 % 2,
                ..ClockSkew::default()
            };
            page.set(&skew).unwrap().duration_ns as f64 / 1e3
        })
        .collect();
    let median_us = median(&mut took_us);
    format!(
        "{median_us:.2} us median, {:.2} us at the 99th percentile",
        took_us[N_CHANGES * 99 / 100]
    )
}

/// Returns the mean time of one wall-clock reading in the child that `start` spawns.
fn measure_reading_ns(start: impl FnOnce(&mut Command) -> std::io::Result<Child>) -> f64 {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(READER_VAR, "1").stdout(Stdio::piped());
    let mut child = start(&mut command).unwrap();
    let mut output = String::new();
    child.stdout.take().unwrap().read_to_string(&mut output).unwrap();
    child.wait().unwrap();
    output.trim().parse().unwrap()
}

fn print_reading_ns() {
    // The monotonic clock is never skewed, so it can time the loop.
    let start = Instant::now();
    for _ in 0..N_READINGS {
        black_box(clock_gettime(ClockId::CLOCK_REALTIME).unwrap());
    }
    println!("{}", start.elapsed().as_nanos() as f64 / f64::from(N_READINGS));
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}
