//! Bounds the work of a search and polls for cancellation.

/// An optional callback that returns true when the caller wants the check to stop.
pub(super) type Stop<'a> = Option<&'a (dyn Fn() -> bool + Sync)>;

/// Steps between two polls of the stop callback. Tests poll often, as their histories are small.
const ASKED_EVERY: u64 = if cfg!(test) { 4 } else { 1 << 12 };

/// The remaining steps of a search that the caller can also cancel.
pub(super) struct Effort<'a> {
    pub(super) left: u64,
    /// The value of `remaining` at which the stop callback is next polled.
    ask_at: u64,
    pub(super) stop: Stop<'a>,
}

impl<'a> Effort<'a> {
    pub(super) fn of(steps: u64, stop: Stop<'a>) -> Effort<'a> {
        Effort { left: steps, ask_at: steps, stop }
    }

    pub(super) fn endless() -> Effort<'static> {
        Effort::of(u64::MAX, None)
    }

    /// Returns a separate budget of at most `steps`. The caller must charge its use to this budget.
    pub(super) fn up_to(&self, steps: u64) -> Effort<'a> {
        Effort::of(steps.min(self.left), self.stop)
    }

    /// Polls the stop callback and returns whether the budget is used up or cancelled.
    pub(super) fn is_over(&mut self) -> bool {
        if self.stop.is_some_and(|stop| stop()) {
            self.left = 0;
        }
        self.left == 0
    }

    /// Deducts `steps`. Returns `None` if too few remain or the caller has cancelled.
    pub(super) fn spend(&mut self, steps: u64) -> Option<()> {
        self.left = self.left.checked_sub(steps)?;
        if self.left <= self.ask_at {
            self.ask_at = self.left.saturating_sub(ASKED_EVERY);
            if self.stop.is_some_and(|stop| stop()) {
                self.left = 0;
                return None;
            }
        }
        Some(())
    }
}
