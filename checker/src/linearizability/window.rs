//! Shrinks a failed register search to a counterexample: a short time window without a
//! linearization, stripped of the values it does not need.
//!
//! Three cuts preserve linearizability, so if what they leave is not linearizable, neither is the
//! whole history:
//!
//! - **The end.** Operations invoked after a chosen time are dropped, and those that returned after
//!   it become optional.
//! - **The start.** An operation that read or wrote a value v is the *anchor*, and the window
//!   starts with v. Operations that returned before the anchor began are dropped, since v hides
//!   them. Operations that overlap it may lie on either side, so such reads are dropped and such
//!   changes become optional.
//! - **Values.** All operations on a value can be dropped, together with the values that
//!   compare-and-sets link to it, provided that no failed compare-and-set without an observed value
//!   remains. A read can be dropped alone. A write cannot, because its reads would remain.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::budget::Meter;
use super::frontier::{Found, Item, Register, search};
use super::meaning::Meaning;
use super::time::{Place, Times};
use crate::history::History;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

/// A time window of register operations that has no linearization.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The operation that fixes the register's value at the start, or [`RegisterOpRef::INITIAL`]
    /// for the initial null.
    pub anchor: Place,
    /// The operation whose return ends the window and makes the violation certain.
    pub unplaceable: Place,
    /// The window's operations, sorted, without the anchor.
    pub operations: Vec<Place>,
}

/// Search budget of one shrinking attempt, in configurations.
const CONFIGURATIONS_PER_ATTEMPT: u64 = 100_000;

/// Number of operations that can be scanned in the time of one configuration.
const OPERATIONS_PER_CONFIGURATION: u64 = 8;

/// Limit on the attempts to drop reads, and on those to drop values.
const ATTEMPTS_MAX: usize = 200;

/// Returns the smallest window found among the operations at `indices`, which are not linearizable
/// up to the return of `unplaceable`.
pub(super) fn shrunk(
    history: &History,
    places: &[u32],
    unplaceable: Place,
    meter: &Meter<'_>,
) -> Window {
    let shrink = Shrink { history, places, unplaceable, meter: meter.for_shrinking() };
    let window = shrink.anchored();
    shrink.without_values(shrink.without_reads(window))
}

/// Looks for a non-linearizable window that starts and ends within `margin` operations of `middle`.
pub(super) fn around(
    history: &History,
    places: &[u32],
    middle: Place,
    margin: usize,
    meter: &Meter<'_>,
) -> Option<Window> {
    let times = Times::of(history);
    let (invoked_ns, returned_ns) = (times.invoked_ns(middle), times.returned_ns(middle));
    let mut before = Vec::new();
    let mut after = Vec::new();
    for place in places.iter().map(|&place| Place::of(place)) {
        let at_ns = times.returned_ns(place);
        if at_ns < invoked_ns && anchored_value(history, place).is_some() {
            before.push((at_ns, place));
        } else if at_ns >= returned_ns && at_ns != Times::NEVER {
            after.push((at_ns, place));
        }
    }
    before.sort_unstable();
    let last = margin.min(after.len()).checked_sub(1)?;
    let end = after.select_nth_unstable(last).1.1;
    let shrink = Shrink {
        history,
        places,
        unplaceable: end,
        // This is a search, not shrinking, so only the per-attempt limit applies.
        meter: meter.at_most(u64::MAX),
    };
    // Changes that overlap the anchor become optional, so an earlier anchor may miss a violation
    // that a nearer one shows.
    let distances = std::iter::successors(Some(1_usize), |distance| distance.checked_mul(2));
    let anchors = distances.take_while(|distance| *distance <= margin.min(before.len()));
    let anchors = anchors.map(|distance| before[before.len() - distance].1);
    let beginning = (margin > before.len()).then_some(Place::INITIAL);
    let found = anchors.chain(beginning).find_map(|anchor| {
        let operations = shrink.within(anchor, end);
        let unplaceable = shrink.contradiction(anchor, end, &operations)?;
        Some(shrink.window(anchor, unplaceable, operations))
    });
    let shrink = Shrink { meter: shrink.meter.for_shrinking(), ..shrink };
    found.map(|window| shrink.without_values(shrink.without_reads(window)))
}

/// Returns the register's value just after `anchor` took effect, if the operation determines it.
pub(super) fn anchored_value(history: &History, anchor: Place) -> Option<ValueId> {
    let meaning = Meaning::at(history, anchor);
    meaning.written().or(meaning.found())
}

/// Returns the operation as cut to the window from `anchor` to `unplaceable`, or `None` if the
/// window drops it.
pub(super) fn windowed(
    history: &History,
    place: Place,
    anchor: Place,
    unplaceable: Place,
) -> Option<Item> {
    let times = Times::of(history);
    let mut item = Item::at(history, place.operation()? as u32);
    let is_change = item.meaning.written().is_some();
    let end_ns = times.returned_ns(unplaceable);
    if place == anchor
        || item.invoked_ns > end_ns
        || item.returned_ns < times.invoked_ns(anchor)
        || item.meaning == Meaning::Nothing
    {
        return None;
    }
    let overlaps_anchor = anchor != Place::INITIAL && item.invoked_ns <= times.returned_ns(anchor);
    if overlaps_anchor || item.returned_ns > end_ns {
        item.returned_ns = Times::NEVER;
    }
    (is_change || item.returned_ns != Times::NEVER).then_some(item)
}

/// Returns the values that an operation writes or observes.
pub(super) fn values_of(meaning: Meaning) -> impl Iterator<Item = ValueId> {
    meaning.written().into_iter().chain(meaning.found())
}

struct Shrink<'a> {
    history: &'a History,
    places: &'a [u32],
    unplaceable: Place,
    meter: Meter<'a>,
}

impl Shrink<'_> {
    /// Returns the first operation that cannot be linearized, or `None` if `operations` are
    /// linearizable or the budget runs out.
    fn contradiction(
        &self,
        anchor: Place,
        unplaceable: Place,
        operations: &[Place],
    ) -> Option<Place> {
        self.meter.take(operations.len() as u64 / OPERATIONS_PER_CONFIGURATION);
        if self.meter.left() == 0 {
            return None;
        }
        let initial = anchored_value(self.history, anchor)?;
        let items = operations
            .iter()
            .filter_map(|&place| windowed(self.history, place, anchor, unplaceable));
        let register = Register::of(items, initial);
        match self.meter.lend(CONFIGURATIONS_PER_ATTEMPT, |meter| search(&register, meter)) {
            Found::Invalid(item) => register.items[item].place.map(Place::of),
            _ => None,
        }
    }

    /// Returns the window with the latest anchor that works, trying those 1, 2, 4, … operations
    /// before the end.
    fn anchored(&self) -> Window {
        let times = Times::of(self.history);
        let end_ns = times.returned_ns(self.unplaceable);
        let known = |place: &Place| {
            times.returned_ns(*place) < end_ns && anchored_value(self.history, *place).is_some()
        };
        let mut anchors: Vec<Place> =
            self.places.iter().map(|&place| Place::of(place)).filter(known).collect();
        anchors.light_sort_by_key(|&place| (times.returned_ns(place), place));
        let distances = std::iter::successors(Some(1_usize), |distance| distance.checked_mul(2));
        for distance in distances.take_while(|distance| *distance <= anchors.len()) {
            let anchor = anchors[anchors.len() - distance];
            let operations = self.within(anchor, self.unplaceable);
            if let Some(unplaceable) = self.contradiction(anchor, self.unplaceable, &operations) {
                return self.window(anchor, unplaceable, operations);
            }
        }
        let operations = self.within(Place::INITIAL, self.unplaceable);
        self.window(Place::INITIAL, self.unplaceable, operations)
    }

    fn within(&self, anchor: Place, unplaceable: Place) -> Vec<Place> {
        let places = self.places.iter().map(|&place| Place::of(place));
        places
            .filter(|&place| windowed(self.history, place, anchor, unplaceable).is_some())
            .collect()
    }

    /// Builds the window from `anchor` to `unplaceable`, keeping those of `operations` that lie in
    /// it.
    fn window(&self, anchor: Place, unplaceable: Place, mut operations: Vec<Place>) -> Window {
        operations.retain(|&place| windowed(self.history, place, anchor, unplaceable).is_some());
        Window { anchor, unplaceable, operations }
    }

    /// Drops as many reads and failed compare-and-sets as possible, in chunks of halving size.
    fn without_reads(&self, mut window: Window) -> Window {
        let is_read = |place: &Place| Meaning::at(self.history, *place).written().is_none();
        let mut attempts = 0;
        let reads = window.operations.iter().filter(|place| is_read(place)).count();
        let mut at_once = reads;
        while at_once > 0 && attempts < ATTEMPTS_MAX {
            let reads: Vec<Place> = window.operations.iter().copied().filter(is_read).collect();
            for dropped in reads.chunks(at_once) {
                attempts += 1;
                let dropped: BTreeSet<Place> =
                    dropped.iter().copied().filter(|&place| place != window.unplaceable).collect();
                window = self.without(window, &dropped);
            }
            at_once /= 2;
        }
        window
    }

    /// Tries to drop each group of values with all its operations.
    fn without_values(&self, mut window: Window) -> Window {
        let other =
            |place: &Place| matches!(Meaning::at(self.history, *place), Meaning::SawOther(_));
        if window.operations.iter().any(other) {
            return window;
        }
        for value in self.groups(&window).into_iter().take(ATTEMPTS_MAX) {
            let belongs = |place: &&Place| {
                values_of(Meaning::at(self.history, **place)).any(|of| value.contains(&of))
            };
            let dropped = window.operations.iter().filter(belongs).copied().collect();
            window = self.without(window, &dropped);
        }
        window
    }

    /// Groups the window's values by the compare-and-sets that link them, omitting the initial
    /// value's group.
    fn groups(&self, window: &Window) -> Vec<BTreeSet<ValueId>> {
        let mut groups: Vec<BTreeSet<ValueId>> = Vec::new();
        let meanings: BTreeMap<Place, Meaning> = self
            .places
            .iter()
            .map(|&place| (Place::of(place), Meaning::at(self.history, Place::of(place))))
            .collect();
        for (&place, &meaning) in &meanings {
            if windowed(self.history, place, window.anchor, window.unplaceable).is_none() {
                continue;
            }
            let mut group: BTreeSet<ValueId> = values_of(meaning).collect();
            groups.retain_mut(|known| {
                let bound = !known.is_disjoint(&group);
                if bound {
                    group.append(known);
                }
                !bound
            });
            groups.push(group);
        }
        let initial = anchored_value(self.history, window.anchor);
        groups.retain(|group| initial.is_none_or(|initial| !group.contains(&initial)));
        groups
    }

    fn without(&self, window: Window, dropped: &BTreeSet<Place>) -> Window {
        if dropped.is_empty() {
            return window;
        }
        let operations: Vec<Place> =
            window.operations.iter().copied().filter(|place| !dropped.contains(place)).collect();
        match self.contradiction(window.anchor, window.unplaceable, &operations) {
            // The smaller window may be refuted earlier, and then ends there.
            Some(unplaceable) => self.window(window.anchor, unplaceable, operations),
            None => window,
        }
    }
}
