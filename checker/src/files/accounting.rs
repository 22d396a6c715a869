//! Withdraws a verdict that may depend on a part of the file that Squall does not understand.

use super::agreement::is_relevant;
use super::unknown_functions::CUSTOM_MODEL_HINT;
use super::unnamed_clients::doubt_unnamed_clients;
use crate::check::CheckResult;
use crate::check::client_ties::doubt_simultaneous_rows;
use crate::finding::{Assumption, Remedy, Rule, RuleFinding};
use crate::formats::{FieldGaps, FieldMapping, HistoryInterpretations, format_name_list};
use crate::history::History;
use crate::note::Note;
use crate::transactions::IsolationLevel;
use crate::verdict::Verdict;

/// Qualifies the `result` on which the readings of `file` agree.
pub(super) fn account_for_input(
    file: &HistoryInterpretations,
    mut result: CheckResult,
) -> CheckResult {
    let omissions = &file.omissions;
    if omissions.lacks_clients {
        result = doubt_unnamed_clients(result);
    }
    let is_decided = matches!(result.verdict, Verdict::Valid | Verdict::Invalid);
    if is_decided
        && let Some(doubt) =
            omissions.row_doubts.iter().find(|it| is_relevant(it.relevance, result.verdict))
    {
        let message = format!("{}; otherwise, the verdict is {}", doubt.reason, result.verdict);
        let finding = RuleFinding::unknown(Rule::Interpretation, message)
            .with_evidence(describe_failure(&result));
        result = result.withdrawn(finding.with_advice(doubt.remedy));
    }
    propose_stated_level(&file.main.history, &mut result);
    result = doubt_simultaneous_rows(&file.main.history, result);
    if !omissions.gaps.fields.is_empty() {
        let finding = describe_gaps(&omissions.gaps, &file.fields, &result);
        result.notes.retain(|it| !matches!(it, Note::OtherReading(_)));
        result = result.withdrawn(finding);
    } else if !omissions.gaps.items.is_empty() && result.verdict == Verdict::Unknown {
        result = propose_functions(file, result);
    }
    if !file.main.history.has_real_time() {
        result.notes.push(Note::NoRealTime);
    }
    result.notes.extend(omissions.notes().into_iter().map(Note::Import));
    result
}

/// If the verdict needs an isolation level, proposes the one that all rows state.
fn propose_stated_level(history: &History, result: &mut CheckResult) {
    let Some(finding) = result.findings.first_mut() else { return };
    if finding.rule != Rule::Isolation
        || finding.verdict != Verdict::Unknown
        || finding.detail.is_some()
    {
        return;
    }
    let is_level = |name: &&str| name.to_lowercase().contains("isolation");
    let Some(name) = history.extra_field_names().find(is_level) else { return };
    let fields = history.shared_extra_fields();
    let mut words = fields.values(name).map(|json| json.trim_matches(['"', ':']));
    let Some(first) = words.next() else { return };
    let value = first.to_lowercase().replace([' ', '_'], "-");
    if words.all(|it| it == first) && value.parse::<IsolationLevel>().is_ok() {
        let condition = format!("the store promises the level in {}", format_name_list(&[name]));
        finding.remedy =
            Some(Remedy::Assume(Assumption { condition, option: "--promises", value }));
    }
}

/// Replaces the advice on unknown functions with the mapping that makes them standard ones.
fn propose_functions(file: &HistoryInterpretations, result: CheckResult) -> CheckResult {
    let gaps = &file.omissions.gaps;
    let Some(doubt) = result.most_severe_finding().filter(|it| it.rule == Rule::Operations) else {
        return result;
    };
    let items = file.fields.items_with(gaps.items.clone()).join(",");
    let finding = RuleFinding::unknown(Rule::Operations, doubt.message.clone())
        .with_evidence(describe_proposals(gaps))
        .with_evidence([CUSTOM_MODEL_HINT.to_owned()])
        .with_remedy(Remedy::MapFields(items, None));
    result.withdrawn(finding)
}

fn describe_proposals(gaps: &FieldGaps) -> Vec<String> {
    let mut lines = Vec::from_iter(
        gaps.proposals
            .iter()
            .map(|it| format!("proposal: read {} as {}", format_name_list(&it.fields), it.role)),
    );
    let ignored = gaps.ignored_names();
    if !ignored.is_empty() {
        lines.push(format!(
            "proposal: ignore {}; a field that changes what an operation means needs a role from \
             docs/formats.md instead, or a model of your own",
            format_name_list(&ignored)
        ));
    }
    lines
}

fn describe_failure(result: &CheckResult) -> Option<String> {
    let finding = result.violations().next()?;
    Some(format!("the violation: {}", finding.message))
}

fn describe_gaps(gaps: &FieldGaps, mapping: &FieldMapping, without: &CheckResult) -> RuleFinding {
    let names = format_name_list(&gaps.fields);
    let verdict = without.verdict;
    let (subject, pronoun) = match gaps.fields.len() {
        1 => (format!("the field {names} means"), "it"),
        _ => (format!("the fields {names} mean"), "them"),
    };
    let message =
        format!("Squall does not know what {subject}; without {pronoun}, the verdict is {verdict}");
    let mut evidence = Vec::from_iter(describe_failure(without));
    if let Some(obstacle) = &gaps.obstacle {
        let finding = RuleFinding::unknown(Rule::Interpretation, message);
        return finding.with_advice(obstacle.clone());
    }
    let names_functions = gaps.proposals.iter().any(|it| !gaps.fields.contains(&it.fields[0]));
    if verdict == Verdict::Unknown
        && !names_functions
        && let Some(doubt) = without.most_severe_finding()
    {
        evidence.push(format!("without {pronoun}: {}", doubt.message));
        evidence.extend(doubt.evidence.first().cloned());
    }
    evidence.extend(describe_proposals(gaps));
    // A field that gets a role may answer the question itself.
    let assumption = match without.most_severe_finding().and_then(|it| it.remedy.as_ref()) {
        Some(remedy) if gaps.proposals.is_empty() => remedy.assumption().cloned(),
        _ => None,
    };
    let remedy = Remedy::MapFields(mapping.items_with(gaps.items.clone()).join(","), assumption);
    RuleFinding::unknown(Rule::Interpretation, message).with_evidence(evidence).with_remedy(remedy)
}
