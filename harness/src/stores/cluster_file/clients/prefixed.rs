//! Key prefixing for an existing cluster that Squall does not own. Every key sent to the store gets
//! a per-run prefix; the history records the keys without it.

use std::time::Duration;

use squall_workloads::{BoxFuture, IdempotencyKey, OperationError, RequestResult, StoreRequest};

use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::RawExchange;

/// A client wrapper that prefixes every key before sending a request.
pub(in crate::stores::cluster_file) struct KeyPrefixingClient {
    client: Box<dyn StoreClient>,
    prefix: String,
    /// A copy of the current request with prefixed keys, for the wrapped client to send.
    request: Option<StoreRequest>,
}

impl KeyPrefixingClient {
    pub(in crate::stores::cluster_file) fn new(
        client: Box<dyn StoreClient>,
        prefix: &str,
    ) -> KeyPrefixingClient {
        KeyPrefixingClient { client, prefix: prefix.to_owned(), request: None }
    }
}

impl StoreClient for KeyPrefixingClient {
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

    fn program_serial(&self) -> Option<u64> {
        self.client.program_serial()
    }

    fn abandon(&mut self) {
        self.client.abandon();
    }

    fn take_exchange(&mut self) -> RawExchange {
        self.client.take_exchange()
    }
}
