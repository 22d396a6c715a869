//! Implements `squall triage`, and the `--triage` option of the commands that judge campaigns.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::builder::NonEmptyStringValueParser;

use crate::jobs::fuzz::triage::{DEFAULT_PATH, TriageDecision, TriageFile};
use crate::jobs::trends::failures_below;
use crate::results::failure_id::FailureId;
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall triage`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("decision").required(true))]
pub(in crate::cli) struct TriageArgs {
    /// Ids or names of failures, as in a campaign's summary
    #[arg(value_name = "FAILURE", required = true)]
    failures: Vec<String>,

    /// Accept the failures as known, with a note or a ticket URL
    #[arg(long, value_name = "NOTE", group = "decision", value_parser = NonEmptyStringValueParser::new())]
    accept: Option<String>,

    /// Accept them under all settings [default: under those in the name, or else those with which the
    /// campaigns in the current directory saw them]
    #[arg(long, conflicts_with = "same_as")]
    all_settings: bool,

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
    let decision = match &args.same_as {
        Some(other) => TriageDecision::SameAs(other),
        None => TriageDecision::Accept {
            note: args.accept.as_deref().unwrap_or_default(),
            all_settings: args.all_settings,
        },
    };
    let seen = [".", "results"].map(|root| failures_below(Path::new(root))).concat();
    let entries = TriageFile::deciding(&args.failures, decision, &seen)?;
    let text = entries.append_to(&args.triage)?;
    let lines: String = text.lines().map(|line| format!("  {}\n", escape_text(line))).collect();
    let path = escape_text(&args.triage.display().to_string());
    let ids = Vec::from_iter(entries.ids()).join(", ");
    stdout::print(&format!("added to {path}:\n{lines}id: {ids}\n"));
    for name in entries.unused_entries(&seen) {
        let is_id = name.parse::<FailureId>().is_ok();
        if is_id && !args.all_settings {
            stdout::print_note(&format!(
                "no campaign in this directory has the failure {name}, so its settings are unknown; \
                 if the store has settings, use the command in the summary, or add `--all-settings`"
            ));
        } else if !seen.is_empty() {
            let name = escape_text(&name);
            stdout::print_note(&format!("no campaign in this directory has the failure `{name}`"));
        }
    }
    Ok(exit::VALID)
}
