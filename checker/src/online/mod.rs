//! Checks registers for linearizability while a run is in progress, and reports the first violation
//! as soon as it is certain.
//!
//! This is the cluster algorithm of [`linearizability`](crate::linearizability) for registers with
//! unique written values, applied event by event with bounded memory. A *cluster* is a value's
//! write and its reads; `f(u)` is the first completion in cluster u and `s(u)` its last invocation.
//! No two clusters may each have to precede the other. The checker uses no clock and no thread, and
//! rejects the same prefix of a history as the offline check. Rerunning the offline check every
//! second instead would take time quadratic in the run's length, and detect violations later.
//!
//! **Watermark.** A key's watermark is the invocation time of its oldest pending operation; every
//! future completion was invoked at or after it. Cluster u is *retired* once some v has
//! `f(u) < s(v)` and `f(v)` before the watermark. Then v follows u and precedes all future
//! operations, so any further read of u is a violation, and u can take part in no other conflict:
//!
//! - `s(u) <= f(v)`, or u and v would already conflict. So `s(u)` is before the watermark, and an
//!   operation that completes later cannot have to precede u.
//! - A cluster x that must precede u (`f(x) < s(u)`) must precede v too, or else completes after
//!   v's invocation. Either way it is retired in the same pass, which is why a pass considers all
//!   live clusters together.
//!
//! Each retired value keeps one entry, with the operations that prove a later read of it stale.
//! Indeterminate operations do not hold back the watermark, or the first one would stop it for
//! ever. Their value imposes no order until it is read, and its first reader is invoked after the
//! watermark.
//!
//! **Compare-and-set.** A successful one is checked as a read and a write over the same interval.
//! That permits everything the atomic operation permits, so reported violations are certain: it
//! found a value that was never written or already overwritten, two of them replaced the same
//! value, or one of its two values conflicts with another. Only the offline check verifies
//! atomicity, so a few violations are reported at the end. A failed one that reports the current
//! value is a read; an indeterminate one took effect if its new value is read.
//!
//! **Late events.** The recorder's queue is causally closed, but a thread may be delayed between
//! taking its timestamp and enqueueing, so timestamps of different processes are slightly out of
//! order. The watermark therefore trails the newest timestamp by a slack. If an invocation arrives
//! later still and predates a retirement on its key, the checker abandons that key and says so; it
//! never gives a wrong verdict.

mod key;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use self::key::OnlineKeyState;
use crate::linearizability::{Certificate, RegisterOpRef};

/// A register value, as far as the online checker distinguishes values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OnlineValue {
    /// The initial value, before any write.
    Null,
    /// An integer, which is what Squall's clients write.
    Integer(i64),
    /// A value that is neither null nor an integer. Reading one is a violation, as no checked write
    /// wrote it. Writing one makes the online checker give up on the key.
    Foreign,
}

/// The register operation that an invocation requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnlineRequest {
    /// A read of the current value.
    Read,
    /// A write of this value.
    Write(OnlineValue),
    /// A compare-and-set.
    Cas {
        /// The value that the register must hold.
        expected: OnlineValue,
        /// The value to write.
        new: OnlineValue,
    },
    /// An unsupported operation. The online checker stops checking its key, which is then checked
    /// only after the run.
    Other,
}

/// The completion of a register operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnlineCompletion {
    /// `ok`, with the value that a read returned. The value is ignored for writes.
    Ok(OnlineValue),
    /// `fail`: the operation had no effect and never will.
    Failed,
    /// A compare-and-set failed because the register held this value instead of the expected one.
    Differed(OnlineValue),
    /// `info`: the operation may have taken effect, or may do so later.
    Unknown,
}

/// The first linearizability violation that the online checker found on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnlineViolation {
    /// The affected key; `None` for operations without a key.
    pub key: Option<Arc<str>>,
    /// Proof of the violation, which identifies operations by the indices passed to `invoke`. It
    /// names only the conflicting operations; the offline check also explains any compare-and-sets
    /// that link their values.
    pub certificate: Certificate,
    /// Time of the completion that made the violation certain, in nanoseconds.
    pub completed_ns: u64,
}

/// A key that the online checker cannot check, and the reason. The key is still checked after the
/// run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncheckableKey {
    /// The affected key; `None` for operations without a key.
    pub key: Option<Arc<str>>,
    /// Why the key cannot be checked online: lower case, without a full stop.
    pub reason: String,
}

/// The number of values that the online checker keeps in memory, summed over all keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OnlineStateSize {
    /// Values that may still legally be read.
    pub live: usize,
    /// Values whose write has not completed, and that have not been read.
    pub unread: usize,
    /// Number of values that can no longer legally be read, because they were overwritten or their
    /// write failed. Each takes one small entry.
    pub retired: usize,
}

/// A linearizability checker for registers that runs while the test is in progress. It receives
/// invocations and completions one at a time, in the order in which they are recorded.
#[derive(Debug, Default)]
pub struct OnlineRegisterChecker {
    slack_ns: i64,
    newest_ns: i64,
    keys: Vec<OnlineKeyState>,
    /// Index into `keys` by name. Never iterated, because its order is arbitrary.
    key_indices: FxHashMap<Option<Arc<str>>, usize>,
    /// The pending operation of each process. Never iterated.
    in_flight: FxHashMap<u64, PendingRegisterOp>,
    abandoned: Vec<UncheckableKey>,
    /// Indices of the keys waiting to have their overwritten values compacted; each appears at most
    /// once. Every completion compacts the next key in the queue. This reaches idle keys too, and
    /// keeps the work per completion small.
    compaction_queue: VecDeque<usize>,
}

#[derive(Debug, Clone, Copy)]
struct PendingRegisterOp {
    key: usize,
    request: OnlineRequest,
    index: u32,
    invoked_ns: i64,
}

impl OnlineRegisterChecker {
    /// Creates a checker that tolerates events arriving up to `slack_ns` after events with later
    /// timestamps. Use 0 for a history sorted by time.
    pub fn new(slack_ns: u64) -> OnlineRegisterChecker {
        OnlineRegisterChecker { slack_ns: clamp_time(slack_ns), ..OnlineRegisterChecker::default() }
    }

    /// Records an invocation. `index` identifies the operation; it must be unique and below 2^32 -
    /// 1.
    pub fn invoke(
        &mut self,
        process: u64,
        index: u32,
        key: Option<Arc<str>>,
        request: OnlineRequest,
        time_ns: u64,
    ) {
        let invoked_ns = clamp_time(time_ns);
        self.newest_ns = self.newest_ns.max(invoked_ns);
        let key_index = *self.key_indices.entry(key).or_insert_with_key(|name| {
            self.keys.push(OnlineKeyState::new(name.clone()));
            self.keys.len() - 1
        });
        let in_flight = PendingRegisterOp { key: key_index, request, index, invoked_ns };
        let key = &mut self.keys[key_index];
        if !std::mem::replace(&mut key.is_queued, true) {
            self.compaction_queue.push_back(key_index);
        }
        let abandoned = key.record_invocation(&in_flight);
        self.abandoned.extend(abandoned);
        self.in_flight.insert(process, in_flight);
    }

    /// Records that the pending operation of `process` has completed. Returns a violation if the
    /// key's history is no longer linearizable.
    ///
    /// Does nothing if the process has no pending operation, or a violation was already reported
    /// for the key.
    pub fn complete(
        &mut self,
        process: u64,
        completion: OnlineCompletion,
        time_ns: u64,
    ) -> Option<OnlineViolation> {
        let returned_ns = clamp_time(time_ns);
        self.newest_ns = self.newest_ns.max(returned_ns);
        let operation = self.in_flight.remove(&process)?;
        let key = &mut self.keys[operation.key];
        let violation = key.complete(&operation, completion, returned_ns).map(|certificate| {
            OnlineViolation { key: key.name().cloned(), certificate, completed_ns: time_ns }
        });
        self.compact_next_queued_key();
        violation
    }

    fn compact_next_queued_key(&mut self) {
        let Some(key_index) = self.compaction_queue.pop_front() else { return };
        let key = &mut self.keys[key_index];
        key.is_queued =
            key.compact_overwritten_values(self.newest_ns.saturating_sub(self.slack_ns));
        if key.is_queued {
            self.compaction_queue.push_back(key_index);
        }
    }

    /// Returns the keys abandoned since the last call, oldest first.
    pub fn take_abandoned_keys(&mut self) -> Vec<UncheckableKey> {
        std::mem::take(&mut self.abandoned)
    }

    /// Returns the number of values that the checker keeps in memory.
    pub fn size(&self) -> OnlineStateSize {
        self.keys.iter().map(OnlineKeyState::size).fold(OnlineStateSize::default(), |sum, size| {
            OnlineStateSize {
                live: sum.live + size.live,
                unread: sum.unread + size.unread,
                retired: sum.retired + size.retired,
            }
        })
    }
}

/// The time of the initial write of null, before all operations.
const INITIAL_NS: i64 = i64::MIN;

/// Converts a timestamp to `i64`, clamped so that it never equals the minimum or maximum sentinel.
fn clamp_time(time_ns: u64) -> i64 {
    i64::try_from(time_ns).unwrap_or(i64::MAX).min(i64::MAX - 1)
}

fn operation_ref(index: u32) -> RegisterOpRef {
    RegisterOpRef::from(Some(index))
}
