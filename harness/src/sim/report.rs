//! Aggregates the results of many simulated runs and formats the summary.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Instant;

use squall_checker::verdict::Verdict;

use crate::report::words::{count, plural, shown, significant_percent};
use crate::results::coverage::{Coverage, describe_rare, rare_states};
use crate::sim::explore::Outcome;
use crate::statistics::{rate_at_most, wilson};

/// Maximum number of additional seeds listed for a failure group.
const SEEDS_MAX: usize = 4;

/// Maximum share of inconclusive runs before the overall verdict becomes `Unknown`.
const UNDECIDED_PERCENT_MAX: u64 = 1;

/// Aggregated results of many simulated runs.
pub(crate) struct Explored {
    system: String,
    /// The command that reproduces a run, without its seed.
    command: String,
    valid: u64,
    /// Number of inconclusive runs, by reason.
    undecided: BTreeMap<String, u64>,
    worst: Verdict,
    groups: BTreeMap<String, Hits>,
    faults: BTreeMap<String, u64>,
    /// Number of runs that reached each rare state.
    rare: BTreeMap<String, u64>,
    began: Instant,
}

/// Simulated runs that are considered to have the same failure.
pub(crate) struct Hits {
    number: u64,
    /// Seed of the group's lowest-numbered run.
    pub(crate) seed: u64,
    message: String,
    hits: u64,
    more: Vec<u64>,
    /// Directory in which that run was saved.
    pub(crate) folder: Option<String>,
}

impl Explored {
    pub(crate) fn new(system: &str, command: String) -> Explored {
        Explored {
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

    /// Adds the result of run `number`. Runs may be added in any order.
    pub(crate) fn take(&mut self, number: u64, seed: u64, outcome: Outcome) {
        let Outcome { verdict, group, message, coverage } = outcome;
        let Coverage { faults, rare, .. } = coverage;
        for (kind, hits) in faults {
            *self.faults.entry(kind).or_default() += u64::from(hits);
        }
        for state in rare {
            *self.rare.entry(state).or_default() += 1;
        }
        match (group, verdict) {
            (Some(group), _) => self.hit(group, number, seed, message),
            (None, Some(Verdict::Valid)) => self.valid += 1,
            (None, verdict) => {
                let verdict = verdict.unwrap_or(Verdict::HarnessError);
                self.worst = if self.undecided.is_empty() { verdict } else { Verdict::Unknown };
                *self.undecided.entry(format!("{verdict}: {message}")).or_default() += 1;
            }
        }
    }

    fn hit(&mut self, group: String, number: u64, seed: u64, message: String) {
        let first = || Hits {
            number,
            seed,
            message: message.clone(),
            hits: 0,
            more: Vec::new(),
            folder: None,
        };
        let hits = self.groups.entry(group).or_insert_with(first);
        if number < hits.number {
            hits.more.push(hits.seed);
            (hits.number, hits.seed, hits.message) = (number, seed, message);
        } else if hits.hits > 0 {
            hits.more.push(seed);
        }
        hits.more.truncate(SEEDS_MAX);
        hits.hits += 1;
    }

    /// Returns the failure groups, so that the caller can set their run directories.
    pub(crate) fn groups_mut(&mut self) -> impl Iterator<Item = &mut Hits> {
        self.groups.values_mut()
    }

    fn invalid(&self) -> u64 {
        self.groups.values().map(|hits| hits.hits).sum()
    }

    fn n_undecided(&self) -> u64 {
        self.undecided.values().sum()
    }

    pub(crate) fn runs(&self) -> u64 {
        self.valid + self.invalid() + self.n_undecided()
    }

    /// Returns the overall verdict of all runs.
    pub(crate) fn verdict(&self) -> Verdict {
        match self.n_undecided() {
            _ if !self.groups.is_empty() => Verdict::Invalid,
            undecided if undecided == self.runs() => self.worst,
            undecided if undecided * 100 > self.runs() * UNDECIDED_PERCENT_MAX => Verdict::Unknown,
            _ => Verdict::Valid,
        }
    }
}

/// Formats the summary for the terminal.
pub(crate) fn text(explored: &Explored) -> String {
    let mut text = String::new();
    let (runs, groups) = (explored.runs(), explored.groups.len() as u64);
    let found =
        if groups == 0 { "no violation".into() } else { plural(groups, "distinct failure") };
    let verdict = explored.verdict().to_string().to_uppercase();
    let _ = writeln!(text, "{verdict}  {found} in {}", plural(runs, "simulated run"));
    let decided = explored.valid + explored.invalid();
    for (name, hits) in &explored.groups {
        let (from, to) = wilson(small(hits.hits), small(decided));
        let _ = writeln!(text, "  {}\n    {}", shown(name), shown(&hits.message));
        let _ = writeln!(
            text,
            "    seen in {} (95 % confidence interval: {} to {} of runs)",
            plural(hits.hits, "run"),
            significant_percent(from),
            significant_percent(to)
        );
        let _ =
            writeln!(text, "    reproduce: `{} --runs 1 --seed {}`", explored.command, hits.seed);
        if !hits.more.is_empty() {
            let seeds: Vec<String> = hits.more.iter().map(ToString::to_string).collect();
            let _ = writeln!(text, "    other failing seeds: {}", seeds.join(", "));
        }
        if let Some(folder) = &hits.folder {
            let _ = writeln!(text, "    run directory: {}", shown(folder));
        }
    }
    text.push('\n');
    for line in facts(explored, decided) {
        let _ = writeln!(text, "{line}");
    }
    text
}

fn facts(explored: &Explored, decided: u64) -> Vec<String> {
    let mut facts = Vec::new();
    if explored.groups.is_empty() && decided > 0 {
        let bound = rate_at_most(0, small(decided));
        let runs = plural(decided, "run");
        facts.push(format!(
            "no violation in {runs}; with 95 % confidence, the violation rate per run is below {}",
            significant_percent(bound)
        ));
    }
    for (why, runs) in &explored.undecided {
        facts.push(format!("inconclusive: {} ({})", plural(*runs, "run"), shown(why)));
    }
    facts.extend(effects(&explored.system, &explored.faults, &explored.rare));
    let seconds = explored.began.elapsed().as_secs_f64().max(0.001);
    let speed = explored.runs() as f64 / seconds;
    facts.push(format!("took {seconds:.0} s ({speed:.1} runs per second)"));
    facts
}

/// Returns summary lines on the faults that took effect and the rare states reached or missed.
pub(crate) fn effects(
    system: &str,
    faults: &BTreeMap<String, u64>,
    rare: &BTreeMap<String, u64>,
) -> Vec<String> {
    let list = |counts: &BTreeMap<String, u64>| -> String {
        let all = counts.iter().map(|(name, number)| format!("{name} {}", count(*number)));
        all.collect::<Vec<_>>().join(", ")
    };
    let faults = if faults.is_empty() { "none".to_owned() } else { list(faults) };
    let mut lines = vec![format!("faults that took effect: {faults}")];
    if !rare.is_empty() {
        let reached = rare
            .iter()
            .map(|(state, runs)| format!("{} ({})", describe_rare(state), plural(*runs, "run")));
        lines.push(format!("rare states reached: {}", reached.collect::<Vec<_>>().join(", ")));
    }
    let states = rare_states(system).iter().copied();
    let never: Vec<&str> =
        states.filter(|state| !rare.contains_key(*state)).map(describe_rare).collect();
    if !never.is_empty() {
        lines.push(format!("rare states never reached: {}", never.join(", ")));
    }
    lines
}

fn small(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(verdict: Verdict) -> Outcome {
        let coverage = Coverage {
            faults: [("kill".to_owned(), 3)].into(),
            rare: ["two leaders at once".to_owned()].into(),
            ..Coverage::default()
        };
        let group = (verdict == Verdict::Invalid).then(|| "raft: trace T8: n# did".to_owned());
        Outcome { verdict: Some(verdict), group, message: "n1 did".into(), coverage }
    }

    #[test]
    fn the_first_hit_is_the_one_with_the_lowest_number() {
        let mut explored = Explored::new("raft", "squall sim raft".into());
        for (number, seed) in [(4, 44), (2, 22), (9, 99)] {
            explored.take(number, seed, outcome(Verdict::Invalid));
        }
        (10..507).for_each(|number| explored.take(number, number, outcome(Verdict::Valid)));
        let text = text(&explored);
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
    fn more_than_one_percent_without_a_verdict_makes_all_unknown() {
        let mut explored = Explored::new("raft", String::new());
        explored.take(0, 0, outcome(Verdict::Vacuous));
        assert_eq!(explored.verdict(), Verdict::Vacuous);
        (1..99).for_each(|number| explored.take(number, number, outcome(Verdict::Valid)));
        assert_eq!(explored.verdict(), Verdict::Unknown);
        explored.take(99, 99, outcome(Verdict::Valid));
        assert_eq!(explored.verdict(), Verdict::Valid);
        let bound = "no violation in 99 runs; with 95 % confidence, the violation rate per run is \
                     below 3.0 %";
        assert!(text(&explored).contains(bound));
    }
}
