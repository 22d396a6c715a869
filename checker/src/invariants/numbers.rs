//! Checks the values that additions to a counter return.
//!
//! Additions must all return the old value or all return the new value. Either lies between the sum
//! that was certainly added before and the sum that may have been added by then ([`bounds`]). If
//! every addition is positive, the values also increase strictly: no two additions return the same
//! value, and none returns less than an addition that completed before its invocation.
//!
//! These conditions are necessary but not sufficient; the linearizability search checks the rest.

use rustc_hash::FxHashMap;

use self::bounds::Bounds;
use super::breach::Words;
use super::object::{Act, Object};
use super::{Breach, Exhibit};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::model::{Call, Counter, CounterOp, Echoes, Model, Value};
use crate::sorting::LightSort as _;

mod bounds;

/// An addition to a counter that succeeded or is indeterminate.
#[derive(Clone, Copy)]
pub(super) struct Addition<'a> {
    pub(super) act: Act<'a>,
    pub(super) amount: i64,
    /// The integer recorded in the completion.
    said: Option<i64>,
    /// Like `raw_result`, but `None` if the recorder only echoed the argument.
    pub(super) returned: Option<i64>,
}

/// Parses the object's additions that did not fail.
///
/// # Errors
/// Returns the reason for an unknown verdict if an amount is not an integer.
pub(super) fn additions<'a>(object: &Object<'a>) -> Result<Vec<Addition<'a>>, String> {
    let operations = object.places.iter().map(|&place| &object.history.operations[place as usize]);
    let echoes = Echoes::among(object.history, operations);
    let of = |act: Act<'a>| {
        let call = Call::of(object.history, &object.history.operations[act.place]);
        let Ok(Some(CounterOp::Add(amount))) = Counter.read(&call) else { return Err(act.doubt()) };
        let said = call.seen.as_ref().and_then(Value::integer);
        let returned = echoes.number(&call);
        Ok(Addition { act, amount, said, returned })
    };
    object.acts().filter(|act| act.f != "read").map(of).collect()
}

/// Finds one or two additions of an object whose results no counter could have returned.
pub(crate) fn contradiction(history: &History, places: &[u32]) -> Option<Breach> {
    let object = Object { history, places };
    of_additions(&object, &additions(&object).ok()?)
}

/// Returns whether the results of additions may be something other than the counter's value, such
/// as a row count or a store revision. That is assumed if they are all equal, or if none is a
/// possible value of the counter.
pub(crate) fn may_be_foreign(history: &History) -> bool {
    let by_key = ByKey::of(history);
    let (mut first, mut are_same, mut fits) = (None, true, false);
    for key in by_key.keys() {
        let object = Object { history, places: by_key.places(key) };
        let Ok(additions) = additions(&object) else { return false };
        let bounds = Bounds::of(&additions);
        for addition in &additions {
            let Some(number) = addition.said else { continue };
            are_same &= *first.get_or_insert(number) == number;
            let is_told = number != addition.amount;
            fits |= is_told && (bounds.allow(addition, true) || bounds.allow(addition, false));
        }
    }
    first.is_some() && (are_same || !fits)
}

pub(super) fn of_additions(object: &Object<'_>, additions: &[Addition<'_>]) -> Option<Breach> {
    if additions.iter().all(|addition| addition.returned.is_none()) {
        return None;
    }
    let grows = additions.iter().all(|addition| addition.amount > 0);
    grows.then(|| out_of_order(object, additions)).flatten().or_else(|| {
        let bounds = Bounds::of(additions);
        let wrong = |after| additions.iter().find(|addition| !bounds.allow(addition, after));
        Some(out_of_bounds(object, additions, [wrong(true)?, wrong(false)?]))
    })
}

fn out_of_order(object: &Object<'_>, additions: &[Addition<'_>]) -> Option<Breach> {
    let number = |addition: &Addition<'_>| Some((addition.returned?, addition.act.place));
    let mut told: Vec<&Addition<'_>> =
        additions.iter().filter(|addition| addition.returned.is_some()).collect();
    told.light_sort_by_key(|addition| (addition.act.ended_ns, addition.act.place));
    let mut owners: FxHashMap<i64, usize> = FxHashMap::default();
    for (number, place) in told.iter().copied().filter_map(number) {
        if let Some(first) = owners.insert(number, place) {
            return Some(given_twice(object, number, first, place));
        }
    }
    let mut ended = told.clone().into_iter().peekable();
    let mut highest: Option<(i64, usize)> = None;
    told.light_sort_by_key(|addition| (addition.act.began_ns, addition.act.place));
    for addition in told {
        while let Some(before) = ended.next_if(|it| it.act.ended_ns < addition.act.began_ns) {
            highest = highest.max(number(before));
        }
        if let (Some(highest), Some(own)) = (highest, number(addition))
            && highest.0 > own.0
        {
            return Some(went_back(object, highest, own));
        }
    }
    None
}

fn given_twice(object: &Object<'_>, number: i64, first: usize, second: usize) -> Breach {
    let words = Words::about(object.history, &[first, second]);
    Breach {
        what: "returned the same value to two additions",
        sentence: format!(
            "the counter returned {number} to {} at {}, and again to {} at {}",
            words.process(first),
            words.ended(first),
            words.process(second),
            words.ended(second)
        ),
        because: vec![
            "every addition increases the counter, so no two additions can return the same value"
                .into(),
        ],
        exhibits: vec![Exhibit::whole(first), Exhibit::whole(second)],
        heart: (second, format!("{number} already returned")),
    }
}

fn went_back(object: &Object<'_>, first: (i64, usize), second: (i64, usize)) -> Breach {
    let words = Words::about(object.history, &[first.1, second.1]);
    Breach {
        what: "went backwards",
        sentence: format!(
            "an addition by {} returned {} at {}, but an addition that {} began later, at {}, \
             returned the lower value {}",
            words.process(first.1),
            first.0,
            words.ended(first.1),
            words.process(second.1),
            words.began(second.1),
            second.0
        ),
        because: vec![
            "every addition increases the counter, so a later addition must return a higher value"
                .into(),
        ],
        exhibits: vec![Exhibit::whole(first.1), Exhibit::whole(second.1)],
        heart: (second.1, format!("was already {}", first.0)),
    }
}

/// Builds the violation for two additions, possibly the same one: the result of `new` cannot be the
/// new value, and the result of `old` cannot be the old value.
fn out_of_bounds(
    object: &Object<'_>,
    additions: &[Addition<'_>],
    [new, old]: [&Addition<'_>; 2],
) -> Breach {
    let (new_place, old_place) = (new.act.place, old.act.place);
    let words = Words::about(object.history, &[new_place, old_place]);
    let got = |addition: &Addition<'_>| {
        let place = addition.act.place;
        let number = addition.returned.unwrap_or_default();
        format!(
            "an addition by {} returned {number} at {}",
            words.process(place),
            words.ended(place)
        )
    };
    let sentence = if new_place == old_place {
        format!("{}, but the counter cannot have had that value at that time", got(new))
    } else {
        format!(
            "{}, which cannot be the counter's value after that addition, and {}, which cannot be \
             the counter's value before that addition",
            got(new),
            got(old)
        )
    };
    let mut named = vec![new_place, old_place];
    named.sort_unstable();
    named.dedup();
    let heart = if new.act.ended_ns > old.act.ended_ns { new } else { old };
    let exhibits = named.iter().copied().map(Exhibit::whole);
    Breach {
        what: "returned an impossible value",
        sentence,
        because: vec![
            "either every addition must return the counter's new value, or every addition must \
             return its previous value"
                .into(),
        ],
        exhibits: exhibits.chain(bounds::others(additions, [&new.act, &old.act])).collect(),
        heart: (heart.act.place, "impossible value".to_owned()),
    }
}
