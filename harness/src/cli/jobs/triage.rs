//! Implements `squall triage`, and the `--triage` option of the commands that judge campaigns.

use std::path::PathBuf;

use anyhow::Result;
use clap::builder::NonEmptyStringValueParser;

use crate::jobs::fuzz::triage::{DEFAULT_PATH, TriageFile};
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall triage`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("decision").required(true))]
pub(in crate::cli) struct TriageArgs {
    /// Names of failures as in a campaign's summary, each with its symptom in brackets
    #[arg(value_name = "FAILURE", required = true)]
    failures: Vec<String>,

    /// Accept the failures as known, with a note or a ticket URL
    #[arg(long, value_name = "NOTE", group = "decision", value_parser = NonEmptyStringValueParser::new())]
    accept: Option<String>,

    /// Declare the failures to be the same as this one
    #[arg(long, value_name = "FAILURE", group = "decision")]
    same_as: Option<String>,

    /// The triage file, which is created if necessary
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    triage: PathBuf,
}

/// The `--triage` option.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TriageFileArgs {
    /// File of accepted failures and of failures that are the same, as written by `squall triage`
    #[arg(long, value_name = "FILE")]
    triage: Option<PathBuf>,
}

impl TriageFileArgs {
    pub(in crate::cli) fn read(&self) -> Result<Option<TriageFile>> {
        self.triage.as_deref().map(TriageFile::read).transpose()
    }
}

/// Adds an entry for each failure to a triage file.
pub(in crate::cli) fn run_triage(args: &TriageArgs) -> Result<u8> {
    let entry =
        TriageFile::deciding(&args.failures, args.accept.as_deref(), args.same_as.as_deref())?;
    let text = entry.append_to(&args.triage)?;
    let lines: String = text.lines().map(|line| format!("  {}\n", escape_text(line))).collect();
    stdout::print(&format!(
        "added to {}:\n{lines}",
        escape_text(&args.triage.display().to_string())
    ));
    Ok(exit::VALID)
}
