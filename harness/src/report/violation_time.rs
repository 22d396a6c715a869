//! Determines when a violation happened, so that the report can name the faults active at that
//! time.

use squall_checker::check::CheckResult;
use squall_checker::transactions::IsolationReport;

/// Returns the start and end time of the violation that made the history invalid. Both are history
/// timestamps in nanoseconds. Returns `None` if there is no violation or its time is unknown.
pub(crate) fn violation_span_ns(result: &CheckResult) -> Option<(u64, u64)> {
    let violating =
        result.most_severe_finding()?.neighbourhood.iter().flat_map(|around| &around.events);
    let violating = violating.filter(|event| event.breaks);
    let times = violating.map(|event| u64::try_from(event.time_ns).unwrap_or(0));
    if let Some(from_ns) = times.clone().min() {
        return Some((from_ns, times.max()?));
    }
    if let Some(witness) = &result.witness {
        let operations = &witness.operations;
        let from_ns = operations.iter().map(|operation| operation.invoked_ns).min()?;
        let ends = operations.iter().map(|it| it.returned_ns.unwrap_or(it.invoked_ns));
        return Some((from_ns, ends.max()?));
    }
    result
        .levels
        .as_ref()
        .and_then(IsolationReport::primary_violation)
        .map(|violation| violation.span_ns())
}
