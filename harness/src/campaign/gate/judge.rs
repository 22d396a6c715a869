//! Evaluates the runs of a gate check against its expected verdict and its outage and latency
//! limits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::file::{Arm, Check, Expected};
use crate::campaign::compare::{Measured, Span};
use crate::report::outages::SLOW_ANSWER_MS;
use crate::report::words::plural;
use crate::statistics::{median_interval, rate_at_most};
use crate::systems::program::Program;

/// The outcome of a gate check or of one of its requirements, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    /// The runs meet the expectation.
    Passed,
    /// The runs are inconclusive.
    Unknown,
    /// The runs contradict the expectation.
    Failed,
}

/// One requirement of a gate check, with its measurement and outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Answer {
    pub(crate) asked: String,
    pub(crate) measured: String,
    pub(crate) outcome: Outcome,
}

impl Answer {
    fn new(outcome: Outcome, asked: impl Into<String>, measured: impl Into<String>) -> Answer {
        Answer { asked: asked.into(), measured: measured.into(), outcome }
    }

    /// Formats the requirement and its measurement as one sentence.
    pub(crate) fn reason(&self) -> String {
        format!("{}: {}", self.asked, self.measured)
    }
}

/// The runs of one check.
#[derive(Debug, Clone, Default)]
pub(super) struct Runs {
    pub(super) new: Vec<Measured>,
    pub(super) old: Vec<Measured>,
    /// Directory of the first run with a violation, for each version.
    pub(super) examples: Vec<PathBuf>,
    /// Programs that the new version's runs tested: only one, unless its file was replaced.
    pub(super) programs: BTreeSet<Program>,
    /// Number of runs completed when the time budget ran out, if it did.
    pub(super) cut: Option<u32>,
}

impl Runs {
    /// Records a run, and remembers its directory if it is its version's first with a violation.
    pub(super) fn take(&mut self, arm: Arm, measured: Measured, folder: &Path) {
        let runs = if arm == Arm::New { &mut self.new } else { &mut self.old };
        let is_first = runs.iter().all(|run| run.violated != Some(true));
        if measured.violated == Some(true) && is_first {
            self.examples.push(folder.to_owned());
        }
        runs.push(measured);
    }

    /// Returns whether a version never started and its last two errors match, so that further runs
    /// would add no information.
    pub(super) fn starts_are_alike(&self) -> bool {
        // Ignore digits, since addresses, ports and PIDs differ between runs.
        let said = |run: &Measured| {
            let words = run.unstarted.as_deref().unwrap_or_default();
            words.replace(|letter: char| letter.is_ascii_digit(), "")
        };
        [&self.new, &self.old].into_iter().any(|runs| {
            let last_two = runs.iter().rev().take(2).map(said).collect::<Vec<_>>();
            never_started(runs).is_some() && last_two[0] == last_two[1]
        })
    }

    /// Returns whether any run of the new version had a violation.
    pub(super) fn is_found(&self) -> bool {
        self.new.iter().any(|run| run.violated == Some(true))
    }
}

/// Fewest pairs of runs that give a 95 % confidence interval for the median ratio.
const PAIRS_MIN: u32 = 6;

/// Returns the last startup error if there are at least two runs and none of them started.
fn never_started(runs: &[Measured]) -> Option<&str> {
    let [.., before, last] = runs else { return None };
    before.unstarted.as_ref()?;
    runs.iter().all(|run| run.unstarted.is_some()).then_some(last.unstarted.as_deref())?
}

/// Extracts one metric from a run, if it was measured.
type Figure = fn(&Measured) -> Option<f64>;

const FIGURES: [(&str, Figure); 3] = [
    ("outage", Measured::worst_outage_ms),
    ("read p99", |run| run.read.map(|it| it.p99_ms)),
    ("write p99", |run| run.write.map(|it| it.p99_ms)),
];

/// Metrics for ratio limits. Outages too short to tell from slow responses count as equal.
const RATIO_FIGURES: [(&str, Figure); 3] = [
    ("outage", |run| Some(run.worst_outage_ms()?.max(SLOW_ANSWER_MS as f64))),
    FIGURES[1],
    FIGURES[2],
];

/// Evaluates every requirement of `check`, and returns the worst outcome with all results.
pub(super) fn judge(check: &Check, runs: &Runs) -> (Outcome, Vec<Answer>) {
    let mut all = vec![safety(check, runs)];
    if check.upgraded_from().is_some() {
        let control = control(runs);
        // A violation that also occurs with the old version alone is not blamed on the upgrade.
        if control.outcome == Outcome::Unknown {
            all[0].outcome = all[0].outcome.min(Outcome::Unknown);
        }
        all.push(control);
        all.extend(unfinished(runs));
    }
    let limits = [check.max_outage_ms, check.max_read_p99_ms, check.max_write_p99_ms];
    for ((name, figure), limit) in FIGURES.into_iter().zip(limits) {
        let figures: Vec<f64> = runs.new.iter().filter_map(figure).collect();
        all.extend(limit.map(|limit| within(name, limit, figures)));
    }
    let ratios = [check.max_outage_ratio, check.max_read_p99_ratio, check.max_write_p99_ratio];
    let no_old = never_started(&runs.old);
    let why = no_old.map(|words| {
        format!(
            "failed to start in {} runs, so the versions cannot be compared: {words}",
            runs.old.len()
        )
    });
    all.extend(why.map(|why| Answer::new(Outcome::Unknown, "the old version", why)));
    for ((name, figure), limit) in
        RATIO_FIGURES.into_iter().zip(ratios).filter(|_| no_old.is_none())
    {
        all.extend(limit.map(|limit| relative(name, limit, figure, runs, check.runs())));
    }
    if runs.programs.len() > 1 {
        let names: Vec<String> = runs.programs.iter().map(Program::describe).collect();
        let why = format!("the program changed between runs: {}", names.join("; "));
        all.push(Answer::new(Outcome::Unknown, "same program in all runs", why));
    }
    if let Some(done) = runs.cut {
        let asked = plural(check.runs().into(), "run");
        let why = format!("the time budget ran out after {done} of these runs");
        all.push(Answer::new(Outcome::Unknown, asked, why));
    }
    let worst = all.iter().map(|answer| answer.outcome).max().unwrap_or(Outcome::Unknown);
    (worst, all)
}

fn safety(check: &Check, runs: &Runs) -> Answer {
    let asked = match check.expect {
        Expected::Valid => "no violation",
        Expected::Invalid => "the known bug is detected",
    };
    let (outcome, measured) = seen(check, runs);
    Answer::new(outcome, asked, measured)
}

fn seen(check: &Check, runs: &Runs) -> (Outcome, String) {
    let all = runs.new.len();
    let count = |wanted| runs.new.iter().filter(|run| run.violated == wanted).count();
    let (broken, valid, undecided) = (count(Some(true)), count(Some(false)), count(None));
    // The first reason that a run gave for its verdict.
    let why = runs.new.iter().find_map(|run| run.reason.as_deref());
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    if let Some(words) = never_started(&runs.new) {
        return (Outcome::Failed, format!("the program did not start in {all} runs: {words}"));
    }
    match (check.expect, broken, valid) {
        (_, 0, 0) => (Outcome::Unknown, format!("all {undecided} runs were inconclusive{why}")),
        (Expected::Invalid, 0, _) => (Outcome::Failed, format!("not found in {all} runs")),
        (Expected::Invalid, ..) => (Outcome::Passed, format!("found in run {all}")),
        (Expected::Valid, 0, _) if undecided > valid => {
            (Outcome::Unknown, format!("{undecided} of {all} runs were inconclusive{why}"))
        }
        (Expected::Valid, 0, _) => {
            let most = rate_at_most(0, valid as u32) * 100.0;
            // With only a few runs, the bound is too weak to report.
            let bound = (most < 50.0).then(|| {
                format!("; with 95 % confidence, fewer than {most:.0} % of runs have a violation")
            });
            let runs = plural(valid as u64, "run");
            (Outcome::Passed, format!("none in {runs}{}", bound.unwrap_or_default()))
        }
        (Expected::Valid, ..) => {
            let all = plural(all as u64, "run");
            (Outcome::Failed, format!("{broken} of {all} had a violation"))
        }
    }
}

/// Checks that the old version has no violation under the restarts of an upgrade. Otherwise the
/// upgrade runs are no evidence about the new version.
fn control(runs: &Runs) -> Answer {
    let count = |wanted| runs.old.iter().filter(|run| run.violated == Some(wanted)).count();
    let (outcome, said) = match (count(true), count(false)) {
        (0, 0) => (Outcome::Unknown, "the runs were inconclusive".to_owned()),
        (0, valid) => (Outcome::Passed, format!("no violation in {}", plural(valid as u64, "run"))),
        (broken, _) => {
            let runs = plural(runs.old.len() as u64, "run");
            (Outcome::Unknown, format!("{broken} of {runs} had a violation"))
        }
    };
    Answer::new(outcome, "control runs with only the old version", said)
}

/// Returns an inconclusive result if every run left some nodes un-upgraded and found no violation.
fn unfinished(runs: &Runs) -> Option<Answer> {
    let is_partial = |run: &Measured| run.skipped > 0 && run.violated != Some(true);
    let is_whole = |run: &Measured| run.skipped == 0 || run.violated == Some(true);
    let why =
        "some restarts were scheduled after the end of the fault phase; use a longer `--time`";
    let all = &runs.new;
    (all.iter().any(is_partial) && !all.iter().any(is_whole))
        .then(|| Answer::new(Outcome::Unknown, "all nodes upgraded", why))
}

/// Checks an absolute limit: passes if all runs meet it, and fails if all runs exceed it.
fn within(name: &str, limit_ms: f64, figures: Vec<f64>) -> Answer {
    let asked = format!("{name} at most {limit_ms:.0} ms");
    let (all, kept) = (figures.len(), figures.iter().filter(|&&it| it <= limit_ms).count());
    let Some(Span { least, most, .. }) = Span::of(figures) else {
        return Answer::new(Outcome::Unknown, asked, "no run produced a measurement");
    };
    let mut said = format!("{least:.0} to {most:.0} ms");
    let outcome = beside((least, most), limit_ms);
    if outcome == Outcome::Unknown {
        let passes = format!("a limit of {:.0} ms would pass", most.ceil());
        said += &format!(
            "; {kept} of {all} runs met the limit and {} exceeded it. Passing requires every run \
             to meet the limit, so adding runs will not help. Either raise the limit ({passes}) \
             or set `against` to compare with the old version",
            all - kept
        );
    }
    Answer::new(outcome, asked, said)
}

/// Passes an interval that lies entirely within `limit`, and fails one entirely above it.
fn beside((from, to): (f64, f64), limit: f64) -> Outcome {
    match (from > limit, to <= limit) {
        (true, _) => Outcome::Failed,
        (_, true) => Outcome::Passed,
        _ => Outcome::Unknown,
    }
}

/// Checks a limit on the median ratio of new to old version, over pairs of runs with the same seed.
fn relative(name: &str, limit: f64, figure: Figure, runs: &Runs, planned: u32) -> Answer {
    let asked = format!("{name} at most {limit:.2} times that of the old version");
    let pairs = runs.new.iter().zip(&runs.old);
    let ratio = |(new, old): (&Measured, &Measured)| Some(figure(new)? / figure(old)?);
    let ratios: Vec<f64> = pairs.filter_map(ratio).filter(|ratio| ratio.is_finite()).collect();
    match median_interval(&ratios) {
        Some((from, to)) => {
            let said = format!("{from:.2} to {to:.2} times (95 % confidence interval)");
            Answer::new(beside((from, to), limit), asked, said)
        }
        None => {
            // Some runs may have produced no measurement.
            let n_missing = PAIRS_MIN.saturating_sub(ratios.len() as u32);
            let said = format!(
                "only {} of {planned} pairs of runs produced a measurement, too few for a ratio; \
                 set `runs` to {} or more",
                ratios.len(),
                planned + n_missing
            );
            Answer::new(Outcome::Unknown, asked, said)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::Gate;
    use super::*;

    fn run(violated: Option<bool>, outage_ms: f64) -> Measured {
        let (read_outage_ms, write_outage_ms) = (Some(0.0), Some(outage_ms));
        Measured { violated, read_outage_ms, write_outage_ms, ..Measured::default() }
    }

    fn check(more: &str) -> Check {
        let text = format!("squall_gate = 1\n[[check]]\nname = \"x\"\nrun = \"raft\"\n{more}");
        Gate::from_toml(&text).expect("a gate").checks.remove(0)
    }

    fn outcome(expect: &str, new: &[Measured]) -> Outcome {
        let check = check(&format!("expect = \"{expect}\"\nmax_outage_ms = 500"));
        judge(&check, &Runs { new: new.to_vec(), ..Runs::default() }).0
    }

    #[test]
    fn a_promise_is_kept_by_all_runs_or_it_is_broken() {
        let good = || run(Some(false), 100.0);
        let bad = || run(Some(true), 100.0);
        assert_eq!(outcome("valid", &[good(), good()]), Outcome::Passed);
        assert_eq!(outcome("valid", &[good(), bad()]), Outcome::Failed);
        assert_eq!(outcome("valid", &[run(None, 100.0)]), Outcome::Unknown);
        assert_eq!(outcome("invalid", &[good(), good()]), Outcome::Failed, "nothing is found");
        assert_eq!(outcome("invalid", &[good(), bad()]), Outcome::Passed);
    }

    #[test]
    fn a_limit_that_only_some_runs_keep_says_nothing() {
        let of = |outages: &[f64]| {
            let runs: Vec<Measured> = outages.iter().map(|it| run(Some(false), *it)).collect();
            outcome("valid", &runs)
        };
        assert_eq!(of(&[300.0, 499.0, 500.0]), Outcome::Passed);
        assert_eq!(of(&[501.0, 900.0]), Outcome::Failed);
        assert_eq!(of(&[300.0, 501.0]), Outcome::Unknown);
        assert_eq!(of(&[f64::INFINITY]), Outcome::Failed, "nothing was served any more");
    }

    #[test]
    fn a_version_that_never_starts_fails_with_its_last_words() {
        let unstarted =
            |words: &str| Measured { unstarted: Some(words.into()), ..Measured::default() };
        let judged = |expect: &str, new: Vec<Measured>| {
            let runs = Runs { new, ..Runs::default() };
            let (outcome, reasons) = judge(&check(&format!("expect = \"{expect}\"")), &runs);
            (outcome, reasons[0].reason(), runs.starts_are_alike())
        };
        let twice = || vec![unstarted("n1 has no licence"), unstarted("n3 has no licence")];
        for expect in ["valid", "invalid"] {
            let (outcome, reason, alike) = judged(expect, twice());
            assert_eq!((outcome, alike), (Outcome::Failed, true));
            assert!(reason.ends_with("2 runs: n3 has no licence"), "{reason}");
        }
        let runs = Runs { new: vec![run(Some(false), 1.0); 2], old: twice(), ..Runs::default() };
        let (outcome, reasons) =
            judge(&check("against = \"/bin/sh\"\nmax_outage_ratio = 2"), &runs);
        assert_eq!((outcome, reasons.len(), runs.starts_are_alike()), (Outcome::Unknown, 2, true));
        assert!(
            reasons[1].measured.ends_with("the versions cannot be compared: n3 has no licence"),
            "{reasons:?}"
        );
        let others = vec![unstarted("port taken"), unstarted("no licence")];
        assert!(!judged("valid", others).2, "the next run may say more");
        // A version that sometimes starts does not fail under this rule.
        let sometimes = [twice(), vec![run(Some(false), 1.0)]].concat();
        assert_eq!(judged("valid", sometimes).0, Outcome::Unknown);
        assert_eq!(judged("valid", vec![unstarted("x")]).0, Outcome::Unknown);
    }

    #[test]
    fn a_limit_that_some_runs_miss_says_what_decides() {
        let Answer { outcome, measured: said, .. } =
            within("outage", 500.0, vec![300.0, 501.2, 400.0]);
        assert_eq!(outcome, Outcome::Unknown);
        assert!(said.contains("2 of 3 runs met the limit and 1 exceeded it"), "{said}");
        assert!(said.contains("a limit of 502 ms would pass"), "{said}");
    }

    #[test]
    fn a_ratio_needs_six_pairs() {
        let limit = |ratios: &[f64], limit: f64| {
            let runs = |of: fn(f64) -> f64| {
                ratios.iter().map(|ratio| run(Some(false), of(*ratio))).collect::<Vec<_>>()
            };
            let runs = Runs { new: runs(|it| it * 100.0), old: runs(|_| 100.0), ..Runs::default() };
            relative("outage", limit, FIGURES[0].1, &runs, 6).outcome
        };
        let slower = [1.3, 1.4, 1.5, 1.3, 1.6, 1.4];
        assert_eq!(limit(&slower, 1.2), Outcome::Failed);
        assert_eq!(limit(&slower, 1.7), Outcome::Passed);
        assert_eq!(limit(&slower, 1.45), Outcome::Unknown);
        assert_eq!(limit(&slower[1..], 1.2), Outcome::Unknown, "five may be chance");
    }

    #[test]
    fn an_old_version_that_fails_by_itself_accuses_nobody() {
        let mut check = check("");
        check.run = "raft --upgrade-from /old".into();
        let judged = |new, old| {
            let runs = |violated| vec![run(Some(violated), 1.0)];
            judge(&check, &Runs { new: runs(new), old: runs(old), ..Runs::default() }).0
        };
        assert_eq!((judged(false, false), judged(true, false)), (Outcome::Passed, Outcome::Failed));
        assert_eq!((judged(false, true), judged(true, true)), (Outcome::Unknown, Outcome::Unknown));
        let partial = Measured { skipped: 1, ..run(Some(false), 1.0) };
        let runs = Runs { new: vec![partial], old: vec![run(Some(false), 1.0)], ..Runs::default() };
        assert_eq!(judge(&check, &runs).0, Outcome::Unknown, "a node was not upgraded");
    }
}
