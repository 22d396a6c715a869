//! Builds the summary of a campaign, and renders its files.

use std::collections::BTreeSet;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::example::ExampleRunReport;
use crate::jobs::AssertionCounts;
use crate::jobs::fuzz::repeats::{RepeatedRuns, StoppedServingRuns};
use crate::jobs::fuzz::{CampaignResult, FailureGroup, SystemRunStats};
use crate::jobs::sim::report::format_coverage;
use crate::report::page::to_sentence;
use crate::results::failure_key::with_settings;
use crate::results::symptom::FaultNeed;
use crate::support::console::formatting::{
    escape_text, format_count, format_percent_two_digits, plural,
};

use super::report::{
    describe_active_faults, describe_canary_detection, describe_identity,
    describe_joint_acceptance, describe_minimised_plan, describe_rate_bound,
    describe_reproduction_rate, describe_triage, describe_unresolved_failure, headline,
    status_label,
};
use crate::report::result_summary::{
    EntryOutcome, ResultSummary, SummaryEntry, SummaryLength, SummaryLine,
};
use crate::report::table::{ReportTable, TableCell};

/// The entries are the campaign's failures, in their order.
pub(crate) fn summarize(campaign: &CampaignResult) -> ResultSummary {
    summarize_with(campaign, known_failure_lines(campaign))
}

/// `known_failures` has the lines about failures of earlier campaigns.
pub(super) fn summarize_with(
    campaign: &CampaignResult,
    known_failures: Vec<SummaryLine>,
) -> ResultSummary {
    let mut summary = ResultSummary::new(
        campaign.effective_verdict(),
        &campaign.outcome_word(),
        headline(campaign),
    );
    if !campaign.systems.is_empty() {
        summary.table = Some(systems_table(campaign));
    }
    summary.entries = campaign.groups.iter().map(|group| failure_entry(campaign, group)).collect();
    let lines = &mut summary.context;
    lines.extend(describe_joint_acceptance(campaign).map(SummaryLine::detail));
    lines.push(SummaryLine::new(campaign.account.describe_coverage()));
    lines.extend(campaign.systems.iter().flat_map(|runs| coverage_lines(campaign, runs)));
    lines.extend(campaign.account.describe_crashes().map(SummaryLine::new));
    lines.extend(known_failures);
    lines.extend(caveats(campaign));
    lines.push(SummaryLine::detail(format!("seed {}, Squall {}", campaign.seed, campaign.version)));
    if campaign.reason.is_some()
        && let Some(runs) = campaign.repeated.iter().find(|it| it.still_inconclusive > 0)
    {
        if let Some(folder) = &runs.folder {
            let kept = format!("logs of an inconclusive run: `{}`", escape_text(folder));
            summary.next.push(SummaryLine::new(kept));
        }
        let next = format!("next: repeat an inconclusive run: `{}`", runs.command);
        summary.next.push(SummaryLine::new(next));
    }
    summary
}

/// Renders `summary.txt`.
pub(crate) fn render_text(campaign: &CampaignResult) -> String {
    summarize(campaign).to_text(SummaryLength::Long)
}

pub(crate) fn render_markdown(campaign: &CampaignResult) -> String {
    let interrupted = if campaign.account.interrupted { "interrupted, " } else { "" };
    summarize(campaign)
        .to_markdown(Some(&format!("Squall: {interrupted}{}", campaign.outcome_word())))
}

/// Renders `junit.xml`. Besides the failures, each system without a violation is a test case, and one
/// more says whether the campaign was conclusive.
///
/// # Errors
/// If the XML cannot be serialized.
pub(crate) fn render_junit(campaign: &CampaignResult) -> Result<String> {
    let mut summary = summarize(campaign);
    let mut add = |name: &str, outcome: EntryOutcome, message: Option<String>| {
        summary.entries.push(SummaryEntry {
            outcome,
            label: "",
            title: escape_text(name),
            test_name: escape_text(name),
            lines: Vec::from_iter(message.map(|it| SummaryLine::new(escape_text(&it)))),
        });
    };
    for failure in &campaign.not_seen {
        if let Some(note) = &failure.accepted {
            add(&failure.known.name, EntryOutcome::Accepted, Some(format!("accepted: {note}")));
        }
    }
    for runs in &campaign.systems {
        let is_clean = runs.invalid == 0 && runs.valid > 0 && !campaign.has_failure_of(runs);
        if is_clean && !campaign.account.interrupted {
            let tier = if runs.simulated { " in the simulator" } else { "" };
            let name =
                format!("{}{tier}: no violation", with_settings(&runs.system, &runs.settings));
            add(&name, EntryOutcome::Passed, None);
        }
    }
    let outcome = match campaign.reason {
        Some(_) => EntryOutcome::Failed(Verdict::Unknown),
        None => EntryOutcome::Passed,
    };
    add("the night proves something", outcome, campaign.reason.clone());
    summary.to_junit(campaign.account.start_junit_suite("squall fuzz"))
}

/// Counts the runs with a new plan, real and simulated, in one row for each system.
fn systems_table(campaign: &CampaignResult) -> ReportTable {
    let titles: BTreeSet<String> = campaign.systems.iter().map(SystemRunStats::title).collect();
    let row = |title: &String| {
        let cell = |figure: fn(&SystemRunStats) -> u32| {
            let own = campaign.systems.iter().filter(|it| it.title() == *title);
            TableCell::new(format_count(own.map(|it| u64::from(figure(it))).sum()))
        };
        let invalid = cell(|it| it.invalid);
        vec![
            TableCell::new(escape_text(title)),
            cell(|it| if it.simulated { 0 } else { it.total() }),
            cell(|it| if it.simulated { it.total() } else { 0 }),
            TableCell::bad_if(invalid.text != "0", invalid.text),
            cell(|it| it.undecided),
        ]
    };
    let runs = if campaign.reruns.0 > 0 { "new runs" } else { "runs" };
    let mut table =
        ReportTable::new(1, ["system", runs, "simulated runs", "invalid", "inconclusive"]);
    table.rows = titles.iter().map(row).collect();
    table
        .remove_blank_columns(|heading, text| text == "0" && ![runs, "invalid"].contains(&heading));
    table
}

fn failure_entry(campaign: &CampaignResult, group: &FailureGroup) -> SummaryEntry {
    let name = escape_text(&group.key.without_settings().to_string());
    let mut lines = Vec::new();
    if group.damage.is_some() {
        lines.push(SummaryLine::new(format!("failure: {name}")));
    }
    lines.push(SummaryLine::new(escape_text(&group.summary())));
    // The plain-language summary does not name the rule.
    if group.summary() != to_sentence(&group.message.replace('`', "")) {
        lines.push(SummaryLine::detail(escape_text(&group.message)));
    }
    if let Some(example) = ExampleRunReport::find(group)
        && example.violation().is_reported
    {
        // The example may have had faults that the reruns did without.
        let needs_no_fault = group.key.symptom.needs == [FaultNeed::Nothing];
        for cause in example.outcome.causes.iter().map(|it| escape_text(it)) {
            lines.push(if needs_no_fault {
                SummaryLine::detail(format!("in the example run alone: {cause}"))
            } else {
                SummaryLine::new(cause)
            });
        }
    }
    lines.push(SummaryLine::new(describe_reproduction_rate(group)));
    lines.extend(describe_active_faults(group).map(|it| SummaryLine::detail(escape_text(&it))));
    lines.extend(command_lines(group));
    if group.accepted.is_some() {
        lines.iter_mut().skip(1).for_each(|line| line.is_detail = true);
    }
    lines.push(SummaryLine::new(describe_identity(group)));
    lines.extend(describe_triage(campaign, group));
    let label = status_label(group);
    // Only those who triage get the status in the name of the test.
    let status = match (&group.accepted, campaign.verdict_without_accepted) {
        (None, Some(_)) if group.is_new.is_none() && label.is_empty() => "new: ",
        (None, Some(_)) => label,
        _ => "",
    };
    SummaryEntry {
        outcome: match group.accepted {
            Some(_) => EntryOutcome::Accepted,
            None => EntryOutcome::Failed(Verdict::Invalid),
        },
        label: if label.is_empty() { "failed:" } else { label.trim_end() },
        test_name: format!("{status}{name}"),
        title: group.damage.clone().unwrap_or(name),
        lines,
    }
}

/// Returns the one command that shows a failure again, and the other ways as details.
fn command_lines(group: &FailureGroup) -> Vec<SummaryLine> {
    let (command, effort) = group.reproduce_command();
    let mut lines = match (group.replay_command(), effort) {
        (Some(replay), _) => vec![
            SummaryLine::verbatim(format!("replay: `{replay}`")),
            SummaryLine::detail(format!("without the run directory, reproduce: `{command}`")),
        ],
        (None, Some(effort)) => {
            vec![SummaryLine::new(format!("reproduce: `{command}` ({effort})"))]
        }
        (None, None) => vec![SummaryLine::verbatim(format!("reproduce: `{command}`"))],
    };
    if group.hits > 0 && group.folder.is_none() {
        lines.push(SummaryLine::new("no example run is kept; `--keep` limits their size"));
    }
    let simulated = group.for_ever.iter().filter(|it| **it != group.command);
    lines.extend(
        simulated.map(|it| SummaryLine::detail(format!("reproduce deterministically: `{it}`"))),
    );
    lines.extend(
        group
            .folder
            .iter()
            .map(|it| SummaryLine::detail(format!("run directory: {}", escape_text(it)))),
    );
    lines.extend(describe_minimised_plan(group));
    lines
}

fn coverage_lines(campaign: &CampaignResult, runs: &SystemRunStats) -> Vec<SummaryLine> {
    let mut details = format_coverage(&runs.system, &runs.faults, &runs.rare);
    details.extend(runs.pairs.describe());
    if runs.valid + runs.invalid > 0
        && let Some(unseen) = runs.unseen
    {
        details.push(format!(
            "coverage estimate: if one more run were made, {} of the cluster states that it \
             reached would be new",
            format_percent_two_digits(unseen)
        ));
    }
    let mut lines = SummaryLine::detail(describe_rate_bound(campaign, runs)).followed_by(details);
    lines.extend(runs.describe_missing_steps().map(SummaryLine::new));
    if let Some((heading, assertions)) = AssertionCounts::summarize(&runs.assertions) {
        lines.extend(SummaryLine::new(heading).followed_by(assertions));
    }
    lines
}

pub(super) fn known_failure_lines(campaign: &CampaignResult) -> Vec<SummaryLine> {
    let mut lines = Vec::new();
    for (heading, details) in campaign.not_seen.iter().map(describe_unresolved_failure) {
        lines.extend(SummaryLine::new(heading).followed_by(details));
    }
    for failure in &campaign.fixed {
        lines.push(SummaryLine::new(format!("considered fixed: {}", escape_text(&failure.name))));
    }
    let unused = campaign.unused_triage_entries.iter().map(|it| format!("`{}`", escape_text(it)));
    if unused.len() > 0 {
        lines.extend(
            SummaryLine::new("unused entries of the triage file:").followed_by(unused.collect()),
        );
    }
    lines
}

fn caveats(campaign: &CampaignResult) -> Vec<SummaryLine> {
    let mut lines = Vec::from_iter(
        campaign.damage.iter().map(|it| SummaryLine::new(format!("warning: {}", escape_text(it)))),
    );
    // Otherwise the headline names the shards.
    let has_other_headline = !campaign.groups.is_empty() || campaign.account.interrupted;
    if has_other_headline && !campaign.missing_shards.is_empty() {
        let shards =
            Vec::from_iter(campaign.missing_shards.iter().map(u32::to_string)).join(", shard ");
        lines.push(SummaryLine::new(format!("warning: missing or incomplete: shard {shards}")));
    }
    for (heading, details) in campaign.stopped_serving.iter().map(StoppedServingRuns::summary_item)
    {
        lines.push(SummaryLine::new(heading));
        lines.extend(details.into_iter().map(SummaryLine::nested));
    }
    let has_no_verdicts = campaign.account.conclusive == 0;
    for (heading, details) in campaign.repeated.iter().map(RepeatedRuns::summary_item) {
        lines.push(SummaryLine { is_detail: has_no_verdicts, ..SummaryLine::new(heading) });
        lines.extend(details.into_iter().map(|it| SummaryLine { is_detail: true, ..it.nested() }));
    }
    for (why, runs) in &campaign.undecided {
        let text =
            format!("inconclusive: {} ({})", plural((*runs).into(), "run"), escape_text(why));
        // The table counts these runs. Their reasons matter if they cost the campaign its verdict.
        let is_detail =
            campaign.reason.as_ref().is_none_or(|it| has_no_verdicts && it.contains(why));
        lines.push(SummaryLine { is_detail, ..SummaryLine::new(text) });
    }
    let canary = describe_canary_detection(campaign);
    lines.push(SummaryLine::detail(format!(
        "canary (a deliberately broken configuration): {canary}"
    )));
    lines
}
