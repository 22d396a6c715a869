//! Writes the recorded requests as a plan's script, with keys and values that any store accepts.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;
use squall_checker::sorting::LightSort as _;
use squall_workloads::ClientFunction;

use super::clients::assign_clients;
use super::clock::ReplayClock;
use super::nodes::RecordedNodes;
use super::requests::{RecordedLoad, RecordedStep, ScriptableWorkload};
use crate::plan::ScriptedFunction::{Cas, Read, Write};
use crate::plan::{BANK_ACCOUNTS, RunPlan, ScriptedOperation};

const REQUESTS_MAX: usize = 300_000;
const KEY_BYTES_MAX: usize = 24;
const CLIENTS_MIN: u32 = 3;

/// The time for the writes of the initial state: for each, and after the last.
const INITIAL_WRITE_US: u64 = 10_000;
const INITIAL_STATE_MS: u64 = 500;

/// The recorded requests that a plan's store supports.
pub(in crate::jobs::replay) struct ScriptDraft<'a> {
    load: &'a RecordedLoad<'a>,
    initial: Vec<RecordedStep>,
    clients: BTreeMap<u64, u32>,
}

fn is_delete(step: &RecordedStep) -> bool {
    step.f == Write && step.value.is_null()
}

impl RecordedLoad<'_> {
    pub(in crate::jobs::replay) fn has_deletes(&self) -> bool {
        self.steps().any(is_delete)
    }

    /// Leaves out what the store of `plan` cannot do, and sets the options of its workload.
    pub(in crate::jobs::replay) fn draft_script(
        &mut self,
        plan: &mut RunPlan,
        nodes: &RecordedNodes,
    ) -> ScriptDraft<'_> {
        let initial =
            if self.history.header.is_none() { self.initial_writes() } else { Vec::new() };
        if !plan.system.spec().operations.contains(&ClientFunction::Cas) {
            self.leave_out("as the store has no compare-and-set", |it| it.steps[0].f == Cas);
        }
        if plan.workload.options().deletes_percent == 0 {
            self.leave_out("as the store has no delete", |it| is_delete(&it.steps[0]));
        }
        if self.workload == ScriptableWorkload::Bank {
            let accounts = rename_keys(self);
            self.leave_out("as Squall's bank has only 8 accounts", |it| {
                it.steps.iter().any(|step| step.f != Read && !accounts.contains_key(&step.key))
            });
        }
        let mut numbers = 0..;
        self.leave_out("as a replay has at most 300 000", |_| numbers.next() >= Some(REQUESTS_MAX));
        let clients = assign_clients(self, nodes, plan.system.n_nodes_for_clients().max(1));
        let used = self.requests.iter().map(|it| clients[&it.operation.process].saturating_add(1));
        plan.lasting_keys = 0;
        plan.aimed_clients = false;
        plan.aimed_requests.clear();
        plan.schedule.iter_mut().for_each(|injection| injection.quiet = false);
        let options = plan.workload.options_mut();
        options.clients = used.fold(CLIENTS_MIN, u32::max);
        options.clients_per_key = CLIENTS_MIN;
        // Any share makes the run test that the client has the operation.
        options.cas_percent = self.steps().any(|it| it.f == Cas).into();
        options.deletes_percent = self.has_deletes().into();
        ScriptDraft { load: self, initial, clients }
    }
}

impl ScriptDraft<'_> {
    /// Returns the time that the initial state needs, if a client leaves `gap_ns` between requests.
    pub(in crate::jobs::replay) fn setup_ms(&self, gap_ns: u64) -> u64 {
        match self.initial.len() as u64 {
            0 => 0,
            count => count * INITIAL_WRITE_US.max(gap_ns / 1_000) / 1_000 + INITIAL_STATE_MS,
        }
    }

    pub(in crate::jobs::replay) fn n_requests_of_busiest_client(&self) -> u64 {
        let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
        for request in &self.load.requests {
            *counts.entry(self.clients[&request.operation.process]).or_default() += 1;
        }
        counts.into_values().max().unwrap_or(0)
    }

    pub(in crate::jobs::replay) fn to_script(&self, clock: &ReplayClock) -> Vec<ScriptedOperation> {
        let keys = rename_keys(self.load);
        let values = self.renumber_values();
        let scripted = |step: &RecordedStep, client: u32, at_us: u64| ScriptedOperation {
            client,
            at_us,
            f: step.f,
            key: keys.get(&step.key).unwrap_or(&step.key).clone(),
            value: values.get(&step.value).copied().filter(|_| step.f != Read),
            expected: values.get(&step.expected).copied(),
        };
        let mut script = Vec::from_iter(
            self.initial
                .iter()
                .zip(0..)
                .map(|(step, index)| scripted(step, 0, index * INITIAL_WRITE_US)),
        );
        // Two requests of a client at the same time would be one transaction.
        let mut free_us: BTreeMap<u32, u64> = BTreeMap::new();
        let mut requests = Vec::from_iter(&self.load.requests);
        requests.light_sort_by_key(|it| it.operation.invoked_ns);
        for request in requests {
            let client = self.clients[&request.operation.process];
            let free_us = free_us.entry(client).or_default();
            let at_us = clock.at_us(request.time_ns).max(*free_us);
            *free_us = at_us + 1;
            script.extend(request.steps.iter().map(|step| scripted(step, client, at_us)));
        }
        script
    }

    /// Small integers and amounts stay as they are. Each other value gets an unused number.
    fn renumber_values(&self) -> HashMap<&Value, i64> {
        let has_amounts =
            matches!(self.load.workload, ScriptableWorkload::Counter | ScriptableWorkload::Bank);
        let own_number =
            |value: &Value| value.as_i64().filter(|it| has_amounts || i32::try_from(*it).is_ok());
        let writes = self.initial.iter().chain(self.load.steps()).filter(|it| it.f != Read);
        let values = Vec::from_iter(
            writes.flat_map(|it| [&it.expected, &it.value]).filter(|it| !it.is_null()),
        );
        let taken = BTreeSet::from_iter(values.iter().copied().filter_map(own_number));
        let mut unused = (1..).filter(|number| !taken.contains(number));
        let mut numbers = HashMap::new();
        for value in values {
            numbers
                .entry(value)
                .or_insert_with(|| own_number(value).or_else(|| unused.next()).unwrap_or_default());
        }
        numbers
    }
}

/// Returns new names that sort as the keys do, or none if the keys are plain words.
fn rename_keys(load: &RecordedLoad<'_>) -> BTreeMap<String, String> {
    let is_bank = load.workload == ScriptableWorkload::Bank;
    let keys =
        BTreeSet::from_iter(load.steps().filter(|it| !is_bank || it.f != Read).map(|it| &it.key));
    let mut keys = Vec::from_iter(keys.into_iter().cloned());
    keys.light_sort_by_key(|key| key.parse::<i128>().unwrap_or(i128::MAX));
    if is_bank {
        return keys.into_iter().zip(BANK_ACCOUNTS.map(str::to_owned)).collect();
    }
    let is_plain = |key: &String| {
        key.len() <= KEY_BYTES_MAX
            && key.starts_with(|it: char| it.is_ascii_lowercase())
            && key.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-')
    };
    if keys.iter().all(is_plain) {
        return BTreeMap::new();
    }
    let own: Option<Vec<u32>> = keys.iter().map(|key| key.parse().ok()).collect();
    let own = own.filter(|numbers| numbers.is_sorted_by(|one, next| one < next));
    let numbers = own.unwrap_or_else(|| (0..).take(keys.len()).collect());
    let width = numbers.last().map_or(1, |last| last.to_string().len());
    keys.into_iter().zip(numbers.iter().map(|number| format!("k{number:0width$}"))).collect()
}
