//! Renders `report.html`, a self-contained page that shows what went wrong, when, and under which
//! fault. It is written for every verdict.
//!
//! This module arranges the text from [`super::content`] and the chart from [`super::axis`].

mod explanation;
mod tables;
#[cfg(test)]
mod tests;

use std::path::Path;

use maud::{Html, html};
use squall_checker::history::mark::SystemIdentity;
use squall_checker::verdict::Verdict;

use super::axis::{AxisSources, TimeAxis};
use super::content::ReportContent;
use super::follow_up::FollowUpCommands;
use super::markup::{data_element, script_element};
use super::page::{PageKind, breadcrumb, html_table, render_document, text_cells, to_sentence};
use super::{HtmlReportInputs, Report, account, known_bugs, losses, spacetime, stats_text, text};
use crate::report::html::markup::has_content;
use crate::report::roles::report_timeline;
use crate::results::RenderedReport;
use crate::support::console::formatting::{format_count, ns_as_seconds, plural};

/// JavaScript for the interactive time-axis chart.
const SCRIPT: &str =
    concat!(include_str!("../assets/axis.js"), include_str!("../assets/axis_controls.js"));

/// Most files that the page names as damaged by a power failure.
const LOST_FILES_MAX: usize = 5;

/// Most windows that the page lists.
const WINDOWS_MAX: usize = 50;

/// Renders `report.html` and its JSON counterpart, `report.json`.
pub(crate) fn render_run_page(report: &Report, inputs: &HtmlReportInputs<'_>) -> RenderedReport {
    let timeline = report_timeline(inputs.history);
    let summary = ReportContent::new(report, inputs, &timeline);
    let show = FollowUpCommands::new(report, Path::new(inputs.named), inputs.folder).show();
    let mut axis = TimeAxis::from_sources(&AxisSources {
        history: inputs.history,
        timeline: &timeline,
        traces: inputs.traces,
        run_dir: inputs.folder,
        violations: &summary.broken,
        show_command: &show.to_string(),
    });
    let packed = axis.as_mut().map(TimeAxis::encode_operations_and_layout);
    let messages = spacetime::violation_figure(&report.judgement.findings);
    let title = format!("{}: {}", summary.verdict, inputs.named);
    let steps = &report.evidence.steps;
    let mut sections = [
        (
            explanation::section_title(summary.verdict),
            "why",
            explanation::render_section(report, inputs, &summary),
        ),
        ("Scenario", "scenario", html! { @if !steps.is_empty() { pre { (steps.join("\n")) } } }),
        ("Damage", "damage", damage_section(&summary)),
        (
            "What the nodes said",
            "quotes",
            html! { @for it in &report.evidence.quotations { (it.to_markup()) } },
        ),
        (timeline_title(&summary), "when", axis.as_ref().map(timeline_section).unwrap_or_default()),
        (
            "Messages around the violation",
            "messages",
            messages.map(|messages| messages.render_body()).unwrap_or_default(),
        ),
        ("Details", "details", details_section(report, inputs, &summary)),
        ("Rules", "rules", tables::render_rule_verdicts_table(report, &summary)),
        ("Assertions", "assertions", tables::assertions_table(&summary)),
        ("Faults", "faults", tables::faults_table(&summary)),
        ("Rounds", "rounds", tables::rounds_table(inputs, &summary)),
        ("Leader changes", "leaders", tables::failovers_table(&summary)),
        ("Latency by phase", "latency", tables::latency_table(&summary)),
        ("Configuration and files", "everything", tables::files_section(report, inputs)),
    ];
    // If no client saw the violation, the messages are its diagram.
    if report.judgement.most_severe_finding().is_some_and(|it| it.neighbourhood.is_some()) {
        sections.sort_by_key(|(_, id, _)| *id != "messages");
    }
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| has_content(body)).collect();
    let body = html! {
        main {
            (page_header(report, inputs))
            nav {
                @for (_, id, _) in &sections { a href=(format!("#{id}")) { (nav_label(id)) } }
                (verdict_badge(summary.verdict))
            }
            @for (title, id, body) in &sections { section id=(id) { h2 { (title) } (body) } }
        }
        @if let Some((operations, axis)) = &packed {
            (data_element("axis", "application/json", axis))
            (data_element("operations", "text/plain", operations))
            (script_element(SCRIPT))
        }
    };
    let body = super::markup::keep_backticks(body, report.header.iter().map(|it| &it.system));
    let kind = if packed.is_some() { PageKind::Scripted(SCRIPT) } else { PageKind::Static };
    RenderedReport { html: render_document(&title, kind, &body), json: summary.to_json() }
}

fn timeline_title(summary: &ReportContent<'_>) -> &'static str {
    if summary.broken.is_empty() { "Timeline" } else { "Timeline of the violation" }
}

/// Returns the navigation label for the section with this HTML `id`. Some ids differ from their
/// labels, because changing an id would break existing links.
fn nav_label(id: &str) -> String {
    match id {
        "why" => "Evidence".to_owned(),
        "when" => "Timeline".to_owned(),
        "everything" => "Files".to_owned(),
        _ => id[..1].to_uppercase() + &id[1..],
    }
}

/// Returns the symbol and CSS class of a verdict. Colour alone must never convey a verdict.
pub(crate) fn verdict_style(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Valid => ("✓", "good"),
        Verdict::Invalid => ("✕", "bad"),
        Verdict::Unknown => ("?", "unknown"),
        Verdict::Vacuous => ("∅", "unknown"),
        Verdict::HarnessError => ("!", "unknown"),
    }
}

/// Renders a verdict as a small badge.
pub(crate) fn verdict_badge(verdict: Verdict) -> Html {
    let (symbol, class) = verdict_style(verdict);
    html! { span class=(format!("pill {class}")) { (symbol) " " (verdict.label()) } }
}

fn page_header(report: &Report, inputs: &HtmlReportInputs<'_>) -> Html {
    let summary = report.summary(Path::new(inputs.named), inputs.folder);
    let until = if report.judgement.interrupted { ", interrupted" } else { "" };
    html! {
        @if let Some(header) = &inputs.history.header { (breadcrumb(header, &[])) }
        (summary.to_html(&format!("{}{until}", summary.word)))
    }
}

/// Renders a row for each period in which writes were lost or reads were stale.
fn damage_section(summary: &ReportContent<'_>) -> Html {
    let damage = &summary.cause.damage;
    let rows = damage.window_rows();
    let shown = rows.iter().take(WINDOWS_MAX).map(|row| (text_cells(row.clone()), false));
    html! {
        @for total in damage.lead().into_iter().chain(damage.others()) {
            p { (to_sentence(&total.describe())) }
        }
        @if !rows.is_empty() {
            (html_table(["damage", "count", "when", "nodes", "stale by up to", "cause"], shown))
        }
        @if rows.len() > WINDOWS_MAX { p.note { "report.json has all " (rows.len()) " windows." } }
    }
}

/// Renders six key figures, and the observations that the summary leaves out.
fn details_section(
    report: &Report,
    inputs: &HtmlReportInputs<'_>,
    summary: &ReportContent<'_>,
) -> Html {
    let has_rounds = super::cause::recorded_rounds(inputs.history).next().is_some();
    html! {
        ul.lead {
            li { (summary.sentence) }
            @if let Some(rule) = &summary.rule { li { "Rule: " (rule) } }
            @for line in summary.cause.lines_beyond_damage() { li { (to_sentence(line)) } }
            @if let Some(line) = summary.cause.describe_weaker_guarantees() {
                li { (to_sentence(&line.replace('`', ""))) }
            }
            @if let Some(meanwhile) = &summary.meanwhile { li { (meanwhile) } }
            @if let Some(account) = summary.account {
                li { "Observed: " (account::summarize_run_evidence(account)) "." }
                @for gap in account.gaps.iter().filter(|gap| !gap.withholds_valid && gap.untested.is_none()) {
                    li { (to_sentence(&gap.message)) }
                }
            }
            @for (kind, it) in summary.outages.by_kind() {
                li {
                    "Longest outage for " (kind) ": " (it.describe_longest()) ". Available "
                    (it.available_percent()) " of the time"
                    @if has_rounds { ", not counting the requests of rounds" } "."
                }
            }
            @for lost in
                losses::describe_disk_losses(&report.evidence.losses, LOST_FILES_MAX) {
                li { (to_sentence(&lost)) }
            }
            @for found in known_bugs::matching_known_bugs(report) {
                li {
                    "This known bug could be the cause: " (found.about)
                    " (" (found.describe_fix())
                    "): " (bug_link(&found.reference))
                }
            }
        }
        dl.facts {
            @for (name, value, detail) in headline_figures(report, inputs, summary) {
                div { dt { (name) } dd { b { (value) } " " (detail) } }
            }
        }
    }
}

/// Renders a bug reference, as a link if it is a URL or a GitHub issue like `etcd-io/etcd#14370`.
fn bug_link(reference: &str) -> Html {
    let issue = reference.split_once('#').filter(|(project, number)| {
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        is_number && project.split('/').count() == 2 && !project.contains(' ')
    });
    match issue {
        _ if reference.starts_with("https://") => html! { a href=(reference) { (reference) } },
        Some((project, number)) => html! {
            a href=(format!("https://github.com/{project}/issues/{number}")) { (reference) }
        },
        None => html! { (reference) },
    }
}

/// Returns six key figures, each as `(label, value, detail)`.
fn headline_figures(
    report: &Report,
    inputs: &HtmlReportInputs<'_>,
    summary: &ReportContent<'_>,
) -> Vec<(&'static str, String, String)> {
    let stats = &report.numbers;
    let identity =
        inputs.history.header.as_ref().map(SystemIdentity::from_header).unwrap_or_default();
    let (system, settings) = match &inputs.history.header {
        Some(header) => {
            // A `squall.toml` has the name of its folder.
            let after_name = header.system.strip_prefix(&*identity.name);
            let settings = after_name.filter(|it| it.is_empty() || it.starts_with([',', ' ']));
            (&*identity.name, settings.unwrap_or(&header.system).trim_start_matches(','))
        }
        None => ("unknown", "recorded by another tool"),
    };
    let model =
        if report.judgement.levels.is_some() { "transactions" } else { report.objects.model };
    let header = inputs.history.header.as_ref().filter(|header| !header.workload.is_empty());
    let (workload, clients) = match header {
        Some(header) => (header.workload.clone(), plural(u64::from(header.clients), "client")),
        None => (model.to_owned(), String::new()),
    };
    let outcomes = format!(
        "{} ok, {} failed, {} unknown",
        format_count(summary.outcomes.ok),
        format_count(summary.outcomes.failed),
        format_count(summary.outcomes.unknown)
    );
    let faults = text::describe_faults(&stats.faults, &report.evidence.refusals);
    let (n_faults, faults) = faults.split_once(": ").unwrap_or((&faults, ""));
    let n_violated = summary.rules.iter().filter(|rule| rule.verdict == Verdict::Invalid).count();
    let n_passed = summary.rules.iter().filter(|rule| rule.verdict == Verdict::Valid).count();
    let rules = match n_violated {
        0 if n_passed == summary.rules.len() => "all passed".to_owned(),
        n_violated => format!("{n_violated} violated"),
    };
    let mut figures = vec![
        ("System", system.to_owned(), settings.trim().to_owned()),
        ("Workload", workload, clients),
        ("Operations", format_count(summary.outcomes.total()), outcomes),
        ("Faults", n_faults.to_owned(), faults.to_owned()),
        (
            "Length",
            format!("{} s", ns_as_seconds(stats.load_ms * 1_000_000)),
            "of client load".to_owned(),
        ),
        ("Rules", rules, format!("{n_passed} of {} passed", summary.rules.len())),
    ];
    if report.has_only_drivers() {
        let n_failed = summary.assertions.iter().filter(|it| it.failed).count();
        figures[1].2 = "no client".into();
        figures[2] =
            ("Assertions", summary.assertions.len().to_string(), format!("{n_failed} failed"));
        let ended_ns = inputs.history.marks.last().map_or(0, |mark| mark.event.time);
        figures[4] = ("Length", format!("{} s", ns_as_seconds(ended_ns)), "in all".into());
    }
    figures
}

/// Renders the timeline section: a static chart that the script replaces with an interactive one.
fn timeline_section(axis: &TimeAxis) -> Html {
    let keys = [
        ("v", "✕ Violation", axis.has_violation_markers()),
        ("0", "Whole run", true),
        ("n", "Next fault", axis.has_faults()),
        ("j", "Next operation", true),
        ("k", "Previous operation", true),
        ("+", "Zoom in", true),
        ("-", "Zoom out", true),
    ];
    let (drawn, all) = (axis.n_drawn_operations() as u64, axis.n_operations());
    html! {
        div.panel {
            p.tools {
                @for (key, name, _) in keys.into_iter().filter(|(.., is_there)| *is_there) {
                    button.wrong[key == "v"] type="button" data-key=(key) { (name) kbd { (key) } }
                }
                output id="range" {}
            }
            div.stage {
                (axis.static_picture())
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
            @if axis.has_faults() { li { "purple: a fault" } }
            li { "log marks are taller for warnings and errors" }
            li { "each client has one row, and continues as a new process after an unknown outcome" }
            li { "Drag the chart to pan, or drag in the overview strip to select a time range. \
                 Click an operation for details." }
        }
        @if drawn < all {
            p.note {
                (format_count(drawn)) " of " (format_count(all))
                " operations are drawn individually: "
                "the unusual ones (such as slow operations), "
                "and a uniform sample of the rest. The tables include all operations."
            }
        }
    }
}

/// Renders a link that zooms the timeline to an interval, with half a second of margin.
fn timeline_link(from_ns: u64, to_ns: u64, text: &str) -> Html {
    let seconds = |time_ns: u64| format!("{:.3}", time_ns as f64 / 1e9);
    let link = format!(
        "#t={}-{}",
        seconds(from_ns.saturating_sub(500_000_000)),
        seconds(to_ns + 500_000_000)
    );
    html! { a href=(link) { (text) } }
}

/// Describes a fault's target with the same text as the terminal report.
fn fault_target_text(fault: &super::stats::FaultStats) -> String {
    stats_text::format_target_and_status(fault, &super::TextReportLimits::COMPACT)
}
