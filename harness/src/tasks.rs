//! Spawns Tokio tasks through boxed futures and closures, to reduce compile time. Tokio's task code
//! is then instantiated once per result type rather than once per future, at about 2,000 lines of
//! intermediate code each.

use std::any::Any;
use std::pin::Pin;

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
