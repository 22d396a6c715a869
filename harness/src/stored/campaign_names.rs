//! The names under which a campaign's system and failures were known before, so that older entries
//! of corpora and triage files still apply.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::jobs::fuzz::CampaignRecords;
use crate::jobs::fuzz::known::KnownFailure;
use crate::results::failure_key::FailureKey;
use crate::stored::failure_names::entry_with_kind_of;
use crate::stores::identity::{DEFAULT_FILE, system_identity};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlierNames {
    /// The directories that the campaign's `squall.toml` has been in. Earlier releases named the system
    /// after them.
    pub(crate) checkouts: BTreeSet<String>,
    /// The names of the failures that earlier releases recorded.
    pub(crate) failures: BTreeSet<String>,
    /// The crashes of the corpus that a triage entry without a place may stand for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) places: Vec<FailureKey>,
}

impl EarlierNames {
    pub(crate) fn new(checkouts: BTreeSet<String>, known: &[KnownFailure]) -> EarlierNames {
        let failures = known.iter().flat_map(|it| it.earlier_names.iter().cloned()).collect();
        let placed = known.iter().filter(|it| it.key.has_place() && !it.is_newer_than_entry);
        EarlierNames { checkouts, failures, places: placed.map(|it| it.key.clone()).collect() }
    }

    /// Returns `key` with today's identity of its system.
    pub(crate) fn adopt(&self, key: &FailureKey) -> FailureKey {
        match self.checkouts.contains(&key.system) {
            true => FailureKey { system: DEFAULT_FILE.to_owned(), ..key.clone() },
            false => key.clone(),
        }
    }

    /// Returns the key of a triage `entry`, followed by one for each kind that it covered before.
    pub(crate) fn keys_of_entry(&self, entry: &FailureKey) -> Vec<FailureKey> {
        let entry = self.adopt(entry);
        let shown = self.failures.iter().filter_map(|name| entry_with_kind_of(&entry, name));
        let shown = shown.map(|it| self.adopt(&it)).filter(|it| it.is_of_rule(&entry));
        let places = self.places.iter().map(|it| self.adopt(it));
        let places = places.filter(|it| entry.is_too_vague_for(it) && entry.is_same(it));
        let places = places.map(|it| it.with_symptom(entry.symptom.clone()));
        std::iter::once(entry.clone()).chain(shown).chain(places).collect()
    }
}

impl CampaignRecords {
    /// Collects the earlier names, and gives all failures today's identity of their system.
    pub(crate) fn adopt_earlier_names(&mut self) {
        let checkouts = self.manifests.iter().flat_map(|it| it.began.checkouts.iter().cloned());
        let mut earlier =
            EarlierNames::new(checkouts.collect(), self.known.as_deref().unwrap_or_default());
        let systems = self.manifests.first().map(|it| &it.systems[..]).unwrap_or_default();
        for run in self.records.values() {
            let is_default = system_identity(run.system(), systems) == DEFAULT_FILE;
            earlier
                .checkouts
                .extend(run.failures().filter(|_| is_default).map(|it| it.system.clone()));
            earlier.failures.extend(run.violations.iter().filter_map(|it| it.earlier_name.clone()));
        }
        let violations = self.records.values_mut().flat_map(|it| &mut it.violations);
        let keys = violations.flat_map(|it| it.failure.iter_mut().chain([&mut it.key]));
        let shrunk = self.shrinks.values_mut().flat_map(|it| {
            it.others.iter_mut().map(|other| &mut other.group).chain([&mut it.group])
        });
        keys.chain(shrunk).for_each(|key| *key = earlier.adopt(key));
        self.known.iter_mut().flatten().for_each(|it| it.set_key(earlier.adopt(&it.key)));
        self.earlier = earlier;
    }
}
