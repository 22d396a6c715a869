//! Looks for one linearization of all registers that also keeps the order of each client.
//!
//! Linearizability is no longer local once clients keep their order at equal times, and deciding it
//! is as hard as sequential consistency. Most histories are easy, though. This search executes the
//! operations in one sweep through time, and branches only where equal times leave the order of two
//! writes open. It handles reads and writes of unique values, and can only prove a history valid.
//!
//! As in [`zones`](super::zones), a *cluster* is a write with the reads of its value.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::RegisterEffect;
use super::value_index::ValueIndex;
use crate::history::History;
use crate::history::by_key::OperationsByKey;
use crate::history::operation::{NEVER_NS, OpFunction, Operation, Outcome};
use crate::history::values::ValueId;

/// A wrong choice shows within one tick of the clock, so older choices are forgotten.
const CHOICES_MAX: usize = 256;

/// The search gives up when its credit is spent. Looking at an operation costs one unit, and
/// getting further than ever before earns some.
const CREDIT_MAX: usize = 4_000_000;
const CREDIT_PER_OPERATION: usize = 100;

/// Stands for no operation, and for no cluster.
const NONE: u32 = u32::MAX;

/// Returns true if it finds such a linearization. False proves nothing.
pub(crate) fn finds_order_of_all_clients(history: &History) -> bool {
    ClientOrderSweep::new(history).is_some_and(ClientOrderSweep::run)
}

struct SweptCluster {
    first_return_ns: u64,
    last_invocation_ns: u64,
    register: u32,
    n_reads_left: u32,
    has_write: bool,
    is_written: bool,
}

impl SweptCluster {
    fn new(register: u32) -> SweptCluster {
        SweptCluster {
            first_return_ns: NEVER_NS,
            last_invocation_ns: 0,
            register,
            n_reads_left: 0,
            has_write: false,
            is_written: false,
        }
    }
}

struct SweptRegister {
    /// The cluster whose value the register holds.
    current: u32,
    /// The clusters that have a write, by their first returns.
    clusters: Vec<u32>,
    /// The length of the written prefix of `clusters`.
    n_written: usize,
}

/// The state before a write that was chosen from several.
struct WriteChoice {
    ready: Vec<u32>,
    n_started: usize,
    n_executed: usize,
    untried: Vec<u32>,
    /// The operations executed since, each with the state of its register before.
    undo: Vec<RegisterUndo>,
}

struct RegisterUndo {
    operation: u32,
    current: u32,
    n_written: usize,
}

#[derive(PartialEq, Eq)]
enum SweepReadiness {
    Blocked,
    /// If the history is valid, it is so with this operation next.
    Safe,
    /// The operation is a write that another one may have to precede.
    Contested,
}

struct ClientOrderSweep<'a> {
    operations: &'a [Operation],
    clusters: Vec<SweptCluster>,
    registers: Vec<SweptRegister>,
    /// For each operation, its cluster, and the next operation of its client.
    cluster_of: Vec<u32>,
    next_of: Vec<u32>,
    /// The first operation of each client, by time.
    starts: Vec<u32>,
    n_started: usize,
    n_executed: usize,
    /// The operations whose clients have nothing earlier left.
    ready: Vec<u32>,
    choices: VecDeque<WriteChoice>,
}

impl<'a> ClientOrderSweep<'a> {
    fn new(history: &'a History) -> Option<ClientOrderSweep<'a>> {
        let mut sweep = ClientOrderSweep {
            operations: &history.operations,
            clusters: Vec::new(),
            registers: Vec::new(),
            cluster_of: vec![NONE; history.operations.len()],
            next_of: vec![NONE; history.operations.len()],
            starts: Vec::new(),
            n_started: 0,
            n_executed: 0,
            ready: Vec::new(),
            choices: VecDeque::new(),
        };
        let by_key = OperationsByKey::new(history);
        for key in by_key.keys() {
            sweep.add_register(history, by_key.indices(key))?;
        }
        drop(by_key);
        sweep.link_clients(history)?;
        Some(sweep)
    }

    /// Adds the clusters of one key. Returns `None` if a value is written twice, or an operation is
    /// neither a read nor a write.
    fn add_register(&mut self, history: &History, indices: &[u32]) -> Option<()> {
        let register = self.registers.len() as u32;
        let initial = self.clusters.len() as u32;
        self.clusters.push(SweptCluster { has_write: true, ..SweptCluster::new(register) });
        let mut numbers = ValueIndex::new(indices.len());
        numbers.get_or_insert(ValueId::NULL, initial);
        let mut written = Vec::new();
        for &index in indices {
            let operation = &self.operations[index as usize];
            let value = match RegisterEffect::from_operation(history, operation) {
                RegisterEffect::Observed(value) if operation.f == OpFunction::Read => value,
                RegisterEffect::Wrote(value) => value,
                RegisterEffect::NoEffect => continue,
                _ => return None,
            };
            let number = numbers.get_or_insert(value, self.clusters.len() as u32);
            if number as usize == self.clusters.len() {
                self.clusters.push(SweptCluster::new(register));
            }
            self.cluster_of[index as usize] = number;
            let cluster = &mut self.clusters[number as usize];
            cluster.first_return_ns = cluster.first_return_ns.min(operation.returned_ns);
            cluster.last_invocation_ns = cluster.last_invocation_ns.max(operation.invoked_ns);
            if operation.f == OpFunction::Read {
                cluster.n_reads_left += 1;
            } else if cluster.has_write {
                return None;
            } else {
                cluster.has_write = true;
                written.push(number);
            }
        }
        written.sort_by_key(|it| self.clusters[*it as usize].first_return_ns);
        self.registers.push(SweptRegister { current: initial, clusters: written, n_written: 0 });
        Some(())
    }

    /// Chains the operations that need a place in the order. Returns `None` if those of a client
    /// overlap. Twins keep the order of their rows, which only adds a constraint.
    fn link_clients(&mut self, history: &History) -> Option<()> {
        for mut own in history.operations_by_client() {
            own.retain(|index| self.needs_place(*index));
            let mut free_ns = 0;
            for operation in own.iter().map(|index| &self.operations[*index as usize]) {
                if operation.invoked_ns < free_ns {
                    return None;
                }
                free_ns = operation.returned_ns().unwrap_or(operation.invoked_ns);
            }
            for pair in own.windows(2) {
                self.next_of[pair[0] as usize] = pair[1];
            }
            self.starts.extend(own.first());
        }
        self.starts.sort_by_key(|index| self.operations[*index as usize].invoked_ns);
        Some(())
    }

    /// A write that nobody saw, and whose outcome is unknown, may never have happened.
    fn needs_place(&self, index: u32) -> bool {
        let number = self.cluster_of[index as usize];
        let is_certain = self.operations[index as usize].outcome == Outcome::Ok;
        number != NONE && (is_certain || self.clusters[number as usize].n_reads_left > 0)
    }

    fn run(mut self) -> bool {
        let mut credit = CREDIT_MAX;
        let mut n_furthest = 0;
        loop {
            let now_ns = self.advance_time();
            if self.ready.is_empty() {
                return true;
            }
            let Some(left) = credit.checked_sub(self.ready.len()) else { return false };
            if !self.execute_safe_operations(now_ns) && !self.execute_contested_write(now_ns) {
                return false;
            }
            let n_gained = self.n_executed.saturating_sub(n_furthest);
            n_furthest += n_gained;
            credit = CREDIT_MAX.min(left + n_gained * CREDIT_PER_OPERATION);
        }
    }

    /// Returns the earliest time at which a remaining operation returns. The next operation in the
    /// order must be invoked by then.
    fn advance_time(&mut self) -> u64 {
        let operations = self.operations;
        loop {
            let returns = self.ready.iter().map(|index| operations[*index as usize].returned_ns);
            let now_ns = returns.min().unwrap_or(NEVER_NS);
            match self.starts.get(self.n_started) {
                Some(&start) if operations[start as usize].invoked_ns <= now_ns => {
                    self.n_started += 1;
                    self.make_ready(start);
                }
                _ => return now_ns,
            }
        }
    }

    /// An operation of unknown outcome precedes nothing, so its successor is ready too.
    fn make_ready(&mut self, mut index: u32) {
        while index != NONE {
            self.ready.push(index);
            if self.operations[index as usize].returned_ns != NEVER_NS {
                return;
            }
            index = self.next_of[index as usize];
        }
    }

    fn readiness(&self, index: u32, now_ns: u64) -> SweepReadiness {
        let operation = &self.operations[index as usize];
        if operation.invoked_ns > now_ns {
            return SweepReadiness::Blocked;
        }
        let number = self.cluster_of[index as usize];
        let own = &self.clusters[number as usize];
        let register = &self.registers[own.register as usize];
        if operation.f == OpFunction::Read {
            return if register.current == number {
                SweepReadiness::Safe
            } else {
                SweepReadiness::Blocked
            };
        }
        if self.clusters[register.current as usize].n_reads_left > 0 {
            return SweepReadiness::Blocked;
        }
        if own.n_reads_left == 0 {
            return SweepReadiness::Safe;
        }
        let others = register.clusters[register.n_written..].iter().filter(|it| **it != number);
        let others = others.map(|it| &self.clusters[*it as usize]).filter(|it| !it.is_written);
        for other in others.take_while(|it| it.first_return_ns <= own.last_invocation_ns) {
            if other.first_return_ns < own.last_invocation_ns {
                return SweepReadiness::Blocked;
            }
            if other.last_invocation_ns <= own.first_return_ns {
                return SweepReadiness::Contested;
            }
        }
        SweepReadiness::Safe
    }

    /// Returns whether it executed any.
    fn execute_safe_operations(&mut self, now_ns: u64) -> bool {
        let n_before = self.n_executed;
        let mut place = 0;
        while let Some(&index) = self.ready.get(place) {
            if self.readiness(index, now_ns) == SweepReadiness::Safe {
                self.execute(place);
            } else {
                place += 1;
            }
        }
        self.n_executed > n_before
    }

    /// Executes one of the contested writes. Without any, returns to the last choice that has an
    /// untried write, and returns false if there is no such choice.
    fn execute_contested_write(&mut self, now_ns: u64) -> bool {
        let mut untried = self.ready.clone();
        untried.retain(|index| self.readiness(*index, now_ns) == SweepReadiness::Contested);
        // The write whose reads are over first is tried first.
        untried.sort_by_key(|index| {
            let cluster = &self.clusters[self.cluster_of[*index as usize] as usize];
            Reverse((cluster.last_invocation_ns, cluster.first_return_ns, *index))
        });
        if self.choices.len() == CHOICES_MAX {
            self.choices.pop_front();
        }
        self.choices.push_back(WriteChoice {
            ready: self.ready.clone(),
            n_started: self.n_started,
            n_executed: self.n_executed,
            untried,
            undo: Vec::new(),
        });
        while let Some(mut choice) = self.choices.pop_back() {
            self.restore(&mut choice);
            if let Some(write) = choice.untried.pop() {
                self.choices.push_back(choice);
                let place = self.ready.iter().position(|it| *it == write);
                self.execute(place.expect("a contested write is ready"));
                return true;
            }
        }
        false
    }

    /// Executes the operation at this place in `ready`.
    fn execute(&mut self, place: usize) {
        let index = self.ready.swap_remove(place);
        let operation = &self.operations[index as usize];
        let number = self.cluster_of[index as usize];
        let cluster = &mut self.clusters[number as usize];
        let register = &mut self.registers[cluster.register as usize];
        if let Some(choice) = self.choices.back_mut() {
            let SweptRegister { current, n_written, .. } = *register;
            choice.undo.push(RegisterUndo { operation: index, current, n_written });
        }
        if operation.f == OpFunction::Read {
            cluster.n_reads_left -= 1;
        } else {
            cluster.is_written = true;
            register.current = number;
            let rest = register.clusters[register.n_written..].iter();
            register.n_written +=
                rest.take_while(|it| self.clusters[**it as usize].is_written).count();
        }
        self.n_executed += 1;
        if operation.returned_ns != NEVER_NS {
            self.make_ready(self.next_of[index as usize]);
        }
    }

    fn restore(&mut self, choice: &mut WriteChoice) {
        for RegisterUndo { operation, current, n_written } in choice.undo.drain(..).rev() {
            let cluster = &mut self.clusters[self.cluster_of[operation as usize] as usize];
            if self.operations[operation as usize].f == OpFunction::Read {
                cluster.n_reads_left += 1;
            } else {
                cluster.is_written = false;
            }
            let register = &mut self.registers[cluster.register as usize];
            register.current = current;
            register.n_written = n_written;
        }
        self.ready.clone_from(&choice.ready);
        self.n_started = choice.n_started;
        self.n_executed = choice.n_executed;
    }
}
