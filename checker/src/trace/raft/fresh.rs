//! Rule T12: a ReadIndex or lease read reflects every command acknowledged before it began.
//!
//! **Why comparing clocks is sound.** After a response, a client may read from any node, and no
//! message between nodes orders the two. All nodes read the same host's CLOCK_MONOTONIC. A response
//! is timestamped before it is sent and a read after its request arrives, so if the response's time
//! is lower, the entry was committed before the read began. The read index then comes from a leader
//! that has the entry, and the served state includes it. The rule is skipped if clocks disagree.

use std::collections::BTreeMap;

use super::breach::{Breaches, Rests, Rule, Sight};
use super::clocks::Clocks;
use super::event::{Basis, Index};
use super::scene::{Scene, bit};

/// Maximum number of responses, and of reads, kept: two seconds at 60,000 per second. The oldest
/// are evicted first.
const KEPT_MAX: usize = 1 << 17;

/// State of rule T12: the recent responses and reads that can still reveal a stale read.
#[derive(Debug, Clone, Default)]
pub(super) struct Freshness {
    /// The highest index acknowledged up to each time. Keys and indexes both ascend.
    answered: BTreeMap<u64, (Index, Sight)>,
    /// Reads by start time, keeping only those whose applied index is below that of all later
    /// reads.
    reads: BTreeMap<u64, (Index, Sight)>,
}

/// A `read` event, reduced to the fields that T12 needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub(super) index: Index,
    pub(super) applied: Index,
    pub(super) basis: Basis,
    pub(super) begun_ns: u64,
}

impl Freshness {
    /// Records an `ok` response for `index` and checks it against the reads that began later.
    pub(super) fn answer(
        &mut self,
        scene: Scene<'_>,
        index: Index,
        clocks: &Clocks,
        breaches: &mut Breaches,
    ) {
        let at = scene.sight;
        // The first later read has the lowest applied index of all later reads, so it is the only
        // one to check.
        if let Some((begun_ns, (applied, read))) =
            self.reads.range(at.mono_ns.saturating_add(1)..).next()
            && *applied < index
        {
            stale(scene, (at, index), (*read, *applied, *begun_ns), clocks, breaches);
        }
        self.exposed(index, at);
    }

    /// Records that all entries up to `index` were visible to a client at event `at`.
    fn exposed(&mut self, index: Index, at: Sight) {
        let before = self.answered.range(..=at.mono_ns).next_back();
        if before.is_some_and(|(_, (known, _))| *known >= index) {
            return;
        }
        while let Some((time_ns, _)) =
            self.answered.range(at.mono_ns..).next().filter(|(_, (known, _))| *known <= index)
        {
            let time_ns = *time_ns;
            self.answered.remove(&time_ns);
        }
        self.answered.insert(at.mono_ns, (index, at));
        if self.answered.len() > KEPT_MAX {
            self.answered.pop_first();
        }
    }

    /// Checks that a ReadIndex or lease read includes its read index and all earlier responses.
    pub(super) fn read(
        &mut self,
        scene: Scene<'_>,
        read: Read,
        clocks: &Clocks,
        breaches: &mut Breaches,
    ) {
        if !matches!(read.basis, Basis::ReadIndex | Basis::Lease) {
            return;
        }
        let at = scene.sight;
        if read.applied < read.index {
            breaches.add(Rule::ReadFreshness, || {
                let (index, applied) = (read.index, read.applied);
                let message = format!(
                    "{} served a read with read index {index}, but had applied entries only up to \
                     index {applied}",
                    scene.name()
                );
                (
                    message,
                    vec![at.says(format!(
                        "serves a read with read index {index}, applied index {applied}"
                    ))],
                )
            });
        }
        // A read that starts after it ends has an unusable timestamp.
        if read.begun_ns > at.mono_ns {
            return;
        }
        if let Some((_, (index, answered))) = self.answered.range(..read.begun_ns).next_back()
            && *index > read.applied
        {
            stale(scene, (*answered, *index), (at, read.applied, read.begun_ns), clocks, breaches);
        }
        self.keep_read(read, at);
    }

    fn keep_read(&mut self, read: Read, at: Sight) {
        let Read { applied, begun_ns, .. } = read;
        if self.reads.range(begun_ns..).next().is_some_and(|(_, (later, _))| *later <= applied) {
            return;
        }
        while let Some((time_ns, _)) = self
            .reads
            .range(..=begun_ns)
            .next_back()
            .filter(|(_, (earlier, _))| *earlier >= applied)
        {
            let time_ns = *time_ns;
            self.reads.remove(&time_ns);
        }
        self.reads.insert(begun_ns, (applied, at));
        if self.reads.len() > KEPT_MAX {
            self.reads.pop_first();
        }
    }
}

fn stale(
    scene: Scene<'_>,
    answer: (Sight, Index),
    read: (Sight, Index, u64),
    clocks: &Clocks,
    breaches: &mut Breaches,
) {
    let ((answered, index), (at, applied, begun_ns)) = (answer, read);
    if !clocks.are_sound(answered.node, at.node) {
        return;
    }
    let rests =
        Rests { absent: 0, timed: bit(usize::from(answered.node)) | bit(usize::from(at.node)) };
    breaches.add_resting(Rule::ReadFreshness, rests, || {
        let reader = &scene.nodes[usize::from(at.node)].name;
        let answerer = &scene.nodes[usize::from(answered.node)].name;
        let ahead_us = begun_ns.saturating_sub(answered.mono_ns) / 1_000;
        let message = format!(
            "{reader} served a read at applied index {applied}, although {answerer} had \
             acknowledged index {index} to a client {ahead_us} us before the read began"
        );
        let facts = vec![
            answered.says(format!("responds ok for index {index}")),
            at.says(format!("serves a read at applied index {applied}")),
        ];
        (message, facts)
    });
}
