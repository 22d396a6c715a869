//! Checks queues without a linearizability search. The operations are `enqueue`, `dequeue` and
//! `drain`, which removes all elements and returns them as a list.
//!
//! **Duplicates.** Each dequeue of an element needs its own enqueue. With operations sorted by
//! time, the test is exact: the n-th dequeue of an element to complete needs n enqueues of it
//! invoked by then. An indeterminate enqueue counts, a failed one does not. `total-queue` allows
//! duplicates, as in at-least-once delivery.
//!
//! **Losses.** An element is due if its enqueue completed before a successful drain was invoked,
//! and lost if it is never dequeued, before or after that drain. An indeterminate dequeue may have
//! removed one element and an indeterminate drain any number, so only the excess counts as lost.
//! Like Jepsen, `total-queue` assumes that a history without a drain ends with an empty queue. Even
//! so, nothing is lost if there is no dequeue, and if every dequeue found the queue empty, only
//! elements enqueued before the last of them are due.
//!
//! **Order.** `ordered-queue` also requires FIFO order ([`order`]).
//!
//! **Empty results prove nothing else.** Real queues report "empty" while another consumer holds
//! the remaining elements, or when a poll times out. Only a drain must be complete. The `queue`
//! model is stricter.

mod flow;
mod order;
mod told;

use self::flow::{Flow, Move};
use super::object::{Act, Object};
use super::{Rule, Ruling};
use crate::model::Value;
use crate::sorting::LightSort as _;

const FUNCTIONS: &[&str] = &["enqueue", "dequeue", "drain"];

pub(super) static UNORDERED: Rule = Rule {
    functions: FUNCTIONS,
    judge: |object, _| judge(object, Kind::Unordered),
    observes,
    kept: "returned no element more often than it was enqueued, and no drain missed an element",
    unseen: "no element was dequeued",
    repeated: None,
};

pub(super) static TOTAL: Rule = Rule {
    functions: FUNCTIONS,
    judge: |object, _| judge(object, Kind::Total),
    observes,
    kept: "lost no element, and returned only elements that had been enqueued",
    unseen: "no element was dequeued",
    repeated: Some(repeated),
};

pub(super) static ORDERED: Rule = Rule {
    functions: FUNCTIONS,
    judge: |object, _| judge(object, Kind::Ordered),
    observes,
    kept: "returned each element once and in FIFO order, and no drain missed an element",
    unseen: "no element was dequeued",
    repeated: None,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Unordered,
    Ordered,
    Total,
}

fn observes(act: &Act<'_>) -> bool {
    act.is_ok() && (act.f == "drain" || act.f == "dequeue" && act.seen() != Value::Null)
}

fn judge(object: &Object<'_>, kind: Kind) -> Ruling {
    let flow = Flow::of(object)?;
    if let Some((ins, outs)) = first_excess(&flow, kind) {
        return Ok(Some(told::too_often(object, &flow, ins, outs)));
    }
    if kind == Kind::Ordered
        && let Some((element, faster)) = order::overtaken(&flow)
    {
        return Ok(Some(told::overtaken(object, &flow, element, faster)));
    }
    let due_until_ns = match (&flow.last_drain, kind, flow.last_look) {
        (Some(drain), ..) => drain.began_ns,
        (None, Kind::Total, Some(look)) if flow.outs.is_empty() => look.began_ns,
        (None, Kind::Total, Some(_)) => i64::MAX,
        _ => return Ok(None),
    };
    let missing = |(ins, outs)| missing(ins, outs, due_until_ns);
    let mut missing: Vec<Move> = flow.by_element().flat_map(missing).collect();
    if flow.hides_all || missing.len() <= flow.hidden {
        return Ok(None);
    }
    if let Some(line) = flow.silent_line {
        return Err(format!(
            "`drain` on line {line} does not list the elements that it removed, so it is unknown \
             whether {} elements that no other operation returned were drained or lost",
            missing.len()
        ));
    }
    missing.light_sort_by_key(|enqueue| (enqueue.ended_ns, enqueue.place));
    Ok(Some(told::lost(object, &flow, &missing)))
}

/// Finds the first element to be dequeued more often than it was enqueued. Returns its enqueues
/// invoked by then, and its dequeues up to the excess one.
fn first_excess(flow: &Flow, kind: Kind) -> Option<(&[Move], &[Move])> {
    let excess = |(ins, outs): (&'_ [Move], &'_ [Move])| {
        let checked = if kind == Kind::Total { outs.len().min(1) } else { outs.len() };
        (0..checked)
            .find(|&nth| ins.get(nth).is_none_or(|enqueue| enqueue.began_ns > outs[nth].ended_ns))
    };
    let found = flow
        .by_element()
        .filter_map(|(ins, outs)| excess((ins, outs)).map(|nth| (&ins[..nth], &outs[..=nth])));
    found.min_by_key(|(_, outs)| outs.last().map(|last| (last.ended_ns, last.place)))
}

/// Returns the fewest enqueues of one element that completed before `due_until_ns` and match no
/// dequeue. Later enqueues can match fewer dequeues, so they are matched first.
fn missing(ins: &[Move], outs: &[Move], due_until_ns: i64) -> Vec<Move> {
    let mut outs = outs.iter().rev().peekable();
    let due = ins.iter().rev().filter(|enqueue| enqueue.ended_ns < due_until_ns);
    due.filter(|enqueue| outs.next_if(|out| out.ended_ns >= enqueue.began_ns).is_none())
        .copied()
        .collect()
}

/// Counts the elements that were dequeued more often than they were enqueued.
fn repeated(object: &Object<'_>) -> usize {
    let flow = Flow::of(object).unwrap_or_default();
    flow.by_element().filter(|(ins, outs)| outs.len() > ins.len()).count()
}
