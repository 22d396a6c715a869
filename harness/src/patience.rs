//! Awaits futures with a deadline that is extended on a busy host; see
//! [`squall_nemeses::patience`].

use std::pin::pin;

use squall_nemeses::patience::Patience;

/// Awaits `work`, or returns `None` if `deadline` expires first.
pub(crate) async fn within<T>(limit: &Patience, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let mut left = limit.left();
    loop {
        if let Ok(done) = tokio::time::timeout(left, work.as_mut()).await {
            return Some(done);
        }
        left = limit.left();
        if left.is_zero() {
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
        let limit = Patience::new(Duration::from_millis(20));
        assert_eq!(within(&limit, async { 7 }).await, Some(7));
        assert_eq!(within(&limit, std::future::pending::<()>()).await, None);
        assert!(limit.is_over());
    }
}
