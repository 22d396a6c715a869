//! Matches the failures of a campaign to those of earlier campaigns.
//!
//! A campaign may leave open a failure's shape or what it needs, and releases before symptoms
//! recorded neither. Such a failure fits several others. The first that fits continues its history
//! and narrows its ID, so that the next one is new.

use std::collections::BTreeSet;

use super::digest::ObservedFailure;
use crate::results::failure_key::FailureKey;
use crate::results::symptom::FaultNeed;

/// The distinct failures of the campaigns so far, in order of first appearance.
#[derive(Debug, Clone, Default)]
pub(super) struct FailureRegistry {
    entries: Vec<RegisteredFailure>,
}

#[derive(Debug, Clone)]
struct RegisteredFailure {
    id: FailureKey,
    /// See [`ObservedFailure::preceding_faults`]; the union over all campaigns.
    preceding_faults: Option<BTreeSet<FaultNeed>>,
}

impl FailureRegistry {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn id(&self, index: usize) -> &FailureKey {
        &self.entries[index].id
    }

    /// Adds the failures of the next campaign, and returns the index of each.
    pub(super) fn add_campaign(&mut self, found: &[ObservedFailure]) -> Vec<usize> {
        let exact = |it: &ObservedFailure| self.entries.iter().position(|known| known.id == it.id);
        let mut indices: Vec<Option<usize>> = found.iter().map(exact).collect();
        // The most frequent failure has the first claim on an ambiguous one.
        let mut order: Vec<usize> = (0..found.len()).collect();
        order.sort_by_key(|&at| {
            (std::cmp::Reverse(found[at].hits + found[at].again), &found[at].id)
        });
        let n_earlier = self.entries.len();
        for at in order {
            let observed = &found[at];
            let index = indices[at].or_else(|| self.narrow_fitting_entry(observed, n_earlier));
            let faults = observed.preceding_fault_needs();
            match index.map(|index| &mut self.entries[index]) {
                Some(known) => {
                    let both = known.preceding_faults.take().zip(faults);
                    known.preceding_faults = both.map(|(one, other)| &one | &other);
                }
                None => {
                    let id = observed.id.clone();
                    self.entries.push(RegisteredFailure { id, preceding_faults: faults });
                }
            }
            indices[at] = Some(index.unwrap_or(self.entries.len() - 1));
        }
        indices.into_iter().flatten().collect()
    }

    /// Adds a failure that a corpus lists, unless a campaign has described it already.
    pub(super) fn add_unless_covered(&mut self, id: FailureKey) {
        if self.entries.iter().all(|known| !known.id.is_same(&id)) {
            self.entries.push(RegisteredFailure { id, preceding_faults: None });
        }
    }

    fn narrow_fitting_entry(&mut self, observed: &ObservedFailure, limit: usize) -> Option<usize> {
        let needs = Some(&observed.id.symptom.needs).filter(|it| !it.is_empty());
        let fit = |(index, known): (usize, &RegisteredFailure)| {
            let faults = known.preceding_faults.as_ref().zip(needs);
            let is_plausible =
                faults.is_none_or(|(faults, needs)| needs.iter().any(|it| faults.contains(it)));
            Some((index, known.id.common(&observed.id).filter(|_| is_plausible)?))
        };
        let (index, id) = self.entries[..limit].iter().enumerate().find_map(fit)?;
        self.entries[index].id = id;
        Some(index)
    }
}
