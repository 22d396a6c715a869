//! Computes Δ and Γ, which measure in time how far a history is from linearizable.
//!
//! Source: Golab, Li and Shah, "Analyzing Consistency Properties for Fun and Profit", PODC 2011 (Δ);
//! Golab et al., "Client-centric Benchmarking of Eventual Consistency", ICDCS 2014 (Γ).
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

use super::registers::{KeyRegister, KeyRegisters, TIME_MAX, TIME_MIN, WrittenValue};
use crate::sorting::LightSort as _;

/// The Δ and Γ of each conflict in a history: one for each value that conflicts with an older
/// value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct DeltaGamma {
    /// For each conflict, how much earlier reads must be invoked, in ascending order. The last
    /// entry is the history's Δ.
    pub delta_ns: Vec<u64>,
    /// For each conflict, how much operations must be stretched, in ascending order. The last entry
    /// is the history's Γ.
    pub gamma_ns: Vec<u64>,
    /// Number of acknowledged writes that were never read, although an older value was read
    /// afterwards.
    pub lost_writes: u64,
}

/// Computes Δ and Γ for the conflicts of all registers.
pub fn delta_gamma(registers: &KeyRegisters<'_>) -> DeltaGamma {
    let mut metrics = DeltaGamma::default();
    registers.keys.iter().for_each(|register| add_register_conflicts(register, &mut metrics));
    metrics.delta_ns.sort_unstable();
    metrics.gamma_ns.sort_unstable();
    metrics
}

/// Returns the values that were certainly written, sorted by when that became known.
pub(super) fn values_by_known_time(register: &KeyRegister) -> Vec<WrittenValue> {
    let mut values: Vec<WrittenValue> =
        register.values.iter().copied().filter(WrittenValue::took_effect).collect();
    values.light_sort_by_key(|value| (value.known_ns, value.begun_ns));
    values
}

fn add_register_conflicts(register: &KeyRegister, metrics: &mut DeltaGamma) {
    let values = values_by_known_time(register);
    // Running maximum of the invocation times of the values' last reads.
    let mut last_reads = Vec::with_capacity(values.len());
    let mut last_read_ns = TIME_MIN;
    for (index, value) in values.iter().enumerate() {
        if last_read_ns > value.known_ns {
            let older = OlderValues { values: &values[..index], last_reads: &last_reads };
            let is_read = value.last_read_ns != TIME_MIN;
            let delta_ns = older.max_conflict_cost_ns(value, |known_ns| {
                if value.begun_ns > known_ns {
                    TIME_MAX
                } else {
                    value.last_read_ns.saturating_sub(known_ns)
                }
            });
            let begun_last_ns = value.last_read_ns.max(value.begun_ns);
            let gamma_ns = older
                .max_conflict_cost_ns(value, |known_ns| begun_last_ns.saturating_sub(known_ns));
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

/// The values that became known before a given value.
struct OlderValues<'a> {
    values: &'a [WrittenValue],
    /// For each value, the latest invocation of a read of it or of any earlier value.
    last_reads: &'a [i64],
}

impl OlderValues<'_> {
    /// Returns the largest cost of resolving a conflict between `value` and an older value, taking
    /// the cheaper of the two orders for each. `own_cost` gives the cost of ordering `value` before
    /// a value known at a given time.
    fn max_conflict_cost_ns(
        &self,
        value: &WrittenValue,
        own_cost: impl Fn(i64) -> i64,
    ) -> Option<u64> {
        let older_cost = |index: usize| self.last_reads[index].saturating_sub(value.known_ns);
        let (mut from, mut to) = (0, self.values.len());
        while from < to {
            let middle = from.midpoint(to);
            if own_cost(self.values[middle].known_ns) > older_cost(middle) {
                from = middle + 1;
            } else {
                to = middle;
            }
        }
        let before = from.checked_sub(1).map(older_cost);
        let after = self.values.get(from).map(|older| own_cost(older.known_ns));
        before.max(after).and_then(|gap| u64::try_from(gap).ok()).filter(|gap_ns| *gap_ns > 0)
    }
}
