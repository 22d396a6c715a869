//! Prints the benchmark table. Each history is generated into a file, then read and checked in a
//! separate process.
//!
//! `cargo bench -p squall-checker --bench table` prints the whole table, which takes a few minutes
//! and 1 GB in the temporary directory. `-- C D` selects rows, and `SQUALL_TABLE_OPERATIONS=1e6`
//! caps the length of the histories. A wrong verdict fails the benchmark; a missed goal does not,
//! as timing depends on the machine.

use std::env;
use std::error::Error;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Instant;

mod cases;
#[path = "../../tests/common/certain.rs"]
mod certain;
mod files;
mod measure;
#[path = "../../tests/common/simulate.rs"]
mod simulate;

use self::cases::{BenchCase, cases};
use self::files::BenchFormat;
use self::measure::{CheckMeasurements, measure_check, measure_full_check};

/// Child process tasks: `GENERATE_TASK` takes a case name and a file, the others take a file.
const GENERATE_TASK: &str = "make-history";
const CHECK_TASK: &str = "judge-history";
const FULL_CHECK_TASK: &str = "check-file";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match args[..] {
        [GENERATE_TASK, name, path] => {
            generate_history(name, Path::new(path)).map(|()| ExitCode::SUCCESS)
        }
        [CHECK_TASK, path] => measure_check(Path::new(path)).map(|()| ExitCode::SUCCESS),
        [FULL_CHECK_TASK, path] => measure_full_check(Path::new(path)).map(|()| ExitCode::SUCCESS),
        _ => print_table(&args),
    }
}

/// Writes a case's history file. Prints its length and whether its fault is certain to be
/// observable.
fn generate_history(name: &str, path: &Path) -> Result<()> {
    let case = cases().into_iter().find(|case| case.name == name).ok_or("no such case")?;
    let mut flags = case.flags;
    flags.operations = flags.operations.min(operations_max()?);
    let simulated = simulate::simulate(&flags);
    let mut out = BufWriter::with_capacity(1 << 20, File::create(path)?);
    case.format.write(&simulated.operations, case.tick_ns, &mut out)?;
    out.flush()?;
    writeln!(io::stdout(), "{} {}", simulated.operations.len(), simulated.is_certain)?;
    Ok(())
}

fn operations_max() -> Result<usize> {
    match env::var("SQUALL_TABLE_OPERATIONS") {
        Ok(text) => Ok(text
            .parse::<f64>()
            .map_err(|error| format!("SQUALL_TABLE_OPERATIONS: {error}: `{text}`"))?
            as usize),
        Err(_) => Ok(usize::MAX),
    }
}

fn print_table(args: &[&str]) -> Result<ExitCode> {
    let selected: Vec<&&str> = args.iter().filter(|word| !word.starts_with('-')).collect();
    let dir = env::temp_dir().join(format!("squall-table-{}", std::process::id()));
    fs::create_dir_all(&dir)?;
    let mut out = io::stdout();
    writeln!(
        out,
        "| history | operations | verdict | decided by | wall | of it reading | CPU | peak RSS | goal |\n|---|---|---|---|---|---|---|---|---|"
    )?;
    let mut wrong = Vec::new();
    for case in cases() {
        if !selected.is_empty() && !selected.iter().any(|name| **name == case.name) {
            continue;
        }
        let row = run_case(&case, &dir.join("history.jsonl"));
        // History files are large, so free the space before generating the next one.
        fs::remove_file(dir.join("history.jsonl"))?;
        let row = row?;
        writeln!(out, "{}", row.text)?;
        out.flush()?;
        if !row.has_expected_verdict {
            wrong.push(case.name);
        }
    }
    fs::remove_dir(&dir)?;
    if wrong.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    writeln!(io::stderr(), "wrong verdicts: {}", wrong.join(", "))?;
    Ok(ExitCode::FAILURE)
}

struct BenchRow {
    text: String,
    has_expected_verdict: bool,
}

fn run_case(case: &BenchCase, path: &Path) -> Result<BenchRow> {
    let generated = run_child([OsStr::new(GENERATE_TASK), case.name.as_ref(), path.as_ref()])?;
    let (operations, is_certain) =
        generated.trim().split_once(' ').ok_or("the maker said nothing")?;
    let task = if let BenchFormat::Operations = case.format { CHECK_TASK } else { FULL_CHECK_TASK };
    let started = Instant::now();
    let checked = run_child([OsStr::new(task), path.as_ref()])?;
    let wall_ms = started.elapsed().as_secs_f64() * 1e3;
    let measurements: CheckMeasurements = serde_json::from_str(&checked)?;
    let expected = match (case.is_fault_free(), is_certain) {
        (true, _) => Some("valid"),
        (false, "true") => Some("invalid"),
        (false, _) => None,
    };
    let missed = wall_ms > case.goal_ms
        || case.goal_mb.is_some_and(|goal_mb| measurements.peak_kb > goal_mb * 1_024);
    let uncertain = if expected.is_none() { " (fault may not show)" } else { "" };
    Ok(BenchRow {
        text: format!(
            "| {} | {operations} | {}{uncertain} | {} | {wall_ms:.0} ms | {:.0} ms | {} ms | {:.0} MB | {}{} |",
            case.name,
            measurements.verdict,
            measurements.algorithms,
            measurements.read_ms,
            measurements.cpu_ms,
            measurements.peak_kb as f64 / 1_024.0,
            case.goal_text(),
            if missed { ": missed" } else { "" },
        ),
        has_expected_verdict: expected.is_none_or(|expected| expected == measurements.verdict),
    })
}

/// Runs this program again with a task, and returns what it printed.
fn run_child<const N: usize>(task: [&OsStr; N]) -> Result<String> {
    let output = Command::new(env::current_exe()?).args(task).output()?;
    if !output.status.success() {
        return Err(format!(
            "{task:?}: {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )
        .into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
