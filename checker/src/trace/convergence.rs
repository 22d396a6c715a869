//! Rule K7: some time after the last heal, all home replicas hold the same version of each key.
//!
//! The rule applies only to stores with anti-entropy, whose `start` event has `anti_entropy_ms`:
//! the longest interval between two exchanges of a pair of replicas. It needs a fault-free period
//! of at least [`ROUNDS`] intervals, and checks the keys that were not written in that time. Traces
//! do not list home replicas, so every node that ever held the key counts; K1 checks that there are
//! at most N.

use std::collections::BTreeMap;

use super::Conditions;
use super::breaches::Breaches;
use super::event::{Name, Version, What};
use super::scene::{Scene, Sight};

/// Anti-entropy rounds allowed for convergence. An update may need one round per hop, and N is at
/// most about five.
const ROUNDS: u64 = 8;

/// Extra time allowed for convergence on a loaded machine.
const GRACE_NS: u64 = 2_000_000_000;

const NS_PER_MS: u64 = 1_000_000;

pub(super) fn check<'a>(scene: &'a Scene<'a>, conditions: &Conditions) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    let Some(due_ns) = quiet_from(scene, conditions) else {
        return breaches;
    };
    for (key, holders) in holders(scene) {
        let newest_of_all = holders.values().map(|held| held.newest).max();
        let is_quiet = holders.values().all(|held| held.first_told.event.mono_ns <= due_ns);
        let Some(newest) = newest_of_all.filter(|_| is_quiet) else {
            continue;
        };
        let behind = holders.values().find(|held| held.newest < newest);
        let ahead = holders.values().find(|held| held.newest == newest);
        if let (Some(behind), Some(ahead)) = (behind, ahead) {
            let (behind, ahead) = (*behind, *ahead);
            breaches.add(behind.first_told, move || {
                let node = &behind.first_told.trace.node;
                let message = format!(
                    "replicas did not converge: after a long period without writes or partitions, \
                     {node} still holds version {} of key `{key}`, while other replicas hold \
                     {newest}",
                    behind.newest
                );
                (message, vec![scene.tell(ahead.first_told), scene.tell(behind.first_told)])
            });
        }
    }
    breaches
}

/// The newest version of a key on one replica, and the event that first stored it.
#[derive(Clone, Copy)]
struct Held<'a> {
    newest: &'a Version,
    first_told: Sight<'a>,
}

fn holders<'a>(scene: &'a Scene<'a>) -> BTreeMap<&'a Name, BTreeMap<&'a Name, Held<'a>>> {
    let mut holders: BTreeMap<&Name, BTreeMap<&Name, Held<'a>>> = BTreeMap::new();
    for sight in scene.sights() {
        let What::Put { key, version, .. } = &sight.event.what else {
            continue;
        };
        let first = Held { newest: version, first_told: sight };
        let held = holders.entry(key).or_default().entry(&sight.trace.node).or_insert(first);
        if held.newest < version {
            *held = first;
        }
    }
    holders
}

/// Returns the latest time at which a write still has enough time to converge. Returns `None` if a
/// node has no anti-entropy, was down or has an incomplete trace, or if the fault-free period is
/// too short.
fn quiet_from(scene: &Scene<'_>, conditions: &Conditions) -> Option<u64> {
    let calm = conditions.calm.as_ref().filter(|_| conditions.settled)?;
    let mut longest_ms = 0;
    for trace in scene.traces() {
        let interval_ms = trace.lives.last()?.settings.anti_entropy_ms?;
        let is_there = trace.error.is_none() && calm.live.contains(trace.node.as_ref());
        longest_ms = longest_ms.max(interval_ms);
        if !is_there {
            return None;
        }
    }
    let until_ns = conditions.origin_ns.saturating_add(calm.until_ns);
    let from_ns = conditions.origin_ns.saturating_add(calm.from_ns);
    let need_ns = longest_ms.saturating_mul(ROUNDS * NS_PER_MS).saturating_add(GRACE_NS);
    let due_ns = until_ns.checked_sub(need_ns)?;
    (due_ns >= from_ns).then_some(due_ns)
}
