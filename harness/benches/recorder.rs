//! Measures how many operations per second can be recorded. An in-memory store is driven by the
//! same generator, client loop and recorder as a real run. Every line must reach the file, and the
//! history must be linearizable.
//!
//! The target is at least 200,000 operations per second on 2 cores. Jepsen documents 18,000 to
//! 20,000 (`generator.clj`).
#![allow(clippy::print_stdout)]

use std::collections::HashMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use squall::testing::ClientThread;
use squall::testing::StoreClient;
use squall::testing::{ClientDriver, ClientIndex, ClientStats, DriverSettings, drive};
use squall::testing::{Recorder, RunClock, TapReceiver, TappedLine, tap};
use squall_checker::history::History;
use squall_checker::history::operation::Outcome as RecordedOutcome;
use squall_checker::linearizability::{self, check_objects};
use squall_checker::model::ModelChoice;
use squall_checker::online::OnlineRegisterChecker;
use squall_checker::verdict::Verdict;
use squall_workloads::{
    BoxFuture, ClientFunction, ClientOutcome, IdempotencyKey, ObservedValue, OperationArgument,
    OperationError, Options, RequestResult, RetryPolicy, StoreRequest, Workload, WorkloadKind,
};
use tokio::sync::watch;

const TARGET_PER_S: f64 = 200_000.0;
const CLIENTS: u32 = 10;
const LOAD_DURATION: Duration = Duration::from_secs(1);

/// In-memory registers behind a single lock, and therefore linearizable.
type SharedRegisters = Arc<Mutex<HashMap<Arc<str>, i64>>>;

/// A client that serves every operation immediately from memory.
struct InMemoryClient(SharedRegisters);

impl StoreClient for InMemoryClient {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        let operation = request.operation().expect("a workload of registers");
        let mut registers = self.0.lock().expect("no holder of this lock panics");
        let seen = match (operation.f, operation.argument) {
            (ClientFunction::Write, OperationArgument::Value(value)) => {
                registers.insert(Arc::clone(&operation.key), value);
                ObservedValue::Nothing
            }
            _ => registers
                .get(&operation.key)
                .copied()
                .map_or(ObservedValue::Nothing, ObservedValue::Number),
        };
        Box::pin(std::future::ready((ClientOutcome::Ok(seen), Vec::new())))
    }

    fn node(&self) -> &str {
        "n1"
    }

    fn abandon(&mut self) {}
}

fn main() {
    let dir = tempfile::TempDir::new_in(env!("CARGO_TARGET_TMPDIR"))
        .expect("the build folder can be written");
    let path = dir.path().join("history.jsonl");
    let header =
        serde_json::from_str(r#"{"squall_history":1,"run":"bench","system":"registers in memory","nodes":["n1"],"workload":"register"}"#)
            .expect("every other field has a default");
    let recorder =
        Recorder::create(&path, &header, RunClock::start()).expect("the folder is empty");
    measure_throughput(recorder, &path);

    std::fs::remove_file(&path).expect("it was just judged");
    let (tap, tapped) = tap();
    let check = std::thread::spawn(move || check_online(&tapped));
    let recorder = Recorder::create_tapped(&path, &header, RunClock::start(), tap)
        .expect("the folder is empty");
    println!("and with the online check beside it:");
    measure_throughput(recorder, &path);
    println!("online    {}", check.join().expect("the check does not panic"));
}

/// Runs the online checker on the lines from the recorder's tap and returns a summary.
fn check_online(tapped: &TapReceiver) -> String {
    let mut online = OnlineRegisterChecker::new(100_000_000);
    let mut completed = 0_u64;
    while let Some(line) = tapped.next() {
        match line {
            TappedLine::Invoke { index, process, key, asked, time_ns } => {
                online.invoke(process, index as u32, Some(key), asked, time_ns)
            }
            TappedLine::Complete { process, ended, time_ns } => {
                completed += 1;
                let violation = online.complete(process, ended, time_ns);
                assert_eq!(violation, None, "the registers are linearizable");
            }
            TappedLine::Transaction { .. } => unreachable!("clients use single registers"),
        }
    }
    assert_eq!(online.take_abandoned_keys(), [], "every key is checked");
    let end = if tapped.fell_behind() { "then it fell behind" } else { "all of them" };
    format!("{completed:>10} operations checked, {end}; {:?}", online.size())
}

fn measure_throughput(recorder: Recorder, path: &Path) {
    let start = Instant::now();
    let report = run_clients(&recorder);
    let recorded = recorder.close().expect("the file can be written");
    let elapsed = start.elapsed();
    let per_s = report.n_operations() as f64 / elapsed.as_secs_f64();
    println!(
        "recorded  {:>10} operations in {:.2} s, the last byte durable",
        report.n_operations(),
        elapsed.as_secs_f64()
    );
    println!("rate      {per_s:>10.0} operations per second (wanted: {TARGET_PER_S})");
    println!("file      {:>10.1} MB, {} lines", recorded.bytes as f64 / 1e6, recorded.events);
    assert_eq!(recorded.events, 2 * report.n_operations(), "both lines of every operation");
    assert_eq!(recorded.bytes, path.metadata().expect("it was closed").len());

    check_recorded_history(path, &report);
    assert!(per_s >= TARGET_PER_S, "{per_s:.0} operations per second, {TARGET_PER_S} are wanted");
}

/// Runs `CLIENTS` clients in a closed loop for `LOAD_DURATION`.
fn run_clients(recorder: &Recorder) -> ClientStats {
    let thread = ClientThread::start().expect("a thread can be started");
    let workload = Workload::new(
        WorkloadKind::Register,
        Options { clients: CLIENTS, rate: 0, seed: 7, ..Options::default() },
    )
    .expect("the options are sound");
    let registers = SharedRegisters::default();
    let (stopper, stop) = watch::channel(false);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime can be built");
    runtime.block_on(async {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let client_index = ClientIndex { number, of: CLIENTS };
                let settings = DriverSettings {
                    retry: RetryPolicy::None,
                    operation_timeout: Duration::from_secs(1),
                    seed: 7,
                };
                let driver = ClientDriver::new(
                    Box::new(InMemoryClient(Arc::clone(&registers))),
                    recorder.handle(),
                    client_index,
                    settings,
                );
                thread.spawn(drive(driver, Box::new(workload.generator(number)), 0, stop.clone()))
            })
            .collect();
        tokio::time::sleep(LOAD_DURATION).await;
        stopper.send(true).expect("clients listen");
        let mut report = ClientStats::default();
        for client in clients {
            report.add(client.await.expect("no client panics"));
        }
        report
    })
}

fn check_recorded_history(path: &Path, report: &ClientStats) {
    let start = Instant::now();
    let file = BufReader::with_capacity(1 << 20, File::open(path).expect("it was closed"));
    let history = History::read(file).expect("it is a history");
    let ok = history
        .operations
        .iter()
        .filter(|operation| operation.outcome == RecordedOutcome::Ok)
        .count();
    assert_eq!(ok as u64, report.ok, "every operation is in the file, with both its lines");
    let results =
        check_objects(&history, ModelChoice::CasRegister, &linearizability::Options::default());
    let verdict = Verdict::merge(results.iter().map(|result| result.verdict()));
    println!(
        "judged    {:>10} keys in {:.2} s: {verdict}",
        results.len(),
        start.elapsed().as_secs_f64()
    );
    assert_eq!(verdict, Verdict::Valid);
}
