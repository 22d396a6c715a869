//! Holds the online checker's state for one key: its live clusters and the remains of retired ones.
//! Also implements the retirement pass.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::{
    INITIAL_NS, OnlineCompletion, OnlineRequest, OnlineStateSize, OnlineValue, PendingRegisterOp,
    UncheckableKey, operation_ref,
};
use crate::linearizability::{Certificate, ConflictingValueOps, RegisterOpRef};

/// The online checker's state for one register.
#[derive(Debug)]
pub(super) struct OnlineKeyState {
    name: Option<Arc<str>>,
    /// The state of each value. Never iterated, because its order is arbitrary.
    values: FxHashMap<OnlineValue, WrittenValueState>,
    /// The values that were certainly written and may still legally be read, each with its write
    /// and reads.
    live: Vec<ReadableValue>,
    /// Number of entries in `values` that no read may return: overwritten values and those of
    /// failed writes.
    n_unreadable: usize,
    /// Invocation time and index of each pending operation.
    in_flight: BTreeSet<(i64, u32)>,
    /// Values that were overwritten before this time have been compacted. The checker gives up on
    /// the key if an earlier invocation arrives late, because it has discarded the state needed to
    /// check it.
    compacted_before_ns: i64,
    /// Whether the key is queued for [`OnlineKeyState::compact_overwritten_values`].
    pub(super) is_queued: bool,
    /// Whether this key is no longer checked, because it had a violation or the online checker
    /// cannot handle its operations.
    is_stopped: bool,
}

/// The state of one written value.
#[derive(Debug, Clone, Copy)]
enum WrittenValueState {
    /// The write is pending or indeterminate, and the value has not been read.
    Unread {
        write: RegisterOpRef,
        invoked_ns: i64,
        /// For a compare-and-set, the value that it replaces if it takes effect.
        expected: Option<OnlineValue>,
    },
    /// The value was written and may still be read. Holds its index in `OnlineKeyState::live`.
    Live(usize),
    /// The write definitely failed.
    Failed { write: RegisterOpRef },
    /// The value was certainly overwritten and its state has been compacted, so reading it is a
    /// violation. `by` identifies the operations on the newer value, as evidence for such a
    /// violation.
    Retired { write: RegisterOpRef, returned_first: RegisterOpRef, by: ConflictingValueOps },
}

/// A written value that reads may still return, with a summary of the operations that wrote or read
/// it. Gibbons and Korach call this a cluster. `first` is the operation that completed first, and
/// `last` the one that was invoked last.
#[derive(Debug, Clone, Copy)]
struct ReadableValue {
    value: OnlineValue,
    write: RegisterOpRef,
    write_ns: i64,
    first: RegisterOpRef,
    first_ns: i64,
    last: RegisterOpRef,
    last_ns: i64,
    /// The compare-and-set that certainly replaced this value.
    replaced_by: Option<RegisterOpRef>,
}

impl ReadableValue {
    /// Starts tracking a value that was certainly written. `first_completed` is the operation whose
    /// completion showed this: the write itself, or a read of the value.
    fn new(
        value: OnlineValue,
        write: RegisterOpRef,
        write_invoked_ns: i64,
        first_completed: RegisterOpRef,
        first_completed_ns: i64,
    ) -> ReadableValue {
        ReadableValue {
            value,
            write,
            write_ns: write_invoked_ns,
            first: first_completed,
            first_ns: first_completed_ns,
            last: write,
            last_ns: write_invoked_ns,
            replaced_by: None,
        }
    }

    fn record_completion(&mut self, operation: RegisterOpRef, returned_ns: i64) {
        if returned_ns < self.first_ns {
            (self.first, self.first_ns) = (operation, returned_ns);
        }
    }

    fn record_invocation(&mut self, operation: RegisterOpRef, invoked_ns: i64) {
        if invoked_ns > self.last_ns {
            (self.last, self.last_ns) = (operation, invoked_ns);
        }
    }

    fn conflicts_with(&self, other: &ReadableValue) -> bool {
        self.first_ns < other.last_ns && other.first_ns < self.last_ns
    }

    fn violation_evidence(&self) -> ConflictingValueOps {
        ConflictingValueOps {
            write: self.write,
            returned_first: self.first,
            began_last: self.last,
            shown_by: self.last,
        }
    }
}

impl OnlineKeyState {
    pub(super) fn new(name: Option<Arc<str>>) -> OnlineKeyState {
        OnlineKeyState {
            name,
            values: FxHashMap::from_iter([(OnlineValue::Null, WrittenValueState::Live(0))]),
            live: vec![ReadableValue::new(
                OnlineValue::Null,
                RegisterOpRef::INITIAL,
                INITIAL_NS,
                RegisterOpRef::INITIAL,
                INITIAL_NS,
            )],
            n_unreadable: 0,
            in_flight: BTreeSet::new(),
            compacted_before_ns: INITIAL_NS,
            is_queued: false,
            is_stopped: false,
        }
    }

    pub(super) fn name(&self) -> Option<&Arc<str>> {
        self.name.as_ref()
    }

    pub(super) fn size(&self) -> OnlineStateSize {
        OnlineStateSize {
            live: self.live.len(),
            unread: self.values.len() - self.live.len() - self.n_unreadable,
            retired: self.n_unreadable,
        }
    }

    /// Records an invocation on this key. Returns `Some` if the key can no longer be checked
    /// online, for example because a value is written twice.
    pub(super) fn record_invocation(
        &mut self,
        operation: &PendingRegisterOp,
    ) -> Option<UncheckableKey> {
        if self.is_stopped {
            return None;
        }
        if operation.invoked_ns < self.compacted_before_ns {
            let late_ns = self.compacted_before_ns - operation.invoked_ns;
            return Some(self.mark_uncheckable(format!(
                "an invocation was recorded {late_ns} ns too late: the online checker had already \
                 discarded its state for that part of the history"
            )));
        }
        match operation.request {
            OnlineRequest::Read => {}
            OnlineRequest::Write(value @ OnlineValue::Integer(integer)) => {
                if let Err(abandoned) = self.record_pending_write(operation, value, integer, None) {
                    return Some(abandoned);
                }
            }
            OnlineRequest::Cas {
                expected: expected @ (OnlineValue::Null | OnlineValue::Integer(_)),
                new: new @ OnlineValue::Integer(integer),
            } => {
                if let Err(abandoned) =
                    self.record_pending_write(operation, new, integer, Some(expected))
                {
                    return Some(abandoned);
                }
            }
            OnlineRequest::Cas { .. } => {
                return Some(self.mark_uncheckable(
                    "a compare-and-set uses a value that is not an integer".into(),
                ));
            }
            OnlineRequest::Write(OnlineValue::Null) => {
                return Some(self.mark_uncheckable(
                    "a write of null cannot be distinguished from the initial value".into(),
                ));
            }
            OnlineRequest::Write(OnlineValue::Foreign) => {
                return Some(self.mark_uncheckable("a written value is not an integer".into()));
            }
            OnlineRequest::Other => {
                return Some(self.mark_uncheckable(
                    "an operation is not a read, a write or a compare-and-set".into(),
                ));
            }
        }
        self.in_flight.insert((operation.invoked_ns, operation.index));
        None
    }

    fn record_pending_write(
        &mut self,
        operation: &PendingRegisterOp,
        value: OnlineValue,
        value_as_integer: i64,
        cas_expected: Option<OnlineValue>,
    ) -> Result<(), UncheckableKey> {
        if !matches!(self.values.get(&value), None | Some(WrittenValueState::Failed { .. })) {
            return Err(self.mark_uncheckable(format!(
                "the value {value_as_integer} is written twice, so the online checker cannot tell which \
                 write a read observed"
            )));
        }
        let write = WrittenValueState::Unread {
            write: operation_ref(operation.index),
            invoked_ns: operation.invoked_ns,
            expected: cas_expected,
        };
        let before = self.values.insert(value, write);
        self.n_unreadable -= usize::from(before.is_some());
        Ok(())
    }

    /// Records a completion. Returns a certificate if it proves a violation.
    pub(super) fn complete(
        &mut self,
        operation: &PendingRegisterOp,
        completion: OnlineCompletion,
        returned_ns: i64,
    ) -> Option<Certificate> {
        if self.is_stopped {
            return None;
        }
        self.in_flight.remove(&(operation.invoked_ns, operation.index));
        let violation = match (operation.request, completion) {
            (OnlineRequest::Read, OnlineCompletion::Ok(value)) => {
                self.complete_read(operation, value, returned_ns)
            }
            (OnlineRequest::Write(value), OnlineCompletion::Ok(_)) => {
                self.complete_write(operation, value, returned_ns)
            }
            (
                OnlineRequest::Write(value) | OnlineRequest::Cas { new: value, .. },
                OnlineCompletion::Failed,
            ) => self.record_write_failure(operation, value),
            (OnlineRequest::Cas { expected, new }, OnlineCompletion::Ok(_)) => {
                self.complete_cas(operation, expected, new, returned_ns)
            }
            (OnlineRequest::Cas { new, .. }, OnlineCompletion::Differed(seen)) => {
                let refused = self.record_write_failure(operation, new);
                refused.or_else(|| self.complete_read(operation, seen, returned_ns))
            }
            _ => None,
        };
        if violation.is_some() {
            self.stop_checking();
        }
        violation
    }

    fn complete_read(
        &mut self,
        operation: &PendingRegisterOp,
        value: OnlineValue,
        returned_ns: i64,
    ) -> Option<Certificate> {
        let read = operation_ref(operation.index);
        let index = match self.values.get(&value) {
            None => return Some(Certificate::PhantomRead { read }),
            Some(&WrittenValueState::Failed { write }) => {
                return Some(Certificate::RefusedWriteRead { read, write });
            }
            Some(&WrittenValueState::Retired { write, returned_first, by }) => {
                let stale =
                    ConflictingValueOps { write, returned_first, began_last: read, shown_by: read };
                return Some(Certificate::Overlap { one: stale, other: by });
            }
            Some(&WrittenValueState::Unread { write, invoked_ns, expected }) => {
                let index = self.add_readable_value(ReadableValue::new(
                    value,
                    write,
                    invoked_ns,
                    read,
                    returned_ns,
                ));
                if let Some(violation) = expected.and_then(|expected| {
                    self.record_cas_proven_by_read(write, invoked_ns, expected)
                }) {
                    return Some(violation);
                }
                index
            }
            Some(&WrittenValueState::Live(index)) => index,
        };
        let cluster = &mut self.live[index];
        if returned_ns < cluster.write_ns {
            let write = cluster.write;
            return Some(Certificate::ReadFromTheFuture { read, write });
        }
        cluster.record_completion(read, returned_ns);
        cluster.record_invocation(read, operation.invoked_ns);
        self.find_conflict(index)
    }

    fn complete_write(
        &mut self,
        operation: &PendingRegisterOp,
        value: OnlineValue,
        returned_ns: i64,
    ) -> Option<Certificate> {
        let write = operation_ref(operation.index);
        let index = match self.values.get(&value) {
            Some(&WrittenValueState::Live(index)) => index,
            // The value cannot be retired, because its pending write holds back the watermark, and
            // no other operation writes it.
            _ => self.add_readable_value(ReadableValue::new(
                value,
                write,
                operation.invoked_ns,
                write,
                returned_ns,
            )),
        };
        self.live[index].record_completion(write, returned_ns);
        self.find_conflict(index)
    }

    /// Records a successful compare-and-set by treating it as a read of `expected` followed by a
    /// write of `new`. Returns proof of a violation, if there is one.
    fn complete_cas(
        &mut self,
        operation: &PendingRegisterOp,
        expected: OnlineValue,
        new: OnlineValue,
        returned_ns: i64,
    ) -> Option<Certificate> {
        let found = self.complete_read(operation, expected, returned_ns);
        let found = found.or_else(|| {
            self.record_value_replaced_by_cas(operation_ref(operation.index), expected)
        });
        found.or_else(|| self.complete_write(operation, new, returned_ns))
    }

    /// Records that an unacknowledged compare-and-set took effect, because a read returned its new
    /// value. Returns proof of a violation, if there is one.
    ///
    /// If `expected` has already been overwritten, that is not a violation: the compare-and-set may
    /// have taken effect earlier.
    fn record_cas_proven_by_read(
        &mut self,
        cas: RegisterOpRef,
        invoked_ns: i64,
        expected: OnlineValue,
    ) -> Option<Certificate> {
        let Some(&WrittenValueState::Live(index)) = self.values.get(&expected) else {
            return None;
        };
        self.live[index].record_invocation(cas, invoked_ns);
        self.find_conflict(index).or_else(|| self.record_value_replaced_by_cas(cas, expected))
    }

    /// Records that the compare-and-set `cas` replaced the value `expected`. Returns a violation if
    /// another compare-and-set replaced it too: each value is written only once, so it can be
    /// replaced only once.
    fn record_value_replaced_by_cas(
        &mut self,
        cas: RegisterOpRef,
        expected: OnlineValue,
    ) -> Option<Certificate> {
        let Some(&WrittenValueState::Live(index)) = self.values.get(&expected) else {
            return None;
        };
        let other = self.live[index].replaced_by.replace(cas).filter(|other| *other != cas)?;
        Some(Certificate::ReplacedTwice { one: other, other: cas })
    }

    fn record_write_failure(
        &mut self,
        operation: &PendingRegisterOp,
        value: OnlineValue,
    ) -> Option<Certificate> {
        let write = operation_ref(operation.index);
        if let Some(&WrittenValueState::Live(index)) = self.values.get(&value) {
            // The write had not completed, so only a read can have made its value live.
            let read = self.live[index].first;
            return Some(Certificate::RefusedWriteRead { read, write });
        }
        self.values.insert(value, WrittenValueState::Failed { write });
        self.n_unreadable += 1;
        None
    }

    fn add_readable_value(&mut self, readable: ReadableValue) -> usize {
        let index = self.live.len();
        self.values.insert(readable.value, WrittenValueState::Live(index));
        self.live.push(readable);
        index
    }

    /// Returns proof of a violation if the value at `index` and another readable value must each
    /// have been written before the other. The parent module explains why overwritten values need
    /// no check.
    fn find_conflict(&self, index: usize) -> Option<Certificate> {
        let changed = &self.live[index];
        let mut others = self.live.iter().enumerate().filter(|(other, _)| *other != index);
        let (_, other) = others.find(|(_, other)| other.conflicts_with(changed))?;
        Some(Certificate::Overlap {
            one: other.violation_evidence(),
            other: changed.violation_evidence(),
        })
    }

    /// Frees most of the state of overwritten values, which no read may return any more. Every
    /// invocation before `all_arrived_before_ns` must already have been recorded.
    ///
    /// Returns true if the key should be compacted again later, even if it gets no new operations.
    pub(super) fn compact_overwritten_values(&mut self, all_arrived_before_ns: i64) -> bool {
        let watermark_ns = self
            .in_flight
            .first()
            .map_or(all_arrived_before_ns, |(oldest_ns, _)| all_arrived_before_ns.min(*oldest_ns));
        self.compact_values_overwritten_before(watermark_ns);
        !self.in_flight.is_empty()
            || self.live.iter().any(|cluster| cluster.first_ns >= watermark_ns)
    }

    /// Frees most of the state of each value that was certainly overwritten before `watermark_ns`.
    ///
    /// A value is overwritten if one of its operations completed before an operation on another
    /// value was invoked. That other value must have a completion before `watermark_ns`. The best
    /// candidate is the value with the latest invocation, so only it is tried. It is itself tested
    /// against the runner-up.
    fn compact_values_overwritten_before(&mut self, watermark_ns: i64) {
        let (mut largest, mut second): (Option<ReadableValue>, Option<ReadableValue>) =
            (None, None);
        for cluster in self.live.iter().filter(|cluster| cluster.first_ns < watermark_ns) {
            if largest.is_none_or(|largest| cluster.last_ns > largest.last_ns) {
                second = largest.replace(*cluster);
            } else if second.is_none_or(|second| cluster.last_ns > second.last_ns) {
                second = Some(*cluster);
            }
        }
        for cluster in std::mem::take(&mut self.live) {
            let by = if largest.is_some_and(|largest| largest.value == cluster.value) {
                second
            } else {
                largest
            };
            match by.filter(|by| cluster.first_ns < by.last_ns) {
                None => {
                    self.add_readable_value(cluster);
                }
                Some(by) => {
                    let entry = WrittenValueState::Retired {
                        write: cluster.write,
                        returned_first: cluster.first,
                        by: by.violation_evidence(),
                    };
                    self.values.insert(cluster.value, entry);
                    self.n_unreadable += 1;
                    self.compacted_before_ns = self.compacted_before_ns.max(watermark_ns);
                }
            }
        }
    }

    fn mark_uncheckable(&mut self, reason: String) -> UncheckableKey {
        self.stop_checking();
        UncheckableKey { key: self.name.clone(), reason }
    }

    fn stop_checking(&mut self) {
        *self = OnlineKeyState {
            is_queued: self.is_queued,
            is_stopped: true,
            live: Vec::new(),
            values: FxHashMap::default(),
            ..OnlineKeyState::new(self.name.take())
        };
    }
}
