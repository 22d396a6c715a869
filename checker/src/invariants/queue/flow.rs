//! Collects the enqueues and dequeues of a queue, grouped by element.

use rustc_hash::FxHashMap;

use super::super::object::{Act, Object};
use crate::model::Value;

/// The result of a Jepsen drain whose elements are recorded as separate dequeues.
const EXHAUSTED: [&str; 2] = [":exhausted", "exhausted"];

/// Returns whether an error or result says that the queue was empty.
fn says_empty(text: &str) -> bool {
    let text = text.to_lowercase();
    ["empty", "exhausted"].into_iter().any(|word| text.contains(word))
}

/// The enqueue or dequeue of one element.
#[derive(Debug, Clone, Copy)]
pub(super) struct Move {
    /// Index into [`QueueFlow::elements`].
    pub(super) element: u32,
    pub(super) began_ns: i64,
    pub(super) ended_ns: i64,
    /// Index of the operation in the history.
    pub(super) place: usize,
}

/// All enqueues and dequeues of one queue.
#[derive(Default)]
pub(super) struct Flow {
    /// The distinct elements.
    pub(super) elements: Vec<Value>,
    /// Sorted by element, then by invocation time.
    pub(super) ins: Vec<Move>,
    /// Sorted by element, then by completion time.
    pub(super) outs: Vec<Move>,
    /// Number of indeterminate dequeues, each of which may have removed one element.
    pub(super) hidden: usize,
    /// Whether an indeterminate drain may have removed any number of elements.
    pub(super) hides_all: bool,
    /// The successful drain that was invoked last.
    pub(super) last_drain: Option<Drain>,
    /// The last-invoked dequeue that succeeded or found the queue empty.
    pub(super) last_look: Option<Look>,
    /// Line of a drain that does not list the elements that it removed.
    pub(super) silent_line: Option<u64>,
}

/// A dequeue that returned an element or found the queue empty.
#[derive(Clone, Copy)]
pub(super) struct Look {
    pub(super) place: usize,
    pub(super) began_ns: i64,
    /// The dequeued element, or `None` if the queue was empty.
    pub(super) element: Option<u32>,
}

pub(super) struct Drain {
    pub(super) place: usize,
    pub(super) began_ns: i64,
}

impl Flow {
    /// Collects the enqueues, dequeues and drains of `object`.
    ///
    /// # Errors
    /// Returns the reason for an unknown verdict if a value is not valid for a queue.
    pub(super) fn of(object: &Object<'_>) -> Result<Flow, String> {
        let mut flow = Flow::default();
        let mut numbers: FxHashMap<Value, u32> = FxHashMap::default();
        for act in object.acts() {
            let mut moved = |element: Value| {
                let next = numbers.len() as u32;
                Move {
                    element: *numbers.entry(element).or_insert(next),
                    began_ns: act.began_ns,
                    ended_ns: act.ended_ns,
                    place: act.place,
                }
            };
            match (act.f, act.is_ok()) {
                // An empty queue returns null, so a null element would be ambiguous.
                ("enqueue", _) if act.argument() == Value::Null => return Err(act.doubt()),
                ("enqueue", _) => flow.ins.push(moved(act.argument())),
                ("dequeue", true) => {
                    let taken = Some(act.seen()).filter(|seen| *seen != Value::Null).map(moved);
                    let element = taken.map(|taken| taken.element);
                    let (place, began_ns) = (act.place, act.began_ns);
                    if flow.last_look.is_none_or(|last| last.began_ns < began_ns) {
                        flow.last_look = Some(Look { place, began_ns, element });
                    }
                    flow.outs.extend(taken);
                }
                ("dequeue", false) => flow.hidden += 1,
                (_, true) => {
                    let drained = flow.drained(&act)?;
                    flow.outs.extend(drained.into_iter().map(moved));
                }
                (_, false) => flow.hides_all = true,
            }
        }
        // Some clients report an empty queue as a failure.
        for act in object.with_failed().filter(|act| act.f == "dequeue" && act.is_failed()) {
            let is_empty = act.error().is_some_and(says_empty) || says_empty(&act.seen_json());
            if is_empty && flow.last_look.is_none_or(|last| last.began_ns < act.began_ns) {
                flow.last_look =
                    Some(Look { place: act.place, began_ns: act.began_ns, element: None });
            }
        }
        flow.ins.sort_unstable_by_key(|enqueue| (enqueue.element, enqueue.began_ns, enqueue.place));
        flow.outs.sort_unstable_by_key(|out| (out.element, out.ended_ns, out.place));
        let mut elements: Vec<(u32, Value)> =
            numbers.into_iter().map(|(element, number)| (number, element)).collect();
        elements.sort_unstable_by_key(|&(number, _)| number);
        flow.elements = elements.into_iter().map(|(_, element)| element).collect();
        Ok(flow)
    }

    /// Records a successful drain and returns the elements that it removed.
    fn drained(&mut self, drain: &Act<'_>) -> Result<Vec<Value>, String> {
        let last = self.last_drain.as_ref().map(|last| last.began_ns);
        if last.is_none_or(|last_ns| last_ns < drain.began_ns) {
            self.last_drain = Some(Drain { place: drain.place, began_ns: drain.began_ns });
        }
        let seen = drain.seen();
        if seen == Value::Null {
            self.silent_line = Some(drain.seen_line());
        }
        let is_elsewhere = |text: String| EXHAUSTED.contains(&text.as_str());
        match seen.members() {
            Some(elements) => Ok(elements),
            None if seen == Value::Null || seen.text().is_some_and(is_elsewhere) => Ok(Vec::new()),
            None => Err(drain.doubt()),
        }
    }

    /// Returns the enqueues and dequeues of each element in turn.
    pub(super) fn by_element(&self) -> impl Iterator<Item = (&[Move], &[Move])> {
        let (mut ins, mut outs) = (&self.ins[..], &self.outs[..]);
        let elements = 0..self.elements.len() as u32;
        elements.map(move |element| (split_off(&mut ins, element), split_off(&mut outs, element)))
    }
}

/// Splits the leading moves of `element` off `moves` and returns them.
fn split_off<'a>(moves: &mut &'a [Move], element: u32) -> &'a [Move] {
    let (own, rest) = moves.split_at(moves.iter().take_while(|one| one.element == element).count());
    *moves = rest;
    own
}
