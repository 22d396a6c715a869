//! Pauses the load of a run, so that a checkpoint reads data that nobody changes, or that rounds
//! decide what is written.

use std::sync::{Arc, Mutex};

use squall_workloads::{StoreRequest, TransactionPurpose};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, watch};

use super::clients::wait_for_stop;

/// Every request of the load passes through this.
#[derive(Default)]
pub(crate) struct LoadPause {
    in_flight: Arc<RwLock<()>>,
    /// Whoever pauses the load holds this exclusively. A request holds it only to pass.
    entrance: Arc<RwLock<()>>,
    paused: Mutex<Option<[HeldLoad; 2]>>,
}

/// The load resumes when this is dropped.
pub(super) type HeldLoad = OwnedRwLockWriteGuard<()>;

/// Delays a pause while a request is in flight.
pub(super) struct RequestPermit {
    _guard: Option<OwnedRwLockReadGuard<()>>,
}

impl LoadPause {
    /// Waits until `request` may be sent. Returns `None` if the load stops first.
    pub(super) async fn enter(
        &self,
        request: &StoreRequest,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<RequestPermit> {
        // Checkpoints read no queues or locks, and a paused holder of a lock could lose its lease.
        if matches!(request, StoreRequest::Transaction(it) if *it.purpose() == TransactionPurpose::Alone)
        {
            return Some(RequestPermit { _guard: None });
        }
        let pass = async {
            let _entrance = self.entrance.read().await;
            Arc::clone(&self.in_flight).read_owned().await
        };
        tokio::select! {
            biased;
            guard = pass => Some(RequestPermit { _guard: Some(guard) }),
            () = wait_for_stop(stop) => None,
        }
    }

    /// Holds back new requests.
    pub(super) async fn hold(&self) -> HeldLoad {
        Arc::clone(&self.entrance).write_owned().await
    }

    /// Holds back new requests until [`LoadPause::end`], and waits for those in flight.
    pub(super) async fn begin(&self) {
        let guards = [self.hold().await, Arc::clone(&self.in_flight).write_owned().await];
        *self.paused.lock().expect("no holder of this lock panics") = Some(guards);
    }

    pub(super) fn end(&self) {
        *self.paused.lock().expect("no holder of this lock panics") = None;
    }
}
