//! Counts the results of testing stores through cluster files, and renders them as text.

use std::time::Duration;

use serde::Serialize;
use squall_checker::verdict::Verdict;

use super::ZooSearchMethod;
use super::catalogue::ZooStore;
use super::measurement::ZooMeasurement;
use crate::report::result_summary::{ResultSummary, SummaryLength, SummaryLine, SummarySection};
use crate::report::table::{ReportTable, TableColumn};
use crate::support::console::formatting::escape_text;

/// The default runs or the campaign of one planted bug, or the control runs of one store.
#[derive(Debug, Clone, Serialize)]
pub(super) struct ZooCaseResults {
    pub(super) store: ZooStore,
    /// The bug's id; `None` for the controls.
    pub(super) bug: Option<String>,
    pub(super) about: Option<String>,
    /// Whether a cluster file can describe the store with the settings that the bug needs.
    pub(super) testable: bool,
    pub(super) runs: Vec<ZooMeasurement>,
}

impl ZooCaseResults {
    pub(super) fn is_found(&self) -> bool {
        self.runs.iter().any(ZooMeasurement::is_violation)
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.runs.iter().filter(|run| run.verdict == Some(verdict)).count()
    }

    fn count_inconclusive(&self) -> usize {
        self.runs.len() - self.count(Verdict::Valid) - self.count(Verdict::Invalid)
    }
}

/// How many bugs of one store were found.
#[derive(Debug, Serialize)]
struct ZooGroupScore<'a> {
    store: ZooStore,
    found: Vec<&'a str>,
    missed: Vec<&'a str>,
    /// The missed bugs that got fewer runs than requested, or no campaign.
    incomplete: Vec<&'a str>,
}

/// The duration of the default runs of one store, with or without a bug.
#[derive(Debug, Serialize)]
struct ZooTimeScore {
    store: ZooStore,
    control: bool,
    runs: usize,
    mean_seconds: f64,
    /// The share of the wall time in which a fault was active, from 0 to 1.
    fault_share: f64,
}

/// The contents of `zoo.json` for `--outside`.
#[derive(Debug, Serialize)]
pub(super) struct OutsideZooScore<'a> {
    seed: u64,
    method: ZooSearchMethod,
    pub(super) found: usize,
    bugs: usize,
    pub(super) false_alarms: usize,
    control_runs: usize,
    groups: Vec<ZooGroupScore<'a>>,
    times: Vec<ZooTimeScore>,
    cases: &'a [ZooCaseResults],
}

impl<'a> OutsideZooScore<'a> {
    /// Scores `cases`, which are ordered by store.
    pub(super) fn new(seed: u64, method: ZooSearchMethod, cases: &'a [ZooCaseResults]) -> Self {
        let bugs = || cases.iter().filter(|case| case.bug.is_some());
        let controls = || cases.iter().filter(|case| case.bug.is_none());
        let stores = || cases.chunk_by(|one, other| one.store == other.store);
        OutsideZooScore {
            seed,
            method,
            found: bugs().filter(|case| case.is_found()).count(),
            bugs: bugs().count(),
            false_alarms: controls().map(|case| case.count(Verdict::Invalid)).sum(),
            control_runs: controls().map(|case| case.runs.len()).sum(),
            groups: stores().filter_map(|cases| score_group(cases, method)).collect(),
            times: stores()
                .flat_map(|cases| [false, true].map(|control| score_times(cases, control)))
                .flatten()
                .collect(),
            cases,
        }
    }

    /// Renders a table with a row per bug, followed by the totals.
    pub(super) fn render(&self) -> String {
        let mut lines = Vec::from_iter(self.groups.iter().flat_map(|it| self.group_lines(it)));
        let controls = self.cases.iter().filter(|case| case.bug.is_none());
        lines.extend(controls.flat_map(control_lines));
        lines.extend(self.times.iter().map(|times| {
            SummaryLine::verbatim(format!(
                "{} {} a bug: mean wall time {:.1} s in {}, with a fault active for {:.0} % of it",
                times.store.name(),
                if times.control { "without" } else { "with" },
                times.mean_seconds,
                count_of(times.runs, "run"),
                times.fault_share * 100.0
            ))
        }));
        let mut sections = Vec::new();
        if self.bugs > 0 {
            sections.push(SummarySection::new("").with_table(self.table()));
        }
        sections.push(SummarySection::new("").with_lines(lines));
        ResultSummary::from_sections(sections).to_text(SummaryLength::Long)
    }

    fn table(&self) -> ReportTable {
        let is_fuzzing = matches!(self.method, ZooSearchMethod::FuzzSeconds(_));
        let headings = match is_fuzzing {
            true => ["id", "found", "runs", "time"].as_slice(),
            false => ["id", "found", "runs", "invalid", "inconclusive"].as_slice(),
        };
        let mut table = ReportTable::new(2, headings.iter().copied());
        table.columns.push(TableColumn::text("bug"));
        for case in self.cases {
            let Some(id) = &case.bug else { continue };
            let counts = match is_fuzzing {
                true => vec![
                    case.runs.iter().filter_map(|it| it.campaign_runs).sum::<usize>().to_string(),
                    case.runs.first().map_or("-".into(), |it| format!("{:.0} s", it.seconds)),
                ],
                false => [case.runs.len(), case.count(Verdict::Invalid), case.count_inconclusive()]
                    .map(|count| count.to_string())
                    .into(),
            };
            let found = if case.is_found() { "yes" } else { "no" };
            let about = escape_text(case.about.as_deref().unwrap_or_default());
            table.add_row([id.clone(), found.into()].into_iter().chain(counts).chain([about]));
        }
        table
    }

    fn group_lines(&self, group: &ZooGroupScore<'_>) -> Vec<SummaryLine> {
        let effort = match self.method {
            ZooSearchMethod::DefaultRuns(runs) => count_of(runs as usize, "default run"),
            ZooSearchMethod::FuzzSeconds(seconds) => {
                format!("{:?} of fuzzing", Duration::from_secs_f64(seconds))
            }
        };
        let head = SummaryLine::verbatim(format!(
            "{}: found {} of {} within {effort} per bug",
            group.store.name(),
            group.found.len(),
            count_of(group.found.len() + group.missed.len(), "bug")
        ));
        let mut details = Vec::new();
        for (label, ids) in [("not found", &group.missed), ("not fully tested", &group.incomplete)]
        {
            if !ids.is_empty() {
                details.push(format!("{label}: {}", ids.join(", ")));
            }
        }
        head.followed_by(details)
    }
}

fn count_of(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Scores the bugs among the `cases` of one store, if there are any.
fn score_group(cases: &[ZooCaseResults], method: ZooSearchMethod) -> Option<ZooGroupScore<'_>> {
    let bugs = || cases.iter().filter(|case| case.bug.is_some());
    let ids = |is_wanted: &dyn Fn(&ZooCaseResults) -> bool| {
        bugs().filter(|case| is_wanted(case)).filter_map(|case| case.bug.as_deref()).collect()
    };
    let n_requested = match method {
        ZooSearchMethod::DefaultRuns(runs) => runs as usize,
        ZooSearchMethod::FuzzSeconds(_) => 1,
    };
    let n_tested = |case: &ZooCaseResults| {
        let is_tested = |verdict| !matches!(verdict, None | Some(Verdict::HarnessError));
        case.runs.iter().filter(|run| is_tested(run.verdict)).count()
    };
    let store = bugs().next()?.store;
    Some(ZooGroupScore {
        store,
        found: ids(&|case| case.is_found()),
        missed: ids(&|case| !case.is_found()),
        incomplete: ids(&|case| !case.is_found() && n_tested(case) < n_requested),
    })
}

/// Averages the default runs that recorded a history, among the `cases` of one store.
fn score_times(cases: &[ZooCaseResults], control: bool) -> Option<ZooTimeScore> {
    let runs = cases.iter().filter(|case| case.bug.is_none() == control).flat_map(|it| &it.runs);
    let times: Vec<(f64, f64)> =
        runs.filter_map(|run| Some((run.seconds, run.fault_seconds?))).collect();
    let total: f64 = times.iter().map(|(seconds, _)| seconds).sum();
    (total > 0.0).then(|| ZooTimeScore {
        store: cases[0].store,
        control,
        runs: times.len(),
        mean_seconds: total / times.len() as f64,
        fault_share: times.iter().map(|(_, seconds)| seconds).sum::<f64>() / total,
    })
}

/// Counts the verdicts of a store's controls. Those that are not valid are grouped by rule, and the
/// first of each group is shown.
fn control_lines(case: &ZooCaseResults) -> Vec<SummaryLine> {
    if case.runs.is_empty() {
        return Vec::new();
    }
    let head = SummaryLine::verbatim(format!(
        "{} without a bug: {} valid, {} invalid (false positives) and {} other in {}",
        case.store.name(),
        case.count(Verdict::Valid),
        case.count(Verdict::Invalid),
        case.count_inconclusive(),
        count_of(case.runs.len(), "run")
    ));
    let mut lines = vec![head];
    let mut rest: Vec<&ZooMeasurement> =
        case.runs.iter().filter(|run| run.verdict != Some(Verdict::Valid)).collect();
    while let Some(&first) = rest.first() {
        let n_before = rest.len();
        rest.retain(|run| (run.verdict, &run.rule) != (first.verdict, &first.rule));
        let rule = first.rule.as_ref().map(|rule| format!(" ({rule})")).unwrap_or_default();
        let reason = first.reason.as_deref().unwrap_or_default();
        let group = format!("{} {}{rule}: {reason}", n_before - rest.len(), first.verdict_label());
        let example =
            first.directory.iter().map(|it| escape_text(&format!("see {}", it.display())));
        let head = SummaryLine::verbatim(escape_text(&group)).nested();
        lines.extend(head.followed_by(example.collect()));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_and_controls_are_counted_separately_and_only_invalid_runs_find_a_bug() {
        let run = |verdict: &Verdict| ZooMeasurement {
            verdict: Some(*verdict),
            rule: Some("evidence".into()),
            reason: Some("too few operations".into()),
            seconds: 20.0,
            fault_seconds: Some(5.0),
            ..ZooMeasurement::default()
        };
        let case = |bug: Option<&str>, verdicts: &[Verdict]| ZooCaseResults {
            store: ZooStore::Minikv,
            bug: bug.map(Into::into),
            about: Some("does something wrong".into()),
            testable: true,
            runs: verdicts.iter().map(run).collect(),
        };
        let cases = [
            case(None, &[Verdict::Valid, Verdict::Vacuous, Verdict::Vacuous]),
            case(Some("X1"), &[Verdict::Valid, Verdict::Invalid]),
            case(Some("X2"), &[Verdict::Unknown, Verdict::Vacuous]),
            case(Some("X3"), &[Verdict::Valid, Verdict::HarnessError]),
        ];
        let score = OutsideZooScore::new(1, ZooSearchMethod::DefaultRuns(2), &cases);
        assert_eq!((score.found, score.false_alarms), (1, 0));
        insta::assert_snapshot!(score.render(), @r"
        id  found  runs  invalid  inconclusive  bug
        X1  yes       2        1             0  does something wrong
        X2  no        2        0             2  does something wrong
        X3  no        2        0             1  does something wrong

        minikv: found 1 of 3 bugs within 2 default runs per bug
          not found: X2, X3
          not fully tested: X3
        minikv without a bug: 1 valid, 0 invalid (false positives) and 2 other in 3 runs
          2 vacuous (evidence): too few operations
        minikv with a bug: mean wall time 20.0 s in 6 runs, with a fault active for 25 % of it
        minikv without a bug: mean wall time 20.0 s in 3 runs, with a fault active for 25 % of it
        ");
    }
}
