//! Determines when a violation happened, so that the report can name the faults active at that
//! time.

use squall_checker::judge::Judgement;
use squall_checker::transactions::Levels;

/// Returns the start and end of the violation that decided the verdict, on the history's time axis.
/// Returns `None` if there is no violation or its time is unknown.
pub(crate) fn broke_ns(judgement: &Judgement) -> Option<(u64, u64)> {
    let breaking = judgement.decisive()?.neighbourhood.iter().flat_map(|around| &around.events);
    let breaking = breaking.filter(|event| event.breaks);
    let times = breaking.map(|event| u64::try_from(event.time_ns).unwrap_or(0));
    if let Some(from_ns) = times.clone().min() {
        return Some((from_ns, times.max()?));
    }
    if let Some(witness) = &judgement.witness {
        let all = &witness.operations;
        let from_ns = all.iter().map(|operation| operation.invoked_ns).min()?;
        let ends = all.iter().map(|it| it.returned_ns.unwrap_or(it.invoked_ns));
        return Some((from_ns, ends.max()?));
    }
    judgement.levels.as_ref().and_then(Levels::decisive).map(|violation| violation.span_ns())
}
