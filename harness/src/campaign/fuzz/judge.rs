//! Combines the records of a campaign's shards into failure groups, statistics and a verdict.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::sorting::{self, LightSort as _};
use squall_checker::verdict::Verdict;

use super::batch::{Batch, Task};
use super::groups::{Group, groups};
use super::known::Known;
use super::shrunk::Shrink;
use super::store::Night;
use super::systems::{SystemRuns, systems};
use super::{Record, Why};
use crate::report::Card;
use crate::report::words::plural;
use crate::results::RunFolder;
use crate::results::group::shape;

/// Maximum percentage of inconclusive runs before the campaign's verdict becomes unknown.
const UNDECIDED_PERCENT_MAX: usize = 1;

/// The verdict, failure groups and statistics of a fuzzing campaign.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Judged {
    pub(crate) squall_fuzz: u32,
    pub(crate) version: String,
    pub(crate) seed: u64,
    pub(crate) verdict: Verdict,
    /// The reason why the campaign is not valid, apart from any violations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    pub(crate) groups: Vec<Group>,
    pub(crate) systems: Vec<SystemRuns>,
    /// Number of inconclusive runs, by reason.
    pub(crate) undecided: BTreeMap<String, u32>,
    /// The 1-based attempt in which the canary was detected; `None` if it never was.
    pub(crate) canary_found_in: Option<u32>,
    pub(crate) missing_shards: Vec<u32>,
    /// Unresolved failures from earlier campaigns that did not recur in this one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) not_seen: Vec<NotSeen>,
}

/// A known failure that did not recur in this campaign but is not confirmed as fixed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct NotSeen {
    #[serde(flatten)]
    pub(crate) known: Known,
    /// Number of further clean runs needed to confirm the fix.
    pub(crate) to_go: u32,
    /// The reason why this campaign added no clean runs, if it added none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) why: Option<String>,
}

impl Judged {
    /// Evaluates the records and batches of the given shards. `expected` overrides the shard count.
    pub(crate) fn of<'a>(
        nights: &[Night],
        (records, batches): (
            impl IntoIterator<Item = &'a Record>,
            impl IntoIterator<Item = &'a Batch>,
        ),
        expected: Option<u32>,
    ) -> Judged {
        let records = last_tries(records.into_iter());
        let batches: Vec<&Batch> = batches.into_iter().collect();
        let first = nights.first();
        let version = first.map_or_else(String::new, |night| night.version.clone());
        let groups = groups(&records, &batches);
        let systems = systems(&records, searches(&batches), &version);
        let canary_found_in = canary(&records, &batches);
        let missing_shards = missing(nights, expected);
        let undecided = undecided(&records, &batches);
        let reason = reason(&systems, canary_found_in, &missing_shards, &undecided);
        let verdict = match (&reason, groups.is_empty()) {
            (_, false) => Verdict::Invalid,
            (Some(_), true) => Verdict::Unknown,
            (None, true) => Verdict::Valid,
        };
        Judged {
            squall_fuzz: 1,
            version,
            seed: first.map_or(0, |night| night.seed),
            verdict,
            reason,
            groups,
            systems,
            undecided,
            canary_found_in,
            missing_shards,
            not_seen: Vec::new(),
        }
    }
}

impl Judged {
    /// Accounts for the failures of earlier campaigns. While one is unresolved, the verdict is at
    /// best unknown, because the bug may still exist.
    pub(crate) fn with_known<'a>(
        mut self,
        known: Vec<Known>,
        records: impl Iterator<Item = &'a Record> + Clone,
    ) -> Judged {
        let is_seen = |known: &Known| self.groups.iter().any(|group| known.is(&group.name));
        let open = known.into_iter().filter(|known| !is_seen(known)).filter_map(|known| {
            let (known, why) = known.after(records.clone());
            let to_go = known.to_go();
            (to_go > 0).then_some(NotSeen { known, to_go, why })
        });
        self.not_seen = open.collect();
        let to_go: u32 = self.not_seen.iter().map(|it| it.to_go).sum();
        if to_go > 0 {
            let failures = plural(self.not_seen.len() as u64, "known failure");
            let runs = plural(to_go.into(), "clean run");
            self.reason = Some(format!(
                "{failures} did not recur in this campaign, but Squall needs another {runs} to \
                 confirm a fix"
            ));
            self.verdict = self.verdict.max(Verdict::Unknown);
        }
        self
    }

    /// Fills in missing summaries from the kept run directories, for records of older releases.
    pub(crate) fn with_sentences(mut self) -> Judged {
        for group in self.groups.iter_mut().filter(|group| group.sentence.is_none()) {
            let run = group.folder.as_ref().map(RunFolder::at);
            group.sentence = run.and_then(|run| Card::in_folder(&run)).map(|card| card.sentence);
        }
        self
    }

    /// Marks each group as new or known, and sorts the new ones first. `is_known` returns whether
    /// an earlier campaign found a group of that name.
    pub(crate) fn with_news(mut self, is_known: impl Fn(&str) -> bool) -> Judged {
        for group in &mut self.groups {
            group.is_new = Some(!is_known(&group.name));
        }
        self.groups.light_sort_by_key(|group| group.is_new != Some(true));
        self
    }

    /// Lowers the verdict to at best unknown if any record is unreadable, because it may have been
    /// a violation.
    pub(crate) fn with_damaged(mut self, places: &[String]) -> Judged {
        if let Some(first) = places.first() {
            let others = places.len() - 1;
            let more = if others > 0 { format!(", and {others} more") } else { String::new() };
            self.reason = Some(format!("cannot read {first}{more}"));
            self.verdict = self.verdict.max(Verdict::Unknown);
        }
        self
    }

    /// Attaches the shrink results. `is_complete` says whether the campaign ran to its end.
    pub(crate) fn with_shrinks(mut self, shrinks: &[Shrink], is_whole: bool) -> Judged {
        super::alike::enter(&mut self.groups, shrinks, is_whole);
        self
    }
}

/// Drops the inconclusive search runs that were retried, and keeps all other records.
fn last_tries<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<&'a Record> {
    let records: Vec<&Record> = records.collect();
    let second = records.iter().filter(|record| record.why == Why::Search && record.attempt > 0);
    let second: BTreeSet<u64> = sorting::set(second.map(|record| record.number));
    let counts = |record: &&Record| {
        record.why != Why::Search || record.attempt > 0 || !second.contains(&record.number)
    };
    records.into_iter().filter(counts).collect()
}

fn searches<'a>(batches: &[&'a Batch]) -> impl Iterator<Item = &'a Batch> {
    batches.iter().copied().filter(|batch| batch.task == Task::Search)
}

/// Counts inconclusive runs by verdict and reason. Reasons that differ only in numbers and names
/// are merged under the first one.
fn undecided(records: &[&Record], batches: &[&Batch]) -> BTreeMap<String, u32> {
    let mut undecided = BTreeMap::new();
    let mut firsts: BTreeMap<String, &str> = BTreeMap::new();
    let found = records.iter().filter(|record| record.why.finds() && record.is_undecided());
    for record in found {
        let verdict = record.verdict.map_or_else(|| "no verdict".into(), |it| it.to_string());
        let first = firsts.entry(shape(&record.message)).or_insert(&record.message);
        *undecided.entry(format!("{verdict}: {first}")).or_default() += 1;
    }
    for batch in searches(batches) {
        for (why, runs) in batch.systems.values().flat_map(|counts| &counts.undecided) {
            *undecided.entry(format!("simulated, {why}")).or_default() += runs;
        }
        if let Some(command) = &batch.died_in {
            *undecided.entry(format!("simulated, no verdict: {command}")).or_default() += 1;
        }
    }
    undecided
}

/// Returns the 1-based attempt in which the canary was first detected.
fn canary(records: &[&Record], batches: &[&Batch]) -> Option<u32> {
    let real = records
        .iter()
        .filter(|record| record.why == Why::Canary && record.verdict == Some(Verdict::Invalid));
    let real = real.map(|record| record.number);
    let simulated = batches.iter().filter(|batch| batch.task == Task::Canary);
    let simulated = simulated
        .flat_map(|batch| batch.hits.iter().map(|hit| hit.number % super::batch::RUNS_MAX));
    real.chain(simulated).min().and_then(|number| u32::try_from(number + 1).ok())
}

fn missing(nights: &[Night], expected: Option<u32>) -> Vec<u32> {
    let here: BTreeSet<u32> =
        sorting::set(nights.iter().filter(|night| night.complete).map(|night| night.shard));
    let n_shards = expected.or_else(|| nights.first().map(|night| night.of)).unwrap_or(1);
    (0..n_shards).filter(|k| !here.contains(k)).collect()
}

/// Returns the reason why a campaign cannot be valid even without a violation, if there is one.
fn reason(
    systems: &[SystemRuns],
    canary: Option<u32>,
    missing: &[u32],
    undecided_by_reason: &BTreeMap<String, u32>,
) -> Option<String> {
    if !missing.is_empty() {
        let shards: Vec<String> = missing.iter().map(ToString::to_string).collect();
        return Some(format!("these shards are missing or incomplete: {}", shards.join(", ")));
    }
    // Count the tiers separately, so that many simulated runs cannot mask inconclusive real ones.
    let of = |simulated: bool| {
        let tier = || systems.iter().filter(move |runs| runs.simulated == simulated);
        let undecided: usize = tier().map(|runs| runs.undecided as usize).sum();
        (undecided, tier().map(|runs| runs.all() as usize).sum::<usize>())
    };
    let tiers = [of(false), of(true)];
    if tiers.iter().all(|(undecided, all)| undecided == all) {
        let most = undecided_by_reason.iter().max_by_key(|(_, runs)| **runs);
        let why = most.map(|(why, _)| format!(": {why}")).unwrap_or_default();
        return Some(format!("all runs were inconclusive{why}"));
    }
    if canary.is_none() {
        return Some(
            "the campaign did not detect the canary (a deliberately broken configuration)".into(),
        );
    }
    let is_too_much =
        |(undecided, all): &&(usize, usize)| undecided * 100 > all * UNDECIDED_PERCENT_MAX;
    let (undecided, all) = tiers.iter().find(is_too_much)?;
    Some(format!("{undecided} of {all} runs were inconclusive"))
}

#[cfg(test)]
mod tests {
    use super::super::store::tests::{night, record};
    use super::*;

    fn complete(shard: u32, of: u32) -> Night {
        Night { complete: true, ..night(shard, of) }
    }

    fn canary(verdict: Verdict) -> Record {
        Record { why: Why::Canary, ..record(0, verdict) }
    }

    fn judged(runs: &[Record]) -> Judged {
        Judged::of(&[complete(0, 1)], (runs, &[]), None)
    }

    #[test]
    fn a_night_is_worth_what_its_runs_and_its_canary_are_worth() {
        let mut runs: Vec<Record> = (0..100).map(|k| record(k, Verdict::Valid)).collect();
        let without = judged(&runs);
        assert_eq!(without.verdict, Verdict::Unknown, "{:?}", without.reason);
        runs.push(canary(Verdict::Invalid));
        runs.push(record(100, Verdict::Vacuous));
        let valid = judged(&runs);
        assert_eq!((valid.verdict, valid.canary_found_in), (Verdict::Valid, Some(1)));
        assert!(valid.groups.is_empty(), "the canary is not a finding");
        assert!((valid.systems[0].rate_at_most - 0.03).abs() < 0.001, "{:?}", valid.systems);
        runs.push(record(101, Verdict::Vacuous));
        assert_eq!(judged(&runs).verdict, Verdict::Unknown, "that is more than 1 %");
        runs.push(record(120, Verdict::Invalid));
        let broken = judged(&runs);
        assert_eq!((broken.verdict, broken.groups.len()), (Verdict::Invalid, 1));
        assert_eq!(broken.groups[0].command, "squall run raft --seed=120");
    }

    #[test]
    fn a_night_that_does_not_see_a_known_failure_is_not_green() {
        let good = [record(0, Verdict::Valid), canary(Verdict::Invalid)];
        let known = |name: &str, clean| Known {
            name: name.into(),
            hits: 1,
            runs: 5,
            clean,
            ..Known::default()
        };
        let with = |runs: &[Record], clean| {
            judged(runs).with_known(vec![known("raft: rule", clean)], runs.iter())
        };
        let night = with(&good, 0);
        assert_eq!(night.verdict, Verdict::Unknown);
        assert_eq!(
            night.reason.unwrap(),
            "1 known failure did not recur in this campaign, but Squall needs another 82 clean \
             runs to confirm a fix"
        );
        assert_eq!(with(&good, 81).not_seen[0].to_go, 1);
        assert_eq!(with(&good, 82).verdict, Verdict::Valid, "it is settled");
        let hash = crate::results::coverage::name("raft: rule");
        let replay = |verdict| Record {
            why: Why::Corpus,
            words: vec![format!("--plan=corpus/failed-{hash}-0.json")],
            ..record(5, verdict)
        };
        let runs = [&good[..], &[replay(Verdict::Valid), replay(Verdict::Vacuous)]].concat();
        assert_eq!(with(&runs, 0).not_seen[0].to_go, 81, "what proved nothing does not count");
        let bad = [record(0, Verdict::Invalid), canary(Verdict::Invalid)];
        assert_eq!(with(&bad, 0).verdict, Verdict::Invalid);
        assert!(with(&bad, 0).not_seen.is_empty(), "it was seen");
        // A corpus from an older version identifies a failure only by the hash of its group.
        for (name, n_open) in [(hash.as_str(), 0), ("0123456789abcdef", 1)] {
            let night = judged(&bad).with_known(vec![known(name, 0)], bad.iter());
            assert_eq!(night.not_seen.len(), n_open, "{name}");
        }
    }

    #[test]
    fn a_line_that_cannot_be_read_may_have_been_a_violation() {
        let good = [record(0, Verdict::Valid), canary(Verdict::Invalid)];
        let bad = [record(0, Verdict::Invalid), canary(Verdict::Invalid)];
        let place = ["part-0/runs.jsonl, line 7".to_owned()];
        assert_eq!(judged(&good).with_damaged(&[]).verdict, Verdict::Valid);
        let unknown = judged(&good).with_damaged(&place);
        assert_eq!(unknown.verdict, Verdict::Unknown);
        assert_eq!(unknown.reason.unwrap(), "cannot read part-0/runs.jsonl, line 7");
        assert_eq!(judged(&bad).with_damaged(&place).verdict, Verdict::Invalid);
    }

    #[test]
    fn a_run_that_proved_nothing_is_worth_what_its_second_try_is_worth() {
        let again = Record { attempt: 1, ..record(0, Verdict::Valid) };
        let runs = [record(0, Verdict::Unknown), again, canary(Verdict::Invalid)];
        let judged = judged(&runs);
        assert_eq!((judged.verdict, judged.systems[0].all()), (Verdict::Valid, 1));
        assert!(judged.undecided.is_empty());
    }

    #[test]
    fn runs_that_were_chosen_give_no_rate_but_what_they_find_counts() {
        let chosen = Record { guided: true, ..record(2, Verdict::Invalid) };
        let kept = Record { why: Why::Corpus, ..record(3, Verdict::Invalid) };
        let runs = [record(0, Verdict::Valid), canary(Verdict::Invalid), chosen, kept];
        let judged = judged(&runs);
        assert_eq!(judged.verdict, Verdict::Invalid);
        assert_eq!((judged.systems[0].valid, judged.systems[0].invalid), (1, 0));
        assert_eq!(judged.groups[0].hits, 2);
    }

    #[test]
    fn each_release_has_a_bound_of_its_own() {
        let of = |number, release: &str| Record {
            release: release.into(),
            ..record(number, Verdict::Valid)
        };
        let runs = [of(0, "etcd 3.4.1"), of(1, "etcd 3.5.0"), of(2, "etcd 3.5.0")];
        let bounds: Vec<(String, u32)> =
            judged(&runs).systems.into_iter().map(|runs| (runs.release, runs.valid)).collect();
        assert_eq!(bounds, [("etcd 3.4.1".to_owned(), 1), ("etcd 3.5.0".to_owned(), 2)]);
    }

    #[test]
    fn a_shard_that_is_missing_or_was_cut_off_makes_the_night_unknown() {
        let runs = [record(0, Verdict::Valid), canary(Verdict::Invalid)];
        let of = |nights: &[Night]| Judged::of(nights, (&runs, &[]), Some(2));
        assert_eq!(of(&[complete(0, 2), complete(1, 2)]).verdict, Verdict::Valid);
        for nights in [vec![complete(0, 2)], vec![complete(0, 2), night(1, 2)]] {
            let judged = of(&nights);
            assert_eq!((judged.verdict, judged.missing_shards), (Verdict::Unknown, vec![1]));
        }
    }
}
