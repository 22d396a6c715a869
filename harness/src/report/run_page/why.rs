//! Renders the report section that justifies the verdict: a counterexample or the supporting
//! evidence.

use maud::{Markup, html};
use squall_checker::verdict::Verdict;

use crate::report::isolation;
use crate::report::page::sentence;
use crate::report::summary::{Summary, Violation};
use crate::report::witness::exhibit;
use crate::report::witness::words::of_clients;
use crate::report::{Material, Report};

pub(super) fn title(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "Why the run is valid",
        Verdict::Invalid => "Counterexample",
        Verdict::Unknown => "Why the verdict is unknown",
        Verdict::Vacuous => "Why the run is vacuous",
        Verdict::HarnessError => "Why the run failed",
    }
}

pub(super) fn section(report: &Report, of: &Material<'_>, summary: &Summary<'_>) -> Markup {
    html! {
        // Unless the verdict is invalid, show its reasons even if some object has a violation.
        @match summary.violations.split_first() {
            Some((first, others)) if summary.verdict == Verdict::Invalid => {
                (proof(of, first))
                (commands(summary))
                (self::others(of, others, summary.more_violations))
            }
            _ => { (reasons(report)) (transactions(report)) (commands(summary)) }
        }
    }
}

/// Renders the isolation levels and the violation that decided the verdict, if any.
fn transactions(report: &Report) -> Markup {
    let Some(levels) = &report.judgement.levels else { return html! {} };
    html! {
        @if let Some(exhibit) = isolation::exhibit(levels) { (exhibit.body()) }
        (isolation::grid(levels))
    }
}

fn proof(of: &Material<'_>, violation: &Violation) -> Markup {
    let Some(witness) = &violation.witness else { return html! {} };
    html! {
        ol.why {
            @for fact in std::iter::once(&witness.sentence).chain(&witness.because) {
                li { (sentence(&of_clients(of.history, fact))) }
            }
        }
        @if let Some(exhibit) = exhibit(of.history, witness) { (exhibit.body()) }
    }
}

/// Number of further violations shown with diagrams; the rest are collapsed and shown as text.
const LISTED_MAX: usize = 5;

/// Renders the violations on further objects, each with its witness if it has one.
fn others(of: &Material<'_>, others: &[Violation], more: usize) -> Markup {
    let (proved, named): (Vec<_>, Vec<_>) =
        others.iter().partition(|violation| violation.witness.is_some());
    html! {
        @if !proved.is_empty() { h3 { "Other objects that violate the rule: " (others.len() + more) } }
        @let (listed, rest) = proved.split_at(proved.len().min(LISTED_MAX));
        @for violation in listed { (other(violation, proof(of, violation))) }
        @if !rest.is_empty() {
            details {
                summary { "Show " (rest.len()) " more" }
                @for violation in rest {
                    @let text = violation.witness.as_ref().map(|witness| witness.text());
                    @let text = text.map(|text| of_clients(of.history, &text));
                    (other(violation, html! { pre { (text.unwrap_or_default()) } }))
                }
            }
        }
        @if !named.is_empty() {
            p.note {
                "Also not valid: "
                @for (place, violation) in named.iter().enumerate() {
                    @if place > 0 { ", " }
                    (violation.object)
                }
                @if more > 0 { " and " (more) " more" }
                "."
            }
        }
    }
}

fn other(violation: &Violation, proof: Markup) -> Markup {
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
fn reasons(report: &Report) -> Markup {
    let Some(finding) = report.judgement.decisive() else { return html! {} };
    html! {
        ol.why {
            li { (sentence(&finding.message)) }
            @for line in finding.evidence.iter().take(20) { li { (line) } }
            @if finding.verdict == Verdict::Valid {
                li { "The checker produced a proof for each result, and verified that proof \
                     against the history." }
            }
        }
    }
}

fn commands(summary: &Summary<'_>) -> Markup {
    html! {
        dl.commands {
            @for next in &summary.next {
                div { dt { (next.what) } dd { code { (next.command) } } }
            }
        }
    }
}
