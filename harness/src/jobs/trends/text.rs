//! Renders failure trends for the terminal, with one paragraph per failure.

use squall_checker::verdict::Verdict;

use super::digest::CampaignDigest;
use super::history::{AffectedCampaign, FailureStatus, FailureTrend, FailureTrends, TrendGroup};
use super::joining::SettingsTrend;
use crate::report::result_summary::{ResultSummary, SummaryLength, SummaryLine, SummarySection};
use crate::support::console::formatting::{escape_text, format_count, plural};

/// Renders the headline and the trend of every failure.
pub(crate) fn render_text(campaigns: &[CampaignDigest], trends: &FailureTrends) -> String {
    // Trends have no verdict of their own, and so no word for it.
    let mut summary = ResultSummary::new(Verdict::Unknown, "", headline(campaigns, trends));
    if let Some(latest) = campaigns.last() {
        let coverage = latest.account.describe_coverage();
        summary.explanation.push(SummaryLine::new(format!("latest campaign: {coverage}")));
    }
    summary.sections.extend(trends.by_group().into_values().flatten().map(failure_section));
    for entry in &trends.unused_triage_entries {
        let title = format!("unused entry of the triage file: `{}`", escape_text(entry));
        summary.sections.push(SummarySection::new(title));
    }
    summary.to_text(SummaryLength::Long)
}

fn failure_section(failure: &FailureTrend) -> SummarySection {
    let mut lines = vec![SummaryLine::new(escape_text(&failure.sentence))];
    lines.extend(describe_trend(failure).into_iter().map(SummaryLine::new));
    if !failure.example.command.is_empty() {
        let command = escape_text(&failure.example.command);
        lines.push(SummaryLine::verbatim(format!("reproduce: `{command}`")));
    }
    let state = failure.group().label().to_uppercase();
    SummarySection::new(format!(
        "{state:<10}  {}",
        escape_text(&failure.id.without_settings().to_string())
    ))
    .with_lines(lines.into_iter().map(SummaryLine::nested))
}

/// Returns a line like `60 campaigns, 2026-10-26 to 2026-12-24: 1 new failure, 3 ongoing, 2 gone`.
pub(super) fn headline(campaigns: &[CampaignDigest], trends: &FailureTrends) -> String {
    let mut counts: Vec<String> = Vec::new();
    for (group, failures) in trends.by_group() {
        let (number, label) = (failures.len() as u64, group.label());
        counts.push(match group {
            _ if !counts.is_empty() => format!("{number} {label}"),
            TrendGroup::Open(FailureStatus::BackAgain | FailureStatus::NotTestedAgain) => {
                format!("{} {label}", plural(number, "failure"))
            }
            _ => plural(number, &format!("{label} failure")),
        });
    }
    let counts = if counts.is_empty() { "no failures".to_owned() } else { counts.join(", ") };
    let days = match (campaigns.first(), campaigns.last()) {
        (Some(first), Some(last)) if format_date(first.at_s) != format_date(last.at_s) => {
            format!(", {} to {}", format_date(first.at_s), format_date(last.at_s))
        }
        (Some(first), _) => format!(", {}", format_date(first.at_s)),
        _ => String::new(),
    };
    let doubt = describe_doubt(campaigns).map(|doubt| doubt + ". ").unwrap_or_default();
    format!("{doubt}{}{days}: {counts}", plural(campaigns.len() as u64, "campaign"))
}

/// Says why the latest campaign does not show that the store is free of failures.
pub(super) fn describe_doubt(campaigns: &[CampaignDigest]) -> Option<String> {
    let CampaignDigest { account, doubt, .. } = campaigns.last()?;
    Some(match (account.describe_interruption(), doubt) {
        (Some(interruption), _) => format!("The latest campaign was {interruption}"),
        (None, Some(doubt)) => {
            format!("The latest campaign is inconclusive: {}", escape_text(doubt))
        }
        (None, None) if account.supports_success() => return None,
        (None, None) => "The latest campaign had no conclusive run".to_owned(),
    })
}

/// Gives a failure's id, and its status under each of its settings.
fn describe_identity(failure: &FailureTrend) -> String {
    let describe = |seen: &SettingsTrend| {
        let status = if seen.is_accepted { "accepted" } else { seen.state.label() };
        format!("{} ({status})", escape_text(&seen.settings))
    };
    let id = failure.id.id();
    if failure.seen_with.is_empty() {
        return format!("id: {id}");
    }
    format!(
        "id: {id}; seen with {}",
        Vec::from_iter(failure.seen_with.iter().map(describe)).join(", ")
    )
}

/// Describes when and how often a failure occurred, and how many clean runs would confirm a fix.
pub(super) fn describe_trend(failure: &FailureTrend) -> Vec<String> {
    let mut facts = vec![describe_identity(failure)];
    facts.extend(failure.accepted.iter().map(|it| format!("accepted: {}", escape_text(it))));
    facts.extend(failure.not_accepted_because.iter().map(|it| escape_text(it)));
    let (first, last) = (format_occurrence(&failure.first), format_occurrence(&failure.last));
    facts.push(match failure.first.night == failure.last.night {
        true => format!("seen on {first}"),
        false => format!("first seen on {first}; last seen on {last}"),
    });
    let (hits, runs) = failure.rate;
    let (from, to) = failure.rate_interval;
    let (seen, campaigns) = failure.seen;
    let n_since = failure.campaigns_since as u64;
    let period = match (failure.came_back.is_empty(), n_since) {
        (true, 0) => "",
        (true, _) => "up to its last occurrence, it ",
        (false, 0) => "since its latest return, it ",
        (false, _) => "from its latest return to its last occurrence, it ",
    };
    let campaigns =
        format!("{period}occurred in {seen} of {}", plural(campaigns.into(), "campaign"));
    facts.push(match hits {
        0 => format!(
            "{campaigns}; no rate is given, because the failure occurred only in the simulator or in \
             runs that were not randomly generated"
        ),
        hits => format!(
            "{campaigns} and in {} of {} that had it or passed (95 % confidence interval: {} to {} %)",
            format_count(hits.into()),
            plural(runs.into(), "run"),
            format_percent(from),
            format_percent(to)
        ),
    });
    if !failure.came_back.is_empty() {
        let times = failure.came_back.len() as u64;
        facts.push(format!(
            "was considered fixed, but came back {}",
            match times {
                1 => "once".to_owned(),
                times => format!("{times} times"),
            }
        ));
    }
    let absence = match n_since {
        1 => "not seen in the latest campaign".to_owned(),
        _ => format!("not seen in the latest {}", plural(n_since, "campaign")),
    };
    facts.extend(match (failure.to_go, failure.state) {
        (_, FailureStatus::NotTestedAgain) if failure.seen_with.len() > 1 => {
            Some("the latest campaign left out some of its settings or options".to_owned())
        }
        (_, FailureStatus::NotTestedAgain) => {
            Some("the latest campaign made no random run with its settings and options".to_owned())
        }
        _ if n_since == 0 => None,
        (_, FailureStatus::Gone) => Some(format!("{absence}, and considered fixed")),
        (Some(to_go), _) => Some(format!(
            "{absence}; will be considered fixed after another {}",
            plural(to_go.into(), "clean run")
        )),
        (None, _) => Some(format!("{absence}, but it occurred too rarely to confirm a fix")),
    });
    facts
}

/// Formats a rate in percent, with one decimal place below 10 %.
fn format_percent(rate: f64) -> String {
    let percent = rate * 100.0;
    if percent < 9.95 { format!("{percent:.1}") } else { format!("{percent:.0}") }
}

/// Formats an occurrence like `2026-12-24 (etcd 3.5.0)`.
fn format_occurrence(occurrence: &AffectedCampaign) -> String {
    let releases: Vec<String> =
        occurrence.releases.iter().take(3).map(|it| escape_text(it)).collect();
    let releases =
        if releases.is_empty() { String::new() } else { format!(" ({})", releases.join(", ")) };
    format!("{}{releases}", format_date(occurrence.at_s))
}

pub(super) fn format_date(at_s: u64) -> String {
    let time = i64::try_from(at_s).ok().and_then(|at_s| chrono::DateTime::from_timestamp(at_s, 0));
    time.map_or_else(|| "unknown".into(), |time| time.format("%Y-%m-%d").to_string())
}
