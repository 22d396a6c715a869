//! Combines the records of a campaign's shards into failure groups, statistics and a verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Serialize;
use squall_checker::check::normalize_message;
use squall_checker::sorting::{self, LightSort as _};
use squall_checker::verdict::Verdict;

use super::canary::attempts_until_canary_caught;
use super::repeats::{RepeatedRuns, StoppedServingRuns, group_repeated_runs};
use super::systems::{SystemRunStats, tally_by_release};
use crate::jobs::JobAccount;
use crate::jobs::fuzz::batch::{BatchPurpose, BatchRecord};
use crate::jobs::fuzz::budget::explain_short_budget;
use crate::jobs::fuzz::groups::{FailureGroup, group_failures};
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::manifest::{CampaignManifest, is_interrupted, missing_shards};
use crate::jobs::fuzz::read::CampaignRecords;
use crate::jobs::fuzz::regroup::apply_shrink_results;
use crate::jobs::fuzz::triage::TriageFile;
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::plan::options::plan::is_cluster_file;
use crate::report::RunListEntry;
use crate::results::RunDirectory;
use crate::results::failure_key::FailureKey;
use crate::stores::identity::system_identity;
use crate::support::console::formatting::plural;

/// If more than this percentage of runs is inconclusive, the campaign's verdict is unknown.
const INCONCLUSIVE_PERCENT_MAX: usize = 1;

/// The verdict, failure groups and statistics of a fuzzing campaign.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct CampaignResult {
    pub(crate) squall_fuzz: u32,
    /// All runs but the canary: those on real processes, or with `--sim` the simulated ones.
    pub(crate) account: JobAccount,
    /// The number of conclusive replays of the corpus.
    #[serde(skip)]
    pub(crate) replays: u64,
    /// The number of reruns, replays and experiments, and how many of them had a violation.
    #[serde(skip)]
    pub(crate) reruns: (u64, u64),
    /// Whether `reason` is only that too few runs had a new plan.
    #[serde(skip)]
    pub(crate) lacks_new_runs: bool,
    pub(crate) version: String,
    pub(crate) seed: u64,
    pub(crate) verdict: Verdict,
    /// The verdict without the accepted failures, if a triage file was given. It decides the exit code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict_without_accepted: Option<Verdict>,
    /// Why the campaign could not be declared valid even if it had found no violation, such as a
    /// missing shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    pub(crate) groups: Vec<FailureGroup>,
    pub(crate) systems: Vec<SystemRunStats>,
    /// Number of inconclusive runs, by reason.
    pub(crate) undecided: BTreeMap<String, u32>,
    /// The runs whose first attempt was inconclusive and was repeated, by reason.
    pub(crate) repeated: Vec<RepeatedRuns>,
    /// The runs in which a node stopped serving without overload, first attempts included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stopped_serving: Option<StoppedServingRuns>,
    /// The attempt, from 1, on which the campaign caught its canary: a known-broken setup that it
    /// runs as a self-test. `None` if it was never caught.
    pub(crate) canary_found_in: Option<u32>,
    pub(crate) missing_shards: Vec<u32>,
    /// The lines of the record files that are unreadable or lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) damage: Vec<String>,
    /// Unresolved failures from earlier campaigns that did not recur in this one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) not_seen: Vec<UnresolvedFailure>,
    /// The corpus's failures that did not recur, and are considered fixed.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "serialize_names")]
    pub(crate) fixed: Vec<KnownFailure>,
    /// The entries of the triage file that apply to no failure of this campaign or its corpus.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unused_triage_entries: Vec<String>,
    #[serde(skip)]
    pub(crate) triage_file: Option<PathBuf>,
}

fn serialize_names<S: serde::Serializer>(known: &[KnownFailure], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(known.iter().map(|it| &it.name))
}

/// A failure from an earlier campaign that did not recur in this one, but needs more passing
/// replays to count as fixed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct UnresolvedFailure {
    #[serde(flatten)]
    pub(crate) known: KnownFailure,
    /// Number of further clean runs needed to confirm the fix.
    pub(crate) to_go: u32,
    /// Why this campaign could not test whether the failure is fixed. Either none of the failure's
    /// saved plans was replayed, or the replays were inconclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) why: Option<String>,
    /// One of the failure's plans in the corpus, if the campaign replayed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) plan: Option<PathBuf>,
    /// The directory of the cluster file with which it was replayed.
    #[serde(skip)]
    pub(crate) files: Option<PathBuf>,
    /// The note with which the triage file accepts the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<String>,
}

impl CampaignResult {
    /// Computes the result of a campaign, whether it ran on one machine or was merged.
    pub(crate) fn from_campaign(campaign: &CampaignRecords) -> CampaignResult {
        CampaignResult::by_settings(campaign).with_settings_joined()
    }

    /// Like [`CampaignResult::from_campaign`], with a group for each of a failure's settings.
    pub(crate) fn by_settings(campaign: &CampaignRecords) -> CampaignResult {
        let CampaignRecords { manifests, records, batches, .. } = campaign;
        let all = (records.values(), batches.values());
        let known = campaign.known.as_deref().unwrap_or_default();
        let mut result =
            CampaignResult::from_records(manifests, all, known, campaign.expected_shards);
        let shrinks: Vec<_> = campaign.shrinks.values().cloned().collect();
        let is_complete = manifests.iter().all(|manifest| manifest.complete);
        apply_shrink_results(&mut result.groups, &shrinks, is_complete);
        if !result.groups.is_empty() {
            result.verdict = Verdict::Invalid;
        }
        let mut result = result
            .with_unresolved_failures(
                (
                    known.iter().filter(|it| !it.untested).cloned().collect(),
                    &campaign.triage.clone().unwrap_or_default(),
                ),
                records.values(),
            )
            .with_damage(&campaign.damage)
            .fill_missing_failure_summaries()
            .limited_by_account()
            .with_acceptances(campaign);
        // A campaign that has found a bug has proved something, whichever run found it.
        result.reason.take_if(|_| {
            result.lacks_new_runs && result.groups.iter().any(|it| it.accepted.is_none())
        });
        result
    }

    /// Returns whether a shard has anything for the verdict of the merged campaign.
    pub(crate) fn has_conclusive_run(&self) -> bool {
        self.account.conclusive > 0 || !self.groups.is_empty()
    }

    /// Withholds a valid verdict from a campaign that was interrupted or has tested nothing.
    fn limited_by_account(mut self) -> CampaignResult {
        self.verdict = self.account.limit_verdict(self.verdict);
        self.lacks_new_runs &= !self.account.interrupted && self.damage.is_empty();
        self.reason = self.account.describe_interruption().or(self.reason);
        self
    }

    /// Computes a campaign's result from its shards' records of real runs and simulated batches. If
    /// `expected_shards` is given, it overrides the shard count in the manifests.
    pub(in crate::jobs::fuzz) fn from_records<'a>(
        manifests: &[CampaignManifest],
        (records, batches): (
            impl IntoIterator<Item = &'a RunRecord>,
            impl IntoIterator<Item = &'a BatchRecord>,
        ),
        known: &[KnownFailure],
        expected_shards: Option<u32>,
    ) -> CampaignResult {
        let attempts: Vec<&RunRecord> = records.into_iter().collect();
        let stopped_serving = StoppedServingRuns::from_records(&attempts);
        let records = drop_retried_runs(attempts.iter().copied());
        let batches: Vec<&BatchRecord> = batches.into_iter().collect();
        let first = manifests.first();
        let version = first.map_or_else(String::new, |manifest| manifest.version.clone());
        let groups = group_failures(&records, &batches, known);
        let systems = tally_by_release(&records, bug_search_batches(&batches), &version);
        let canary_found_in = attempts_until_canary_caught(&records, &batches);
        let missing_shards = missing_shards(manifests, expected_shards);
        let inconclusive = count_inconclusive(&records, &batches);
        let stopped = stopped_serving.as_ref().filter(|_| missing_shards.is_empty());
        let is_simulated = first.is_some_and(|first| first.simulated);
        let tier = || systems.iter().filter(|it| it.simulated == is_simulated);
        let has_new_run = tier().any(|it| it.valid + it.invalid > 0);
        let too_short = explain_short_budget(manifests, &records, &batches);
        // A missing shard or a store that does not start explains more than the budget does.
        let is_budget_first =
            stopped.is_none() && missing_shards.is_empty() && inconclusive.is_empty();
        let lacks_new_runs = is_budget_first && !has_new_run;
        let reason = stopped.and_then(StoppedServingRuns::reason_for_unknown).or_else(|| {
            let other =
                inconclusive_reason(&systems, canary_found_in, &missing_shards, &inconclusive);
            if is_budget_first { too_short.or(other) } else { other.or(too_short) }
        });
        let guessed = attempts.iter().find(|it| it.rests_on_guess);
        let guess = guessed.map(|run| {
            let place = run.folder.as_ref().map_or_else(
                || format!("`{}`", run.rerun_command()),
                |it| format!("the report in {it}"),
            );
            format!("a violation is suspected; {place} gives the line that settles it")
        });
        let reason = guess
            .or(reason)
            .or((!has_new_run).then(|| "no run with a new plan was conclusive".into()));
        let verdict = match (&reason, groups.is_empty()) {
            (_, false) => Verdict::Invalid,
            (Some(_), true) => Verdict::Unknown,
            (None, true) => Verdict::Valid,
        };
        let runs = || records.iter().copied().filter(|it| it.why != RunPurpose::Canary);
        let reruns = || runs().filter(|it| !it.counts_towards_rates());
        let reruns =
            (reruns().count() as u64, reruns().filter(|it| it.has_failed()).count() as u64);
        let mut account = match is_simulated {
            true => JobAccount::combine(&tier().map(|it| it.account.clone()).collect::<Vec<_>>()),
            false => account_of_runs(runs()),
        };
        account.planned = first.and_then(|manifest| manifest.began.runs).map(|it| it + reruns.0);
        account.interrupted = is_interrupted(manifests);
        account.guess = guessed.map(|run| run.message.clone());
        let replays = records.iter().filter(|it| it.why == RunPurpose::Corpus);
        CampaignResult {
            squall_fuzz: 1,
            account,
            replays: replays.filter(|it| !it.is_inconclusive()).count() as u64,
            reruns,
            lacks_new_runs,
            version,
            seed: first.map_or(0, |manifest| manifest.seed),
            verdict,
            verdict_without_accepted: None,
            reason,
            groups,
            systems,
            undecided: inconclusive,
            repeated: group_repeated_runs(&attempts),
            stopped_serving,
            canary_found_in,
            missing_shards,
            damage: Vec::new(),
            not_seen: Vec::new(),
            fixed: Vec::new(),
            unused_triage_entries: Vec::new(),
            triage_file: None,
        }
    }

    /// Adds the failures from earlier campaigns that are still unresolved: they did not recur, but
    /// need more passing replays to count as fixed. Any such failure prevents a valid verdict,
    /// because the bug may still exist.
    fn with_unresolved_failures<'a>(
        mut self,
        (known, triage): (Vec<KnownFailure>, &TriageFile),
        records: impl Iterator<Item = &'a RunRecord> + Clone,
    ) -> CampaignResult {
        let is_seen = |known: &KnownFailure| {
            let mut seen =
                self.groups.iter().flat_map(|it| it.accompanied_by.iter().chain([&it.key]));
            seen.any(|key| key.is_same(&known.key) || key.is_same(triage.root(&known.key)))
        };
        let absent = known.into_iter().filter(|known| !is_seen(known)).map(|known| {
            let replay = records.clone().find(|run| known.is_rerun_in(run));
            let file = replay.map(RunRecord::system).filter(|it| is_cluster_file(it));
            let files = file.map(|it| Path::new(it).with_file_name("."));
            let accepted = triage.acceptance(&known.key, (known.came_back_s, u64::MAX));
            // `replay --fixed` stops at any other violation.
            let plan = replay.filter(|it| !it.has_failed()).and_then(RunRecord::plan_file);
            let accepted = accepted.map(str::to_owned);
            let (known, mut why) = known.add_passing_reruns(records.clone());
            if self.groups.iter().any(|it| it.key.is_same_apart_from_settings(&known.key)) {
                why.get_or_insert_with(|| "it recurred only under other settings".to_owned());
            }
            UnresolvedFailure {
                to_go: known.clean_runs_remaining(),
                known,
                why,
                plan,
                files,
                accepted,
            }
        });
        let (fixed, not_seen): (Vec<_>, Vec<_>) = absent.partition(|it| it.to_go == 0);
        (self.fixed, self.not_seen) = (fixed.into_iter().map(|it| it.known).collect(), not_seen);
        let open = || self.not_seen.iter().filter(|it| it.accepted.is_none());
        let to_go: u32 = open().map(|it| it.to_go).sum();
        if !self.not_seen.is_empty() {
            self.verdict = self.verdict.max(Verdict::Unknown);
        }
        // Missing shards explain more, because they hold some of the clean runs.
        if to_go > 0
            && self.missing_shards.is_empty()
            && (self.account.conclusive > 0 || self.reason.is_none())
        {
            let failures = plural(open().count() as u64, "known failure");
            let runs = plural(to_go.into(), "clean run");
            self.reason = Some(format!(
                "{failures} did not recur in this campaign, and Squall needs another {runs} to \
                 confirm a fix"
            ));
        }
        self
    }

    /// Gives a one-sentence summary to each failure group that lacks one, by reading its run
    /// directory. Older Squall releases did not store the summary in their records.
    fn fill_missing_failure_summaries(mut self) -> CampaignResult {
        for group in self.groups.iter_mut().filter(|it| it.sentence.is_none() && !it.must_be_named)
        {
            let run = group.folder.as_ref().map(RunDirectory::from_path);
            group.sentence =
                run.and_then(|run| RunListEntry::from_run_dir(&run)).map(|card| card.sentence);
        }
        self
    }

    /// Marks each failure group as new or already known, and moves the new ones to the front.
    /// `is_known` takes a group's key and returns whether an earlier campaign found it.
    pub(crate) fn with_new_failures_marked(
        mut self,
        is_known: impl Fn(&FailureKey) -> bool,
    ) -> CampaignResult {
        for group in &mut self.groups {
            group.is_new = Some(!is_known(&group.key.without_settings()));
        }
        self.groups
            .light_sort_by_key(|group| (group.accepted.is_some(), group.is_new != Some(true)));
        self
    }

    /// Records the lines that are unreadable or lost. They prevent a valid verdict, because one of
    /// them may have reported a violation.
    fn with_damage(mut self, damage: &[String]) -> CampaignResult {
        if let [first, others @ ..] = damage {
            let more = if others.is_empty() { "" } else { ", and other records are damaged too" };
            self.reason = Some(format!("{first}{more}"));
            self.verdict = self.verdict.max(Verdict::Unknown);
        }
        CampaignResult { damage: damage.to_vec(), ..self }
    }

    /// Returns whether any run of `system` had a failure, including the runs that do not count
    /// towards its violation rate.
    pub(in crate::jobs::fuzz) fn has_failure_of(&self, system: &SystemRunStats) -> bool {
        let systems: Vec<String> = self.systems.iter().map(|it| it.system.clone()).collect();
        let identity = system_identity(&system.system, &systems);
        self.groups.iter().any(|group| {
            let n_hits = if system.simulated { group.simulated_hits } else { group.hits };
            n_hits > 0 && group.key.system == identity && group.was_seen_with(&system.settings)
        })
    }
}

/// Returns the account of real `runs`, in which each system and settings are one part.
fn account_of_runs<'a>(runs: impl Iterator<Item = &'a RunRecord>) -> JobAccount {
    let mut parts: BTreeMap<(&str, &str), JobAccount> = BTreeMap::new();
    for run in runs {
        let part = parts.entry((run.system(), &run.settings)).or_default();
        part.add_runs(1, (!run.is_inconclusive()).into(), run.coverage.faults.keys());
        part.crash_notes.extend(run.coverage.crash_notes.clone());
        part.skipped_workloads.extend(run.coverage.skipped_workloads.iter().cloned());
    }
    JobAccount::combine(&Vec::from_iter(parts.into_values()))
}

/// Removes the first attempt of each randomly generated run that was retried after being
/// inconclusive, so that the run counts only once.
fn drop_retried_runs<'a>(records: impl Iterator<Item = &'a RunRecord>) -> Vec<&'a RunRecord> {
    let records: Vec<&RunRecord> = records.collect();
    let second =
        records.iter().filter(|record| record.why == RunPurpose::Search && record.attempt > 0);
    let second: BTreeSet<u64> = sorting::collect_set(second.map(|record| record.number));
    let counts = |record: &&RunRecord| {
        record.why != RunPurpose::Search || record.attempt > 0 || !second.contains(&record.number)
    };
    records.into_iter().filter(counts).collect()
}

fn bug_search_batches<'a>(batches: &[&'a BatchRecord]) -> impl Iterator<Item = &'a BatchRecord> {
    batches.iter().copied().filter(|batch| batch.task == BatchPurpose::Search)
}

/// Counts the inconclusive runs, grouped by verdict and reason. Reasons that differ only in numbers
/// or names form one group, which is labelled with the first of them.
fn count_inconclusive(records: &[&RunRecord], batches: &[&BatchRecord]) -> BTreeMap<String, u32> {
    let mut undecided = BTreeMap::new();
    let mut firsts: BTreeMap<String, &str> = BTreeMap::new();
    let found = records
        .iter()
        .filter(|record| record.why.is_search_or_corpus() && record.is_inconclusive());
    for record in found {
        let verdict = record.verdict.map_or_else(|| "no verdict".into(), |it| it.to_string());
        let first = firsts.entry(normalize_message(&record.message)).or_insert(&record.message);
        *undecided.entry(format!("{verdict}: {first}")).or_default() += 1;
    }
    for batch in bug_search_batches(batches) {
        for (why, runs) in batch.systems.values().flat_map(|counts| &counts.undecided) {
            *undecided.entry(format!("simulated, {why}")).or_default() += runs;
        }
        if let Some(command) = &batch.died_in {
            *undecided.entry(format!("simulated, no verdict: {command}")).or_default() += 1;
        }
    }
    undecided
}

/// Returns why the campaign's results are insufficient for a valid verdict, such as a missing shard
/// or too many inconclusive runs. Returns `None` if they suffice.
fn inconclusive_reason(
    systems: &[SystemRunStats],
    canary_caught_on_attempt: Option<u32>,
    missing_shards: &[u32],
    inconclusive_by_reason: &BTreeMap<String, u32>,
) -> Option<String> {
    if !missing_shards.is_empty() {
        let shards: Vec<String> = missing_shards.iter().map(ToString::to_string).collect();
        return Some(format!("missing or incomplete: shard {}", shards.join(", shard ")));
    }
    // Count the tiers separately, so that many simulated runs cannot mask inconclusive real ones.
    let tally = |simulated: bool| {
        let tier = || systems.iter().filter(move |runs| runs.simulated == simulated);
        let undecided: usize = tier().map(|runs| runs.undecided as usize).sum();
        (undecided, tier().map(|runs| runs.total() as usize).sum::<usize>())
    };
    let tiers = [tally(false), tally(true)];
    if tiers.iter().all(|(undecided, all)| undecided == all) {
        let most = inconclusive_by_reason.iter().max_by_key(|(_, runs)| **runs);
        let why = most.map(|(why, _)| format!(": {why}")).unwrap_or_default();
        return Some(format!("all runs were inconclusive{why}"));
    }
    if canary_caught_on_attempt.is_none() {
        return Some(
            "the campaign did not detect the canary (a deliberately broken configuration)".into(),
        );
    }
    let is_too_much =
        |(undecided, all): &&(usize, usize)| undecided * 100 > all * INCONCLUSIVE_PERCENT_MAX;
    let &(undecided, all) = tiers.iter().find(is_too_much)?;
    let verb = if all == 1 { "was" } else { "were" };
    Some(format!("{undecided} of {} {verb} inconclusive", plural(all as u64, "run")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::fuzz::store::tests::{sample_manifest, sample_record};

    fn complete_shard(shard: u32, of: u32) -> CampaignManifest {
        CampaignManifest { complete: true, ..sample_manifest(shard, of) }
    }

    fn canary_record(verdict: Verdict) -> RunRecord {
        RunRecord { why: RunPurpose::Canary, ..sample_record(0, verdict) }
    }

    fn evaluate(runs: &[RunRecord]) -> CampaignResult {
        CampaignResult::from_records(&[complete_shard(0, 1)], (runs, &[]), &[], None)
    }

    #[test]
    fn the_verdict_depends_on_the_runs_and_the_canary() {
        let mut runs: Vec<RunRecord> = (0..100).map(|k| sample_record(k, Verdict::Valid)).collect();
        let without = evaluate(&runs);
        assert_eq!(without.verdict, Verdict::Unknown, "{:?}", without.reason);
        runs.push(canary_record(Verdict::Invalid));
        runs.push(sample_record(100, Verdict::Vacuous));
        let valid = evaluate(&runs);
        assert_eq!((valid.verdict, valid.canary_found_in), (Verdict::Valid, Some(1)));
        assert!(valid.groups.is_empty(), "the canary is not a finding");
        assert!((valid.systems[0].rate_at_most - 0.03).abs() < 0.001, "{:?}", valid.systems);
        runs.push(sample_record(101, Verdict::Vacuous));
        assert_eq!(evaluate(&runs).verdict, Verdict::Unknown, "that is more than 1 %");
        runs.push(sample_record(120, Verdict::Invalid));
        let broken = evaluate(&runs);
        assert_eq!((broken.verdict, broken.groups.len()), (Verdict::Invalid, 1));
        assert_eq!(broken.groups[0].command, "squall run raft --seed=120");
    }

    #[test]
    fn a_campaign_with_an_unresolved_known_failure_is_not_valid() {
        let good = [sample_record(0, Verdict::Valid), canary_record(Verdict::Invalid)];
        let known = |name: &str, clean| KnownFailure {
            hits: 1,
            runs: 5,
            clean,
            ..KnownFailure::new(&name.into(), "")
        };
        let with = |runs: &[RunRecord], clean| {
            evaluate(runs).with_unresolved_failures(
                (vec![known("raft: rule", clean)], &TriageFile::default()),
                runs.iter(),
            )
        };
        let result = with(&good, 0);
        assert_eq!(result.verdict, Verdict::Unknown);
        assert_eq!(
            result.reason.unwrap(),
            "1 known failure did not recur in this campaign, and Squall needs another 82 clean \
             runs to confirm a fix"
        );
        assert_eq!(with(&good, 81).not_seen[0].to_go, 1);
        assert_eq!(with(&good, 82).verdict, Verdict::Valid, "it is settled");
        let hash = crate::results::coverage::short_hash("raft: rule");
        let replay = |verdict| RunRecord {
            why: RunPurpose::Corpus,
            words: vec![format!("--plan=corpus/failed-{hash}-0.json")],
            ..sample_record(5, verdict)
        };
        let runs = [&good[..], &[replay(Verdict::Valid), replay(Verdict::Vacuous)]].concat();
        assert_eq!(with(&runs, 0).not_seen[0].to_go, 81, "what proved nothing does not count");
        let bad = [sample_record(0, Verdict::Invalid), canary_record(Verdict::Invalid)];
        assert_eq!(with(&bad, 0).verdict, Verdict::Invalid);
        assert!(with(&bad, 0).not_seen.is_empty(), "it was seen");
    }

    #[test]
    fn a_line_that_cannot_be_read_may_have_been_a_violation() {
        let good = [sample_record(0, Verdict::Valid), canary_record(Verdict::Invalid)];
        let bad = [sample_record(0, Verdict::Invalid), canary_record(Verdict::Invalid)];
        let place = ["cannot read part-0/runs.jsonl, line 7".to_owned()];
        assert_eq!(evaluate(&good).with_damage(&[]).verdict, Verdict::Valid);
        let unknown = evaluate(&good).with_damage(&place);
        assert_eq!(unknown.verdict, Verdict::Unknown);
        assert_eq!(unknown.reason.unwrap(), "cannot read part-0/runs.jsonl, line 7");
        assert_eq!(evaluate(&bad).with_damage(&place).verdict, Verdict::Invalid);
    }

    #[test]
    fn a_retry_replaces_an_inconclusive_run() {
        let again = RunRecord { attempt: 1, ..sample_record(0, Verdict::Valid) };
        let runs = [sample_record(0, Verdict::Unknown), again, canary_record(Verdict::Invalid)];
        let result = evaluate(&runs);
        assert_eq!((result.verdict, result.systems[0].total()), (Verdict::Valid, 1));
        assert!(result.undecided.is_empty());
    }

    #[test]
    fn guided_and_corpus_runs_count_as_failures_but_not_in_rates() {
        let chosen = RunRecord { guided: true, ..sample_record(2, Verdict::Invalid) };
        let kept = RunRecord { why: RunPurpose::Corpus, ..sample_record(3, Verdict::Invalid) };
        let runs =
            [sample_record(0, Verdict::Valid), canary_record(Verdict::Invalid), chosen, kept];
        let result = evaluate(&runs);
        assert_eq!(result.verdict, Verdict::Invalid);
        assert_eq!((result.systems[0].valid, result.systems[0].invalid), (1, 0));
        assert_eq!(result.groups[0].hits, 2);
        assert_eq!((result.account.conclusive, result.reruns), (3, (2, 2)));
    }

    #[test]
    fn a_resumed_campaign_counts_its_runs_as_the_verdict_does() {
        let retry = RunRecord { attempt: 1, ..sample_record(0, Verdict::Valid) };
        let replay = RunRecord { why: RunPurpose::Corpus, ..sample_record(3, Verdict::Valid) };
        let runs =
            [sample_record(0, Verdict::Unknown), retry, canary_record(Verdict::Invalid), replay];
        let result = evaluate(&runs);
        assert_eq!((result.systems[0].total(), result.reruns.0), (1, 1));
        let text = crate::jobs::fuzz::report::describe_finished_runs(runs.iter());
        assert_eq!(text, "1 run and 1 rerun or replay");
    }

    #[test]
    fn each_release_has_a_bound_of_its_own() {
        let of = |number, release: &str| RunRecord {
            release: release.into(),
            ..sample_record(number, Verdict::Valid)
        };
        let runs = [of(0, "etcd 3.4.1"), of(1, "etcd 3.5.0"), of(2, "etcd 3.5.0")];
        let bounds: Vec<(String, u32)> =
            evaluate(&runs).systems.into_iter().map(|runs| (runs.release, runs.valid)).collect();
        assert_eq!(bounds, [("etcd 3.4.1".to_owned(), 1), ("etcd 3.5.0".to_owned(), 2)]);
    }

    #[test]
    fn a_missing_or_incomplete_shard_makes_the_verdict_unknown() {
        let runs = [sample_record(0, Verdict::Valid), canary_record(Verdict::Invalid)];
        let of = |manifests: &[CampaignManifest]| {
            CampaignResult::from_records(manifests, (&runs, &[]), &[], Some(2))
        };
        assert_eq!(of(&[complete_shard(0, 2), complete_shard(1, 2)]).verdict, Verdict::Valid);
        for manifests in
            [vec![complete_shard(0, 2)], vec![complete_shard(0, 2), sample_manifest(1, 2)]]
        {
            let result = of(&manifests);
            assert_eq!((result.verdict, result.missing_shards), (Verdict::Unknown, vec![1]));
        }
    }
}
