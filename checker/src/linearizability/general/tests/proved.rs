//! Verifies the proof of every model check result. The checker calls this module in test builds, so
//! no test can skip the verification.

use crate::history::History;
use crate::linearizability::general::{Answer, Confirmed, ModelResult, verify};
use crate::model::Model;

/// Maximum number of configurations to explore when trying all orders of a window.
const CONFIGURATIONS_MAX: usize = 1_000_000;

/// Largest window that must be confirmed by trying all its orders. Counter windows may be larger,
/// because additions cannot be omitted.
const WINDOW_TRIED_MAX: usize = 20;

/// Replays the proof of `result` and panics if it does not hold.
#[track_caller]
pub(in crate::linearizability::general) fn prove<M: Model>(
    history: &History,
    model: &M,
    result: &ModelResult,
) {
    match &result.answer {
        Answer::Valid(order) => {
            assert_eq!(verify::valid(history, model, &result.places, order), Ok(()), "{result:?}")
        }
        Answer::Invalid(refusal) => {
            let by_search =
                refusal.confirmed != Confirmed::ByForce && refusal.window.len() > WINDOW_TRIED_MAX;
            let verified =
                verify::invalid(history, model, &result.places, refusal, CONFIGURATIONS_MAX);
            assert!(by_search || verified == Ok(()), "{verified:?}: {result:?}");
        }
        Answer::Unknown(undecided) => assert!(!undecided.reason.is_empty(), "{result:?}"),
    }
}
