//! Tests of the client loop against a scripted mock client.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use squall_checker::history::event::{EventType, HistoryEvent};
use squall_workloads::{
    BoxFuture, ClientFunction, ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue,
    OperationArgument, OperationError, RequestGenerator, RequestResult, RequestStep, RetryPolicy,
    StoreRequest,
};
use tempfile::TempDir;
use tokio::sync::watch;

use super::{ClientDriver, ClientIndex, ClientStats, DriverSettings, drive};
use crate::run::record::Recorder;
use crate::run::record::test_support::{read_events, temp_recorder};
use crate::stores::client::StoreClient;

/// The scripted client's behaviour for one operation.
#[derive(Clone, Copy)]
enum ScriptedAction {
    Succeed,
    Refuse,
    LoseConnection,
    Hang,
    BeUnreachable,
    NeverConnect,
    LackProcess,
    ReturnElements(usize),
}

/// A mock client that follows its script and then always succeeds.
#[derive(Default)]
struct ScriptedClient {
    script: VecDeque<ScriptedAction>,
    action: Option<ScriptedAction>,
    performed: Arc<AtomicU64>,
    abandoned: Arc<AtomicU64>,
    /// Idempotency keys passed to `prepare`, in order.
    stamps: Arc<Mutex<Vec<u64>>>,
}

impl StoreClient for ScriptedClient {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a StoreRequest,
        stamp: IdempotencyKey,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        self.stamps.lock().expect("no holder panics").push(stamp.0);
        let action = self.script.pop_front().unwrap_or(ScriptedAction::Succeed);
        self.action = Some(action);
        Box::pin(async move {
            match action {
                ScriptedAction::BeUnreachable => Err(OperationError::new("unreachable", "refused")),
                ScriptedAction::LackProcess => Err(OperationError {
                    client_problem: Some(squall_workloads::ClientProblem::NoProcess),
                    ..OperationError::new("client", "no process")
                }),
                ScriptedAction::NeverConnect => std::future::pending().await,
                _ => Ok(()),
            }
        })
    }

    fn perform<'a>(
        &'a mut self,
        _request: &'a StoreRequest,
        _deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        self.performed.fetch_add(1, Ordering::Relaxed);
        let action = self.action.expect("it was prepared");
        Box::pin(async move {
            let outcome = match action {
                ScriptedAction::Refuse => {
                    ClientOutcome::Failed(OperationError::new("no-quorum", ""))
                }
                ScriptedAction::LoseConnection => {
                    ClientOutcome::Unknown(OperationError::new("connection", "reset"))
                }
                ScriptedAction::Hang => std::future::pending().await,
                ScriptedAction::ReturnElements(count) => {
                    ClientOutcome::Ok(ObservedValue::List(vec![i64::MAX; count]))
                }
                _ => ClientOutcome::Ok(ObservedValue::Nothing),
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
struct FixedRequests(VecDeque<RequestStep>);

impl RequestGenerator for FixedRequests {
    fn next(&mut self, _now_ns: u64, _last: Option<&ClientOutcome>) -> RequestStep {
        self.0.pop_front().unwrap_or(RequestStep::Done)
    }
}

fn new_driver(recorder: &Recorder, client: ScriptedClient) -> ClientDriver {
    driver_with_retry(RetryPolicy::None, recorder, client)
}

fn driver_with_retry(
    retry: RetryPolicy,
    recorder: &Recorder,
    client: ScriptedClient,
) -> ClientDriver {
    let settings = DriverSettings { retry, operation_timeout: Duration::from_millis(30), seed: 7 };
    ClientDriver::new(
        Box::new(client),
        recorder.handle(),
        ClientIndex { number: 2, of: 10 },
        settings,
    )
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime can be built")
}

/// Runs `operations` on a scripted client. Returns the report and the recorded lines.
fn run_script(
    script: &[ScriptedAction],
    operations: Vec<ClientOperation>,
) -> (ClientStats, Vec<String>) {
    let (dir, recorder) = temp_recorder();
    let client =
        ScriptedClient { script: script.iter().copied().collect(), ..ScriptedClient::default() };
    let generator =
        FixedRequests(operations.into_iter().map(|it| RequestStep::Ask(it.into())).collect());
    let (_stopper, stop) = watch::channel(false);
    let driver = new_driver(&recorder, client);
    let report = runtime().block_on(drive(driver, Box::new(generator), 0, stop));
    recorder.close().expect("the file can be written");
    (report, recorded_lines(&dir))
}

/// Returns each history line in the form `process type error-kind`.
fn recorded_lines(dir: &TempDir) -> Vec<String> {
    let line = |event: HistoryEvent| {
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
    read_events(dir).into_iter().map(line).collect()
}

#[test]
fn a_result_that_fits_no_line_of_a_history_has_an_unknown_outcome() {
    let script = [780_000, 900_000].map(ScriptedAction::ReturnElements);
    let (_, lines) = run_script(&script, vec![ClientOperation::write("k", 1); 3]);
    assert_eq!(lines, ["2 invoke", "2 ok", "2 invoke", "2 info too-large", "12 invoke", "12 ok"]);
}

#[test]
fn a_client_without_a_process_waits_and_records_no_failure() {
    let script = [ScriptedAction::LackProcess, ScriptedAction::LackProcess];
    let (report, lines) = run_script(&script, vec![ClientOperation::write("k", 1)]);
    assert_eq!(lines, ["harness info", "harness info", "2 invoke", "2 ok"]);
    assert_eq!((report.ok, report.failed), (1, 0));
}

#[test]
fn a_write_without_a_reply_ends_its_process() {
    for (action, error) in
        [(ScriptedAction::Hang, "timeout"), (ScriptedAction::LoseConnection, "connection")]
    {
        let (report, lines) = run_script(
            &[action, action, ScriptedAction::Succeed],
            vec![
                ClientOperation::write("k", 1),
                ClientOperation::write("k", 2),
                ClientOperation::write("k", 3),
            ],
        );
        let info = |process: u64| format!("{process} info {error}");
        assert_eq!(lines, ["2 invoke", &info(2), "12 invoke", &info(12), "22 invoke", "22 ok"]);
        assert_eq!((report.ok, report.unknown, report.reconnects), (1, 2, 2));
        assert_eq!(report.written.len(), 1);
    }
}

#[test]
fn a_read_without_a_reply_certainly_changed_nothing() {
    for (action, error) in
        [(ScriptedAction::Hang, "timeout"), (ScriptedAction::LoseConnection, "connection")]
    {
        let (report, lines) = run_script(
            &[action, ScriptedAction::Succeed],
            vec![ClientOperation::read("k"), ClientOperation::read("k")],
        );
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
    let (report, lines) = run_script(
        &[ScriptedAction::Refuse],
        vec![ClientOperation::write("k", 1), ClientOperation::read("k")],
    );
    assert_eq!(lines, ["2 invoke", "2 fail no-quorum", "2 invoke", "2 ok"]);
    assert_eq!(
        (report.failed, report.unreachable, report.reconnects, report.written.len()),
        (1, 0, 0, 0)
    );
    assert_eq!(report.n_operations(), 2);
}

#[test]
fn an_operation_that_was_never_sent_is_recorded_as_failed() {
    for action in [ScriptedAction::BeUnreachable, ScriptedAction::NeverConnect] {
        let (dir, recorder) = temp_recorder();
        let client = ScriptedClient { script: [action].into(), ..ScriptedClient::default() };
        let (performed, abandoned) = (Arc::clone(&client.performed), Arc::clone(&client.abandoned));
        let mut driver = new_driver(&recorder, client);
        let outcome = runtime()
            .block_on(driver.attempt(&ClientOperation::write("k", 1).into()))
            .expect("the recorder is there");
        assert!(
            matches!(&outcome, ClientOutcome::Failed(note) if note.kind == "unreachable"),
            "{outcome:?}"
        );
        assert_eq!((performed.load(Ordering::Relaxed), abandoned.load(Ordering::Relaxed)), (0, 1));
        assert_eq!((driver.report().failed, driver.report().unreachable), (1, 1));
        recorder.close().expect("the file can be written");
        assert_eq!(recorded_lines(&dir), ["2 invoke", "2 fail unreachable"]);
    }
}

/// Signals the client loop to stop at its first wait, and returns how long the loop ran.
fn run_until_stopped(
    client: ScriptedClient,
    steps: Vec<RequestStep>,
    operation_timeout: Duration,
) -> Duration {
    let (_dir, recorder) = temp_recorder();
    let settings = DriverSettings { retry: RetryPolicy::None, operation_timeout, seed: 7 };
    let driver = ClientDriver::new(
        Box::new(client),
        recorder.handle(),
        ClientIndex { number: 0, of: 10 },
        settings,
    );
    let (stopper, stop) = watch::channel(false);
    let start = Instant::now();
    runtime().block_on(async {
        let load = tokio::spawn(drive(driver, Box::new(FixedRequests(steps.into())), 0, stop));
        // The runtime has one thread, so yielding lets the client run until it has to wait.
        tokio::task::yield_now().await;
        stopper.send(true).expect("the client listens");
        let ended = tokio::time::timeout(Duration::from_secs(60), load).await;
        ended.expect("the client stops").expect("the client does not panic");
    });
    start.elapsed()
}

/// Only the stop signal can end these waits, because their deadline is a day away.
#[test]
fn stops_at_once_while_it_waits() {
    let a_day = Duration::from_secs(86_400);
    run_until_stopped(ScriptedClient::default(), vec![RequestStep::WaitUntil(u64::MAX)], a_day);
    let connecting = ScriptedClient {
        script: [ScriptedAction::NeverConnect].into(),
        ..ScriptedClient::default()
    };
    run_until_stopped(connecting, vec![RequestStep::Ask(ClientOperation::read("k").into())], a_day);
}

#[test]
fn an_operation_in_flight_keeps_its_deadline() {
    let hanging =
        ScriptedClient { script: [ScriptedAction::Hang].into(), ..ScriptedClient::default() };
    let performed = Arc::clone(&hanging.performed);
    let deadline = Duration::from_millis(500);
    let steps = vec![RequestStep::Ask(ClientOperation::write("k", 1).into()); 3];
    assert!(run_until_stopped(hanging, steps, deadline) >= deadline);
    assert_eq!(performed.load(Ordering::Relaxed), 1, "no further operation begins");
}

#[test]
fn ends_when_the_stop_channel_is_closed() {
    let (_dir, recorder) = temp_recorder();
    let (stopper, stop) = watch::channel(false);
    drop(stopper);
    let report = runtime().block_on(drive(
        new_driver(&recorder, ScriptedClient::default()),
        Box::new(FixedRequests([].into())),
        0,
        stop,
    ));
    assert_eq!(report.n_operations(), 0);
}

#[test]
fn ends_when_the_recorder_is_closed() {
    let (_dir, recorder) = temp_recorder();
    let driver = new_driver(&recorder, ScriptedClient::default());
    recorder.close().expect("the file can be written");
    let (_stopper, stop) = watch::channel(false);
    let endless =
        FixedRequests(vec![RequestStep::Ask(ClientOperation::read("k").into()); 5].into());
    let report = runtime().block_on(drive(driver, Box::new(endless), 0, stop));
    assert_eq!(report.n_operations(), 0);
}

/// Performs two updates on a client that follows `script`. Returns the recorded lines, the
/// idempotency keys and the report.
fn run_with_retries(
    retry: RetryPolicy,
    update: fn(i64) -> ClientOperation,
    script: &[ScriptedAction],
) -> (Vec<String>, Vec<u64>, ClientStats) {
    let (dir, recorder) = temp_recorder();
    let client =
        ScriptedClient { script: script.iter().copied().collect(), ..ScriptedClient::default() };
    let stamps = Arc::clone(&client.stamps);
    let mut driver = driver_with_retry(retry, &recorder, client);
    let report = runtime().block_on(async move {
        for value in 1..=2 {
            driver.attempt(&update(value).into()).await.expect("the recorder is there");
        }
        driver.report().clone()
    });
    recorder.close().expect("the file can be written");
    let stamps = stamps.lock().expect("no holder panics").clone();
    (recorded_lines(&dir), stamps, report)
}

fn write(value: i64) -> ClientOperation {
    ClientOperation::write("k", value)
}

fn increment(_: i64) -> ClientOperation {
    ClientOperation::new(ClientFunction::Increment, "k", OperationArgument::Value(1))
}

const LOST_ONCE: [ScriptedAction; 3] =
    [ScriptedAction::Refuse, ScriptedAction::LoseConnection, ScriptedAction::Succeed];

#[test]
fn attempts_under_one_idempotency_key_are_one_operation_in_the_history() {
    let (lines, stamps, report) = run_with_retries(RetryPolicy::Idempotent, write, &LOST_ONCE);
    assert_eq!(lines, ["2 invoke", "2 ok", "2 invoke", "2 ok"]);
    assert_eq!(stamps, [1, 1, 1, 2], "the store can know it again");
    assert_eq!((report.ok, report.succeeded_after_retry), (2, 1));

    let (lines, stamps, report) = run_with_retries(RetryPolicy::None, write, &LOST_ONCE);
    assert_eq!(lines, ["2 invoke", "2 fail no-quorum", "2 invoke", "2 info connection"]);
    assert_eq!((stamps, report.succeeded_after_retry), (vec![1, 2], 0));
}

#[test]
fn a_write_that_is_sent_again_without_a_key_is_another_operation() {
    let (lines, stamps, report) = run_with_retries(RetryPolicy::Blind, write, &LOST_ONCE);
    let attempts = ["2 invoke", "2 fail no-quorum", "2 invoke", "2 info connection"];
    assert_eq!(lines[..4], attempts, "the second may still arrive");
    assert_eq!(lines[4..], ["12 invoke", "12 ok", "12 invoke", "12 ok"]);
    assert_eq!(stamps, [1, 2, 3, 4], "the store cannot know it again");
    assert_eq!((report.ok, report.unknown, report.succeeded_after_retry), (2, 0, 1));
}

#[test]
fn an_increment_is_one_operation_however_often_it_is_sent() {
    let (lines, stamps, _) = run_with_retries(RetryPolicy::Blind, increment, &LOST_ONCE);
    assert_eq!(lines, ["2 invoke", "2 ok", "2 invoke", "2 ok"]);
    assert_eq!(stamps, [1, 2, 3, 4]);
}

#[test]
fn an_operation_that_may_have_happened_never_ends_as_failed() {
    let script = [
        ScriptedAction::LoseConnection,
        ScriptedAction::Refuse,
        ScriptedAction::BeUnreachable,
        ScriptedAction::Refuse,
        ScriptedAction::Refuse,
    ];
    // Operations with an idempotency key are retried more often, so they need a longer script.
    let long: Vec<ScriptedAction> = (0..30)
        .map(|n| if n == 0 { ScriptedAction::LoseConnection } else { ScriptedAction::Refuse })
        .collect();
    for (retry, script) in [(RetryPolicy::Blind, &script[..]), (RetryPolicy::Idempotent, &long)] {
        let (lines, _, report) = run_with_retries(retry, increment, script);
        assert_eq!(lines[..2], ["2 invoke", "2 info connection"]);
        assert_eq!((report.unknown, report.written.len()), (1, 1));
    }
    let (lines, _, report) = run_with_retries(RetryPolicy::Blind, write, &script);
    assert_eq!(lines[..4], ["2 invoke", "2 info connection", "12 invoke", "12 fail no-quorum"]);
    assert_eq!((report.unknown, report.written.len()), (1, 1), "of the write as a whole");
}
