//! Spawns Tokio tasks through boxed futures and closures, to reduce compile time. Tokio's task code
//! is then instantiated once per result type rather than once per future, at about 2,000 lines of
//! intermediate code each.

use std::any::Any;
use std::pin::Pin;
use std::task::Poll;

use tokio::task::{JoinError, JoinHandle};

/// A boxed future that can move to another thread.
pub(crate) type BoxedTask<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Spawns `future` as a Tokio task, boxing it to limit monomorphisation.
pub(crate) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let work: BoxedTask<T> = Box::pin(future);
    tokio::spawn(work)
}

/// Runs a blocking closure on Tokio's blocking thread pool.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(move || Box::new(work()));
    let done = tokio::task::spawn_blocking(work).await?;
    Ok(*done.downcast().expect("the result has the closure's return type"))
}

/// Awaits all `futures` at once, and passes each result to `on_result` as it arrives. Unlike
/// spawned tasks, the futures may borrow.
pub(crate) async fn for_each_result<F: Future>(
    futures: impl IntoIterator<Item = F>,
    mut on_result: impl FnMut(F::Output),
) {
    let mut pending = Vec::from_iter(futures.into_iter().map(Box::pin));
    std::future::poll_fn(|context| {
        pending.retain_mut(|future| future.as_mut().poll(context).map(&mut on_result).is_pending());
        if pending.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use tokio::sync::Barrier;

    #[tokio::test]
    async fn futures_that_wait_for_each_other_all_finish() {
        let (barrier, mut results) = (&Barrier::new(3), Vec::new());
        let futures = [1, 2, 3].map(|number| async move {
            barrier.wait().await;
            number
        });
        super::for_each_result(futures, |number| results.push(number)).await;
        results.sort_unstable();
        assert_eq!(results, [1, 2, 3]);
    }
}
