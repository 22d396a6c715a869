//! Marks the failures of a campaign that came back after a fix, and those that its triage file accepts.

use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::read::CampaignRecords;
use super::triage::TriageFile;
use super::{CampaignResult, FailureGroup, RunPurpose, RunRecord};
use crate::results::identity::may_be_same_failure;

impl CampaignResult {
    pub(super) fn with_acceptances(mut self, campaign: &CampaignRecords) -> CampaignResult {
        let began_s =
            campaign.manifests.iter().filter_map(|it| it.began.began_s).min().unwrap_or(0);
        let triage = campaign.triage.clone().unwrap_or_default();
        for group in &mut self.groups {
            let is_it =
                |name: &str| may_be_same_failure(triage.same_as(name).unwrap_or(name), &group.name);
            let known = || campaign.known.iter().flatten().filter(|known| is_it(&known.name));
            let was_fixed = known().count() > 0 && known().all(|it| it.clean_runs_remaining() == 0);
            let returns_s = campaign.returns_s.iter().filter(|it| is_it(&it.0)).map(|it| it.1);
            let returns_s = returns_s.chain(known().filter_map(|it| it.came_back_s));
            group.came_back_s = returns_s.chain(was_fixed.then_some(began_s)).max();
            // A need that this campaign has not settled must fit all its violations.
            let symptoms =
                campaign.records.values().flat_map(|it| it.failure_names().zip(&it.symptoms));
            let own: Vec<_> = symptoms.filter(|(name, _)| *name == group.name).collect();
            let possible = |need| own.iter().all(|(_, it)| it.symptom.needs.contains(&need));
            let note = triage.acceptance(&group.name, &possible, (group.came_back_s, began_s));
            group.accepted = note.map(str::to_owned);
        }
        if campaign.triage.is_some() {
            campaign.records.values().for_each(|run| self.add_hidden_violations(run, &triage));
            self.groups.light_sort_by_key(|group| group.accepted.is_some());
            self.verdict_without_accepted = Some(match self.reason {
                _ if self.groups.iter().any(|group| group.accepted.is_none()) => Verdict::Invalid,
                Some(_) => Verdict::Unknown,
                None => Verdict::Valid,
            });
        }
        self
    }

    /// Reports the other violations of a run whose own failures are accepted.
    fn add_hidden_violations(&mut self, run: &RunRecord, triage: &TriageFile) {
        let is_open = |name| self.groups.iter().any(|it| it.name == name && it.accepted.is_none());
        if run.why == RunPurpose::Canary || run.failure_names().any(is_open) {
            return;
        }
        for name in &run.other_violations {
            let name = triage.same_as(name).unwrap_or(name);
            if self.groups.iter().all(|group| !may_be_same_failure(&group.name, name)) {
                self.groups.push(FailureGroup {
                    name: name.to_owned(),
                    message: "this violation occurred in the same run as an accepted failure"
                        .into(),
                    accepted: triage.acceptance(name, &|_| true, (None, 0)).map(str::to_owned),
                    hits: 1,
                    command: run.rerun_command(),
                    folder: run.folder.clone(),
                    ..FailureGroup::default()
                });
            }
        }
    }

    /// Returns the verdict that decides the exit code.
    pub(crate) fn effective_verdict(&self) -> Verdict {
        self.verdict_without_accepted.unwrap_or(self.verdict)
    }

    /// Returns the word that heads the campaign's reports. A store with accepted failures is not valid.
    pub(super) fn outcome_word(&self) -> String {
        match self.effective_verdict() {
            Verdict::Valid if !self.groups.is_empty() => "accepted".to_owned(),
            Verdict::Valid if self.not_seen.iter().any(|it| it.accepted.is_some()) => {
                "accepted".to_owned()
            }
            verdict => verdict.to_string(),
        }
    }
}
