//! Repairs a linearization into which some failed compare-and-sets do not fit, by reordering a
//! segment around each.
//!
//! **Why local reordering is sound.** A *segment* is a contiguous part of the order. Its neighbours
//! stay on their sides, so the whole order respects real time exactly if the reordered segment
//! does. A segment starts with the value that the order has there. It is followed by a plain write
//! or by nothing, so no later operation observes its final value. A failed compare-and-set may join
//! a segment that contains all of its real-time positions, since nothing outside then constrains
//! it. Touching segments are merged. Replacing each segment by a linearization from the frontier
//! search thus gives a linearization of the key.
//!
//! A segment without a linearization proves nothing, because a longer one may have one. Only a
//! [`window`](super::window) in time refutes the key, so segments and windows grow in turns.

use rustc_hash::FxHashSet;

use super::budget::Meter;
use super::failed::{Placed, Placement};
use super::frontier::{Found, Item, Register, search};
use super::meaning::{Facts, Meaning};
use super::time::{Place, Times};
use super::window::{Window, around};
use crate::history::History;
use crate::sorting::LightSort as _;

/// Result of repairing an order into which some failed compare-and-sets did not fit.
pub(super) enum Repaired {
    /// A linearization that includes all failed compare-and-sets.
    Valid(Vec<u32>),
    /// A window of operations that has no linearization.
    Invalid(Window),
    /// The local search found neither a linearization nor a counterexample.
    Open,
}

/// Number of writes included on each side of a failed compare-and-set in the first attempt. Each
/// retry multiplies it by `MARGIN_FACTOR`.
const MARGIN_MIN: usize = 2;
const MARGIN_FACTOR: usize = 4;

/// Margin beyond which repair gives up, and the whole key is searched instead.
const MARGIN_MAX: usize = 1_000;

/// Search budget of one segment, in configurations per operation.
const CONFIGURATIONS_PER_OPERATION: u64 = 1_000;

/// Maximum number of compare-and-sets per attempt around which a counterexample is sought. Each
/// costs a pass over the key.
const WINDOWS_MAX: usize = 4;

/// Maximum number of unread indeterminate writes offered to one segment.
const UNREAD_MAX: usize = 4;

/// Tries to fit the unplaced compare-and-sets into the order. `indices` lists all operations of the
/// key, and `unread` its writes that need not have taken effect.
pub(super) fn repaired<'a>(
    facts: &'a Facts<'a>,
    places: &[u32],
    mut placed: Placed<'a>,
    unread: &[Place],
    threads: usize,
    meter: &Meter<'_>,
) -> Repaired {
    let mut unread = Unread::of(facts, unread);
    let mut margin = MARGIN_MIN;
    loop {
        if placed.left.is_empty() {
            return Repaired::Valid(placed.placement.into_order());
        }
        if margin > MARGIN_MAX {
            return Repaired::Open;
        }
        let (order, left) = attempt(facts, &placed, margin, &mut unread, meter);
        if left.is_empty() {
            return Repaired::Valid(order);
        }
        let mut windows = left.iter().take(WINDOWS_MAX);
        if let Some(window) =
            windows.find_map(|&cas| around(facts.history(), places, cas, margin, meter))
        {
            return Repaired::Invalid(window);
        }
        let placement = Placement::of(facts, order, threads);
        placed = Placed { placement, left };
        margin *= MARGIN_FACTOR;
    }
}

/// A range of positions in the order, and the failed compare-and-sets to insert there.
struct Stretch {
    from: usize,
    to: usize,
    failed: Vec<Place>,
}

/// Reorders a segment around each unplaced compare-and-set. Returns the new order and those still
/// unplaced.
fn attempt(
    facts: &Facts<'_>,
    placed: &Placed<'_>,
    margin: usize,
    unread: &mut Unread<'_>,
    meter: &Meter<'_>,
) -> (Vec<u32>, Vec<Place>) {
    let placement = &placed.placement;
    let order = placement.order();
    let (mut next, mut left) = (Vec::with_capacity(order.len() + placed.left.len()), Vec::new());
    let mut done = 0;
    for stretch in stretches(facts, placed, margin) {
        next.extend(&order[done..stretch.from]);
        done = stretch.to;
        match reordered(facts.history(), &stretch, placement, unread, meter) {
            Some(found) => next.extend(found),
            None => {
                next.extend(&order[stretch.from..stretch.to]);
                left.extend(stretch.failed);
            }
        }
    }
    next.extend(&order[done..]);
    (next, left)
}

/// Returns the segments around the unplaced compare-and-sets, sorted, with touching ones merged.
fn stretches(facts: &Facts<'_>, placed: &Placed<'_>, margin: usize) -> Vec<Stretch> {
    let placement = &placed.placement;
    let order = placement.order();
    let is_cut = |place: &usize| {
        let next = order.get(*place).map(|&place| facts.meaning(place));
        matches!(next, None | Some(Meaning::Wrote(_)))
    };
    let mut ranges: Vec<(usize, usize, Place)> = placed
        .left
        .iter()
        .map(|&cas| {
            let (first, last) = placement.fits(cas, 0);
            let from = (0..first).rev().filter(is_cut).nth(margin - 1).unwrap_or(0);
            let to = (last..order.len()).filter(is_cut).nth(margin - 1).unwrap_or(order.len());
            (from, to, cas)
        })
        .collect();
    ranges.sort_unstable();
    let mut stretches: Vec<Stretch> = Vec::new();
    for (from, to, cas) in ranges {
        match stretches.last_mut() {
            Some(last) if from <= last.to => {
                last.to = last.to.max(to);
                last.failed.push(cas);
            }
            _ => stretches.push(Stretch { from, to, failed: vec![cas] }),
        }
    }
    stretches
}

/// Searches for a linearization of `segment` that includes its failed compare-and-sets.
fn reordered(
    history: &History,
    stretch: &Stretch,
    placement: &Placement<'_>,
    unread: &mut Unread<'_>,
    meter: &Meter<'_>,
) -> Option<Vec<u32>> {
    let failed = stretch.failed.iter().filter_map(|cas| cas.operation()).map(|place| place as u32);
    let offered = unread.before(placement.earliest_ns(stretch.to));
    let places =
        placement.order()[stretch.from..stretch.to].iter().copied().chain(failed).chain(offered);
    let register =
        Register::of(places.map(|place| Item::at(history, place)), placement.value(stretch.from));
    let meter = meter.at_most(CONFIGURATIONS_PER_OPERATION * register.items.len() as u64);
    let Found::Valid(found) = search(&register, &meter) else {
        return None;
    };
    unread.use_up(&found);
    Some(found)
}

/// Indeterminate writes that no read observed and that are not in the order. Each may be inserted
/// once, anywhere after its invocation.
struct Unread<'a> {
    times: Times<'a>,
    /// Operation indices, in invocation order.
    writes: Vec<u32>,
}

impl<'a> Unread<'a> {
    fn of(facts: &Facts<'a>, unread: &[Place]) -> Unread<'a> {
        let times = *facts.times();
        let is_write = |place: &&Place| matches!(facts.meaning_at(**place), Meaning::Wrote(_));
        let writes = unread.iter().filter(is_write).filter_map(|place| place.operation());
        let mut writes: Vec<u32> = writes.map(|place| place as u32).collect();
        writes.light_sort_by_key(|&place| (times.invoked_ns(Place::of(place)), place));
        Unread { times, writes }
    }

    /// Returns the last `UNREAD_MAX` writes invoked at or before `time_ns`.
    fn before(&self, time_ns: i64) -> Vec<u32> {
        let end = self
            .writes
            .partition_point(|&place| self.times.invoked_ns(Place::of(place)) <= time_ns);
        self.writes[end.saturating_sub(UNREAD_MAX)..end].to_vec()
    }

    fn use_up(&mut self, order: &[u32]) {
        let used: FxHashSet<u32> = order.iter().copied().collect();
        self.writes.retain(|place| !used.contains(place));
    }
}
