//! Implements `squall export`, which converts a saved history to EDN for other checkers, or to
//! Squall's fast-loading binary format.

use std::io::{BufWriter, ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use squall_checker::formats::EdnValue;
use squall_checker::formats::export::{ExportOptions, write_edn};
use squall_checker::history::History;
use squall_checker::history::binary::write_binary;
use squall_checker::history::operation::Operation;
use squall_checker::history::parts::parts;

use crate::exit::{self, usage};
use crate::options::history_file::{self, HistoryArgs, MeaningArgs, edn_value};
use crate::report::stdout;

/// What `squall export` takes.
#[derive(Debug, clap::Args)]
pub(super) struct ExportArgs {
    /// Run directory or history file to convert; `latest` is the most recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value = "edn")]
    format: Target,

    /// EDN value to export in place of nil for a register that was never written. Use it for
    /// Knossos, which does not check reads that return nil
    #[arg(long, value_name = "VALUE", value_parser = edn_value)]
    absent: Option<EdnValue>,

    /// Workload to export, if the run had several [default: all for sqh, the first for edn]
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,

    #[command(flatten)]
    meaning: MeaningArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Target {
    /// Jepsen's EDN, for Knossos and Elle
    Edn,
    /// Squall's binary format, which loads faster than text
    Sqh,
}

/// Writes the history to stdout in the requested format.
pub(super) fn export(args: &ExportArgs) -> Result<u8> {
    let input = history_file::open(&args.input, &args.out)?;
    let reading = HistoryArgs { meaning: args.meaning.clone(), ..HistoryArgs::default() };
    let history = history_file::read(&input.history(), &reading)?;
    history_file::refuse_unportable(&history, "an export")?;
    let names: Vec<String> =
        history.extra_field_names().map(|it| format!("`{}`", it.escape_debug())).collect();
    if !names.is_empty() {
        stdout::note(&format!(
            "these fields of the history are not exported: {}",
            names.join(", ")
        ));
    }
    let history = chosen(history, args)?;
    let options = ExportOptions { absent: args.absent.clone() };
    let mut out = BufWriter::new(std::io::stdout().lock());
    let written = match args.format {
        Target::Edn if mixes_transactions(&history) => {
            return Err(usage(
                "this history mixes transactions and single-key operations, which the EDN format \
                 cannot distinguish",
                "use `--format sqh` (Squall's binary format), which can hold both kinds of \
                 operations",
            ));
        }
        Target::Edn => write_edn(&history, &options, &mut out),
        Target::Sqh => write_binary(&history, &mut out),
    };
    match written.and_then(|()| out.flush()) {
        // A reader that closes the pipe early, such as `head`, is not an error.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(exit::VALID),
        written => written.context("cannot write the history to stdout").map(|()| exit::VALID),
    }
}

/// Selects the workload to export. EDN gets a single one, since its readers use one model per file.
fn chosen(history: History, args: &ExportArgs) -> Result<History> {
    let parts = history.header.as_ref().and_then(parts).unwrap_or_default();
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
        (None, Target::Edn) if parts.len() > 1 => {
            let (first, others) = (names[0], names[1..].join(", "));
            stdout::note(&format!(
                "exporting only the workload {first}; use `--workload` to select another: {others}"
            ));
            &parts[0]
        }
        (None, _) => return Ok(history),
    };
    Ok(History { marks: history.marks.clone(), ..part.of(&history) })
}

/// Returns whether `history` has both transactions and single-key operations. EDN writes their
/// values as lists and tuples, and a reader picks one interpretation for the whole history.
fn mixes_transactions(history: &History) -> bool {
    let is_transaction = |operation: &Operation| history.function(operation) == "txn";
    let of_a_key = |operation: &Operation| operation.key.is_some() && !is_transaction(operation);
    history.functions.find("txn").is_some()
        && history.operations.iter().any(of_a_key)
        && history.operations.iter().any(is_transaction)
}
