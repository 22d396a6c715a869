//! Chooses which failure a campaign shrinks next, and with what budget. The first hit of each
//! failure group is shrunk, then every tenth hit, in at most a fifth of the campaign's budget.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_checker::sorting::LightSort as _;

use super::batch::{Hit, Task};
use super::next::{Chooser, GROUPS_MAX, Job, REPETITIONS, UnderWay};
use super::shrunk::Shrink;
use super::store::{EXAMPLES_MAX, Store};
use super::{Record, Why};

/// Shrinking may use at most `1 / BUDGET_DIVISOR` of the campaign's budget.
const SHARE: u32 = 5;

/// Fewest runs that can shrink a plan: two must fail, some try cuts, and some measure the result.
const RUNS_MIN: u32 = 6;

/// Longest shrink session in the simulator.
const SIMULATED_GO: Duration = Duration::from_secs(60);

/// Longest shrink session, after which other failures get their turn.
const GO_MAX: Duration = Duration::from_secs(20 * 60);

/// Maximum number of shrink sessions for one failure.
const GOES_MAX: u32 = 4;

/// The budget of one shrink session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    Time(Duration),
    Runs(u32),
}

impl Limit {
    /// Returns the time after which the shrink counts as hung. Its last runs may exceed the budget.
    pub(super) fn most(self, run_max: Duration) -> Duration {
        match self {
            Limit::Time(time) => time + 4 * run_max,
            Limit::Runs(runs) => run_max * runs,
        }
    }

    /// Returns the budget as arguments of `squall shrink`.
    pub(super) fn words(self) -> Vec<String> {
        match self {
            Limit::Time(time) => vec![format!("--budget={}ms", time.as_millis().max(1))],
            Limit::Runs(runs) => vec!["--budget=24h".into(), format!("--runs={runs}")],
        }
    }
}

impl Chooser<'_> {
    /// Returns the next shrink job, if a failure is waiting and enough budget remains.
    pub(super) fn smaller(&self, store: &Store, under_way: &UnderWay) -> Option<Job> {
        if under_way.is_shrinking {
            return None;
        }
        let real = waiting(store).into_iter().find_map(|(hit, shrink)| {
            let limit = self.limit(store, under_way, hit)?;
            Some(Job::Shrink { shrink: Box::new(shrink), limit })
        });
        real.or_else(|| {
            let shrink = self.simulated(store)?;
            let left = under_way.time_left.map_or(SIMULATED_GO, |left| left.min(SIMULATED_GO));
            Some(Job::Shrink { shrink: Box::new(shrink), limit: Limit::Time(left) })
        })
    }

    /// Finds a simulated failure that did not reproduce on real processes, if those are in use.
    fn simulated(&self, store: &Store) -> Option<Shrink> {
        let runs = || store.records.values();
        let is_real = |group: &str| runs().any(|run| run.group.as_deref() == Some(group));
        let was_tried = |hit: &Hit| {
            let tries =
                runs().filter(|run| run.why == Why::FromSimulator && run.number == hit.number);
            self.tuning.simulated || tries.count() >= REPETITIONS as usize
        };
        let known = |group: &str| store.shrinks.values().any(|shrink| shrink.group == group);
        let searches = store.batches.values().filter(|batch| batch.task == Task::Search);
        let mut hits = searches.flat_map(|batch| &batch.hits);
        let done = store.shrinks.values().filter(|shrink| shrink.simulated).count();
        let hit = hits.find(|hit| was_tried(hit) && !is_real(&hit.group) && !known(&hit.group));
        hit.filter(|_| done < GROUPS_MAX).map(Shrink::of_simulated)
    }

    /// Allots half of the remaining shrink budget, so that the next failure group gets some too.
    fn limit(&self, store: &Store, under_way: &UnderWay, hit: &Record) -> Option<Limit> {
        let shrinks = || store.shrinks.values();
        if let Some(budget) = self.options.budget {
            let jobs = u32::try_from(self.options.jobs).unwrap_or(u32::MAX);
            let spent = Duration::from_millis(shrinks().map(|shrink| shrink.took_ms).sum());
            let left = (budget.saturating_mul(jobs) / SHARE).saturating_sub(spent);
            let least = Duration::from_millis(hit.took_ms) * RUNS_MIN;
            let go = (left / 2).min(GO_MAX).max(least).min(under_way.time_left.unwrap_or(left));
            return (least <= go && go <= left).then_some(Limit::Time(go));
        }
        let all = self.options.runs? / u64::from(self.options.share.of) / u64::from(SHARE);
        let spent = shrinks().map(|shrink| u64::from(shrink.runs)).sum();
        let left = u32::try_from(all.saturating_sub(spent)).unwrap_or(u32::MAX);
        let go = (left / 2).max(RUNS_MIN);
        (go <= left).then_some(Limit::Runs(go))
    }
}

/// Returns the failed runs that are waiting to be shrunk, with their shrink records. Those with
/// fewer sessions come first, and a group's first hit precedes later ones.
fn waiting(store: &Store) -> Vec<(&Record, Shrink)> {
    let mut groups: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for run in store.records.values().filter(|run| run.is_of_use() && run.folder.is_some()) {
        if let Some(group) = &run.group {
            groups.entry(group).or_default().push(run);
        }
    }
    let mut waiting = Vec::new();
    for (group, kept) in groups.into_iter().take(GROUPS_MAX) {
        let is_first = !store.shrinks.values().any(|it| it.group == group && !it.simulated);
        for (place, hit) in kept.iter().copied().enumerate() {
            let known = store.shrinks.get(&(hit.why, hit.number));
            // The store keeps a third run directory for every tenth hit.
            let is_later = place >= EXAMPLES_MAX || hit.is_elsewhere(kept[..place].iter().copied());
            let is_new = if is_first { place == 0 } else { is_later };
            let shrink = match known {
                Some(known) => Some(known).filter(|it| it.is_open() && it.goes < GOES_MAX).cloned(),
                None => is_new.then(|| Shrink::new(hit, shrink_folder(hit))),
            };
            waiting.extend(shrink.map(|shrink| (!is_first, hit, shrink)));
        }
    }
    waiting.light_sort_by_key(|(is_later, _, shrink)| (shrink.goes, *is_later));
    waiting.into_iter().map(|(_, hit, shrink)| (hit, shrink)).collect()
}

/// Returns the output directory for shrinking `hit`, relative to the campaign directory.
fn shrink_folder(hit: &Record) -> String {
    format!("smaller/{:?}-{}", hit.why, hit.number).to_lowercase()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use squall_checker::verdict::Verdict;

    use super::super::night::{Options, Share, Tuning};
    use super::super::shrunk::End;
    use super::super::store::tests::{night, record};
    use super::*;

    fn options(budget: Option<Duration>, runs: Option<u64>) -> Options {
        let systems = vec!["raft".to_owned()];
        let (with, out) = (Vec::new(), "unused".into());
        Options { systems, with, budget, runs, jobs: 2, seed: 7, share: Share::ALL, out }
    }

    /// Creates a campaign store with one failed run of 8 s for each entry of `groups`.
    fn store(root: &std::path::Path, groups: &[&str]) -> Store {
        let mut store = Store::open(root, night(0, 1), 1 << 30).unwrap();
        for (number, group) in (0..).zip(groups) {
            let hit = record(number, Verdict::Invalid);
            fs::create_dir_all(store.scratch(hit.id())).unwrap();
            store.enter(Record { group: Some((*group).to_owned()), ..hit }).unwrap();
        }
        store
    }

    /// Returns the run numbers and budgets of successive shrinks, assuming that each uses its whole
    /// budget and stops with `end`.
    fn play(options: &Options, store: &mut Store, end: &End) -> Vec<(u64, Limit)> {
        let tuning = Tuning::default();
        let chooser = Chooser::new(options, &tuning, None);
        let mut order = Vec::new();
        while let Some(job) = chooser.smaller(store, &UnderWay::default()) {
            let Job::Shrink { mut shrink, limit } = job else { panic!("it is no shrink") };
            order.push((shrink.number, limit));
            match limit {
                Limit::Time(time) => shrink.took_ms += time.as_millis() as u64,
                Limit::Runs(runs) => shrink.runs += runs,
            }
            let goes = shrink.goes + 1;
            store.enter_shrink(Shrink { goes, end: end.clone(), ..*shrink }).unwrap();
        }
        order
    }

    #[test]
    fn each_group_has_its_turn_and_all_together_a_fifth_of_the_night() {
        let root = tempfile::tempdir().unwrap();
        let mut one = store(root.path(), &["a", "a", "b"]);
        let runs = play(&options(None, Some(150)), &mut one, &End::Spent);
        let of = |number, runs| (number, Limit::Runs(runs));
        assert_eq!(runs, [of(0, 15), of(2, 7), of(0, 6)], "the last 2 of 30 runs are too few");
        let root = tempfile::tempdir().unwrap();
        let mut other = store(root.path(), &["a", "a", "b"]);
        let budget = Duration::from_secs(1_000);
        let order = play(&options(Some(budget), None), &mut other, &End::Spent);
        let of = |number, seconds| (number, Limit::Time(Duration::from_secs(seconds)));
        assert_eq!(order, [of(0, 200), of(2, 100), of(0, 50), of(2, 48)]);
        let short = options(Some(Duration::from_secs(60)), None);
        let root = tempfile::tempdir().unwrap();
        assert!(play(&short, &mut store(root.path(), &["a"]), &End::Spent).is_empty());
    }

    #[test]
    fn each_tenth_hit_is_made_smaller_too_and_its_folder_goes() {
        let root = tempfile::tempdir().unwrap();
        let mut store = store(root.path(), &["a"; 12]);
        let kept = |store: &Store| -> Vec<u64> {
            store.records.values().filter(|it| it.folder.is_some()).map(|it| it.number).collect()
        };
        assert_eq!(kept(&store), [0, 1, 9]);
        let order = play(&options(None, Some(1_000)), &mut store, &End::Finished);
        assert_eq!(order, [(0, Limit::Runs(100)), (9, Limit::Runs(50))]);
        assert_eq!(kept(&store), [0, 1]);
        let again = Store::open(root.path(), night(0, 1), 1 << 30).unwrap();
        assert_eq!(again.shrinks.len(), 2, "a night that goes on knows what was done");
    }
}
