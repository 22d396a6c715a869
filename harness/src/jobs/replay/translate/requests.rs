//! Reads which requests the clients of a history sent, and to what kind of objects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::values::ValueId;

use super::clock::time_of_request;
use crate::jobs::replay::omissions::ReplayOmissions;
use crate::plan::ScriptedFunction::{self, Add, Cas, Read, Write};
use crate::support::codec;
use crate::support::console::formatting::plural;

/// The key of a history with a single object.
const ONLY_KEY: &str = "x";

/// A workload that can follow a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub(in crate::jobs::replay) enum ScriptableWorkload {
    Register,
    Set,
    Counter,
    ListAppend,
    RwRegister,
    Bank,
}

/// An operation, or one step of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct RecordedStep {
    pub(super) f: ScriptedFunction,
    pub(super) key: String,
    /// What was written, added or read.
    pub(super) value: Value,
    pub(super) expected: Value,
}

pub(super) struct RecordedRequest<'a> {
    pub(super) operation: &'a Operation,
    pub(super) time_ns: u64,
    pub(super) steps: Vec<RecordedStep>,
}

pub(in crate::jobs::replay) struct RecordedLoad<'a> {
    pub(super) history: &'a History,
    pub(in crate::jobs::replay) workload: ScriptableWorkload,
    pub(super) requests: Vec<RecordedRequest<'a>>,
    /// The number of requests that are left out, by their function and the reason.
    omitted: BTreeMap<(&'a str, &'static str), u64>,
}

impl<'a> RecordedLoad<'a> {
    /// Reads the requests before `end_ns` as those of `workload`, or of the one that fits most.
    pub(in crate::jobs::replay) fn read(
        history: &'a History,
        end_ns: u64,
        workload: Option<ScriptableWorkload>,
    ) -> RecordedLoad<'a> {
        let to_request = |operation: &'a Operation| RecordedRequest {
            operation,
            time_ns: time_of_request(history, operation),
            steps: read_steps(history, operation).unwrap_or_default(),
        };
        let requests = Vec::from_iter(
            history.operations.iter().filter(|it| it.invoked_ns < end_ns).map(to_request),
        );
        let workload = workload.unwrap_or_else(|| infer_workload(history, &requests));
        let mut load = RecordedLoad { history, workload, requests, omitted: BTreeMap::new() };
        load.leave_out("which the replay's workload lacks", |it| !workload.has(history, it));
        load
    }

    pub(super) fn leave_out(
        &mut self,
        reason: &'static str,
        mut is_left_out: impl FnMut(&RecordedRequest<'a>) -> bool,
    ) {
        for request in self.requests.extract_if(.., |it| is_left_out(it)) {
            *self.omitted.entry((self.history.function(request.operation), reason)).or_default() +=
                1;
        }
    }

    pub(in crate::jobs::replay) fn list_omissions(&self, omissions: &mut ReplayOmissions) {
        for ((function, reason), count) in &self.omitted {
            omissions
                .essential
                .push(format!("{} of type `{function}`, {reason}", plural(*count, "operation")));
        }
    }

    pub(in crate::jobs::replay) fn times_ns(&self) -> Vec<u64> {
        self.requests.iter().map(|it| it.time_ns).collect()
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &RecordedStep> {
        self.requests.iter().flat_map(|it| &it.steps)
    }

    /// Returns the writes that restore what the objects held at the start: what a read returned before
    /// the first write began, or else the value of `--init`.
    pub(super) fn initial_writes(&self) -> Vec<RecordedStep> {
        let mut first_writes_ns: BTreeMap<&str, u64> = BTreeMap::new();
        for request in &self.requests {
            for step in request.steps.iter().filter(|it| it.f != Read) {
                let first_ns = first_writes_ns.entry(&step.key).or_insert(u64::MAX);
                *first_ns = request.operation.invoked_ns.min(*first_ns);
            }
        }
        let declared: Option<Value> =
            self.history.initial.as_ref().and_then(|it| codec::from_json(it).ok());
        let mut values: BTreeMap<&str, &Value> = BTreeMap::new();
        for RecordedRequest { operation, steps, .. } in &self.requests {
            for step in steps {
                let written_ns = first_writes_ns.get(&*step.key).copied().unwrap_or(u64::MAX);
                let seen = match step.f {
                    _ if operation.outcome != Outcome::Ok || !self.omitted.is_empty() => None,
                    Read if operation.returned_ns() < Some(written_ns) => Some(&step.value),
                    _ => None,
                };
                if let Some(value) = declared.as_ref().or(seen) {
                    values.entry(&step.key).or_insert(value);
                }
            }
        }
        values.into_iter().flat_map(|(key, value)| self.workload.writes_for(key, value)).collect()
    }
}

impl ScriptableWorkload {
    fn has(self, history: &History, request: &RecordedRequest<'_>) -> bool {
        let steps = &request.steps[..];
        let function = history.function(request.operation);
        let are_reads_or = |f: ScriptedFunction| {
            function != "transfer"
                && steps.iter().all(|it| it.f == Read || it.f == f && !it.value.is_null())
        };
        match (self, steps) {
            (_, []) => false,
            (Self::Register, [step]) => step.f == Write || are_reads_or(Cas),
            (Self::Set, [_]) | (Self::ListAppend, _) => are_reads_or(Add),
            (Self::Counter, [step]) => step.f == Read || step.f == Add && step.value.is_i64(),
            (Self::RwRegister, _) => are_reads_or(Write),
            (Self::Bank, [step]) => step.f == Read,
            (Self::Bank, _) => function == "transfer",
            _ => false,
        }
    }

    fn writes_for(self, key: &str, value: &Value) -> Vec<RecordedStep> {
        match self {
            Self::Register | Self::RwRegister if !value.is_null() => {
                vec![new_step(Write, key, value)]
            }
            Self::Counter if value.as_i64().is_some_and(|it| it != 0) => {
                vec![new_step(Add, key, value)]
            }
            Self::Set | Self::ListAppend => {
                elements(value).iter().map(|it| new_step(Add, key, it)).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn infer_workload(history: &History, requests: &[RecordedRequest<'_>]) -> ScriptableWorkload {
    let functions = BTreeSet::from_iter(requests.iter().map(|it| history.function(it.operation)));
    let steps = || requests.iter().flat_map(|it| &it.steps);
    let has_transactions =
        functions.contains("txn") || requests.iter().any(|it| it.steps.len() > 1);
    let n_additions = steps().filter(|it| it.f == Add).count();
    let n_writes = steps().filter(|it| matches!(it.f, Write | Cas)).count();
    if functions.contains("transfer") {
        ScriptableWorkload::Bank
    } else if n_additions <= n_writes {
        if has_transactions { ScriptableWorkload::RwRegister } else { ScriptableWorkload::Register }
    } else if has_transactions || functions.contains("append") {
        ScriptableWorkload::ListAppend
    } else if steps().any(|it| it.f == Read && it.value.is_number()) {
        ScriptableWorkload::Counter
    } else {
        ScriptableWorkload::Set
    }
}

fn read_steps(history: &History, operation: &Operation) -> Option<Vec<RecordedStep>> {
    let parse = |id: ValueId| {
        let text = history.display_value(id);
        serde_json::from_str(&text).unwrap_or_else(|_| Value::from(text))
    };
    let result: Value = operation.observed().map(parse).unwrap_or_default();
    // Only the result of a transaction has the values of its reads.
    if let Some(steps) = read_transaction(&result) {
        return Some(steps);
    }
    let argument = parse(operation.argument);
    if let Some(steps) = read_transaction(&argument) {
        return Some(steps);
    }
    let key = history.key(operation).unwrap_or(ONLY_KEY);
    let step = match history.function(operation) {
        "read" => new_step(Read, key, &result),
        "write" => new_step(Write, key, &argument),
        "delete" => new_step(Write, key, &Value::Null),
        "add" | "append" => new_step(Add, key, &argument),
        "incr" | "inc" | "increment" => new_step(Add, key, &argument.as_i64().unwrap_or(1).into()),
        "cas" => {
            let [expected, new] = elements(&argument) else { return None };
            RecordedStep { expected: expected.clone(), ..new_step(Cas, key, new) }
        }
        "transfer" => return read_transfer(&argument),
        _ => return None,
    };
    Some(vec![step])
}

fn read_transaction(value: &Value) -> Option<Vec<RecordedStep>> {
    let read_step = |step: &Value| {
        let [f, key, value] = elements(step) else { return None };
        let f = match &*name_of(f) {
            "r" | "read" | "get" => Read,
            "w" | "write" | "put" => Write,
            "append" | "a" => Add,
            _ => return None,
        };
        Some(new_step(f, &name_of(key), value))
    };
    value.as_array().filter(|steps| !steps.is_empty())?.iter().map(read_step).collect()
}

fn read_transfer(argument: &Value) -> Option<Vec<RecordedStep>> {
    let field = |name: &str| argument.get(name).or_else(|| argument.get(format!(":{name}")));
    let amount = field("amount")?.as_i64().filter(|it| *it >= 0)?;
    let from = new_step(Add, &name_of(field("from")?), &(-amount).into());
    let to = new_step(Add, &name_of(field("to")?), &amount.into());
    (from.key != to.key).then(|| vec![from, to])
}

fn new_step(f: ScriptedFunction, key: &str, value: &Value) -> RecordedStep {
    RecordedStep { f, key: key.to_owned(), value: value.clone(), expected: Value::Null }
}

/// Returns the elements of a list or of an EDN set.
pub(super) fn elements(value: &Value) -> &[Value] {
    value.get("set").unwrap_or(value).as_array().map_or(&[], Vec::as_slice)
}

/// Returns the text of a string or a keyword, or else the JSON of `value`.
pub(super) fn name_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), |it| it.trim_start_matches(':').to_owned())
}
