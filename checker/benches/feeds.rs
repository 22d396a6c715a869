//! Benchmarks a million writes with their feed events against a million register operations, from
//! the file to the verdict as in `squall check`.
//!
//! `cargo bench -p squall-checker --bench feeds` takes a few seconds and 400 MB in the temporary
//! directory. Each history is checked in its own process, and the best of five rounds counts. A
//! wrong verdict fails the benchmark; a missed goal does not, as timing depends on the machine.

use std::env;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use squall_checker::check::{CheckOptions, NodeTraceAvailability};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{ReadOptions, read_interpretations};
use squall_checker::verdict::Verdict;

const OPERATIONS: u64 = 1_000_000;
const CLIENTS: u64 = 10;
const KEYS: u64 = 101;
const ROUNDS: usize = 5;

/// Target for the time of the feed history, as a multiple of that of the register history.
const GOAL: f64 = 2.5;

/// Argument that makes a child process check the history file named in the next argument.
const CHECK_TASK: &str = "judge-history";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    if let [task, path] = &env::args().skip(1).collect::<Vec<_>>()[..]
        && task == CHECK_TASK
    {
        return check_file(Path::new(path));
    }
    let dir = env::temp_dir().join(format!("squall-feeds-{}", std::process::id()));
    fs::create_dir_all(&dir)?;
    let best_ms = measure(&dir);
    fs::remove_dir_all(&dir)?;
    let [registers_ms, feed_ms] = best_ms?;
    let ratio = feed_ms / registers_ms;
    let missed = if ratio > GOAL { ": missed" } else { "" };
    writeln!(
        io::stdout(),
        "registers {registers_ms:.0} ms, writes with a feed {feed_ms:.0} ms: {ratio:.2} times (goal {GOAL}{missed})"
    )?;
    Ok(())
}

/// Returns the best times of the register history and the feed history, in milliseconds.
fn measure(dir: &Path) -> Result<[f64; 2]> {
    let paths = ["registers.jsonl", "feed.jsonl"].map(|name| dir.join(name));
    write_history(&paths[0], false)?;
    write_history(&paths[1], true)?;
    let mut best_ms = [f64::INFINITY; 2];
    for _ in 0..ROUNDS {
        for (path, best_ms) in paths.iter().zip(&mut best_ms) {
            let started = Instant::now();
            if !Command::new(env::current_exe()?).arg(CHECK_TASK).arg(path).status()?.success() {
                return Err(format!("`{}` was not judged valid", path.display()).into());
            }
            *best_ms = best_ms.min(started.elapsed().as_secs_f64() * 1e3);
        }
    }
    Ok(best_ms)
}

fn check_file(path: &Path) -> Result<()> {
    let all = read_interpretations(File::open(path)?, None, &ReadOptions::default(), None)?
        .interpretations;
    let result =
        check_interpretations(&all, NodeTraceAvailability::Missing, &CheckOptions::default(), None);
    match result.verdict {
        Verdict::Valid => Ok(()),
        _ => Err(format!("{:?}", result.findings).into()),
    }
}

/// Writes a history in which operations take effect in invocation order, and each overlaps those of
/// all other clients. Without a feed, every second operation is a read.
fn write_history(path: &Path, has_feed: bool) -> Result<()> {
    let mut out = BufWriter::new(File::create(path)?);
    let feed = r#""type":"feed","process":"w0""#;
    if has_feed {
        writeln!(out, r#"{{"time":1,{feed},"f":"watch"}}"#)?;
        writeln!(out, r#"{{"time":2,{feed},"opened":{{"revision":0}}}}"#)?;
    }
    let is_read = |number: u64| !has_feed && number % 2 == 1 && number > 2 * KEYS;
    let fields = |number: u64| {
        let f = if is_read(number) { "read" } else { "write" };
        format!(r#""process":{},"f":"{f}","key":"k{}""#, number % CLIENTS, number % KEYS)
    };
    for step in 1..=OPERATIONS + CLIENTS {
        let time = step * 1_000;
        if let Some(number) = step.checked_sub(CLIENTS).filter(|number| *number > 0) {
            let value = if is_read(number) { number - KEYS } else { number };
            writeln!(out, r#"{{"time":{time},"type":"ok",{},"value":{value}}}"#, fields(number))?;
            if has_feed {
                let event =
                    format!(r#""key":"k{}","value":{value},"revision":{number}"#, number % KEYS);
                writeln!(out, r#"{{"time":{},{feed},"event":{{{event}}}}}"#, time + 1)?;
            }
        }
        if step <= OPERATIONS {
            let value = if is_read(step) { "null".to_owned() } else { step.to_string() };
            writeln!(
                out,
                r#"{{"time":{},"type":"invoke",{},"value":{value}}}"#,
                time + 2,
                fields(step)
            )?;
        }
    }
    if has_feed {
        let time = OPERATIONS * 1_000 + 6_000_000_000;
        writeln!(out, r#"{{"time":{time},{feed},"closed":{{"why":"end","waited_ms":5000}}}}"#)?;
    }
    Ok(out.flush()?)
}
