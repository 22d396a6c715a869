//! Summarises which objects were checked and by which algorithm, as a table for `verdict.json` and
//! as one line of text.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::check::{ModelCheckReport, ModelChoiceSource};
use squall_checker::history::History;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use crate::support::command_line::TypedArguments;
use crate::support::console::formatting::{format_count, plural};

/// Maximum number of objects listed individually; a history may have a million keys.
const LISTED_MAX: usize = 1_000;

/// The per-object check results, as written to `verdict.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CheckedObjects {
    /// Name of the consistency model, such as `cas-register`.
    pub model: &'static str,
    /// Where the choice of model came from: `asked` (the user), `declared` (the history's header)
    /// or `guessed` (inferred from the history).
    chosen: &'static str,
    /// Total number of objects, including those not listed.
    n_objects: usize,
    /// Number of objects that each algorithm decided or was the last to attempt.
    algorithms: BTreeMap<&'static str, usize>,
    /// Per-object results, worst verdict first, then in history order.
    objects: Vec<ObjectRow>,
    /// Number of objects omitted from `objects`.
    #[serde(skip_serializing_if = "is_zero")]
    not_listed: usize,
    /// The options of `squall check` that affect the verdict, such as `--model`.
    #[serde(skip)]
    pub(crate) check_options: TypedArguments,
}

/// The check result of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ObjectRow {
    /// The label of the checked object: its key or keys, or an element of a set. `None` if its
    /// operations have no key.
    name: Option<String>,
    operations: usize,
    algorithm: &'static str,
    verdict: Verdict,
    /// Why the verdict is unknown, and how much of the history was proved valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl CheckedObjects {
    /// Builds the table of verdicts for the independently checked objects (usually keys) of a
    /// history.
    pub(super) fn new(history: &History, check_report: &ModelCheckReport) -> CheckedObjects {
        let mut listed: Vec<_> = check_report.objects.iter().collect();
        // The sort is stable, so objects with the same verdict stay in history order.
        listed.light_sort_by_key(|object| std::cmp::Reverse(object.verdict()));
        let rows = listed.into_iter().take(LISTED_MAX).map(|object| ObjectRow {
            name: object.name(history).map(String::from),
            operations: object.n_operations(),
            algorithm: object.algorithm(),
            verdict: object.verdict(),
            reason: object.reason(history),
        });
        CheckedObjects {
            model: if check_report.uses_external_model() {
                "custom model"
            } else {
                check_report.model.name()
            },
            chosen: match check_report.chosen {
                ModelChoiceSource::Asked => "asked",
                ModelChoiceSource::Declared => "declared",
                ModelChoiceSource::Guessed => "guessed",
            },
            n_objects: check_report.objects.len(),
            algorithms: check_report.algorithms.clone(),
            objects: rows.collect(),
            not_listed: check_report.objects.len().saturating_sub(LISTED_MAX),
            check_options: TypedArguments::default(),
        }
    }

    /// Returns a line such as `checked as cas-register: 78 objects (algorithm: zones), 1
    /// (algorithm: frontier)`, or `None` if nothing was checked.
    pub(super) fn summary_line(&self) -> Option<String> {
        let mut shares: Vec<(&str, usize)> =
            self.algorithms.iter().map(|(name, number)| (*name, *number)).collect();
        shares.light_sort_by_key(|(name, number)| (std::cmp::Reverse(*number), *name));
        let (first, rest) = shares.split_first()?;
        if self.n_objects == 0 {
            return Some(format!("checked with {}", first.0));
        }
        let rest = rest.iter().map(|(name, number)| {
            format!(", {} (algorithm: {name})", format_count(*number as u64))
        });
        let first = format!("{} (algorithm: {})", plural(first.1 as u64, "object"), first.0);
        Some(format!("checked as {}: {first}{}", self.model, rest.collect::<String>()))
    }
}
