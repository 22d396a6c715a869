//! Tests of the recorder: the content and order of history lines, and the handling of write errors.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_checker::history::event::{EventType, HistoryEvent};
use squall_checker::history::mark::{
    EndReason, FaultStageEvent, HarnessEvent, InjectionStage, RunPhase,
};
use squall_workloads::{
    ClientOperation, ClientOutcome, ObservedValue, OperationArgument, OperationError,
};

use super::test_support::{default_header, read_events, temp_recorder};
use super::writer::HistorySink;
use super::{Recorder, RecorderGone, RecorderHandle, RunClock};

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be built")
}

/// Records an operation with a duration of zero.
async fn record_operation(
    handle: &RecorderHandle,
    process: u64,
    operation: &ClientOperation,
    outcome: ClientOutcome,
) -> Result<(), RecorderGone> {
    let pending = handle.reserve().await?.invoke(process, operation, &"n1".into());
    let returned_ns = pending.invoked_ns();
    pending.complete(returned_ns, outcome);
    Ok(())
}

#[test]
fn writes_human_readable_lines() {
    let (dir, recorder) = temp_recorder();
    let handle = recorder.handle();
    let written = runtime().block_on(async {
        record_operation(
            &handle,
            3,
            &ClientOperation::write("k3", 17),
            ClientOutcome::Ok(ObservedValue::Nothing),
        )
        .await?;
        record_operation(
            &handle,
            1,
            &ClientOperation::read("k3"),
            ClientOutcome::Ok(ObservedValue::Number(17)),
        )
        .await?;
        record_operation(
            &handle,
            1,
            &ClientOperation::read("k3"),
            ClientOutcome::Ok(ObservedValue::Foreign("\u{1b}[2J\n\"".into())),
        )
        .await?;
        record_operation(
            &handle,
            1,
            &ClientOperation::read("k4"),
            ClientOutcome::Ok(ObservedValue::Nothing),
        )
        .await?;
        record_operation(
            &handle,
            4,
            &ClientOperation::read("k3"),
            ClientOutcome::Failed(OperationError::new("no-quorum", "2 of 3")),
        )
        .await?;
        record_operation(
            &handle,
            3,
            &ClientOperation::write("k3", 18),
            ClientOutcome::Unknown(OperationError::new("timeout", "")),
        )
        .await
    });
    assert_eq!(written, Ok(()));
    let skipped = FaultStageEvent {
        id: 4,
        stage: InjectionStage::Skipped,
        asked: None,
        resolved: None,
        probe: None,
        reason: Some("n2 is down".into()),
    };
    handle.record_fault("kill", skipped);
    handle.record(HarnessEvent::Stall { worst_ms: 3 });
    handle.record(HarnessEvent::End { reason: EndReason::Complete, detail: None });
    let recorded = recorder.close().expect("the file can be written");

    let text = std::fs::read_to_string(dir.path().join("history.jsonl")).expect("it was closed");
    assert_eq!((recorded.events, recorded.bytes), (15, text.len() as u64));
    let timeless: Vec<String> = text.lines().skip(1).map(mask_time).collect();
    insta::assert_snapshot!(timeless.join("\n"), @r#"
    {"index":0,"time":T,"type":"invoke","process":3,"f":"write","key":"k3","value":17,"node":"n1"}
    {"index":1,"time":T,"type":"ok","process":3,"f":"write","key":"k3","value":17,"node":"n1"}
    {"index":2,"time":T,"type":"invoke","process":1,"f":"read","key":"k3","value":null,"node":"n1"}
    {"index":3,"time":T,"type":"ok","process":1,"f":"read","key":"k3","value":17,"node":"n1"}
    {"index":4,"time":T,"type":"invoke","process":1,"f":"read","key":"k3","value":null,"node":"n1"}
    {"index":5,"time":T,"type":"ok","process":1,"f":"read","key":"k3","value":"\u001b[2J\n\"","node":"n1"}
    {"index":6,"time":T,"type":"invoke","process":1,"f":"read","key":"k4","value":null,"node":"n1"}
    {"index":7,"time":T,"type":"ok","process":1,"f":"read","key":"k4","value":null,"node":"n1"}
    {"index":8,"time":T,"type":"invoke","process":4,"f":"read","key":"k3","value":null,"node":"n1"}
    {"index":9,"time":T,"type":"fail","process":4,"f":"read","key":"k3","value":null,"node":"n1","error":{"kind":"no-quorum","message":"2 of 3"}}
    {"index":10,"time":T,"type":"invoke","process":3,"f":"write","key":"k3","value":18,"node":"n1"}
    {"index":11,"time":T,"type":"info","process":3,"f":"write","key":"k3","value":18,"node":"n1","error":{"kind":"timeout"}}
    {"index":12,"time":T,"type":"info","process":"nemesis","f":"kill","value":{"id":4,"reason":"n2 is down","stage":"skipped"}}
    {"index":13,"time":T,"type":"info","process":"harness","f":"stall","value":{"worst_ms":3}}
    {"index":14,"time":T,"type":"info","process":"harness","f":"end","value":{"reason":"complete"}}
    "#);
}

/// Replaces the number after `"time":` with `T`.
fn mask_time(line: &str) -> String {
    let (before, after) = line.split_once("\"time\":").expect("every line has a time");
    let digits = after.find(|c: char| !c.is_ascii_digit()).expect("the line goes on");
    format!("{before}\"time\":T{}", &after[digits..])
}

#[test]
fn the_header_records_the_origin_of_the_clock() {
    let dir = tempfile::TempDir::new().expect("tests may write to the temporary folder");
    let path = dir.path().join("history.jsonl");
    let clock = RunClock::start();
    let origin_ns = clock.origin_ns();
    Recorder::create(&path, &default_header(), clock)
        .expect("the folder is empty")
        .close()
        .expect("the file can be written");
    let text = std::fs::read_to_string(&path).expect("it was closed");
    assert!(
        text.contains(&format!(
            r#""clock":{{"kind":"monotonic","origin_ns":{origin_ns},"error_ns":0}}"#
        )),
        "{text}"
    );
}

#[test]
fn never_writes_over_an_older_history() {
    let (dir, recorder) = temp_recorder();
    let again =
        Recorder::create(&dir.path().join("history.jsonl"), &default_header(), RunClock::start());
    assert_eq!(again.err().map(|error| error.kind()), Some(io::ErrorKind::AlreadyExists));
    recorder.close().expect("the file can be written");
}

/// Records concurrent clients of a mutex-protected register and returns the history's events.
fn record_concurrent_load(n_clients: u64, n_operations: u64) -> Vec<HistoryEvent> {
    let (dir, recorder) = temp_recorder();
    let store = Arc::new(Mutex::new(None::<i64>));
    let runtime = runtime();
    let clients: Vec<_> = (0..n_clients)
        .map(|client| {
            let (handle, store) = (recorder.handle(), Arc::clone(&store));
            runtime.spawn(async move {
                for count in 0..n_operations {
                    let value = i64::try_from(count * n_clients + client + 1).expect("small");
                    let operation = if count % 2 == 0 {
                        ClientOperation::write("k", value)
                    } else {
                        ClientOperation::read("k")
                    };
                    let pending = handle.reserve().await?.invoke(client, &operation, &"n1".into());
                    let seen = {
                        let mut register = store.lock().expect("no holder panics");
                        match operation.argument {
                            OperationArgument::Value(value) => {
                                *register = Some(value);
                                ObservedValue::Nothing
                            }
                            _ => register.map_or(ObservedValue::Nothing, ObservedValue::Number),
                        }
                    };
                    pending.complete(handle.clock().now_ns(), ClientOutcome::Ok(seen));
                }
                Ok::<(), RecorderGone>(())
            })
        })
        .collect();
    for client in clients {
        runtime.block_on(client).expect("no client panics").expect("the recorder is there");
    }
    recorder.close().expect("the file can be written");
    read_events(&dir)
}

#[test]
fn every_prefix_of_the_file_is_causally_closed() {
    let events = record_concurrent_load(8, 2_000);
    assert_eq!(events.len(), 8 * 2_000 * 2);
    let mut open: BTreeMap<String, u64> = BTreeMap::new();
    let mut written = std::collections::BTreeSet::new();
    for (position, event) in events.iter().enumerate() {
        assert_eq!(event.index, position as u64, "indices are dense");
        let process = event.process.to_string();
        match event.kind {
            EventType::Invoke => {
                assert_eq!(
                    open.insert(process, event.time),
                    None,
                    "line {position}: a process does one thing at a time"
                );
                written.extend(event.value.as_i64());
            }
            _ => {
                let invoked_ns = open.remove(&process).unwrap_or_else(|| {
                    panic!("line {position} completes what was not invoked before")
                });
                assert!(invoked_ns <= event.time);
                if let Some(seen) = event.value.as_i64() {
                    assert!(
                        written.contains(&seen),
                        "line {position} saw {seen}, which nobody had begun to write"
                    );
                }
            }
        }
    }
}

#[test]
fn a_full_queue_delays_operations_and_loses_none() {
    // Produces more lines than the queue holds, faster than the writer drains it.
    let n_operations = super::QUEUE_LINES as u64 / 4;
    let events = record_concurrent_load(4, n_operations);
    assert_eq!(events.len() as u64, 4 * n_operations * 2);
}

#[test]
fn unused_queue_reservations_are_released() {
    let (dir, recorder) = temp_recorder();
    let handle = recorder.handle();
    runtime().block_on(async {
        for _ in 0..super::QUEUE_LINES {
            drop(handle.reserve().await);
        }
        let slot = handle.reserve().await.expect("the recorder is there");
        drop(slot.invoke(0, ClientOperation::read("k"), &"n1".into()));
    });
    assert_eq!(recorder.close().expect("the file can be written").events, 1);
    assert_eq!(read_events(&dir).len(), 1, "an operation that was dropped stays open");
}

/// A mock disk that, like a file system, accepts a partial write and then fails as full.
struct SmallDisk {
    free_bytes: usize,
    file: Arc<Mutex<Vec<u8>>>,
}

impl Write for SmallDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.free_bytes == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let taken = bytes.len().min(self.free_bytes);
        self.free_bytes -= taken;
        self.file.lock().expect("no holder panics").extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl HistorySink for SmallDisk {
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_full_disk_ends_the_recording_with_a_usable_prefix() {
    let file = Arc::new(Mutex::new(Vec::new()));
    let disk = SmallDisk { free_bytes: 10_000, file: Arc::clone(&file) };
    let recorder = Recorder::from_sink(Box::new(disk), &default_header(), RunClock::start(), None)
        .expect("the header fits");
    let (handle, mut failed) = (recorder.handle(), recorder.subscribe_to_failure());
    let ended = runtime().block_on(async {
        let load = async {
            while record_operation(
                &handle,
                0,
                &ClientOperation::write("k", 1),
                ClientOutcome::Ok(ObservedValue::Nothing),
            )
            .await
            .is_ok()
            {}
        };
        tokio::time::timeout(Duration::from_secs(20), async {
            load.await;
            failed.wait_for(Option::is_some).await.map(|reason| reason.clone())
        })
        .await
    });
    let reason = ended
        .expect("the load ends by itself")
        .expect("the writer says why")
        .expect("it was waited for");
    assert!(reason.contains("space"), "{reason}");
    assert_eq!(recorder.close().map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));

    let file = file.lock().expect("no holder panics");
    assert_eq!(file.len(), 10_000, "nothing is written after the first error");
    let text = std::str::from_utf8(&file).expect("JSON is text");
    let lines: Vec<&str> = text.split('\n').collect();
    let (truncated, complete) = lines.split_last().expect("there is a header");
    assert!(
        serde_json::from_str::<HistoryEvent>(truncated).is_err(),
        "the last line is cut: {truncated}"
    );
    assert!(complete[1..].iter().all(|line| serde_json::from_str::<HistoryEvent>(line).is_ok()));
}

#[test]
fn handles_that_outlive_the_recorder_write_nothing() {
    let (dir, recorder) = temp_recorder();
    let handle = recorder.handle();
    handle.record(HarnessEvent::phase(RunPhase::Storm));
    recorder.close().expect("the file can be written");
    handle.record(HarnessEvent::phase(RunPhase::Final));
    let late = runtime().block_on(record_operation(
        &handle,
        0,
        &ClientOperation::read("k"),
        ClientOutcome::Ok(ObservedValue::Nothing),
    ));
    assert_eq!(late, Err(RecorderGone));
    assert_eq!(read_events(&dir).len(), 1);
}

#[test]
fn a_recorder_that_is_dropped_still_writes_what_it_has() {
    let (dir, recorder) = temp_recorder();
    recorder.handle().record(HarnessEvent::phase(RunPhase::Storm));
    drop(recorder);
    assert_eq!(read_events(&dir).len(), 1);
}
