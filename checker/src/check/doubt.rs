//! Decides whether a violation stands if some of the records may be wrong.
//!
//! The history is checked again without what is in doubt. A violation that remains is real.
//! Otherwise the verdict is unknown.

use super::CheckResult;
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::note::Note;
use crate::verdict::Verdict;

/// Checks a variant of the history in the same way as the history itself.
pub(crate) type Recheck<'a> = &'a mut dyn FnMut(&History) -> CheckResult;

/// A reason for which a correct store may have left a history with a violation.
pub(crate) trait Doubt {
    /// Whether the report may still cite the original records if the violation stands.
    const KEEPS_PROOF: bool = false;

    /// Returns the histories that may be the true one. A violation stands only if all have one.
    fn weaken(&self, history: &History) -> impl Iterator<Item = History>;

    /// Returns the unknown finding that replaces the `withdrawn` violations.
    fn explain(
        &self,
        withdrawn: &[&RuleFinding],
        history: &History,
        check: Recheck<'_>,
    ) -> RuleFinding;

    /// Adapts the `notes` to the `verdict` that remains.
    fn revise_notes(&self, _notes: &mut Vec<Note>, _verdict: Verdict) {}
}

/// Returns what remains of the `result` of `history` under `doubt`.
pub(crate) fn reconsider<D: Doubt>(
    history: &History,
    result: CheckResult,
    doubt: &D,
    check: Recheck<'_>,
) -> CheckResult {
    if result.verdict != Verdict::Invalid {
        return result;
    }
    let violations = Vec::from_iter(result.violations());
    let mut confirmed = None;
    for weakened in doubt.weaken(history) {
        let rest = check(&weakened);
        if !rest.violations().any(|it| stands(it, &violations)) {
            let finding = doubt.explain(&violations, history, check);
            let mut result = result.withdrawn(finding);
            doubt.revise_notes(&mut result.notes, result.verdict);
            return result;
        }
        confirmed = Some(rest);
    }
    let rest = match confirmed {
        Some(rest) if !D::KEEPS_PROOF => rest,
        _ => return result,
    };
    let mut gone = violations.clone();
    gone.retain(|it| rest.violations().all(|kept| kept.rule != it.rule));
    let mut rest = rest.revised(|findings| {
        findings.retain(|it| stands(it, &violations));
        let errors = result.findings.iter().filter(|it| it.verdict == Verdict::HarnessError);
        findings.extend(errors.cloned());
        let undecided = result.findings.iter().filter(|it| it.is_inconclusive());
        findings.extend(undecided.cloned());
        // A job must not accept the remaining violations, and overlook these.
        if !gone.is_empty() {
            findings.push(doubt.explain(&gone, history, check));
        }
    });
    rest.interrupted = result.interrupted;
    rest.notes = result.notes;
    doubt.revise_notes(&mut rest.notes, rest.verdict);
    rest
}

/// Returns whether `finding`, which a weakened history has, confirms the `original` violations.
/// With fewer responses, a store may seem to break a liveness rule that it kept.
pub(super) fn stands(finding: &RuleFinding, original: &[&RuleFinding]) -> bool {
    match finding.class {
        None => false,
        Some(ViolationClass::Safety) => true,
        Some(_) => original.iter().any(|it| it.rule == finding.rule),
    }
}
