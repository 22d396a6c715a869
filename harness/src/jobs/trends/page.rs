//! Renders `nights.html`, which shows the trend of each failure, new ones first, and links to each
//! campaign.

use std::path::Path;

use maud::{Html, html};
use squall_checker::verdict::Verdict;

use super::digest::CampaignDigest;
use super::history::{CampaignHitRate, FailureStatus, FailureTrend, FailureTrends, TrendGroup};
use super::text::{describe_doubt, describe_trend, format_date, headline};
use crate::report::links::{relative_url, run_links};
use crate::report::markup::keep_backticks;
use crate::report::page::{PageKind, html_table, render_document, to_sentence};
use crate::report::run_page::verdict_badge;
use crate::report::svg::{SvgDrawing, circle, coord, line, path, text, vertical_title};
use crate::support::console::formatting::{escape_text, format_count, plural, truncate_chars};
use crate::support::statistics::wilson_interval;

/// Maximum number of failures shown in detail, which keeps the page small.
const FAILURES_MAX: usize = 40;
/// Maximum number of campaigns listed.
const CAMPAIGNS_MAX: usize = 200;

/// Maximum length of a failure description, in characters.
const SENTENCE_MAX: usize = 300;

/// Maximum number of points in a chart. Beyond that, several campaigns share a point.
const POINTS_MAX: usize = 60;

/// Renders the trend page, with links relative to the archive directory `root`.
pub(crate) fn render_html(
    root: &Path,
    campaigns: &[CampaignDigest],
    history: &FailureTrends,
) -> String {
    let mut groups = history.by_group();
    let mut room = FAILURES_MAX;
    for failures in groups.values_mut() {
        failures.truncate(room);
        room -= failures.len();
    }
    groups.retain(|_, failures| !failures.is_empty());
    let n_left_out = history.failures.len().saturating_sub(FAILURES_MAX);
    let main = html! {
        main {
            p.crumb { b { "squall" } span { "campaigns in " (root.display()) } }
            (render_heading(campaigns, history))
            nav {
                @for &group in groups.keys() {
                    a href=(format!("#{}", anchor(group))) { (title(group)) }
                }
                a href="#nights" { "Campaigns" }
            }
            @for (&group, failures) in &groups {
                section id=(anchor(group)) {
                    h2 { (title(group)) }
                    @for it in failures { (render_failure(root, campaigns, it)) }
                }
            }
            @if n_left_out > 0 {
                p.note { "nights.json lists " (plural(n_left_out as u64, "more failure")) "." }
            }
            section id="nights" { h2 { "Campaigns" } (campaign_table(root, campaigns, history)) }
        }
    };
    let names = campaigns
        .iter()
        .flat_map(|it| &it.tested)
        .flat_map(|(name, it)| it.releases.iter().chain([name]));
    let main = keep_backticks(main, names.collect::<std::collections::BTreeSet<_>>());
    render_document("squall: fuzzing campaigns", PageKind::Static, &main)
}

fn render_heading(campaigns: &[CampaignDigest], history: &FailureTrends) -> Html {
    let (token, word) = match history.by_group().first_key_value() {
        Some((TrendGroup::Gone, _)) | None if describe_doubt(campaigns).is_some() => {
            ("unknown", "? UNKNOWN".to_owned())
        }
        Some((TrendGroup::Gone, _)) | None => ("good", "✓ NO OPEN FAILURES".to_owned()),
        Some((&group, failures)) => {
            let count = format!("{} {}", failures.len(), group.label().to_uppercase());
            if is_news(group) {
                ("bad", format!("✕ {count}"))
            } else {
                ("unknown", format!("● {count}"))
            }
        }
    };
    html! {
        h1 { span class=(token) { (word) } b { (headline(campaigns, history)) "." } }
        @if let Some(latest) = campaigns.last() {
            p.lead { "Latest campaign: " (latest.account.describe_coverage()) "." }
        }
    }
}

fn is_news(group: TrendGroup) -> bool {
    matches!(group, TrendGroup::Open(FailureStatus::New | FailureStatus::BackAgain))
}

fn anchor(group: TrendGroup) -> String {
    group.label().replace(' ', "-")
}

fn title(group: TrendGroup) -> String {
    let word = group.label();
    word[..1].to_uppercase() + &word[1..]
}

fn render_failure(root: &Path, campaigns: &[CampaignDigest], failure: &FailureTrend) -> Html {
    let example = &failure.example;
    let plan = example.plan.as_ref();
    let plan = plan.and_then(|(plan, size)| Some((relative_url(root, &root.join(plan))?, size)));
    html! {
        h3 { (truncate_chars(&escape_text(&failure.sentence), SENTENCE_MAX)) }
        p.note { code { (truncate_chars(&escape_text(&failure.id.without_settings().to_string()), SENTENCE_MAX)) } }
        ul.lead { @for fact in describe_trend(failure) { li { (to_sentence(&fact)) } } }
        figure.panel.rate { (rate_chart(failure, campaigns).to_inline_svg()) }
        p.links {
            @if let Some(run) = &example.run { (run_links(root, &root.join(run))) }
            @if let Some((address, size)) = plan {
                a href=(address) { "minimized plan" } " (" (size) ")"
            }
        }
        dl.commands { div { dt { "Reproduce" } dd { code { (escape_text(&example.command)) } } } }
    }
}

/// Draws a failure's rate in each campaign that had runs, with 95 % confidence intervals.
fn rate_chart(failure: &FailureTrend, campaigns: &[CampaignDigest]) -> SvgDrawing {
    const LEFT: f64 = 64.0;
    const SIZE: (f64, f64) = (320.0, 80.0);
    const TOP: f64 = 10.0;
    let per_point = campaigns.len().div_ceil(POINTS_MAX).max(1);
    let mut points: Vec<CampaignHitRate> = Vec::new();
    for rate in &failure.over_time {
        let night = rate.night / per_point;
        match points.last_mut().filter(|last| last.night == night) {
            Some(last) => (last.hits, last.runs) = (last.hits + rate.hits, last.runs + rate.runs),
            None => points.push(CampaignHitRate { night, ..*rate }),
        }
    }
    let n_points = campaigns.len().div_ceil(per_point);
    let x = |night: usize| LEFT + SIZE.0 * (night as f64 + 0.5) / n_points as f64;
    // Use a square-root scale, since rare failures would sit on the axis of a linear one.
    let y = |share: f64| TOP + SIZE.1 * (1.0 - share.sqrt());
    let interval = |rate: &CampaignHitRate| {
        let (from, to) = wilson_interval(rate.hits, rate.runs);
        format!("M{} {}V{}", coord(x(rate.night)), coord(y(from)), coord(y(to)))
    };
    let known = || points.iter().filter(|rate| rate.runs > 0);
    let marks = html! {
        @for percent in [0, 5, 25, 100] {
            @let at = y(f64::from(percent) / 100.0);
            (line(LEFT, at, LEFT + SIZE.0, at, "row"))
            (text(LEFT - 8.0, at + 4.0, "end", "small", &format!("{percent} %")))
        }
        (vertical_title(12.0, TOP + SIZE.1 / 2.0, "failed runs"))
        (text(LEFT + SIZE.0 / 2.0, TOP + SIZE.1 + 18.0, "middle", "small", "campaigns"))
        (path(&known().map(interval).collect::<String>(), "interval"))
        @for rate in known().filter(|rate| rate.hits > 0) {
            (circle(x(rate.night), y(f64::from(rate.hits) / f64::from(rate.runs)), 2.5, "hit"))
        }
        @if let (Some(first), Some(last)) = (campaigns.first(), campaigns.last()) {
            (text(LEFT, TOP + SIZE.1 + 18.0, "start", "small", &format_date(first.at_s)))
            (text(LEFT + SIZE.0, TOP + SIZE.1 + 18.0, "end", "small", &format_date(last.at_s)))
        }
    };
    let name =
        "Share of runs with this failure in each campaign, with 95 % confidence intervals".into();
    SvgDrawing { width: LEFT + SIZE.0 + 10.0, height: TOP + SIZE.1 + 26.0, name, elements: marks }
}

/// Renders the table of campaigns, newest first, with the number of new failures in each.
fn campaign_table(root: &Path, campaigns: &[CampaignDigest], history: &FailureTrends) -> Html {
    let row = |(number, campaign): (usize, &CampaignDigest)| {
        let dir = root.join(&campaign.folder);
        let page = relative_url(root, &dir.join("fuzz.html"));
        let day = format_date(campaign.at_s);
        let unaccepted = || history.failures.iter().filter(|it| it.accepted.is_none());
        let n_new = unaccepted().filter(|it| it.first.night == number).count();
        let has_return = unaccepted().any(|it| it.came_back.contains(&number));
        let mut own =
            history.failures.iter().filter(|it| it.hit_nights.contains(&number)).peekable();
        let is_accepted = own.peek().is_some() && own.all(|it| it.accepted.is_some());
        let cells = [
            html! { @if let Some(page) = page { a href=(page) { (day) } } @else { (day) } },
            verdict_badge(campaign.verdict),
            html! { (escape_text(&campaign.headline)) @if is_accepted { "; all accepted" } },
            html! { @if n_new > 0 { b { (format_count(n_new as u64)) " new" } } },
            html! { (campaign.seed) },
        ];
        (cells, campaign.verdict == Verdict::Invalid && (n_new > 0 || has_return))
    };
    let newest = campaigns.iter().enumerate().rev().take(CAMPAIGNS_MAX);
    html! {
        (html_table(["date", "verdict", "summary", "new", "seed"], newest.map(row)))
        @if campaigns.len() > CAMPAIGNS_MAX {
            p.note {
                (format_count((campaigns.len() - CAMPAIGNS_MAX) as u64))
                " older campaigns are listed in nights.json."
            }
        }
    }
}
