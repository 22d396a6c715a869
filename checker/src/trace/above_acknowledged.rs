//! Rule K9: a put's version exceeds every version of its key that was acknowledged before it began.
//!
//! A coordinator queries a majority for versions after the request arrives, and W replicas held
//! each acknowledged version before its response was sent. If W and a majority intersect, the
//! common node reports that version. The rule does not apply to clock-based versions,
//! per-coordinator counters, or stores that expire tombstones by age.
//!
//! **Why comparing clocks is sound.** No message need link a response to the next request, so
//! Lamport order is not enough. All nodes read the same host's CLOCK_MONOTONIC. A response is
//! timestamped once its acknowledgements have arrived, and a put's start before any replica is
//! queried. The rule is skipped if a replica held a version before its coordinator created it,
//! which proves clock skew, and for puts without a recorded start time.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::breaches::Breaches;
use super::event::{Function, Name, Outcome, Settings, Version, What};
use super::scene::{Scene, Sight};
use crate::sorting::LightSort as _;

/// A time, the highest version acknowledged up to that time, and the acknowledging event.
type Newest<'a> = (u64, &'a Version, Sight<'a>);

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    if !do_clocks_agree(scene) {
        return breaches;
    }
    let acknowledged = acknowledged(scene);
    for sight in scene.sights() {
        let What::Assign { key, version, begun_ns: Some(begun_ns), .. } = &sight.event.what else {
            continue;
        };
        let Some(known) = acknowledged.get(key).filter(|_| is_promised(sight.settings())) else {
            continue;
        };
        let n_before = known.partition_point(|(time_ns, ..)| time_ns < begun_ns);
        let newest = n_before.checked_sub(1).map(|last| known[last]);
        if let Some((_, newer, answer)) = newest.filter(|(_, newer, _)| *newer >= version) {
            breaches.add(sight, move || {
                let message = format!(
                    "a put of key `{key}` was assigned version {version}, although version \
                     {newer} had already been acknowledged before the put began"
                );
                (message, vec![scene.tell(answer), scene.tell(sight)])
            });
        }
    }
    breaches
}

/// Returns whether new versions exceed those on a majority that intersects every write quorum.
fn is_promised(settings: &Settings) -> bool {
    settings.counts_on && settings.w.saturating_add(settings.n / 2 + 1) > settings.n
}

/// Returns each key's successful puts in time order, with the running maximum of their versions.
fn acknowledged<'a>(scene: &Scene<'a>) -> BTreeMap<&'a Name, Vec<Newest<'a>>> {
    let mut puts: BTreeMap<&Name, Vec<Newest<'a>>> = BTreeMap::new();
    for sight in scene.sights().filter(|sight| is_promised(sight.settings())) {
        if let What::Done(done) = &sight.event.what
            && (done.f, done.outcome) == (Function::Put, Outcome::Ok)
            && let Some(version) = &done.version
        {
            puts.entry(&done.key).or_default().push((sight.event.mono_ns, version, sight));
        }
    }
    for puts in puts.values_mut() {
        puts.light_sort_by_key(|(time_ns, ..)| *time_ns);
        for place in 1..puts.len() {
            let (_, before, at) = puts[place - 1];
            if puts[place].1 < before {
                (puts[place].1, puts[place].2) = (before, at);
            }
        }
    }
    puts
}

/// Returns false if, by the clocks, a replica held a version before it was created.
fn do_clocks_agree(scene: &Scene<'_>) -> bool {
    // Never iterated, so the hash order cannot affect the result.
    let mut made_ns: FxHashMap<(&Name, &Version), u64> = FxHashMap::default();
    for sight in scene.sights() {
        if let What::Assign { key, version, .. } = &sight.event.what {
            made_ns.entry((key, version)).or_insert(sight.event.mono_ns);
        }
    }
    scene.sights().all(|sight| match &sight.event.what {
        What::Put { key, version, .. } => {
            made_ns.get(&(key, version)).is_none_or(|made_ns| *made_ns <= sight.event.mono_ns)
        }
        _ => true,
    })
}
