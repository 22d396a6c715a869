//! Scores a zoo session: which bugs were detected, by which checkers and how quickly, and how many
//! false positives the controls had.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::verdict::Verdict;

use super::outcome::{DetectorKind, ZooRunOutcome};
use super::rounds::{SubjectProgress, ZooFaultSet};
use super::simulated::SimulatedTally;
use super::subject::ZooSubject;
use crate::statistics::{
    MedianEstimate, SurvivalObservation, kaplan_meier_median, wilson_interval,
};

/// The results of one zoo subject.
#[derive(Debug, Clone, Serialize)]
pub(super) struct SubjectScore {
    pub(super) id: &'static str,
    pub(super) what: &'static str,
    pub(super) control: bool,
    /// Number of runs that were valid or invalid. `hits` counts the invalid ones.
    pub(super) runs: u32,
    pub(super) hits: u32,
    /// Number of hits that did not need the nodes' traces.
    pub(super) hits_without_traces: u32,
    /// Number of runs with only the bug's minimal faults. `hits_expected` counts their hits.
    pub(super) runs_expected: u32,
    pub(super) hits_expected: u32,
    /// Lower end of the hit rate's 95 % confidence interval, whose upper end is `rate_to`.
    pub(super) rate_from: f64,
    pub(super) rate_to: f64,
    /// Hits by kind of checker. One run may count for several kinds.
    pub(super) by_oracle: BTreeMap<DetectorKind, u32>,
    /// Hits by violated rule.
    pub(super) by_rule: BTreeMap<String, u32>,
    /// Run time until the first hit, or the total run time if there was none.
    pub(super) seconds: f64,
    /// Number of inconclusive runs (unknown, vacuous or harness error), by verdict.
    pub(super) undecided: BTreeMap<String, u32>,
    /// Results of simulated runs, if any were requested. They do not affect the score.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) simulated: Option<SimulatedTally>,
    #[serde(skip)]
    begun: u32,
}

impl SubjectScore {
    pub(super) fn new(subject: ZooSubject) -> SubjectScore {
        SubjectScore {
            id: subject.id(),
            what: subject.description(),
            control: subject.is_control(),
            runs: 0,
            hits: 0,
            hits_without_traces: 0,
            runs_expected: 0,
            hits_expected: 0,
            rate_from: 0.0,
            rate_to: 1.0,
            by_oracle: BTreeMap::new(),
            by_rule: BTreeMap::new(),
            seconds: 0.0,
            undecided: BTreeMap::new(),
            simulated: None,
            begun: 0,
        }
    }

    pub(super) fn record_start(&mut self) {
        self.begun += 1;
    }

    pub(super) fn progress(&self) -> SubjectProgress {
        SubjectProgress {
            n_started: self.begun,
            found: self.hits > 0,
            found_without_traces: self.hits_without_traces > 0,
            control: self.control,
        }
    }

    /// Records a run that took `seconds`. Returns whether it is the subject's first hit.
    pub(super) fn record_run(
        &mut self,
        faults: ZooFaultSet,
        outcome: &ZooRunOutcome,
        seconds: f64,
    ) -> bool {
        if self.hits == 0 {
            self.seconds += seconds;
        }
        match outcome.verdict {
            Some(Verdict::Valid | Verdict::Invalid) => {}
            other => {
                let name =
                    other.map_or_else(|| "no verdict".to_owned(), |verdict| verdict.to_string());
                *self.undecided.entry(name).or_default() += 1;
                return false;
            }
        }
        let hit = outcome.verdict == Some(Verdict::Invalid);
        self.runs += 1;
        self.hits += u32::from(hit);
        self.hits_without_traces += u32::from(hit && outcome.found_without_traces);
        if faults == ZooFaultSet::Expected {
            self.runs_expected += 1;
            self.hits_expected += u32::from(hit);
        }
        for detector in &outcome.detectors {
            *self.by_oracle.entry(*detector).or_default() += 1;
        }
        for rule in &outcome.rules {
            *self.by_rule.entry(rule.clone()).or_default() += 1;
        }
        (self.rate_from, self.rate_to) = wilson_interval(self.hits, self.runs);
        hit && self.hits == 1
    }
}

/// The score of a whole zoo session, as stored in `zoo.json`.
#[derive(Debug, Serialize)]
pub(super) struct ZooScore<'a> {
    pub(super) squall_zoo: u32,
    pub(super) seed: u64,
    pub(super) bugs: usize,
    pub(super) found: usize,
    /// Number of bugs detected without the nodes' traces.
    pub(super) found_without_traces: usize,
    /// Number of bugs that each kind of checker detected at least once.
    pub(super) found_by: BTreeMap<&'static str, usize>,
    /// Median run time until a bug's first hit, in seconds.
    pub(super) time_to_detection: MedianEstimate,
    pub(super) control_runs: u32,
    pub(super) false_alarms: u32,
    pub(super) cards: &'a [SubjectScore],
}

impl<'a> ZooScore<'a> {
    pub(super) fn new(seed: u64, cards: &'a [SubjectScore]) -> ZooScore<'a> {
        let bugs: Vec<&SubjectScore> = cards.iter().filter(|card| !card.control).collect();
        let controls = || cards.iter().filter(|card| card.control);
        let times: Vec<SurvivalObservation> = bugs
            .iter()
            .map(|card| SurvivalObservation { seconds: card.seconds, found: card.hits > 0 })
            .collect();
        let found_by = |detector: DetectorKind| {
            bugs.iter().filter(|card| card.by_oracle.contains_key(&detector)).count()
        };
        ZooScore {
            squall_zoo: 1,
            seed,
            bugs: bugs.len(),
            found: bugs.iter().filter(|card| card.hits > 0).count(),
            found_without_traces: bugs.iter().filter(|card| card.hits_without_traces > 0).count(),
            found_by: DetectorKind::ALL
                .map(|detector| (detector.name(), found_by(detector)))
                .into(),
            time_to_detection: kaplan_meier_median(&times),
            control_runs: controls().map(|card| card.runs).sum(),
            false_alarms: controls().map(|card| card.hits).sum(),
            cards,
        }
    }

    /// Returns `(found, bugs)` for one store, identified by the first letter of its bug IDs.
    pub(super) fn found_in_store(&self, prefix: char) -> (usize, usize) {
        let is_in_store = |card: &&SubjectScore| !card.control && card.id.starts_with(prefix);
        let bugs: Vec<&SubjectScore> = self.cards.iter().filter(is_in_store).collect();
        (bugs.iter().filter(|card| card.hits > 0).count(), bugs.len())
    }

    /// Returns the IDs of the bugs that no run detected.
    pub(super) fn missed_bugs(&self) -> BTreeSet<&'static str> {
        let missed = self.cards.iter().filter(|card| !card.control && card.hits == 0);
        missed.map(|card| card.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use squall_node::bugs::{Bug, BugStore};

    use super::*;

    fn outcome(verdict: Verdict, oracles: &[DetectorKind]) -> ZooRunOutcome {
        ZooRunOutcome {
            verdict: Some(verdict),
            detectors: oracles.iter().copied().collect(),
            rules: BTreeSet::from(["linearizability".to_owned()]),
            found_without_traces: oracles.contains(&DetectorKind::History),
            last_error: String::new(),
        }
    }

    #[test]
    fn counts_time_to_the_first_hit_and_conclusive_runs() {
        let mut card = SubjectScore::new(ZooSubject::Bug(Bug::R04));
        assert!(!card.record_run(ZooFaultSet::Expected, &outcome(Verdict::Valid, &[]), 9.0));
        assert!(!card.record_run(ZooFaultSet::Storm, &outcome(Verdict::Vacuous, &[]), 9.0));
        assert!(card.record_run(
            ZooFaultSet::Storm,
            &outcome(Verdict::Invalid, &[DetectorKind::Trace]),
            9.0
        ));
        assert!(!card.record_run(
            ZooFaultSet::Expected,
            &outcome(Verdict::Invalid, &[DetectorKind::Trace, DetectorKind::History]),
            9.0
        ));
        assert_eq!((card.runs, card.hits, card.runs_expected, card.hits_expected), (3, 2, 2, 1));
        assert_eq!(card.hits_without_traces, 1);
        assert_eq!((card.seconds, card.undecided["vacuous"]), (27.0, 1));
        assert_eq!(
            (card.by_oracle[&DetectorKind::Trace], card.by_oracle[&DetectorKind::History]),
            (2, 1)
        );
    }

    #[test]
    fn a_control_that_is_reported_is_a_false_alarm_and_no_find() {
        let mut control = SubjectScore::new(ZooSubject::Unmodified(BugStore::Raft));
        control.record_run(
            ZooFaultSet::Storm,
            &outcome(Verdict::Invalid, &[DetectorKind::History]),
            9.0,
        );
        let mut found = SubjectScore::new(ZooSubject::Bug(Bug::R04));
        found.record_run(
            ZooFaultSet::Storm,
            &outcome(Verdict::Invalid, &[DetectorKind::Trace]),
            9.0,
        );
        let cards = [found, SubjectScore::new(ZooSubject::Bug(Bug::R05)), control];
        let score = ZooScore::new(7, &cards);
        assert_eq!((score.found, score.bugs, score.false_alarms, score.control_runs), (1, 2, 1, 1));
        assert_eq!((score.found_by["trace"], score.found_by["history"]), (1, 0));
        assert_eq!(
            (score.found_in_store('R'), score.missed_bugs()),
            ((1, 2), BTreeSet::from(["R05"]))
        );
    }
}
