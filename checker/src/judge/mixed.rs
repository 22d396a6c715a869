//! Checks histories in which several workloads ran concurrently. Each workload is checked against
//! its own model, and the worst verdict counts.

use std::borrow::Cow;

use super::linearizable::{Chosen, Examination, Judging, chosen};
use super::timeline::Timeline;
use super::{Judged, Promised, what_clients_saw};
use crate::escape::visible;
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::parts::{PARTS, Part, SEATS, cover, left_out, parts};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

const RULE: &str = "workloads";

/// Maximum length of a reason in a note, in characters.
const REASON_CHARS_MAX: usize = 200;

/// Checks each workload separately, or returns `None` if there is only one. A requested model
/// applies to the workload that already has it, or else to the first.
pub(super) fn judged(
    history: &History,
    judging: &Judging<'_>,
    promised: Promised,
    timeline: &Timeline,
) -> Option<Judged> {
    let header = history.header.as_ref().filter(|header| header.extra.contains_key(PARTS))?;
    let Some(parts) = parts(header).filter(|parts| cover(parts, history)) else {
        let message = format!(
            "the header fields `{PARTS}` and `{SEATS}` do not assign exactly one workload to each \
             client, so the model is unknown"
        );
        return Some(Judged {
            examination: Examination::of_transactions(judging),
            findings: vec![RuleFinding::new(RULE, Verdict::Unknown, message)],
            witness: None,
            levels: None,
        });
    };
    let is_had = |part: &Part| ModelChoice::named(&part.workload) == judging.model;
    let asked = parts.iter().position(is_had).unwrap_or(0);
    let mut all: Vec<(Part, Judged)> = Vec::new();
    for (place, part) in parts.into_iter().enumerate() {
        let own = part.of(history);
        if !own.operations.is_empty() {
            let judging = Judging { model: judging.model.filter(|_| place == asked), ..*judging };
            all.push((part, what_clients_saw(&own, &judging, promised, timeline)));
        }
    }
    let findings = merged(&mut all);
    // Pick the first workload with the worst verdict; its witness is the one shown.
    let place = (0..all.len()).max_by_key(|place| (all[*place].1.verdict(), usize::MAX - place))?;
    let (_, main) = all.swap_remove(place);
    Some(Judged { findings, ..main })
}

/// Returns whether several workloads ran concurrently.
pub(super) fn has_workloads(history: &History) -> bool {
    history.header.as_ref().is_some_and(|header| header.extra.contains_key(PARTS))
}

/// Prefixes each finding with its workload's name, and merges those of valid workloads into one.
fn merged(all: &mut [(Part, Judged)]) -> Vec<RuleFinding> {
    let mut findings = Vec::new();
    let mut holds = Vec::new();
    for (Part { workload, unpromised, .. }, judged) in all {
        let is_broken = judged.findings.iter().any(|finding| finding.verdict == Verdict::Invalid);
        if *unpromised && is_broken {
            // The store makes no guarantee for this workload, so there is no violation to show.
            (judged.witness, judged.levels) = (None, None);
        }
        let is_valid = judged.findings.iter().all(|finding| finding.verdict == Verdict::Valid);
        for finding in &mut judged.findings {
            let message = format!("{workload}: {}", finding.message);
            if is_valid {
                holds.push((workload.clone(), message));
                continue;
            }
            if *unpromised {
                let verdict = Verdict::Valid;
                finding.message =
                    format!("{message}; the store makes no guarantee for this workload");
                findings.push(RuleFinding { verdict, class: None, ..finding.clone() });
                finding.verdict = verdict;
                continue;
            }
            findings.push(RuleFinding { message, ..finding.clone() });
        }
    }
    if !holds.is_empty() {
        let mut names: Vec<&str> = holds.iter().map(|(name, _)| name.as_str()).collect();
        names.dedup();
        let message = match &names[..] {
            [only] => format!("the workload {only} satisfies its consistency model"),
            names => format!(
                "{} workloads satisfy their consistency models: {}",
                names.len(),
                names.join(", ")
            ),
        };
        let evidence = holds.into_iter().map(|(_, message)| message);
        findings.push(RuleFinding::new(RULE, Verdict::Valid, message).with_evidence(evidence));
    }
    findings
}

/// Returns a note for each workload that was skipped.
pub(super) fn notes(history: &History) -> impl Iterator<Item = String> {
    left_out(history).into_iter().map(|left| {
        let reason = visible(&left.reason, REASON_CHARS_MAX);
        format!(
            "the workload {} was skipped because its smoke test failed: {reason}",
            left.workload
        )
    })
}

/// Returns the history that `report` covers: with several workloads, the one that decided the
/// verdict.
pub fn examined<'a>(history: &'a History, examination: &Examination) -> Cow<'a, History> {
    let parts = history.header.as_ref().and_then(parts).unwrap_or_default();
    let mut all = parts.iter().map(|part| part.of(history));
    let is_it =
        |own: &History| !own.operations.is_empty() && chosen(own, None).0 == examination.model;
    let first = || parts.first().filter(|_| examination.chosen == Chosen::Asked);
    let own = all.find(is_it).or_else(|| Some(first()?.of(history)));
    own.map_or(Cow::Borrowed(history), Cow::Owned)
}
