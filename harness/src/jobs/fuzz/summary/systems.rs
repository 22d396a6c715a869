//! Aggregates a campaign's runs per system release, with real and simulated runs kept separate, and
//! bounds the violation rate of each.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::check::assertions::AssertionOutcome;
use squall_checker::verdict::Verdict;

use crate::jobs::fuzz::RunRecord;
use crate::jobs::fuzz::batch::{BatchCounts, BatchRecord};
use crate::jobs::fuzz::pairs::FaultPairCoverage;
use crate::jobs::fuzz::state_counts::unseen_state_probability;
use crate::jobs::{AssertionCounts, JobAccount};
use crate::plan::options::plan::is_cluster_file;
use crate::results::coverage::steps_not_taken;
use crate::results::failure_key::with_settings;
use crate::support::console::formatting::escape_text;
use crate::support::statistics::rate_upper_bound;

/// Statistics of the runs of one system release, either all real or all simulated. Coverage-guided
/// runs are left out, because they would bias the rates.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct SystemRunStats {
    pub(crate) system: String,
    /// Name and version, such as `raft 0.1.0`.
    pub(crate) release: String,
    /// The values of a cluster file's settings, such as `sync=off`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) settings: String,
    pub(crate) simulated: bool,
    pub(crate) valid: u32,
    pub(crate) invalid: u32,
    pub(crate) undecided: u32,
    /// Upper bound of the violation rate at 95 % confidence.
    pub(crate) rate_at_most: f64,
    /// Like `rate_at_most`, but counts every inconclusive run as a violation.
    pub(crate) rate_at_most_with_undecided: f64,
    /// Faults that took effect, by kind.
    pub(crate) faults: BTreeMap<String, u64>,
    /// What the simulated runs tested, for the account of the campaign.
    #[serde(skip)]
    pub(crate) account: JobAccount,
    /// The pairs of fault kinds that overlapped. Only real runs record them.
    pub(crate) pairs: FaultPairCoverage,
    /// The steps that conclusive runs of a cluster file took to show what the store hides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) steps: Option<BTreeSet<String>>,
    /// For each rare situation, such as `two leaders at once`, the number of runs in which it
    /// occurred.
    pub(crate) rare: BTreeMap<String, u64>,
    /// The assertions of drivers and nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) assertions: Vec<AssertionCounts>,
    /// Good–Turing estimate of how much coverage is missing: the probability that the next cluster
    /// state observed is one that no run has reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unseen: Option<f64>,
}

impl SystemRunStats {
    /// Returns the release and its settings.
    pub(in crate::jobs::fuzz) fn title(&self) -> String {
        with_settings(&self.release, &self.settings)
    }

    /// Names the steps that no conclusive run has taken, if there are any.
    pub(in crate::jobs::fuzz) fn describe_missing_steps(&self) -> Option<String> {
        let missing = steps_not_taken(self.steps.as_ref()?);
        (!missing.is_empty()).then(|| {
            format!("not tested on {}: {}", escape_text(&self.title()), missing.join("; "))
        })
    }

    /// Returns the number of runs, whatever their verdict.
    pub(crate) fn total(&self) -> u32 {
        self.valid + self.invalid + self.undecided
    }
}

/// Grouping key: whether the runs are simulated, the system, its release and its settings.
type RunStatsKey = (bool, String, String, String);

/// Accumulates the statistics of one release.
#[derive(Default)]
struct RunStatsBuilder<'a> {
    runs: SystemRunStats,
    /// For each cluster state that coverage tracking distinguishes, the number of runs that reached
    /// it.
    state_counts: BTreeMap<&'a str, u32>,
    n_state_visits: u64,
    assertions: Vec<&'a AssertionOutcome>,
}

/// Returns run statistics for each version of each system, with real and simulated runs kept apart.
/// Coverage-guided runs are left out, because they would bias the failure rates.
pub(in crate::jobs::fuzz) fn tally_by_release<'a>(
    records: &[&'a RunRecord],
    batches: impl Iterator<Item = &'a BatchRecord>,
    version: &str,
) -> Vec<SystemRunStats> {
    let mut tallies: BTreeMap<RunStatsKey, RunStatsBuilder<'a>> = BTreeMap::new();
    let known = || records.iter().filter(|it| it.counts_towards_rates() && !it.release.is_empty());
    for record in records.iter().filter(|record| record.counts_towards_rates()) {
        // A run that left no history tested the same release as the runs around it.
        let nearest = || {
            let same = known().filter(|other| other.system() == record.system());
            same.min_by_key(|other| other.number.abs_diff(record.number))
        };
        let is_unknown = record.release.is_empty() && record.is_inconclusive();
        let with_release = is_unknown.then(nearest).flatten().unwrap_or(record);
        let release = match with_release.release.as_str() {
            // The version of a cluster file's system is unknown unless the file reports it.
            "" if is_cluster_file(record.system()) => record.system().to_owned(),
            "" => format!("{} {version}", record.system()),
            release => release.to_owned(),
        };
        let key = (false, record.system().to_owned(), release, record.settings.clone());
        tallies.entry(key).or_default().add_run(record);
    }
    for batch in batches.filter(|batch| !batch.guided) {
        for (system, counts) in &batch.systems {
            let key = (true, system.clone(), format!("{system} {version}"), String::new());
            tallies.entry(key).or_default().add_simulated_batch(counts);
        }
    }
    tallies.into_iter().map(|(key, sum)| sum.into_stats(key)).collect()
}

impl<'a> RunStatsBuilder<'a> {
    fn add_run(&mut self, record: &'a RunRecord) {
        match record.verdict {
            Some(Verdict::Valid) => self.runs.valid += 1,
            Some(Verdict::Invalid) => self.runs.invalid += 1,
            _ => self.runs.undecided += 1,
        }
        self.runs.pairs.add_run(record);
        let coverage = &record.coverage;
        if let Some(steps) = &coverage.steps
            && is_cluster_file(record.system())
        {
            let taken = self.runs.steps.get_or_insert_default();
            if !record.is_inconclusive() {
                taken.extend(steps.iter().cloned());
            }
        }
        self.assertions.extend(&coverage.assertions);
        coverage.sights.iter().for_each(|state| *self.state_counts.entry(state).or_default() += 1);
        self.n_state_visits += u64::from(record.n_sights);
        add_counts(
            &mut self.runs.faults,
            coverage.faults.iter().map(|(it, n)| (it, u64::from(*n))),
        );
        add_counts(&mut self.runs.rare, coverage.rare.iter().map(|it| (it, 1)));
    }

    fn add_simulated_batch(&mut self, counts: &'a BatchCounts) {
        self.runs.valid += counts.valid;
        self.runs.invalid += counts.invalid;
        self.runs.undecided += counts.n_inconclusive();
        self.runs.account.add_runs(
            counts.n_runs().into(),
            (counts.valid + counts.invalid).into(),
            counts.faults.keys(),
        );
        counts
            .sights
            .iter()
            .for_each(|(state, n)| *self.state_counts.entry(state).or_default() += n);
        self.n_state_visits += counts.n_sights;
        add_counts(&mut self.runs.faults, counts.faults.iter().map(|(it, n)| (it, *n)));
        add_counts(&mut self.runs.rare, counts.rare.iter().map(|(it, n)| (it, *n)));
    }

    fn into_stats(self, (simulated, system, release, settings): RunStatsKey) -> SystemRunStats {
        let SystemRunStats { valid, invalid, undecided, .. } = self.runs;
        let all = self.runs.total();
        SystemRunStats {
            system,
            release,
            settings,
            simulated,
            assertions: AssertionCounts::from_outcomes(self.assertions),
            unseen: unseen_state_probability(&self.state_counts, self.n_state_visits),
            rate_at_most: rate_upper_bound(invalid, valid + invalid),
            rate_at_most_with_undecided: rate_upper_bound(invalid + undecided, all),
            ..self.runs
        }
    }
}

fn add_counts<'a>(
    sum: &mut BTreeMap<String, u64>,
    counts: impl Iterator<Item = (&'a String, u64)>,
) {
    for (name, number) in counts {
        *sum.entry(name.clone()).or_default() += number;
    }
}
