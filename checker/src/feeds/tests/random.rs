//! Tests on small random histories that the checker rejects exactly those that no execution
//! explains.

use rand::seq::{IndexedMutRandom, IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::oracle::has_valid_execution;
use super::simulated::{
    FeedOpOutcome, FeedScenario, SimulatedEvent, SimulatedMessage, generate_healthy,
};
use super::violation_messages;
use crate::feeds::check_cheap_feed_rules;
use crate::feeds::context::FeedContext;
use crate::feeds::coverage::FeedCoverage;
use crate::history::History;
use crate::history::testing::rounds;

/// A defect that is injected into one feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InjectedFeedFault {
    LostEvent,
    LostMessage,
    LostEnd,
    Duplicated,
    Swapped,
    Invented,
    InventedDelete,
    ChangedValue,
    EarlyBookmark,
    EarlyArrival,
    NewRevision,
    Split,
    FailedWrite,
    BrokenGuarantee,
}

const FAULTS: [InjectedFeedFault; 14] = {
    use InjectedFeedFault::*;
    [
        LostEvent,
        LostMessage,
        LostEnd,
        Duplicated,
        Swapped,
        Invented,
        InventedDelete,
        ChangedValue,
        EarlyBookmark,
        EarlyArrival,
        NewRevision,
        Split,
        FailedWrite,
        BrokenGuarantee,
    ]
};

/// Injects `fault` into a scenario. Returns `None` if the fault does not apply to the scenario.
fn inject_fault(
    rng: &mut ChaCha8Rng,
    scenario: &mut FeedScenario,
    fault: InjectedFeedFault,
) -> Option<()> {
    let lines = &mut scenario.feeds.choose_mut(rng)?.lines;
    let has_events = |&index: &usize| matches!(lines[index].1, SimulatedMessage::Events(_));
    let index = (0..lines.len()).filter(has_events).choose(rng)?;
    let (time, SimulatedMessage::Events(mut events)) = lines[index].clone() else { return None };
    let position = rng.random_range(0..events.len());
    let event = events[position];
    let mut inserted = None;
    match fault {
        InjectedFeedFault::LostEvent => drop(events.remove(position)),
        InjectedFeedFault::LostMessage => events.clear(),
        InjectedFeedFault::LostEnd => {
            lines.truncate(index + 1);
            events.truncate(position);
        }
        InjectedFeedFault::Duplicated => {
            let after = rng.random_range(index..lines.len());
            lines.insert(after + 1, (lines[after].0, SimulatedMessage::Events(vec![event])));
        }
        InjectedFeedFault::Swapped => {
            let other = (0..lines.len()).filter(|it| *it != index).choose(rng)?;
            let latest = time.max(lines[other].0);
            lines.swap(index, other);
            lines[index.min(other)..].iter_mut().for_each(|line| line.0 = line.0.max(latest));
            return Some(());
        }
        InjectedFeedFault::Invented => events[position].value = Some(Some(99)),
        InjectedFeedFault::InventedDelete => {
            let revision = event.revision.map(|revision| revision + 1);
            inserted = Some(SimulatedMessage::Events(vec![SimulatedEvent {
                value: Some(None),
                revision,
                ..event
            }]));
        }
        InjectedFeedFault::ChangedValue => {
            events[position].value = event.value.map(|_| Some(rng.random_range(1..5)))
        }
        InjectedFeedFault::EarlyBookmark => {
            lines.insert(index, (time, SimulatedMessage::Bookmark(event.revision?)));
            return Some(());
        }
        InjectedFeedFault::EarlyArrival => {
            let early = time.saturating_sub(rng.random_range(1..10) * 100);
            lines[..=index].iter_mut().for_each(|line| line.0 = line.0.min(early));
        }
        InjectedFeedFault::NewRevision => {
            let revision = event.revision? + *[-2, -1, 1, 2].choose(rng)?;
            events.iter_mut().for_each(|event| event.revision = Some(revision));
        }
        InjectedFeedFault::Split => {
            let index = lines
                .iter()
                .position(|it| matches!(&it.1, SimulatedMessage::Events(all) if all.len() > 1))?;
            let (time, SimulatedMessage::Events(events)) = &mut lines[index] else { return None };
            let second = (*time, SimulatedMessage::Events(events.split_off(1)));
            lines.insert(index + 1, second);
            return Some(());
        }
        InjectedFeedFault::FailedWrite => {
            // Fail the last operation: reads of an earlier one's value would be invalid even
            // without a feed.
            scenario.operations.last_mut()?.outcome = FeedOpOutcome::Fail;
            return Some(());
        }
        InjectedFeedFault::BrokenGuarantee => {
            let relaxations =
                [&mut scenario.at_least_once, &mut scenario.coalesced, &mut scenario.per_key];
            *relaxations.into_iter().filter(|it| **it).choose(rng)? = false;
            return Some(());
        }
    }
    lines[index].1 = SimulatedMessage::Events(events);
    lines.splice(index + 1..=index, inserted.map(|line| (time, line)));
    lines.retain(|(_, line)| *line != SimulatedMessage::Events(Vec::new()));
    Some(())
}

#[test]
fn healthy_stores_cause_no_false_positives() {
    let mut rng = ChaCha8Rng::seed_from_u64(38);
    for number in 0..rounds(5_000) {
        let scenario = generate_healthy(&mut rng, 6);
        assert_eq!(
            violation_messages(&scenario.to_json_lines()),
            Vec::<String>::new(),
            "{number}:\n{}",
            scenario.to_json_lines()
        );
        assert!(
            number % 10 > 0 || has_valid_execution(&scenario),
            "{number}:\n{}",
            scenario.to_json_lines()
        );
    }
}

#[test]
fn long_histories_of_healthy_stores_cause_no_false_positives() {
    let mut rng = ChaCha8Rng::seed_from_u64(41);
    for number in 0..rounds(200) {
        let lines = generate_healthy(&mut rng, 400).to_json_lines();
        assert_eq!(violation_messages(&lines), Vec::<String>::new(), "{number}:\n{lines}");
    }
}

/// Compares the checker with the oracle. Returns two counts per fault: the histories that no
/// execution explains, and how many of those the fast rules detect without a search.
fn compare_with_oracle(seed: u64, n_histories: usize) -> [[u32; 2]; FAULTS.len()] {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut counts = [[0; 2]; FAULTS.len()];
    let mut wrong = Vec::new();
    for number in 0..n_histories {
        let (mut scenario, kind) = (generate_healthy(&mut rng, 6), number % FAULTS.len());
        if inject_fault(&mut rng, &mut scenario, FAULTS[kind]).is_none() {
            continue;
        }
        let lines = scenario.to_json_lines();
        let (is_possible, broken) = (has_valid_execution(&scenario), violation_messages(&lines));
        if is_possible != broken.is_empty() {
            wrong.push(format!(
                "{number}, {:?}, possible: {is_possible}, {broken:?}\n{lines}",
                FAULTS[kind]
            ));
        }
        if !is_possible {
            let history = History::read(lines.as_bytes()).expect("the lines are a history");
            let context = FeedContext::new(&history, true);
            let (found, _) = check_cheap_feed_rules(&context, &FeedCoverage::new(&context));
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
fn exactly_the_histories_that_no_execution_explains_are_rejected() {
    let counts = compare_with_oracle(39, 700);
    assert!(counts.iter().map(|[impossible, _]| impossible).sum::<u32>() > 150, "{counts:?}");
}

#[test]
#[ignore = "compares 10,000 histories with brute force"]
fn every_kind_of_fault_is_found_and_most_without_a_search() {
    let counts = compare_with_oracle(40, 10_000);
    eprintln!("{counts:?}");
    for (fault, [impossible, found]) in FAULTS.iter().zip(counts) {
        assert!(impossible > 20 && 2 * found >= impossible, "{fault:?}: {counts:?}");
    }
}
