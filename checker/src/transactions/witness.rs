//! Finds a small set of transactions that violates a level, by delta debugging from a set of
//! suspects.

use rustc_hash::FxHashSet;

use super::circle::{Arrow, path, shortest};
use super::data::{Key, Outcome, Step, Transactions, Value};
use super::edges::{Forced, Points};
use super::facts::{Facts, LOOSE};
use super::fault::Fault;
use super::graph::Why;
use super::level::{Isolation, Level};
use super::part::part;
use super::ruling::{Breach, Ruling, ruling};
use super::visible::visible;
use super::writers::Writers;

/// Edge visits allowed for checking one candidate subset.
const BUDGET: u64 = 1_000_000;

/// Maximum number of subsets to try while shrinking.
const TRIES_MAX: usize = 2_000;

/// Limit on the total size of all tried subsets, on top of a multiple of the initial size.
const TRIED_MAX: usize = 1_000_000;

/// A set of transactions that violates a level on its own.
#[derive(Debug, Clone)]
pub(super) struct Witness {
    /// The sorted indexes of the transactions in the whole history.
    pub(super) places: Vec<u32>,
    /// The history restricted to these transactions.
    pub(super) part: Transactions,
    /// Number of other occurrences of the same anomaly, as far as they were counted.
    pub(super) others: usize,
}

/// Why a witness violates the level. Transactions are indexed within its sub-history.
#[derive(Debug, Clone)]
pub(super) enum Proof {
    Fault(Fault),
    /// A dependency cycle, as its consecutive edges.
    Circle(Vec<Arrow>),
    /// The search showed that no order satisfies the level.
    NoOrder,
}

/// Returns a minimised witness for a violation with the given `cause`, or `None` if none is found.
pub(super) fn witness(facts: &Facts<'_>, level: Level, breach: &Breach) -> Option<Witness> {
    let (mut places, others) = suspects(facts, level, breach).unwrap_or_default();
    let writers = Writers::of(facts.all);
    let tried = |places: &[u32]| {
        if places.is_empty() {
            return None;
        }
        let part = part(facts.all, &writers, places).ok()?;
        let facts = Facts::of(&part).ok()?;
        let is_broken = matches!(ruling(&facts, level, &mut BUDGET.clone()), Ruling::Broken(_));
        drop(facts);
        is_broken.then_some(part)
    };
    places.extend(writers.of_same_values(facts.all, &places));
    places.sort_unstable();
    places.dedup();
    let found = match tried(&places) {
        Some(found) => found,
        // The suspects are not sufficient, so start from the whole history unless cancelled.
        None if facts.is_stopped() => return None,
        None => {
            places = (0..facts.len() as u32).collect();
            tried(&places)?
        }
    };
    let (places, part) = smaller(places, found, tried, || facts.is_stopped());
    Some(Witness { places, part, others })
}

/// Shrinks `txns` by removing halves, then quarters and finally single transactions, as long as
/// `try_subset` still finds a violation.
pub(super) fn smaller<Part>(
    mut places: Vec<u32>,
    mut found: Part,
    tried: impl Fn(&[u32]) -> Option<Part>,
    is_stopped: impl Fn() -> bool,
) -> (Vec<u32>, Part) {
    let mut size = places.len().div_ceil(2);
    let mut n_tries = 0;
    let mut n_tried = 0;
    let n_most = TRIED_MAX + 8 * places.len();
    while size > 0 {
        let mut begin = 0;
        let mut is_smaller = false;
        while begin < places.len() {
            if n_tries == TRIES_MAX || n_tried > n_most || is_stopped() {
                return (places, found);
            }
            let end = (begin + size).min(places.len());
            let fewer = [&places[..begin], &places[end..]].concat();
            n_tries += 1;
            n_tried += fewer.len();
            match tried(&fewer) {
                Some(part) => (places, found, is_smaller) = (fewer, part, true),
                None => begin = end,
            }
        }
        if size > 1 || !is_smaller {
            size /= 2;
        }
    }
    (places, found)
}

/// Returns transactions that should contain a witness, and the number of other occurrences of the
/// anomaly.
pub(super) fn suspects(
    facts: &Facts<'_>,
    level: Level,
    breach: &Breach,
) -> Option<(Vec<u32>, usize)> {
    match breach {
        Breach::Fault => {
            let refuting = |isolation| facts.faults.refuting(isolation).next();
            let (fault, count) = Isolation::DISTINCT.into_iter().find_map(refuting)?;
            let mut places = of_fault(facts, fault);
            if let Fault::LostUpdate { version, .. } = fault {
                places.extend(facts.writer(version));
            }
            Some((places, count - 1))
        }
        Breach::Missed(missed) => {
            let all = visible(facts, level, &mut u64::MAX.clone())?.missed;
            let points = Points::of(facts, Level { isolation: Isolation::ReadCommitted, ..level });
            let way = path(&points, &points.sight(), missed.writer, missed.reader);
            let mut places = vec![missed.reader, missed.writer];
            places.extend(way.iter().flat_map(|arrow| [arrow.from, arrow.to]));
            let read = facts.reads_of(missed.reader).iter().filter(|read| read.key == missed.key);
            let sources: Vec<u32> = read.filter_map(|read| facts.writer(read.version)).collect();
            if facts.keys[missed.key.0 as usize].by_reads {
                // The version order is inferred from reads, so every writer between the two is
                // needed.
                let place = |writer: &u32| {
                    let version = facts.version_of(*writer, missed.key)?;
                    Some(facts.versions[version as usize].place as usize)
                };
                let between = sources.iter().filter_map(place).min().zip(place(&missed.writer));
                let between =
                    between.and_then(|(first, last)| facts.known(missed.key).get(first..last));
                let writers = between.unwrap_or_default().iter();
                places.extend(writers.filter_map(|&version| facts.writer(version)));
            }
            places.extend(sources);
            places.extend(facts.first_to_see(&places));
            Some((places, all.len() - 1))
        }
        Breach::Circle => {
            let is_by_sight =
                (Isolation::MonotonicReadCommitted..=Isolation::Causal).contains(&level.isolation);
            let forced = if is_by_sight {
                visible(facts, level, &mut u64::MAX.clone())?.forced
            } else {
                Vec::new()
            };
            let points = Points::of(facts, level);
            let (circle, n_groups) = shortest(&points, &points.graph(&forced))?;
            let mut places: Vec<u32> = circle.iter().map(|arrow| arrow.from).collect();
            let rests_on = |arrow: &&Arrow| arrow.why == Why::Seen;
            for arrow in circle.iter().filter(rests_on) {
                let is_it =
                    |forced: &&Forced| (forced.first, forced.second) == (arrow.from, arrow.to);
                if let Some(forced) = forced.iter().find(is_it) {
                    let way = path(&points, &points.sight(), forced.first, forced.reader);
                    places.push(forced.reader);
                    places.extend(way.iter().map(|arrow| arrow.from));
                }
            }
            places.extend(facts.sources_of(&places));
            places.extend(facts.first_to_see(&places));
            Some((places, n_groups - 1))
        }
        Breach::NoOrder(transactions) => {
            let mut places = transactions.clone();
            places.extend(facts.sources_of(&places));
            places.extend(facts.first_to_see(&places));
            Some((places, 0))
        }
    }
}

fn of_fault(facts: &Facts<'_>, fault: Fault) -> Vec<u32> {
    match fault {
        Fault::NeverWritten { reader, other, .. } => vec![reader, other],
        Fault::Doubled { reader, key, value } => {
            let writers = Writers::of(facts.all);
            let places = writers.places(key, value);
            places.map(|place| writers.at(place).transaction).chain([reader]).collect()
        }
        Fault::OwnMissed { reader, .. } => vec![reader],
        Fault::Future { reader, .. } => vec![reader],
        Fault::Disagree { reader, key } => disagreeing(facts, reader, key),
        Fault::Mixed { reader, one, other, .. } => vec![reader, one, other],
        Fault::Undone { reader, writer, .. } | Fault::Intermediate { reader, writer, .. } => {
            vec![reader, writer]
        }
        Fault::LostUpdate { one, other, .. } => vec![one, other],
    }
}

/// Returns `reader`, a transaction that read an incompatible list, and the appenders of both lists.
fn disagreeing(facts: &Facts<'_>, reader: u32, key: Key) -> Vec<u32> {
    let writers = Writers::of(facts.all);
    // Ignore aborted elements, which may disappear at any time.
    let happened = |value: &&Value| {
        let writer = writers.writer(facts.all, key, **value);
        writer.is_none_or(|writer| facts.all.transactions[writer as usize].outcome != Outcome::Fail)
    };
    let lists = |place: u32| {
        let reads = facts.all.steps(place).iter().filter(move |packed| packed.key() == key);
        let lists = reads.filter_map(move |packed| facts.all.list(key, packed.step()));
        lists.map(|list| list.iter().filter(happened).copied().collect::<Vec<Value>>())
    };
    for other in 0..facts.len() as u32 {
        for list in lists(other) {
            let contradicts =
                |mine: &Vec<Value>| !mine.starts_with(&list) && !list.starts_with(mine);
            if let Some(mine) = lists(reader).find(contradicts) {
                let writer = |value: &Value| writers.writer(facts.all, key, *value);
                let appended = mine.iter().chain(&list).filter_map(writer);
                return [reader, other].into_iter().chain(appended).collect();
            }
        }
    }
    vec![reader]
}

/// Rechecks the sub-history of a witness and returns why it violates `level`.
pub(super) fn proof(part: &Transactions, level: Level) -> Option<Proof> {
    let facts = Facts::of(part).ok()?;
    let Ruling::Broken(breach) = ruling(&facts, level, &mut BUDGET.clone()) else { return None };
    Some(match breach {
        Breach::Fault => {
            let refuting = |isolation| facts.faults.refuting(isolation).next();
            Proof::Fault(Isolation::DISTINCT.into_iter().find_map(refuting)?.0)
        }
        Breach::Missed(missed) => {
            let points = Points::of(&facts, Level { isolation: Isolation::ReadCommitted, ..level });
            let mut circle = path(&points, &points.sight(), missed.writer, missed.reader);
            circle.push(Arrow { from: missed.reader, to: missed.writer, why: Why::Missed });
            Proof::Circle(circle)
        }
        Breach::Circle => {
            let points = Points::of(&facts, level);
            let forced = visible(&facts, level, &mut u64::MAX.clone())?.forced;
            Proof::Circle(shortest(&points, &points.graph(&forced))?.0)
        }
        Breach::NoOrder(_) => Proof::NoOrder,
    })
}

impl Facts<'_> {
    /// Returns the transactions that `txns` read from.
    fn sources_of(&self, places: &[u32]) -> Vec<u32> {
        let reads = places.iter().flat_map(|&place| self.reads_of(place));
        reads.filter_map(|read| self.writer(read.version)).collect()
    }

    /// For each list that several of `txns` appended to, returns the first reader of their newest
    /// element, whose read establishes their order.
    fn first_to_see(&self, places: &[u32]) -> Vec<u32> {
        // Unordered versions sort first, so the last version of a key has a rank if any has.
        let mut written: Vec<(Key, Option<u32>)> = Vec::new();
        let places: FxHashSet<u32> = places.iter().copied().collect();
        for &place in &places {
            for version in self.versions_of(place) {
                let version = self.versions[version as usize];
                if self.keys[version.key.0 as usize].is_list {
                    let place = Some(version.place).filter(|&place| place != LOOSE);
                    written.push((version.key, place));
                }
            }
        }
        written.sort_unstable();
        let newest: Vec<(Key, u32)> = written
            .chunk_by(|one, other| one.0 == other.0)
            .filter(|chunk| chunk.len() > 1)
            .filter_map(|chunk| chunk.last().and_then(|&(key, place)| Some((key, place?))))
            .collect();
        let element = |(key, place): (Key, u32)| {
            let version = self.known(key)[place as usize];
            let steps = self.all.steps(self.versions[version as usize].transaction).iter();
            let appended =
                steps.filter(|packed| packed.key() == key).find_map(|packed| match packed.step() {
                    Step::Append(value) => Some(value),
                    _ => None,
                });
            let list = &self.all.lists[key.0 as usize];
            Some((key, appended?, list.iter().position(|value| Some(*value) == appended)? as u32))
        };
        let saw = |reader: u32, (key, value, place): (Key, Value, u32)| {
            let reads = self.all.steps(reader).iter().filter(|packed| packed.key() == key);
            reads.map(|packed| packed.step()).any(|step| match step {
                Step::ReadFirst(length) => length > place,
                Step::ReadOther(_) => {
                    self.all.list(key, step).is_some_and(|list| list.contains(&value))
                }
                _ => false,
            })
        };
        newest
            .into_iter()
            .filter_map(element)
            .filter_map(|wanted| (0..self.len() as u32).find(|&reader| saw(reader, wanted)))
            .collect()
    }
}
