//! Tests faults against third-party programs. The output of ping, iperf3 and Redis must show each
//! fault while it is active, and not before or after. Redis is also tested under disk faults in
//! `disk/append_only.rs`, and under CPU and memory limits in `limits.rs`.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "part of tests, though outside a #[test]"
)]

#[path = "programs/iperf.rs"]
mod iperf;
#[path = "programs/ping.rs"]
mod ping;
#[path = "programs/redis.rs"]
mod redis;
mod support;

use std::process::Command;

/// Runs `command` to completion and returns its stdout followed by its stderr.
fn combined_output(command: &mut Command) -> String {
    let output = support::program::run_with_timeout(command);
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Returns whether `count` is within five standard deviations of the mean of Binomial(`n`,
/// `share`).
fn fits_binomial(count: u32, n: u32, share: f64) -> bool {
    let (count, n) = (f64::from(count), f64::from(n));
    (count - n * share).abs() <= 5.0 * (n * share * (1.0 - share)).sqrt()
}
