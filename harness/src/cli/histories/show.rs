//! Implements `squall show`, which prints the exact times and values of one operation that a report
//! refers to.

use std::path::PathBuf;

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};

use crate::cli::exact;
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::report::operation_at;
use crate::report::roles::node_with_role;
use crate::results::RunDirectory;
use crate::support::console::formatting::{escape_text, format_count, ns_as_seconds};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};

/// Arguments of `squall show`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ShowArgs {
    /// Run directory or history file; `latest` is the most recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Number of the operation, as shown in the HTML report. Operations are numbered from 1 in
    /// order of invocation
    #[arg(long = "op", value_name = "NUM", required_unless_present = "at")]
    number: Option<u32>,

    /// Instead of printing an operation, show the nodes' files and logs as they were at this time
    /// on the report's timeline, such as `5.5s`. Requires a run recorded with `--exact`
    #[
        arg(
            long, value_name = "TIME", value_parser = exact::parse_moment_ms,
            conflicts_with = "number"
        )
    ]
    at: Option<u64>,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    #[command(flatten)]
    history: HistoryArgs,
}

/// Prints the selected operation or, with `--at`, the nodes' files at that time.
pub(in crate::cli) fn run_show(args: &ShowArgs) -> Result<u8> {
    let input = history_file::resolve_input(&args.input, &args.out)?;
    if let (Some(at_ms), Some(dir)) = (args.at, input.run_dir()) {
        return exact::extract_node_files_at(dir, &args.out, at_ms);
    }
    let Some(number) = args.number else {
        return Err(usage(
            "`--at` shows the nodes' files, which a history file does not contain",
            "pass a run directory instead",
        ));
    };
    let history = history_file::read_history(&input.history_path(), &args.history)?;
    let Some(operation) = operation_at(&history, number) else {
        return Err(usage(
            format!("unknown operation {number}"),
            format!("the operations are numbered 1 to {}", history.operations.len()),
        ));
    };
    stdout::print(&describe_operation(&history, number, operation));
    Ok(exit::VALID)
}

/// Refuses a time on the report's timeline that is after the end of the run.
pub(in crate::cli) fn ensure_time_is_within_run(dir: &RunDirectory, at_ms: u64) -> Result<()> {
    let history = history_file::read_history(&dir.history(), &HistoryArgs::default())?;
    // A run without an end record was cut off, and its recording may go on after the last event.
    let Some(end) = &history.timeline().end else { return Ok(()) };
    if at_ms <= end.time_ns / 1_000_000 {
        return Ok(());
    }
    let (at, end) = (ns_as_seconds(at_ms.saturating_mul(1_000_000)), ns_as_seconds(end.time_ns));
    Err(usage(
        format!("the run ended at {end} s, so it has no state at {at} s"),
        format!("choose a time up to {end}s"),
    ))
}

fn describe_operation(history: &History, number: u32, operation: &Operation) -> String {
    let moment = |time_ns: u64| history.format_time(time_ns, 9);
    let ended = match operation.outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "failed: the operation did not take effect",
        Outcome::Unknown => "unknown: the operation may have taken effect",
    };
    let lines = [Some(operation.invoke_line()), operation.complete_line()]
        .map(|line| line.map_or_else(|| "-".to_owned(), |line| line.to_string()));
    let is_delete = history.function(operation) == "write"
        && history.display_value(operation.argument) == "null";
    let facts = [
        (
            "operation",
            Some(format!(
                "{} of {}",
                format_count(number.into()),
                format_count(history.operations.len() as u64)
            )),
        ),
        (
            "function",
            Some(if is_delete { "delete" } else { history.function(operation) }.to_owned()),
        ),
        ("key", history.key(operation).map(str::to_owned)),
        ("argument", (!is_delete).then(|| history.display_value(operation.argument).into_owned())),
        (
            "result",
            operation
                .observed()
                .filter(|_| !is_delete)
                .map(|seen| history.display_value(seen).into_owned()),
        ),
        ("outcome", Some(ended.to_owned())),
        ("error", history.error_kind(operation).map(str::to_owned)),
        ("invoked", Some(moment(operation.invoked_ns))),
        ("returned", operation.returned_ns().map(moment)),
        ("process", Some(history.process_name(operation.process).into_owned())),
        ("node", history.node(operation).map(|it| node_with_role(history.header.as_ref(), it))),
        ("lines", Some(lines.join(", "))),
    ];
    let present = facts.into_iter().filter_map(|(name, value)| Some((name, value?)));
    present.map(|(name, value)| format!("{name:<10} {}\n", escape_text(&value))).collect()
}
