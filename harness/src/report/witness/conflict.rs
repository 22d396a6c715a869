//! Finds the operation of a witness that cannot be linearized, and the time interval that rules it
//! out. It uses only the witness's operations, so it works for every kind of certificate.

use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::linearizability::Heart;
use squall_checker::sorting::LightSort as _;

use super::arrange::{Effect, Item, order};
use super::words::{duration, value};

/// The reason why a witness is not linearizable. Indices refer to the witness's operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Conflict {
    /// Index of the operation whose removal makes the others linearizable.
    pub(super) impossible: usize,
    /// A short explanation, shown in the diagram.
    pub(super) sentence: String,
    /// Index of the operation whose value should have been observed instead, if it is known.
    pub(super) against: Option<usize>,
    /// The gap from one operation's completion to another's invocation, if that order is the cause.
    pub(super) zone_ns: Option<(u64, u64)>,
}

/// Builds the conflict from the checker's own explanation. Returns `None` if the failing operation
/// is not among `operations`.
pub(super) fn told(heart: &Heart, operations: &[&Operation]) -> Option<Conflict> {
    let impossible =
        operations.iter().position(|operation| operation.invoke_line() == heart.line)?;
    let sentence = match heart.gap {
        Some((from_ns, to_ns, when)) => {
            format!("{} {} {when}", heart.words, duration(to_ns - from_ns))
        }
        None => heart.words.clone(),
    };
    let zone_ns = heart.gap.map(|(from_ns, to_ns, _)| (from_ns, to_ns));
    Some(Conflict { impossible, sentence, against: None, zone_ns })
}

/// Finds the read whose removal makes `operations` linearizable, trying the latest first.
pub(super) fn conflict(history: &History, operations: &[&Operation]) -> Option<Conflict> {
    let effects: Vec<Option<Effect>> =
        operations.iter().map(|operation| Effect::of(history, operation)).collect();
    let error_ns = history.clock_error_ns();
    let item = |place: usize| {
        Some(Item {
            effect: effects[place].clone()?,
            invoked_ns: operations[place].invoked_ns,
            returned_ns: operations[place]
                .returned_ns()
                .map(|returned_ns| returned_ns.saturating_add(error_ns)),
        })
    };
    let mut readers: Vec<usize> = (0..operations.len())
        .filter(|&place| {
            operations[place].outcome == Outcome::Ok
                && effects[place].as_ref().is_some_and(|effect| effect.needs().is_some())
        })
        .collect();
    readers.light_sort_by_key(|&place| std::cmp::Reverse((operations[place].invoked_ns, place)));
    readers.into_iter().find_map(|impossible| {
        let places: Vec<usize> = (0..operations.len())
            .filter(|&place| place != impossible && effects[place].is_some())
            .collect();
        let items: Vec<Item> = places.iter().filter_map(|&place| item(place)).collect();
        let order: Vec<usize> = order(&items)?.into_iter().map(|index| places[index]).collect();
        Some(explain(history, operations, &effects, impossible, &order))
    })
}

fn explain(
    history: &History,
    operations: &[&Operation],
    effects: &[Option<Effect>],
    impossible: usize,
    order: &[usize],
) -> Conflict {
    let bad = operations[impossible];
    let seen = effects[impossible].as_ref().and_then(Effect::needs).unwrap_or("null");
    let of_seen = |place: usize| effects[place].as_ref().and_then(Effect::leaves) == Some(seen);
    let writers: Vec<usize> =
        (0..operations.len()).filter(|&place| place != impossible && of_seen(place)).collect();
    let conflict = |sentence, zone_ns| Conflict { impossible, sentence, against: None, zone_ns };
    if seen != "null" && writers.is_empty() {
        let refused = operations.iter().any(|operation| {
            operation.outcome == Outcome::Fail && history.value(operation.argument) == seen
        });
        let sentence = if refused {
            format!("write {} failed", value(seen))
        } else {
            format!("no client wrote {}", value(seen))
        };
        return conflict(sentence, None);
    }
    let error_ns = history.clock_error_ns();
    let ended_ns = |operation: &Operation| {
        operation.returned_ns().map(|returned_ns| returned_ns.saturating_add(error_ns))
    };
    let begun_after = writers.iter().map(|&writer| operations[writer].invoked_ns).min();
    if let (Some(begin_ns), Some(end_ns)) = (begun_after, bad.returned_ns())
        && ended_ns(bad).is_some_and(|ended_ns| ended_ns < begin_ns)
    {
        let sentence = format!("not written until {} later", duration(begin_ns - end_ns));
        return conflict(sentence, Some((end_ns, begin_ns)));
    }
    // A completed operation that is linearized after the value's write, and that ended before the
    // read was invoked, shows that the value had been overwritten.
    let written = order.iter().position(|&place| of_seen(place)).map_or(0, |position| position + 1);
    let replaced = order[written..].iter().copied().filter(|&place| {
        let other = effects[place].as_ref().is_some_and(|effect| effect.after() != seen);
        other && ended_ns(operations[place]).is_some_and(|ended_ns| ended_ns < bad.invoked_ns)
    });
    let Some(first) = replaced.min_by_key(|&place| (operations[place].returned_ns(), place)) else {
        return conflict("no linearization point".into(), None);
    };
    let end_ns = operations[first].returned_ns().unwrap_or(bad.invoked_ns);
    let effect = effects[first].as_ref();
    let how = if effect.and_then(Effect::leaves).is_some() { "acknowledged" } else { "read" };
    let sentence = format!(
        "{} was {how} {} earlier",
        value(effect.map_or("null", Effect::after)),
        duration(bad.invoked_ns - end_ns)
    );
    Conflict { against: Some(first), ..conflict(sentence, Some((end_ns, bad.invoked_ns))) }
}
