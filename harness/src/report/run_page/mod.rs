//! Renders `report.html`, a self-contained page that shows what went wrong, when, and under which
//! fault. It is written for every verdict.
//!
//! This module arranges the text from [`super::summary`] and the chart from [`super::axis`].

mod tables;
#[cfg(test)]
mod tests;
mod why;

use std::path::Path;

use maud::{Markup, html};
use squall_checker::judge::timeline::Timeline;
use squall_checker::verdict::Verdict;

use super::axis::{Axis, Sources};
use super::hints::pasted;
use super::markup::{data, script};
use super::page::{Kind, crumb, frame, sentence};
use super::summary::Summary;
use super::words::{count, plural, seconds};
use super::{Material, Report, account, known, losses, numbers_text, spacetime, text};
use crate::results::Page;
use crate::systems::program::Program;

/// JavaScript for the interactive time-axis chart.
const SCRIPT: &str = include_str!("../assets/axis.js");

/// Base64 SHA-256 of [`SCRIPT`]. A test checks it and prints the correct value on a mismatch.
const SCRIPT_HASH: &str = "6I/ko2XJIQ5ZZ9L9qWZ6KCruC0hNNKjEeIWNmdEXyZs=";

/// Most files that the page names as damaged by a power failure.
const LOST_FILES_MAX: usize = 5;

/// Renders `report.html` and its JSON counterpart, `report.json`.
pub(crate) fn page(report: &Report, of: &Material<'_>) -> Page {
    let timeline = Timeline::of(of.history);
    let summary = Summary::of(report, of, &timeline);
    let named = pasted(Path::new(of.named));
    let mut axis = Axis::of(&Sources {
        history: of.history,
        timeline: &timeline,
        traces: of.traces,
        folder: of.folder,
        broken: &summary.broken,
        named: &named,
    });
    let packed = axis.as_mut().map(Axis::data);
    let messages = spacetime::exhibit(&report.judgement.findings);
    let title = format!("{}: {}", summary.verdict, of.named);
    let sections = [
        (why::title(summary.verdict), "why", why::section(report, of, &summary)),
        (when_title(&summary), "when", axis.as_ref().map(when).unwrap_or_default()),
        (
            "Messages around the violation",
            "messages",
            messages.map(|messages| messages.body()).unwrap_or_default(),
        ),
        ("Rules", "rules", tables::rules(&summary)),
        ("Faults", "faults", tables::faults(&summary)),
        ("Latency by phase", "latency", tables::latency(&summary)),
        ("Configuration and files", "everything", tables::everything(report, of, &summary)),
    ];
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| !body.0.is_empty()).collect();
    let body = html! {
        main {
            (head(report, of, &summary))
            nav {
                @for (_, id, _) in &sections { a href=(format!("#{id}")) { (nav_label(id)) } }
                (pill(summary.verdict))
            }
            @for (title, id, body) in &sections { section id=(id) { h2 { (title) } (body) } }
        }
        @if let Some((operations, axis)) = &packed {
            (data("axis", "application/json", axis))
            (data("operations", "text/plain", operations))
            (script(SCRIPT))
        }
    };
    let kind = if packed.is_some() { Kind::Scripted(SCRIPT_HASH) } else { Kind::Still };
    Page { html: frame(&title, kind, &body), json: summary.json() }
}

fn when_title(summary: &Summary<'_>) -> &'static str {
    if summary.broken.is_empty() { "Timeline" } else { "Timeline of the violation" }
}

/// Returns the link text for a section. Section ids appear in released URLs and cannot change.
fn nav_label(id: &str) -> String {
    match id {
        "why" => "Evidence".to_owned(),
        "when" => "Timeline".to_owned(),
        "everything" => "Files".to_owned(),
        _ => id[..1].to_uppercase() + &id[1..],
    }
}

/// Returns the symbol and CSS class of a verdict. Colour alone must never convey a verdict.
pub(crate) fn sign(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Valid => ("✓", "good"),
        Verdict::Invalid => ("✕", "bad"),
        Verdict::Unknown => ("?", "unknown"),
        Verdict::Vacuous => ("∅", "unknown"),
        Verdict::HarnessError => ("!", "unknown"),
    }
}

/// Renders a verdict as a small badge.
pub(crate) fn pill(verdict: Verdict) -> Markup {
    let (sign, token) = sign(verdict);
    html! { span class=(format!("pill {token}")) { (sign) " " (verdict.word()) } }
}

/// Renders the page header: the verdict, a one-sentence summary, its context and six key facts.
fn head(report: &Report, of: &Material<'_>, summary: &Summary<'_>) -> Markup {
    let (sign, token) = sign(summary.verdict);
    let word = summary.verdict.word().to_uppercase();
    let until = if summary.interrupted { ", interrupted" } else { "" };
    html! {
        @if let Some(header) = &of.history.header { (crumb(header, &[])) }
        h1 { span class=(token) { (sign) " " (word) (until) } b { (summary.sentence) } }
        ul.lead {
            @if let Some(rule) = &summary.rule { li { "Rule: " (rule.replace('`', "")) } }
            @if let Some(meanwhile) = &summary.meanwhile { li { (meanwhile) } }
            @if let Some(account) = summary.account {
                li { "Observed: " (account::sentence(account)) "." }
                @for gap in account.gaps.iter().filter(|gap| !gap.withholds_valid) {
                    li { (sentence(&gap.message.replace('`', ""))) }
                }
            }
            @for (kind, it) in summary.outages.kinds() {
                li {
                    "Longest outage for " (kind) ": " (it.describe_longest()) ". Available "
                    (it.describe_share()) " of the time."
                }
            }
            @for lost in losses::of_disks(&report.objects.evidence.losses, LOST_FILES_MAX) {
                li { (sentence(&lost.replace('`', ""))) }
            }
            @for found in known::bugs(report) {
                li {
                    "This known bug could be the cause: " (found.about) " (fixed in " (found.fixed_in)
                    "): " (reference(&found.reference))
                }
            }
            @if let Some(program) = of.history.header.as_ref().and_then(Program::in_header) {
                li { "Program under test: " (program.describe()) }
            }
            @if let Some(setting) = &summary.setting {
                li {
                    "The configuration allows this anomaly: " (setting.allows)
                    ". To prevent it, use " code { (setting.forbids) } "."
                }
            }
        }
        dl.facts {
            @for (name, value, detail) in facts(report, of, summary) {
                div { dt { (name) } dd { b { (value) } " " (detail) } }
            }
        }
    }
}

/// Renders a bug reference, as a link if it is a URL or a GitHub issue like `etcd-io/etcd#14370`.
fn reference(named: &str) -> Markup {
    let issue = named.split_once('#').filter(|(project, number)| {
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        is_number && project.split('/').count() == 2 && !project.contains(' ')
    });
    match issue {
        _ if named.starts_with("https://") => html! { a href=(named) { (named) } },
        Some((project, number)) => html! {
            a href=(format!("https://github.com/{project}/issues/{number}")) { (named) }
        },
        None => html! { (named) },
    }
}

fn facts(
    report: &Report,
    of: &Material<'_>,
    summary: &Summary<'_>,
) -> Vec<(&'static str, String, String)> {
    let numbers = &report.numbers;
    let (system, settings) = match &of.history.header {
        Some(header) => header.system.split_once([',', ' ']).unwrap_or((&header.system, "")),
        None => ("unknown", "recorded by another tool"),
    };
    let clients = of.history.header.as_ref().map_or_else(String::new, |header| {
        format!("{}, {}", header.workload, plural(u64::from(header.clients), "client"))
    });
    let model = report.objects.model.to_owned();
    let outcomes = format!(
        "{} ok, {} failed, {} unknown",
        count(summary.outcomes.ok),
        count(summary.outcomes.failed),
        count(summary.outcomes.unknown)
    );
    let faults = text::faults(&numbers.faults, &report.objects.evidence.refusals);
    let (n_faults, faults) = faults.split_once(": ").unwrap_or((&faults, ""));
    let broken = summary.rules.iter().filter(|rule| rule.verdict == Verdict::Invalid).count();
    let hold = summary.rules.iter().filter(|rule| rule.verdict == Verdict::Valid).count();
    let rules = match broken {
        0 if hold == summary.rules.len() => "all passed".to_owned(),
        broken => format!("{broken} violated"),
    };
    vec![
        ("System", system.to_owned(), settings.trim().to_owned()),
        ("Workload", model, clients),
        ("Operations", count(summary.outcomes.all()), outcomes),
        ("Faults", n_faults.to_owned(), faults.to_owned()),
        (
            "Length",
            format!("{} s", seconds(numbers.load_ms * 1_000_000)),
            "of client load".to_owned(),
        ),
        ("Rules", rules, format!("{hold} of {} passed", summary.rules.len())),
    ]
}

/// Renders the timeline section: a static chart that the script replaces with an interactive one.
fn when(axis: &Axis) -> Markup {
    let keys = [
        ("v", "✕ Violation", axis.has_flags()),
        ("0", "Whole run", true),
        ("n", "Next fault", axis.has_faults()),
        ("+", "Zoom in", true),
        ("-", "Zoom out", true),
    ];
    let (drawn, all) = (axis.n_drawn() as u64, axis.n_counted());
    html! {
        div.panel {
            p.tools {
                @for (key, name, _) in keys.into_iter().filter(|(.., is_there)| *is_there) {
                    button.wrong[key == "v"] type="button" data-key=(key) { (name) kbd { (key) } }
                }
                output id="range" {}
            }
            div.stage {
                (axis.still())
                canvas id="lanes" tabindex="0" role="img"
                    aria-label="timeline: use the arrow keys to pan, and plus and minus to zoom" {}
                i id="cursor" hidden {}
                p.tip id="tip" hidden {}
            }
            p.said id="said" aria-live="polite" {}
        }
        ul.legend {
            li { "blue: ok" }
            li { "grey: failed, had no effect" }
            li { "amber: outcome unknown, may have taken effect" }
            li { "red: part of a violation" }
            li { "Drag the chart to pan, or drag in the overview strip to select a time range. \
                 Click an operation for details." }
        }
        @if drawn < all {
            p.note {
                (count(drawn)) " of " (count(all)) " operations are drawn individually: "
                "the unusual ones (such as slow operations), "
                "and a uniform sample of the rest. The tables include all operations."
            }
        }
    }
}

/// Renders a link that zooms the timeline to an interval, with half a second of margin.
fn at(from_ns: u64, to_ns: u64, text: &str) -> Markup {
    let seconds = |time_ns: u64| format!("{:.3}", time_ns as f64 / 1e9);
    let link = format!(
        "#t={}-{}",
        seconds(from_ns.saturating_sub(500_000_000)),
        seconds(to_ns + 500_000_000)
    );
    html! { a href=(link) { (text) } }
}

/// Describes a fault's target with the same text as the terminal report.
fn on(fault: &super::numbers::FaultRow) -> String {
    numbers_text::what(fault, &super::Limits::COMPACT)
}
