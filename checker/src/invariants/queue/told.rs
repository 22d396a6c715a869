//! Builds the explanations and witnesses of queue violations.

use super::super::breach::{Words, counted, shown};
use super::super::object::Object;
use super::super::{Breach, Exhibit};
use super::flow::{Flow, Move};
use super::order::Way;

/// Maximum number of lost elements that a witness lists.
const LISTED_MAX: usize = 5;

/// Builds the violation for the last of `dequeues`, which completed when only `enqueues` had been
/// invoked.
pub(super) fn too_often(object: &Object<'_>, flow: &Flow, ins: &[Move], outs: &[Move]) -> Breach {
    let last = outs[outs.len() - 1];
    let value = &flow.elements[last.element as usize];
    let name = shown(value);
    let refused = object.refused("enqueue", value).map(|enqueue| enqueue.place);
    let later = flow
        .ins
        .iter()
        .find(|enqueue| enqueue.element == last.element)
        .map(|enqueue| enqueue.place);
    let related = refused.or(later).filter(|_| ins.is_empty());
    let mut places: Vec<usize> =
        ins.iter().chain(outs).map(|one| one.place).chain(related).collect();
    places.sort_unstable();
    places.dedup();
    let words = Words::about(object.history, &places);
    let took =
        format!("{} dequeued {name} at {}", words.process(last.place), words.ended(last.place));
    let (what, why, heart) = match (ins.len(), refused, later) {
        (0, Some(refused), _) => (
            "returned an element whose enqueue had failed",
            format!(
                ", although the enqueue of that element by {} had failed",
                words.process(refused)
            ),
            format!("enqueue {name} had failed"),
        ),
        (0, None, Some(later)) => (
            "returned an element before it was enqueued",
            format!(
                ", before {} began to enqueue it at {}",
                words.process(later),
                words.began(later)
            ),
            "enqueued only later".to_owned(),
        ),
        (0, None, None) => (
            "returned an element that was never enqueued",
            ", but no client had enqueued it".to_owned(),
            format!("{name} was never enqueued"),
        ),
        (begun, ..) => (
            "returned an element more often than it was enqueued",
            format!(
                "; by then that element had been dequeued {} times, but clients had begun only {} \
                 of that element",
                outs.len(),
                counted(begun, "enqueue")
            ),
            format!("{name} already dequeued"),
        ),
    };
    let of_place = |place: usize| {
        let n_taken = outs.iter().filter(|out| out.place == place).count();
        exhibit(object, place, &vec![value.to_string(); n_taken])
    };
    Breach {
        what,
        sentence: took + &why,
        because: Vec::new(),
        exhibits: places.iter().copied().map(of_place).collect(),
        heart: (last.place, heart),
    }
}

/// Builds the violation for `overtaker`, which was enqueued after `element` but dequeued before it.
pub(super) fn overtaken(object: &Object<'_>, flow: &Flow, element: Way, faster: Way) -> Breach {
    let name = |way: Way| shown(&flow.elements[way.entry.element as usize]);
    let places = [element.entry, faster.entry, faster.exit, element.exit].map(|step| step.place);
    let words = Words::about(object.history, &places);
    let [(old, new), (in_first, in_second), (out_first, out_second)] = [
        (name(element), name(faster)),
        (words.ended(places[0]), words.began(places[1])),
        (words.ended(places[2]), words.began(places[3])),
    ];
    let shown_of = |way: Way| [flow.elements[way.entry.element as usize].to_string()];
    let exhibits = vec![
        Exhibit::whole(places[0]),
        Exhibit::whole(places[1]),
        exhibit(object, places[2], &shown_of(faster)),
        exhibit(object, places[3], &shown_of(element)),
    ];
    Breach {
        what: "returned elements out of FIFO order",
        sentence: format!(
            "the enqueue of {old} finished at {in_first}, before the enqueue of {new} began at \
             {in_second}, but {new} was dequeued first: its dequeue finished at {out_first}, and \
             the dequeue of {old} only began at {out_second}"
        ),
        because: Vec::new(),
        exhibits,
        heart: (places[2], format!("{old} was enqueued first")),
    }
}

/// Builds the violation for lost elements. `missing` holds the enqueues of all elements that were
/// never dequeued, which are more than indeterminate dequeues can explain.
pub(super) fn lost(object: &Object<'_>, flow: &Flow, missing: &[Move]) -> Breach {
    // An indeterminate dequeue may have removed any of the missing elements, so proving a loss
    // takes one more element than there are such dequeues.
    let listed = &missing[..missing.len().min(flow.hidden + 1).min(LISTED_MAX)];
    let drain = flow.last_drain.as_ref().map(|drain| drain.place);
    let places: Vec<usize> = listed.iter().map(|enqueue| enqueue.place).chain(drain).collect();
    let looked = if drain.is_none() { look(flow, &places) } else { Vec::new() };
    let words = Words::about(object.history, &places);
    let before = drain.map(|drain| {
        format!(
            " before {} began to drain the queue at {}",
            words.process(drain),
            words.began(drain)
        )
    });
    let before = before.unwrap_or_default();
    let first = listed[0];
    let name = shown(&flow.elements[first.element as usize]);
    let others = missing.len() - 1;
    let mut because = Vec::new();
    let sentence = if flow.hidden > 0 {
        because.push(format!(
            "dequeues with an unknown outcome can account for at most {} of the missing elements",
            flow.hidden
        ));
        format!(
            "{} had been enqueued{before}, but never left the queue",
            counted(missing.len(), "element")
        )
    } else {
        because.extend(
            (others > 0)
                .then(|| format!("the queue also lost {}", counted(others, "other element"))),
        );
        let before = drain.map(|_| format!(",{before}")).unwrap_or_default();
        let (by, ended) = (words.process(first.place), words.ended(first.place));
        format!(
            "{by} finished enqueuing {name} at {ended}{before}, but that element was never \
             dequeued"
        )
    };
    if drain.is_none() {
        because.push(
            "the history has no `drain`, so this model assumes that the queue is empty at the end"
                .to_owned(),
        );
    }
    Breach {
        what: "lost an element",
        sentence,
        because,
        exhibits: places.iter().chain(&looked).map(|&place| exhibit(object, place, &[])).collect(),
        heart: (drain.unwrap_or(first.place), format!("{name} is missing")),
    }
}

/// Returns witnesses that the queue was consumed: the last dequeue and every operation on its
/// element, except those already in `lost`.
fn look(flow: &Flow, lost: &[usize]) -> Vec<usize> {
    let Some(look) = flow.last_look else { return Vec::new() };
    let moves = flow.ins.iter().chain(&flow.outs);
    let of_element = moves.filter(|step| Some(step.element) == look.element);
    let mut places: Vec<usize> = of_element.map(|step| step.place).chain([look.place]).collect();
    places.retain(|place| !lost.contains(place));
    places.sort_unstable();
    places.dedup();
    places
}

/// Creates a witness that shows only `elements` for a drain, and the full result otherwise.
fn exhibit(object: &Object<'_>, place: usize, elements: &[String]) -> Exhibit {
    match object.history.function(&object.history.operations[place]) {
        "drain" => Exhibit::with_items(place, elements),
        _ => Exhibit::whole(place),
    }
}
