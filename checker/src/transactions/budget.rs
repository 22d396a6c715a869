//! Bounds the work of a search and polls for cancellation.

/// An optional callback that returns true when the caller wants the check to stop.
pub(super) type TxnStopCallback<'a> = Option<&'a (dyn Fn() -> bool + Sync)>;

/// Steps between two polls of the stop callback. Tests poll often, as their histories are small.
const STOP_POLL_STEPS: u64 = if cfg!(test) { 4 } else { 1 << 12 };

/// The remaining steps of a search that the caller can also cancel.
pub(super) struct StepBudget<'a> {
    pub(super) remaining: u64,
    /// The value of `remaining` at which the stop callback is next polled.
    next_poll_at: u64,
    pub(super) stop: TxnStopCallback<'a>,
}

impl<'a> StepBudget<'a> {
    pub(super) fn new(steps: u64, stop: TxnStopCallback<'a>) -> StepBudget<'a> {
        StepBudget { remaining: steps, next_poll_at: steps, stop }
    }

    pub(super) fn unlimited() -> StepBudget<'static> {
        StepBudget::new(u64::MAX, None)
    }

    /// Returns a separate budget of at most `steps`. The caller must charge its use to this budget.
    pub(super) fn new_capped_at(&self, steps: u64) -> StepBudget<'a> {
        StepBudget::new(steps.min(self.remaining), self.stop)
    }

    /// Polls the stop callback and returns whether the budget is used up or cancelled.
    pub(super) fn is_exhausted(&mut self) -> bool {
        if self.stop.is_some_and(|stop| stop()) {
            self.remaining = 0;
        }
        self.remaining == 0
    }

    /// Deducts `steps`. Returns `None` if too few remain or the caller has cancelled.
    pub(super) fn spend(&mut self, steps: u64) -> Option<()> {
        self.remaining = self.remaining.checked_sub(steps)?;
        if self.remaining <= self.next_poll_at {
            self.next_poll_at = self.remaining.saturating_sub(STOP_POLL_STEPS);
            if self.stop.is_some_and(|stop| stop()) {
                self.remaining = 0;
                return None;
            }
        }
        Some(())
    }
}
