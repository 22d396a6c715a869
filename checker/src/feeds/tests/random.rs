//! Tests on small random histories that the checker rejects exactly those that no execution
//! explains.

use rand::seq::{IndexedMutRandom, IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::broken;
use super::oracle::is_possible;
use super::simulated::{Event, Line, Outcome, Story, healthy};
use crate::feeds::apply_fast_rules;
use crate::feeds::context::Context;
use crate::feeds::coverage::Coverage;
use crate::history::History;
use crate::history::testing::rounds;

/// A defect that is injected into one feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    LostEvent,
    LostMessage,
    LostEnd,
    Again,
    Swapped,
    Invented,
    InventedDelete,
    Changed,
    EarlyBookmark,
    EarlyArrival,
    NewRevision,
    Split,
    FailedWrite,
    BrokenPromise,
}

const FAULTS: [Fault; 14] = {
    use Fault::*;
    [
        LostEvent,
        LostMessage,
        LostEnd,
        Again,
        Swapped,
        Invented,
        InventedDelete,
        Changed,
        EarlyBookmark,
        EarlyArrival,
        NewRevision,
        Split,
        FailedWrite,
        BrokenPromise,
    ]
};

/// Injects `fault` into a scenario. Returns `None` if the fault does not apply to the scenario.
fn plant(rng: &mut ChaCha8Rng, story: &mut Story, fault: Fault) -> Option<()> {
    let lines = &mut story.feeds.choose_mut(rng)?.lines;
    let has_events = |&index: &usize| matches!(lines[index].1, Line::Events(_));
    let index = (0..lines.len()).filter(has_events).choose(rng)?;
    let (time, Line::Events(mut events)) = lines[index].clone() else { return None };
    let position = rng.random_range(0..events.len());
    let event = events[position];
    let mut inserted = None;
    match fault {
        Fault::LostEvent => drop(events.remove(position)),
        Fault::LostMessage => events.clear(),
        Fault::LostEnd => {
            lines.truncate(index + 1);
            events.truncate(position);
        }
        Fault::Again => {
            let after = rng.random_range(index..lines.len());
            lines.insert(after + 1, (lines[after].0, Line::Events(vec![event])));
        }
        Fault::Swapped => {
            let other = (0..lines.len()).filter(|it| *it != index).choose(rng)?;
            let latest = time.max(lines[other].0);
            lines.swap(index, other);
            lines[index.min(other)..].iter_mut().for_each(|line| line.0 = line.0.max(latest));
            return Some(());
        }
        Fault::Invented => events[position].value = Some(Some(99)),
        Fault::InventedDelete => {
            let revision = event.revision.map(|revision| revision + 1);
            inserted = Some(Line::Events(vec![Event { value: Some(None), revision, ..event }]));
        }
        Fault::Changed => {
            events[position].value = event.value.map(|_| Some(rng.random_range(1..5)))
        }
        Fault::EarlyBookmark => {
            lines.insert(index, (time, Line::Bookmark(event.revision?)));
            return Some(());
        }
        Fault::EarlyArrival => {
            let early = time.saturating_sub(rng.random_range(1..10) * 100);
            lines[..=index].iter_mut().for_each(|line| line.0 = line.0.min(early));
        }
        Fault::NewRevision => {
            let revision = event.revision? + *[-2, -1, 1, 2].choose(rng)?;
            events.iter_mut().for_each(|event| event.revision = Some(revision));
        }
        Fault::Split => {
            let index =
                lines.iter().position(|it| matches!(&it.1, Line::Events(all) if all.len() > 1))?;
            let (time, Line::Events(events)) = &mut lines[index] else { return None };
            let second = (*time, Line::Events(events.split_off(1)));
            lines.insert(index + 1, second);
            return Some(());
        }
        Fault::FailedWrite => {
            // Fail the last operation: reads of an earlier one's value would be invalid even
            // without a feed.
            story.operations.last_mut()?.outcome = Outcome::Fail;
            return Some(());
        }
        Fault::BrokenPromise => {
            let promises = [&mut story.again, &mut story.coalesced, &mut story.per_key];
            *promises.into_iter().filter(|it| **it).choose(rng)? = false;
            return Some(());
        }
    }
    lines[index].1 = Line::Events(events);
    lines.splice(index + 1..=index, inserted.map(|line| (time, line)));
    lines.retain(|(_, line)| *line != Line::Events(Vec::new()));
    Some(())
}

#[test]
fn healthy_stores_are_never_accused() {
    let mut rng = ChaCha8Rng::seed_from_u64(38);
    for number in 0..rounds(5_000) {
        let story = healthy(&mut rng, 6);
        assert_eq!(broken(&story.lines()), Vec::<String>::new(), "{number}:\n{}", story.lines());
        assert!(number % 10 > 0 || is_possible(&story), "{number}:\n{}", story.lines());
    }
}

#[test]
fn long_histories_of_healthy_stores_are_never_accused() {
    let mut rng = ChaCha8Rng::seed_from_u64(41);
    for number in 0..rounds(200) {
        let lines = healthy(&mut rng, 400).lines();
        assert_eq!(broken(&lines), Vec::<String>::new(), "{number}:\n{lines}");
    }
}

/// Compares the checker with the oracle. Returns two counts per fault: the histories that no
/// execution explains, and how many of those the fast rules detect without a search.
fn compare(seed: u64, n_histories: usize) -> [[u32; 2]; FAULTS.len()] {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut counts = [[0; 2]; FAULTS.len()];
    let mut wrong = Vec::new();
    for number in 0..n_histories {
        let (mut story, kind) = (healthy(&mut rng, 6), number % FAULTS.len());
        if plant(&mut rng, &mut story, FAULTS[kind]).is_none() {
            continue;
        }
        let lines = story.lines();
        let (is_possible, broken) = (is_possible(&story), broken(&lines));
        if is_possible != broken.is_empty() {
            wrong.push(format!(
                "{number}, {:?}, possible: {is_possible}, {broken:?}\n{lines}",
                FAULTS[kind]
            ));
        }
        if !is_possible {
            let history = History::read(lines.as_bytes()).expect("the lines are a history");
            let context = Context::new(&history, true);
            let (found, _) = apply_fast_rules(&context, &Coverage::new(&context));
            counts[kind][0] += 1;
            counts[kind][1] += u32::from(!found.is_empty());
        }
    }
    wrong.sort_by_key(String::len);
    assert!(
        wrong.is_empty(),
        "{} are wrong:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(8)].join("\n")
    );
    counts
}

#[test]
fn exactly_the_histories_that_no_execution_explains_are_accused() {
    let counts = compare(39, 700);
    assert!(counts.iter().map(|[impossible, _]| impossible).sum::<u32>() > 150, "{counts:?}");
}

#[test]
#[ignore = "compares 10,000 histories with brute force"]
fn every_kind_of_fault_is_found_and_most_without_a_search() {
    let counts = compare(40, 10_000);
    eprintln!("{counts:?}");
    for (fault, [impossible, found]) in FAULTS.iter().zip(counts) {
        assert!(impossible > 20 && 2 * found >= impossible, "{fault:?}: {counts:?}");
    }
}
