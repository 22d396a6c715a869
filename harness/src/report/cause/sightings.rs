//! Finds until when a store, and each of its nodes, still had a write that was then lost.

use std::collections::BTreeMap;

use serde_json::Value;
use squall_checker::check::damage::MissedWrite;
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::register_effect::{RegisterEffect, attempted_value};

use super::fault::RunFaults;

/// Returns the `vanished` writes, each with the time until which the store as a whole had it.
pub(super) fn date_vanished_writes<'a>(
    history: &History,
    faults: &RunFaults<'_>,
    vanished: &[MissedWrite<'a>],
) -> Vec<MissedWrite<'a>> {
    let mut dated = vanished.to_vec();
    // A deposed leader may go on showing the writes that only it has.
    for miss in dated.iter_mut().filter(|it| !it.has_spread) {
        let writer = history.node(miss.write);
        if let Some(deposed_ns) = writer.and_then(|it| faults.deposed_since_ns(it, miss.intact_ns))
        {
            miss.intact_ns = deposed_ns.max(miss.write.invoked_ns);
        }
    }
    date_overwritten_writes(faults, &mut dated);
    dated
}

/// An overwritten write shares the fate of a neighbour from which no fault separates it, or else is
/// intact for as long as both neighbours are.
fn date_overwritten_writes(faults: &RunFaults<'_>, dated: &mut [MissedWrite<'_>]) {
    let visible = Vec::from_iter(dated.iter().filter(|it| !it.is_overwritten).copied());
    for miss in dated.iter_mut().filter(|it| it.is_overwritten) {
        let sent_ns = miss.write.invoked_ns;
        let n_earlier = visible.partition_point(|it| it.write.invoked_ns < sent_ns);
        let Some(next) = visible.get(n_earlier) else { continue };
        let is_separated = faults.has_begun_between(sent_ns, next.write.invoked_ns);
        let shared_ns = match visible[..n_earlier].last() {
            _ if !is_separated && next.write.node == miss.write.node => next.intact_ns,
            Some(previous) => previous.intact_ns.min(next.intact_ns),
            None => continue,
        };
        // A neighbour that no read found says nothing.
        if next.write.invoked_ns < shared_ns && shared_ns < miss.read.invoked_ns {
            miss.intact_ns = miss.intact_ns.max(shared_ns);
        }
    }
}

/// Returns, for each node, the last invocation by which it showed the one of `misses` that was seen
/// for the shortest time. The others outlived whatever that one did.
pub(super) fn last_sightings_ns<'a>(
    history: &'a History,
    misses: &[MissedWrite<'_>],
) -> BTreeMap<&'a str, u64> {
    let mut sightings = BTreeMap::new();
    let shortest = misses.iter().min_by_key(|it| (it.intact_ns, it.is_overwritten));
    let Some(miss) = shortest else { return sightings };
    let has_faults = !history.timeline().injections.is_empty();
    let operations = if has_faults { &history.operations[..] } else { &[] };
    let first = operations.partition_point(|it| it.invoked_ns < miss.write.invoked_ns);
    let end = operations.partition_point(|it| it.invoked_ns <= miss.intact_ns).max(first);
    for read in operations[first..end].iter().rev() {
        if read.key == miss.write.key
            && let Some(node) = history.node(read)
            && !sightings.contains_key(node)
            && shows(history, read, miss.write)
        {
            sightings.insert(node, read.invoked_ns);
        }
    }
    sightings
}

/// Returns whether `read` found what `write` has put into a register or a set.
fn shows(history: &History, read: &Operation, write: &Operation) -> bool {
    if let Some(written) = attempted_value(history, write) {
        return RegisterEffect::from_operation(history, read).observed() == Some(written);
    }
    let is_read = read.f == OpFunction::Read && read.outcome == Outcome::Ok;
    let Some(observed) = read.observed().filter(|_| is_read) else { return false };
    let parse = |value| serde_json::from_str::<Value>(&history.value(value)).unwrap_or_default();
    parse(observed).as_array().is_some_and(|elements| elements.contains(&parse(write.argument)))
}
