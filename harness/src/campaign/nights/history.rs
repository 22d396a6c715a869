//! Follows each failure across campaigns: when it appeared, how often it occurs, and whether it is
//! gone.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::sorting::LightSort as _;

use super::digest::{Digest, Example, Found, Tested};
use super::gone::Life;
use crate::results::coverage;
use crate::statistics::wilson;

/// The status of a failure after the latest campaign, ordered from most to least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    /// The failure first appeared in the latest campaign.
    New,
    /// The failure was gone and reappeared in the latest campaign.
    BackAgain,
    /// Most campaigns hit the failure.
    Ongoing,
    /// The failure is not gone, but most campaigns miss it.
    Rare,
    /// The failure would have recurred in this many clean runs if it still existed.
    Gone,
}

impl State {
    pub(crate) const ALL: [State; 5] =
        [State::New, State::BackAgain, State::Ongoing, State::Rare, State::Gone];

    pub(crate) fn word(self) -> &'static str {
        match self {
            State::New => "new",
            State::BackAgain => "back again",
            State::Ongoing => "ongoing",
            State::Rare => "rare",
            State::Gone => "gone",
        }
    }
}

/// A campaign in which a failure occurred, and the releases affected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Sight {
    /// Zero-based index of the campaign.
    pub(crate) night: usize,
    /// Time of the campaign in Unix seconds.
    pub(crate) at_s: u64,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) releases: BTreeSet<String>,
}

/// The number of runs in one campaign that could have hit a failure, and the number that did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Rate {
    pub(crate) night: usize,
    pub(crate) hits: u32,
    pub(crate) runs: u32,
}

/// The history of one failure over all campaigns.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Failure {
    pub(crate) id: String,
    pub(crate) state: State,
    /// One-sentence description of the failure.
    pub(crate) sentence: String,
    pub(crate) first: Sight,
    pub(crate) last: Sight,
    /// Indices of the campaigns in which the failure reappeared after being gone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) came_back: Vec<usize>,
    /// Campaigns that hit the failure and campaigns that tested for it, from its appearance to its
    /// last hit.
    pub(crate) seen: (u32, u32),
    /// Hits and total of unguided runs, from the failure's appearance to its last hit.
    pub(crate) rate: (u32, u32),
    /// The 95 % Wilson confidence interval of `rate`.
    pub(crate) rate_interval: (f64, f64),
    pub(crate) over_time: Vec<Rate>,
    /// Clean runs still needed to declare the failure gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) to_go: Option<u32>,
    pub(crate) example: Example,
    #[serde(skip)]
    life: Life,
    /// Run options of the campaigns that hit the failure.
    #[serde(skip)]
    with: BTreeSet<Option<String>>,
    /// Hashes that identify the failure in the file names of corpus plans.
    #[serde(skip)]
    hashes: BTreeSet<String>,
}

/// The trends of all failures in a campaign archive.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct History {
    /// Failures sorted by status, with new ones first.
    pub(crate) failures: Vec<Failure>,
}

impl History {
    /// Computes the trends from campaigns ordered oldest to newest.
    pub(crate) fn of(nights: &[Digest]) -> History {
        let mut failures: Vec<Failure> = Vec::new();
        let mut places: BTreeMap<String, usize> = BTreeMap::new();
        let mut n_lives = 0;
        for (number, night) in nights.iter().enumerate() {
            for found in &night.found {
                let place = *places.entry(found.id.clone()).or_insert_with(|| {
                    failures.push(Failure::new(&found.id, number, night));
                    failures.len() - 1
                });
                failures[place].seen_in((number, night), found, &mut n_lives);
            }
            let is_missed = |failure: &&mut Failure| failure.last.night != number;
            failures.iter_mut().filter(is_missed).for_each(|it| it.missed_by(number, night));
        }
        for failure in &mut failures {
            failure.judge(nights);
        }
        failures.light_sort_by(|one, other| {
            let rank = |it: &Failure| (it.state, std::cmp::Reverse((it.last.night, it.rate.0)));
            rank(one).cmp(&rank(other)).then_with(|| one.id.cmp(&other.id))
        });
        History { failures }
    }

    /// Returns the number of failures with this status.
    pub(crate) fn count(&self, state: State) -> usize {
        self.failures.iter().filter(|failure| failure.state == state).count()
    }
}

impl Failure {
    fn new(id: &str, night: usize, digest: &Digest) -> Failure {
        let sight = Sight { night, at_s: digest.at_s, ..Sight::default() };
        Failure {
            id: id.to_owned(),
            state: State::New,
            sentence: String::new(),
            first: sight.clone(),
            last: sight,
            came_back: Vec::new(),
            seen: (0, 0),
            rate: (0, 0),
            rate_interval: (0.0, 1.0),
            over_time: Vec::new(),
            to_go: None,
            example: Example::default(),
            life: Life::default(),
            with: BTreeSet::new(),
            hashes: BTreeSet::new(),
        }
    }

    /// Returns the name of the system in which the failure occurs.
    pub(crate) fn system(&self) -> &str {
        self.id.split(": ").next().unwrap_or_default()
    }

    fn seen_in(&mut self, (number, night): (usize, &Digest), found: &Found, n_lives: &mut u32) {
        let is_first = self.over_time.is_empty();
        let is_back = !is_first && self.life.is_over();
        if is_first || is_back {
            *n_lives += 1;
            self.life = Life { number: *n_lives, ..Life::default() };
            self.seen = (0, 0);
            self.rate = (0, 0);
            self.came_back.extend(is_back.then_some(number));
        }
        let Tested { valid, simulated, .. } = self.tested(night);
        let runs = valid + found.hits;
        self.life.restarts += u32::from(found.hits + found.simulated == 0);
        self.rate = (self.rate.0 + found.hits, self.rate.1 + self.life.drawn.clean + runs);
        self.seen = (self.seen.0 + 1, self.seen.1 + self.life.clean_nights + 1);
        self.life.drawn.seen(found.hits, runs);
        self.life.simulated.seen(found.simulated, simulated.max(found.simulated));
        self.hashes.extend(found.names.iter().map(|name| coverage::name(name)));
        self.life.repeated.seen(found.again, found.again + self.clean_again(night));
        self.life.clean_nights = 0;
        self.with.insert(night.with.clone());
        self.over_time.push(Rate { night: number, hits: found.hits, runs });
        self.sentence.clone_from(&found.sentence);
        self.last = Sight { night: number, at_s: night.at_s, releases: found.releases.clone() };
        if is_first {
            self.first = self.last.clone();
        }
        if found.example.rank() >= self.example.rank() {
            self.example = found.example.clone();
        }
    }

    fn missed_by(&mut self, number: usize, night: &Digest) {
        if self.life.is_over() {
            // A failure stays gone until it is hit again.
            return self.draw(number, night);
        }
        let is_like_before =
            night.with.is_none() || self.with.contains(&None) || self.with.contains(&night.with);
        if is_like_before {
            let Tested { valid, simulated, .. } = self.tested(night);
            self.life.drawn.clean += valid;
            self.life.simulated.clean += simulated;
            self.life.clean_nights += u32::from(valid + simulated > 0);
        }
        self.life.repeated.clean += self.clean_again(night);
        self.draw(number, night);
    }

    fn draw(&mut self, night: usize, digest: &Digest) {
        let runs = self.tested(digest).valid;
        if runs > 0 {
            self.over_time.push(Rate { night, hits: 0, runs });
        }
    }

    fn tested(&self, night: &Digest) -> Tested {
        night.tested.get(self.system()).cloned().unwrap_or_default()
    }

    fn clean_again(&self, night: &Digest) -> u32 {
        self.hashes.iter().filter_map(|hash| night.clean_again.get(hash)).sum()
    }

    /// Sets the status, remaining clean runs and rate interval as of the latest campaign.
    fn judge(&mut self, nights: &[Digest]) {
        let tests = |night: &Digest| night.tested.contains_key(self.system());
        let last = nights.iter().rposition(tests).unwrap_or(nights.len() - 1);
        let is_seen = self.last.night >= last;
        let (seen, tested) = self.seen;
        self.state = match () {
            () if self.life.is_over() => State::Gone,
            () if is_seen && self.first.night == self.last.night => State::New,
            () if is_seen && self.came_back.last() == Some(&self.last.night) => State::BackAgain,
            () if seen * 2 < tested + self.life.clean_nights => State::Rare,
            () => State::Ongoing,
        };
        self.to_go = self.life.to_go().filter(|_| !is_seen && self.state != State::Gone);
        self.rate_interval = wilson(self.rate.0, self.rate.1);
    }
}
