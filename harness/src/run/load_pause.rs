//! Pauses the load of a run, so that a checkpoint reads data that nobody changes, or that rounds or
//! the steps of a scenario decide what is written.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_workloads::{ClientMicroOp, StoreRequest, TransactionPurpose};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, watch};

use super::clients::wait_for_stop;

/// How long a request that hangs holds up the next one, if the load sends one at a time.
const TURN_MAX: Duration = Duration::from_millis(250);

/// How many requests the load may have open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LoadPace {
    Off,
    OneAtATime,
    #[default]
    Full,
}

/// Every request of the load passes through this.
#[derive(Default)]
pub(crate) struct LoadPause {
    in_flight: Arc<RwLock<()>>,
    /// Whoever pauses the load holds this exclusively. A request holds it only to pass.
    entrance: Arc<RwLock<()>>,
    paused: Mutex<Option<[HeldLoad; 2]>>,
    pace: watch::Sender<LoadPace>,
    /// The request that is next, if the load sends one at a time, holds this.
    turn: tokio::sync::Mutex<()>,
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
        let is_slowed = *self.pace.borrow() != LoadPace::Full && !is_release(request);
        let mut _turn = None;
        if is_slowed {
            tokio::select! {
                biased;
                () = wait_for_stop(stop) => return None,
                turn = self.wait_for_turn() => _turn = turn,
            }
        }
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

    async fn wait_for_turn(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let pace = *self.pace.subscribe().wait_for(|pace| *pace != LoadPace::Off).await.ok()?;
        if pace == LoadPace::Full {
            return None;
        }
        let turn = self.turn.lock().await;
        let _ = tokio::time::timeout(TURN_MAX, self.wait_until_idle()).await;
        Some(turn)
    }

    pub(super) fn set_pace(&self, pace: LoadPace) {
        self.pace.send_replace(pace);
    }

    /// Waits for the requests in flight.
    pub(super) async fn wait_until_idle(&self) {
        drop(self.in_flight.write().await);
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

/// A holder of a lock that had to wait could lose its lease.
fn is_release(request: &StoreRequest) -> bool {
    matches!(request, StoreRequest::Transaction(it) if matches!(it.micro_ops(), [ClientMicroOp::Release { .. }]))
}
