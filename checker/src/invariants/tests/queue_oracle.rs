//! Tests the queue checkers against brute force: a history is valid exactly if some execution of a
//! multiset (bag) explains it.

use crate::history::testing::rounds;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{history_from_rows, object_verdict, static_function_name};
use crate::history::History;
use crate::history::operation::Outcome;
use crate::history::testing::{OperationSpec, history_from_specs};
use crate::model::ModelChoice::{self, OrderedQueue, Queue, TotalQueue, UnorderedQueue};
use crate::verdict::Verdict;

/// One enqueue or dequeue that the oracle must linearize.
#[derive(Debug, Clone, Copy)]
struct BagStep {
    action: BagAction,
    invoked: u64,
    /// `None` for an unknown outcome, in which case the step may never take effect.
    returned: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum BagAction {
    /// Enqueues an element. `is_due` means that it must have been dequeued by the end.
    Enqueue {
        element: u64,
        is_due: bool,
    },
    Dequeue(u64),
    /// Dequeues an element that no client observed.
    DequeueUnobserved,
}

/// A brute-force search for an execution of a bag that explains all steps.
struct BagSearch<'a> {
    steps: &'a [BagStep],
    /// Whether an element may be dequeued more than once.
    allows_duplicates: bool,
}

impl BagSearch<'_> {
    /// Returns whether the remaining steps can be ordered so that every due element is dequeued.
    /// The arguments are bit sets of step indices; an element is identified by the step that
    /// enqueued it.
    fn has_execution(&self, done: u32, inside: u32, dequeued: u32) -> bool {
        let left = || (0..self.steps.len()).filter(|step| done >> step & 1 == 0);
        let ended = |step: usize| self.steps[step].returned.unwrap_or(u64::MAX);
        let first_end = left().map(ended).min().unwrap_or(u64::MAX);
        if first_end == u64::MAX && left().all(|step| self.steps[step].returned.is_none()) {
            let is_due = |step: &usize| {
                matches!(self.steps[*step].action, BagAction::Enqueue { is_due: true, .. })
            };
            if (0..self.steps.len()).filter(is_due).all(|step| dequeued >> step & 1 == 1) {
                return true;
            }
        }
        left().filter(|&step| self.steps[step].invoked <= first_end).any(|step| {
            let done = done | 1 << step;
            let dequeues = |requested: Option<u64>| {
                (0..self.steps.len()).any(|enqueue| {
                    let BagAction::Enqueue { element, .. } = self.steps[enqueue].action else {
                        return false;
                    };
                    let is_there = inside >> enqueue & 1 == 1
                        || (self.allows_duplicates && dequeued >> enqueue & 1 == 1);
                    is_there
                        && requested.is_none_or(|requested| requested == element)
                        && self.has_execution(
                            done,
                            inside & !(1 << enqueue),
                            dequeued | 1 << enqueue,
                        )
                })
            };
            match self.steps[step].action {
                BagAction::Enqueue { .. } => self.has_execution(done, inside | 1 << step, dequeued),
                BagAction::Dequeue(element) => dequeues(Some(element)),
                BagAction::DequeueUnobserved => dequeues(None),
            }
        })
    }
}

/// Converts operations to the steps that an execution must explain. A drain becomes one dequeue per
/// returned element.
fn to_bag_steps(operations: &[OperationSpec], model: ModelChoice) -> Vec<BagStep> {
    let drains = operations
        .iter()
        .filter(|operation| operation.f == "drain" && operation.outcome == Outcome::Ok);
    let last_drain = drains.map(|drain| drain.invoked_ns).max();
    // Without a drain, only dequeues can make an element due. If all of them found the queue empty,
    // only elements enqueued before the last one are due.
    let dequeues = operations
        .iter()
        .filter(|operation| operation.f == "dequeue" && operation.outcome == Outcome::Ok);
    let found = dequeues.clone().any(|dequeue| dequeue.observed.as_deref() != Some("null"));
    let last_dequeue =
        dequeues.map(|dequeue| if found { u64::MAX } else { dequeue.invoked_ns }).max();
    let mut steps = Vec::new();
    for operation in operations.iter().filter(|operation| operation.outcome != Outcome::Fail) {
        let ended = (operation.outcome == Outcome::Ok).then_some(operation.returned_ns);
        let due_until = last_drain.or(last_dequeue.filter(|_| model == TotalQueue));
        let seen = operation.observed.as_deref().unwrap_or("null");
        let taken =
            seen.trim_matches(['[', ']']).split(',').filter_map(|element| element.parse().ok());
        let actions: Vec<BagAction> = match operation.f {
            "enqueue" => vec![BagAction::Enqueue {
                element: operation.argument.parse().unwrap(),
                is_due: ended.zip(due_until).is_some_and(|(ended, until)| ended < until),
            }],
            "dequeue" if ended.is_none() => vec![BagAction::DequeueUnobserved],
            // An indeterminate drain may have removed every element.
            "drain" if ended.is_none() => vec![BagAction::DequeueUnobserved; operations.len()],
            _ => taken.map(BagAction::Dequeue).collect(),
        };
        let began = operation.invoked_ns;
        steps.extend(actions.into_iter().map(|actions| BagStep {
            action: actions,
            invoked: began,
            returned: ended,
        }));
    }
    steps
}

fn random_operations(rng: &mut ChaCha8Rng) -> Vec<OperationSpec> {
    let n_operations = rng.random_range(1..=6);
    let random_operation = |rng: &mut ChaCha8Rng| {
        let f = ["enqueue", "enqueue", "enqueue", "dequeue", "dequeue", "drain"]
            [rng.random_range(0..6)];
        let element = |rng: &mut ChaCha8Rng| rng.random_range(0..3_u32).to_string();
        let outcome = match rng.random_range(0..8) {
            0 => Outcome::Fail,
            1 => Outcome::Unknown,
            _ => Outcome::Ok,
        };
        let invoked_ns = rng.random_range(0..12);
        let seen = match f {
            "enqueue" => "null".to_owned(),
            "dequeue" if rng.random_ratio(1, 6) => "null".to_owned(),
            "dequeue" => element(rng),
            _ => {
                let taken: Vec<String> =
                    (0..rng.random_range(0..3)).map(|_| element(rng)).collect();
                format!("[{}]", taken.join(","))
            }
        };
        OperationSpec {
            f: static_function_name(f),
            key: None,
            argument: if f == "enqueue" { element(rng) } else { "null".to_owned() },
            observed: (outcome == Outcome::Ok).then_some(seen),
            invoked_ns,
            returned_ns: invoked_ns + rng.random_range(0..6),
            outcome,
        }
    };
    (0..n_operations).map(|_| random_operation(rng)).collect()
}

fn compare_with_brute_force(model: ModelChoice, seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut count = [0; 2];
    for _ in 0..rounds(20_000) {
        let operations = random_operations(&mut rng);
        let steps = to_bag_steps(&operations, model);
        if steps.len() > 9 {
            continue;
        }
        let run = BagSearch { steps: &steps, allows_duplicates: model == TotalQueue };
        let is_valid = run.has_execution(0, 0, 0);
        let expected = if is_valid { Verdict::Valid } else { Verdict::Invalid };
        let history = history_from_specs(&operations);
        assert_eq!(object_verdict(&history, model), expected, "{steps:#?}");
        count[usize::from(is_valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(2_000)), "{count:?}");
}

#[test]
fn an_unordered_queue_agrees_with_every_run_of_a_bag() {
    compare_with_brute_force(UnorderedQueue, 5);
}

#[test]
fn a_total_queue_agrees_with_every_run_of_a_bag() {
    compare_with_brute_force(TotalQueue, 6);
}

#[test]
fn a_witness_shows_why_an_element_after_the_last_dequeue_was_due() {
    let rows = "enqueue 1 0 1 1\ndequeue null 2 3 1\ndequeue null 7 11 null\nenqueue 0 10 14 0";
    assert_eq!(object_verdict(&history_from_rows(rows), TotalQueue), Verdict::Invalid);
}

/// A large correct history is valid, and a single lost element in it is detected.
#[test]
fn one_lost_element_of_many_is_found() {
    let history_losing = |lost: Option<u32>| -> History {
        let mut rows = String::new();
        for element in 0..20_000_u32 {
            let at = u64::from(element) * 10;
            rows += &format!("enqueue {element} {at} {} {element}\n", at + 15);
            let taken = element ^ 1;
            if element % 5 != 0 && taken % 5 != 0 && Some(taken) != lost {
                rows += &format!("dequeue null {} {} {taken}\n", at + 5, at + 40);
            }
        }
        let left = (0..20_000_u32).filter(|element| {
            (element % 5 == 0 || (element ^ 1) % 5 == 0) && Some(*element) != lost
        });
        let left: Vec<String> = left.map(|element| element.to_string()).collect();
        history_from_rows(&(rows + &format!("drain null 300000 300001 [{}]", left.join(","))))
    };
    for model in [UnorderedQueue, TotalQueue] {
        assert_eq!(object_verdict(&history_losing(None), model), Verdict::Valid);
        assert_eq!(object_verdict(&history_losing(Some(7_003)), model), Verdict::Invalid);
    }
}

/// If no `dequeue` finds the queue empty, FIFO order is equivalent to linearizability.
#[test]
fn a_queue_keeps_its_order_exactly_if_it_is_linearizable() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let mut count = [0; 2];
    for _ in 0..rounds(5_000) {
        let mut rows = String::new();
        for element in 1..=rng.random_range(2..6) {
            let entry = rng.random_range(0..12);
            let inside = entry + rng.random_range(1..4);
            let exit = entry + rng.random_range(0..12);
            let outside = inside.max(exit) + rng.random_range(1..4);
            rows += &format!("enqueue {element} {entry} {inside} {element}\n");
            rows += &format!("dequeue null {exit} {outside} {element}\n");
        }
        let history = history_from_rows(&rows);
        let expected = object_verdict(&history, Queue);
        assert_eq!(object_verdict(&history, OrderedQueue), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(500)), "{count:?}");
}

/// The same holds if elements stay in the queue, and indeterminate dequeues may have taken them.
#[test]
fn an_ordered_queue_skips_an_element_exactly_if_it_is_not_linearizable() {
    let mut rng = ChaCha8Rng::seed_from_u64(8);
    let mut count = [0; 2];
    for _ in 0..rounds(10_000) {
        let mut rows = String::new();
        for element in 1..=rng.random_range(2..6) {
            let entry = 3 * element + rng.random_range(0..4);
            let (inside, exit) = (entry + rng.random_range(1..4), entry + rng.random_range(4..8));
            rows += &format!("enqueue {element} {entry} {inside} {element}\n");
            rows += &match rng.random_range(0..5) {
                0 => String::new(),
                1 => format!("dequeue null {} - null\n", rng.random_range(0..30)),
                _ => format!("dequeue null {exit} {} {element}\n", exit + rng.random_range(1..6)),
            };
        }
        let history = history_from_rows(&rows);
        let expected = object_verdict(&history, Queue);
        assert_eq!(object_verdict(&history, OrderedQueue), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(1_000)), "{count:?}");
}
