//! Δ and Γ: how far a history is from linearizable, in time.
//!
//! Source: Golab, Li and Shah, "Analyzing Consistency Properties for Fun and Profit", PODC 2011 (Δ);
//! Golab et al., "Client-centric Benchmarking of Eventual Consistency", ICDCS 2014 (Γ).
//!
//! Of two values, u must come before v if u was known before an operation of v began. The history is
//! linearizable unless two values must each come before the other (`linearizability/zones.rs`). Δ
//! asks by how much reads must begin earlier until no such pair is left; Γ by how much all
//! operations together must be stretched, half of it at each end.
//!
//! For each value the worst conflict with a value that was known before it is found by one binary
//! search: going through the older ones in the order in which they became known, what v costs only
//! falls, and what the older ones cost, taken together, only rises.
//!
//! An acknowledged write that no read ever saw, although older values were read after it, is *lost*.
//! No time says when it would have appeared, so such writes are counted apart.

use super::registers::{ALWAYS, NEVER, Register, Registers, Value};
use crate::sorting::LightSort as _;

/// The conflicts of a history: one for each value that cannot stand after an older one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Gaps {
    /// By how much reads must begin earlier, for each conflict, smallest first. The last one is the
    /// Δ of the history.
    pub delta_ns: Vec<u64>,
    /// By how much operations must be stretched, for each conflict, smallest first. The last one is
    /// the Γ of the history.
    pub gamma_ns: Vec<u64>,
    /// Acknowledged writes that nobody saw, although an older value was read afterwards.
    pub lost_writes: u64,
}

/// Finds the conflicts of all registers.
pub fn gaps(registers: &Registers<'_>) -> Gaps {
    let mut gaps = Gaps::default();
    registers.keys.iter().for_each(|register| add_gaps(register, &mut gaps));
    gaps.delta_ns.sort_unstable();
    gaps.gamma_ns.sort_unstable();
    gaps
}

/// The values that certainly happened, by the time when they were known.
pub(super) fn by_time_known(register: &Register) -> Vec<Value> {
    let mut values: Vec<Value> = register.values.iter().copied().filter(Value::happened).collect();
    values.light_sort_by_key(|value| (value.known_ns, value.begun_ns));
    values
}

fn add_gaps(register: &Register, gaps: &mut Gaps) {
    let values = by_time_known(register);
    // Up to each value: when the last read of any of them began.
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

/// Values that were known before another.
struct Older<'a> {
    values: &'a [Value],
    /// When the last read of each value or one before it began.
    last_reads: &'a [i64],
}

impl Older<'_> {
    /// What it takes to put `value` after all of them: of each the cheaper of two ways, and of those
    /// the worst. `own` is what `value` must give to stand before one that was known at a time.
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
