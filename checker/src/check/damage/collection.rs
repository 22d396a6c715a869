//! Finds the reads of a set or list that missed an element. The work for a read depends on the
//! elements that it returned, and not on how many it missed.

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::loss::{FinalState, NodeLags};
use super::min_tree::MinTree;
use super::objects::{DataObject, DataObjects, Effect, ObjectAccess};
use super::{Damage, DamageKind};
use crate::model::{ModelChoice, ModelValue};
use crate::sorting::LightSort as _;

/// What is known about one element.
#[derive(Clone, Copy)]
struct Element<'o, 'a> {
    /// When its first add began.
    added_ns: i64,
    may_be_removed: bool,
    last_seen: Option<&'o ObjectAccess<'a>>,
    /// Whether different nodes returned it.
    has_several_readers: bool,
    /// A final read that returned it.
    final_read: Option<&'o ObjectAccess<'a>>,
    /// The number of the last full read that was compared with it and returned it.
    read: usize,
    /// Its add that was acknowledged first, unless that is lost.
    add: Option<&'o ObjectAccess<'a>>,
}

impl<'a> Damage<'a> {
    /// Adds the damage of the set or list at `position` among the objects.
    pub(super) fn add_collection(
        &mut self,
        (objects, model, lags): (&DataObjects<'a>, ModelChoice, &NodeLags),
        (position, object): (usize, &DataObject<'a>),
        (reads, writes): (&[&ObjectAccess<'a>], &[&ObjectAccess<'a>]),
    ) {
        let mut ids: FxHashMap<ModelValue, usize> =
            FxHashMap::with_capacity_and_hasher(writes.len(), FxBuildHasher);
        let (mut elements, mut adds) = (Vec::<Element<'_, 'a>>::new(), Vec::new());
        for access in &object.accesses {
            let (Effect::Add(value) | Effect::Remove(value)) = access.effect else { continue };
            let id = *ids.entry(objects.value(value)).or_insert(elements.len());
            let (last_seen, final_read, add) = (None, None, None);
            let new = Element {
                added_ns: i64::MAX,
                may_be_removed: false,
                last_seen,
                has_several_readers: false,
                final_read,
                read: usize::MAX,
                add,
            };
            elements.extend((id == elements.len()).then_some(new));
            match access.effect {
                Effect::Add(_) => {
                    elements[id].added_ns = elements[id].added_ns.min(access.start_ns)
                }
                _ => (elements[id].may_be_removed, self.may_hide_losses) = (true, true),
            }
            adds.extend(access.is_ok().then_some((access, value, id)));
        }
        adds.retain(|it| !elements[it.2].may_be_removed);
        if !adds.is_sorted_by_key(|it| it.0.end_ns) {
            adds.light_sort_by_key(|it| it.0.end_ns);
        }
        // The reads of all elements, each with those that it returned.
        let mut full: Vec<(&ObjectAccess<'a>, Vec<usize>)> = Vec::new();
        for &read in reads {
            let returned = match read.effect {
                Effect::Contains(value, true) => Some(vec![objects.value(value)]),
                _ => objects.elements(read, model),
            };
            let mut found = Vec::with_capacity(returned.as_ref().map_or(0, Vec::len));
            let mut unwritten = None;
            for element in returned.iter().flatten() {
                match ids.get(element).filter(|id| elements[**id].added_ns <= read.end_ns) {
                    Some(&id) => found.push(id),
                    None => unwritten = unwritten.or(Some(element)),
                }
            }
            for id in &found {
                let element = &mut elements[*id];
                let previous = element.last_seen.replace(read);
                element.has_several_readers |=
                    previous.is_some_and(|it| it.operation.node != read.operation.node);
            }
            if let Some(element) = unwritten {
                self.add_unwritten((position, object), read, element.clone());
            }
            full.extend(returned.filter(|_| read.is_plain_read()).map(|_| (read, found)));
        }
        let full_reads: Vec<&ObjectAccess<'a>> = full.iter().map(|it| it.0).collect();
        let state = FinalState::new((objects, model, lags), object, &full_reads, writes);
        let mut newest_ns = i64::MIN;
        for read in &state.reads {
            let from = full.partition_point(|it| it.0.start_ns < read.start_ns);
            let own = full[from..].iter().find(|it| std::ptr::eq(it.0, *read));
            for element in own.iter().flat_map(|it| &it.1) {
                elements[*element].final_read = Some(read);
                newest_ns = newest_ns.max(elements[*element].added_ns);
            }
        }
        let final_ns = state.reads.iter().map(|it| it.start_ns).min().unwrap_or(i64::MIN);
        let mut first_lost = None;
        adds.retain(|&(add, value, id)| {
            let Element { last_seen: seen, final_read, has_several_readers, .. } = elements[id];
            let is_lacking = add.end_ns < final_ns && final_read.is_none();
            let is_lost = is_lacking && state.proves_loss(add, seen, add.end_ns < newest_ns);
            self.n_lacking += u64::from(is_lacking);
            self.may_hide_losses |= add.end_ns >= final_ns || state.may_miss_losses;
            let since_ns = seen.map_or(add.end_ns, |it| add.end_ns.max(it.start_ns));
            let next = full_reads.get(full_reads.partition_point(|it| it.start_ns <= since_ns));
            match next.copied().or_else(|| state.best_read(add).filter(|_| is_lost)) {
                Some(read) if is_lacking => {
                    let miss = self.add_vanished(object, (add, seen), read, is_lost);
                    miss.has_spread = has_several_readers
                        || seen.is_some_and(|it| it.operation.node != add.operation.node);
                }
                _ => self.survivors.extend(final_read.map(|_| add.operation)),
            }
            let shown = final_read.filter(|_| state.are_explicit && next.is_some());
            self.final_sightings.extend(shown.map(|it| [add.operation, it.operation]));
            first_lost = first_lost.or(is_lost.then_some((add, value)));
            elements[id].add = elements[id].add.or((!is_lost).then_some(add));
            !is_lost
        });
        if let Some((add, value)) = first_lost
            && let Some(read) = state.best_read(add)
        {
            self.add_example((DamageKind::LostWrite, position), (Some(add), read), || {
                objects.value(value)
            });
        }
        let n_before = self.stale.len();
        let seen_ns = |element: &Element<'_, '_>| match element.final_read {
            Some(_) if state.are_explicit => -i64::MAX,
            _ => element.last_seen.map_or(i64::MAX, |it| -it.start_ns),
        };
        let sightings = MinTree::new(adds.iter().map(|it| seen_ns(&elements[it.2])));
        for (number, (read, found)) in full.iter().enumerate() {
            found.iter().for_each(|id| elements[*id].read = number);
            let before = &adds[..adds.partition_point(|it| it.0.precedes(read))];
            let is_missed = |at: &usize| elements[before[*at].2].read != number;
            let Some(oldest) = (0..before.len()).find(is_missed) else { continue };
            let later =
                |at: usize| sightings.first_below(at, -read.end_ns).filter(|at| *at < before.len());
            let is_kept =
                std::iter::successors(later(oldest), |at| later(at + 1)).any(|at| is_missed(&at));
            self.add_stale((objects, position), before[oldest].0, read, is_kept);
        }
        for read in reads {
            let Effect::Contains(value, false) = read.effect else { continue };
            let Some(element) = ids.get(&objects.value(value)).map(|id| elements[*id]) else {
                continue;
            };
            if let Some(add) = element.add.filter(|it| it.precedes(read)) {
                self.add_stale(
                    (objects, position),
                    add,
                    read,
                    element.last_seen.is_some_and(|it| read.precedes(it)),
                );
            }
        }
        self.collection_reads.0 += reads.len() as u64;
        self.collection_reads.1 += (self.stale.len() - n_before) as u64;
    }
}
