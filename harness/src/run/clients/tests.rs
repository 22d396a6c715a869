//! Tests of the client loop against a scripted mock client.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use squall_checker::history::event::{Event, EventType};
use squall_workloads::{
    Argument, BoxFuture, Ended, ErrorNote, Function, Operation, Outcome, Request, Requests, Retry,
    Seen, Stamp, StoreClient, Turn,
};
use tempfile::TempDir;
use tokio::sync::watch;

use super::{ClientReport, Driver, Seat, Settings, drive};
use crate::run::record::Recorder;
use crate::run::record::test_support::{events, recorder};

/// The scripted client's behaviour for one operation.
#[derive(Clone, Copy)]
enum Act {
    Succeed,
    Refuse,
    Lose,
    Hang,
    BeUnreachable,
    NeverConnect,
}

/// A mock client that follows its script and then always succeeds.
#[derive(Default)]
struct Scripted {
    script: VecDeque<Act>,
    act: Option<Act>,
    performed: Arc<AtomicU64>,
    abandoned: Arc<AtomicU64>,
    /// Idempotency keys passed to `prepare`, in order.
    stamps: Arc<Mutex<Vec<u64>>>,
}

impl StoreClient for Scripted {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a Request,
        stamp: Stamp,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        self.stamps.lock().expect("no holder panics").push(stamp.0);
        let act = self.script.pop_front().unwrap_or(Act::Succeed);
        self.act = Some(act);
        Box::pin(async move {
            match act {
                Act::BeUnreachable => Err(ErrorNote::new("unreachable", "refused")),
                Act::NeverConnect => std::future::pending().await,
                _ => Ok(()),
            }
        })
    }

    fn perform<'a>(
        &'a mut self,
        _request: &'a Request,
        _deadline: Duration,
    ) -> BoxFuture<'a, Ended> {
        self.performed.fetch_add(1, Ordering::Relaxed);
        let act = self.act.expect("it was prepared");
        Box::pin(async move {
            let outcome = match act {
                Act::Refuse => Outcome::Failed(ErrorNote::new("no-quorum", "")),
                Act::Lose => Outcome::Unknown(ErrorNote::new("connection", "reset")),
                Act::Hang => std::future::pending().await,
                _ => Outcome::Ok(Seen::Nothing),
            };
            (outcome, Vec::new())
        })
    }

    fn node(&self) -> &str {
        "n1"
    }

    fn abandon(&mut self) {
        self.abandoned.fetch_add(1, Ordering::Relaxed);
    }
}

/// A generator that yields a fixed list of steps.
struct Listed(VecDeque<Turn>);

impl Requests for Listed {
    fn next(&mut self, _now_ns: u64, _last: Option<&Outcome>) -> Turn {
        self.0.pop_front().unwrap_or(Turn::Done)
    }
}

fn driver(recorder: &Recorder, client: Scripted) -> Driver {
    driver_that(Retry::None, recorder, client)
}

fn driver_that(retry: Retry, recorder: &Recorder, client: Scripted) -> Driver {
    let settings = Settings { retry, operation_timeout: Duration::from_millis(30), seed: 7 };
    Driver::new(Box::new(client), recorder.handle(), Seat { number: 2, of: 10 }, settings)
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime can be built")
}

/// Runs `operations` on a scripted client. Returns the report and the recorded lines.
fn run(script: &[Act], operations: Vec<Operation>) -> (ClientReport, Vec<String>) {
    let (folder, recorder) = recorder();
    let client = Scripted { script: script.iter().copied().collect(), ..Scripted::default() };
    let generator = Listed(operations.into_iter().map(|it| Turn::Ask(it.into())).collect());
    let (_go_on, stop) = watch::channel(false);
    let driver = driver(&recorder, client);
    let report = runtime().block_on(drive(driver, Box::new(generator), 0, stop));
    recorder.close().expect("the file can be written");
    (report, lines(&folder))
}

/// Returns each history line in the form `process type error-kind`.
fn lines(folder: &TempDir) -> Vec<String> {
    let line = |event: Event| {
        let kind = match event.kind {
            EventType::Invoke => "invoke",
            EventType::Ok => "ok",
            EventType::Fail => "fail",
            EventType::Info => "info",
        };
        let error = event
            .error
            .as_ref()
            .and_then(|error| error["kind"].as_str())
            .unwrap_or_default()
            .to_owned();
        format!("{} {kind} {error}", event.process).trim_end().to_owned()
    };
    events(folder).into_iter().map(line).collect()
}

#[test]
fn a_write_without_a_reply_ends_its_process() {
    for (act, error) in [(Act::Hang, "timeout"), (Act::Lose, "connection")] {
        let (report, lines) = run(
            &[act, act, Act::Succeed],
            vec![Operation::write("k", 1), Operation::write("k", 2), Operation::write("k", 3)],
        );
        let info = |process: u64| format!("{process} info {error}");
        assert_eq!(lines, ["2 invoke", &info(2), "12 invoke", &info(12), "22 invoke", "22 ok"]);
        assert_eq!((report.ok, report.unknown, report.reconnects), (1, 2, 2));
        assert_eq!(report.written.len(), 1);
    }
}

#[test]
fn a_read_without_a_reply_certainly_changed_nothing() {
    for (act, error) in [(Act::Hang, "timeout"), (Act::Lose, "connection")] {
        let (report, lines) =
            run(&[act, Act::Succeed], vec![Operation::read("k"), Operation::read("k")]);
        assert_eq!(
            lines,
            [
                "2 invoke".to_owned(),
                format!("2 fail {error}"),
                "2 invoke".to_owned(),
                "2 ok".to_owned()
            ]
        );
        assert_eq!(
            (report.ok, report.failed, report.reconnects),
            (1, 1, 1),
            "the late reply must not be taken for the next one"
        );
        assert!(report.written.is_empty());
    }
}

#[test]
fn a_refused_operation_keeps_process_and_connection() {
    let (report, lines) = run(&[Act::Refuse], vec![Operation::write("k", 1), Operation::read("k")]);
    assert_eq!(lines, ["2 invoke", "2 fail no-quorum", "2 invoke", "2 ok"]);
    assert_eq!(
        (report.failed, report.unreachable, report.reconnects, report.written.len()),
        (1, 0, 0, 0)
    );
    assert_eq!(report.operations(), 2);
}

#[test]
fn what_could_not_be_sent_did_not_happen() {
    for act in [Act::BeUnreachable, Act::NeverConnect] {
        let (folder, recorder) = recorder();
        let client = Scripted { script: [act].into(), ..Scripted::default() };
        let (performed, abandoned) = (Arc::clone(&client.performed), Arc::clone(&client.abandoned));
        let mut driver = driver(&recorder, client);
        let outcome = runtime()
            .block_on(driver.attempt(&Operation::write("k", 1).into()))
            .expect("the recorder is there");
        assert!(
            matches!(&outcome, Outcome::Failed(note) if note.kind == "unreachable"),
            "{outcome:?}"
        );
        assert_eq!((performed.load(Ordering::Relaxed), abandoned.load(Ordering::Relaxed)), (0, 1));
        assert_eq!((driver.report().failed, driver.report().unreachable), (1, 1));
        recorder.close().expect("the file can be written");
        assert_eq!(lines(&folder), ["2 invoke", "2 fail unreachable"]);
    }
}

/// Signals the client loop to stop at its first wait, and returns how long the loop ran.
fn run_until_stopped(client: Scripted, steps: Vec<Turn>, operation_timeout: Duration) -> Duration {
    let (_folder, recorder) = recorder();
    let settings = Settings { retry: Retry::None, operation_timeout, seed: 7 };
    let driver =
        Driver::new(Box::new(client), recorder.handle(), Seat { number: 0, of: 10 }, settings);
    let (stopper, stop) = watch::channel(false);
    let began = Instant::now();
    runtime().block_on(async {
        let load = tokio::spawn(drive(driver, Box::new(Listed(steps.into())), 0, stop));
        // The runtime has one thread, so yielding lets the client run until it has to wait.
        tokio::task::yield_now().await;
        stopper.send(true).expect("the client listens");
        let ended = tokio::time::timeout(Duration::from_secs(60), load).await;
        ended.expect("the client stops").expect("the client does not panic");
    });
    began.elapsed()
}

/// Only the stop signal can end these waits, because their deadline is a day away.
#[test]
fn stops_at_once_while_it_waits() {
    let a_day = Duration::from_secs(86_400);
    run_until_stopped(Scripted::default(), vec![Turn::WaitUntil(u64::MAX)], a_day);
    let connecting = Scripted { script: [Act::NeverConnect].into(), ..Scripted::default() };
    run_until_stopped(connecting, vec![Turn::Ask(Operation::read("k").into())], a_day);
}

#[test]
fn an_operation_in_flight_keeps_its_deadline() {
    let hanging = Scripted { script: [Act::Hang].into(), ..Scripted::default() };
    let performed = Arc::clone(&hanging.performed);
    let deadline = Duration::from_millis(500);
    let steps = vec![Turn::Ask(Operation::write("k", 1).into()); 3];
    assert!(run_until_stopped(hanging, steps, deadline) >= deadline);
    assert_eq!(performed.load(Ordering::Relaxed), 1, "no further operation begins");
}

#[test]
fn ends_when_nobody_can_stop_it_any_more() {
    let (_folder, recorder) = recorder();
    let (stopper, stop) = watch::channel(false);
    drop(stopper);
    let report = runtime().block_on(drive(
        driver(&recorder, Scripted::default()),
        Box::new(Listed([].into())),
        0,
        stop,
    ));
    assert_eq!(report.operations(), 0);
}

#[test]
fn ends_when_nothing_is_recorded_any_more() {
    let (_folder, recorder) = recorder();
    let driver = driver(&recorder, Scripted::default());
    recorder.close().expect("the file can be written");
    let (_go_on, stop) = watch::channel(false);
    let endless = Listed(vec![Turn::Ask(Operation::read("k").into()); 5].into());
    let report = runtime().block_on(drive(driver, Box::new(endless), 0, stop));
    assert_eq!(report.operations(), 0);
}

/// Performs two updates on a client that follows `script`. Returns the recorded lines, the
/// idempotency keys and the report.
fn run_with_retries(
    retry: Retry,
    change: fn(i64) -> Operation,
    script: &[Act],
) -> (Vec<String>, Vec<u64>, ClientReport) {
    let (folder, recorder) = recorder();
    let client = Scripted { script: script.iter().copied().collect(), ..Scripted::default() };
    let stamps = Arc::clone(&client.stamps);
    let mut driver = driver_that(retry, &recorder, client);
    let report = runtime().block_on(async move {
        for value in 1..=2 {
            driver.attempt(&change(value).into()).await.expect("the recorder is there");
        }
        driver.report().clone()
    });
    recorder.close().expect("the file can be written");
    let stamps = stamps.lock().expect("no holder panics").clone();
    (lines(&folder), stamps, report)
}

fn write(value: i64) -> Operation {
    Operation::write("k", value)
}

fn increment(_: i64) -> Operation {
    Operation::new(Function::Increment, "k", Argument::Value(1))
}

const LOST_ONCE: [Act; 3] = [Act::Refuse, Act::Lose, Act::Succeed];

#[test]
fn attempts_under_one_idempotency_key_are_one_operation_in_the_history() {
    let (lines, stamps, report) = run_with_retries(Retry::Idempotent, write, &LOST_ONCE);
    assert_eq!(lines, ["2 invoke", "2 ok", "2 invoke", "2 ok"]);
    assert_eq!(stamps, [1, 1, 1, 2], "the store can know it again");
    assert_eq!((report.ok, report.succeeded_after_retry), (2, 1));

    let (lines, stamps, report) = run_with_retries(Retry::None, write, &LOST_ONCE);
    assert_eq!(lines, ["2 invoke", "2 fail no-quorum", "2 invoke", "2 info connection"]);
    assert_eq!((stamps, report.succeeded_after_retry), (vec![1, 2], 0));
}

#[test]
fn a_write_that_is_sent_again_without_a_key_is_another_operation() {
    let (lines, stamps, report) = run_with_retries(Retry::Blind, write, &LOST_ONCE);
    let attempts = ["2 invoke", "2 fail no-quorum", "2 invoke", "2 info connection"];
    assert_eq!(lines[..4], attempts, "the second may still arrive");
    assert_eq!(lines[4..], ["12 invoke", "12 ok", "12 invoke", "12 ok"]);
    assert_eq!(stamps, [1, 2, 3, 4], "the store cannot know it again");
    assert_eq!((report.ok, report.unknown, report.succeeded_after_retry), (2, 0, 1));
}

#[test]
fn an_increment_is_one_operation_however_often_it_is_sent() {
    let (lines, stamps, _) = run_with_retries(Retry::Blind, increment, &LOST_ONCE);
    assert_eq!(lines, ["2 invoke", "2 ok", "2 invoke", "2 ok"]);
    assert_eq!(stamps, [1, 2, 3, 4]);
}

#[test]
fn an_operation_that_may_have_happened_never_ends_as_failed() {
    let script = [Act::Lose, Act::Refuse, Act::BeUnreachable, Act::Refuse, Act::Refuse];
    // Operations with an idempotency key are retried more often, so they need a longer script.
    let long: Vec<Act> = (0..30).map(|n| if n == 0 { Act::Lose } else { Act::Refuse }).collect();
    for (retry, script) in [(Retry::Blind, &script[..]), (Retry::Idempotent, &long)] {
        let (lines, _, report) = run_with_retries(retry, increment, script);
        assert_eq!(lines[..2], ["2 invoke", "2 info connection"]);
        assert_eq!((report.unknown, report.written.len()), (1, 1));
    }
    let (lines, _, report) = run_with_retries(Retry::Blind, write, &script);
    assert_eq!(lines[..4], ["2 invoke", "2 info connection", "12 invoke", "12 fail no-quorum"]);
    assert_eq!((report.unknown, report.written.len()), (1, 1), "of the write as a whole");
}
