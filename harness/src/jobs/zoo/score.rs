//! Scores a zoo session: which bugs were detected, by which checkers and how quickly, and how many
//! false positives the controls had.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::verdict::Verdict;

use super::outcome::{DetectorKind, ZooRunOutcome};
use super::rounds::{BugSearchProgress, ZooFaultSet};
use super::simulated::SimulatedRunCounts;
use super::subject::ZooSubject;
use crate::support::statistics::{
    MedianEstimate, SurvivalObservation, kaplan_meier_median, wilson_interval,
};

/// The results of all runs of one planted bug or bug-free control.
#[derive(Debug, Clone, Serialize)]
pub(super) struct BugOrControlScore {
    pub(super) id: &'static str,
    pub(super) what: &'static str,
    pub(super) control: bool,
    /// Number of runs that reached a verdict of valid or invalid. `hits` is the number that were
    /// invalid.
    pub(super) runs: u32,
    pub(super) hits: u32,
    /// Number of runs that would have reported a violation even without the nodes' internal event
    /// traces.
    pub(super) hits_without_traces: u32,
    /// Number of runs that injected only the faults known to trigger the bug. Of these,
    /// `hits_expected` runs detected it.
    pub(super) runs_expected: u32,
    pub(super) hits_expected: u32,
    /// Lower bound of the 95 % confidence interval for the detection rate, `hits / runs`. The upper
    /// bound is `rate_to`.
    pub(super) rate_from: f64,
    pub(super) rate_to: f64,
    /// For each kind of checker, the number of runs in which it found a violation. One run may
    /// count for several kinds.
    pub(super) by_oracle: BTreeMap<DetectorKind, u32>,
    /// For each rule, such as `linearizability`, the number of runs that violated it.
    pub(super) by_rule: BTreeMap<String, u32>,
    /// Run time until the first hit, or the total run time if there was none.
    pub(super) seconds: f64,
    /// Number of runs that were neither valid nor invalid, keyed by their verdict: unknown, vacuous
    /// or harness error.
    pub(super) undecided: BTreeMap<String, u32>,
    /// Results of simulated runs, if any were requested. They do not affect the score.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) simulated: Option<SimulatedRunCounts>,
    #[serde(skip)]
    begun: u32,
}

impl BugOrControlScore {
    pub(super) fn new(subject: ZooSubject) -> BugOrControlScore {
        BugOrControlScore {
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

    pub(super) fn record_run_started(&mut self) {
        self.begun += 1;
    }

    pub(super) fn progress(&self) -> BugSearchProgress {
        BugSearchProgress {
            n_started: self.begun,
            found: self.hits > 0,
            found_without_traces: self.hits_without_traces > 0,
            is_control: self.control,
        }
    }

    /// Records a finished run that took `seconds`. Returns true if it is the first run of this bug
    /// or control to report a violation.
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
    pub(super) cards: &'a [BugOrControlScore],
}

impl<'a> ZooScore<'a> {
    pub(super) fn new(seed: u64, scores: &'a [BugOrControlScore]) -> ZooScore<'a> {
        let bugs: Vec<&BugOrControlScore> = scores.iter().filter(|card| !card.control).collect();
        let controls = || scores.iter().filter(|card| card.control);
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
            cards: scores,
        }
    }

    /// Returns `(detected, total)` for the planted bugs whose ID starts with `id_prefix`: `R` for
    /// the Raft store, or `Q` for the quorum store.
    pub(super) fn count_detected_and_total_bugs(&self, id_prefix: char) -> (usize, usize) {
        let is_in_store =
            |card: &&BugOrControlScore| !card.control && card.id.starts_with(id_prefix);
        let bugs: Vec<&BugOrControlScore> = self.cards.iter().filter(is_in_store).collect();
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
        let mut card = BugOrControlScore::new(ZooSubject::Bug(Bug::R04));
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
        let mut control = BugOrControlScore::new(ZooSubject::Unmodified(BugStore::Raft));
        control.record_run(
            ZooFaultSet::Storm,
            &outcome(Verdict::Invalid, &[DetectorKind::History]),
            9.0,
        );
        let mut found = BugOrControlScore::new(ZooSubject::Bug(Bug::R04));
        found.record_run(
            ZooFaultSet::Storm,
            &outcome(Verdict::Invalid, &[DetectorKind::Trace]),
            9.0,
        );
        let cards = [found, BugOrControlScore::new(ZooSubject::Bug(Bug::R05)), control];
        let score = ZooScore::new(7, &cards);
        assert_eq!((score.found, score.bugs, score.false_alarms, score.control_runs), (1, 2, 1, 1));
        assert_eq!((score.found_by["trace"], score.found_by["history"]), (1, 0));
        assert_eq!(
            (score.count_detected_and_total_bugs('R'), score.missed_bugs()),
            ((1, 2), BTreeSet::from(["R05"]))
        );
    }
}
