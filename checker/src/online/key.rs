//! Holds the online checker's state for one key: its live clusters and the remains of retired ones.
//! Also implements the retirement pass.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::{
    AbandonedKey, INITIAL_NS, OnlineCompletion, OnlineRequest, OnlineStateSize, OnlineValue,
    PendingRegisterOp, operation_ref,
};
use crate::linearizability::{Certificate, OverlapSide, RegisterOpRef};

/// The online checker's state for one register.
#[derive(Debug)]
pub(super) struct OnlineKeyState {
    name: Option<Arc<str>>,
    /// The state of each value. Never iterated, because its order is arbitrary.
    values: FxHashMap<OnlineValue, WrittenValueState>,
    /// The clusters whose write certainly took effect, and that are not retired.
    live: Vec<LiveCluster>,
    /// Number of `values` that are retired or whose write failed.
    n_retired: usize,
    /// Invocation time and index of each pending operation.
    in_flight: BTreeSet<(i64, u32)>,
    /// The watermark of the last retirement.
    retired_before_ns: i64,
    /// Whether the key is queued for [`OnlineKeyState::retire`].
    pub(super) is_queued: bool,
    /// Whether checking has stopped, because a violation was reported or the key was abandoned.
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
    /// Index of the value's cluster in `live`.
    Live(usize),
    /// The write definitely failed.
    Failed { write: RegisterOpRef },
    /// Reading the value is now a violation, because cluster `by` follows it and precedes all
    /// future operations.
    Retired { write: RegisterOpRef, returned_first: RegisterOpRef, by: OverlapSide },
}

/// The write and the reads of one value, as in `linearizability::zones`. `first` is the earliest to
/// complete, and `last` the latest to be invoked.
#[derive(Debug, Clone, Copy)]
struct LiveCluster {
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

impl LiveCluster {
    /// Creates the cluster of a write that certainly took effect, as the completion of `first`
    /// shows.
    fn new(
        value: OnlineValue,
        write: RegisterOpRef,
        write_ns: i64,
        first: RegisterOpRef,
        first_ns: i64,
    ) -> LiveCluster {
        LiveCluster {
            value,
            write,
            write_ns,
            first,
            first_ns,
            last: write,
            last_ns: write_ns,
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

    fn conflicts_with(&self, other: &LiveCluster) -> bool {
        self.first_ns < other.last_ns && other.first_ns < self.last_ns
    }

    fn certificate_side(&self) -> OverlapSide {
        OverlapSide {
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
            live: vec![LiveCluster::new(
                OnlineValue::Null,
                RegisterOpRef::INITIAL,
                INITIAL_NS,
                RegisterOpRef::INITIAL,
                INITIAL_NS,
            )],
            n_retired: 0,
            in_flight: BTreeSet::new(),
            retired_before_ns: INITIAL_NS,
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
            unread: self.values.len() - self.live.len() - self.n_retired,
            retired: self.n_retired,
        }
    }

    /// Records an invocation. Returns the reason if it forces the checker to abandon the key.
    pub(super) fn invoke(&mut self, operation: &PendingRegisterOp) -> Option<AbandonedKey> {
        if self.is_stopped {
            return None;
        }
        if operation.invoked_ns < self.retired_before_ns {
            let late_ns = self.retired_before_ns - operation.invoked_ns;
            return Some(self.abandon(format!(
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
                return Some(
                    self.abandon("a compare-and-set uses a value that is not an integer".into()),
                );
            }
            OnlineRequest::Write(OnlineValue::Null) => {
                return Some(self.abandon(
                    "a write of null cannot be distinguished from the initial value".into(),
                ));
            }
            OnlineRequest::Write(OnlineValue::Foreign) => {
                return Some(self.abandon("a written value is not an integer".into()));
            }
            OnlineRequest::Other => {
                return Some(
                    self.abandon("an operation is not a read, a write or a compare-and-set".into()),
                );
            }
        }
        self.in_flight.insert((operation.invoked_ns, operation.index));
        None
    }

    fn record_pending_write(
        &mut self,
        operation: &PendingRegisterOp,
        value: OnlineValue,
        integer: i64,
        expected: Option<OnlineValue>,
    ) -> Result<(), AbandonedKey> {
        if !matches!(self.values.get(&value), None | Some(WrittenValueState::Failed { .. })) {
            return Err(self.abandon(format!(
                "the value {integer} is written twice, so the online checker cannot tell which \
                 write a read observed"
            )));
        }
        let write = WrittenValueState::Unread {
            write: operation_ref(operation.index),
            invoked_ns: operation.invoked_ns,
            expected,
        };
        let before = self.values.insert(value, write);
        self.n_retired -= usize::from(before.is_some());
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
            ) => self.complete_failed_write(operation, value),
            (OnlineRequest::Cas { expected, new }, OnlineCompletion::Ok(_)) => {
                self.complete_cas(operation, expected, new, returned_ns)
            }
            (OnlineRequest::Cas { new, .. }, OnlineCompletion::Differed(seen)) => {
                let refused = self.complete_failed_write(operation, new);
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
                let stale = OverlapSide { write, returned_first, began_last: read, shown_by: read };
                return Some(Certificate::Overlap { one: stale, other: by });
            }
            Some(&WrittenValueState::Unread { write, invoked_ns, expected }) => {
                let index = self.add_live_cluster(LiveCluster::new(
                    value,
                    write,
                    invoked_ns,
                    read,
                    returned_ns,
                ));
                if let Some(violation) = expected
                    .and_then(|expected| self.record_observed_cas(write, invoked_ns, expected))
                {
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
            _ => self.add_live_cluster(LiveCluster::new(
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

    /// Completes a successful compare-and-set as a read of `expected` and a write of `new`.
    fn complete_cas(
        &mut self,
        operation: &PendingRegisterOp,
        expected: OnlineValue,
        new: OnlineValue,
        returned_ns: i64,
    ) -> Option<Certificate> {
        let found = self.complete_read(operation, expected, returned_ns);
        let found =
            found.or_else(|| self.record_replacement(operation_ref(operation.index), expected));
        found.or_else(|| self.complete_write(operation, new, returned_ns))
    }

    /// Handles a pending or indeterminate compare-and-set whose new value was read. A retired
    /// `expected` proves nothing, since the compare-and-set may have taken effect before the
    /// retirement.
    fn record_observed_cas(
        &mut self,
        cas: RegisterOpRef,
        invoked_ns: i64,
        expected: OnlineValue,
    ) -> Option<Certificate> {
        let Some(&WrittenValueState::Live(index)) = self.values.get(&expected) else {
            return None;
        };
        self.live[index].record_invocation(cas, invoked_ns);
        self.find_conflict(index).or_else(|| self.record_replacement(cas, expected))
    }

    /// Records that `cas` replaced `expected`. Values are unique, so a second replacement is a
    /// violation.
    fn record_replacement(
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

    fn complete_failed_write(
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
        self.n_retired += 1;
        None
    }

    fn add_live_cluster(&mut self, cluster: LiveCluster) -> usize {
        let index = self.live.len();
        self.values.insert(cluster.value, WrittenValueState::Live(index));
        self.live.push(cluster);
        index
    }

    /// Finds a live cluster that conflicts with the one at `index`. The parent module explains why
    /// retired clusters need no check.
    fn find_conflict(&self, index: usize) -> Option<Certificate> {
        let changed = &self.live[index];
        let mut others = self.live.iter().enumerate().filter(|(other, _)| *other != index);
        let (_, other) = others.find(|(_, other)| other.conflicts_with(changed))?;
        Some(Certificate::Overlap {
            one: other.certificate_side(),
            other: changed.certificate_side(),
        })
    }

    /// Retires as many clusters as possible, given that no invocation before `settled_ns` can still
    /// arrive. Returns whether a later call may retire more without another invocation.
    pub(super) fn retire(&mut self, settled_ns: i64) -> bool {
        let watermark_ns =
            self.in_flight.first().map_or(settled_ns, |(oldest_ns, _)| settled_ns.min(*oldest_ns));
        self.retire_before(watermark_ns);
        !self.in_flight.is_empty()
            || self.live.iter().any(|cluster| cluster.first_ns >= watermark_ns)
    }

    /// Retires every cluster that must precede one that completed before the watermark. Among those
    /// it suffices to compare with the latest-invoked cluster, and to compare that cluster with the
    /// second latest.
    fn retire_before(&mut self, watermark_ns: i64) {
        let (mut largest, mut second): (Option<LiveCluster>, Option<LiveCluster>) = (None, None);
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
                    self.add_live_cluster(cluster);
                }
                Some(by) => {
                    let entry = WrittenValueState::Retired {
                        write: cluster.write,
                        returned_first: cluster.first,
                        by: by.certificate_side(),
                    };
                    self.values.insert(cluster.value, entry);
                    self.n_retired += 1;
                    self.retired_before_ns = self.retired_before_ns.max(watermark_ns);
                }
            }
        }
    }

    fn abandon(&mut self, reason: String) -> AbandonedKey {
        self.stop_checking();
        AbandonedKey { key: self.name.clone(), reason }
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
