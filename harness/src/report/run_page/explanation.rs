//! Renders the report section that justifies the verdict: a counterexample or the supporting
//! evidence.

use maud::{Html, html};
use squall_checker::check::Rule;
use squall_checker::verdict::Verdict;

use crate::report::content::{ObjectViolation, ReportContent};
use crate::report::isolation;
use crate::report::page::to_sentence;
use crate::report::witness::files::decisive_transactions;
use crate::report::witness::witness_figure;
use crate::report::{HtmlReportInputs, Report};

pub(super) fn section_title(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "Why the run is valid",
        Verdict::Invalid => "Counterexample",
        Verdict::Unknown => "Why the verdict is unknown",
        Verdict::Vacuous => "Why the run is vacuous",
        Verdict::HarnessError => "Why the run failed",
    }
}

pub(super) fn render_section(
    report: &Report,
    inputs: &HtmlReportInputs<'_>,
    summary: &ReportContent<'_>,
) -> Html {
    html! {
        // Unless the verdict is invalid, show its reasons even if some object has a violation.
        @match summary.violations.split_first() {
            Some((first, others)) if summary.verdict == Verdict::Invalid => {
                (render_witness(inputs, first))
                (suggested_commands(summary))
                (self::other_violations(inputs, others, summary.more_violations))
            }
            _ if decisive_transactions(&report.judgement).is_some() => {
                (isolation_section(report)) (verdict_reasons(report)) (suggested_commands(summary))
            }
            _ => {
                (verdict_reasons(report)) (isolation_section(report)) (suggested_commands(summary))
            }
        }
    }
}

/// Renders the isolation levels and the violation that decided the verdict, if any.
fn isolation_section(report: &Report) -> Html {
    let Some(levels) = &report.judgement.levels else { return html! {} };
    html! {
        @if let Some(figure) = isolation::build_violation_section(levels) { (figure.render_body()) }
        (isolation::levels_table(levels))
    }
}

fn render_witness(inputs: &HtmlReportInputs<'_>, violation: &ObjectViolation) -> Html {
    let Some(witness) = &violation.witness else { return html! {} };
    html! {
        @if let Some(exhibit) = witness_figure(inputs.history, witness) { (exhibit.render_body()) }
        ol.why {
            @for fact in std::iter::once(&witness.sentence).chain(&witness.because) {
                li { (to_sentence(fact)) }
            }
        }
    }
}

/// Number of further violations shown with diagrams; the rest are collapsed and shown as text.
const LISTED_MAX: usize = 5;

/// Renders the violations on further objects, each with its witness if it has one.
fn other_violations(
    inputs: &HtmlReportInputs<'_>,
    others: &[ObjectViolation],
    n_omitted: usize,
) -> Html {
    let (proved, unproved): (Vec<_>, Vec<_>) =
        others.iter().partition(|violation| violation.witness.is_some());
    html! {
        @if !proved.is_empty() {
            h3 { "Other objects that violate the rule: " (others.len() + n_omitted) }
        }
        @let (listed, rest) = proved.split_at(proved.len().min(LISTED_MAX));
        @for violation in listed {
            (collapsible_violation(violation, render_witness(inputs, violation)))
        }
        @if !rest.is_empty() {
            details {
                summary { "Show " (rest.len()) " more" }
                @for violation in rest {
                    @let text = violation.witness.as_ref().map(|witness| witness.text());
                    (collapsible_violation(violation, html! { pre { (text.unwrap_or_default()) } }))
                }
            }
        }
        @if !unproved.is_empty() {
            p.note {
                "Also not valid: "
                @for (index, violation) in unproved.iter().enumerate() {
                    @if index > 0 { ", " }
                    (violation.object)
                }
                @if n_omitted > 0 { " and " (n_omitted) " more" }
                "."
            }
        }
    }
}

fn collapsible_violation(violation: &ObjectViolation, proof: Html) -> Html {
    html! {
        details {
            summary {
                b { (violation.object) } " "
                (violation.sentence.as_deref().unwrap_or_default())
            }
            (proof)
        }
    }
}

/// Renders the message and evidence of the finding that decided the verdict.
fn verdict_reasons(report: &Report) -> Html {
    let Some(finding) = report.judgement.most_severe_finding() else { return html! {} };
    // The diagram of an isolation violation lists its own transactions and numbered reasons.
    let drawn = report.judgement.levels.as_ref().and_then(|levels| levels.primary_violation());
    let drawn = drawn.map(|it| [it.lines(), it.because.clone()].concat()).unwrap_or_default();
    let evidence = finding
        .evidence
        .iter()
        .filter(|line| !drawn.contains(line) && !report.evidence.quotes(line));
    html! {
        ul.why {
            li { (to_sentence(&finding.message)) }
            @if finding.rule == Rule::Ending && finding.evidence.len() > 1 {
                li { pre { (finding.evidence.join("\n")) } }
            } @else {
                @for line in evidence.take(20) { li { (line) } }
            }
            @if finding.verdict == Verdict::Valid && !report.has_only_drivers() {
                li { "The checker produced a proof for each result, and verified that proof \
                     against the history." }
            }
        }
    }
}

fn suggested_commands(summary: &ReportContent<'_>) -> Html {
    html! {
        dl.commands {
            @for next in &summary.next {
                div { dt { (next.what) } dd { code { (next.command) } } }
            }
        }
    }
}
