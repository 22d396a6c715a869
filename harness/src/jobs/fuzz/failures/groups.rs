//! Groups a campaign's failures, with each group's frequency and a command that reproduces it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::sorting::LightSort as _;

use super::identify::{failure_of, must_be_named};
use super::known::KnownFailure;
use super::seen_settings::SeenSettings;
use crate::jobs::fuzz::batch::{BatchPurpose, BatchRecord, FailedSimulation};
use crate::jobs::fuzz::shrink_record::MinimisedPlan;
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::report::page::to_sentence;
use crate::results::failure_key::{self, FailureKey};
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::plural;
use crate::support::statistics::wilson_interval;

/// Failures that are assumed to have the same cause.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct FailureGroup {
    /// It has the settings of the example.
    #[serde(flatten, with = "failure_key::as_name")]
    pub(crate) key: FailureKey,
    /// The settings of a cluster file under which it was seen.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) seen_with: Vec<SeenSettings>,
    /// The extent of the damage in the run that `folder` has, such as `14 acknowledged writes lost`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) damage: Option<String>,
    /// Its consequences, which do not count as failures of their own.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) accompanied_by: BTreeSet<FailureKey>,
    /// The violation message of the group's first failure.
    pub(crate) message: String,
    /// A plain-language summary of the failure; absent in campaigns from releases before 0.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sentence: Option<String>,
    /// Whether no earlier campaign found this failure; `None` if no earlier campaign is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) is_new: Option<bool>,
    /// When the failure last recurred after it had been considered fixed, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) came_back_s: Option<u64>,
    /// The note with which the triage file accepts the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<String>,
    /// Why the entries of the triage file for this rule do not apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) not_accepted_because: Vec<String>,
    /// Number of real runs that had this failure.
    pub(crate) hits: u32,
    /// How many of `hits` were reruns or replays, which the campaign's number of runs leaves out.
    #[serde(skip)]
    pub(crate) repeat_hits: u32,
    /// Number of simulator runs that were recorded with this failure.
    pub(crate) simulated_hits: u32,
    /// Maps each fault to the number of failing runs in which it was active at the time of the
    /// violation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) scenes: BTreeMap<String, u32>,
    /// Result of rerunning the first failing run on real processes, as (reruns that failed again,
    /// total reruns). It includes the reruns that the corpus has counted.
    pub(crate) again: (u32, u32),
    /// The 95 % confidence interval of the probability that a rerun fails again.
    pub(crate) again_rate: (f64, f64),
    /// The command that repeats the failing run.
    pub(crate) command: String,
    /// Duration of the failing run; 0 if unknown.
    pub(crate) took_ms: u64,
    /// The `squall sim` command that reproduces the failure every time. `None` if the failure was
    /// not found in the simulator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) for_ever: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
    /// The minimised plan that reproduces the failure, if shrinking found one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) small: Option<MinimisedPlan>,
    /// A note for the user if shrinking stopped early or did not run. It explains why the plan is
    /// missing or may not be minimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) how_far: Option<String>,
    /// Whether commands must name the failure to tell it from others.
    #[serde(skip)]
    pub(crate) must_be_named: bool,
    #[serde(skip)]
    pub(crate) live: bool,
}

impl FailureGroup {
    /// Returns the command that replays or shrinks this failure, and no other, of the run in `dir`.
    pub(in crate::jobs::fuzz) fn command_for_run(
        &self,
        subcommand: &str,
        dir: &str,
    ) -> SquallCommand {
        let command = SquallCommand::new(subcommand).path(dir).flag_if("--live", self.live);
        if self.must_be_named {
            command.option("--failure", self.key.without_settings())
        } else {
            command
        }
    }

    /// Returns the command that replays the failure's run, unless that is the one that reproduces it.
    pub(in crate::jobs::fuzz) fn replay_command(&self) -> Option<String> {
        let dir = self.folder.as_ref().filter(|_| self.reproduce_command().1.is_none())?;
        Some(self.command_for_run("replay", dir).to_string()).filter(|it| *it != self.command)
    }

    /// Returns a one-sentence summary, falling back to the rule's message for older campaigns.
    pub(crate) fn summary(&self) -> String {
        self.sentence.clone().unwrap_or_else(|| to_sentence(&self.message.replace('`', "")))
    }

    /// Returns the command that reproduces the failure. For a failure that rarely reproduces, also
    /// returns a hint such as "expect about 20 runs, 5 min".
    pub(crate) fn reproduce_command(&self) -> (String, Option<String>) {
        let (n_hits, n_reruns) = self.again;
        let Some(dir) = self.folder.as_ref().filter(|_| n_reruns > 0 && n_hits * 2 < n_reruns)
        else {
            return (self.command.clone(), None);
        };
        // With no successful rerun, this is only a lower bound.
        let runs = n_reruns.div_ceil(n_hits.max(1));
        let seconds = (u64::from(runs) * self.took_ms).div_ceil(1_000);
        let time = if seconds < 120 {
            format!("{seconds} s")
        } else {
            format!("{} min", seconds.div_ceil(60))
        };
        let expected = if n_hits == 0 { "more than" } else { "about" };
        let command = self.command_for_run("replay", dir).arg("--until-fail").to_string();
        (command, Some(format!("expect {expected} {}, {time}", plural(runs.into(), "run"))))
    }
}

/// The real and simulated runs that had one failure.
#[derive(Default)]
struct FailureOccurrences<'a> {
    real: Vec<&'a RunRecord>,
    simulated: Vec<&'a FailedSimulation>,
}

/// Groups the violations of a campaign, most frequent first.
pub(in crate::jobs::fuzz) fn group_failures(
    records: &[&RunRecord],
    batches: &[&BatchRecord],
    known: &[KnownFailure],
) -> Vec<FailureGroup> {
    let mut by_key: BTreeMap<&FailureKey, FailureOccurrences<'_>> = BTreeMap::new();
    for record in records {
        for key in BTreeSet::from_iter(record.failures()) {
            if counts_as_occurrence(record, key, records) {
                by_key.entry(key).or_default().real.push(record);
            }
        }
    }
    for batch in batches.iter().filter(|batch| batch.task != BatchPurpose::Canary) {
        for hit in &batch.hits {
            by_key.entry(&hit.group).or_default().simulated.push(hit);
        }
    }
    let all: Vec<&FailureKey> = by_key.keys().copied().collect();
    let groups = by_key
        .iter()
        .map(|(key, occurrences)| build_group(key, occurrences, (records, known), &all));
    let mut groups: Vec<FailureGroup> = groups.collect();
    let hits = |group: &FailureGroup| (group.hits, group.simulated_hits);
    groups.light_sort_by(|one, other| {
        hits(other).cmp(&hits(one)).then_with(|| one.key.cmp(&other.key))
    });
    groups
}

/// Returns whether a run's failure should be counted when failures are grouped. A rerun that fails
/// in the same way as its original run is not counted again.
fn counts_as_occurrence(record: &RunRecord, key: &FailureKey, all_records: &[&RunRecord]) -> bool {
    match record.why {
        RunPurpose::Canary => false,
        RunPurpose::Search | RunPurpose::Corpus => true,
        RunPurpose::Again | RunPurpose::FromSimulator | RunPurpose::Experiment => {
            !all_records.iter().any(|first| {
                first.why.is_search_or_corpus()
                    && first.number == record.number
                    && first.violation_of(key).is_some()
            })
        }
    }
}

fn build_group(
    key: &FailureKey,
    occurrences: &FailureOccurrences<'_>,
    (records, known): (&[&RunRecord], &[KnownFailure]),
    all: &[&FailureKey],
) -> FailureGroup {
    // Choose by ID, so that the result does not depend on the order of the records.
    let real = || occurrences.real.iter().copied();
    let first = real().min_by_key(|run| (!run.why.is_search_or_corpus(), run.id()));
    // The best example has a report that is about this failure. Shards differ in what they keep.
    let mut examples = Vec::from_iter(real().filter_map(|run| Some((run, run.violation_of(key)?))));
    examples.sort_by_key(|(run, it)| {
        let is_ambiguous = !it.key.symptom.has_shapes_within(&key.symptom);
        (is_ambiguous, !it.is_in_report(), !run.why.is_search_or_corpus(), run.id())
    });
    let example = examples.first().copied();
    let kept = examples.iter().map(|it| it.0).find(|run| run.folder.is_some());
    let simulated = occurrences.simulated.iter().min_by_key(|hit| hit.number);
    let reruns = records.iter().filter(|run| match (first, simulated) {
        (Some(first), _) => run.is_rerun_of(first),
        (None, hit) => {
            run.why == RunPurpose::FromSimulator && hit.is_some_and(|it| it.number == run.number)
        }
    });
    let (n_hits, n_reruns) =
        reruns.fold(KnownFailure::rate_of(known, key), |(n_hits, n_reruns), run| {
            (n_hits + u32::from(run.violation_of(key).is_some()), n_reruns + 1)
        });
    let mut active_faults = BTreeMap::new();
    // A run records the faults at the violation in its report, which may be another failure's.
    let reported = occurrences
        .real
        .iter()
        .filter(|run| run.violation_of(key).is_some_and(|it| it.is_in_report()));
    let real_faults = reported.flat_map(|run| &run.coverage.scene);
    for fault in real_faults.chain(occurrences.simulated.iter().flat_map(|hit| &hit.scene)) {
        *active_faults.entry(fault.clone()).or_default() += 1;
    }
    // Only the first violation of a run has consequences.
    let is_root = |run: &RunRecord| run.failures().next() == Some(key);
    let rooted = records.iter().filter(|run| run.why != RunPurpose::Canary && is_root(run));
    let beside =
        rooted.flat_map(|run| &run.violations).filter(|it| it.failure.is_none()).map(|it| &it.key);
    let beside = beside.chain(occurrences.simulated.iter().flat_map(|hit| &hit.others));
    let message = example.map(|(_, it)| &it.message).or(simulated.map(|hit| &hit.message));
    let sim_command = simulated.map(|hit| hit.command());
    FailureGroup {
        key: key.clone(),
        seen_with: Vec::new(),
        damage: example.and_then(|(_, it)| it.damage.clone()),
        accompanied_by: beside.map(failure_of).collect(),
        message: message.cloned().unwrap_or_default(),
        sentence: example
            .filter(|(_, it)| it.is_in_report())
            .and_then(|(run, _)| run.sentence.clone()),
        is_new: None,
        came_back_s: None,
        accepted: None,
        not_accepted_because: Vec::new(),
        must_be_named: must_be_named(key, kept.or(example.map(|it| it.0)), all.iter().copied()),
        live: first.is_some_and(|run| run.live),
        hits: saturating_u32(occurrences.real.len()),
        repeat_hits: saturating_u32(
            occurrences.real.iter().filter(|it| !it.counts_towards_rates()).count(),
        ),
        simulated_hits: saturating_u32(occurrences.simulated.len()),
        scenes: active_faults,
        again: (n_hits, n_reruns),
        again_rate: wilson_interval(n_hits, n_reruns),
        command: first
            .map(|first| first.rerun_command())
            .or(sim_command.clone())
            .unwrap_or_default(),
        took_ms: first.map_or(0, |first| first.took_ms),
        for_ever: sim_command,
        folder: kept.and_then(|run| run.folder.clone()),
        small: None,
        how_far: None,
    }
}

fn saturating_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::store::tests::sample_record;

    fn rerun_record(number: u64, attempt: u32, verdict: Verdict) -> RunRecord {
        RunRecord { why: RunPurpose::Again, attempt, ..sample_record(number, verdict) }
    }

    fn groups_for(runs: &[RunRecord], batches: &[BatchRecord]) -> Vec<FailureGroup> {
        group_failures(&runs.iter().collect::<Vec<_>>(), &batches.iter().collect::<Vec<_>>(), &[])
    }

    #[test]
    fn the_reproduction_rate_is_that_of_the_first_failing_run() {
        let runs = [
            sample_record(3, Verdict::Invalid),
            sample_record(9, Verdict::Invalid),
            rerun_record(3, 1, Verdict::Invalid),
            rerun_record(3, 2, Verdict::Valid),
        ];
        let groups = groups_for(&runs, &[]);
        assert_eq!((groups.len(), groups[0].hits, groups[0].again), (1, 2, (1, 2)));
    }

    #[test]
    fn a_rare_failure_is_replayed_until_it_reproduces() {
        let rare = |n_hits| FailureGroup {
            again: (n_hits, 5),
            command: "squall run raft --seed=9".into(),
            took_ms: 20_000,
            folder: Some("night/failures/search-9-0/latest".into()),
            ..FailureGroup::default()
        };
        assert_eq!(rare(3).reproduce_command(), ("squall run raft --seed=9".into(), None));
        let until = "squall replay night/failures/search-9-0/latest --until-fail".to_owned();
        assert_eq!(
            rare(1).reproduce_command(),
            (until.clone(), Some("expect about 5 runs, 100 s".into()))
        );
        assert_eq!(
            rare(0).reproduce_command(),
            (until, Some("expect more than 5 runs, 100 s".into()))
        );
        let lost = FailureGroup { folder: None, ..rare(0) };
        assert_eq!(lost.reproduce_command().0, lost.command, "its folder had to make room");
    }

    #[test]
    fn a_repetition_that_fails_in_another_way_opens_a_group() {
        let other = rerun_record(9, 1, Verdict::Invalid).with_violations(&["raft: other"]);
        let groups = groups_for(&[sample_record(9, Verdict::Invalid), other], &[]);
        let names: Vec<String> = groups.iter().map(|group| group.key.to_string()).collect();
        assert_eq!(names, ["raft: other", "raft: rule"]);
    }

    #[test]
    fn the_rate_of_a_failure_that_a_rerun_found_counts_the_later_reruns() {
        let rerun =
            |attempt, name| rerun_record(9, attempt, Verdict::Invalid).with_violations(&[name]);
        let names = ["raft: rule", "raft: other", "raft: rule", "raft: other"];
        let mut runs = Vec::from_iter((1..).zip(names).map(|(attempt, name)| rerun(attempt, name)));
        runs.push(sample_record(9, Verdict::Invalid));
        assert_eq!(
            Vec::from_iter(groups_for(&runs, &[]).iter().map(|it| it.again)),
            [(1, 2), (2, 4)]
        );
    }

    #[test]
    fn a_simulated_failure_is_reported_with_its_rate_on_real_processes() {
        let hit = FailedSimulation {
            number: 105,
            words: vec!["raft".into(), "--seed=5".into()],
            group: "raft: rule".into(),
            others: Vec::new(),
            message: "it is broken".into(),
            scene: ["kill of the leader".to_owned()].into(),
        };
        let mut batch =
            BatchRecord::from_outcomes((BatchPurpose::Search, 1), &[], std::iter::empty());
        batch.hits.push(hit);
        let n_reruns = |attempt, verdict| RunRecord {
            why: RunPurpose::FromSimulator,
            ..rerun_record(105, attempt, verdict)
        };
        let runs = [n_reruns(1, Verdict::Valid), n_reruns(2, Verdict::Valid)];
        let groups = groups_for(&runs, std::slice::from_ref(&batch));
        assert_eq!((groups[0].hits, groups[0].simulated_hits, groups[0].again), (0, 1, (0, 2)));
        assert_eq!(groups[0].for_ever.as_deref(), Some("squall sim raft --seed=5 --runs 1"));
        let groups = groups_for(&[sample_record(0, Verdict::Invalid)], &[batch]);
        assert_eq!(groups[0].command, "squall run raft --seed=0", "real runs come first");
        assert!(groups[0].for_ever.is_some());
    }
}
