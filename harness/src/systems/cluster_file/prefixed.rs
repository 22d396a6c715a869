//! Key prefixing for an existing cluster that Squall does not own. Every key sent to the store gets
//! a per-run prefix; the history records the keys without it.

use std::time::Duration;

use squall_workloads::{BoxFuture, Ended, ErrorNote, Request, Stamp, StoreClient};

/// A client wrapper that prefixes every key before sending a request.
pub(super) struct Prefixed {
    client: Box<dyn StoreClient>,
    prefix: String,
    /// The most recently prepared request, with its keys prefixed.
    request: Option<Request>,
}

impl Prefixed {
    pub(super) fn new(client: Box<dyn StoreClient>, prefix: &str) -> Prefixed {
        Prefixed { client, prefix: prefix.to_owned(), request: None }
    }
}

impl StoreClient for Prefixed {
    fn prepare<'a>(
        &'a mut self,
        request: &'a Request,
        stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        let request = self.request.insert(request.prefixed(&self.prefix));
        self.client.prepare(request, stamp, deadline)
    }

    fn perform<'a>(&'a mut self, request: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended> {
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
