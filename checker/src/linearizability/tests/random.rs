//! Generators of random single-register histories.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::history::testing::{history_from_operations, operation};
use crate::history::values::{ValueId, ValueTable};

/// Whether generated writes use distinct values.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum ValueUniqueness {
    Unique,
    /// Values come from a set of four, including null.
    Repeated,
}

/// Generates two to ten arbitrary operations, including tied timestamps, indeterminate outcomes,
/// failed writes and reads of any value.
pub(crate) fn arbitrary_operations(
    rng: &mut ChaCha8Rng,
    values: ValueUniqueness,
) -> Vec<Operation> {
    let count = rng.random_range(2..=10);
    let span_ns = rng.random_range(4..40);
    let mut written = 0;
    (0..count)
        .map(|index| {
            let invoked_ns = rng.random_range(0..span_ns);
            let returned_ns =
                (!rng.random_ratio(1, 6)).then(|| invoked_ns + rng.random_range(0..10));
            let f = if rng.random_ratio(1, 2) { OpFunction::Read } else { OpFunction::Write };
            let value = match (f, values) {
                (OpFunction::Write, ValueUniqueness::Unique) => {
                    written += 1;
                    Some(written)
                }
                (OpFunction::Write, ValueUniqueness::Repeated) => random_small_value(rng),
                (_, ValueUniqueness::Repeated) => random_small_value(rng),
                // Exceeding the last written value yields phantom reads and reads of later writes.
                _ => Some(rng.random_range(0..=written + 1)).filter(|&value| value > 0),
            };
            let generated = operation(index, f, value, invoked_ns, returned_ns);
            if returned_ns.is_some() && rng.random_ratio(1, 8) {
                generated.into_failed()
            } else {
                generated
            }
        })
        .collect()
}

fn random_small_value(rng: &mut ChaCha8Rng) -> Option<i64> {
    Some(rng.random_range(0..4)).filter(|&value| value > 0)
}

/// Generates `count` operations of closed-loop clients on an atomic register, so they are
/// linearizable by construction. An indeterminate write may take effect late or never.
pub(crate) fn linearizable_operations(
    rng: &mut ChaCha8Rng,
    count: usize,
    clients: usize,
    values: ValueUniqueness,
) -> Vec<Operation> {
    let mut free_ns = vec![0_u64; clients];
    // Linearization point and index of each operation. Ties may be broken in any order.
    let mut effects: Vec<(u64, usize)> = Vec::new();
    let mut plan: Vec<(OpFunction, u64, u64, bool)> = Vec::new();
    for index in 0..count {
        let client = rng.random_range(0..clients);
        let invoked_ns = free_ns[client] + rng.random_range(0..3);
        let returned_ns = invoked_ns + rng.random_range(0..12);
        free_ns[client] = returned_ns + rng.random_range(0..2);
        let known = !rng.random_ratio(1, 12);
        let f = if rng.random_ratio(1, 2) { OpFunction::Read } else { OpFunction::Write };
        plan.push((f, invoked_ns, returned_ns, known));
        match known {
            true => effects.push((rng.random_range(invoked_ns..=returned_ns), index)),
            false if rng.random_ratio(1, 2) => {
                effects.push((invoked_ns + rng.random_range(0..60), index))
            }
            false => {}
        }
    }
    effects.sort_unstable();
    let written: Vec<Option<i64>> = (0..count)
        .map(|index| {
            if values == ValueUniqueness::Unique {
                Some(index as i64 + 1)
            } else {
                random_small_value(rng)
            }
        })
        .collect();
    let mut value = None;
    let mut seen = vec![None; count];
    for (_, index) in effects {
        match plan[index].0 {
            OpFunction::Write => value = written[index],
            _ => seen[index] = value,
        }
    }
    plan.into_iter()
        .enumerate()
        .map(|(index, (f, invoked_ns, returned_ns, known))| {
            let value = if f == OpFunction::Read { seen[index] } else { written[index] };
            operation(index as u32, f, value, invoked_ns, known.then_some(returned_ns))
        })
        .collect()
}

/// Changes one read to return the value of a random operation, which may cause a violation.
pub(crate) fn perturb_one_read(
    rng: &mut ChaCha8Rng,
    mut operations: Vec<Operation>,
) -> Vec<Operation> {
    let reads: Vec<usize> =
        (0..operations.len()).filter(|&index| operations[index].observed().is_some()).collect();
    if !reads.is_empty() {
        let read = reads[rng.random_range(0..reads.len())];
        let other = operations[rng.random_range(0..operations.len())];
        operations[read] =
            operations[read].with_observed(other.observed().unwrap_or(other.argument));
    }
    operations
}

/// Turns an operation into a compare-and-set with the given outcome.
fn convert_to_cas(
    generated: Operation,
    values: &mut ValueTable,
    expected: ValueId,
    new: ValueId,
    outcome: GeneratedCasOutcome,
) -> Operation {
    let generated = generated.with_call(OpFunction::Cas, values.intern_pair(expected, new));
    match outcome {
        GeneratedCasOutcome::Done => generated,
        GeneratedCasOutcome::Failed(None) => generated.into_failed(),
        GeneratedCasOutcome::Failed(Some(seen)) => generated.into_failed().with_observed(seen),
    }
}

/// Outcome of a compare-and-set. `Failed` holds the observed value, if that was reported.
enum GeneratedCasOutcome {
    Done,
    Failed(Option<ValueId>),
}

/// Like [`arbitrary_operations`], but includes compare-and-sets with every outcome.
pub(crate) fn arbitrary_cas_history(rng: &mut ChaCha8Rng, values: ValueUniqueness) -> History {
    let mut table = ValueTable::default();
    let mut operations = arbitrary_operations(rng, values);
    let mut written = 100;
    for index in 0..operations.len() {
        if !rng.random_ratio(2, 5) {
            continue;
        }
        let count = operations.len() as i64;
        let random_value = |rng: &mut ChaCha8Rng| match values {
            ValueUniqueness::Unique => {
                // A value of a plain write or of a compare-and-set (100 and up), or null.
                let value = if rng.random_ratio(1, 2) {
                    100 + rng.random_range(0..count)
                } else {
                    rng.random_range(0..count)
                };
                Some(value).filter(|&value| value > 0)
            }
            ValueUniqueness::Repeated => random_small_value(rng),
        };
        let id = |value: Option<i64>| {
            value.map_or(ValueId::NULL, |value| ValueId::from_integer(value).unwrap())
        };
        let (expected, seen) = (id(random_value(rng)), id(random_value(rng)));
        let new = match values {
            ValueUniqueness::Unique => id(Some(written)),
            ValueUniqueness::Repeated => id(random_small_value(rng)),
        };
        written += 1;
        let outcome = match rng.random_range(0..5) {
            0 => GeneratedCasOutcome::Failed(Some(seen)),
            1 => GeneratedCasOutcome::Failed(None),
            _ => GeneratedCasOutcome::Done,
        };
        let generated = operations[index];
        let outcome =
            if generated.returned_ns().is_some() { outcome } else { GeneratedCasOutcome::Done };
        operations[index] = convert_to_cas(generated, &mut table, expected, new, outcome);
    }
    // Make some reads return values written by compare-and-sets.
    for read in operations
        .iter_mut()
        .filter(|operation| operation.observed().is_some() && operation.f == OpFunction::Read)
    {
        if values == ValueUniqueness::Unique && rng.random_ratio(1, 3) {
            *read = read.with_observed(
                ValueId::from_integer(100 + rng.random_range(0..(written - 99).max(1))).unwrap(),
            );
        }
    }
    History { values: table, ..history_from_operations(operations) }
}

/// Like [`linearizable_operations`], but includes compare-and-sets. With `reports_observed`, a
/// failed compare-and-set reports the value that it found.
pub(crate) fn linearizable_cas_history(
    rng: &mut ChaCha8Rng,
    count: usize,
    clients: usize,
    values: ValueUniqueness,
    reports_observed: bool,
) -> History {
    let mut table = ValueTable::default();
    let mut free_ns = vec![0_u64; clients];
    let mut operations = Vec::new();
    let mut effects: Vec<(u64, usize)> = Vec::new();
    for index in 0..count {
        let client = rng.random_range(0..clients);
        let invoked_ns = free_ns[client] + rng.random_range(0..3);
        let returned_ns = invoked_ns + rng.random_range(0..12);
        free_ns[client] = returned_ns + rng.random_range(0..2);
        let f = [OpFunction::Read, OpFunction::Write, OpFunction::Cas][rng.random_range(0..3)];
        let known = !rng.random_ratio(1, 12);
        let value = if values == ValueUniqueness::Unique {
            Some(index as i64 + 1)
        } else {
            random_small_value(rng)
        };
        operations.push(operation(
            index as u32,
            f,
            value,
            invoked_ns,
            known.then_some(returned_ns),
        ));
        match known {
            true => effects.push((rng.random_range(invoked_ns..=returned_ns), index)),
            false if rng.random_ratio(1, 2) => {
                effects.push((invoked_ns + rng.random_range(0..60), index))
            }
            false => {}
        }
    }
    effects.sort_unstable();
    let mut value = ValueId::NULL;
    let mut before = ValueId::NULL;
    let mut done = vec![false; count];
    for (_, index) in effects {
        done[index] = true;
        let generated = operations[index];
        let known = generated.returned_ns().is_some();
        match generated.f {
            OpFunction::Write => (before, value) = (value, generated.argument),
            OpFunction::Cas => {
                let expected = if rng.random_ratio(2, 3) { value } else { before };
                let outcome = if expected == value {
                    GeneratedCasOutcome::Done
                } else {
                    GeneratedCasOutcome::Failed(reports_observed.then_some(value))
                };
                let new = generated.argument;
                operations[index] = convert_to_cas(
                    generated,
                    &mut table,
                    expected,
                    new,
                    if known { outcome } else { GeneratedCasOutcome::Done },
                );
                if expected == value {
                    (before, value) = (value, new);
                }
            }
            _ if known => operations[index] = generated.with_observed(value),
            _ => {}
        }
    }
    for index in (0..count).filter(|&index| !done[index]) {
        let generated = operations[index];
        if generated.f == OpFunction::Cas {
            operations[index] = convert_to_cas(
                generated,
                &mut table,
                value,
                generated.argument,
                GeneratedCasOutcome::Done,
            );
        }
    }
    History { values: table, ..history_from_operations(operations) }
}
