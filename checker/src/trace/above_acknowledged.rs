//! K9: is a put's version above all versions of its key that were acknowledged before it began?
//!
//! A coordinator asks a majority for their versions after the request came, and W replicas held an
//! acknowledged version before its answer left. If W and a majority share a node, that node tells
//! it. Versions made of clocks do not promise this, nor a coordinator's own count, nor a store that
//! forgets tombstones by their age.
//!
//! **Why time may be asked here.** No message need lie between an answer and the next request. All
//! nodes read one host's CLOCK_MONOTONIC: an answer is stamped when its acknowledgements are there,
//! a put's begin when its request is, before any replica is asked. A replica that held a version
//! before its coordinator made it shows that clocks differ; then nothing is said. Traces without a
//! put's begin are not asked.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::breaches::Breaches;
use super::event::{Function, Name, Outcome, Settings, Version, What};
use super::scene::{Scene, Sight};
use crate::sorting::LightSort as _;

/// The largest version that was acknowledged by a moment.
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

/// Whether a version is above what a majority shows, and the majority meets every acknowledged one.
fn is_promised(settings: &Settings) -> bool {
    settings.counts_on && settings.w.saturating_add(settings.n / 2 + 1) > settings.n
}

/// Of each key the puts answered ok, by time; each with the largest version up to there.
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

/// Whether no replica held a version before it was made.
fn do_clocks_agree(scene: &Scene<'_>) -> bool {
    // Never iterated: its order is nobody's.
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
