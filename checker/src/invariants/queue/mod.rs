//! Queues whose elements may come out in any order: `enqueue`, `dequeue`, and `drain`, which takes
//! everything out and returns it as a list.
//!
//! **Too often.** An element that came out must have gone in before, once for each time. Sorted by
//! time this is exact: the n-th dequeue of an element to return needs n enqueues of it that had
//! begun by then. An enqueue of unknown outcome may have gone in, a failed one did not.
//! `total-queue` allows an element to come out again, as a queue does that delivers at least once.
//!
//! **Lost.** An element is due if its enqueue had returned before a successful drain began. It is
//! lost if it never comes out, neither before nor after that drain. A dequeue of unknown outcome
//! may hold one element, a drain of unknown outcome any number, so only what exceeds them is lost.
//! `total-queue` takes a history without any drain as emptied by its end, as Jepsen does: who
//! names that model says so. Somebody must have looked: without a dequeue nothing is lost, and where
//! each found it empty, only what was there before the last of them.
//!
//! **Overtaken.** `ordered-queue` also asks that elements come out in the order in which they went in
//! ([`order`]).
//!
//! **Empty answers prove nothing else.** Real queues answer "empty" while another consumer holds
//! what is left, or when a poll times out. Only a drain promises to be complete. `queue` is the
//! model that promises more.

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

/// The element that was the first to come out more often than it had gone in: the enqueues of it
/// that had begun by then, and its dequeues.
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

/// The enqueues of one element that had returned before a moment and that no dequeue accounts for:
/// as few as possible. The later an enqueue began, the fewer dequeues can be its own, so the latest
/// chooses first.
fn missing(ins: &[Move], outs: &[Move], due_until_ns: i64) -> Vec<Move> {
    let mut outs = outs.iter().rev().peekable();
    let due = ins.iter().rev().filter(|enqueue| enqueue.ended_ns < due_until_ns);
    due.filter(|enqueue| outs.next_if(|out| out.ended_ns >= enqueue.began_ns).is_none())
        .copied()
        .collect()
}

/// How many elements came out more often than they went in.
fn repeated(object: &Object<'_>) -> usize {
    let flow = Flow::of(object).unwrap_or_default();
    flow.by_element().filter(|(ins, outs)| outs.len() > ins.len()).count()
}
