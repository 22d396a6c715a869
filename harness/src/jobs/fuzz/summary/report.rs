//! Puts a campaign's result into words, for its summary (`overview`), its page, its shards and
//! GitHub's annotations.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use crate::jobs::fuzz::evaluation::UnresolvedFailure;
use crate::jobs::fuzz::failures::seen_settings::SeenSettings;
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::read::find_all_shards;
use crate::jobs::fuzz::triage::accept_command;
use crate::jobs::fuzz::{CampaignResult, FailureGroup, RunPurpose, RunRecord, SystemRunStats};
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::results::failure_key::FailureKey;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{
    confidence_interval, escape_text, format_percent_two_digits, plural,
};

pub(crate) use super::overview::{render_junit, render_markdown, render_text, summarize};

/// Maximum number of active faults listed for a failure.
const LISTED_FAULTS_MAX: usize = 4;

/// Returns the prefix that marks a failure as accepted, back again or new, or an empty string.
pub(in crate::jobs::fuzz) fn status_label(group: &FailureGroup) -> &'static str {
    match (&group.accepted, group.came_back_s, group.is_new) {
        (Some(_), ..) => "accepted: ",
        (_, Some(_), _) => "back again: ",
        (.., Some(true)) => "new: ",
        _ => "",
    }
}

/// Quotes the note that accepts a failure, or says why no entry does, and how to accept it.
pub(in crate::jobs::fuzz) fn describe_triage(
    campaign: &CampaignResult,
    group: &FailureGroup,
) -> Vec<SummaryLine> {
    if let Some(note) = &group.accepted {
        return vec![SummaryLine::new(format!("note: {}", escape_text(note)))];
    }
    let file = campaign.triage_file.as_deref();
    let beside = BTreeSet::from_iter(group.accompanied_by.iter().map(FailureKey::without_settings));
    let facts = beside.iter().map(|it| format!("its runs also have: {it}"));
    let facts = facts.chain(group.not_accepted_because.clone());
    let mut lines = Vec::from_iter(facts.map(|it| SummaryLine::new(escape_text(&it))));
    let command = accept_command(group.keys_to_accept(), file);
    lines.push(SummaryLine::verbatim(format!("to accept it: `{command}`")));
    if !group.seen_with.is_empty() {
        let keys =
            Vec::from_iter(group.keys_to_accept().into_iter().map(FailureKey::without_settings));
        let command = accept_command(&keys, file).arg("--all-settings");
        lines.push(SummaryLine::detail(format!("to accept it for all settings: `{command}`")));
    }
    lines
}

/// Gives a failure's id, and the settings under which it was seen.
pub(super) fn describe_identity(group: &FailureGroup) -> String {
    let describe = |seen: &SeenSettings| {
        let differs = seen.is_accepted && group.accepted.is_none();
        let status = if differs { ", accepted" } else { "" };
        format!("{} ({}{status})", escape_text(&seen.settings), plural(seen.hits.into(), "run"))
    };
    let id = group.key.id();
    if group.seen_with.is_empty() {
        return format!("id: {id}");
    }
    format!(
        "id: {id}; seen with {}",
        Vec::from_iter(group.seen_with.iter().map(describe)).join(", ")
    )
}

/// Gives the one command that accepts all open failures, if there are several.
pub(in crate::jobs::fuzz) fn describe_joint_acceptance(
    campaign: &CampaignResult,
) -> Option<String> {
    let open = || campaign.groups.iter().filter(|it| it.accepted.is_none());
    let all = open().flat_map(FailureGroup::keys_to_accept);
    let command = accept_command(all, campaign.triage_file.as_deref());
    (open().count() > 1).then(|| format!("if they are one bug, to accept them all: `{command}`"))
}

/// Returns the lines that describe a failure's minimised plan and the status of its shrinking.
pub(super) fn describe_minimised_plan(group: &FailureGroup) -> Vec<SummaryLine> {
    let mut lines = Vec::new();
    if let Some(minimised) = &group.small {
        let mut facts = minimised.faults.clone();
        facts.extend(minimised.witness.clone());
        facts.push(format!("this plan failed in {}", minimised.rate.describe()));
        facts.push(format!("run the minimized plan: `{}`", minimised.command));
        let head = SummaryLine::detail(escape_text(&format!("minimized to {}", minimised.size)));
        lines = head.followed_by(facts.iter().map(|it| escape_text(it)).collect());
    }
    lines.extend(group.how_far.iter().map(|it| SummaryLine::detail(escape_text(it))));
    lines
}

/// Returns the summary of one shard, which has no verdict until all shards are merged.
pub(crate) fn shard_summary(campaign: &CampaignResult, out: &Path) -> ResultSummary {
    let (runs, groups) = (total_runs(campaign), campaign.groups.len() as u64);
    let next = match find_all_shards(out) {
        Some(dirs) => {
            let command = dirs.iter().fold(SquallCommand::new("merge"), SquallCommand::path);
            format!("merge all shards: `{command}`")
        }
        None => format!(
            "pass {} and the directories of the other shards to the `merge` command",
            escape_text(&out.to_string_lossy())
        ),
    };
    let (mut runs, groups) = (plural(runs, "run"), plural(groups, "group"));
    if campaign.replays > 0 {
        runs += &format!(" and {} of the corpus", plural(campaign.replays, "conclusive replay"));
    }
    let is_interrupted = campaign.account.interrupted;
    let headline = if is_interrupted {
        format!(
            "interrupted after {runs}, with {groups} of similar failures; to resume, repeat the command"
        )
    } else if campaign.has_conclusive_run() {
        format!("{runs}, {groups} of similar failures; to get a verdict, {next}")
    } else {
        format!("{runs}, of which none was conclusive; to see why, {next}")
    };
    let mut summary = ResultSummary::verbatim(Verdict::Unknown, "", headline);
    if is_interrupted || campaign.has_conclusive_run() {
        summary.context.push(SummaryLine::new(campaign.account.describe_coverage()));
    }
    summary
}

/// Maximum number of error annotations that GitHub shows per step
/// (<https://github.com/actions/toolkit/blob/main/docs/problem-matchers.md>).
const ANNOTATIONS_MAX: usize = 10;

/// Renders one GitHub Actions error annotation per kind of failure. If that exceeds GitHub's limit,
/// the last annotation says how many were left out.
///
/// GitHub requires `%`, CR and LF to be escaped, and in a title also `:` and `,`. See
/// `UnescapeData` and `UnescapeProperty` in `ActionCommand.cs` of actions/runner.
pub(crate) fn render_github_annotations(campaign: &CampaignResult) -> String {
    let message = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    let title = |text: &str| message(text).replace(':', "%3A").replace(',', "%2C");
    let line = |group: &FailureGroup| {
        let summary =
            format!("{} ({})", escape_text(&group.summary()), group.reproduce_command().0);
        let name = format!(
            "{}{}",
            status_label(group),
            escape_text(&group.key.without_settings().to_string())
        );
        let level = if group.accepted.is_some() { "notice" } else { "error" };
        format!("::{level} title={}::{}\n", title(&name), message(&summary))
    };
    let n_groups = campaign.groups.len();
    let n_shown = if n_groups > ANNOTATIONS_MAX { ANNOTATIONS_MAX - 1 } else { n_groups };
    let mut lines: String = campaign.groups.iter().take(n_shown).map(line).collect();
    if n_groups > n_shown {
        let rest = plural((n_groups - n_shown) as u64, "more failure");
        let _ = writeln!(lines, "::error title=Squall::{rest}: see the summary of this job");
    }
    lines
}

/// Returns a one-line summary of the campaign's failures and run counts.
pub(crate) fn headline(campaign: &CampaignResult) -> String {
    let runs = |simulated: bool| -> u64 {
        let tier = campaign.systems.iter().filter(|runs| runs.simulated == simulated);
        tier.map(|runs| u64::from(runs.total())).sum()
    };
    let runs = match (runs(false), runs(true)) {
        (real, 0) => plural(real, "run"),
        (0, simulated) => plural(simulated, "simulated run"),
        (real, simulated) => {
            format!("{} and {}", plural(real, "run"), plural(simulated, "simulated run"))
        }
    };
    let interruption = campaign.account.describe_interruption();
    match (campaign.groups.len() as u64, &campaign.reason) {
        (0, _) if campaign.account.interrupted => {
            format!(
                "{}, so the campaign has no verdict; no violation so far",
                interruption.unwrap_or_default()
            )
        }
        (0, Some(reason)) if campaign.account.guess.is_some() => {
            format!("no proved violation in {runs}, but {reason}")
        }
        (0, Some(reason)) => format!("no violation in {runs}, but {reason}"),
        (0, None) if !campaign.not_seen.is_empty() => {
            let failures = plural(campaign.not_seen.len() as u64, "accepted failure");
            format!("no violation in {runs}, but the fix of {failures} is not confirmed")
        }
        (0, None) => format!("no violation in {runs}{}", too_few_runs_warning(campaign)),
        (groups, _) => {
            let damage = match campaign.damage.is_empty() {
                true => "",
                false => "; some records are damaged, so there may be more",
            };
            let runs = match (total_runs(campaign), campaign.reruns.0) {
                (0, 0) => String::new(),
                (0, reruns) => format!(" in {}", count_reruns(reruns)),
                (_, 0) => format!(" in {runs}"),
                (_, reruns) => format!(" in {runs}, plus {}", count_reruns(reruns)),
            };
            let interruption = interruption.map(|it| it + "; ").unwrap_or_default();
            let is_doubtful =
                campaign.effective_verdict() == Verdict::Unknown && interruption.is_empty();
            let doubt =
                campaign.reason.iter().filter(|_| is_doubtful).map(|it| format!(", but {it}"));
            let doubt = String::from_iter(doubt);
            let failures = format_failure_count(campaign, groups) + &runs;
            format!("{interruption}{}{damage}{doubt}", failures.trim_end_matches(','))
        }
    }
}

/// Describes a known failure that did not recur, as a main line and its details.
pub(in crate::jobs::fuzz) fn describe_unresolved_failure(
    failure: &UnresolvedFailure,
) -> (String, Vec<String>) {
    let KnownFailure { name, key, hits, runs, clean, .. } = &failure.known;
    let before = match runs {
        0 => "the reproduction rate is unknown".into(),
        _ => format!("previously reproduced in {hits} of {}", plural((*runs).into(), "run")),
    };
    let rate = format!(
        "{before}; {} since the failure last occurred, and {} more needed before it is \
         considered fixed",
        plural((*clean).into(), "clean run"),
        failure.to_go
    );
    let replay =
        failure.plan.as_ref().map(|plan| SquallCommand::new("replay").path(plan).arg("--fixed"));
    // The plan may name an earlier checkout.
    let replay =
        replay.map(|it| failure.files.iter().fold(it, |it, dir| it.path_option("--files", dir)));
    let details = [
        failure.accepted.as_ref().map(|note| format!("accepted: {}", escape_text(note))),
        Some(rate),
        failure.why.as_deref().map(escape_text),
        replay.map(|command| format!("to make these runs now: `{command}`")),
    ];
    (
        format!("known failure from an earlier campaign: {} (id {})", escape_text(name), key.id()),
        details.into_iter().flatten().collect(),
    )
}

/// Formats the failure count, split into new and known failures if earlier campaigns are known.
fn format_failure_count(campaign: &CampaignResult, total: u64) -> String {
    let open = || campaign.groups.iter().filter(|it| it.accepted.is_none());
    let count_where = |is_new| open().filter(|it| it.is_new == Some(is_new)).count() as u64;
    let (n_open, accepted) =
        (open().count() as u64, plural(total - open().count() as u64, "accepted failure"));
    let counts = match (count_where(true), count_where(false)) {
        _ if n_open == 0 => return format!("only {accepted}"),
        (0, _) if open().all(|it| it.came_back_s.is_some()) => {
            format!("{} back after a fix", plural(n_open, "failure"))
        }
        (0, 0) => plural(n_open, "distinct failure"),
        (new, 0) => plural(new, "new failure"),
        (0, known) => format!("no new failures, but {}", plural(known, "known failure")),
        (new, known) => {
            format!("{} and {}", plural(new, "new failure"), plural(known, "known failure"))
        }
    };
    if n_open == total { counts } else { format!("{counts}, besides {accepted},") }
}

/// The summary warns that there were too few runs if the true failure rate could still be above
/// this value.
const RATE_BOUND_WARNING_THRESHOLD: f64 = 0.3;

/// Returns a warning if there were too few runs to rule out a frequent failure, or an empty string.
fn too_few_runs_warning(campaign: &CampaignResult) -> String {
    let real = campaign.systems.iter().filter(|runs| !runs.simulated);
    let rate_bound = real.map(|runs| runs.rate_at_most).fold(0.0, f64::max);
    if rate_bound <= RATE_BOUND_WARNING_THRESHOLD {
        return String::new();
    }
    format!(
        "; with so few runs, even a failure that occurs in {} of runs could have been missed; use a longer `--budget`",
        format_percent_two_digits(rate_bound.min(0.99))
    )
}

fn total_runs(campaign: &CampaignResult) -> u64 {
    campaign.systems.iter().map(|runs| u64::from(runs.total())).sum()
}

pub(in crate::jobs::fuzz) fn count_reruns(count: u64) -> String {
    format!("{} or {}", plural(count, "rerun"), if count == 1 { "replay" } else { "replays" })
}

/// Counts the runs of an interrupted campaign as its verdict will: the new runs apart from the
/// others, and a retried run once.
pub(in crate::jobs::fuzz) fn describe_finished_runs<'a>(
    records: impl Iterator<Item = &'a RunRecord>,
) -> String {
    let mut new_runs: BTreeSet<u64> = BTreeSet::new();
    let mut n_reruns: u64 = 0;
    for run in records {
        if run.counts_towards_rates() {
            new_runs.insert(run.number);
        } else if run.why != RunPurpose::Canary {
            n_reruns += 1;
        }
    }
    let runs = plural(new_runs.len() as u64, "run");
    if n_reruns == 0 { runs } else { format!("{runs} and {}", count_reruns(n_reruns)) }
}

/// Describes how often a failure was found and how often it reproduced.
pub(crate) fn describe_reproduction_rate(group: &FailureGroup) -> String {
    let (hits, runs) = group.again;
    let interval = confidence_interval(group.again_rate);
    let repeats = count_reruns(group.repeat_hits.into());
    let seen = match (group.hits - group.repeat_hits, group.repeat_hits) {
        (fresh, 0) => plural(fresh.into(), "run"),
        (0, _) => repeats,
        (fresh, _) => format!("{} and {repeats}", plural(fresh.into(), "run")),
    };
    match (group.hits, runs) {
        (0, 0) => "seen in the simulator; not yet tried on real processes".to_owned(),
        (0, _) => {
            format!(
                "seen in the simulator; reproduced in {hits} of {} on real processes ({interval})",
                plural(runs.into(), "run")
            )
        }
        (_, 0) => format!("seen in {seen}; not rerun"),
        _ => {
            let reruns = plural(runs.into(), "rerun");
            format!("seen in {seen}; reproduced in {hits} of {reruns} ({interval})")
        }
    }
}

/// Lists the faults that were active at the violation, most frequent first.
pub(crate) fn describe_active_faults(group: &FailureGroup) -> Option<String> {
    let mut faults: Vec<_> = group.scenes.iter().collect();
    faults.light_sort_by_key(|(_, runs)| std::cmp::Reverse(**runs));
    let n_unlisted = faults.len().saturating_sub(LISTED_FAULTS_MAX);
    let mut faults: Vec<String> = faults
        .into_iter()
        .take(LISTED_FAULTS_MAX)
        .map(|(fault, runs)| format!("{fault} ({runs})"))
        .collect();
    if n_unlisted > 0 {
        faults.push(format!("and {n_unlisted} more"));
    }
    (!faults.is_empty())
        .then(|| format!("faults active at the violation (number of runs): {}", faults.join(", ")))
}

/// Returns whether the upper bound on a rate says anything: it does not round to 100 %.
pub(in crate::jobs::fuzz) fn is_informative_bound(rate: f64) -> bool {
    rate < 0.995
}

/// Describes the upper bound on one system's violation rate.
pub(super) fn describe_rate_bound(campaign: &CampaignResult, runs: &SystemRunStats) -> String {
    let tier = if runs.simulated { " in the simulator" } else { "" };
    let decided = plural(u64::from(runs.valid + runs.invalid), "run");
    let bound = format_percent_two_digits(runs.rate_at_most);
    let worst_case = match runs.undecided {
        0 => String::new(),
        undecided if !is_informative_bound(runs.rate_at_most_with_undecided) => {
            format!(", not counting {}", plural(undecided.into(), "inconclusive run"))
        }
        undecided => format!(
            ", or below {} if the result is assumed to be a violation in the {}",
            format_percent_two_digits(runs.rate_at_most_with_undecided),
            plural(undecided.into(), "inconclusive run")
        ),
    };
    let release = escape_text(&runs.title());
    match runs.invalid {
        _ if runs.valid + runs.invalid == 0 => {
            format!("{release}{tier}: all runs were inconclusive")
        }
        0 if campaign.has_failure_of(runs) => format!(
            "{release}{tier}: only replays and reruns had violations, and none of the {decided} \
             with a new plan"
        ),
        0 if !is_informative_bound(runs.rate_at_most) => {
            format!("{release}{tier}: no violation in {decided}, too few to bound the rate")
        }
        0 => format!(
            "{release}{tier}: no violation in {decided}; with 95 % confidence, the violation rate \
             per run is below {bound}{worst_case}"
        ),
        invalid if runs.valid == 0 || !is_informative_bound(runs.rate_at_most) => {
            format!("{release}{tier}: {invalid} of {decided} had a violation")
        }
        invalid => format!(
            "{release}{tier}: {invalid} of {decided} had a violation; with 95 % confidence, the \
             violation rate per run is below {bound}{worst_case}"
        ),
    }
}

/// Describes whether the campaign caught the canary, a deliberately broken store that tests the
/// checker, and on which attempt.
pub(crate) fn describe_canary_detection(campaign: &CampaignResult) -> String {
    match campaign.canary_found_in {
        Some(number) => format!("detected on attempt {number}"),
        None => "not detected".into(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use quick_junit::Report;

    use super::*;
    use crate::jobs::fuzz::MinimisedPlan;
    use crate::jobs::fuzz::pairs::FaultPairCoverage;
    use crate::jobs::shrink::ReproductionRate;

    pub(in crate::jobs::fuzz) fn sample_campaign(
        groups: Vec<FailureGroup>,
        reason: Option<&str>,
    ) -> CampaignResult {
        let verdict = match (groups.is_empty(), reason) {
            (false, _) => Verdict::Invalid,
            (true, Some(_)) => Verdict::Unknown,
            (true, None) => Verdict::Valid,
        };
        let invalid = groups.iter().map(|group| group.hits).sum();
        let mut account = crate::jobs::JobAccount::default();
        account.add_runs(300, 298, &["kill".into(), "partition".into()]);
        CampaignResult {
            replays: 0,
            reruns: (0, 0),
            lacks_new_runs: false,
            unused_triage_entries: Vec::new(),
            triage_file: None,
            fixed: Vec::new(),
            verdict_without_accepted: None,
            squall_fuzz: 1,
            account: account.clone(),
            version: "0.1.0".into(),
            seed: 7,
            verdict,
            reason: reason.map(str::to_owned),
            groups,
            systems: vec![SystemRunStats {
                steps: None,
                assertions: Vec::new(),
                system: "raft".into(),
                release: "raft 0.1.0".into(),
                settings: String::new(),
                simulated: false,
                account,
                faults: [("kill".to_owned(), 611), ("partition".to_owned(), 1_204)].into(),
                rare: [("two leaders at once".to_owned(), 31)].into(),
                pairs: FaultPairCoverage {
                    kinds: ["kill", "partition", "pause"].map(String::from).into(),
                    tried: [("kill+partition".to_owned(), 17)].into(),
                },
                unseen: Some(0.0123),
                valid: 298,
                invalid,
                undecided: 2,
                rate_at_most: 0.0101,
                rate_at_most_with_undecided: 0.021,
            }],
            undecided: [("vacuous: nothing took effect".to_owned(), 2)].into(),
            repeated: Vec::new(),
            stopped_serving: None,
            canary_found_in: Some(1),
            missing_shards: Vec::new(),
            damage: Vec::new(),
            not_seen: Vec::new(),
        }
    }

    pub(in crate::jobs::fuzz) fn sample_failure() -> FailureGroup {
        FailureGroup {
            key: "raft: trace T8".into(),
            message: "n1 committed <b>|entry|</b> 31: 5 %".into(),
            hits: 3,
            repeat_hits: 1,
            simulated_hits: 2,
            scenes: [
                ("kill of a follower".to_owned(), 1),
                ("partition of the leader".to_owned(), 4),
            ]
            .into(),
            for_ever: Some("squall sim raft --seed=4 --runs 1".into()),
            again: (4, 5),
            again_rate: (0.376, 0.964),
            command: "squall run raft --seed=9".into(),
            took_ms: 9_000,
            folder: Some("results/fuzz-7/failures/search-9-0".into()),
            small: Some(MinimisedPlan {
                command: "squall run --plan results/fuzz-7/smaller/search-9/plan.toml".into(),
                plan: "results/fuzz-7/smaller/search-9/plan.toml".into(),
                size: "1 fault, 3 nodes and 5 clients, in 3.0 s".into(),
                faults: vec!["kill n2 at 1.5 s for 0.3 s".into()],
                lasts_ms: 3_000,
                rate: ReproductionRate { hits: 18, runs: 20 },
                witness: Some("read 4 by process 2 came after write 5".into()),
                shapes: Default::default(),
                simulated: false,
                example: None,
            }),
            how_far: Some("there may be a smaller plan".into()),
            ..FailureGroup::default()
        }
    }

    #[test]
    fn a_green_night_says_what_it_is_worth() {
        let campaign = sample_campaign(Vec::new(), None);
        insta::assert_snapshot!(render_text(&campaign));
        assert_eq!(render_github_annotations(&campaign), "");
    }

    #[test]
    fn a_failure_says_how_to_see_it_again() {
        let campaign = sample_campaign(vec![sample_failure()], None);
        insta::assert_snapshot!(render_text(&campaign));
        insta::assert_snapshot!(render_markdown(&campaign));
        assert_eq!(
            render_github_annotations(&campaign),
            "::error title=raft%3A trace T8::n1 committed <b>|entry|</b> 31: 5 %25. (squall run raft --seed=9)\n"
        );
    }

    #[test]
    fn github_shows_ten_annotations_so_the_last_one_counts_the_rest() {
        let lines = |n_groups: usize| {
            let text =
                render_github_annotations(&sample_campaign(vec![sample_failure(); n_groups], None));
            text.lines().map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(lines(10).len(), 10);
        assert!(!lines(10)[9].contains("more"));
        assert_eq!(lines(12).len(), 10);
        assert_eq!(
            lines(12)[9],
            "::error title=Squall::3 more failures: see the summary of this job"
        );
    }

    #[test]
    fn junit_has_a_case_for_each_failure_and_each_system() {
        let cases = |campaign: &CampaignResult| {
            let xml = render_junit(campaign).expect("XML");
            let read = Report::deserialize_from_str(&xml).expect("a reader takes it");
            let suite = &read.test_suites[0];
            (suite.tests, suite.failures)
        };
        assert_eq!(cases(&sample_campaign(Vec::new(), None)), (2, 0));
        let failed = sample_campaign(vec![sample_failure()], None);
        assert_eq!(cases(&failed), (2, 1));
        let xml = render_junit(&failed).expect("XML");
        let content = xml.split_once("<failure").and_then(|(_, rest)| rest.split_once('>'));
        let content = content.expect("a failure with a content").1;
        assert!(content.starts_with("n1 committed"), "{xml}");
        assert_eq!(cases(&sample_campaign(Vec::new(), Some("the canary was not found"))), (2, 1));
    }

    #[test]
    fn a_failure_that_only_a_replay_found_is_not_in_0_runs() {
        let mut campaign = sample_campaign(vec![sample_failure()], None);
        campaign.systems.clear();
        assert_eq!(headline(&campaign), "1 distinct failure");
    }
}
