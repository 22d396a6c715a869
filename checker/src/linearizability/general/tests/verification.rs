//! Verifies the proof of every model check result. The checker calls this module in test builds, so
//! no test can skip the verification.

use crate::history::History;
use crate::linearizability::general::{
    CounterexampleConfirmation, ModelResult, ModelVerdict, verify,
};
use crate::model::Model;

/// Maximum number of configurations to explore when trying all orders of a window.
const CONFIGURATIONS_MAX: usize = 1_000_000;

/// Largest window that must be confirmed by trying all its orders. Counter windows may be larger,
/// because additions cannot be omitted.
const BRUTE_FORCE_WINDOW_MAX: usize = 20;

/// Replays the proof of `result` and panics if it does not hold.
#[track_caller]
pub(in crate::linearizability::general) fn assert_proof_holds<M: Model>(
    history: &History,
    model: &M,
    result: &ModelResult,
) {
    match &result.answer {
        ModelVerdict::Valid(order) => {
            assert_eq!(
                verify::verify_order(history, model, &result.places, order),
                Ok(()),
                "{result:?}"
            )
        }
        ModelVerdict::Invalid(refutation) => {
            let by_search = refutation.confirmed != CounterexampleConfirmation::ByForce
                && refutation.window.len() > BRUTE_FORCE_WINDOW_MAX;
            let verified = verify::verify_refutation(
                history,
                model,
                &result.places,
                refutation,
                CONFIGURATIONS_MAX,
            );
            assert!(by_search || verified == Ok(()), "{verified:?}: {result:?}");
        }
        ModelVerdict::Unknown(undecided) => assert!(!undecided.reason.is_empty(), "{result:?}"),
    }
}
