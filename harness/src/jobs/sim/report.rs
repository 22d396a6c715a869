//! Aggregates the results of many simulated runs and formats the summary.

use std::collections::BTreeMap;
use std::time::Instant;

use squall_checker::verdict::Verdict;

use crate::jobs::sim::explore::SimRunSummary;
use crate::report::result_summary::{ResultSummary, SummaryLine, SummarySection};
use crate::results::coverage::{RunCoverage, rare_state_display_name, rare_state_names};
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{
    escape_text, format_count, format_percent_two_digits, plural,
};
use crate::support::statistics::{rate_upper_bound, wilson_interval};

/// Maximum number of additional seeds listed for a failure group.
const SEEDS_MAX: usize = 4;

/// Maximum share of inconclusive runs before the overall verdict becomes `Unknown`.
const UNDECIDED_PERCENT_MAX: u64 = 1;

/// Aggregated results of many simulated runs.
pub(crate) struct SimCampaignSummary {
    system: String,
    /// The command that reproduces a run, without its seed.
    command: SquallCommand,
    valid: u64,
    /// Number of inconclusive runs, by reason.
    undecided: BTreeMap<String, u64>,
    worst: Verdict,
    groups: BTreeMap<String, SimFailureGroup>,
    faults: BTreeMap<String, u64>,
    /// For each rarely reached state, such as a log truncation or a hinted handoff, the number of
    /// runs that reached it.
    rare: BTreeMap<String, u64>,
    began: Instant,
}

/// Simulated runs that are considered to have the same failure.
pub(crate) struct SimFailureGroup {
    number: u64,
    /// Seed of the group's lowest-numbered run.
    pub(crate) seed: u64,
    message: String,
    n_runs: u64,
    other_seeds: Vec<u64>,
    /// The directory in which the group's lowest-numbered run was saved.
    pub(crate) run_dir: Option<String>,
}

impl SimCampaignSummary {
    pub(crate) fn new(system: &str, command: SquallCommand) -> SimCampaignSummary {
        SimCampaignSummary {
            system: system.to_owned(),
            command,
            valid: 0,
            undecided: BTreeMap::new(),
            worst: Verdict::Valid,
            groups: BTreeMap::new(),
            faults: BTreeMap::new(),
            rare: BTreeMap::new(),
            began: Instant::now(),
        }
    }

    /// Adds the result of one simulated run to the summary. Runs may be added in any order.
    pub(crate) fn add_run(&mut self, run_number: u64, seed: u64, outcome: SimRunSummary) {
        let SimRunSummary { verdict, keys, message, coverage } = outcome;
        let RunCoverage { faults, rare, .. } = coverage;
        for (kind, count) in faults {
            *self.faults.entry(kind).or_default() += u64::from(count);
        }
        for state in rare {
            *self.rare.entry(state).or_default() += 1;
        }
        match (keys.first(), verdict) {
            (Some(key), _) => self.add_failure(key.to_string(), run_number, seed, message),
            (None, Some(Verdict::Valid)) => self.valid += 1,
            (None, verdict) => {
                let verdict = verdict.unwrap_or(Verdict::HarnessError);
                self.worst = Verdict::merge([self.worst, verdict]);
                *self.undecided.entry(format!("{verdict}: {message}")).or_default() += 1;
            }
        }
    }

    fn add_failure(&mut self, group: String, number: u64, seed: u64, message: String) {
        let first = || SimFailureGroup {
            number,
            seed,
            message: message.clone(),
            n_runs: 0,
            other_seeds: Vec::new(),
            run_dir: None,
        };
        let failures = self.groups.entry(group).or_insert_with(first);
        if number < failures.number {
            failures.other_seeds.push(failures.seed);
            (failures.number, failures.seed, failures.message) = (number, seed, message);
        } else if failures.n_runs > 0 {
            failures.other_seeds.push(seed);
        }
        failures.other_seeds.truncate(SEEDS_MAX);
        failures.n_runs += 1;
    }

    /// Returns the failure groups, so that the caller can set their run directories.
    pub(crate) fn groups_mut(&mut self) -> impl Iterator<Item = &mut SimFailureGroup> {
        self.groups.values_mut()
    }

    fn n_invalid(&self) -> u64 {
        self.groups.values().map(|group| group.n_runs).sum()
    }

    fn n_undecided(&self) -> u64 {
        self.undecided.values().sum()
    }

    pub(crate) fn n_runs(&self) -> u64 {
        self.valid + self.n_invalid() + self.n_undecided()
    }

    /// Returns the overall verdict of all runs.
    pub(crate) fn verdict(&self) -> Verdict {
        match self.n_undecided() {
            _ if !self.groups.is_empty() => Verdict::Invalid,
            _ if self.n_runs() == 0 => Verdict::Unknown,
            undecided if undecided == self.n_runs() => self.worst,
            undecided if undecided * 100 > self.n_runs() * UNDECIDED_PERCENT_MAX => {
                Verdict::Unknown
            }
            _ => Verdict::Valid,
        }
    }
}

/// Returns the verdict, each failure and the statistics.
pub(crate) fn summarize(summary: &SimCampaignSummary) -> ResultSummary {
    let found = match summary.groups.len() as u64 {
        0 => "no violation".into(),
        n_groups => plural(n_groups, "distinct failure"),
    };
    let headline = format!("{found} in {}", plural(summary.n_runs(), "simulated run"));
    let verdict = summary.verdict();
    let mut result = ResultSummary::verbatim(verdict, &verdict.to_string(), headline);
    let decided = summary.valid + summary.n_invalid();
    for (name, group) in &summary.groups {
        let (from, to) = wilson_interval(saturating_u32(group.n_runs), saturating_u32(decided));
        let command = summary.command.clone().option("--seed", group.seed);
        let mut details = vec![
            escape_text(&group.message),
            format!(
                "seen in {} (95 % confidence interval: {} to {} of runs)",
                plural(group.n_runs, "run"),
                format_percent_two_digits(from),
                format_percent_two_digits(to)
            ),
            format!("reproduce: `{}`", escape_text(&command.to_string())),
        ];
        if !group.other_seeds.is_empty() {
            let seeds: Vec<String> = group.other_seeds.iter().map(ToString::to_string).collect();
            details.push(format!("other failing seeds: {}", seeds.join(", ")));
        }
        if let Some(dir) = &group.run_dir {
            details.push(format!("run directory: {}", escape_text(dir)));
        }
        result.explanation.push(SummaryLine::verbatim(escape_text(name)));
        result.explanation.extend(details.into_iter().map(|it| SummaryLine::verbatim(it).nested()));
    }
    let statistics = format_statistics(summary, decided).into_iter().map(SummaryLine::verbatim);
    result.sections.push(SummarySection::new("").with_lines(statistics));
    result
}

fn format_statistics(summary: &SimCampaignSummary, n_conclusive_runs: u64) -> Vec<String> {
    let mut facts = Vec::new();
    if summary.groups.is_empty() && n_conclusive_runs > 0 {
        let bound = rate_upper_bound(0, saturating_u32(n_conclusive_runs));
        let runs = plural(n_conclusive_runs, "run");
        facts.push(format!(
            "no violation in {runs}; with 95 % confidence, the violation rate per run is below {}",
            format_percent_two_digits(bound)
        ));
    }
    for (why, runs) in &summary.undecided {
        facts.push(format!("inconclusive: {} ({})", plural(*runs, "run"), escape_text(why)));
    }
    facts.extend(format_coverage(&summary.system, &summary.faults, &summary.rare));
    let seconds = summary.began.elapsed().as_secs_f64().max(0.001);
    let speed = summary.n_runs() as f64 / seconds;
    facts.push(format!("took {seconds:.0} s ({speed:.1} runs per second)"));
    facts
}

/// Returns summary lines on the faults that took effect and the rare states reached or missed.
pub(crate) fn format_coverage(
    system: &str,
    faults: &BTreeMap<String, u64>,
    rare_state_counts: &BTreeMap<String, u64>,
) -> Vec<String> {
    let list = |counts: &BTreeMap<String, u64>| -> String {
        let all = counts.iter().map(|(name, number)| format!("{name} {}", format_count(*number)));
        all.collect::<Vec<_>>().join(", ")
    };
    let faults = if faults.is_empty() { "none".to_owned() } else { list(faults) };
    let mut lines = vec![format!("faults that took effect: {faults}")];
    if !rare_state_counts.is_empty() {
        let reached = rare_state_counts.iter().map(|(state, runs)| {
            format!("{} ({})", rare_state_display_name(state), plural(*runs, "run"))
        });
        lines.push(format!("rare states reached: {}", reached.collect::<Vec<_>>().join(", ")));
    }
    let states = rare_state_names(system).iter().copied();
    let never: Vec<&str> = states
        .filter(|state| !rare_state_counts.contains_key(*state))
        .map(rare_state_display_name)
        .collect();
    if !never.is_empty() {
        lines.push(format!("rare states never reached: {}", never.join(", ")));
    }
    lines
}

fn saturating_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(verdict: Verdict) -> SimRunSummary {
        let coverage = RunCoverage {
            faults: [("kill".to_owned(), 3)].into(),
            rare: ["two leaders at once".to_owned()].into(),
            ..RunCoverage::default()
        };
        let keys = Vec::from_iter((verdict == Verdict::Invalid).then(|| "raft: trace T8".into()));
        SimRunSummary { verdict: Some(verdict), keys, message: "n1 did".into(), coverage }
    }

    #[test]
    fn the_first_hit_is_the_one_with_the_lowest_number() {
        let mut summary = SimCampaignSummary::new(
            "raft",
            SquallCommand::new("sim").args(["raft", "--runs", "1"]),
        );
        for (number, seed) in [(4, 44), (2, 22), (9, 99)] {
            summary.add_run(number, seed, outcome(Verdict::Invalid));
        }
        (10..507).for_each(|number| summary.add_run(number, number, outcome(Verdict::Valid)));
        let text = summarize(&summary).to_text(crate::report::result_summary::SummaryLength::Long);
        for part in [
            "INVALID  1 distinct failure in 500 simulated runs",
            "seen in 3 runs (95 % confidence interval: 0.20 % to 1.7 % of runs)",
            "`squall sim raft --runs 1 --seed 22`",
            "other failing seeds: 44, 99",
            "faults that took effect: kill 1 500",
            "never reached: two candidates at once",
        ] {
            assert!(text.contains(part), "`{part}` is missing in {text}");
        }
    }

    #[test]
    fn runs_that_are_all_vacuous_are_vacuous_together() {
        let mut summary = SimCampaignSummary::new("raft", SquallCommand::new("sim"));
        assert_eq!(summary.verdict(), Verdict::Unknown, "nothing has run");
        (0..3).for_each(|number| summary.add_run(number, number, outcome(Verdict::Vacuous)));
        assert_eq!(summary.verdict(), Verdict::Vacuous);
    }

    #[test]
    fn more_than_one_percent_without_a_verdict_makes_all_unknown() {
        let mut summary = SimCampaignSummary::new("raft", SquallCommand::new("sim"));
        summary.add_run(0, 0, outcome(Verdict::Vacuous));
        assert_eq!(summary.verdict(), Verdict::Vacuous);
        (1..99).for_each(|number| summary.add_run(number, number, outcome(Verdict::Valid)));
        assert_eq!(summary.verdict(), Verdict::Unknown);
        summary.add_run(99, 99, outcome(Verdict::Valid));
        assert_eq!(summary.verdict(), Verdict::Valid);
        let bound = "no violation in 99 runs; with 95 % confidence, the violation rate per run is \
                     below 3.0 %";
        assert!(
            summarize(&summary)
                .to_text(crate::report::result_summary::SummaryLength::Long)
                .contains(bound)
        );
    }
}
