//! Recognizes the custom faults for which no probe has confirmed an effect.

use squall_checker::check::timeline::InjectionRecord;

/// Ends the recorded evidence of a fault without `check`. Reports recognize it, also in stored runs.
pub(crate) const UNVERIFIED_SUCCESS: &str = "command exited with status 0";

/// Returns whether the only evidence for a fault is that its `start` command succeeded.
pub(crate) fn is_unverified(injection: &InjectionRecord) -> bool {
    let probe = injection.bite_probe.as_ref().filter(|_| injection.bit == Some(true));
    let first = probe.map(|probe| probe.pointer("/proofs/0").unwrap_or(probe));
    let said = first.and_then(|probe| probe.pointer("/answered/said")?.as_str());
    said.is_some_and(|it| it.strip_prefix("the `start` ") == Some(UNVERIFIED_SUCCESS))
}
