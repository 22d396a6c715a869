//! Joins the trends of one failure under several settings.
//!
//! Each setting has its own rate, and runs with one are no evidence about another. The failure is
//! therefore gone only if it is gone under all of them.

use std::collections::BTreeMap;

use serde::Serialize;

use super::history::{CampaignHitRate, FailureStatus, FailureTrend};
use crate::results::failure_key::FailureKey;
use crate::support::statistics::wilson_interval;

/// The status of a failure under one of its settings.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct SettingsTrend {
    pub(crate) settings: String,
    pub(crate) state: FailureStatus,
    pub(crate) is_accepted: bool,
    /// Its symptom may be more or less settled than under the other settings.
    #[serde(skip)]
    key: FailureKey,
}

/// Returns one trend for each failure. Its example is that of the most urgent settings.
pub(super) fn join_settings(mut all: Vec<FailureTrend>) -> Vec<FailureTrend> {
    all.sort_by_key(FailureTrend::group);
    let mut joined: Vec<FailureTrend> = Vec::new();
    for mut trend in all {
        let settings = trend.id.settings.clone();
        let fits = |seen: &SettingsTrend| {
            seen.settings != settings && seen.key.is_same_apart_from_settings(&trend.id)
        };
        let same = joined.iter_mut().find(|other| other.seen_with.iter().all(fits));
        let is_accepted = trend.accepted.is_some();
        trend.seen_with = vec![SettingsTrend {
            settings,
            state: trend.state,
            is_accepted,
            key: trend.id.clone(),
        }];
        match same {
            Some(same) => same.absorb(trend),
            None => joined.push(trend),
        }
    }
    for trend in &mut joined {
        trend.seen_with.retain(|it| !it.settings.is_empty());
        trend.seen_with.sort_by(|one, other| one.settings.cmp(&other.settings));
    }
    joined.sort_by_key(|it| it.state);
    joined
}

impl FailureTrend {
    /// Adds the trend under other settings, which is no more urgent.
    fn absorb(&mut self, other: FailureTrend) {
        self.state = self.joint_state(&other);
        if other.state != FailureStatus::Gone {
            self.to_go = self.to_go.zip(other.to_go).map(|(own, other)| own + other);
        }
        if other.first.night < self.first.night {
            self.first = other.first;
        }
        let other_last = other.last.night;
        if other_last > self.last.night {
            self.last = other.last;
        }
        self.campaigns_since = self.campaigns_since.min(other.campaigns_since);
        self.came_back.extend(other.came_back);
        self.came_back.sort_unstable();
        self.came_back.dedup();
        self.seen_with.extend(other.seen_with);
        self.over_time = add_rates(self.over_time.iter().chain(&other.over_time));
        // The figures are those since its latest return.
        if self.came_back.last().is_some_and(|night| other_last < *night) {
            return;
        }

        self.rate = (self.rate.0 + other.rate.0, self.rate.1 + other.rate.1);
        self.rate_interval = wilson_interval(self.rate.0, self.rate.1);
        self.hit_nights.extend(other.hit_nights);
        let period = self.hit_nights.first().copied().unwrap_or_default()..=self.last.night;
        let n_tested = self.over_time.iter().filter(|it| period.contains(&it.night)).count();
        self.seen = (self.hit_nights.len() as u32, n_tested as u32);
    }

    fn joint_state(&self, other: &FailureTrend) -> FailureStatus {
        let is_older = other.first.night < self.first.night;
        match (self.state, other.state) {
            (FailureStatus::New, FailureStatus::Gone) if is_older => FailureStatus::BackAgain,
            (FailureStatus::New, _) if is_older => FailureStatus::Ongoing,
            (state, _) => state,
        }
    }
}

fn add_rates<'a>(rates: impl Iterator<Item = &'a CampaignHitRate>) -> Vec<CampaignHitRate> {
    let mut by_night: BTreeMap<usize, CampaignHitRate> = BTreeMap::new();
    for rate in rates {
        let sum =
            by_night.entry(rate.night).or_insert(CampaignHitRate { hits: 0, runs: 0, ..*rate });
        sum.hits += rate.hits;
        sum.runs += rate.runs;
    }
    by_night.into_values().collect()
}
