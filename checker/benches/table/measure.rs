//! Checks one history file and measures the time and memory that this takes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hint::black_box;
use std::io::{self, BufReader, Write};
use std::path::Path;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use squall_checker::check::{CheckOptions, NodeTraceAvailability};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{ReadOptions, read, read_interpretations};
use squall_checker::linearizability::{Options, check_objects, first_object_violation};
use squall_checker::model::ModelChoice;
use squall_checker::verdict::Verdict;

use super::Result;

/// The verdict on one history and the cost of checking it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CheckMeasurements {
    /// The merged verdict of all keys.
    pub(super) verdict: String,
    /// The algorithms that decided the keys.
    pub(super) algorithms: String,
    /// Time from opening the file until the history is in memory, in milliseconds.
    pub(super) read_ms: f64,
    /// User and system CPU time of all threads, in milliseconds, with a resolution of 10 ms.
    pub(super) cpu_ms: u64,
    /// Peak resident set size.
    pub(super) peak_kb: u64,
}

/// Checks the history in a file and prints the [`CheckMeasurements`] as JSON.
pub(super) fn measure_check(path: &Path) -> Result<()> {
    let started = Instant::now();
    let file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let history = read(file, &ReadOptions::default())?.history;
    let read_ms = started.elapsed().as_secs_f64() * 1e3;
    let results = check_objects(&history, ModelChoice::CasRegister, &Options::default());
    black_box(
        first_object_violation(&results)
            .and_then(|result| result.witness(&history, ModelChoice::CasRegister)),
    );
    let algorithms: BTreeSet<&str> = results.iter().map(|result| result.algorithm()).collect();
    let verdict = Verdict::merge(results.iter().map(|result| result.verdict()));
    print_measurements(verdict, Vec::from_iter(algorithms).join(", "), read_ms)
}

/// Like [`measure_check`], but tries each interpretation and every rule, as `squall check` does.
pub(super) fn measure_full_check(path: &Path) -> Result<()> {
    let started = Instant::now();
    let file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let file = read_interpretations(file, None, &ReadOptions::default(), None)?.interpretations;
    let read_ms = started.elapsed().as_secs_f64() * 1e3;
    let result = check_interpretations(
        &file,
        NodeTraceAvailability::Missing,
        &CheckOptions::default(),
        None,
    );
    print_measurements(result.verdict, "all rules".to_owned(), read_ms)
}

fn print_measurements(verdict: Verdict, algorithms: String, read_ms: f64) -> Result<()> {
    let verdict = match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid => "invalid",
        _ => "unknown",
    };
    let measurements = CheckMeasurements {
        verdict: verdict.to_owned(),
        algorithms,
        read_ms,
        cpu_ms: cpu_ms()?,
        peak_kb: peak_kb()?,
    };
    writeln!(io::stdout(), "{}", serde_json::to_string(&measurements)?)?;
    Ok(())
}

/// Clock ticks per second in `/proc`: 100 on every Linux that runs programs (`USER_HZ`).
const TICKS_PER_SECOND: u64 = 100;

/// Returns the user and system time of this process: fields 14 and 15 of proc_pid_stat(5), located
/// from the end of the parenthesised command name.
fn cpu_ms() -> Result<u64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').ok_or("no name in /proc/self/stat")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    Ok(ticks.sum::<std::result::Result<u64, _>>()? * 1_000 / TICKS_PER_SECOND)
}

/// The peak resident set of this process: `VmHWM` of proc_pid_status(5).
fn peak_kb() -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.ok_or("no VmHWM in /proc/self/status")?.trim();
    Ok(peak.trim_end_matches(" kB").parse()?)
}
