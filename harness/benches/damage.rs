//! Measures `squall check` on histories with much damage, beside valid ones of the same kind:
//! `cargo bench -p squall --bench damage`. The goals are at most 3 times the time of the valid
//! history at a million operations, and at most 12 times the time at 100,000.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

const KINDS: [&str; 4] = ["lagging", "frozen", "keys", "set"];

/// Each time is the least of this many checks.
const ROUNDS: usize = 3;

/// Writes operations that follow each other.
struct SequentialHistory {
    out: BufWriter<File>,
    time_ns: u64,
}

impl SequentialHistory {
    fn push(&mut self, process: u64, f: &str, key: u64, value: &str) -> io::Result<()> {
        for (kind, value) in [("invoke", if f == "read" { "null" } else { value }), ("ok", value)] {
            self.time_ns += 500_000;
            let time = self.time_ns;
            writeln!(
                self.out,
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":"k{key}","value":{value}}}"#
            )?;
        }
        Ok(())
    }
}

fn write_history(path: &Path, kind: &str, n: u64, is_valid: bool) -> io::Result<()> {
    let mut history = SequentialHistory { out: BufWriter::new(File::create(path)?), time_ns: 0 };
    match kind {
        "keys" => {
            for key in 0..n / 10 {
                (0..8).try_for_each(|value| history.push(0, "write", key, &value.to_string()))?;
                (1..3).try_for_each(|it| {
                    history.push(it, "read", key, if is_valid { "7" } else { "6" })
                })?;
            }
        }
        "set" => {
            (0..n).try_for_each(|element| history.push(0, "add", 0, &element.to_string()))?;
            let kept: Vec<u64> = (0..n).filter(|it| is_valid || it % 1_000 < 900).collect();
            history.push(1, "read", 0, &serde_json::to_string(&kept)?)?;
        }
        _ => {
            for value in 0..n / 2 {
                history.push(0, "write", 0, &value.to_string())?;
                let (process, old) = match kind {
                    "lagging" => (1, value.saturating_sub(3)),
                    _ => (1 + value % 3, if value % 3 == 2 { 0 } else { value }),
                };
                history.push(
                    process,
                    "read",
                    0,
                    &if is_valid { value } else { old }.to_string(),
                )?;
            }
        }
    }
    history.out.flush()
}

/// Returns the seconds of a plain check, and of one that also writes the page.
fn measure(dir: &Path, kind: &str, n: u64, is_valid: bool) -> io::Result<[f64; 2]> {
    write_history(&dir.join("h.jsonl"), kind, n, is_valid)?;
    let mut least = [f64::MAX; 2];
    for (at, options) in
        [&[][..], &["--report", "r.html"]].into_iter().enumerate().cycle().take(2 * ROUNDS)
    {
        let mut check = Command::new(env!("CARGO_BIN_EXE_squall"));
        check.current_dir(dir).args(["check", "h.jsonl"]).args(options);
        if kind == "set" {
            check.args(["--model", "set"]);
        }
        let began = Instant::now();
        let status = check.stdout(Stdio::null()).stderr(Stdio::null()).status()?;
        assert_eq!(status.code(), Some(i32::from(!is_valid)), "the verdict on `{kind}`");
        least[at] = least[at].min(began.elapsed().as_secs_f64());
    }
    Ok(least)
}

fn main() -> io::Result<()> {
    let (dir, mut out) = (tempfile::tempdir()?, io::stdout());
    writeln!(
        out,
        "| damage | output | valid | invalid | ratio | growth from 100,000 |\n|---|---|---|---|---|---|"
    )?;
    for kind in KINDS {
        let valid = measure(dir.path(), kind, 1_000_000, true)?;
        let invalid = measure(dir.path(), kind, 1_000_000, false)?;
        let short = measure(dir.path(), kind, 100_000, false)?;
        for (at, output) in ["terminal", "page"].into_iter().enumerate() {
            let (valid, invalid) = (valid[at], invalid[at]);
            let (ratio, growth) = (invalid / valid, invalid / short[at]);
            writeln!(
                out,
                "| {kind} | {output} | {valid:.2} s | {invalid:.2} s | {ratio:.1} | {growth:.1} |"
            )?;
        }
    }
    Ok(())
}
