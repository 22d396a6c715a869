//! Probes many links in parallel. A probe mostly waits, so thirty slow links would take a minute in
//! sequence.

const THREADS_MAX: usize = 64;

/// Applies `probe` to the items on parallel threads and returns the results in input order.
pub(super) fn parallel_map<T: Send, A: Send>(
    items: impl IntoIterator<Item = T>,
    probe: impl Fn(T) -> A + Sync,
) -> Vec<A> {
    let mut items = items.into_iter();
    let mut results = Vec::new();
    loop {
        let batch: Vec<T> = items.by_ref().take(THREADS_MAX).collect();
        if batch.is_empty() {
            return results;
        }
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                batch.into_iter().map(|item| scope.spawn(|| probe(item))).collect();
            results.extend(threads.into_iter().map(|thread| match thread.join() {
                Ok(answer) => answer,
                Err(panic) => std::panic::resume_unwind(panic),
            }));
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    use super::*;

    #[test]
    fn answers_keep_their_order_and_wait_side_by_side() {
        let (n_started, changed) = (Mutex::new(0), Condvar::new());
        let slow = |number: u64| {
            let mut n = n_started.lock().unwrap();
            *n += 1;
            changed.notify_all();
            let waited =
                changed.wait_timeout_while(n, Duration::from_secs(60), |n| *n < THREADS_MAX);
            assert!(!waited.unwrap().1.timed_out(), "the others did not start meanwhile");
            number * 2
        };
        let answers = parallel_map(0..100, slow);
        assert_eq!(answers, (0..100).map(|number| number * 2).collect::<Vec<_>>());
    }
}
