//! The record stored for each real run of a campaign, with enough detail to repeat and evaluate it.

use std::collections::BTreeSet;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_checker::check::Rule;
use squall_checker::verdict::Verdict;

use super::store::PLANS;
use crate::jobs::fuzz::experiments::removed_family;
use crate::results::OutputFolder;
use crate::results::coverage::RunCoverage;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::{RunEnding, RunViolation};
use crate::results::symptom::FaultNeed;
use crate::stores::program::WrappedProgram;
use crate::support::codec;
use crate::support::command_line::SquallCommand;

/// The purpose of a run in a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunPurpose {
    /// A search for new failures. Only these runs count towards violation rates.
    Search,
    /// A rerun of a failed run, to measure how often the failure reproduces.
    Again,
    /// A run of a deliberately broken configuration, to confirm that the campaign can detect
    /// violations.
    Canary,
    /// A replay of a plan that failed in an earlier campaign.
    Corpus,
    /// A rerun of a simulated failure on real processes.
    FromSimulator,
    /// A rerun of a failed run without some of its faults, to learn what the failure needs.
    Experiment,
}

impl RunPurpose {
    /// Returns whether runs with this purpose look for failures, rather than confirm a known one or
    /// test the campaign itself.
    pub(crate) fn is_search_or_corpus(self) -> bool {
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
    /// The command-line arguments to pass to `squall run` to repeat this run.
    pub(crate) words: Vec<String>,
    /// Name of the tested system; empty if the name is the first element of `words`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) system: String,
    /// The system's name and version, such as `etcd 3.5.0`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) release: String,
    /// The values of a cluster file's settings, such as `sync=off`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) settings: String,
    /// The program that served the clients, if the program under test only started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) served_by: Option<WrappedProgram>,
    /// Whether the faults were chosen by coverage feedback instead of at random, as Squall did
    /// before version 0.2. Such runs are left out of violation rates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) guided: bool,
    /// The run's verdict; `None` if it ended without one.
    pub(crate) verdict: Option<Verdict>,
    #[serde(default)]
    pub(crate) ending: RunEnding,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) violations: Vec<RunViolation>,
    /// The name of the run's first failure, for other programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    /// The message of the finding that determined the verdict or, if there is none, the last output
    /// of the run.
    #[serde(default)]
    pub(crate) message: String,
    /// Whether the run was inconclusive and a node stopped serving in it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stopped_serving: bool,
    /// Whether a violation rested on a guess.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) rests_on_guess: bool,
    /// Whether the harness stalled for so long that liveness could not be checked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) overloaded: bool,
    /// The plain-language summary from the run's own report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sentence: Option<String>,
    /// The run's wall-clock duration.
    pub(crate) took_ms: u64,
    /// The cluster states that the run reached, which guide the fuzzer. Only states that are rarely
    /// seen are stored.
    #[serde(default)]
    pub(crate) coverage: RunCoverage,
    /// The fault kinds whose pairs the campaign covers, if this run was given some of those pairs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) paired_kinds: BTreeSet<String>,
    /// Number of coverage states that the run reached, including the common ones that `coverage`
    /// omits.
    #[serde(default)]
    pub(crate) n_sights: u32,
    /// Path of the run directory relative to the campaign directory; `None` if it was not kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
    /// The campaign's own copy of the corpus plan that the run replayed, relative to the campaign
    /// directory. Valid runs have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) plan_copy: Option<PathBuf>,
    /// Whether the run tested a running cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) live: bool,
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
    pub(crate) fn rerun_command(&self) -> String {
        let word = |word: &String| match &self.plan_copy {
            Some(copy) if word.starts_with("--plan=") => format!("--plan={}", copy.display()),
            _ => word.clone(),
        };
        SquallCommand::new("run")
            .args(self.words.iter().map(word))
            .flag_if("--live", self.live)
            .to_string()
    }

    /// Copies the plan that the run replayed into the campaign's `folder`, because the corpus
    /// may be on another machine, and evicts plans.
    pub(in crate::jobs::fuzz) fn save_plan_in(&mut self, folder: &OutputFolder) {
        let Some(original) = self.plan_file().filter(|_| self.verdict != Some(Verdict::Valid))
        else {
            return;
        };
        let kept = self.folder.as_ref().map(|dir| Path::new(dir).join("plan.json"));
        let mut sources = [self.plan_copy.take(), kept, Some(original)].into_iter().flatten();
        let variant = (self.why == RunPurpose::Experiment).then(|| format!("-{}", self.attempt));
        let name = format!("{PLANS}/{}{}.json", self.number, variant.unwrap_or_default());
        if let Some(plan) = sources.find_map(|path| codec::read_file(path).ok())
            && folder.write(&name, &plan).is_ok()
        {
            self.plan_copy = Some(name.into());
        }
    }

    /// Decides which violations count as failures. The consequences of the first one do not, unless
    /// `all` must count. A consequent outage never does: it has no kind, so an entry that accepted it
    /// would accept any other outage too.
    pub(crate) fn count_failures(&mut self, all: bool) {
        let root = self.violations.first().map(|it| it.key.rule.clone()).unwrap_or_default();
        for RunViolation { key, failure, .. } in &mut self.violations {
            if !is_consequence(&key.rule, &root) || all && !key.rule.is_about_service() {
                failure.get_or_insert_with(|| key.clone());
            }
        }
        self.group = self.violations.iter().find_map(|it| Some(it.failure.as_ref()?.to_string()));
    }

    /// Returns the failures of this run. Two of its violations may be the same failure.
    pub(crate) fn failures(&self) -> impl Iterator<Item = &FailureKey> + Clone {
        self.violations.iter().filter_map(|it| it.failure.as_ref())
    }

    pub(crate) fn has_failed(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Returns the violation that counts as `failure`.
    pub(crate) fn violation_of(&self, failure: &FailureKey) -> Option<&RunViolation> {
        self.violations.iter().find(|it| it.failure.as_ref() == Some(failure))
    }

    /// Returns whether the run shows that `failure` did not occur in it. It does if its rule was
    /// decided, and all violations are of other kinds or shapes.
    pub(crate) fn rules_out(&self, failure: &FailureKey) -> bool {
        let (failure, keys) =
            (failure.without_needs(), || self.violations.iter().map(|it| &it.key));
        let is_examined = self.ending == RunEnding::Complete && !failure.rule.is_missing()
            || keys().any(|it| it.is_of_rule(&failure) && !it.symptom.is_empty());
        self.verdict == Some(Verdict::Valid)
            || is_examined && !keys().any(|it| it.is_same(&failure))
    }

    /// Returns whether the run had the plan of `first`, and was started to repeat that run.
    pub(in crate::jobs::fuzz) fn is_rerun_of(&self, first: &RunRecord) -> bool {
        let (why, after) = first.rerun_series();
        (self.why, self.plan_id()) == (why, first.plan_id()) && self.attempt > after
    }

    /// Returns the purpose of the reruns of this run, and the attempt after which they begin.
    pub(in crate::jobs::fuzz) fn rerun_series(&self) -> (RunPurpose, u32) {
        match self.why {
            RunPurpose::Search | RunPurpose::Corpus => (RunPurpose::Again, 0),
            RunPurpose::FromSimulator => (self.why, 0),
            why => (why, self.attempt),
        }
    }

    /// Identifies the plan of a run that is no canary and stems from no simulation.
    pub(in crate::jobs::fuzz) fn plan_id(&self) -> (u64, Option<FaultNeed>) {
        (self.number, removed_family(self))
    }

    /// Returns the plan file that the run replayed, or `None` if its plan was generated.
    pub(crate) fn plan_file(&self) -> Option<PathBuf> {
        crate::plan::options::run_options::RunOptions::parse(&self.words).ok()?.plan
    }

    /// Returns whether the run counts towards violation rates, which requires that its faults were
    /// chosen at random.
    pub(crate) fn counts_towards_rates(&self) -> bool {
        self.why == RunPurpose::Search && !self.guided
    }

    /// Returns whether the run had a violation for which none of the `kept` runs can stand. One can if
    /// every need that experiments might settle would leave the two in the same failure.
    pub(in crate::jobs::fuzz) fn has_first_example<'a>(
        &self,
        kept: impl Iterator<Item = &'a RunRecord> + Clone,
    ) -> bool {
        let stands_for = |other: &RunViolation, own: &RunViolation| {
            (other.key.without_needs(), &other.failure) == (own.key.without_needs(), &own.failure)
                && other.key.symptom.needs.iter().all(|need| own.key.symptom.needs.contains(need))
        };
        let examples = || kept.clone().flat_map(|it| &it.violations);
        self.violations.iter().any(|own| !examples().any(|other| stands_for(other, own)))
    }

    /// Returns whether this run failed under faults that none of the runs in `others` failed under.
    /// That hints at a different bug with the same message.
    pub(in crate::jobs::fuzz) fn shares_no_fault_with<'a>(
        &self,
        others: impl Iterator<Item = &'a RunRecord>,
    ) -> bool {
        let faults = &self.coverage.scene;
        !faults.is_empty() && others.into_iter().all(|it| it.coverage.scene.is_disjoint(faults))
    }

    /// Returns whether the run looked for failures, and a node stopped serving in it although the
    /// machine was not overloaded.
    pub(in crate::jobs::fuzz) fn shows_node_stopped_serving(&self) -> bool {
        self.why.is_search_or_corpus() && self.stopped_serving && !self.overloaded
    }

    /// Returns what the run is an example of. A campaign keeps a few directories of each kind.
    pub(in crate::jobs::fuzz) fn example_kind(&self) -> RunExampleKind {
        RunExampleKind {
            failure: self.failures().next().cloned(),
            stopped_serving: self.stopped_serving,
            rests_on_guess: self.rests_on_guess,
        }
    }

    /// Returns whether this is the second attempt of a run, and as inconclusive as the first.
    pub(in crate::jobs::fuzz) fn is_inconclusive_retry(&self) -> bool {
        self.why == RunPurpose::Search && self.attempt > 0 && self.is_inconclusive()
    }

    /// Returns whether the run is neither valid nor invalid.
    pub(in crate::jobs::fuzz) fn is_inconclusive(&self) -> bool {
        !matches!(self.verdict, Some(Verdict::Valid | Verdict::Invalid))
    }
}

/// The properties by which runs can stand in for each other as examples.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::jobs::fuzz) struct RunExampleKind {
    failure: Option<FailureKey>,
    stopped_serving: bool,
    rests_on_guess: bool,
}

/// Returns whether a violation of `rule` follows from that of `root` in the same run.
fn is_consequence(rule: &Rule, root: &Rule) -> bool {
    match root {
        _ if rule == root => false,
        Rule::Crash | Rule::Readiness | Rule::Recovery => rule.is_about_service(),
        // The traces of a built-in store show the cause of what its clients saw.
        _ if root.is_about_traces() => !matches!(rule, Rule::Log | Rule::Assertion(_)),
        _ => false,
    }
}
