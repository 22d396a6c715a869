//! Follows each failure across campaigns: when it appeared, how often it occurs, and whether it is
//! gone.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::sorting::LightSort as _;

use super::absence::FailureEpisode;
use super::digest::{CampaignDigest, FailureExample, ObservedFailure, SystemRunCounts};
use super::joining::{SettingsTrend, join_settings};
use super::registry::FailureRegistry;
use crate::jobs::fuzz::triage::TriageFile;
use crate::results::failure_key::{self, FailureKey};
use crate::support::statistics::wilson_interval;

/// The status of a failure after the latest campaign, ordered from most to least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FailureStatus {
    /// The failure first appeared in the latest campaign.
    New,
    /// The failure was gone and reappeared in the latest campaign.
    BackAgain,
    /// The failure keeps occurring: at least half of the campaigns hit it.
    Ongoing,
    /// The failure is not gone, but most campaigns miss it.
    Rare,
    /// The latest campaign of its store had other settings or options, and no passing replay of it.
    NotTestedAgain,
    /// The failure is considered fixed: so many runs have passed since it last occurred that it
    /// would have recurred otherwise.
    Gone,
}

impl FailureStatus {
    pub(crate) fn label(self) -> &'static str {
        match self {
            FailureStatus::New => "new",
            FailureStatus::BackAgain => "back again",
            FailureStatus::Ongoing => "ongoing",
            FailureStatus::Rare => "rare",
            FailureStatus::NotTestedAgain => "not tested again",
            FailureStatus::Gone => "gone",
        }
    }
}

/// Where reports list a failure. Each failure is counted in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TrendGroup {
    Open(FailureStatus),
    Accepted,
    Gone,
}

impl TrendGroup {
    pub(super) fn label(self) -> &'static str {
        match self {
            TrendGroup::Open(status) => status.label(),
            TrendGroup::Accepted => "accepted",
            TrendGroup::Gone => FailureStatus::Gone.label(),
        }
    }
}

/// A campaign in which a failure occurred, and the releases affected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct AffectedCampaign {
    /// Index of the fuzzing campaign in the archive, where 0 is the oldest.
    pub(crate) night: usize,
    /// Time of the campaign in Unix seconds.
    pub(crate) at_s: u64,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) releases: BTreeSet<String>,
}

/// The number of runs in one campaign that could have hit a failure, and the number that did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct CampaignHitRate {
    pub(crate) night: usize,
    pub(crate) hits: u32,
    pub(crate) runs: u32,
}

/// The history of one failure over all campaigns.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct FailureTrend {
    #[serde(flatten, with = "failure_key::as_id")]
    pub(crate) id: FailureKey,
    pub(crate) state: FailureStatus,
    /// The settings of a cluster file under which it was seen.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) seen_with: Vec<SettingsTrend>,
    /// One-sentence description of the failure.
    pub(crate) sentence: String,
    pub(crate) first: AffectedCampaign,
    pub(crate) last: AffectedCampaign,
    /// Indices of the fuzzing campaigns in which the failure came back after being considered
    /// fixed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) came_back: Vec<usize>,
    /// How many campaigns hit the failure, as `(hit, total that could have hit it)`. Covers the
    /// period from its first appearance, or latest reappearance, to its latest occurrence.
    pub(crate) seen: (u32, u32),
    /// How many runs with random faults hit the failure, as `(hit, total)`. Covers the period from
    /// its first appearance, or latest reappearance, to its latest occurrence.
    pub(crate) rate: (u32, u32),
    /// The 95 % Wilson confidence interval of `rate`.
    pub(crate) rate_interval: (f64, f64),
    pub(crate) over_time: Vec<CampaignHitRate>,
    /// Number of campaigns that tested the failure's system after its latest occurrence.
    pub(crate) campaigns_since: usize,
    /// Number of further passing runs needed before the failure is considered fixed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) to_go: Option<u32>,
    pub(crate) example: FailureExample,
    /// The note with which the triage file accepts the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<String>,
    /// The campaigns that `seen` counts as hits.
    #[serde(skip)]
    pub(super) hit_nights: BTreeSet<usize>,
    #[serde(skip)]
    life: FailureEpisode,
    /// The extra `squall run` options of each campaign that hit the failure.
    #[serde(skip)]
    with: BTreeSet<Option<String>>,
    /// See [`ObservedFailure::triage_keys`]; those of its latest occurrence.
    #[serde(skip)]
    triage_keys: Vec<FailureKey>,
    /// Why the entries of the triage file for its rule do not apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) not_accepted_because: Vec<String>,
}

/// The trends of all failures in a campaign archive.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct FailureTrends {
    /// Failures sorted by status, with new ones first.
    pub(crate) failures: Vec<FailureTrend>,
    /// The entries of the triage file that apply to none of the failures that are left.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unused_triage_entries: Vec<String>,
}

impl FailureTrends {
    /// Computes the trends from campaigns ordered oldest to newest.
    pub(crate) fn from_campaigns(campaigns: &[CampaignDigest]) -> FailureTrends {
        let mut failures: Vec<FailureTrend> = Vec::new();
        let mut registry = FailureRegistry::default();
        let mut n_episodes = 0;
        for (number, campaign) in campaigns.iter().enumerate() {
            let mut found: BTreeMap<usize, ObservedFailure> = BTreeMap::new();
            for (index, observed) in
                registry.add_campaign(&campaign.found).into_iter().zip(&campaign.found)
            {
                found.entry(index).and_modify(|it| it.absorb(observed)).or_insert(observed.clone());
            }
            for (index, observed) in found {
                if index == failures.len() {
                    failures.push(FailureTrend::new(number, campaign));
                }
                registry.id(index).clone_into(&mut failures[index].id);
                failures[index].record_occurrence((number, campaign), &observed, &mut n_episodes);
            }
            let is_missed = |failure: &&mut FailureTrend| failure.last.night != number;
            failures
                .iter_mut()
                .filter(is_missed)
                .for_each(|it| it.record_campaign_without_failure(number, campaign));
        }
        for failure in &mut failures {
            failure.classify(campaigns);
        }
        failures.light_sort_by(|one, other| {
            let rank =
                |it: &FailureTrend| (it.state, std::cmp::Reverse((it.last.night, it.rate.0)));
            rank(one).cmp(&rank(other)).then_with(|| one.id.cmp(&other.id))
        });
        FailureTrends { failures, unused_triage_entries: Vec::new() }
    }

    /// Computes the trends with the decisions of a `triage` file, and one for all settings of a failure.
    pub(crate) fn from_triaged(campaigns: &[CampaignDigest], triage: &TriageFile) -> FailureTrends {
        let mut campaigns = campaigns.to_vec();
        campaigns.iter_mut().for_each(|campaign| campaign.apply_triage(triage));
        let mut trends = FailureTrends::from_campaigns(&campaigns);
        let latest_s = campaigns.last().map_or(0, |latest| latest.at_s);
        let mut unused = triage.unused_entries(&[]);
        for failure in trends.failures.iter_mut().filter(|it| it.state != FailureStatus::Gone) {
            // The failure is judged as the campaign that last had it judged it.
            let triage = triage.adapted_to(&campaigns[failure.last.night].earlier);
            let (times_s, keys) =
                ((failure.came_back_s(&campaigns), latest_s), &failure.triage_keys);
            match keys.iter().find(|key| triage.acceptance(key, times_s).is_none()) {
                Some(open) => failure.not_accepted_because = triage.explain_refusal(open),
                None => {
                    failure.accepted =
                        keys.iter().find_map(|it| triage.acceptance(it, times_s)).map(str::to_owned)
                }
            }
            let still_unused = triage.unused_entries(keys);
            unused.retain(|it| still_unused.contains(it));
        }
        trends.unused_triage_entries = unused;
        trends.failures = join_settings(trends.failures);
        trends
    }

    /// Returns the failures of each group that has any, the most urgent group first.
    pub(super) fn by_group(&self) -> BTreeMap<TrendGroup, Vec<&FailureTrend>> {
        let mut groups: BTreeMap<TrendGroup, Vec<&FailureTrend>> = BTreeMap::new();
        for failure in &self.failures {
            groups.entry(failure.group()).or_default().push(failure);
        }
        groups
    }
}

impl FailureTrend {
    fn new(campaign_index: usize, digest: &CampaignDigest) -> FailureTrend {
        let occurrence = AffectedCampaign {
            night: campaign_index,
            at_s: digest.at_s,
            ..AffectedCampaign::default()
        };
        FailureTrend {
            id: FailureKey::default(),
            state: FailureStatus::New,
            seen_with: Vec::new(),
            sentence: String::new(),
            first: occurrence.clone(),
            last: occurrence,
            came_back: Vec::new(),
            seen: (0, 0),
            rate: (0, 0),
            rate_interval: (0.0, 1.0),
            over_time: Vec::new(),
            campaigns_since: 0,
            to_go: None,
            example: FailureExample::default(),
            accepted: None,
            hit_nights: BTreeSet::new(),
            life: FailureEpisode::default(),
            with: BTreeSet::new(),
            triage_keys: Vec::new(),
            not_accepted_because: Vec::new(),
        }
    }

    pub(super) fn group(&self) -> TrendGroup {
        match (self.state, &self.accepted) {
            (FailureStatus::Gone, _) => TrendGroup::Gone,
            (_, Some(_)) => TrendGroup::Accepted,
            (status, None) => TrendGroup::Open(status),
        }
    }

    /// Returns when the failure last recurred after it had been considered fixed.
    pub(crate) fn came_back_s(&self, campaigns: &[CampaignDigest]) -> Option<u64> {
        Some(campaigns.get(*self.came_back.last()?)?.at_s)
    }

    /// Returns the name of the system in which the failure occurs.
    pub(crate) fn system(&self) -> String {
        self.id.system_with_settings()
    }

    fn record_occurrence(
        &mut self,
        (campaign_index, campaign): (usize, &CampaignDigest),
        observed: &ObservedFailure,
        n_appearances: &mut u32,
    ) {
        let is_first = self.over_time.is_empty();
        self.life.corpus_to_go = campaign.clean_runs_to_go_for(&self.id).or(self.life.corpus_to_go);
        let is_back = !is_first && self.life.is_presumed_fixed();
        self.life.corpus_to_go = None;
        if is_first || is_back {
            *n_appearances += 1;
            self.life = FailureEpisode { number: *n_appearances, ..FailureEpisode::default() };
            self.seen = (0, 0);
            self.hit_nights.clear();
            self.rate = (0, 0);
            self.came_back.extend(is_back.then_some(campaign_index));
        }
        let SystemRunCounts { valid, simulated, .. } = self.run_counts_of_affected_system(campaign);
        let runs = valid + observed.hits;
        self.life.restarts += u32::from(observed.hits + observed.simulated == 0);
        self.rate = (self.rate.0 + observed.hits, self.rate.1 + self.life.random.clean + runs);
        self.seen = (self.seen.0 + 1, self.seen.1 + self.life.clean_campaigns + 1);
        self.life.random.record_campaign_with_failure(observed.hits, runs);
        self.life
            .simulated
            .record_campaign_with_failure(observed.simulated, simulated.max(observed.simulated));
        self.triage_keys.clone_from(&observed.triage_keys);
        self.life.repeated.record_campaign_with_failure(
            observed.again,
            observed.again + self.n_passing_reruns(campaign),
        );
        self.life.clean_campaigns = 0;
        self.hit_nights.insert(campaign_index);
        self.with.insert(campaign.options());
        self.over_time.push(CampaignHitRate { night: campaign_index, hits: observed.hits, runs });
        self.last = AffectedCampaign {
            night: campaign_index,
            at_s: campaign.at_s,
            releases: observed.releases.clone(),
        };
        if is_first {
            self.first = self.last.clone();
        }
        if observed.example.usefulness_sort_key() >= self.example.usefulness_sort_key() {
            // The sentence describes that example, and may name its options.
            self.sentence.clone_from(&observed.sentence);
            self.example = observed.example.clone();
        }
    }

    fn record_campaign_without_failure(
        &mut self,
        campaign_index: usize,
        campaign: &CampaignDigest,
    ) {
        self.life.corpus_to_go = campaign.clean_runs_to_go_for(&self.id).or(self.life.corpus_to_go);
        if self.life.is_presumed_fixed() {
            // A failure stays gone until it is hit again.
            return self.push_zero_rate_point(campaign_index, campaign);
        }

        let is_masked = campaign.masked.iter().any(|id| id.is_same(&self.id));
        if self.has_options_of(campaign) && !is_masked {
            let SystemRunCounts { valid, simulated, .. } =
                self.run_counts_of_affected_system(campaign);
            self.life.random.clean += valid;
            self.life.simulated.clean += simulated;
            self.life.clean_campaigns += u32::from(valid + simulated > 0);
        }
        self.life.repeated.clean += self.n_passing_reruns(campaign);
        self.push_zero_rate_point(campaign_index, campaign);
    }

    /// Returns whether the failure has occurred with the options of `campaign`, as far as is known.
    fn has_options_of(&self, campaign: &CampaignDigest) -> bool {
        campaign.with.is_none()
            || self.with.contains(&None)
            || self.with.contains(&campaign.options())
    }

    /// Returns whether a later campaign tested the store, and the latest such campaign left out the
    /// conditions of the failure.
    fn was_left_untested(&self, campaigns: &[CampaignDigest]) -> bool {
        let later = &campaigns[self.last.night + 1..];
        let Some(latest) = later.iter().rfind(|it| it.has_tested(&self.id.system)) else {
            return false;
        };
        let was_searched =
            latest.tested.contains_key(&self.system()) && self.has_options_of(latest);
        !was_searched && self.n_passing_reruns(latest) == 0
    }

    fn push_zero_rate_point(&mut self, campaign_index: usize, digest: &CampaignDigest) {
        let runs = self.run_counts_of_affected_system(digest).valid;
        if runs > 0 {
            self.over_time.push(CampaignHitRate { night: campaign_index, hits: 0, runs });
        }
    }

    fn run_counts_of_affected_system(&self, campaign: &CampaignDigest) -> SystemRunCounts {
        let mut counts = campaign.tested.get(&self.system()).cloned().unwrap_or_default();
        let lacks_it = |keys: &&Vec<FailureKey>| keys.iter().all(|it| !it.is_same(&self.id));
        counts.valid += counts.invalid.iter().filter(lacks_it).count() as u32;
        counts
    }

    fn n_passing_reruns(&self, campaign: &CampaignDigest) -> u32 {
        campaign.clean_again.iter().filter(|it| it.is_same(&self.id)).count() as u32
    }

    /// Sets the status, remaining clean runs and rate interval as of the latest campaign.
    fn classify(&mut self, campaigns: &[CampaignDigest]) {
        let tests = |campaign: &CampaignDigest| campaign.tested.contains_key(&self.system());
        let last = campaigns.iter().rposition(tests).unwrap_or(campaigns.len() - 1);
        let is_seen = self.last.night >= last;
        self.campaigns_since =
            campaigns[self.last.night + 1..].iter().filter(|it| tests(it)).count();
        let (seen, tested) = self.seen;
        self.state = match () {
            () if self.life.is_presumed_fixed() => FailureStatus::Gone,
            () if self.was_left_untested(campaigns) => FailureStatus::NotTestedAgain,
            () if is_seen && self.first.night == self.last.night => FailureStatus::New,
            () if is_seen && self.came_back.last() == Some(&self.last.night) => {
                FailureStatus::BackAgain
            }
            () if seen * 2 < tested + self.life.clean_campaigns => FailureStatus::Rare,
            () => FailureStatus::Ongoing,
        };
        self.to_go = self
            .life
            .clean_runs_remaining()
            .filter(|_| !is_seen && self.state != FailureStatus::Gone);
        self.rate_interval = wilson_interval(self.rate.0, self.rate.1);
    }
}
