//! Lets clients replay a fixed list of operations from a saved history, instead of generating them
//! from a seed.

use std::collections::VecDeque;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_workloads::{Argument, Function, Kind, Operation, Outcome, Requests, Turn};

use super::{OpenWorkload, Plan};

/// A single operation of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Scripted {
    /// Index of the client, starting at 0.
    pub client: u32,
    /// When the operation is invoked, in microseconds since the workload started. The operation is
    /// delayed if the client's previous operation is still running.
    pub at_us: u64,
    /// The type of operation.
    pub f: Word,
    /// The key of the object that the operation acts on.
    pub key: String,
    /// The value to write or add. A write without a value is a delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
    /// The value that a compare-and-set expects. If omitted, it expects that the key was never
    /// written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<i64>,
}

/// The type of an operation on one of the workload's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Word {
    /// Reads the object.
    Read,
    /// Writes a register.
    Write,
    /// Compare-and-set: writes a register only if it holds the expected value.
    Cas,
    /// Adds to a counter or a set.
    Add,
}

impl Scripted {
    fn operation(&self, kind: Kind) -> Operation {
        let (f, argument) = match (self.f, kind) {
            (Word::Read, kind) => (kind.read(), Argument::None),
            (Word::Write, _) => {
                (Function::Write, self.value.map_or(Argument::None, Argument::Value))
            }
            (Word::Cas, _) => {
                (Function::Cas, Argument::Pair(self.expected, self.value.unwrap_or_default()))
            }
            (Word::Add, Kind::Set) => {
                (Function::AddElement, Argument::Value(self.value.unwrap_or_default()))
            }
            (Word::Add, _) => (Function::Increment, Argument::Value(self.value.unwrap_or(1))),
        };
        Operation::new(f, self.key.as_str(), argument)
    }
}

impl Plan {
    /// Returns the request generator of `client`, which follows the plan's script if there is one.
    pub(crate) fn requests(&self, workload: &OpenWorkload, client: u32) -> Box<dyn Requests> {
        match workload {
            OpenWorkload::Mixed(parts) => self.requests_of(parts, client),
            OpenWorkload::Transactions(workload) => Box::new(workload.stream(client)),
            OpenWorkload::Objects(workload) if self.script.is_empty() => {
                Box::new(workload.generator(client))
            }
            OpenWorkload::Objects(workload) => {
                let own = self.script.iter().filter(|scripted| scripted.client == client);
                let kind = workload.kind();
                let timed = |it: &Scripted| (it.at_us * 1_000, it.operation(kind));
                Box::new(Script(own.map(timed).collect()))
            }
        }
    }
}

/// A client's remaining scripted operations, each with its due time in ns.
struct Script(VecDeque<(u64, Operation)>);

impl Requests for Script {
    fn next(&mut self, now_ns: u64, _last: Option<&Outcome>) -> Turn {
        match self.0.front() {
            None => Turn::Done,
            Some((due_ns, _)) if *due_ns > now_ns => Turn::WaitUntil(*due_ns),
            Some(_) => self.0.pop_front().map_or(Turn::Done, |(_, next)| Turn::Ask(next.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_keeps_its_times_and_is_late_where_it_must() {
        let scripted = |at_us, f, value| Scripted {
            client: 0,
            at_us,
            f,
            key: "x".into(),
            value,
            expected: None,
        };
        let steps = [scripted(1, Word::Write, Some(7)), scripted(5, Word::Read, None)];
        let mut script = Script(
            steps.iter().map(|it| (it.at_us * 1_000, it.operation(Kind::Register))).collect(),
        );
        assert_eq!(script.next(0, None), Turn::WaitUntil(1_000));
        assert_eq!(script.next(1_000, None), Turn::Ask(Operation::write("x", 7).into()));
        assert_eq!(script.next(9_000, None), Turn::Ask(Operation::read("x").into()));
        assert_eq!(script.next(9_000, None), Turn::Done);
    }

    #[test]
    fn words_mean_what_they_mean_to_the_object() {
        let add = Scripted {
            client: 0,
            at_us: 0,
            f: Word::Add,
            key: "x".into(),
            value: Some(4),
            expected: None,
        };
        assert_eq!(add.operation(Kind::Set).f, Function::AddElement);
        assert_eq!(add.operation(Kind::Counter).f, Function::Increment);
        let cas = Scripted { f: Word::Cas, expected: Some(1), ..add };
        assert_eq!(cas.operation(Kind::Register).argument, Argument::Pair(Some(1), 4));
    }
}
