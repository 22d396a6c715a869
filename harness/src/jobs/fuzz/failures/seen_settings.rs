//! Joins what a campaign found under several settings into one failure.
//!
//! Reruns, experiments, the corpus and the triage file treat each setting apart, because a stale read
//! may be expected under one and a bug under another. Reports count the failure once.

use serde::Serialize;

use super::groups::FailureGroup;
use crate::jobs::fuzz::CampaignResult;
use crate::results::failure_key::FailureKey;

/// One of the settings under which a failure was seen.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct SeenSettings {
    pub(crate) settings: String,
    pub(crate) hits: u32,
    pub(crate) is_accepted: bool,
    /// Its symptom may be more or less settled than under the other settings.
    #[serde(skip)]
    key: FailureKey,
}

impl FailureGroup {
    /// Returns the keys that a triage file still has to accept, with those of the consequences. An
    /// outage that a failure causes is accepted with it.
    pub(in crate::jobs::fuzz) fn keys_to_accept(&self) -> Vec<&FailureKey> {
        let mut keys = Vec::from_iter(&self.accompanied_by);
        keys.retain(|it| !it.rule.is_about_service());
        keys.extend(self.seen_with.iter().filter(|it| !it.is_accepted).map(|it| &it.key));
        if self.seen_with.is_empty() {
            keys.push(&self.key);
        }
        keys
    }

    pub(in crate::jobs::fuzz) fn was_seen_with(&self, settings: &str) -> bool {
        match &self.seen_with[..] {
            [] => self.key.settings == settings,
            all => all.iter().any(|it| it.settings == settings),
        }
    }

    /// Adds the runs of the same failure under other settings. The example stays.
    fn absorb(&mut self, other: FailureGroup) {
        self.hits += other.hits;
        self.repeat_hits += other.repeat_hits;
        self.came_back_s = self.came_back_s.max(other.came_back_s);
        self.seen_with.extend(other.seen_with);
        self.seen_with.sort_by(|one, other| one.settings.cmp(&other.settings));
        self.accompanied_by.extend(other.accompanied_by);
        for (fault, n_runs) in other.scenes {
            *self.scenes.entry(fault).or_default() += n_runs;
        }
    }
}

impl CampaignResult {
    /// Makes the settings an attribute of each failure. Groups that are not accepted come first, so the
    /// example is of one of those, and a failure is accepted only if it is under all its settings.
    pub(crate) fn with_settings_joined(mut self) -> CampaignResult {
        for mut group in std::mem::take(&mut self.groups) {
            let settings = group.key.settings.clone();
            if !settings.is_empty() {
                group.seen_with.push(SeenSettings {
                    settings: settings.clone(),
                    hits: group.hits,
                    is_accepted: group.accepted.is_some(),
                    key: group.key.clone(),
                });
            }
            let is_same = |other: &&mut FailureGroup| {
                let mut keys = other.seen_with.iter().map(|it| &it.key).chain([&other.key]);
                keys.all(|it| it.is_same_apart_from_settings(&group.key))
                    && !other.was_seen_with(&settings)
            };
            match self.groups.iter_mut().find(is_same) {
                Some(same) => same.absorb(group),
                None => self.groups.push(group),
            }
        }
        self
    }
}
