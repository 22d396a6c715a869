//! Replaces some reads of registers with listings, for a store that can list its keys.

use std::collections::VecDeque;
use std::sync::Arc;

use squall_workloads::{
    ClientFunction, ClientOutcome, ClientTransaction, RequestGenerator, RequestStep, StoreRequest,
};

/// One read in this many becomes a listing.
const READS_PER_LISTING: u64 = 4;

/// Number of keys that a client remembers, which limits the reads that one listing stands for.
const RECENT_KEYS_MAX: usize = 6;

/// A request generator in which a listing reads the key of the read that it replaces, and then the
/// client's other recent keys that differ from it only in their last character. That keeps the
/// listed prefix narrow, however many keys the run has written.
pub(crate) struct ListingGenerator {
    inner: Box<dyn RequestGenerator>,
    recent_keys: VecDeque<Arc<str>>,
    n_reads: u64,
}

impl ListingGenerator {
    pub(crate) fn new(inner: Box<dyn RequestGenerator>) -> ListingGenerator {
        ListingGenerator { inner, recent_keys: VecDeque::new(), n_reads: 0 }
    }
}

impl RequestGenerator for ListingGenerator {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        let step = self.inner.next(now_ns, last);
        let RequestStep::Ask(StoreRequest::Operation(operation)) = &step else { return step };
        self.recent_keys.retain(|key| *key != operation.key);
        self.recent_keys.push_front(Arc::clone(&operation.key));
        self.recent_keys.truncate(RECENT_KEYS_MAX);
        self.n_reads += u64::from(operation.f == ClientFunction::Read);
        if operation.f != ClientFunction::Read || !self.n_reads.is_multiple_of(READS_PER_LISTING) {
            return step;
        }
        let mut prefix = operation.key.chars();
        prefix.next_back();
        let keys = self.recent_keys.iter().filter(|key| key.starts_with(prefix.as_str()));
        RequestStep::Ask(ClientTransaction::listing(keys.cloned()).into())
    }
}
