//! Parses the requests of a scenario, and assigns each to one of the plan's workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use squall_checker::history::steps::{ExpectedResult, RequestOutcome};
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientTransaction, OperationArgument, Options,
    StoreRequest, TransactionPurpose,
};

use super::parse::{KEYWORDS, NameKind, StepParser};
use super::step::ScenarioRequest;
use super::words::{Words, without_comment};
use crate::plan::{BANK_ACCOUNTS, BANK_OPENING_BALANCE, RunWorkload};
use crate::support::spelling::suggest_or_list;

pub(super) const REQUEST_VERBS: [&str; 13] = [
    "read",
    "write",
    "cas",
    "delete",
    "add",
    "increment",
    "append",
    "txn",
    "move",
    "enqueue",
    "dequeue",
    "acquire",
    "release",
];

/// The workloads that can read a key.
const READABLE: [&str; 5] = ["register", "rw-register", "list-append", "set", "counter"];

/// The workloads' own keys all have a digit. Such a key of a scenario gets this prefix.
const OWN_KEY_PREFIX: &str = "step-";

const KEY_BYTES_MAX: usize = 32;

/// Stands for all accounts of the workload `bank`.
const ACCOUNTS: &str = "accounts";

/// One access to one key, as a step writes it.
#[derive(Debug, Clone)]
struct KeyAccessStep {
    verb: &'static str,
    key: String,
    argument: OperationArgument,
    /// The pass of `repeat` that has this key to itself, from the second on.
    pass: Option<u32>,
}

/// What the steps so far have done with their keys.
#[derive(Default)]
pub(super) struct KeyUses {
    /// The name of each key's workload.
    workloads: BTreeMap<String, &'static str>,
    /// The keys that a later transaction reads.
    in_transactions: BTreeSet<String>,
    /// The values by which the checker tells the writes of a key apart.
    unique_values: BTreeSet<(String, i64)>,
    /// The keys of the steps before `repeat`, which all passes share.
    shared: BTreeSet<String>,
    /// The number of the current pass, or 0 before `repeat`.
    pass: u32,
}

fn read_value(words: &mut Words<'_>) -> Result<i64, String> {
    let value = words.integer("a value")?;
    // Some protocols cannot tell 0 from a missing value.
    if !(1..=i32::MAX.into()).contains(&value) {
        return Err(format!("a value must be between 1 and {}", i32::MAX));
    }
    Ok(value)
}

fn read_key(words: &mut Words<'_>) -> Result<String, String> {
    let key = words.require("a key, such as `x`")?;
    let is_plain = key.starts_with(|it: char| it.is_ascii_alphabetic())
        && key.chars().all(|it| it.is_ascii_alphanumeric() || it == '_' || it == '-');
    if !is_plain || key.len() > KEY_BYTES_MAX || KEYWORDS.contains(&key) {
        return Err(format!(
            "`{key}` cannot be a key; use a word such as `x`, of at most {KEY_BYTES_MAX} letters and digits"
        ));
    }
    Ok(key.to_owned())
}

fn read_access(words: &mut Words<'_>, verbs: &[&'static str]) -> Result<KeyAccessStep, String> {
    let word = words.require("a request, such as `read x`")?;
    let Some(verb) = verbs.iter().copied().find(|verb| *verb == word) else {
        return Err(format!("`{word}` cannot stand here{}", suggest_or_list(word, verbs)));
    };
    let key = read_key(words)?;
    let argument = match verb {
        "write" | "add" | "append" | "enqueue" | "increment" => {
            OperationArgument::Value(read_value(words)?)
        }
        "cas" if words.skip("nothing") => OperationArgument::Pair(None, read_value(words)?),
        "cas" => OperationArgument::Pair(Some(read_value(words)?), read_value(words)?),
        _ => OperationArgument::None,
    };
    Ok(KeyAccessStep { verb, key, argument, pass: None })
}

fn read_transaction(words: &mut Words<'_>) -> Result<Vec<KeyAccessStep>, String> {
    const VERBS: [&str; 3] = ["read", "write", "append"];
    let mut accesses = vec![read_access(words, &VERBS)?];
    while words.skip(",") {
        accesses.push(read_access(words, &VERBS)?);
    }
    Ok(accesses)
}

impl KeyAccessStep {
    /// Returns the workloads that have such an access, best first.
    fn workloads(&self, is_in_transaction: bool) -> &'static [&'static str] {
        match self.verb {
            "read" if is_in_transaction => &["rw-register", "list-append"],
            "read" => &READABLE,
            "write" if is_in_transaction => &["rw-register"],
            "write" => &["register", "rw-register"],
            "cas" | "delete" => &["register"],
            "add" => &["set"],
            "increment" => &["counter"],
            "append" => &["list-append"],
            "enqueue" | "dequeue" => &["queue"],
            _ => &["lock"],
        }
    }

    fn value(&self) -> Option<i64> {
        match self.argument {
            OperationArgument::Value(value) => Some(value),
            _ => None,
        }
    }

    fn stored_key(&self) -> Arc<str> {
        let has_digit = self.key.contains(|it: char| it.is_ascii_digit());
        match self.pass {
            Some(pass) => format!("pass{pass}-{}", self.key).into(),
            None if has_digit => format!("{OWN_KEY_PREFIX}{}", self.key).into(),
            None => self.key.as_str().into(),
        }
    }

    fn to_micro_op(&self, workload: &str) -> ClientMicroOp {
        let key = self.stored_key();
        let value = self.value().unwrap_or_default();
        match self.verb {
            "read" if workload == "list-append" => ClientMicroOp::ReadList { key },
            "read" => ClientMicroOp::Read { key },
            "write" => ClientMicroOp::Write { key, value },
            "append" => ClientMicroOp::Append { key, value },
            "enqueue" => ClientMicroOp::Enqueue { key, value },
            "dequeue" => ClientMicroOp::Dequeue { key },
            "acquire" => ClientMicroOp::Acquire { key },
            _ => ClientMicroOp::Release { key },
        }
    }
}

fn to_request(accesses: &[KeyAccessStep], workload: &RunWorkload) -> StoreRequest {
    let first = &accesses[0];
    if let Some(kind) = workload.object_workload_kind() {
        let function = match first.verb {
            "read" => kind.read_function(),
            "cas" => ClientFunction::Cas,
            "add" => ClientFunction::AddElement,
            "increment" => ClientFunction::Increment,
            _ => ClientFunction::Write,
        };
        return ClientOperation::new(function, first.stored_key(), first.argument).into();
    }
    if matches!(workload, RunWorkload::Queue(_) | RunWorkload::Lock(_)) {
        return ClientTransaction::from_single_op(first.to_micro_op(workload.name())).into();
    }
    let micro_ops = accesses.iter().map(|it| it.to_micro_op(workload.name()));
    ClientTransaction::new(Vec::from_iter(micro_ops)).into()
}

impl KeyUses {
    pub(super) fn begin_first_pass(&mut self) {
        self.pass = 1;
    }

    pub(super) fn begin_next_pass(&mut self) {
        self.pass += 1;
        self.unique_values.retain(|(key, _)| self.shared.contains(key));
    }

    /// Makes the key of `access` a new one in each pass, unless a step before `repeat` has used it.
    fn assign_to_pass(&mut self, access: &mut KeyAccessStep) {
        if self.pass == 0 {
            self.shared.insert(access.key.clone());
        } else if self.pass > 1 && !self.shared.contains(&access.key) {
            access.pass = Some(self.pass);
        }
    }

    /// Gives each key of `steps` the workload of its most particular use, so that a read may come first.
    pub(super) fn look_ahead(&mut self, steps: &[String]) {
        for step in steps {
            let mut words = Words::new(without_comment(step));
            for prefix in ["begin", "wait", "for"] {
                words.skip(prefix);
            }
            let is_transaction = words.skip("txn");
            let accesses = if is_transaction {
                read_transaction(&mut words)
            } else {
                read_access(&mut words, &REQUEST_VERBS).map(|it| vec![it])
            };
            for access in accesses.unwrap_or_default() {
                if let [only] = access.workloads(is_transaction) {
                    self.workloads.entry(access.key).or_insert(only);
                } else if is_transaction && access.verb == "read" {
                    self.in_transactions.insert(access.key);
                }
            }
        }
    }
}

impl StepParser<'_> {
    /// Parses a request and its clauses. If it `stays_open`, also returns its name.
    pub(super) fn request(
        &mut self,
        words: &mut Words<'_>,
        stays_open: bool,
    ) -> Result<(ScenarioRequest, Option<String>), String> {
        self.require_client()?;
        let is_transaction = words.skip("txn");
        let mut accesses = Vec::new();
        let (request, workload) = if words.skip("move") {
            (self.transfer(words)?, self.find_workload(&["bank"], "move")?)
        } else {
            accesses = if is_transaction {
                read_transaction(words)?
            } else {
                vec![read_access(words, &REQUEST_VERBS)?]
            };
            for access in &mut accesses {
                self.keys.assign_to_pass(access);
            }
            self.assign_to_workload(&accesses, is_transaction)?
        };
        let mut step = ScenarioRequest {
            request,
            workload,
            node: None,
            name: None,
            client: None,
            expected: Vec::new(),
            within_ms: None,
        };
        let request_name = self.read_clauses(words, &mut step, stays_open)?;
        let workload = self.plan.workload.component_workloads()[workload].name();
        check_expectations(&mut step, workload)?;
        self.note_uses(accesses, workload)?;
        Ok((step, request_name))
    }

    fn read_clauses(
        &mut self,
        words: &mut Words<'_>,
        step: &mut ScenarioRequest,
        stays_open: bool,
    ) -> Result<Option<String>, String> {
        let mut request_name = None;
        loop {
            if step.node.is_none() && words.skip("at") {
                let choice = self.choice(words)?;
                if !self.is_one_node(&choice) {
                    return Err("a request goes to one node; write a step for each".into());
                }
                step.node = Some(choice);
            } else if step.name.is_none() && words.skip("as") {
                step.name = Some(self.define_name(words, NameKind::Node)?);
            } else if step.client.is_none() && words.skip("by") {
                step.client = Some(words.require("a name for the client")?.to_owned());
            } else if step.expected.is_empty() && words.skip("expect") {
                step.expected = words.expected_results()?;
            } else if step.within_ms.is_none() && words.skip("within") {
                step.within_ms = Some(words.time_ms()?);
            } else if stays_open && request_name.is_none() && words.skip("named") {
                request_name = Some(self.define_name(words, NameKind::OpenRequest)?);
            } else {
                let clauses = ["at", "as", "by", "expect", "within", "named"];
                words.finish(&clauses[..if stays_open { 6 } else { 5 }])?;
                return Ok(request_name);
            }
        }
    }

    fn transfer(&self, words: &mut Words<'_>) -> Result<StoreRequest, String> {
        let amount = read_value(words)?;
        let mut account = |preposition: &str| {
            let name = if words.skip(preposition) { words.take() } else { None };
            let known = BANK_ACCOUNTS.into_iter().find(|account| Some(*account) == name);
            known.ok_or("write `move 5 from a0 to a1`; the accounts are a0 to a7")
        };
        let from = account("from")?;
        let to = account("to")?;
        if from == to {
            return Err("name two different accounts".into());
        }
        Ok(ClientTransaction::transfer(from.into(), to.into(), amount, BANK_OPENING_BALANCE).into())
    }

    /// Returns the index of the first of the `wanted` workloads that the plan has.
    fn find_workload(&self, wanted: &[&str], verb: &str) -> Result<usize, String> {
        let parts = self.plan.workload.component_workloads();
        let found = wanted.iter().find_map(|name| parts.iter().position(|it| it.name() == *name));
        if let Some(index) = found {
            return Ok(index);
        }
        let name = wanted[0];
        self.check_store_has(verb, name, Options::default())?;
        Err(format!("this `{verb}` needs the workload `{name}`; add `--workload {name}`"))
    }

    /// Checks that the store could run `workload`, so that no message proposes an option in vain.
    fn check_store_has(&self, verb: &str, workload: &str, options: Options) -> Result<(), String> {
        let Some(workload) = RunWorkload::from_name(workload, options) else { return Ok(()) };
        let support = workload.check_supported_by(&self.plan.system);
        support.map_err(|why| format!("this `{verb}` cannot be sent: {why}"))
    }

    fn assign_to_workload(
        &self,
        accesses: &[KeyAccessStep],
        is_transaction: bool,
    ) -> Result<(StoreRequest, usize), String> {
        let first = &accesses[0];
        if first.verb == "read" && first.key == ACCOUNTS && !is_transaction {
            let accounts = BANK_ACCOUNTS.map(Into::into);
            let request = ClientTransaction::read_balances(accounts, BANK_OPENING_BALANCE);
            return Ok((request.into(), self.find_workload(&["bank"], "read accounts")?));
        }
        let mut wanted = first.workloads(is_transaction).to_vec();
        for access in accesses {
            let is_transactional =
                is_transaction || self.keys.in_transactions.contains(&access.key);
            wanted.retain(|it| access.workloads(is_transactional).contains(it));
            if let Some(own) = self.keys.workloads.get(&access.key) {
                if !access.workloads(is_transaction).contains(own) {
                    let KeyAccessStep { key, verb, .. } = access;
                    let place = if is_transaction { " in a transaction" } else { "" };
                    return Err(format!(
                        "`{key}` is a key of the workload `{own}`, which has no `{verb}`{place}; use another key"
                    ));
                }
                wanted.retain(|it| it == own);
            }
        }
        if wanted.is_empty() {
            return Err(
                "a transaction has either lists or registers; use `append` or `write`, not both"
                    .into(),
            );
        }
        let index = self.find_workload(&wanted, if is_transaction { "txn" } else { first.verb })?;
        self.check_optional_operation(first)?;
        Ok((to_request(accesses, self.plan.workload.component_workloads()[index]), index))
    }

    /// The set-up tries only the operations that the workload has, and the checker expects no others.
    fn check_optional_operation(&self, access: &KeyAccessStep) -> Result<(), String> {
        let parts = self.plan.workload.component_workloads();
        let mut registers =
            parts.iter().filter(|it| it.name() == "register").map(|it| it.options());
        let option = match access.verb {
            "cas" if !registers.any(|it| it.cas_percent > 0) => "--cas",
            "delete" if !registers.any(|it| it.deletes_percent > 0) => "--deletes",
            _ => "",
        };
        if option == "--cas" {
            let options = Options { cas_percent: 20, ..Options::default() };
            self.check_store_has("cas", "register", options)?;
        }
        if option == "--deletes" && !self.plan.system.spec().supports_deletes {
            return Err(format!("{} has no `delete`", self.plan.system.name_without_deletes()));
        }
        if !option.is_empty() {
            return Err(format!(
                "this run has no `{}`; if the store's client has it, add `{option} 20`",
                access.verb
            ));
        }
        let expects_nothing = matches!(access.argument, OperationArgument::Pair(None, _));
        if expects_nothing && !self.plan.system.spec().supports_cas_on_absent_keys {
            return Err("this store's `cas` cannot expect `nothing`; write the key first".into());
        }
        Ok(())
    }

    fn note_uses(
        &mut self,
        accesses: Vec<KeyAccessStep>,
        workload: &'static str,
    ) -> Result<(), String> {
        let needs_unique_values = !["register", "counter"].contains(&workload);
        for access in accesses {
            if let Some(value) = access.value()
                && needs_unique_values
                && !self.keys.unique_values.insert((access.key.clone(), value))
            {
                let key = access.key;
                let other = if self.keys.pass > 1 {
                    "a key that no step before `repeat` has"
                } else {
                    "another value"
                };
                return Err(format!("`{key}` gets the value {value} twice; use {other}"));
            }
            self.keys.workloads.insert(access.key, workload);
        }
        Ok(())
    }
}

/// The shape of what a request reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadShape {
    /// A number, or nothing.
    Number,
    List,
    /// A list whose order has no meaning.
    Set,
}

fn shapes_of_reads(request: &StoreRequest) -> Vec<ReadShape> {
    match request {
        StoreRequest::Operation(operation) => match operation.f {
            ClientFunction::Read | ClientFunction::ReadCounter => vec![ReadShape::Number],
            ClientFunction::ReadSet => vec![ReadShape::Set],
            _ => Vec::new(),
        },
        StoreRequest::Transaction(transaction) => {
            let shape = |micro_op: &ClientMicroOp| match micro_op {
                ClientMicroOp::Read { .. } | ClientMicroOp::Dequeue { .. } => {
                    Some(ReadShape::Number)
                }
                ClientMicroOp::ReadList { .. } => Some(ReadShape::List),
                _ => None,
            };
            transaction.micro_ops().iter().filter_map(shape).collect()
        }
    }
}

/// Returns what `request` has read as one value, in the form in which a step expects it. `reads` has
/// the result of each of its reads.
pub(crate) fn to_step_value(request: &StoreRequest, mut reads: Vec<Value>) -> Value {
    let initial: Value = match request {
        StoreRequest::Operation(it) if it.f == ClientFunction::ReadCounter => 0.into(),
        StoreRequest::Transaction(it)
            if let TransactionPurpose::Balances { opening } = it.purpose() =>
        {
            (*opening).into()
        }
        _ => Value::Null,
    };
    for (read, shape) in reads.iter_mut().zip(shapes_of_reads(request)) {
        match (shape, &mut *read) {
            (ReadShape::Set, Value::Array(elements)) => elements.sort_by_key(Value::as_i64),
            (ReadShape::Set | ReadShape::List, Value::Null) => *read = Value::Array(Vec::new()),
            (ReadShape::Number, Value::Null) => read.clone_from(&initial),
            _ => {}
        }
    }
    if reads.len() > 1 { reads.into() } else { reads.pop().unwrap_or_default() }
}

/// Refuses a result that the request cannot have, as every run would violate it.
fn check_expectations(step: &mut ScenarioRequest, workload: &str) -> Result<(), String> {
    let shapes = shapes_of_reads(&step.request);
    let is_cas = step.request.operation().is_ok_and(|it| it.f == ClientFunction::Cas);
    let fits = |(value, shape): (&Value, &ReadShape)| match value {
        Value::Array(items) => *shape != ReadShape::Number && items.iter().all(Value::is_number),
        Value::Number(_) => *shape == ReadShape::Number,
        _ => true,
    };
    for expected in &mut step.expected {
        let value = match expected {
            ExpectedResult::Outcome(RequestOutcome::Mismatch) if !is_cas => {
                return Err("only `cas` can have the result `mismatch`; expect `refused`".into());
            }
            ExpectedResult::Outcome(_) => continue,
            ExpectedResult::Value(value) => value,
        };
        let reads = match (&*value, shapes.len()) {
            (_, 0) => return Err("this request reads nothing; expect `ok` or `refused`".into()),
            (Value::Array(items), 2..) => items.clone(),
            _ => vec![value.clone()],
        };
        if reads.len() != shapes.len() {
            let n_reads = shapes.len();
            return Err(format!(
                "this request has {n_reads} reads; expect a list of their results, as in `[1, nothing]`"
            ));
        }
        if !reads.iter().zip(&shapes).all(fits) {
            let example = if shapes[0] == ReadShape::Number { "1" } else { "[1, 2]" };
            return Err(format!(
                "a read of the workload `{workload}` has a result such as `{example}`"
            ));
        }
        *value = to_step_value(&step.request, reads);
    }
    Ok(())
}
