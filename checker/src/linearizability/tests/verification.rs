//! Proof verification that the register checker calls on every result in this crate's unit tests,
//! so that no test can skip it.

use crate::linearizability::effect::RegisterHistory;
use crate::linearizability::key::compute_linearization;
use crate::linearizability::{KeyResult, Options, verify};
use crate::verdict::Verdict;

/// Verifies the linearization of a valid result or the certificate of an invalid one.
#[track_caller]
pub(in crate::linearizability) fn assert_proof_verifies(
    registers: &RegisterHistory<'_>,
    op_indices: &[u32],
    result: &KeyResult,
    options: &Options<'_>,
) {
    let history = registers.history();
    match (result.verdict, &result.certificate, &result.reason) {
        (Verdict::Valid, None, None) => {
            let order = compute_linearization(registers, op_indices, options)
                .expect("a valid key has an order");
            assert_eq!(
                super::order_oracle::verify_order(history, result.key, &order),
                Ok(()),
                "{order:?} of {:#?}",
                history.operations
            );
        }
        (Verdict::Invalid, Some(certificate), None) => {
            assert_eq!(
                verify::verify_certificate(history, result.key, certificate),
                Ok(()),
                "{certificate:?} of {:#?}",
                history.operations
            );
        }
        (Verdict::Unknown, None, Some(_)) => {}
        _ => panic!("neither proved nor refuted nor left open: {result:?}"),
    }
}
