//! Checks mutual exclusion for locks with the operations `acquire` and `release`.
//!
//! A client certainly holds a lock from the completion of its `acquire` until it invokes its next
//! operation on that lock, whatever the outcome. Two such intervals of different clients must not
//! overlap. For locks that never expire this is exactly linearizability, since every hold can
//! shrink to its certain part. A client's final `acquire` is ignored: the client may have exited,
//! and many stores then free its lock. An indeterminate `acquire` is ignored too, since it may
//! never have taken effect.
//!
//! **Without a header** it is unknown whether the lock expires, so only a successful `release`
//! proves that the client still held it.
//!
//! **Leases.** If the header gives a lease duration ([`LEASE_MS`]), a hold ends at most that long
//! after the invocation of its `acquire`, because only the store knows when the lease was granted.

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

/// An interval during which a client certainly holds the lock.
#[derive(Clone, Copy)]
struct Hold {
    from_ns: i64,
    until_ns: i64,
    /// Index of the `acquire` that started the hold.
    acquired: usize,
    /// Index of the operation that ended the hold.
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
    // A lease duration in the header implies that locks are kept until they expire.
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
            // The lease may have expired before the client learned that it was granted.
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
