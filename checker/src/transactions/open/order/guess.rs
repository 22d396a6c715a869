//! Chooses the write that an ambiguous read observed, as a decision of the order search.

use super::readings::{Origin, Reading};
use super::solver::End;
use super::{Matter, Search};
use crate::transactions::facts::INITIAL;
use crate::transactions::open::versions::OpenRead;
use crate::transactions::search::choices::{Way, other};

/// Distance in the order beyond which an indeterminate write is too far from a read to be tried.
const FAR: u64 = 4_000;

impl Search<'_, '_, '_> {
    /// Returns the source version currently assigned to an ambiguous read, and the literal
    /// asserting it.
    pub(super) fn source(&self, read: u32) -> Option<(u32, Way)> {
        let is_right = |way: &&Way| self.solver.is_right(**way) == Some(true);
        let way = *self.tried.get(&read)?.iter().find(is_right)?;
        match self.matters[way as usize / 2] {
            Matter::Source { version, .. } => Some((version, way)),
            Matter::Order(..) => None,
        }
    }

    /// Decides on the nearest source that is still possible, or reports a conflict if there is
    /// none.
    pub(super) fn guess_source(&mut self, read: u32) -> Result<(), End> {
        let Reading { transaction: reader, source, .. } = self.readings[read as usize];
        let Origin::Open(open) = source else { return Err(End::Budget) };
        let OpenRead { key, sources, has_more, .. } = &self.open[open as usize];
        let facts = self.points.facts;
        let version = |writer: Option<u32>| {
            writer.and_then(|writer| facts.version_of(writer, *key)).unwrap_or(INITIAL)
        };
        let tried = self.tried.entry(read).or_default();
        let way_of = |version: u32| {
            tried.iter().copied().find(|&way| match self.matters[way as usize / 2] {
                Matter::Source { version: other, .. } => other == version,
                Matter::Order(..) => false,
            })
        };
        let place = self.reads.place(read);
        let distance = |version: u32| match version {
            INITIAL => u64::from(place),
            _ => {
                let there = self.writes.place(version);
                u64::from(there.abs_diff(place)) * if there > place { 2 } else { 1 }
            }
        };
        let is_far = |version: u32| {
            let is_unsure =
                facts.writer(version).is_some_and(|one| self.seen_by[one as usize].is_some());
            self.only_near && is_unsure && distance(version) > FAR
        };
        let possible = sources.iter().map(|source| version(source.writer)).filter(|&version| {
            way_of(version).is_none_or(|way| self.solver.is_right(way).is_none())
        });
        let n_possible = possible.clone().count();
        let possible = possible.filter(|&version| !is_far(version));
        let has_more = *has_more || possible.clone().count() < n_possible;
        if let Some(nearest) = possible.min_by_key(|&version| distance(version)) {
            let way = way_of(nearest).unwrap_or_else(|| {
                self.matters.push(Matter::Source { read, version: nearest });
                let way = self.solver.add();
                tried.push(way);
                if let Some(writer) = facts.writer(nearest)
                    && let Some(ways) = &mut self.seen_by[writer as usize]
                {
                    ways.push(way);
                }
                way
            });
            self.solver.guess(way);
            return Ok(());
        }
        self.is_cut |= has_more;
        let ends = sources.iter().filter_map(|source| source.writer);
        let ends = ends.map(|writer| self.points.end(writer));
        let involved = ends.chain([self.points.begin(reader)]).collect();
        // A source that is too far away at this point may still be unassigned.
        let refuted = tried.iter().filter(|&&way| self.solver.is_right(way) == Some(false));
        let ways = refuted.copied().map(other).collect();
        self.solver.contradict(involved, ways)
    }
}
