//! Applies a triage file to a campaign: joins failures, and marks those that are accepted or came back
//! after a fix.

use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::known::KnownFailure;
use super::triage::{TriageFile, covers};
use crate::jobs::fuzz::batch::FailedSimulation;
use crate::jobs::fuzz::read::CampaignRecords;
use crate::jobs::fuzz::{CampaignResult, RunPurpose, RunRecord};
use crate::results::failure_key::FailureKey;

impl CampaignRecords {
    /// Counts every violation of a run whose failures `triage` accepts, so that the run is accepted only
    /// if all of them are.
    pub(crate) fn reveal_violations(&mut self, triage: &TriageFile) {
        let triage = triage.adapted_to(&self.earlier);
        self.records
            .values_mut()
            .for_each(|run| run.count_failures(triage.may_accept_failures_of(run)));
        for batch in self.batches.values_mut() {
            let accepted = batch
                .hits
                .iter_mut()
                .filter(|it| triage.acceptance(&it.group, (None, 0)).is_some());
            let revealed = accepted.flat_map(|hit| {
                let (others, hit) = (std::mem::take(&mut hit.others), &*hit);
                let message = "this violation occurred in the same run as an accepted failure";
                others
                    .into_iter()
                    .filter(|it| !it.rule.is_about_service())
                    .map(|group| FailedSimulation { group, message: message.into(), ..hit.clone() })
            });
            let revealed: Vec<FailedSimulation> = revealed.collect();
            batch.hits.extend(revealed);
        }
        self.name_failures();
    }

    /// Gives the failures that `triage` declares to be the same one key, and keeps the file for the
    /// evaluation.
    pub(crate) fn apply_triage(&mut self, triage: &TriageFile) {
        self.reveal_violations(triage);
        let triage = triage.adapted_to(&self.earlier);
        let in_use: Vec<FailureKey> =
            self.records.values().flat_map(RunRecord::failures).cloned().collect();
        let records = self.records.values_mut().filter(|it| it.why != RunPurpose::Canary);
        let keys = records.flat_map(|it| &mut it.violations).filter_map(|it| it.failure.as_mut());
        let hits = self.batches.values_mut().flat_map(|it| &mut it.hits).map(|hit| &mut hit.group);
        for key in keys.chain(hits).chain(self.shrinks.values_mut().map(|it| &mut it.group)) {
            if let Some(other) = triage.same_as(key) {
                let is_it = |it: &&FailureKey| {
                    covers(other, it) && it.symptom.has_shapes_within(&other.symptom)
                };
                *key = in_use.iter().find(is_it).unwrap_or(other).clone();
            }
        }
        self.join_known_failures(&triage);
        self.triage = Some(triage);
    }

    /// Of the known failures that are the same, keeps the one that is closest to a confirmed fix: the
    /// fix of one is the fix of all.
    fn join_known_failures(&mut self, triage: &TriageFile) {
        let Some(known) = &mut self.known else { return };
        known.sort_by_cached_key(|it| {
            let after = it.clone().add_passing_reruns(self.records.values()).0;
            (after.clean_runs_remaining(), it.clean_runs_remaining())
        });
        let mut kept: Vec<KnownFailure> = Vec::new();
        for failure in known.drain(..) {
            match kept.iter_mut().find(|it| triage.joins(&it.key, &failure.key)) {
                Some(same) => same.came_back_s = same.came_back_s.max(failure.came_back_s),
                None => kept.push(failure),
            }
        }
        kept.sort_by(|one, other| one.key.cmp(&other.key));
        *known = kept;
    }
}

/// Returns the key by which a triage file judges `failure`. A need that is not settled must fit all its
/// violations in `records`.
pub(crate) fn key_for_triage<'a>(
    failure: &FailureKey,
    records: impl Iterator<Item = &'a RunRecord>,
) -> FailureKey {
    let mut key = failure.clone();
    let own = records.filter_map(|run| Some(&run.violation_of(failure)?.key.symptom.needs));
    for needs in own.filter(|it| !it.is_empty() && failure.symptom.needs.is_empty()) {
        match key.symptom.needs.is_empty() {
            true => key.symptom.needs.clone_from(needs),
            false => key.symptom.needs.retain(|need| needs.contains(need)),
        }
    }
    key
}

/// Returns when `failure` last recurred after a fix, if it does so in a campaign that `began_s`.
pub(in crate::jobs::fuzz) fn came_back_s(
    failure: &FailureKey,
    (known, triage): (&[KnownFailure], &TriageFile),
    began_s: u64,
) -> Option<u64> {
    let known = || known.iter().filter(|it| triage.root(&it.key).is_same(triage.root(failure)));
    let was_fixed = known().count() > 0 && known().all(|it| it.clean_runs_remaining() == 0);
    known().filter_map(|it| it.came_back_s).chain(was_fixed.then_some(began_s)).max()
}

impl CampaignResult {
    pub(in crate::jobs::fuzz) fn with_acceptances(
        mut self,
        campaign: &CampaignRecords,
    ) -> CampaignResult {
        let began_s =
            campaign.manifests.iter().filter_map(|it| it.began.began_s).min().unwrap_or(0);
        let triage = campaign.triage.clone().unwrap_or_default();
        let known = campaign.known.as_deref().unwrap_or_default();
        let mut seen: Vec<FailureKey> =
            self.not_seen.iter().map(|it| it.known.key.clone()).collect();
        for group in &mut self.groups {
            let returns_s =
                campaign.returns_s.iter().filter(|it| triage.root(&it.0).is_same(&group.key));
            group.came_back_s = returns_s.map(|it| it.1).max().max(came_back_s(
                &group.key,
                (known, &triage),
                began_s,
            ));
            let key = key_for_triage(&group.key, campaign.records.values());
            group.accepted =
                triage.acceptance(&key, (group.came_back_s, began_s)).map(str::to_owned);
            match group.accepted {
                Some(_) => group.how_far = None,
                None => group.not_accepted_because = triage.explain_refusal(&key),
            }
            seen.extend(group.accompanied_by.iter().cloned().chain([key]));
            group.accompanied_by.retain(|it| triage.acceptance(it, (None, 0)).is_none());
        }
        if campaign.triage.is_some() {
            self.groups.light_sort_by_key(|group| group.accepted.is_some());
            self.verdict_without_accepted = Some(match self.reason {
                _ if self.groups.iter().any(|group| group.accepted.is_none()) => Verdict::Invalid,
                Some(_) => Verdict::Unknown,
                None => Verdict::Valid,
            });
        }
        CampaignResult {
            unused_triage_entries: triage.unused_entries(&seen),
            triage_file: triage.path,
            ..self
        }
    }

    /// Returns the verdict that decides the exit code.
    pub(crate) fn effective_verdict(&self) -> Verdict {
        self.verdict_without_accepted.unwrap_or(self.verdict)
    }

    /// Returns the word that heads the campaign's reports. A store with accepted failures is not valid.
    pub(in crate::jobs::fuzz) fn outcome_word(&self) -> String {
        match self.effective_verdict() {
            Verdict::Valid if !self.groups.is_empty() => "accepted".to_owned(),
            Verdict::Valid if self.not_seen.iter().any(|it| it.accepted.is_some()) => {
                "accepted".to_owned()
            }
            verdict => verdict.to_string(),
        }
    }
}
