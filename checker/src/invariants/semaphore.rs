//! Checks a counting semaphore: clients `acquire` permits, and any client may `release` one.
//!
//! Acquisitions are linearized as late as possible and releases as early as possible. A history is
//! therefore linearizable exactly if the completed acquisitions never exceed the permits plus the
//! invoked releases. An indeterminate acquisition is assumed never to take effect, and an
//! indeterminate release to take effect at once.
//!
//! If the capacity is not given and two permits are held at once, the verdict is unknown, and the
//! message names the smallest capacity that makes the history valid.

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

/// A new maximum in the number of permits held at once.
struct Peak {
    held: usize,
    /// Indices of the unreleased acquisitions. These exceed `held` by one for each surplus release.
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

/// Returns the most permits that were certainly held at once on any object; 0 if none was acquired.
pub(crate) fn most_held(history: &History) -> usize {
    let by_key = ByKey::of(history);
    let of_key = |key| {
        let object = Object { history, places: by_key.places(key) };
        peaks(&object).map(|peak| peak.held).max().unwrap_or_default()
    };
    by_key.keys().map(of_key).max().unwrap_or_default()
}

/// Yields each new maximum in the number of permits held at once.
fn peaks<'a>(object: &Object<'a>) -> impl Iterator<Item = Peak> + use<'a> {
    let mut steps: Vec<(i64, bool, Act<'a>)> = object.acts().filter_map(step).collect();
    // At equal times releases come first, because the two operations may have overlapped.
    steps.light_sort_by_key(|(time_ns, takes, act)| (*time_ns, *takes, act.place));
    let (mut open, mut spare, mut most): (Vec<Act<'a>>, usize, usize) = (Vec::new(), 0, 0);
    steps.into_iter().filter_map(move |(_, takes, act)| {
        if !takes {
            // Match the release with the same client's acquisition, if there is one.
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

/// Returns when the operation is assumed to take effect and whether it acquires a permit, or `None`
/// for an indeterminate `acquire`.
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
