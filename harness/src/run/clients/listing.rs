//! Records a listing as one read of each of its keys.
//!
//! The pages of a listing are not one snapshot. All that is known is that each key had its listed
//! value at some time between the first request and the last answer, which is what a read says.

use squall_checker::history::mark::HarnessEvent;
use squall_workloads::{
    ClientOperation, ClientOutcome, ClientTransaction, ObservedValue, OperationError, StoreRequest,
};

use super::{ClientDriver, fail_indeterminate_read};
use crate::run::record::RecorderGone;

impl ClientDriver {
    /// Sends `request`, which is `listing`, once. Returns the outcome of the read of its first key.
    pub(super) async fn execute_listing(
        &mut self,
        (request, listing): (&StoreRequest, &ClientTransaction),
        prepared: Result<(), OperationError>,
    ) -> Result<ClientOutcome, RecorderGone> {
        let (history, mut reads, mut ids) = (self.history.clone(), Vec::new(), Vec::new());
        for (position, step) in (0..).zip(listing.micro_ops()) {
            let process = self.retry_state.concurrent_process(position);
            let read = ClientOperation::read(step.key().clone());
            let read = history.reserve().await?.invoke(process, read, &self.node);
            ids.push((process, read.invoked_ns()));
            reads.push(read);
        }
        history.record(HarnessEvent::Listing { reads: ids });
        let was_prepared = prepared.is_ok();
        let ((outcome, values), returned_ns) = self.send_once(request, prepared).await;
        let outcome = fail_indeterminate_read(request, outcome);
        let outcome_of = |position: usize| match (&outcome, values.get(position)) {
            (ClientOutcome::Ok(_), Some(value)) => ClientOutcome::Ok(ObservedValue::clone(value)),
            (ClientOutcome::Ok(_), None) => {
                ClientOutcome::Failed(OperationError::new("client", "the listing lacks this key"))
            }
            (failure, _) => failure.clone(),
        };
        for (position, mut read) in reads.into_iter().enumerate() {
            read.set_answering_node(self.client.node());
            read.complete(returned_ns, outcome_of(position));
        }
        self.retry_state.record_only_attempt(request, &outcome, was_prepared);
        Ok(outcome_of(0))
    }
}
