//! Summarises the check of multi-value keys ([`crate::siblings`]) as findings over all keys.

use crate::finding::{Class, RuleFinding};
use crate::history::History;
use crate::history::operation::{KeyId, Operation};
use crate::model::Value;
use crate::seconds::seconds;
use crate::siblings::{self, Flaw};
use crate::verdict::Verdict;

const RULE: &str = "siblings";

/// Checks all keys and returns at most one finding per verdict.
pub(super) fn findings(history: &History) -> Vec<RuleFinding> {
    let flaws = siblings::check(history);
    let (unjudged, broken): (Vec<_>, Vec<_>) =
        flaws.iter().partition(|(_, flaw)| matches!(flaw, Flaw::Unjudged(_)));
    let mut findings = Vec::new();
    if let Some((key, flaw)) = broken.iter().min_by_key(|(_, flaw)| certain_ns(history, flaw)) {
        findings.push(
            told(history, *key, flaw).with_evidence(others(broken.len(), "keys violate this rule")),
        );
    }
    if findings.is_empty() {
        findings.extend(siblings::outlived(history).map(|places| outlived(history, places)));
    }
    if let Some((key, Flaw::Unjudged(reason))) = unjudged.first() {
        let message = format!("{} could not be checked: {reason}", name(history, *key));
        let more = others(unjudged.len(), "keys could not be checked");
        findings.push(RuleFinding::new(RULE, Verdict::Unknown, message).with_evidence(more));
    }
    if findings.is_empty() && !history.operations.is_empty() {
        let message = "for every key, each acknowledged value appears in later reads, unless \
            another write could have overwritten it";
        findings.push(RuleFinding::new(RULE, Verdict::Valid, message));
    }
    findings
}

fn outlived(history: &History, places: [usize; 3]) -> RuleFinding {
    let [older, newer, read] = places.map(|place| &history.operations[place]);
    let [old, new] = [older, newer].map(|write| Value::of(history, write.argument));
    let message = format!(
        "a read of {} returned both {old} and {new}, but {new} was written after {old} was \
         acknowledged and should have replaced it",
        name(history, read.key)
    );
    let told = [("write", older), ("write", newer), ("read", read)];
    RuleFinding::broken(RULE, Class::Safety, message)
        .with_evidence(told.map(|(f, operation)| tell(history, f, operation)))
}

fn others(count: usize, what: &str) -> Option<String> {
    (count > 1).then(|| format!("in total, {count} {what}; this is the first"))
}

/// Returns the completion time of the read that proved the anomaly.
fn certain_ns(history: &History, flaw: &Flaw) -> Option<u64> {
    match flaw {
        Flaw::Phantom { read, .. } | Flaw::Lost { read, .. } => {
            history.operations[*read].returned_ns()
        }
        Flaw::Unjudged(_) => None,
    }
}

fn told(history: &History, key: Option<KeyId>, flaw: &Flaw) -> RuleFinding {
    let name = name(history, key);
    let operation = |place: &usize| &history.operations[*place];
    let (message, evidence) = match flaw {
        Flaw::Phantom { read, value } => {
            let message = format!("a read of {name} returned {value}, which no write can explain");
            (message, vec![tell(history, "read", operation(read))])
        }
        Flaw::Lost { read, write } => {
            let value = Value::of(history, operation(write).argument);
            let message = format!(
                "{value} was acknowledged but lost: a later read of {name} returned neither \
                 {value} nor a value that could have overwritten it"
            );
            let evidence = vec![
                tell(history, "write", operation(write)),
                tell(history, "read", operation(read)),
            ];
            (message, evidence)
        }
        Flaw::Unjudged(reason) => (reason.clone(), Vec::new()),
    };
    RuleFinding::broken(RULE, Class::Safety, message).with_evidence(evidence)
}

fn name(history: &History, key: Option<KeyId>) -> String {
    match key.and_then(|key| history.keys.get(key.index())) {
        Some(key) => format!("key `{key}`"),
        None => "the operations without a key".into(),
    }
}

fn tell(history: &History, f: &str, operation: &Operation) -> String {
    let value = match f {
        "read" => operation.observed().map_or(Value::Null, |seen| Value::of(history, seen)),
        _ => Value::of(history, operation.argument),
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
    use crate::judge::{Traces, judge};

    const HEADER: &str = r#"{"squall_history":1,"reads":"sets"}"#;

    fn judged(header: &str, seen: &str) -> (Verdict, Vec<RuleFinding>) {
        let lines = [
            header.to_owned(),
            r#"{"time":1000000,"type":"invoke","process":0,"f":"write","key":"k","value":17}"#
                .into(),
            r#"{"time":2000000,"type":"ok","process":0,"f":"write","key":"k","value":17}"#.into(),
            r#"{"time":3000000,"type":"invoke","process":1,"f":"read","key":"k","value":null}"#
                .into(),
            format!(
                r#"{{"time":4000000,"type":"ok","process":1,"f":"read","key":"k","value":{seen}}}"#
            ),
        ];
        let history = History::read(lines.join("\n").as_bytes()).unwrap();
        let judgement = judge(&history, Traces::Missing);
        (judgement.verdict, judgement.findings)
    }

    #[test]
    fn decides_in_place_of_linearizability_where_reads_are_sets() {
        assert_eq!(judged(HEADER, "[17]").0, Verdict::Valid);
        let (verdict, findings) = judged(HEADER, "[]");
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
        let (verdict, findings) = judged(HEADER, "[17,18]");
        assert_eq!(verdict, Verdict::Invalid);
        assert!(findings[0].message.contains("returned 18, which no write"));
    }

    /// Tries two writes at all times on a small grid, followed by a read of both values. If writes
    /// replace the values that they see, both can survive only if the writes overlap.
    #[test]
    fn a_value_outlives_a_later_write_only_where_the_store_does_not_promise_more() {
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
                findings(&History::read(text.as_bytes()).unwrap())[0].verdict
            };
            let meet =
                (1..5).any(|at| (one.0..=one.1).contains(&at) && (other.0..=other.1).contains(&at));
            let strict = verdict(r#"{"squall_history":1,"reads":"sets","writes_replace":true}"#);
            assert_eq!(strict == Verdict::Valid, meet, "{one:?} {other:?}");
            assert_eq!(verdict(HEADER), Verdict::Valid, "{one:?} {other:?}");
        }
    }

    #[test]
    fn a_header_that_says_nothing_leaves_keys_registers() {
        assert_eq!(judged(r#"{"squall_history":1}"#, "17").0, Verdict::Valid);
        assert_eq!(judged(r#"{"squall_history":1}"#, "[17]").0, Verdict::Invalid);
    }
}
