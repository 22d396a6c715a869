//! Tests that the rules on an object's final state do not blame a run that ended before its final
//! reads.

use serde_json::{Value, json};

use super::object_verdict;
use crate::formats::{ReadOptions, read};
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown};

/// Checks successive events: operations with their argument and result, or `phase` and `end`.
fn verdict(model: ModelChoice, events: &[(&str, Value, Value)]) -> Verdict {
    let mut text = String::from("{\"squall_history\":1,\"nodes\":[\"n1\"]}\n");
    for ((f, argument, result), time) in events.iter().zip((10..).step_by(10)) {
        let mut push = |time: u64, kind: &str, process: Value, value: &Value| {
            let event =
                json!({"time": time, "type": kind, "process": process, "f": f, "value": value});
            text += &format!("{event}\n");
        };
        if matches!(*f, "phase" | "end") {
            push(time, "info", json!("harness"), argument);
        } else {
            push(time, "invoke", json!(0), argument);
            push(time + 1, "ok", json!(0), result);
        }
    }
    object_verdict(&read(text.as_bytes(), &ReadOptions::default()).unwrap().history, model)
}

fn phase(name: &str) -> (&'static str, Value, Value) {
    ("phase", json!({"name": name}), Value::Null)
}

fn interrupted() -> (&'static str, Value, Value) {
    ("end", json!({"reason": "interrupted"}), Value::Null)
}

#[test]
fn a_set_may_be_stale_until_the_final_reads() {
    let check = |events: &[_]| verdict(ModelChoice::TolerantSet, events);
    let add = || ("add", json!(1), json!(1));
    let read = |elements: &[u32]| ("read", Value::Null, json!(elements));
    assert_eq!(check(&[add(), read(&[])]), Invalid, "another tool's history has no phases");
    assert_eq!(check(&[phase("storm"), add(), read(&[])]), Unknown);
    assert_eq!(check(&[phase("storm"), add(), read(&[]), interrupted()]), Unknown);
    assert_eq!(check(&[phase("storm"), add(), read(&[]), phase("final"), interrupted()]), Unknown);
    assert_eq!(check(&[phase("storm"), add(), phase("final"), read(&[]), interrupted()]), Invalid);
    assert_eq!(check(&[phase("storm"), add(), read(&[7]), interrupted()]), Invalid);
}

#[test]
fn a_queue_need_not_be_empty_until_it_is_drained() {
    let check = |end: &[(&str, Value, Value)]| {
        let enqueue = |element: u32| ("enqueue", json!(element), json!(element));
        let start = [phase("storm"), enqueue(1), enqueue(2), ("dequeue", Value::Null, json!(1))];
        verdict(ModelChoice::TotalQueue, &[&start[..], end].concat())
    };
    assert_eq!(check(&[]), Unknown);
    assert_eq!(check(&[phase("final"), interrupted()]), Unknown);
    assert_eq!(check(&[phase("final"), ("drain", Value::Null, json!([])), interrupted()]), Invalid);
}
