//! Checks locks that only their owner may release. The operations are `acquire` and `release`.
//!
//! A client certainly holds such a lock from the completion of its `acquire` until it invokes the
//! `release` that frees it. Every hold can shrink to this interval, so a history without
//! indeterminate operations is linearizable exactly if no two holds overlap and no client releases
//! a lock that it does not hold. A reentrant lock is free after as many releases as acquisitions.
//!
//! **Indeterminate operations.** A client that continues under a new process number may release a
//! lock acquired under its old one. So an indeterminate operation ends the certain hold, and after
//! its invocation a `release` without an `acquire` is not a violation.
//!
//! **Fencing tokens.** The tokens that `acquire` returns must increase from one holder to the next.
//! The order of the holders is certain, since their holds do not overlap.

use std::collections::BTreeMap;

use super::breach::Words;
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::history::operation::{Operation, Outcome};
use crate::model::Value;
use crate::sorting::LightSort as _;

pub(super) static OWNER: Rule =
    rule(|object, _| judge(object, Kind { again: false, fenced: false }));
pub(super) static REENTRANT: Rule =
    rule(|object, _| judge(object, Kind { again: true, fenced: false }));
pub(super) static FENCED: Rule =
    rule(|object, _| judge(object, Kind { again: false, fenced: true }));
pub(super) static REENTRANT_FENCED: Rule =
    rule(|object, _| judge(object, Kind { again: true, fenced: true }));

const fn rule(judge: fn(&Object<'_>, crate::model::ModelChoice) -> Ruling) -> Rule {
    Rule {
        functions: &["acquire", "release"],
        judge,
        observes: |act| act.is_ok() && act.f == "acquire",
        kept: "was held by one client at a time, and released only by its owner",
        unseen: "no lock was acquired",
        repeated: None,
    }
}

/// The features of an owned lock.
#[derive(Clone, Copy)]
struct Kind {
    /// Whether the owner may acquire the lock again while holding it.
    again: bool,
    /// Whether each new holder gets a larger fencing token.
    fenced: bool,
}

/// An interval during which a client certainly holds the lock.
struct Hold {
    from_ns: i64,
    until_ns: i64,
    /// Indices of the hold's `acquire` operations, in order.
    acquired: Vec<usize>,
    /// Index of the operation that ended the hold, if any.
    left: Option<usize>,
}

/// The holds and misuses of a lock, collected over all clients.
#[derive(Default)]
struct Record {
    holds: Vec<Hold>,
    /// Indices of the first two `acquire` operations by which a client re-entered a non-reentrant
    /// lock.
    twice: Option<(usize, usize)>,
    /// Index and completion time of each `release` by a client that did not hold the lock.
    unheld: Vec<(usize, i64)>,
    /// Invocation time of the earliest indeterminate operation.
    first_unknown_ns: Option<i64>,
}

fn judge(object: &Object<'_>, kind: Kind) -> Ruling {
    let mut record = Record::of(object, kind);
    if let Some((first, second)) = record.twice {
        return Ok(Some(acquired_twice(object, first, second)));
    }
    record.holds.light_sort_by_key(|hold| (hold.from_ns, hold.until_ns));
    let mut longest: Option<&Hold> = None;
    for hold in &record.holds {
        if let Some(before) = longest.filter(|before| before.until_ns > hold.from_ns) {
            return Ok(Some(held_by_two(object, before, hold)));
        }
        if longest.is_none_or(|longest| longest.until_ns < hold.until_ns) {
            longest = Some(hold);
        }
    }
    let unheld = record.unheld.iter().min_by_key(|(place, ended_ns)| (*ended_ns, *place));
    if let Some(&(place, ended_ns)) = unheld {
        return if record.first_unknown_ns.is_none_or(|unknown_ns| unknown_ns > ended_ns) {
            Ok(Some(released_unheld(object, place)))
        } else {
            Err(format!(
                "`release` on line {} frees a lock that its process did not hold; this may be \
                 legitimate, because a client gets a new process number after an unknown outcome, \
                 and it may have acquired the lock under its old number",
                object.history.operations[place].invoke_line()
            ))
        };
    }
    Ok(if kind.fenced { older_number(object, &record.holds) } else { None })
}

impl Record {
    fn of(object: &Object<'_>, kind: Kind) -> Record {
        let mut by_process: BTreeMap<u64, Vec<Act<'_>>> = BTreeMap::new();
        for act in object.acts() {
            by_process.entry(act.process()).or_default().push(act);
        }
        let mut record = Record::default();
        for acts in by_process.values_mut() {
            acts.light_sort_by_key(|act| (act.began_ns, act.ended_ns));
            record.take(acts, kind);
        }
        record
    }

    /// Records the operations of one client, given in invocation order.
    fn take(&mut self, acts: &[Act<'_>], kind: Kind) {
        let mut held: Option<Hold> = None;
        let mut depth = 0_usize;
        for act in acts {
            let is_acquire = act.f == "acquire";
            if !act.is_ok() {
                let first_ns = self.first_unknown_ns.get_or_insert(act.began_ns);
                *first_ns = act.began_ns.min(*first_ns);
                self.holds.extend(held.take().map(|hold| hold.ended_by(act)));
                depth = 0;
            } else if is_acquire {
                depth += 1;
                let hold = held.get_or_insert_with(|| Hold {
                    from_ns: act.ended_ns,
                    until_ns: i64::MAX,
                    acquired: Vec::new(),
                    left: None,
                });
                hold.acquired.push(act.place);
                if let (false, &[.., first, second]) = (kind.again, &hold.acquired[..]) {
                    self.twice.get_or_insert((first, second));
                }
            } else if depth == 0 {
                self.unheld.push((act.place, act.ended_ns));
            } else {
                depth -= 1;
                if depth == 0 {
                    self.holds.extend(held.take().map(|hold| hold.ended_by(act)));
                }
            }
        }
        self.holds.extend(held);
    }
}

impl Hold {
    fn ended_by(self, act: &Act<'_>) -> Hold {
        Hold { until_ns: act.began_ns, left: Some(act.place), ..self }
    }
}

/// Finds the first holder whose fencing token is not greater than all earlier tokens.
fn older_number(object: &Object<'_>, holds: &[Hold]) -> Option<Breach> {
    let numbers = |hold: &Hold| {
        let of = |&place: &usize| Some((number(object.history, place)?, place));
        hold.acquired.iter().filter_map(of).collect::<Vec<(i64, usize)>>()
    };
    let mut highest: Option<(i64, usize)> = None;
    for at_once in holds.chunk_by(|one, other| one.from_ns == other.from_ns) {
        let numbers: Vec<(i64, usize)> = at_once.iter().flat_map(numbers).collect();
        if let (Some(highest), Some(&older)) = (highest, numbers.iter().min())
            && older.0 <= highest.0
        {
            let left = holds.iter().find(|hold| hold.acquired.contains(&highest.1));
            let left = left.and_then(|hold| hold.left.filter(|_| hold.acquired.len() == 1));
            return Some(number_went_back(object, highest, left, older));
        }
        highest = highest.max(numbers.into_iter().max());
    }
    None
}

/// Returns the fencing token that an `acquire` returned, as a bare integer or as a field of a map.
fn number(history: &History, place: usize) -> Option<i64> {
    const FIELDS: [&str; 4] = ["fence", "token", "fencing-token", "fencing_token"];
    let operation = &history.operations[place];
    let seen = operation.observed().filter(|seen| *seen != operation.argument)?;
    match Value::of(history, seen) {
        Value::Integer(number) => Some(number),
        Value::Json(json) => {
            let fields: BTreeMap<String, serde_json::Value> = serde_json::from_str(&json).ok()?;
            let is_number = |name: &&String| FIELDS.contains(&name.trim_start_matches(':'));
            fields.keys().find(is_number).and_then(|name| fields[name].as_i64())
        }
        Value::Null => None,
    }
}

/// Returns whether the results of `acquire` look like fencing tokens: every successful one returns
/// a number, and the numbers differ or come from a token field.
pub(crate) fn gives_numbers(history: &History) -> bool {
    let is_acquired = |operation: &Operation| {
        operation.outcome == Outcome::Ok && history.function(operation) == "acquire"
    };
    let places = history.operations.iter().enumerate().filter(|(_, one)| is_acquired(one));
    let number = |(place, operation): (usize, &Operation)| {
        let is_named = operation.observed().is_some_and(|seen| seen.integer().is_none());
        Some((number(history, place)?, is_named))
    };
    let numbers: Option<Vec<(i64, bool)>> = places.map(number).collect();
    numbers.is_some_and(|numbers| {
        let is_token = |(number, is_named): &(i64, bool)| *is_named || *number != numbers[0].0;
        numbers.iter().any(is_token)
    })
}

/// Returns whether a later `acquire` got a fencing token no greater than an earlier one's.
pub(crate) fn gives_older_number(history: &History) -> bool {
    let by_key = ByKey::of(history);
    gives_numbers(history)
        && by_key.keys().any(|key| {
            let object = Object { history, places: by_key.places(key) };
            let acquired = object.acts().filter(|act| act.is_ok() && act.f == "acquire");
            let mut by_end: Vec<(i64, i64, Option<i64>)> = acquired
                .map(|act| (act.ended_ns, act.began_ns, number(history, act.place)))
                .collect();
            by_end.sort_unstable();
            let mut by_begin = by_end.clone();
            by_begin.light_sort_by_key(|&(_, began_ns, _)| began_ns);
            let (mut before, mut highest) = (by_end.into_iter().peekable(), None);
            by_begin.into_iter().any(|(_, began_ns, number)| {
                while let Some((.., earlier)) = before.next_if(|earlier| earlier.0 < began_ns) {
                    highest = earlier.max(highest);
                }
                number.is_some() && number <= highest
            })
        })
}

fn held_by_two(object: &Object<'_>, first: &Hold, second: &Hold) -> Breach {
    let (one, other) = (first.acquired[0], second.acquired[0]);
    // A reentrant holder must release the lock as often as it acquired it.
    let of = |hold: &Hold| hold.acquired.iter().copied().chain(hold.left).collect::<Vec<usize>>();
    let places: Vec<usize> = match (first.acquired.len(), second.acquired.len()) {
        (1, 1) => [of(first), of(second)].concat(),
        // A reentrant hold's end only makes sense with its inner releases, so show just the first
        // acquisitions.
        _ => vec![one, other],
    };
    let words = Words::about(object.history, &places);
    let (holder, taker) = (words.process(one), words.process(other));
    let kept = match first.left {
        Some(left) => format!("held it until {}", words.began(left)),
        None => "never released it".to_owned(),
    };
    Breach {
        what: "was held by two clients at once",
        sentence: format!(
            "{holder} acquired the lock at {} and {kept}, but {taker} also acquired it at {}",
            words.ended(one),
            words.ended(other)
        ),
        because: Vec::new(),
        exhibits: places.into_iter().map(Exhibit::whole).collect(),
        heart: (other, format!("{holder} held the lock")),
    }
}

fn acquired_twice(object: &Object<'_>, first: usize, second: usize) -> Breach {
    let words = Words::about(object.history, &[first, second]);
    let owner = words.process(first);
    Breach {
        what: "was acquired twice by its owner",
        sentence: format!(
            "{owner} acquired the lock at {} and again at {}, without releasing it in between",
            words.ended(first),
            words.ended(second)
        ),
        because: vec!["if the lock is reentrant, use the model `reentrant-lock`".to_owned()],
        exhibits: vec![Exhibit::whole(first), Exhibit::whole(second)],
        heart: (second, "already held by this client".to_owned()),
    }
}

fn released_unheld(object: &Object<'_>, place: usize) -> Breach {
    let words = Words::about(object.history, &[place]);
    Breach {
        what: "was released by a client that did not hold it",
        sentence: format!(
            "{} released the lock at {} without holding it",
            words.process(place),
            words.ended(place)
        ),
        because: Vec::new(),
        exhibits: vec![Exhibit::whole(place)],
        heart: (place, "not the lock's owner".to_owned()),
    }
}

/// `higher` and `older` are `(token, index)` pairs; `end_index` ended the hold with the higher
/// token.
fn number_went_back(
    object: &Object<'_>,
    higher: (i64, usize),
    left: Option<usize>,
    older: (i64, usize),
) -> Breach {
    let places = [higher.1].into_iter().chain(left).chain([older.1]);
    let words = Words::about(object.history, &[higher.1, older.1]);
    Breach {
        what: "gave a new owner an older fencing token",
        sentence: format!(
            "{} acquired the lock with fencing token {} at {}, but {} acquired it later with \
             token {}, at {}",
            words.process(higher.1),
            higher.0,
            words.ended(higher.1),
            words.process(older.1),
            older.0,
            words.ended(older.1)
        ),
        because: vec![
            "fencing tokens must increase; otherwise a store that checks them would reject the \
             new owner's requests"
                .to_owned(),
        ],
        exhibits: places.map(Exhibit::whole).collect(),
        heart: (older.1, format!("token {} issued earlier", higher.0)),
    }
}
