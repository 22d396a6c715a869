//! Permits that clients `acquire` and `release`; anybody may release one.
//!
//! Permits are taken as late as they can be and given back as early. So a history is linearizable
//! exactly if at no moment more acquisitions have returned than there are permits and releases that
//! have begun. An acquisition of unknown outcome may never have happened, a release of unknown
//! outcome at once.
//!
//! Without a number of permits, a history in which two clients hold one at once can be right or
//! wrong: the answer names the smallest number that makes it right.

use super::breach::Words;
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::History;
use crate::history::by_key::ByKey;
use crate::model::ModelChoice;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: &["acquire", "release"],
    judge,
    observes: |act| act.is_ok() && act.f == "acquire",
    kept: "never granted more permits than it has",
    unseen: "no permit was acquired",
    repeated: None,
};

/// The first moment at which more permits were held than ever before.
struct Peak {
    held: usize,
    /// The acquisitions that no release had undone, and one for each release too many before.
    acquired: Vec<usize>,
}

fn judge(object: &Object<'_>, choice: ModelChoice) -> Ruling {
    let permits = match choice {
        ModelChoice::Semaphore(permits) => permits.map(|permits| usize::from(permits.get())),
        _ => None,
    };
    let allowed = permits.unwrap_or(1);
    let Some(peak) = peaks(object).find(|peak| peak.held > allowed) else { return Ok(None) };
    if permits.is_none() {
        let most = peaks(object).map(|peak| peak.held).max().unwrap_or(peak.held);
        return Err(format!(
            "up to {most} permits were held at once, but the semaphore's capacity is unknown; \
             specify it, for example with `--model semaphore-{most}`"
        ));
    }
    Ok(Some(too_many(object, &peak, allowed)))
}

/// How many permits the object with most of them has at least; 0 without an acquisition.
pub(crate) fn most_held(history: &History) -> usize {
    let by_key = ByKey::of(history);
    let of_key = |key| {
        let object = Object { history, places: by_key.places(key) };
        peaks(&object).map(|peak| peak.held).max().unwrap_or_default()
    };
    by_key.keys().map(of_key).max().unwrap_or_default()
}

/// Each moment at which more permits were held than ever before.
fn peaks<'a>(object: &Object<'a>) -> impl Iterator<Item = Peak> + use<'a> {
    let mut steps: Vec<(i64, bool, Act<'a>)> = object.acts().filter_map(step).collect();
    // At equal times a release comes first, as the two may have been open together.
    steps.light_sort_by_key(|(time_ns, takes, act)| (*time_ns, *takes, act.place));
    let (mut open, mut spare, mut most): (Vec<Act<'a>>, usize, usize) = (Vec::new(), 0, 0);
    steps.into_iter().filter_map(move |(_, takes, act)| {
        if !takes {
            // Its own, if it has one.
            let own = open.iter().rposition(|held| held.process() == act.process());
            match own.or_else(|| (!open.is_empty()).then_some(0)) {
                Some(held) => drop(open.remove(held)),
                None => spare += 1,
            }
            return None;
        }
        open.push(act);
        let held = open.len().saturating_sub(spare);
        (held > most).then(|| {
            most = held;
            Peak { held, acquired: open.iter().map(|act| act.place).collect() }
        })
    })
}

/// When it counts, and whether it takes a permit.
fn step<'a>(act: Act<'a>) -> Option<(i64, bool, Act<'a>)> {
    match act.f {
        "acquire" => act.is_ok().then_some((act.ended_ns, true, act)),
        _ => Some((act.began_ns, false, act)),
    }
}

fn too_many(object: &Object<'_>, peak: &Peak, allowed: usize) -> Breach {
    let words = Words::about(object.history, &peak.acquired);
    let last = peak.acquired[peak.acquired.len() - 1];
    let permits = if allowed == 1 { "1 permit".to_owned() } else { format!("{allowed} permits") };
    Breach {
        what: "granted more permits than it has",
        sentence: format!(
            "{} acquired a permit at {}, although the semaphore has only {permits}, with {} \
             already held and no release in progress",
            words.process(last),
            words.ended(last),
            peak.held - 1,
        ),
        because: Vec::new(),
        exhibits: peak.acquired.iter().copied().map(Exhibit::whole).collect(),
        heart: (last, format!("{} already held", peak.held - 1)),
    }
}
