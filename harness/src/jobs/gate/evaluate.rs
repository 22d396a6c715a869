//! Evaluates the runs of a gate check against its expected verdict and its outage and latency
//! limits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Serialize;
use squall_checker::check::Rule;
use squall_checker::check::assertions::quote_message;

use super::file::{ExpectedVerdict, GateCheck, TestedVersion};
use super::upgrade::check_variants;
use crate::jobs::compare::MetricRange;
use crate::jobs::measure::RunMeasurements;
use crate::report::outages::SLOW_ANSWER_MS;
use crate::results::failure_key::FailureKey;
use crate::results::inconclusive::InconclusiveCause;
use crate::stores::program::TestedProgram;
use crate::support::console::formatting::{format_count, plural};
use crate::support::statistics::{median_interval, rate_upper_bound};

const REPETITIONS_MIN: u32 = 2;

/// The outcome of a gate check or of one of its requirements, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GateOutcome {
    /// The runs meet the expectation.
    Passed,
    /// The runs are inconclusive.
    Unknown,
    /// The runs contradict the expectation.
    Failed,
}

/// One requirement of a gate check, with its measurement and outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct RequirementResult {
    /// What was expected, as a phrase that follows "expected".
    pub(crate) asked: String,
    /// What the runs showed, as a phrase that follows "found".
    pub(crate) measured: String,
    pub(crate) outcome: GateOutcome,
}

impl RequirementResult {
    pub(super) fn new(
        outcome: GateOutcome,
        requirement: impl Into<String>,
        measured: impl Into<String>,
    ) -> RequirementResult {
        RequirementResult { asked: requirement.into(), measured: measured.into(), outcome }
    }

    /// Formats the requirement and its measurement as one sentence.
    pub(crate) fn reason(&self) -> String {
        format!("expected {}, found {}", self.asked, self.measured)
    }
}

/// The runs of one check.
#[derive(Debug, Clone, Default)]
pub(super) struct GateCheckMeasurements {
    pub(super) new: Vec<RunMeasurements>,
    pub(super) old: Vec<RunMeasurements>,
    /// Directories of the runs that are kept: for each version, the first of each kind that
    /// [`GateCheckMeasurements::record_run`] names.
    pub(super) examples: Vec<PathBuf>,
    /// Whether the check still needs runs.
    pub(super) is_interrupted: bool,
    /// Number of runs completed when the time budget ran out, if it did.
    pub(super) timed_out_after: Option<u32>,
    /// Whether the control has shown that an upgrade by a full stop does not apply.
    pub(super) has_no_full_stop: bool,
    /// Number of inconclusive runs that were repeated. Their repetitions take their places.
    pub(super) n_repeated: u32,
}

/// Returns whether `run` may hide a failure of the store, however many others are valid.
fn leaves_doubt(run: &RunMeasurements) -> bool {
    run.inconclusive_cause > Some(InconclusiveCause::TooLittleTested)
}

impl GateCheckMeasurements {
    /// Records the measurements of a run. For each version, the first run with a violation, the
    /// first that did not start, the first that rests on a guess, the first that leaves another
    /// doubt and the first inconclusive upgrade are kept as examples.
    pub(super) fn record_run(
        &mut self,
        version: TestedVersion,
        measured: RunMeasurements,
        dir: &Path,
    ) {
        let runs = if version == TestedVersion::New { &mut self.new } else { &mut self.old };
        let is_first = |has: fn(&RunMeasurements) -> bool| has(&measured) && !runs.iter().any(has);
        let is_new =
            |key: &FailureKey| !runs.iter().flat_map(|it| &it.failures).any(|it| it.is_same(key));
        if is_first(|run| run.violated == Some(true))
            || (measured.upgrade.is_some() && measured.failures.iter().any(is_new))
            || is_first(|run| run.unstarted.is_some())
            || is_first(|run| run.guess.is_some())
            || is_first(|run| run.inconclusive_cause == Some(InconclusiveCause::Store))
            || is_first(|run| run.upgrade.is_some() && run.violated.is_none())
        {
            self.examples.push(dir.to_owned());
        }
        runs.push(measured);
    }

    /// Returns how many inconclusive runs may still be repeated. A check of `n_runs` gets half as
    /// many repetitions, and at least [`REPETITIONS_MIN`].
    pub(super) fn repetitions_left(&self, n_runs: u32) -> u32 {
        REPETITIONS_MIN.max(n_runs / 2).saturating_sub(self.n_repeated)
    }

    /// Returns whether further runs are pointless: the old or new version has failed to start in
    /// every run, with the same error in the last two.
    pub(super) fn has_repeated_start_failure(&self) -> bool {
        [&self.new, &self.old].into_iter().any(|runs| {
            let is_repeated =
                matches!(&runs[..], [.., one, other] if one.start_failures == other.start_failures);
            is_repeated && start_error_if_all_runs_failed(runs).is_some()
        })
    }

    /// Returns a failure of `run` that no control run has, once a control run has a verdict.
    pub(super) fn unshared_failure<'a>(&self, run: &'a RunMeasurements) -> Option<&'a FailureKey> {
        self.old.iter().find(|control| control.violated.is_some())?;
        let is_shared = |key: &FailureKey| {
            self.old.iter().flat_map(|it| &it.failures).any(|it| it.in_system_of(key).is_same(key))
        };
        // A node that has crashed also fails to recover, or not, by chance.
        let has_crash = run.failures.first().is_some_and(|it| it.rule == Rule::Crash);
        let is_consequence = |key: &FailureKey| has_crash && key.rule.is_about_service();
        run.failures.iter().find(|key| !is_shared(key) && !is_consequence(key))
    }

    /// Returns whether any run of the new version had a violation.
    pub(super) fn has_violation(&self) -> bool {
        self.new.iter().any(|run| run.violated == Some(true))
    }
}

/// Returns the last run's startup error if the system failed to start in every run. Needs at least
/// two runs.
fn start_error_if_all_runs_failed(runs: &[RunMeasurements]) -> Option<String> {
    let [.., _, last] = runs else { return None };
    let output = last.unstarted.as_ref()?;
    let reason = last.reason.as_ref().map(|reason| format!("{reason}; ")).unwrap_or_default();
    runs.iter().all(|run| run.unstarted.is_some()).then(|| format!("{reason}{output}"))
}

/// Formats a share of a check's runs, such as `2 of 5 runs`.
fn share_of_runs(part: usize, all: usize) -> String {
    format!("{part} of {}", plural(all as u64, "run"))
}

/// Extracts one metric from a run, if it was measured.
type MetricGetter = fn(&RunMeasurements) -> Option<f64>;

const METRICS: [(&str, MetricGetter); 3] = [
    ("an outage", RunMeasurements::worst_outage_ms),
    ("a read p99", |run| run.read.map(|it| it.p99_ms)),
    ("a write p99", |run| run.write.map(|it| it.p99_ms)),
];

/// The metrics on which the new version is compared with the old one. An outage shorter than
/// `SLOW_ANSWER_MS` counts as that long, because it cannot be told from a slow response.
const RATIO_METRICS: [(&str, MetricGetter); 3] = [
    ("an outage", |run| Some(run.worst_outage_ms()?.max(SLOW_ANSWER_MS as f64))),
    METRICS[1],
    METRICS[2],
];

/// Evaluates every requirement of `check`, and returns the worst outcome with all results.
pub(super) fn evaluate_check(
    check: &GateCheck,
    runs: &GateCheckMeasurements,
) -> (GateOutcome, Vec<RequirementResult>) {
    let mut results = vec![check_safety(check, runs)];
    let mut of_variants = 0..0;
    if check.upgrade_from_program().is_some() {
        let mut control = check_upgrade_control_runs(runs);
        let is_pending =
            runs.is_interrupted && runs.old.iter().all(|run| run.violated != Some(true));
        // A violation that also occurs with the old version alone is not blamed on the upgrade.
        if control.outcome == GateOutcome::Unknown && !is_pending {
            match runs.new.iter().find_map(|run| runs.unshared_failure(run)) {
                Some(key) => {
                    results[0].measured += &format!("; no control run had `{key}`");
                    if check.expect == ExpectedVerdict::Invalid {
                        control = RequirementResult::new(
                            GateOutcome::Passed,
                            "a failure that the old version alone lacks",
                            format!("`{key}`"),
                        );
                    }
                }
                None => results[0].outcome = results[0].outcome.min(GateOutcome::Unknown),
            }
        }
        results.push(control);
        results.extend(check_upgrade_completed(runs));
        of_variants.start = results.len();
        results.extend(check_variants(check, runs, results[0].outcome));
        of_variants.end = results.len();
    }
    results.extend(check_minimums(check, runs));
    let required = check.sometimes.iter().filter(|_| !runs.has_violation());
    results.extend(required.map(|message| check_assertion_satisfied(message, runs)));
    let limits = [check.max_outage_ms, check.max_read_p99_ms, check.max_write_p99_ms];
    for ((name, metric), limit) in METRICS.into_iter().zip(limits) {
        let values: Vec<f64> = runs.new.iter().filter_map(metric).collect();
        results.extend(limit.map(|limit| check_absolute_limit(name, limit, values)));
    }
    let ratios = [check.max_outage_ratio, check.max_read_p99_ratio, check.max_write_p99_ratio];
    let no_old = start_error_if_all_runs_failed(&runs.old);
    results.extend(no_old.as_ref().map(|message| {
        let runs = share_of_runs(runs.old.len(), runs.old.len());
        let found = format!(
            "that it did not start in {runs}, so the versions cannot be compared: {message}"
        );
        RequirementResult::new(GateOutcome::Unknown, "the old version to start", found)
    }));
    for ((name, metric), limit) in
        RATIO_METRICS.into_iter().zip(ratios).filter(|_| no_old.is_none())
    {
        results.extend(
            limit.map(|limit| check_ratio_limit(name, limit, metric, runs, check.n_runs())),
        );
    }
    // There is more than one program if its file was replaced between runs.
    let programs: BTreeSet<&TestedProgram> =
        runs.new.iter().flat_map(|run| &run.details.program).collect();
    // A run that does not start cannot tell which server a wrapper script launches.
    let has_changed = programs.iter().any(|one| programs.iter().any(|it| it.differs_from(one)));
    let served_by: BTreeSet<_> = programs.iter().flat_map(|program| &program.starts).collect();
    if has_changed || served_by.len() > 1 {
        let names: Vec<String> = programs.iter().map(|program| program.describe()).collect();
        let found = format!("{}: {}", plural(names.len() as u64, "program"), names.join("; "));
        let expected = "the same program in all runs";
        results.push(RequirementResult::new(GateOutcome::Unknown, expected, found));
    }
    if let Some(done) = runs.timed_out_after {
        let requirement = plural(check.n_runs().into(), "run");
        let why = format!("that the time budget ran out after {done}");
        results.push(RequirementResult::new(GateOutcome::Unknown, requirement, why));
    }
    // Without all runs, only a violation or a failed variant is certain.
    // Without a conclusive one, nothing has passed.
    let is_violated = check.expect == ExpectedVerdict::Valid && runs.has_violation();
    let is_conclusive = runs.new.iter().any(|run| run.violated.is_some());
    for (index, result) in results.iter_mut().enumerate() {
        let has_variant_failed =
            of_variants.contains(&index) && result.outcome == GateOutcome::Failed;
        let is_certain = has_variant_failed || (index == 0 && is_violated);
        let is_open = runs.is_interrupted && !is_certain;
        if is_open || (!is_conclusive && result.outcome == GateOutcome::Passed) {
            result.outcome = GateOutcome::Unknown;
        }
    }
    let worst = results.iter().map(|result| result.outcome).max().unwrap_or(GateOutcome::Unknown);
    (worst, results)
}

/// Checks that the conclusive runs tested as much as the check requires. A violation is evidence
/// enough.
fn check_minimums(check: &GateCheck, runs: &GateCheckMeasurements) -> Vec<RequirementResult> {
    type RunCount = fn(&RunMeasurements) -> Option<u64>;
    let minimums: [(_, _, RunCount, _); 2] = [
        (
            check.min_failovers,
            ("leader change", ""),
            |run| run.leader_changes,
            "the store's leader is not watched",
        ),
        (
            check.min_writes_during_faults,
            ("write", " acknowledged during the faults"),
            |run| run.writes_during_faults,
            "no fault was injected",
        ),
    ];
    let conclusive = || runs.new.iter().filter(|run| run.violated.is_some());
    let n_runs = plural(conclusive().count() as u64, "conclusive run");
    let results = minimums.into_iter().filter_map(|(minimum, (noun, when), count, why_none)| {
        let minimum = minimum.filter(|_| !runs.has_violation())?;
        let sum = conclusive().filter_map(count).reduce(|one, other| one + other);
        let measured = match sum {
            None if conclusive().next().is_some() => format!("that {why_none}"),
            sum => format!("{} in {n_runs}", format_count(sum.unwrap_or(0))),
        };
        let outcome =
            if sum.unwrap_or(0) >= minimum { GateOutcome::Passed } else { GateOutcome::Unknown };
        Some(RequirementResult::new(
            outcome,
            format!("at least {}{when}", plural(minimum, noun)),
            measured,
        ))
    });
    results.collect()
}

/// Checks that a conclusive run satisfied the assertion with this message.
fn check_assertion_satisfied(message: &str, runs: &GateCheckMeasurements) -> RequirementResult {
    let conclusive = || runs.new.iter().filter(|run| run.violated.is_some());
    let named = || conclusive().flat_map(|run| &run.assertions).filter(|it| it.message == message);
    let has_it = |run: &&RunMeasurements| {
        run.assertions.iter().any(|it| it.message == message && it.satisfied)
    };
    let n_satisfied = conclusive().filter(has_it).count();
    let measured = match named().next() {
        Some(_) => format!("it in {}", share_of_runs(n_satisfied, conclusive().count())),
        None => "that no conclusive run reported an assertion with this message".into(),
    };
    let outcome = if n_satisfied > 0 { GateOutcome::Passed } else { GateOutcome::Unknown };
    RequirementResult::new(outcome, format!("{} to be satisfied", quote_message(message)), measured)
}

fn check_safety(check: &GateCheck, runs: &GateCheckMeasurements) -> RequirementResult {
    let requirement = match check.expect {
        ExpectedVerdict::Valid => "no violation",
        ExpectedVerdict::Invalid => "a violation",
    };
    let (outcome, measured) = safety_outcome(check, runs);
    RequirementResult::new(outcome, requirement, measured)
}

fn safety_outcome(check: &GateCheck, runs: &GateCheckMeasurements) -> (GateOutcome, String) {
    let n_runs = runs.new.len();
    let count = |wanted| runs.new.iter().filter(|run| run.violated == wanted).count();
    let (broken, valid, undecided) = (count(Some(true)), count(Some(false)), count(None));
    // The first of the most serious reasons that the runs gave for their verdicts.
    let explained = runs.new.iter().rev().filter(|run| run.reason.is_some());
    let why =
        explained.max_by_key(|run| run.inconclusive_cause).and_then(|run| run.reason.as_ref());
    let has_doubt = runs.new.iter().any(leaves_doubt);
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    let share = |part| share_of_runs(part, n_runs);
    if let Some(message) = start_error_if_all_runs_failed(&runs.new) {
        let found = format!("that the program did not start in {}: {message}", share(n_runs));
        return (GateOutcome::Failed, found);
    }
    if broken == 0
        && let Some(guess) = runs.new.iter().find_map(|run| run.guess.as_ref())
    {
        return (GateOutcome::Unknown, format!("that {guess}"));
    }
    let inconclusive =
        || (GateOutcome::Unknown, format!("no verdict in {}{why}", share(undecided)));
    let none = || {
        let others = (undecided > 0).then(|| format!(" ({undecided} more had no verdict)"));
        format!("none in {}{}", plural(valid as u64, "run"), others.unwrap_or_default())
    };
    match (check.expect, broken, valid) {
        _ if n_runs == 0 => (GateOutcome::Unknown, "that no run has finished".to_owned()),
        (_, 0, 0) => inconclusive(),
        (ExpectedVerdict::Invalid, 0, _) => (GateOutcome::Failed, none()),
        (ExpectedVerdict::Invalid, ..) => (GateOutcome::Passed, format!("one in run {n_runs}")),
        (ExpectedVerdict::Valid, 0, _) if has_doubt || undecided > valid => inconclusive(),
        (ExpectedVerdict::Valid, 0, _) => {
            let most = rate_upper_bound(0, valid as u32) * 100.0;
            // With only a few runs, the bound is too weak to report.
            let bound = (most < 50.0).then(|| {
                format!("; with 95 % confidence, fewer than {most:.0} % of runs have a violation")
            });
            (GateOutcome::Passed, none() + &bound.unwrap_or_default())
        }
        (ExpectedVerdict::Valid, ..) => (GateOutcome::Failed, format!("one in {}", share(broken))),
    }
}

/// Checks the control runs of an upgrade test, which restart the nodes but keep the old version. If
/// a control run has a violation, the result is inconclusive: the upgrade may not be to blame.
fn check_upgrade_control_runs(runs: &GateCheckMeasurements) -> RequirementResult {
    let count = |wanted| runs.old.iter().filter(|run| run.violated == Some(wanted)).count();
    let share = |part| share_of_runs(part, runs.old.len());
    let (outcome, measured) = match (count(true), count(false)) {
        _ if runs.old.is_empty() => (GateOutcome::Unknown, "that no run has finished".to_owned()),
        (0, 0) => (GateOutcome::Unknown, format!("no verdict in {}", share(runs.old.len()))),
        (0, valid) => (GateOutcome::Passed, format!("none in {}", plural(valid as u64, "run"))),
        (broken, _) => (GateOutcome::Unknown, format!("one in {}", share(broken))),
    };
    RequirementResult::new(outcome, "no violation with only the old version", measured)
}

/// Reports an inconclusive result if the kills of a plan without stages missed nodes in every run.
/// Returns `None` if some run completed the upgrade or found a violation.
fn check_upgrade_completed(runs: &GateCheckMeasurements) -> Option<RequirementResult> {
    let is_partial = |run: &RunMeasurements| {
        run.upgrade.is_none() && run.skipped > 0 && run.violated != Some(true)
    };
    let is_conclusive =
        |run: &RunMeasurements| run.violated.is_some_and(|violated| violated || run.skipped == 0);
    let why = "restarts scheduled after the end of the fault phase; use a longer `--time`";
    let all = &runs.new;
    (all.iter().any(is_partial) && !all.iter().any(is_conclusive))
        .then(|| RequirementResult::new(GateOutcome::Unknown, "an upgrade of all nodes", why))
}

/// Checks an absolute limit: passes if all runs meet it, and fails if all runs exceed it.
fn check_absolute_limit(name: &str, limit_ms: f64, values: Vec<f64>) -> RequirementResult {
    let requirement = format!("{name} of at most {limit_ms} ms");
    let (all, kept) = (values.len(), values.iter().filter(|&&it| it <= limit_ms).count());
    let Some(MetricRange { least, most, .. }) = MetricRange::from_values(values) else {
        return RequirementResult::new(GateOutcome::Unknown, requirement, "no measurement");
    };
    // Round up, so that a value above the limit never reads as the limit itself.
    let format_ms = |ms: f64| if ms < 10.0 { (ms * 100.0).ceil() / 100.0 } else { ms.ceil() };
    let (from, to) = (format_ms(least), format_ms(most));
    let range = if from < to { format!("{from} to {to}") } else { to.to_string() };
    let mut measured = format!("{range} ms in {}", plural(all as u64, "run"));
    let outcome = compare_interval_to_limit((least, most), limit_ms);
    if outcome == GateOutcome::Unknown {
        measured += &format!(
            "; {} met the limit and {} exceeded it. Passing requires every run to meet the limit, \
             so adding runs will not help. Either raise the limit (a limit of {to} ms would pass) \
             or set `against` to compare with the old version",
            share_of_runs(kept, all),
            all - kept
        );
    }
    RequirementResult::new(outcome, requirement, measured)
}

/// Returns `Passed` if the whole interval is at or below `limit`, `Failed` if all of it is above,
/// and `Unknown` otherwise.
fn compare_interval_to_limit((low, high): (f64, f64), limit: f64) -> GateOutcome {
    match (low > limit, high <= limit) {
        (true, _) => GateOutcome::Failed,
        (_, true) => GateOutcome::Passed,
        _ => GateOutcome::Unknown,
    }
}

/// Checks a limit on the median ratio of new to old version, over pairs of runs with the same seed.
fn check_ratio_limit(
    name: &str,
    limit: f64,
    metric: MetricGetter,
    runs: &GateCheckMeasurements,
    n_planned_runs: u32,
) -> RequirementResult {
    let requirement = format!("{name} of at most {limit:.2} times that of the old version");
    let pairs = runs.new.iter().zip(&runs.old);
    let ratio =
        |(new, old): (&RunMeasurements, &RunMeasurements)| Some(metric(new)? / metric(old)?);
    let ratios: Vec<f64> = pairs.filter_map(ratio).filter(|ratio| ratio.is_finite()).collect();
    match median_interval(&ratios) {
        Some((from, to)) => {
            let measured = format!("{from:.2} to {to:.2} times (95 % confidence interval)");
            RequirementResult::new(
                compare_interval_to_limit((from, to), limit),
                requirement,
                measured,
            )
        }
        None => {
            // Some runs may have produced no measurement.
            let n_missing = super::file::PAIRS_MIN.saturating_sub(ratios.len() as u32);
            let measured = format!(
                "a measurement in only {} of {} of runs, too few for a ratio; set `runs` to {} or \
                 more",
                ratios.len(),
                plural(n_planned_runs.into(), "pair"),
                n_planned_runs + n_missing
            );
            RequirementResult::new(GateOutcome::Unknown, requirement, measured)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::GateFile;
    use super::*;

    fn measured_run(violated: Option<bool>, outage_ms: f64) -> RunMeasurements {
        let (read_outage_ms, write_outage_ms) = (Some(0.0), Some(outage_ms));
        RunMeasurements { violated, read_outage_ms, write_outage_ms, ..RunMeasurements::default() }
    }

    fn parse_check(extra_toml: &str) -> GateCheck {
        let text =
            format!("squall_gate = 1\n[[check]]\nname = \"x\"\nrun = \"raft\"\n{extra_toml}");
        GateFile::from_toml(&text).expect("a gate").checks.remove(0)
    }

    fn outcome(expect: &str, new: &[RunMeasurements]) -> GateOutcome {
        let check = parse_check(&format!("expect = \"{expect}\"\nmax_outage_ms = 500"));
        evaluate_check(
            &check,
            &GateCheckMeasurements { new: new.to_vec(), ..GateCheckMeasurements::default() },
        )
        .0
    }

    #[test]
    fn one_violation_decides_the_safety_outcome() {
        let good = || measured_run(Some(false), 100.0);
        let bad = || measured_run(Some(true), 100.0);
        assert_eq!(outcome("valid", &[good(), good()]), GateOutcome::Passed);
        assert_eq!(outcome("valid", &[good(), bad()]), GateOutcome::Failed);
        assert_eq!(outcome("valid", &[measured_run(None, 100.0)]), GateOutcome::Unknown);
        assert_eq!(outcome("invalid", &[good(), good()]), GateOutcome::Failed, "nothing is found");
        assert_eq!(outcome("invalid", &[good(), bad()]), GateOutcome::Passed);
    }

    fn inconclusive_run(cause: InconclusiveCause) -> RunMeasurements {
        RunMeasurements { inconclusive_cause: Some(cause), ..measured_run(None, 100.0) }
    }

    #[test]
    fn valid_runs_do_not_make_up_for_one_in_which_the_store_may_have_failed() {
        let good = || measured_run(Some(false), 100.0);
        for (cause, expected) in [
            (InconclusiveCause::Store, GateOutcome::Unknown),
            (InconclusiveCause::Machine, GateOutcome::Unknown),
            (InconclusiveCause::TooLittleTested, GateOutcome::Passed),
        ] {
            assert_eq!(outcome("valid", &[inconclusive_run(cause), good(), good()]), expected);
            let with_violation = [inconclusive_run(cause), measured_run(Some(true), 100.0)];
            assert_eq!(outcome("valid", &with_violation), GateOutcome::Failed);
            assert_eq!(outcome("invalid", &with_violation), GateOutcome::Passed);
        }
    }

    #[test]
    fn only_a_few_runs_are_repeated() {
        let after = |n_repeated| GateCheckMeasurements { n_repeated, ..Default::default() };
        assert_eq!([1, 2].map(|it| after(it).repetitions_left(1)), [1, 0]);
        assert_eq!([9, 10].map(|it| after(it).repetitions_left(20)), [1, 0]);
    }

    #[test]
    fn every_reason_says_what_was_expected_and_what_was_found() {
        let reasons = |toml: &str, verdicts: &[Option<bool>]| {
            let new = verdicts.iter().map(|verdict| measured_run(*verdict, 500.2)).collect();
            let runs = GateCheckMeasurements { new, ..GateCheckMeasurements::default() };
            let results = evaluate_check(&parse_check(toml), &runs).1;
            results.iter().map(RequirementResult::reason).collect::<Vec<_>>().join("\n")
        };
        let (bad, good) = (Some(true), Some(false));
        assert_eq!(reasons("", &[bad, bad]), "expected no violation, found one in 2 of 2 runs");
        assert_eq!(reasons("", &[None]), "expected no violation, found no verdict in 1 of 1 run");
        let canary = "expect = 'invalid'";
        assert_eq!(reasons(canary, &[good, bad]), "expected a violation, found one in run 2");
        assert_eq!(
            reasons(canary, &[good, None]),
            "expected a violation, found none in 1 run (1 more had no verdict)"
        );
        assert_eq!(
            reasons("max_outage_ms = 500", &[good]),
            "expected no violation, found none in 1 run\n\
             expected an outage of at most 500 ms, found 501 ms in 1 run"
        );
    }

    #[test]
    fn a_check_below_its_minimums_is_inconclusive() {
        let check = parse_check("min_failovers = 4\nmin_writes_during_faults = 100");
        let evaluate = |runs: &[(Option<bool>, Option<u64>, u64)]| {
            let new = runs.iter().map(|&(violated, leader_changes, writes)| RunMeasurements {
                leader_changes,
                writes_during_faults: Some(writes),
                ..measured_run(violated, 1.0)
            });
            let runs = GateCheckMeasurements { new: new.collect(), ..Default::default() };
            let (outcome, results) = evaluate_check(&check, &runs);
            (outcome, results.iter().map(RequirementResult::reason).collect::<Vec<_>>().join("\n"))
        };
        let half = (Some(false), Some(2), 50);
        assert_eq!(evaluate(&[half, half]).0, GateOutcome::Passed);
        assert_eq!(evaluate(&[half, (Some(false), Some(2), 49)]).0, GateOutcome::Unknown);
        assert_eq!(evaluate(&[(Some(true), Some(0), 0)]).0, GateOutcome::Failed);
        let (outcome, reasons) = evaluate(&[half, (None, Some(9), 900)]);
        assert_eq!(outcome, GateOutcome::Unknown);
        assert!(
            reasons.contains("at least 4 leader changes, found 2 in 1 conclusive run"),
            "{reasons}"
        );
        assert!(evaluate(&[(Some(false), None, 900)]).1.contains("leader is not watched"));
    }

    #[test]
    fn a_limit_that_only_some_runs_meet_is_inconclusive() {
        let of = |outages: &[f64]| {
            let runs: Vec<RunMeasurements> =
                outages.iter().map(|it| measured_run(Some(false), *it)).collect();
            outcome("valid", &runs)
        };
        assert_eq!(of(&[300.0, 499.0, 500.0]), GateOutcome::Passed);
        assert_eq!(of(&[501.0, 900.0]), GateOutcome::Failed);
        assert_eq!(of(&[300.0, 501.0]), GateOutcome::Unknown);
        assert_eq!(of(&[f64::INFINITY]), GateOutcome::Failed, "nothing was served any more");
    }

    #[test]
    fn a_version_that_never_starts_fails_with_its_startup_error() {
        let unstarted = |message: &str| RunMeasurements {
            unstarted: Some(message.into()),
            start_failures: [message.replace(char::is_numeric, "#")].into(),
            ..RunMeasurements::default()
        };
        let evaluate = |expect: &str, new: Vec<RunMeasurements>| {
            let runs = GateCheckMeasurements { new, ..GateCheckMeasurements::default() };
            let (outcome, reasons) =
                evaluate_check(&parse_check(&format!("expect = \"{expect}\"")), &runs);
            (outcome, reasons[0].reason(), runs.has_repeated_start_failure())
        };
        let twice = || vec![unstarted("n1 has no licence"), unstarted("n3 has no licence")];
        for expect in ["valid", "invalid"] {
            let (outcome, reason, alike) = evaluate(expect, twice());
            assert_eq!((outcome, alike), (GateOutcome::Failed, true));
            assert!(reason.ends_with("2 runs: n3 has no licence"), "{reason}");
        }
        let runs = GateCheckMeasurements {
            new: vec![measured_run(Some(false), 1.0); 2],
            old: twice(),
            ..GateCheckMeasurements::default()
        };
        let (outcome, reasons) =
            evaluate_check(&parse_check("against = \"/bin/sh\"\nmax_outage_ratio = 2"), &runs);
        assert_eq!(
            (outcome, reasons.len(), runs.has_repeated_start_failure()),
            (GateOutcome::Unknown, 2, true)
        );
        assert!(
            reasons[1].measured.ends_with("the versions cannot be compared: n3 has no licence"),
            "{reasons:?}"
        );
        let others = vec![unstarted("port taken"), unstarted("no licence")];
        assert!(!evaluate("valid", others).2, "the next run may say more");
        // A version that sometimes starts does not fail under this rule.
        let sometimes = [twice(), vec![measured_run(Some(false), 1.0)]].concat();
        assert_eq!(evaluate("valid", sometimes).0, GateOutcome::Unknown);
        assert_eq!(evaluate("valid", vec![unstarted("x")]).0, GateOutcome::Unknown);
    }

    #[test]
    fn an_inconclusive_limit_suggests_one_that_would_pass() {
        let RequirementResult { outcome, measured, .. } =
            check_absolute_limit("an outage", 500.0, vec![300.0, 501.2, 400.0]);
        assert_eq!(outcome, GateOutcome::Unknown);
        assert!(measured.contains("2 of 3 runs met the limit and 1 exceeded it"), "{measured}");
        assert!(measured.contains("a limit of 502 ms would pass"), "{measured}");
    }

    #[test]
    fn a_ratio_needs_six_pairs() {
        let limit = |ratios: &[f64], limit: f64| {
            let runs = |of: fn(f64) -> f64| {
                ratios.iter().map(|ratio| measured_run(Some(false), of(*ratio))).collect::<Vec<_>>()
            };
            let runs = GateCheckMeasurements {
                new: runs(|it| it * 100.0),
                old: runs(|_| 100.0),
                ..GateCheckMeasurements::default()
            };
            check_ratio_limit("an outage", limit, METRICS[0].1, &runs, 6).outcome
        };
        let slower = [1.3, 1.4, 1.5, 1.3, 1.6, 1.4];
        assert_eq!(limit(&slower, 1.2), GateOutcome::Failed);
        assert_eq!(limit(&slower, 1.7), GateOutcome::Passed);
        assert_eq!(limit(&slower, 1.45), GateOutcome::Unknown);
        assert_eq!(limit(&slower[1..], 1.2), GateOutcome::Unknown, "five may be chance");
    }

    #[test]
    fn a_failing_control_makes_the_upgrade_inconclusive() {
        let mut check = parse_check("");
        check.run = "raft --upgrade-from /old".into();
        // Its runs have no stages.
        check.squall = Some("/earlier/squall".into());
        let evaluate = |new, old| {
            let runs = |violated| vec![measured_run(Some(violated), 1.0)];
            evaluate_check(
                &check,
                &GateCheckMeasurements {
                    new: runs(new),
                    old: runs(old),
                    ..GateCheckMeasurements::default()
                },
            )
            .0
        };
        assert_eq!(
            (evaluate(false, false), evaluate(true, false)),
            (GateOutcome::Passed, GateOutcome::Failed)
        );
        assert_eq!(
            (evaluate(false, true), evaluate(true, true)),
            (GateOutcome::Unknown, GateOutcome::Unknown)
        );
        let partial = RunMeasurements { skipped: 1, ..measured_run(Some(false), 1.0) };
        let runs = GateCheckMeasurements {
            new: vec![partial],
            old: vec![measured_run(Some(false), 1.0)],
            ..GateCheckMeasurements::default()
        };
        assert_eq!(
            evaluate_check(&check, &runs).0,
            GateOutcome::Unknown,
            "a node was not upgraded"
        );
    }
}
