//! Forwards recorded operations from the writer thread to the online checker.
//!
//! The tap never blocks the writer. If its bounded buffer fills up, it closes permanently: gaps
//! would cause false positives, and the recording matters more than the online check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use squall_checker::online::{OnlineCompletion, OnlineRequest, OnlineValue};
use squall_workloads::{
    ClientFunction, ClientOutcome, ObservedValue, OperationArgument, StoreRequest,
};

use super::handle::RecorderEntry;

/// Capacity of the channel to the online checker, in lines. It equals that of the recorder's queue,
/// so that a full queue can be forwarded at once.
const TAP_LINES: usize = super::handle::QUEUE_LINES;

/// An invocation or completion in the form that the online checker needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TappedLine {
    /// The invocation of a single-key operation.
    Invoke {
        /// The `index` field of the operation's line in the history file.
        index: u64,
        /// The invoking process.
        process: u64,
        /// The key that the operation accesses.
        key: Arc<str>,
        /// The function that the client invoked, with its arguments.
        asked: OnlineRequest,
        /// Timestamp on the run's clock.
        time_ns: u64,
    },
    /// The completion of a single-key operation.
    Complete {
        /// The process that invoked the operation.
        process: u64,
        /// The operation's outcome and result.
        ended: OnlineCompletion,
        /// Timestamp on the run's clock.
        time_ns: u64,
    },
    /// The invocation or completion of a transaction.
    Transaction {
        /// The serialised history line.
        line: Box<[u8]>,
        /// Time of the invocation or completion, in nanoseconds since the start of the run.
        time_ns: u64,
    },
}

/// The sending end of the channel that copies recorded operations to the online checker. The
/// recorder's writer thread owns it.
#[derive(Debug)]
pub struct TapSender {
    lines: Option<SyncSender<TappedLine>>,
    fell_behind: Arc<AtomicBool>,
}

/// The receiving end of the channel that copies recorded operations to the online checker.
#[derive(Debug)]
pub struct TapReceiver {
    lines: Receiver<TappedLine>,
    fell_behind: Arc<AtomicBool>,
}

/// Creates a bounded channel that copies recorded operations from the writer thread to the online
/// checker.
pub fn tap() -> (TapSender, TapReceiver) {
    tap_with_capacity(TAP_LINES)
}

fn tap_with_capacity(lines_max: usize) -> (TapSender, TapReceiver) {
    let (sender, lines) = sync_channel(lines_max);
    let fell_behind = Arc::<AtomicBool>::default();
    let tap = TapSender { lines: Some(sender), fell_behind: Arc::clone(&fell_behind) };
    (tap, TapReceiver { lines, fell_behind })
}

impl TapSender {
    /// Forwards `entry` to the online checker if it belongs to an operation. Never blocks: if the
    /// channel is full, it is closed for good.
    pub(super) fn try_forward(&mut self, index: u64, entry: &RecorderEntry, line: &[u8]) {
        let (Some(lines), Some(line)) = (&self.lines, to_tapped_line(index, entry, line)) else {
            return;
        };
        match lines.try_send(line) {
            Ok(()) => return,
            Err(TrySendError::Full(_)) => self.fell_behind.store(true, Ordering::Relaxed),
            Err(TrySendError::Disconnected(_)) => {}
        }
        self.lines = None;
    }
}

impl TapReceiver {
    /// Blocks until the next line arrives. Returns `None` once the tap is closed.
    pub fn next(&self) -> Option<TappedLine> {
        self.lines.recv().ok()
    }

    /// Returns whether the tap closed because it overflowed. Call after `next` returns `None`.
    pub fn fell_behind(&self) -> bool {
        self.fell_behind.load(Ordering::Relaxed)
    }
}

fn to_tapped_line(index: u64, entry: &RecorderEntry, line: &[u8]) -> Option<TappedLine> {
    match entry {
        RecorderEntry::Invoke {
            time_ns,
            process,
            request: StoreRequest::Operation(operation),
            ..
        } => Some(TappedLine::Invoke {
            index,
            process: *process,
            key: Arc::clone(&operation.key),
            asked: match (operation.f, operation.argument) {
                (ClientFunction::Read, _) => OnlineRequest::Read,
                (ClientFunction::Write, OperationArgument::Value(value)) => {
                    OnlineRequest::Write(OnlineValue::Integer(value))
                }
                (ClientFunction::Cas, OperationArgument::Pair(expected, new)) => {
                    OnlineRequest::Cas {
                        expected: expected.map_or(OnlineValue::Null, OnlineValue::Integer),
                        new: OnlineValue::Integer(new),
                    }
                }
                _ => OnlineRequest::Other,
            },
            time_ns: *time_ns,
        }),
        RecorderEntry::Complete {
            time_ns,
            process,
            request: StoreRequest::Operation(operation),
            outcome,
            ..
        } => {
            Some(TappedLine::Complete {
                process: *process,
                ended: match outcome {
                    ClientOutcome::Ok(observed) => {
                        OnlineCompletion::Ok(match (observed, operation.argument) {
                            // As in the history line, a completion without a result repeats the
                            // invocation's value.
                            (ObservedValue::Nothing, OperationArgument::Value(value)) => {
                                OnlineValue::Integer(value)
                            }
                            _ => to_online_value(observed),
                        })
                    }
                    ClientOutcome::Failed(note) => match (&note.seen, operation.f) {
                        (Some(observed), ClientFunction::Cas) => {
                            OnlineCompletion::Differed(to_online_value(observed))
                        }
                        _ => OnlineCompletion::Failed,
                    },
                    ClientOutcome::Unknown(_) => OnlineCompletion::Unknown,
                },
                time_ns: *time_ns,
            })
        }
        RecorderEntry::Invoke { time_ns, request: StoreRequest::Transaction(_), .. }
        | RecorderEntry::Complete { time_ns, request: StoreRequest::Transaction(_), .. } => {
            Some(TappedLine::Transaction { line: line.into(), time_ns: *time_ns })
        }
        RecorderEntry::Event { .. }
        | RecorderEntry::Fault { .. }
        | RecorderEntry::Feed { .. }
        | RecorderEntry::Response(_)
        | RecorderEntry::Flush(_)
        | RecorderEntry::Close => None,
    }
}

fn to_online_value(observed: &ObservedValue) -> OnlineValue {
    match observed {
        ObservedValue::Nothing => OnlineValue::Null,
        ObservedValue::Number(number) => OnlineValue::Integer(*number),
        ObservedValue::List(_) | ObservedValue::Foreign(_) => OnlineValue::Foreign,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use squall_checker::online::{OnlineCompletion, OnlineRequest, OnlineValue};
    use squall_workloads::{ClientOperation, ClientOutcome, ObservedValue};

    use super::{TappedLine, tap_with_capacity};
    use crate::run::record::test_support::{default_header, read_events};
    use crate::run::record::{Recorder, RunClock};

    fn record_reads(lines_max: usize, operations: usize) -> (super::TapReceiver, Vec<u64>) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (tap, tapped) = tap_with_capacity(lines_max);
        let path = folder.path().join("history.jsonl");
        let recorder = Recorder::create_tapped(&path, &default_header(), RunClock::start(), tap)
            .expect("the folder is empty");
        let handle = recorder.handle();
        let runtime =
            tokio::runtime::Builder::new_current_thread().build().expect("a runtime can be built");
        runtime.block_on(async {
            for _ in 0..operations {
                let slot = handle.reserve().await.expect("the recorder runs");
                let open = slot.invoke(3, ClientOperation::read("k"), &Arc::from("n1"));
                let returned_ns = open.invoked_ns();
                open.complete(returned_ns, ClientOutcome::Ok(ObservedValue::Number(17)));
            }
        });
        recorder.close().expect("the file can be written");
        (tapped, read_events(&folder).iter().map(|event| event.index).collect())
    }

    #[test]
    fn forwards_operations_in_file_order() {
        let (tapped, indexes) = record_reads(100, 2);
        assert_eq!(indexes, [0, 1, 2, 3]);
        let mut lines = std::iter::from_fn(|| tapped.next());
        let first = lines.next().expect("a line for each operation's line");
        assert!(
            matches!(&first, TappedLine::Invoke { index: 0, process: 3, key, asked: OnlineRequest::Read, .. } if &**key == "k"),
            "{first:?}"
        );
        let rest: Vec<TappedLine> = lines.collect();
        assert!(
            matches!(
                rest[..],
                [
                    TappedLine::Complete {
                        ended: OnlineCompletion::Ok(OnlineValue::Integer(17)),
                        ..
                    },
                    TappedLine::Invoke { index: 2, .. },
                    TappedLine::Complete { .. }
                ]
            ),
            "{rest:?}"
        );
        assert!(!tapped.fell_behind());
    }

    #[test]
    fn closes_rather_than_wait_and_the_file_misses_nothing() {
        let (tapped, indexes) = record_reads(3, 1_000);
        assert_eq!(indexes, (0..2_000).collect::<Vec<u64>>());
        assert_eq!(std::iter::from_fn(|| tapped.next()).count(), 3);
        assert!(tapped.fell_behind());
    }
}
