//! Checks that feeds whose events have no revisions deliver the same changes in the same order.
//!
//! The subscription with the most events is the reference. Any other subscription must deliver the
//! changes that both share in the reference's order, and must not skip a change between two of them
//! that its filter allows.

use super::context::{Context, compacted};
use super::seen::Seen;
use super::written::NONE;
use super::{Broken, Rule, words};

/// Records, for each subscription, its first disagreement with the reference subscription.
pub(super) fn judge(context: &Context<'_>, all: &mut [Seen], broken: &mut Vec<Broken>) {
    for seen in all.iter_mut().filter(|_| context.allowed.per_key) {
        seen.unnumbered.sort_by_key(|&(write, _)| context.write(write).key);
    }
    let Some(number) = (0..all.len()).max_by_key(|&it| all[it].unnumbered.len()) else { return };
    let order = &all[number].unnumbered;
    if order.is_empty() || all.len() == 1 {
        return;
    }
    let mut positions = vec![NONE; context.written.writes.len()];
    for (position, &(write, _)) in (0..).zip(order) {
        positions[write as usize] = position;
    }
    let reference = Reference { context, number, order, positions };
    let mut shown = vec![false; context.written.writes.len()];
    for (other, seen) in all.iter().enumerate().filter(|(other, _)| *other != number) {
        seen.unnumbered.iter().for_each(|&(write, _)| shown[write as usize] = true);
        broken.extend(reference.differs(other, seen, &shown));
        seen.unnumbered.iter().for_each(|&(write, _)| shown[write as usize] = false);
    }
}

/// The subscription with the most events, against which the others are compared.
struct Reference<'a> {
    context: &'a Context<'a>,
    number: usize,
    /// The delivered writes in order, as (write index, item index).
    order: &'a [(u32, u32)],
    /// Position of each write in `order`, or [`NONE`].
    positions: Vec<u32>,
}

impl Reference<'_> {
    fn differs(&self, number: usize, seen: &Seen, shown: &[bool]) -> Option<Broken> {
        let context = self.context;
        let (opening, reference) = (context.opening(number), context.opening(self.number));
        let owes_all = !context.allowed.coalesced
            && compacted(opening).is_none()
            && opening.items.iter().all(|item| item.revision.is_none());
        let mut last: Option<(usize, u32)> = None;
        for &(write, item) in &seen.unnumbered {
            let position = self.positions[write as usize];
            if position == NONE {
                continue;
            }
            let position = position as usize;
            let Some((before, item_before)) = last.replace((position, item)) else { continue };
            let ends = [self.order[before].0, write].map(|write| context.write(write));
            // The changes of one transaction may arrive in any order.
            if ends[0].operation == ends[1].operation
                || context.allowed.scope(ends[0].key) != context.allowed.scope(ends[1].key)
            {
                continue;
            }
            let evidence = |between: &[u32]| {
                let own = [item_before, item].map(|item| &opening.items[item as usize]);
                let others = between.iter().map(|&item| &reference.items[item as usize]);
                own.into_iter().chain(others).map(|item| words::item(context, item)).collect()
            };
            if position < before {
                let (one, other) = (words::feed(opening), words::feed(reference));
                return Some(Broken {
                    rule: Rule::Contradicted,
                    message: format!("{one} and {other} delivered two changes in different orders"),
                    evidence: evidence(&[self.order[position].1, self.order[before].1]),
                });
            }
            let is_lost = |&&(number, _): &&(u32, u32)| {
                let write = context.write(number);
                !shown[number as usize]
                    && write.group == NONE
                    && ends.iter().all(|end| end.operation != write.operation)
                    && seen.watches(context, opening, write.key)
            };
            let between = if owes_all { &self.order[before + 1..position] } else { &[] };
            if let Some(&(_, lost)) = between.iter().find(is_lost) {
                return Some(Broken {
                    rule: Rule::Lost,
                    message: format!(
                        "{} lost {}, which {} delivered",
                        words::feed(opening),
                        words::event(context, &reference.items[lost as usize]),
                        words::feed(reference)
                    ),
                    evidence: evidence(&[lost]),
                });
            }
        }
        None
    }
}
