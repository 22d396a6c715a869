//! Computes Δ and Γ, which measure in time how far a history is from linearizable.
//!
//! Source: Golab, Li and Shah, "Analyzing Consistency Properties for Fun and Profit", PODC 2011
//! (Δ); Golab et al., "Client-centric Benchmarking of Eventual Consistency", ICDCS 2014 (Γ).
//!
//! Value u must precede value v if u was known to be written before some operation on v was
//! invoked. The history is linearizable unless two values must each precede the other
//! (`linearizability/zones.rs`). Δ is how much earlier reads must be invoked to remove every such
//! conflict. Γ is how much all operations must be stretched, half at each end.
//!
//! One binary search finds each value's worst conflict with an older value. With the older values
//! in the order in which they became known, the cost of moving v only falls, and the cost of moving
//! all the older ones only rises.
//!
//! An acknowledged write is *lost* if it is never read although older values are read after it. It
//! has no finite Δ, so lost writes are counted separately.

use super::registers::{KeyRegister, RegistersByKey, TIME_MAX, TIME_MIN, WrittenValue};
use crate::sorting::LightSort as _;

/// The staleness metrics Δ and Γ (Golab et al.). They say by how much time the operations would
/// have to be stretched to make the history linearizable.
///
/// There is one measurement per conflict. A conflict is a written value that the history places
/// both before and after an older value, as a stale read does.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeltaGamma {
    /// For each ordering conflict, how much earlier reads would have to start to remove it. Sorted
    /// in ascending order, so the last entry is the history's Δ.
    pub delta_ns: Vec<u64>,
    /// For each ordering conflict, how much longer all operations would have to last to remove it.
    /// Sorted in ascending order, so the last entry is the history's Γ.
    pub gamma_ns: Vec<u64>,
    /// Number of acknowledged writes that seem lost: no read returned their value, and a later read
    /// returned an older one.
    pub lost_writes: u64,
}

/// Computes Δ and Γ for the conflicts of all registers.
pub fn delta_gamma(registers: &RegistersByKey<'_>) -> DeltaGamma {
    let mut metrics = DeltaGamma::default();
    registers.keys.iter().for_each(|register| measure_ordering_conflicts(register, &mut metrics));
    metrics.delta_ns.sort_unstable();
    metrics.gamma_ns.sort_unstable();
    metrics
}

/// Returns the writes that certainly took effect, in the order in which they were confirmed. A
/// write is confirmed when it is acknowledged or when a read returns its value, whichever is first.
pub(super) fn confirmed_writes_in_order(register: &KeyRegister) -> Vec<WrittenValue> {
    let mut values: Vec<WrittenValue> =
        register.values.iter().copied().filter(WrittenValue::took_effect).collect();
    values.light_sort_by_key(|value| (value.known_ns, value.begun_ns));
    values
}

fn measure_ordering_conflicts(register: &KeyRegister, metrics: &mut DeltaGamma) {
    let values = confirmed_writes_in_order(register);
    // Running maximum of the invocation times of the values' last reads.
    let mut last_reads = Vec::with_capacity(values.len());
    let mut last_read_ns = TIME_MIN;
    for (index, value) in values.iter().enumerate() {
        if last_read_ns > value.known_ns {
            let older = OlderWrites { values: &values[..index], latest_read_start_ns: &last_reads };
            let is_read = value.last_read_ns != TIME_MIN;
            let delta_ns = older.max_time_shift_ns(value, |known_ns| {
                if value.begun_ns > known_ns {
                    TIME_MAX
                } else {
                    value.last_read_ns.saturating_sub(known_ns)
                }
            });
            let begun_last_ns = value.last_read_ns.max(value.begun_ns);
            let gamma_ns =
                older.max_time_shift_ns(value, |known_ns| begun_last_ns.saturating_sub(known_ns));
            match (delta_ns, gamma_ns) {
                (Some(_), _) if !is_read => metrics.lost_writes += 1,
                (delta_ns, gamma_ns) => {
                    metrics.delta_ns.extend(delta_ns);
                    metrics.gamma_ns.extend(gamma_ns);
                }
            }
        }
        last_read_ns = last_read_ns.max(value.last_read_ns);
        last_reads.push(last_read_ns);
    }
}

/// The writes that were confirmed (acknowledged or read) before the write being examined.
struct OlderWrites<'a> {
    values: &'a [WrittenValue],
    /// Element `i` is the time at which the last read of any of `values[..=i]` was invoked.
    latest_read_start_ns: &'a [i64],
}

impl OlderWrites<'_> {
    /// Returns how far operations must be shifted in time so that `value` can be ordered with every
    /// older write. Returns `None` if no shift is needed.
    ///
    /// `value` may go before or after each older write, whichever needs the smaller shift.
    /// `shift_to_precede(t)` is the shift that puts it before a write that was acknowledged or
    /// first read at time `t`.
    fn max_time_shift_ns(
        &self,
        value: &WrittenValue,
        shift_to_precede: impl Fn(i64) -> i64,
    ) -> Option<u64> {
        let older_cost =
            |index: usize| self.latest_read_start_ns[index].saturating_sub(value.known_ns);
        let (mut from, mut to) = (0, self.values.len());
        while from < to {
            let middle = from.midpoint(to);
            if shift_to_precede(self.values[middle].known_ns) > older_cost(middle) {
                from = middle + 1;
            } else {
                to = middle;
            }
        }
        let before = from.checked_sub(1).map(older_cost);
        let after = self.values.get(from).map(|older| shift_to_precede(older.known_ns));
        before.max(after).and_then(|gap| u64::try_from(gap).ok()).filter(|gap_ns| *gap_ns > 0)
    }
}
