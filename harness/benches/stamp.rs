//! Measures by how much an operation's recorded interval exceeds the time the server spent on it.
//! Ten clients send a total of 1,000 requests per second to an echo server on loopback, which
//! measures how long it delays each reply. The history is then compared with those measurements.
//!
//! The target is a median below 50 us. The excess consists of the loopback latency and the client's
//! wake-up time.
#![allow(clippy::print_stdout)]

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use squall::testing::ClientThread;
use squall::testing::StoreClient;
use squall::testing::{ClientDriver, ClientIndex, DriverSettings, drive};
use squall::testing::{Recorder, RunClock};
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Outcome as RecordedOutcome};
use squall_workloads::{
    BoxFuture, ClientOutcome, IdempotencyKey, ObservedValue, OperationArgument, OperationError,
    Options, RequestResult, RetryPolicy, StoreRequest, Workload, WorkloadKind,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

const TARGET_US: f64 = 50.0;
const CLIENTS: u32 = 10;
const RATE: u32 = 1_000;
const LOAD_DURATION: Duration = Duration::from_secs(5);

/// Server-side delay of each reply in nanoseconds, keyed by the written value.
type ReplyDelays = HashMap<i64, u64>;

/// A client that sends each written value and waits for the echo. Reads are sent as 0.
struct EchoClient {
    server: SocketAddr,
    stream: Option<tokio::net::TcpStream>,
}

impl StoreClient for EchoClient {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            if self.stream.is_none() {
                let connected = tokio::net::TcpStream::connect(self.server).await;
                let stream = connected
                    .map_err(|error| OperationError::new("unreachable", error.to_string()))?;
                stream
                    .set_nodelay(true)
                    .map_err(|error| OperationError::new("socket", error.to_string()))?;
                self.stream = Some(stream);
            }
            Ok(())
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let stream = self.stream.as_mut().expect("it was prepared");
            let mut buffer = match request.operation().map(|it| it.argument) {
                Ok(OperationArgument::Value(value)) => value.to_be_bytes(),
                _ => [0; 8],
            };
            let echoed = async {
                stream.write_all(&buffer).await?;
                stream.read_exact(&mut buffer).await
            };
            let outcome = match echoed.await {
                Ok(_) => ClientOutcome::Ok(ObservedValue::Nothing),
                Err(error) => {
                    ClientOutcome::Unknown(OperationError::new("connection", error.to_string()))
                }
            };
            (outcome, Vec::new())
        })
    }

    fn node(&self) -> &str {
        "n1"
    }

    fn abandon(&mut self) {
        self.stream = None;
    }
}

/// A request whose reply the server is delaying.
struct DelayedRequest {
    value: i64,
    received: Instant,
    until: Instant,
}

/// Echoes each request after 0.5 to 2 ms, until all clients have disconnected. Busy-polls so that
/// the server's wake-up time is not attributed to the clients.
fn run_echo_server(listener: &TcpListener) -> ReplyDelays {
    let mut streams: Vec<(TcpStream, Option<DelayedRequest>)> = (0..CLIENTS)
        .map(|_| {
            let (stream, _) = listener.accept().expect("clients connect");
            stream.set_nodelay(true).expect("a connected socket takes options");
            stream.set_nonblocking(true).expect("a connected socket takes options");
            (stream, None)
        })
        .collect();
    let mut delays = ReplyDelays::new();
    while !streams.is_empty() {
        streams.retain_mut(|(stream, pending)| match pending {
            Some(request) if Instant::now() >= request.until => {
                let delay_ns = request.received.elapsed().as_nanos();
                delays.insert(request.value, u64::try_from(delay_ns).expect("not centuries"));
                let sent = stream.write_all(&request.value.to_be_bytes());
                *pending = None;
                sent.is_ok()
            }
            Some(_) => true,
            None => poll_request(stream, pending),
        });
    }
    delays
}

/// Polls `stream` for a request. Returns `false` if the client has disconnected.
fn poll_request(stream: &mut TcpStream, pending: &mut Option<DelayedRequest>) -> bool {
    let mut buffer = [0u8; 8];
    match stream.read(&mut buffer) {
        Ok(8) => {
            let (received, value) = (Instant::now(), i64::from_be_bytes(buffer));
            let delay = Duration::from_micros(500 + value.unsigned_abs() * 37 % 1_500);
            *pending = Some(DelayedRequest { value, received, until: received + delay });
            true
        }
        Ok(0) => false,
        Ok(_) => panic!("loopback tore eight bytes apart"),
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    }
}

fn main() {
    let dir = tempfile::TempDir::new_in(env!("CARGO_TARGET_TMPDIR"))
        .expect("the build folder can be written");
    let path = dir.path().join("history.jsonl");
    let header =
        serde_json::from_str(r#"{"squall_history":1}"#).expect("every other field has a default");
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let address = listener.local_addr().expect("it is bound");
    let server = std::thread::spawn(move || run_echo_server(&listener));
    let recorder =
        Recorder::create(&path, &header, RunClock::start()).expect("the folder is empty");
    run_clients(&recorder, address);
    recorder.close().expect("the file can be written");
    let delays = server.join().expect("the server does not panic");

    let mut excess_ns = interval_excess_ns(&path, &delays);
    excess_ns.sort_unstable();
    let n = excess_ns.len();
    assert!(n >= 1_000, "only {n} writes were measured");
    let us = |permille: usize| excess_ns[(n - 1) * permille / 1000] as f64 / 1e3;
    println!(
        "recorded interval minus time held by the server, {n} operations, {CLIENTS} clients, {RATE} per second in all"
    );
    println!("median {:>8.1} us (wanted: under {TARGET_US})", us(500));
    println!("p90    {:>8.1} us", us(900));
    println!("p99    {:>8.1} us", us(990));
    println!("least  {:>8.1} us", us(0));
    assert!(excess_ns[0] >= 0, "an interval is shorter than what it contains");
    assert!(us(500) < TARGET_US, "the median is {:.1} us, under {TARGET_US} is wanted", us(500));
}

fn run_clients(recorder: &Recorder, server: SocketAddr) {
    let thread = ClientThread::start().expect("a thread can be started");
    // Only writes are sent, because a write's unique value identifies it.
    let options =
        Options { clients: CLIENTS, rate: RATE, reads_percent: 0, seed: 7, ..Options::default() };
    let workload = Workload::new(WorkloadKind::Register, options).expect("the options are sound");
    let (stopper, stop) = watch::channel(false);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime can be built");
    runtime.block_on(async {
        let start_ns = recorder.handle().clock().now_ns();
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let settings = DriverSettings {
                    retry: RetryPolicy::None,
                    operation_timeout: Duration::from_secs(1),
                    seed: 7,
                };
                let client = Box::new(EchoClient { server, stream: None });
                let driver = ClientDriver::new(
                    client,
                    recorder.handle(),
                    ClientIndex { number, of: CLIENTS },
                    settings,
                );
                thread.spawn(drive(
                    driver,
                    Box::new(workload.generator(number)),
                    start_ns,
                    stop.clone(),
                ))
            })
            .collect();
        tokio::time::sleep(LOAD_DURATION).await;
        stopper.send(true).expect("clients listen");
        for client in clients {
            client.await.expect("no client panics");
        }
    });
}

/// Returns each write's recorded interval minus its server-side delay, in nanoseconds.
fn interval_excess_ns(path: &Path, delays: &ReplyDelays) -> Vec<i64> {
    let file = BufReader::new(File::open(path).expect("it was closed"));
    let history = History::read(file).expect("it is a history");
    let writes = history.operations.iter().filter(|operation| {
        operation.f == OpFunction::Write && operation.outcome == RecordedOutcome::Ok
    });
    writes
        .map(|write| {
            let value = write.argument.integer().expect("every value is a number");
            let interval_ns = write.returned_ns().expect("it is ok") - write.invoked_ns;
            i64::try_from(interval_ns).expect("not centuries")
                - i64::try_from(delays[&value]).expect("not centuries")
        })
        .collect()
}
