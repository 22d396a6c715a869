//! Implements `squall export`, which converts a saved history to EDN for other checkers, or to
//! Squall's fast-loading binary format.

use std::collections::BTreeSet;
use std::io::{BufWriter, ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use squall_checker::formats::EdnValue;
use squall_checker::formats::export::{ExportOptions, select_key, write_edn};
use squall_checker::formats::interpret::{ReadingQuestion, Relevance};
use squall_checker::formats::{HistoryInterpretations, format_name_list};
use squall_checker::history::History;
use squall_checker::history::binary::write_binary;
use squall_checker::history::operation::Operation;

use crate::jobs::checking::history_file::{
    self, HistoryArgs, HistorySemanticsArgs, parse_edn_value,
};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};

const LISTED_KEYS_MAX: usize = 3;

/// Arguments of `squall export`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ExportArgs {
    /// Run directory or history file to convert; `latest` is the most recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value = "edn")]
    format: ExportFormat,

    /// EDN value to export in place of nil for a register that was never written. Use it for
    /// Knossos, which does not check reads that return nil
    #[arg(long, value_name = "VALUE", value_parser = parse_edn_value)]
    absent: Option<EdnValue>,

    /// Workload to export, if the run had several [default: all for sqh, the first for edn]
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,

    /// Key whose operations to export, without the key in their values. Knossos checks one key at a
    /// time [default: all keys, in `[key value]` pairs]
    #[arg(long, value_name = "KEY")]
    key: Option<String>,

    #[command(flatten)]
    meaning: HistorySemanticsArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ExportFormat {
    /// Jepsen's EDN, for Knossos and Elle
    Edn,
    /// Squall's binary format, which loads faster than text
    Sqh,
}

/// Writes the history to stdout in the requested format.
pub(in crate::cli) fn run_export(args: &ExportArgs) -> Result<u8> {
    let input = history_file::resolve_input(&args.input, &args.out)?;
    let history_args = HistoryArgs { meaning: args.meaning.clone(), ..HistoryArgs::default() };
    let file = history_file::read_history_interpretations(&input.history_path(), &history_args)?;
    ensure_meaning_is_settled(&file)?;
    let history = file.main.history;
    history_file::ensure_history_is_exportable(&history, "an export")?;
    let names: Vec<String> =
        history.extra_field_names().map(|it| format!("`{}`", it.escape_debug())).collect();
    if !names.is_empty() {
        stdout::print_note(&format!(
            "these fields of the history are not exported: {}",
            names.join(", ")
        ));
    }
    let history = select_workload(history, args)?;
    let history = select_exported_key(history, args)?;
    let options = ExportOptions { absent: args.absent.clone() };
    let mut out = BufWriter::new(std::io::stdout().lock());
    let written = match args.format {
        ExportFormat::Edn if has_transactions_and_single_key_ops(&history) => {
            return Err(usage(
                "this history mixes transactions and single-key operations, which the EDN format \
                 cannot distinguish",
                "use `--format sqh` (Squall's binary format), which can hold both kinds of \
                 operations",
            ));
        }
        ExportFormat::Edn => write_edn(&history, &options, &mut out),
        ExportFormat::Sqh => write_binary(&history, &mut out),
    };
    match written.and_then(|()| out.flush()) {
        // A reader that closes the pipe early, such as `head`, is not an error.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(exit::VALID),
        written => written.context("cannot write the history to stdout").map(|()| exit::VALID),
    }
}

/// Refuses a file that `check` would not judge as it stands. An export has only one reading and no
/// extra fields, so its verdict would rest on a guess.
fn ensure_meaning_is_settled(file: &HistoryInterpretations) -> Result<()> {
    let gaps = &file.omissions.gaps;
    if !gaps.fields.is_empty() {
        let option = file.fields.to_fields_option(gaps.items.clone());
        return Err(usage(
            format!("Squall does not know the meaning of {}", format_name_list(&gaps.fields)),
            format!("if this fits the file, add `{option}`; `squall check` explains it"),
        ));
    }
    let mut questions = file.others.iter().filter_map(|reading| reading.question.as_ref());
    match questions.find(|question| question.relevance == Relevance::Always) {
        Some(ReadingQuestion { reason, answer, main_answer, .. }) => {
            Err(usage(reason, format!("export it with {main_answer}, or with {answer}")))
        }
        None => Ok(()),
    }
}

/// Reduces a history of several workloads to the one selected with `--workload`. An EDN export
/// defaults to the first, because other checkers apply one model per file.
fn select_workload(history: History, args: &ExportArgs) -> Result<History> {
    let parts = history.header.as_ref().and_then(|it| it.workload_parts()).unwrap_or_default();
    let names: Vec<&str> = parts.iter().map(|part| part.workload.as_str()).collect();
    let part = match (&args.workload, args.format) {
        (Some(name), _) => parts.iter().find(|part| part.workload == *name).ok_or_else(|| {
            let has = if names.is_empty() {
                "a single workload, so `--workload` does not apply".into()
            } else {
                names.join(", ")
            };
            usage(format!("--workload {name}: no such workload; this history has {has}"), "")
        })?,
        (None, ExportFormat::Edn) if parts.len() > 1 => {
            let (first, others) = (names[0], names[1..].join(", "));
            stdout::print_note(&format!(
                "exporting only the workload {first}; use `--workload` to select another: {others}"
            ));
            &parts[0]
        }
        (None, _) => return Ok(history),
    };
    Ok(History { marks: history.marks.clone(), ..history.extract_workload(part) })
}

/// Reduces a history to the key of `--key`.
fn select_exported_key(history: History, args: &ExportArgs) -> Result<History> {
    if let ExportFormat::Sqh = args.format {
        return match args.key {
            Some(_) => {
                Err(usage("`--key` applies only to EDN", "remove `--key` or `--format sqh`"))
            }
            None => Ok(history),
        };
    }
    let keys = BTreeSet::from_iter(history.operations.iter().map(|it| history.key(it)));
    let names = Vec::from_iter(
        keys.iter().flatten().take(LISTED_KEYS_MAX).map(|it| format!("`{}`", it.escape_debug())),
    );
    let choice = format!("`--key` selects one key, such as {}", names.join(" or "));
    let name = match (&args.key, Vec::from_iter(keys).as_slice()) {
        (Some(_), [] | [None]) => {
            return Err(usage(
                "the operations of this history have no key of their own",
                "remove `--key`",
            ));
        }
        (Some(name), _) => name.clone(),

        (None, [] | [None]) => return Ok(history),
        (None, _) => {
            stdout::print_note(&format!(
                "the values are `[key value]` pairs, which Knossos would misread; {choice}"
            ));
            return Ok(history);
        }
    };
    let message = format!("no operation has the key `{}`", name.escape_debug());
    select_key(history, &name).ok_or_else(|| usage(message, choice))
}

/// Returns whether `history` has both transactions and single-key operations. Such a history is
/// ambiguous in EDN, where a list of micro-operations and a `[key value]` tuple are both vectors.
fn has_transactions_and_single_key_ops(history: &History) -> bool {
    let is_transaction = |operation: &Operation| history.function(operation) == "txn";
    let is_single_key =
        |operation: &Operation| operation.key.is_some() && !is_transaction(operation);
    history.functions.find("txn").is_some()
        && history.operations.iter().any(is_single_key)
        && history.operations.iter().any(is_transaction)
}
