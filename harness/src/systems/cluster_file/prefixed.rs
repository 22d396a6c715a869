//! Key prefixing for an existing cluster that Squall does not own. Every key sent to the store gets
//! a per-run prefix; the history records the keys without it.

use std::time::Duration;

use squall_workloads::{
    BoxFuture, IdempotencyKey, OperationError, RequestResult, StoreClient, StoreRequest,
};

/// A client wrapper that prefixes every key before sending a request.
pub(super) struct PrefixedClient {
    client: Box<dyn StoreClient>,
    prefix: String,
    /// The most recently prepared request, with its keys prefixed.
    request: Option<StoreRequest>,
}

impl PrefixedClient {
    pub(super) fn new(client: Box<dyn StoreClient>, prefix: &str) -> PrefixedClient {
        PrefixedClient { client, prefix: prefix.to_owned(), request: None }
    }
}

impl StoreClient for PrefixedClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        let request = self.request.insert(request.prefixed(&self.prefix));
        self.client.prepare(request, stamp, deadline)
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        let request = self.request.get_or_insert_with(|| request.prefixed(&self.prefix));
        self.client.perform(request, deadline)
    }

    fn node(&self) -> &str {
        self.client.node()
    }

    fn abandon(&mut self) {
        self.client.abandon();
    }
}
