//! Summarises the check of multi-value keys ([`crate::siblings`]) as findings over all keys.

use crate::finding::{Rule, ViolationKind};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::operation::{KeyId, Operation};
use crate::model::ModelValue;
use crate::seconds::seconds;
use crate::siblings::{self, SiblingAnomaly};
use crate::verdict::Verdict;

/// Checks a store whose reads return several concurrent values (siblings). The results for all keys
/// are summarised as at most one finding per verdict.
pub(super) fn check_siblings(history: &History) -> Vec<RuleFinding> {
    let anomalies = siblings::check(history);
    let (unchecked, violations): (Vec<_>, Vec<_>) =
        anomalies.iter().partition(|(_, anomaly)| matches!(anomaly, SiblingAnomaly::Unjudged(_)));
    let mut findings = Vec::new();
    if let Some((key, anomaly)) =
        violations.iter().min_by_key(|(_, anomaly)| anomaly_observed_at_ns(history, anomaly))
    {
        findings.push(
            anomaly_finding(history, *key, anomaly)
                .with_evidence(format_total_if_several(violations.len(), "keys violate this rule")),
        );
    }
    if findings.is_empty() {
        findings.extend(
            siblings::find_stale_sibling(history)
                .map(|indices| overwritten_sibling_finding(history, indices)),
        );
    }
    if let Some(violation) = findings.first_mut() {
        violation.kinds = violation_kinds(&anomalies);
    }
    if let Some((key, SiblingAnomaly::Unjudged(reason))) = unchecked.first() {
        let message = format!("{} could not be checked: {reason}", describe_key(history, *key));
        let more = format_total_if_several(unchecked.len(), "keys could not be checked");
        findings
            .push(RuleFinding::new(Rule::Siblings, Verdict::Unknown, message).with_evidence(more));
    }
    if findings.is_empty() && !history.operations.is_empty() {
        let message = "for every key, each acknowledged value appears in later reads, unless \
            another write could have overwritten it";
        findings.push(RuleFinding::new(Rule::Siblings, Verdict::Valid, message));
    }
    findings
}

/// Returns the kinds of the violations in a history that has some.
fn violation_kinds<K>(anomalies: &[(K, SiblingAnomaly)]) -> Vec<ViolationKind> {
    let has = |is_it: fn(&SiblingAnomaly) -> bool| anomalies.iter().any(|it| is_it(&it.1));
    let is_phantom = has(|it| matches!(it, SiblingAnomaly::Phantom { .. }));
    let is_lost = has(|it| matches!(it, SiblingAnomaly::Lost { .. }));
    let kinds = [
        ("unwritten value", is_phantom),
        ("lost write", is_lost),
        ("stale read", !is_phantom && !is_lost),
    ];
    kinds.into_iter().filter(|it| it.1).map(|it| ViolationKind::new(Some(it.0), None)).collect()
}

/// Builds the finding for a read that still returned an overwritten value. The indices are those of
/// the older write, the newer write and the read.
fn overwritten_sibling_finding(history: &History, operation_indices: [usize; 3]) -> RuleFinding {
    let [older, newer, read] = operation_indices.map(|index| &history.operations[index]);
    let [old, new] = [older, newer].map(|write| ModelValue::from_id(history, write.argument));
    let message = format!(
        "a read of {} returned both {old} and {new}, but {new} was written after {old} was \
         acknowledged and should have replaced it",
        describe_key(history, read.key)
    );
    let operations = [("write", older), ("write", newer), ("read", read)];
    RuleFinding::violation(Rule::Siblings, ViolationClass::Safety, message)
        .with_evidence(operations.map(|(f, operation)| describe_operation(history, f, operation)))
}

fn format_total_if_several(count: usize, description: &str) -> Option<String> {
    (count > 1).then(|| format!("in total, {count} {description}; this is the first"))
}

/// Returns the completion time of the read that proved the anomaly.
fn anomaly_observed_at_ns(history: &History, anomaly: &SiblingAnomaly) -> Option<u64> {
    match anomaly {
        SiblingAnomaly::Phantom { read, .. } | SiblingAnomaly::Lost { read, .. } => {
            history.operations[*read].returned_ns()
        }
        SiblingAnomaly::Unjudged(_) => None,
    }
}

fn anomaly_finding(history: &History, key: Option<KeyId>, anomaly: &SiblingAnomaly) -> RuleFinding {
    let name = describe_key(history, key);
    let operation = |index: &usize| &history.operations[*index];
    let (message, evidence) = match anomaly {
        SiblingAnomaly::Phantom { read, value } => {
            let message = format!("a read of {name} returned {value}, which no write can explain");
            (message, vec![describe_operation(history, "read", operation(read))])
        }
        SiblingAnomaly::Lost { read, write } => {
            let value = ModelValue::from_id(history, operation(write).argument);
            let message = format!(
                "{value} was acknowledged but lost: a later read of {name} returned neither \
                 {value} nor a value that could have overwritten it"
            );
            let evidence = vec![
                describe_operation(history, "write", operation(write)),
                describe_operation(history, "read", operation(read)),
            ];
            (message, evidence)
        }
        SiblingAnomaly::Unjudged(reason) => (reason.clone(), Vec::new()),
    };
    RuleFinding::violation(Rule::Siblings, ViolationClass::Safety, message).with_evidence(evidence)
}

fn describe_key(history: &History, key: Option<KeyId>) -> String {
    match key.and_then(|key| history.keys.get(key.index())) {
        Some(key) => format!("key `{key}`"),
        None => "the operations without a key".into(),
    }
}

fn describe_operation(history: &History, f: &str, operation: &Operation) -> String {
    let value = match f {
        "read" => {
            operation.observed().map_or(ModelValue::Null, |seen| ModelValue::from_id(history, seen))
        }
        _ => ModelValue::from_id(history, operation.argument),
    };
    let end = operation
        .returned_ns()
        .map_or_else(|| "never returned".into(), |ns| format!("returned at {}", seconds(ns)));
    let line = operation.invoke_line();
    format!(
        "process {} invoked a {f} of {value} at {}, which {end} (line {line})",
        operation.process,
        seconds(operation.invoked_ns)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{NodeTraceAvailability, check_history};

    const HEADER: &str = r#"{"squall_history":1,"reads":"sets"}"#;

    fn check_write_then_read(header: &str, read_value: &str) -> (Verdict, Vec<RuleFinding>) {
        let lines = [
            header.to_owned(),
            r#"{"time":1000000,"type":"invoke","process":0,"f":"write","key":"k","value":17}"#
                .into(),
            r#"{"time":2000000,"type":"ok","process":0,"f":"write","key":"k","value":17}"#.into(),
            r#"{"time":3000000,"type":"invoke","process":1,"f":"read","key":"k","value":null}"#
                .into(),
            format!(
                r#"{{"time":4000000,"type":"ok","process":1,"f":"read","key":"k","value":{read_value}}}"#
            ),
        ];
        let history = History::read(lines.join("\n").as_bytes()).unwrap();
        let result = check_history(&history, NodeTraceAvailability::Missing);
        (result.verdict, result.findings)
    }

    #[test]
    fn replaces_linearizability_when_reads_are_sets() {
        assert_eq!(check_write_then_read(HEADER, "[17]").0, Verdict::Valid);
        let (verdict, findings) = check_write_then_read(HEADER, "[]");
        assert_eq!(verdict, Verdict::Invalid);
        assert_eq!(
            findings[0].message,
            "17 was acknowledged but lost: a later read of key `k` returned neither 17 nor a \
             value that could have overwritten it"
        );
        assert_eq!(
            findings[0].evidence,
            [
                "process 0 invoked a write of 17 at 0.001 s, which returned at 0.002 s (line 2)",
                "process 1 invoked a read of [] at 0.003 s, which returned at 0.004 s (line 4)"
            ]
        );
        let (verdict, findings) = check_write_then_read(HEADER, "[17,18]");
        assert_eq!(verdict, Verdict::Invalid);
        assert!(findings[0].message.contains("returned 18, which no write"));
    }

    /// Tries two writes at all times on a small grid, followed by a read of both values. If writes
    /// replace the values that they see, both can survive only if the writes overlap.
    #[test]
    fn overwritten_value_may_survive_unless_writes_replace() {
        let spans: Vec<(u64, u64)> =
            (1..5).flat_map(|from| (from..5).map(move |to| (from, to))).collect();
        for (one, other) in
            spans.iter().flat_map(|one| spans.iter().map(move |other| (*one, *other)))
        {
            let line = |time, kind, process, f, value| {
                let fields = format!(r#""process":{process},"f":"{f}","key":"k","value":{value}"#);
                (time, kind, format!(r#"{{"time":{time},"type":"{kind}",{fields}}}"#))
            };
            let mut lines = [
                line(one.0, "invoke", 0, "write", "1"),
                line(one.1, "ok", 0, "write", "1"),
                line(other.0, "invoke", 1, "write", "2"),
                line(other.1, "ok", 1, "write", "2"),
                line(8, "invoke", 2, "read", "null"),
                line(9, "ok", 2, "read", "[1,2]"),
            ];
            lines.sort();
            let verdict = |header: &str| {
                let text = format!("{header}\n{}", lines.clone().map(|(.., text)| text).join("\n"));
                check_siblings(&History::read(text.as_bytes()).unwrap())[0].verdict
            };
            let meet =
                (1..5).any(|at| (one.0..=one.1).contains(&at) && (other.0..=other.1).contains(&at));
            let strict = verdict(r#"{"squall_history":1,"reads":"sets","writes_replace":true}"#);
            assert_eq!(strict == Verdict::Valid, meet, "{one:?} {other:?}");
            assert_eq!(verdict(HEADER), Verdict::Valid, "{one:?} {other:?}");
        }
    }

    #[test]
    fn keys_are_registers_by_default() {
        assert_eq!(check_write_then_read(r#"{"squall_history":1}"#, "17").0, Verdict::Valid);
        assert_eq!(check_write_then_read(r#"{"squall_history":1}"#, "[17]").0, Verdict::Invalid);
    }
}
