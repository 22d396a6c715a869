//! Locks that one client holds at a time: `acquire` and `release`.
//!
//! A client certainly holds a lock from the return of its `acquire` until it begins its next
//! operation on it, whatever became of that. Two such times of different clients must not overlap.
//! For locks that never run out this is exactly linearizability, as every hold may shrink to its
//! certain part. A client that does nothing more may have ended, and many stores then free its lock:
//! its last `acquire` accuses nobody.
//!
//! **Without a header** nobody knows whether the lock runs out. Then only a `release` that succeeded
//! proves that the client held it until then.
//!
//! **Leases.** Where the header says after how long a lock runs out ([`LEASE_MS`]), a hold ends so
//! long after its `acquire` began, at the latest. Nobody but the store knows when it was granted.
//!
//! An acquisition of unknown outcome may never have happened, so it accuses nobody.

use std::collections::BTreeMap;

use super::breach::Words;
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::History;
use crate::history::mark::LEASE_MS;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: &["acquire", "release"],
    judge: |object, _| judge(object),
    observes: |act| act.is_ok() && act.f == "acquire",
    kept: "was held by one client at a time",
    unseen: "no lock was acquired",
    repeated: None,
};

const NS_PER_MS: i64 = 1_000_000;

/// A time during which a client certainly holds the lock.
#[derive(Clone, Copy)]
struct Hold {
    from_ns: i64,
    until_ns: i64,
    /// The place of its `acquire`.
    acquired: usize,
    /// The place of the operation that ended it.
    left: usize,
}

fn judge(object: &Object<'_>) -> Ruling {
    let mut holds = holds(object);
    holds.light_sort_by_key(|hold| (hold.from_ns, hold.acquired));
    let mut longest: Option<Hold> = None;
    for hold in holds {
        if let Some(before) = longest.filter(|before| before.until_ns > hold.from_ns) {
            return Ok(Some(held_by_two(object, before, hold)));
        }
        if longest.is_none_or(|longest| longest.until_ns < hold.until_ns) {
            longest = Some(hold);
        }
    }
    Ok(None)
}

fn holds(object: &Object<'_>) -> Vec<Hold> {
    let lease_ns = lease_ms(object.history).map(|ms| ms.saturating_mul(NS_PER_MS));
    // A header that says when locks run out also says that they are kept until then.
    let keeps_locks = object.history.is_recorded() || lease_ns.is_some();
    let mut by_process: BTreeMap<u64, Vec<Act<'_>>> = BTreeMap::new();
    for act in object.with_failed() {
        by_process.entry(act.process()).or_default().push(act);
    }
    let mut holds = Vec::new();
    for acts in by_process.values_mut() {
        acts.light_sort_by_key(|act| act.began_ns);
        for (act, next) in acts.iter().zip(acts.iter().skip(1)) {
            let is_proved = keeps_locks || next.f == "release" && next.is_ok();
            if act.f != "acquire" || !act.is_ok() || !is_proved {
                continue;
            }
            let runs_out_ns = lease_ns.map_or(i64::MAX, |lease| act.began_ns.saturating_add(lease));
            let until_ns = next.began_ns.min(runs_out_ns);
            // It may have run out before anybody heard that it was granted.
            if act.ended_ns < until_ns {
                let (acquired, left) = (act.place, next.place);
                holds.push(Hold { from_ns: act.ended_ns, until_ns, acquired, left });
            }
        }
    }
    holds
}

fn lease_ms(history: &History) -> Option<i64> {
    history.header.as_ref()?.extra.get(LEASE_MS)?.as_i64()
}

fn held_by_two(object: &Object<'_>, first: Hold, second: Hold) -> Breach {
    let places = [first.acquired, first.left, second.acquired, second.left];
    let words = Words::about(object.history, &places);
    let (one, other) = (words.process(first.acquired), words.process(second.acquired));
    let because = lease_ms(object.history).map(|ms| {
        format!(
            "a lease expires {ms} ms after the lock is acquired, and the first holder's lease had \
             not expired yet"
        )
    });
    Breach {
        what: "was held by two clients at once",
        sentence: format!(
            "{one} held the lock from {} until {}, but {other} also acquired it in that interval, \
             at {}",
            words.ended(first.acquired),
            words.began(first.left),
            words.ended(second.acquired)
        ),
        because: because.into_iter().collect(),
        exhibits: places.iter().copied().map(Exhibit::whole).collect(),
        heart: (second.acquired, format!("{one} held the lock")),
    }
}
