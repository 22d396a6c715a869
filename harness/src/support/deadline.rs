//! Awaits futures with a deadline that is extended on a busy host; see
//! [`squall_nemeses::deadline`].

use std::pin::pin;

use squall_nemeses::deadline::AdaptiveDeadline;

/// Awaits `future`, or returns `None` if `deadline` expires first.
pub(crate) async fn await_with_deadline<T>(
    deadline: &AdaptiveDeadline,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    let mut remaining = deadline.remaining();
    loop {
        if let Ok(done) = tokio::time::timeout(remaining, future.as_mut()).await {
            return Some(done);
        }
        remaining = deadline.remaining();
        if remaining.is_zero() {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn work_that_never_ends_is_given_up_and_other_work_is_not() {
        let deadline = AdaptiveDeadline::new(Duration::from_millis(20));
        assert_eq!(await_with_deadline(&deadline, async { 7 }).await, Some(7));
        assert_eq!(await_with_deadline(&deadline, std::future::pending::<()>()).await, None);
        assert!(deadline.is_over());
    }
}
