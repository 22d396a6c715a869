//! Tests the queue checkers against brute force: a history is valid exactly if some execution of a
//! multiset (bag) explains it.

use crate::history::testing::rounds;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{function, history, verdict};
use crate::history::History;
use crate::history::operation::Outcome;
use crate::history::testing::{Written, of_written};
use crate::model::ModelChoice::{self, OrderedQueue, Queue, TotalQueue, UnorderedQueue};
use crate::verdict::Verdict;

/// One enqueue or dequeue that the oracle must linearize.
#[derive(Debug, Clone, Copy)]
struct Step {
    does: Does,
    began: u64,
    /// `None` for an unknown outcome, in which case the step may never take effect.
    ended: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Does {
    /// Enqueues an element. `is_due` means that it must have been dequeued by the end.
    In {
        element: u64,
        is_due: bool,
    },
    Out(u64),
    /// Dequeues an element that no client observed.
    OutUnseen,
}

/// A brute-force search for an execution of a bag that explains all steps.
struct Run<'a> {
    steps: &'a [Step],
    /// Whether an element may be dequeued more than once.
    repeats: bool,
}

impl Run<'_> {
    /// Returns whether the remaining steps can be ordered so that every due element is dequeued.
    /// The arguments are bit sets of step indices; an element is identified by the step that
    /// enqueued it.
    fn exists(&self, done: u32, inside: u32, was_out: u32) -> bool {
        let left = || (0..self.steps.len()).filter(|step| done >> step & 1 == 0);
        let ended = |step: usize| self.steps[step].ended.unwrap_or(u64::MAX);
        let first_end = left().map(ended).min().unwrap_or(u64::MAX);
        if first_end == u64::MAX && left().all(|step| self.steps[step].ended.is_none()) {
            let is_due =
                |step: &usize| matches!(self.steps[*step].does, Does::In { is_due: true, .. });
            if (0..self.steps.len()).filter(is_due).all(|step| was_out >> step & 1 == 1) {
                return true;
            }
        }
        left().filter(|&step| self.steps[step].began <= first_end).any(|step| {
            let done = done | 1 << step;
            let takes = |wanted: Option<u64>| {
                (0..self.steps.len()).any(|of| {
                    let Does::In { element, .. } = self.steps[of].does else {
                        return false;
                    };
                    let is_there =
                        inside >> of & 1 == 1 || (self.repeats && was_out >> of & 1 == 1);
                    is_there
                        && wanted.is_none_or(|wanted| wanted == element)
                        && self.exists(done, inside & !(1 << of), was_out | 1 << of)
                })
            };
            match self.steps[step].does {
                Does::In { .. } => self.exists(done, inside | 1 << step, was_out),
                Does::Out(element) => takes(Some(element)),
                Does::OutUnseen => takes(None),
            }
        })
    }
}

/// Converts operations to the steps that an execution must explain. A drain becomes one dequeue per
/// returned element.
fn steps(operations: &[Written], model: ModelChoice) -> Vec<Step> {
    let drains = operations
        .iter()
        .filter(|operation| operation.f == "drain" && operation.outcome == Outcome::Ok);
    let last_drain = drains.map(|drain| drain.invoked_ns).max();
    // Without a drain, only dequeues can make an element due. If all of them found the queue empty,
    // only elements enqueued before the last one are due.
    let looks = operations
        .iter()
        .filter(|operation| operation.f == "dequeue" && operation.outcome == Outcome::Ok);
    let found = looks.clone().any(|look| look.seen.as_deref() != Some("null"));
    let last_look = looks.map(|look| if found { u64::MAX } else { look.invoked_ns }).max();
    let mut steps = Vec::new();
    for operation in operations.iter().filter(|operation| operation.outcome != Outcome::Fail) {
        let ended = (operation.outcome == Outcome::Ok).then_some(operation.returned_ns);
        let due_until = last_drain.or(last_look.filter(|_| model == TotalQueue));
        let seen = operation.seen.as_deref().unwrap_or("null");
        let taken =
            seen.trim_matches(['[', ']']).split(',').filter_map(|element| element.parse().ok());
        let does: Vec<Does> = match operation.f {
            "enqueue" => vec![Does::In {
                element: operation.argument.parse().unwrap(),
                is_due: ended.zip(due_until).is_some_and(|(ended, until)| ended < until),
            }],
            "dequeue" if ended.is_none() => vec![Does::OutUnseen],
            // An indeterminate drain may have removed every element.
            "drain" if ended.is_none() => vec![Does::OutUnseen; operations.len()],
            _ => taken.map(Does::Out).collect(),
        };
        let began = operation.invoked_ns;
        steps.extend(does.into_iter().map(|does| Step { does, began, ended }));
    }
    steps
}

fn random(chance: &mut ChaCha8Rng) -> Vec<Written> {
    let n_operations = chance.random_range(1..=6);
    let of = |chance: &mut ChaCha8Rng| {
        let f = ["enqueue", "enqueue", "enqueue", "dequeue", "dequeue", "drain"]
            [chance.random_range(0..6)];
        let element = |chance: &mut ChaCha8Rng| chance.random_range(0..3_u32).to_string();
        let outcome = match chance.random_range(0..8) {
            0 => Outcome::Fail,
            1 => Outcome::Unknown,
            _ => Outcome::Ok,
        };
        let invoked_ns = chance.random_range(0..12);
        let seen = match f {
            "enqueue" => "null".to_owned(),
            "dequeue" if chance.random_ratio(1, 6) => "null".to_owned(),
            "dequeue" => element(chance),
            _ => {
                let taken: Vec<String> =
                    (0..chance.random_range(0..3)).map(|_| element(chance)).collect();
                format!("[{}]", taken.join(","))
            }
        };
        Written {
            f: function(f),
            key: None,
            argument: if f == "enqueue" { element(chance) } else { "null".to_owned() },
            seen: (outcome == Outcome::Ok).then_some(seen),
            invoked_ns,
            returned_ns: invoked_ns + chance.random_range(0..6),
            outcome,
        }
    };
    (0..n_operations).map(|_| of(chance)).collect()
}

fn compare(model: ModelChoice, seed: u64) {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let mut count = [0; 2];
    for _ in 0..rounds(20_000) {
        let operations = random(&mut chance);
        let steps = steps(&operations, model);
        if steps.len() > 9 {
            continue;
        }
        let run = Run { steps: &steps, repeats: model == TotalQueue };
        let is_valid = run.exists(0, 0, 0);
        let expected = if is_valid { Verdict::Valid } else { Verdict::Invalid };
        let history = of_written(&operations);
        assert_eq!(verdict(&history, model), expected, "{steps:#?}");
        count[usize::from(is_valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(2_000)), "{count:?}");
}

#[test]
fn an_unordered_queue_agrees_with_every_run_of_a_bag() {
    compare(UnorderedQueue, 5);
}

#[test]
fn a_total_queue_agrees_with_every_run_of_a_bag() {
    compare(TotalQueue, 6);
}

/// A large correct history is valid, and a single lost element in it is detected.
#[test]
fn one_lost_element_of_many_is_found() {
    let of = |lost: Option<u32>| -> History {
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
        history(&(rows + &format!("drain null 300000 300001 [{}]", left.join(","))))
    };
    for model in [UnorderedQueue, TotalQueue] {
        assert_eq!(verdict(&of(None), model), Verdict::Valid);
        assert_eq!(verdict(&of(Some(7_003)), model), Verdict::Invalid);
    }
}

/// If no `dequeue` finds the queue empty, FIFO order is equivalent to linearizability.
#[test]
fn a_queue_keeps_its_order_exactly_if_it_is_linearizable() {
    let mut chance = ChaCha8Rng::seed_from_u64(7);
    let mut count = [0; 2];
    for _ in 0..rounds(5_000) {
        let mut rows = String::new();
        for element in 1..=chance.random_range(2..6) {
            let entry = chance.random_range(0..12);
            let inside = entry + chance.random_range(1..4);
            let exit = entry + chance.random_range(0..12);
            let outside = inside.max(exit) + chance.random_range(1..4);
            rows += &format!("enqueue {element} {entry} {inside} {element}\n");
            rows += &format!("dequeue null {exit} {outside} {element}\n");
        }
        let history = history(&rows);
        let expected = verdict(&history, Queue);
        assert_eq!(verdict(&history, OrderedQueue), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(500)), "{count:?}");
}
