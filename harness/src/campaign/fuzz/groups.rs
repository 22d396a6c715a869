//! Groups a campaign's failures, with each group's frequency and a command that reproduces it.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use squall_checker::sorting::LightSort as _;

use super::batch::{Batch, Hit, Task};
use super::shrunk::Small;
use super::{Record, Why};
use crate::report::hints::pasted;
use crate::report::page::sentence;
use crate::statistics::wilson;

/// Failures that are assumed to have the same cause.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// The violation message of the group's first failure.
    pub(crate) message: String,
    /// A plain-language summary of the failure; absent in campaigns from releases before 0.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sentence: Option<String>,
    /// Whether no earlier campaign found this failure; `None` if no earlier campaign is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) is_new: Option<bool>,
    /// Number of real runs that had this failure.
    pub(crate) hits: u32,
    /// Number of listed simulated runs that had this failure.
    pub(crate) simulated_hits: u32,
    /// The faults that were active at the violation, each with its number of runs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) scenes: BTreeMap<String, u32>,
    /// How often the first failure reproduced in real reruns: `(hits, runs)`.
    pub(crate) again: (u32, u32),
    /// The 95 % confidence interval of the reproduction rate.
    pub(crate) again_rate: (f64, f64),
    /// The command that repeats the failing run.
    pub(crate) command: String,
    /// Duration of the failing run; 0 if unknown.
    pub(crate) took_ms: u64,
    /// The command that reproduces the failure deterministically in the simulator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) for_ever: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
    /// The minimised plan that reproduces the failure, if shrinking found one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) small: Option<Small>,
    /// The reason why `small` is missing or may not be minimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) how_far: Option<String>,
}

impl Group {
    /// Returns a one-sentence summary, falling back to the rule's message for older campaigns.
    pub(crate) fn said(&self) -> String {
        self.sentence.clone().unwrap_or_else(|| sentence(&self.message.replace('`', "")))
    }

    /// Returns the command that reproduces the failure and, for a rare one, the expected effort.
    pub(crate) fn repeat(&self) -> (String, Option<String>) {
        let (came, tried) = self.again;
        let Some(folder) = self.folder.as_ref().filter(|_| tried > 0 && came * 2 < tried) else {
            return (self.command.clone(), None);
        };
        // With no successful rerun, this is only a lower bound.
        let runs = tried.div_ceil(came.max(1));
        let seconds = (u64::from(runs) * self.took_ms).div_ceil(1_000);
        let time = if seconds < 120 {
            format!("{seconds} s")
        } else {
            format!("{} min", seconds.div_ceil(60))
        };
        let expected = if came == 0 { "more than" } else { "about" };
        let command = format!("squall replay {} --until-fail", pasted(Path::new(folder)));
        (command, Some(format!("expect {expected} {runs} runs, {time}")))
    }
}

/// The real and simulated runs that had one failure.
#[derive(Default)]
struct Shown<'a> {
    real: Vec<&'a Record>,
    simulated: Vec<&'a Hit>,
}

/// Groups the violations of a campaign, most frequent first.
pub(super) fn groups(records: &[&Record], batches: &[&Batch]) -> Vec<Group> {
    let mut by_name: BTreeMap<&str, Shown<'_>> = BTreeMap::new();
    for record in records.iter().filter(|record| is_finding(record, records)) {
        if let Some(name) = &record.group {
            by_name.entry(name).or_default().real.push(record);
        }
    }
    for batch in batches.iter().filter(|batch| batch.task != Task::Canary) {
        for hit in &batch.hits {
            by_name.entry(&hit.group).or_default().simulated.push(hit);
        }
    }
    let mut groups: Vec<Group> =
        by_name.into_iter().map(|(name, shown)| group(name, &shown, records)).collect();
    let hits = |group: &Group| (group.hits, group.simulated_hits);
    groups.light_sort_by(|one, other| {
        hits(other).cmp(&hits(one)).then_with(|| one.name.cmp(&other.name))
    });
    groups
}

/// Returns whether a run's failure counts as a separate occurrence. A rerun counts only if it fails
/// differently from the original run.
fn is_finding(record: &Record, records: &[&Record]) -> bool {
    match record.why {
        Why::Canary => false,
        Why::Search | Why::Corpus => true,
        Why::Again | Why::FromSimulator => !records.iter().any(|first| {
            first.why.finds() && first.number == record.number && first.group == record.group
        }),
    }
}

fn group(name: &str, shown: &Shown<'_>, records: &[&Record]) -> Group {
    // Choose by run number, so that the result does not depend on the order of the records.
    let first = shown.real.iter().min_by_key(|record| (!record.why.finds(), record.number));
    let simulated = shown.simulated.iter().min_by_key(|hit| hit.number);
    // A rerun has the same number as the run that it repeats.
    let (why, number) = match (first, simulated) {
        (Some(first), _) if first.why != Why::FromSimulator => (Why::Again, first.number),
        (Some(first), _) => (Why::FromSimulator, first.number),
        (None, hit) => (Why::FromSimulator, hit.map_or(0, |hit| hit.number)),
    };
    let repeated = records.iter().filter(|it| it.why == why && it.number == number);
    let repeated: Vec<&&Record> = repeated.collect();
    let came = count(repeated.iter().filter(|it| it.group.as_deref() == Some(name)).count());
    let tried = count(repeated.len());
    let mut scenes = BTreeMap::new();
    let of_real = shown.real.iter().flat_map(|run| &run.coverage.scene);
    for fault in of_real.chain(shown.simulated.iter().flat_map(|hit| &hit.scene)) {
        *scenes.entry(fault.clone()).or_default() += 1;
    }
    let said = first.into_iter().chain(&shown.real).find_map(|run| run.sentence.clone());
    let message = first.map(|first| &first.message).or(simulated.map(|hit| &hit.message));
    let for_ever = simulated.map(|hit| hit.command());
    Group {
        name: name.to_owned(),
        message: message.cloned().unwrap_or_default(),
        sentence: said,
        is_new: None,
        hits: count(shown.real.len()),
        simulated_hits: count(shown.simulated.len()),
        scenes,
        again: (came, tried),
        again_rate: wilson(came, tried),
        command: first.map(|first| first.command()).or(for_ever.clone()).unwrap_or_default(),
        took_ms: first.map_or(0, |first| first.took_ms),
        for_ever,
        // The first run's directory may have been deleted, so fall back to any kept one.
        folder: first.into_iter().chain(&shown.real).find_map(|run| run.folder.clone()),
        small: None,
        how_far: None,
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::record;
    use super::*;

    fn again(number: u64, attempt: u32, verdict: Verdict) -> Record {
        Record { why: Why::Again, attempt, ..record(number, verdict) }
    }

    fn of(runs: &[Record], batches: &[Batch]) -> Vec<Group> {
        groups(&runs.iter().collect::<Vec<_>>(), &batches.iter().collect::<Vec<_>>())
    }

    #[test]
    fn how_often_a_failure_comes_again_is_told_of_its_first_run() {
        let runs = [
            record(3, Verdict::Invalid),
            record(9, Verdict::Invalid),
            again(3, 1, Verdict::Invalid),
            again(3, 2, Verdict::Valid),
        ];
        let groups = of(&runs, &[]);
        assert_eq!((groups.len(), groups[0].hits, groups[0].again), (1, 2, (1, 2)));
    }

    #[test]
    fn a_rare_failure_is_repeated_until_it_comes() {
        let rare = |came| Group {
            again: (came, 5),
            command: "squall run raft --seed=9".into(),
            took_ms: 20_000,
            folder: Some("night/failures/search-9-0/latest".into()),
            ..Group::default()
        };
        assert_eq!(rare(3).repeat(), ("squall run raft --seed=9".into(), None));
        let until = "squall replay night/failures/search-9-0/latest --until-fail".to_owned();
        assert_eq!(rare(1).repeat(), (until.clone(), Some("expect about 5 runs, 100 s".into())));
        assert_eq!(rare(0).repeat(), (until, Some("expect more than 5 runs, 100 s".into())));
        let lost = Group { folder: None, ..rare(0) };
        assert_eq!(lost.repeat().0, lost.command, "its folder had to make room");
    }

    #[test]
    fn a_repetition_that_fails_in_another_way_opens_a_group() {
        let other = Record { group: Some("raft: other".into()), ..again(9, 1, Verdict::Invalid) };
        let groups = of(&[record(9, Verdict::Invalid), other], &[]);
        let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
        assert_eq!(names, ["raft: other", "raft: rule"]);
    }

    #[test]
    fn what_the_simulator_found_is_told_with_its_rate_on_real_processes() {
        let hit = Hit {
            number: 105,
            words: vec!["raft".into(), "--seed=5".into()],
            group: "raft: rule".into(),
            message: "it is broken".into(),
            scene: ["kill of the leader".to_owned()].into(),
        };
        let mut batch = Batch::of((Task::Search, 1), &[], std::iter::empty());
        batch.hits.push(hit);
        let tried =
            |attempt, verdict| Record { why: Why::FromSimulator, ..again(105, attempt, verdict) };
        let runs = [tried(1, Verdict::Valid), tried(2, Verdict::Valid)];
        let groups = of(&runs, std::slice::from_ref(&batch));
        assert_eq!((groups[0].hits, groups[0].simulated_hits, groups[0].again), (0, 1, (0, 2)));
        assert_eq!(groups[0].for_ever.as_deref(), Some("squall sim raft --seed=5 --runs 1"));
        let groups = of(&[record(0, Verdict::Invalid)], &[batch]);
        assert_eq!(groups[0].command, "squall run raft --seed=0", "real runs come first");
        assert!(groups[0].for_ever.is_some());
    }
}
