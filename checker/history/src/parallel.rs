//! Runs work on several threads, with results that do not depend on scheduling or the thread count.
//!
//! [`map`] applies a function to each item independently and returns the results in item order.
//! [`join`] runs two different closures, and [`pipeline`] connects a producer to a consumer. This
//! is the only file in the checker that spawns threads. If the system refuses a thread because of
//! memory or process limits, the other threads do its work.
//!
//! There is no thread pool. It would be global state, and spawning a thread costs about 20 µs,
//! while work that is worth a thread takes milliseconds.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Mutex, PoisonError};
use std::thread;

use crate::sorting::LightSort as _;

/// Number of operations below which processing them is faster than spawning a thread.
const PARALLEL_OPERATIONS_MIN: usize = 4_000;

/// Number of buffers in a [`pipeline`]: one for each end, and one in transit.
const BUFFERS: usize = 3;

/// Applies `work` to each item on at most `threads` threads (0 counts as 1), and returns the
/// results in item order.
///
/// Items start in order of decreasing `weight`, an estimate of their cost, so that a slow item does
/// not start last. Ties keep their order. With one thread, the caller's thread uses the same order.
///
/// # Panics
/// Propagates a panic of `work`, once all threads have finished.
pub fn map<T: Sync, R: Send>(
    items: &[T],
    threads: usize,
    weight: impl Fn(&T) -> u64,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let mut order: Vec<usize> = (0..items.len()).collect();
    order.light_sort_by_key(|&index| std::cmp::Reverse(weight(&items[index])));
    let next = AtomicUsize::new(0);
    let work_until_done = || {
        let mut done = Vec::new();
        // Relaxed ordering suffices: the items were written before the threads were spawned.
        while let Some(&index) = order.get(next.fetch_add(1, Ordering::Relaxed)) {
            done.push((index, work(&items[index])));
        }
        done
    };
    let others = threads.min(items.len()).saturating_sub(1);
    let mut done = thread::scope(|scope| {
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, work_until_done).ok();
        let others: Vec<_> = (0..others).map_while(spawn).collect();
        let mut done = work_until_done();
        for other in others {
            done.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        done
    });
    done.light_sort_by_key(|&(index, _)| index);
    done.into_iter().map(|(_, result)| result).collect()
}

/// Returns the number of threads worth using for this many operations: 1 for a short history.
pub fn effective_threads(threads: usize, operations: usize) -> usize {
    if operations < PARALLEL_OPERATIONS_MIN { 1 } else { threads }
}

/// Runs two independent closures, in parallel if `threads` is at least 2, and returns both results.
///
/// # Panics
/// Propagates a panic of either closure.
pub fn join<A, B: Send>(
    threads: usize,
    one: impl FnOnce() -> A,
    other: impl FnOnce() -> B + Send,
) -> (A, B) {
    if threads < 2 {
        let one = one();
        return (one, other());
    }
    let other = Mutex::new(Some(other));
    let run_other = || {
        let other = other.lock().unwrap_or_else(PoisonError::into_inner).take();
        other.expect("the closure is taken exactly once")()
    };
    thread::scope(|scope| {
        let spawned = thread::Builder::new().spawn_scoped(scope, run_other);
        let one = one();
        let other = match spawned {
            Ok(other) => other.join().unwrap_or_else(|panic| resume_unwind(panic)),
            Err(_) => run_other(),
        };
        (one, other)
    })
}

/// Runs a producer and a consumer, in parallel if `threads` is at least 2. `produce` fills a
/// buffer, and `consume` receives the buffers in order. Buffers are reused, so at most `BUFFERS`
/// exist. The pipeline ends when `produce` returns `false`; that buffer is not consumed.
///
/// # Errors
/// Returns the error of `produce`, after all earlier buffers have been consumed.
///
/// # Panics
/// Propagates a panic of either closure.
pub fn pipeline<T: Default + Send, E: Send>(
    threads: usize,
    mut produce: impl FnMut(&mut T) -> Result<bool, E> + Send,
    mut consume: impl FnMut(&mut T),
) -> Result<(), E> {
    if threads < 2 {
        return pipeline_sequential(&mut produce, &mut consume);
    }
    let produce = Mutex::new(produce);
    let produce = &produce;
    let (full, filled) = sync_channel::<T>(BUFFERS);
    let (empty, used) = sync_channel::<T>(BUFFERS);
    for _ in 0..BUFFERS {
        // The channel has room for every buffer.
        let _ = empty.send(T::default());
    }
    // The closure owns its channel ends, so a panic drops them and unblocks the other thread.
    thread::scope(move |scope| {
        let filler = thread::Builder::new().spawn_scoped(scope, move || {
            let mut produce = produce.lock().unwrap_or_else(PoisonError::into_inner);
            while let Ok(mut buffer) = used.recv() {
                if !produce(&mut buffer)? || full.send(buffer).is_err() {
                    break;
                }
            }
            Ok(())
        });
        let Ok(filler) = filler else {
            let mut produce = produce.lock().unwrap_or_else(PoisonError::into_inner);
            return pipeline_sequential(&mut *produce, &mut consume);
        };
        for mut buffer in filled {
            consume(&mut buffer);
            // The send fails only if the producer has finished and needs no more buffers.
            let _ = empty.send(buffer);
        }
        filler.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn pipeline_sequential<T: Default, E>(
    fill: &mut dyn FnMut(&mut T) -> Result<bool, E>,
    consume: &mut dyn FnMut(&mut T),
) -> Result<(), E> {
    let mut buffer = T::default();
    while fill(&mut buffer)? {
        consume(&mut buffer);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn results_keep_item_order_for_any_thread_count() {
        let items: Vec<u64> = (0..200).map(|item| item * 7919 % 211).collect();
        let expected: Vec<u64> = items.iter().map(|item| item * item).collect();
        for threads in [0, 1, 2, 7, 500] {
            assert_eq!(map(&items, threads, |&item| item, |&item| item * item), expected);
        }
        assert_eq!(map(&[], 2, |&()| 0, |&()| 0), Vec::<i32>::new());
    }

    #[test]
    fn heaviest_item_starts_first_and_ties_keep_order() {
        let begun = Mutex::new(Vec::new());
        let items = [("a", 1), ("b", 3), ("c", 2), ("d", 3)];
        map(&items, 1, |item| item.1, |item| begun.lock().unwrap().push(item.0));
        assert_eq!(*begun.lock().unwrap(), ["b", "d", "c", "a"]);
    }

    #[test]
    fn every_thread_takes_work() {
        // The barrier blocks until three threads have reached it.
        let barrier = Barrier::new(3);
        let work = |_: &u8| {
            barrier.wait();
            thread::current().id()
        };
        let threads = map(&[1, 2, 3], 3, |_| 0, work);
        let different: BTreeSet<String> = threads.iter().map(|id| format!("{id:?}")).collect();
        assert_eq!(different.len(), 3);
    }

    #[test]
    fn join_runs_both_closures_for_any_thread_count() {
        for threads in [0, 1, 2, 7] {
            assert_eq!(join(threads, || "one", || 2), ("one", 2));
            let caught = std::panic::catch_unwind(|| {
                join(threads, || 1, || assert_eq!(threads, 9, "the other"))
            });
            assert!(
                caught
                    .unwrap_err()
                    .downcast_ref::<String>()
                    .is_some_and(|message| message.contains("the other"))
            );
        }
    }

    #[test]
    fn pipeline_consumes_buffers_in_order() {
        for threads in [0, 1, 2, 7] {
            for (end, expected) in [(Ok(false), Ok(())), (Err("broken"), Err("broken"))] {
                let mut numbers = 0..100;
                let fill = |buffer: &mut Vec<u32>| {
                    buffer.clear();
                    buffer.extend(numbers.next());
                    if buffer.is_empty() { end } else { Ok(true) }
                };
                let mut used = Vec::new();
                let ended = pipeline(threads, fill, |buffer: &mut Vec<u32>| used.append(buffer));
                assert_eq!(ended, expected);
                assert_eq!(used, (0..100).collect::<Vec<u32>>());
            }
        }
    }

    #[test]
    fn pipeline_propagates_panics_from_either_end() {
        let message = |relayed: std::thread::Result<Result<(), ()>>| {
            relayed.unwrap_err().downcast_ref::<&str>().copied()
        };
        for threads in [1, 2] {
            let fill = |_: &mut u8| -> Result<bool, ()> { panic!("the filler") };
            let relayed = std::panic::catch_unwind(|| pipeline(threads, fill, |_: &mut u8| ()));
            assert_eq!(message(relayed), Some("the filler"));
            // A consumer panic must propagate however many buffers were filled.
            for n_filled in 0..5 {
                let mut left = n_filled;
                let fill = |_: &mut u8| -> Result<bool, ()> {
                    left -= 1;
                    Ok(left >= 0)
                };
                let late = |_: &mut u8| {
                    thread::yield_now();
                    panic!("the taker")
                };
                let relayed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                    pipeline(threads, fill, late)
                }));
                assert_eq!(relayed.is_err(), n_filled > 0);
            }
        }
    }

    #[test]
    fn map_propagates_panics() {
        for threads in [1, 2, 7] {
            let caught = std::panic::catch_unwind(|| {
                map(&[1, 2, 3, 4], threads, |_| 0, |&item| assert!(item != 3, "item three"))
            });
            let message = caught.unwrap_err();
            assert_eq!(message.downcast_ref::<&str>(), Some(&"item three"));
        }
    }
}
