//! The record stored for each real run of a campaign, with enough detail to repeat and evaluate it.

use std::path::Path;

use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use crate::results::coverage::RunCoverage;

/// The purpose of a run in a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunPurpose {
    /// A search for new failures. Only these runs count towards violation rates.
    Search,
    /// A rerun that measures a failure's reproduction rate.
    Again,
    /// A run of a deliberately broken setting.
    Canary,
    /// A replay of a plan that failed or reached new coverage in an earlier campaign.
    Corpus,
    /// A rerun of a simulated failure on real processes.
    FromSimulator,
}

impl RunPurpose {
    /// Returns whether a failure in such a run is a finding in its own right.
    pub(crate) fn yields_findings(self) -> bool {
        matches!(self, RunPurpose::Search | RunPurpose::Corpus)
    }
}

/// The stored result of one real run of a campaign.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunRecord {
    pub(crate) why: RunPurpose,
    /// The run's number among those with the same purpose. A rerun has the original run's number.
    pub(crate) number: u64,
    /// The attempt number, which distinguishes reruns and retries of one run.
    #[serde(default)]
    pub(crate) attempt: u32,
    /// The `squall run` arguments that repeat the run.
    pub(crate) words: Vec<String>,
    /// The tested system; empty if it is the first argument.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) system: String,
    /// The system's name and version, such as `etcd 3.5.0`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) release: String,
    /// Whether the faults were chosen by coverage, as in releases before 0.2. Such runs do not
    /// count towards rates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) guided: bool,
    /// The run's verdict; `None` if it ended without one.
    pub(crate) verdict: Option<Verdict>,
    /// Name of the failure group, if the run had a violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    /// The decisive finding's message, or else the run's last output.
    #[serde(default)]
    pub(crate) message: String,
    /// The plain-language summary from the run's own report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sentence: Option<String>,
    /// The run's wall-clock duration.
    pub(crate) took_ms: u64,
    /// The run's coverage, listing only the abstract states that were rarely seen before.
    #[serde(default)]
    pub(crate) coverage: RunCoverage,
    /// Total number of abstract states that the run reached.
    #[serde(default)]
    pub(crate) n_sights: u32,
    /// The run directory, relative to the campaign's, if it was kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
}

/// Identifies a run within a campaign by purpose, number and attempt.
pub(crate) type RunId = (RunPurpose, u64, u32);

impl RunRecord {
    pub(crate) fn id(&self) -> RunId {
        (self.why, self.number, self.attempt)
    }

    /// Returns the name of the tested system.
    pub(crate) fn system(&self) -> &str {
        match self.system.as_str() {
            "" => self.words.first().map_or("", String::as_str),
            system => system,
        }
    }

    /// Returns the command that repeats this run.
    pub(crate) fn command(&self) -> String {
        format!("squall run {}", self.words.join(" "))
    }

    /// Returns the plan file that the run replayed, or `None` if its plan was generated.
    pub(crate) fn plan_file(&self) -> Option<&Path> {
        self.words.iter().find_map(|arg| arg.strip_prefix("--plan=")).map(Path::new)
    }

    /// Returns whether the run is an unbiased random sample, and so counts towards rates.
    pub(crate) fn is_random_sample(&self) -> bool {
        self.why == RunPurpose::Search && !self.guided
    }

    /// Returns whether the run directory may be worth keeping: the run is a search or corpus run,
    /// or it reproduced a simulated failure.
    pub(super) fn is_worth_keeping(&self) -> bool {
        self.why.yields_findings()
            || (self.why == RunPurpose::FromSimulator && self.group.is_some())
    }

    /// Returns whether this run failed under faults that were active in none of `others`. That
    /// hints at a different bug with the same message.
    pub(super) fn has_disjoint_faults<'a>(
        &self,
        others: impl Iterator<Item = &'a RunRecord>,
    ) -> bool {
        let faults = &self.coverage.scene;
        !faults.is_empty() && others.into_iter().all(|it| it.coverage.scene.is_disjoint(faults))
    }

    /// Returns whether the run is neither valid nor invalid.
    pub(super) fn is_inconclusive(&self) -> bool {
        !matches!(self.verdict, Some(Verdict::Valid | Verdict::Invalid))
    }
}
