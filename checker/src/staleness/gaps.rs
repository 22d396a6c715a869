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

use super::registers::{ALWAYS, NEVER, Register, Registers, Value};
use crate::sorting::LightSort as _;

/// The Δ and Γ of each conflict in a history: one for each value that conflicts with an older
/// value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Gaps {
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
pub fn gaps(registers: &Registers<'_>) -> Gaps {
    let mut gaps = Gaps::default();
    registers.keys.iter().for_each(|register| add_gaps(register, &mut gaps));
    gaps.delta_ns.sort_unstable();
    gaps.gamma_ns.sort_unstable();
    gaps
}

/// Returns the values that were certainly written, sorted by when that became known.
pub(super) fn by_time_known(register: &Register) -> Vec<Value> {
    let mut values: Vec<Value> = register.values.iter().copied().filter(Value::happened).collect();
    values.light_sort_by_key(|value| (value.known_ns, value.begun_ns));
    values
}

fn add_gaps(register: &Register, gaps: &mut Gaps) {
    let values = by_time_known(register);
    // Running maximum of the invocation times of the values' last reads.
    let mut last_reads = Vec::with_capacity(values.len());
    let mut last_read_ns = ALWAYS;
    for (place, value) in values.iter().enumerate() {
        if last_read_ns > value.known_ns {
            let older = Older { values: &values[..place], last_reads: &last_reads };
            let is_read = value.last_read_ns != ALWAYS;
            let delta_ns = older.worst(value, |known_ns| {
                if value.begun_ns > known_ns {
                    NEVER
                } else {
                    value.last_read_ns.saturating_sub(known_ns)
                }
            });
            let begun_last_ns = value.last_read_ns.max(value.begun_ns);
            let gamma_ns = older.worst(value, |known_ns| begun_last_ns.saturating_sub(known_ns));
            match (delta_ns, gamma_ns) {
                (Some(_), _) if !is_read => gaps.lost_writes += 1,
                (delta_ns, gamma_ns) => {
                    gaps.delta_ns.extend(delta_ns);
                    gaps.gamma_ns.extend(gamma_ns);
                }
            }
        }
        last_read_ns = last_read_ns.max(value.last_read_ns);
        last_reads.push(last_read_ns);
    }
}

/// The values that became known before a given value.
struct Older<'a> {
    values: &'a [Value],
    /// For each value, the latest invocation of a read of it or of any earlier value.
    last_reads: &'a [i64],
}

impl Older<'_> {
    /// Returns the largest cost of resolving a conflict between `value` and an older value, taking
    /// the cheaper of the two orders for each. `own_cost` gives the cost of ordering `value` before
    /// a value known at a given time.
    fn worst(&self, value: &Value, own: impl Fn(i64) -> i64) -> Option<u64> {
        let theirs = |place: usize| self.last_reads[place].saturating_sub(value.known_ns);
        let (mut from, mut to) = (0, self.values.len());
        while from < to {
            let middle = from.midpoint(to);
            if own(self.values[middle].known_ns) > theirs(middle) {
                from = middle + 1;
            } else {
                to = middle;
            }
        }
        let before = from.checked_sub(1).map(theirs);
        let after = self.values.get(from).map(|older| own(older.known_ns));
        before.max(after).and_then(|gap| u64::try_from(gap).ok()).filter(|gap_ns| *gap_ns > 0)
    }
}
