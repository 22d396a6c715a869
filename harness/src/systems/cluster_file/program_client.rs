//! A client implemented by an external program, which reads operations as JSON lines and writes one
//! response line for each.
//!
//! Each process is one client. It is killed after an unknown outcome, so that a late response is
//! never matched to the next request and no uncertain client state survives. Killing the process
//! does not cancel its request, which stays indeterminate in the history. A process that responds
//! with `keep` has no response in flight, so it continues with its sessions.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use litemap::LiteMap;
use serde_json::{Value, json};
use squall_checker::history::mark::REFUSED;
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::{
    BoxFuture, ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction,
    IdempotencyKey, ObservedValue, OperationArgument, OperationError, RequestResult, StoreClient,
    StoreRequest, TransactionWorkloadKind,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::{JoinError, JoinHandle, JoinSet};

use super::format::CommandVariables;
use super::http_client::{add_leader_hint_or_fail_read, parse_json_value};
use super::leaders::LeaderTracker;
use super::response::ProgramResponse;
use super::transactions;
use crate::deadline::await_with_deadline;
use crate::sandbox::user;
use crate::systems::Member;
use crate::tasks;

/// A key that is never written. A new process reads it to connect before the test starts.
const UNWRITTEN_KEY: &str = "squall-unwritten";

/// Error message for an operation that the client program did not answer by its deadline.
pub(crate) const OPERATION_TIMED_OUT: &str = "the client program did not answer in time";

/// Error message for a client program that starts too slowly, possibly because of machine load.
pub(super) const START_TIMED_OUT: &str = "timed out waiting for the response to the first request";

/// Extra time allowed for a response after the operation's deadline.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// Time for a new process to answer its first request; enough to start an interpreter under load.
const START_TIMEOUT: Duration = Duration::from_secs(6);

/// Timeout for the test request that a client process receives at start-up. It is sent in the
/// request's `timeout` field.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for a process to flush buffered output after its standard input is closed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Limit on processes starting at once; more would only slow each other down.
const MAX_CONCURRENT_STARTS: usize = 4;

/// The client processes of one run, and the settings needed to start more.
pub(super) struct ClientProcessPool {
    command: String,
    variables: CommandVariables,
    path: String,
    files: PathBuf,
    /// File that collects the processes' standard error.
    log: Option<PathBuf>,
    leaders: LeaderTracker,
    /// Node names to send in requests instead of `n1`, `n2`, …; empty to keep those.
    node_aliases: Vec<String>,
    /// The transaction that is sent to each new process to check that it works. If `None`, a single
    /// read is sent instead.
    first_transaction: Option<ClientTransaction>,
    /// Processes started before the workload, not yet assigned to a client.
    spare: Mutex<Vec<ClientProcess>>,
    /// Processes with no request in flight, keyed by the client that last used them.
    idle: Mutex<LiteMap<String, Box<ClientProcess>>>,
}

impl ClientProcessPool {
    pub(super) fn new(
        command: String,
        variables: CommandVariables,
        (search_path, work_dir): (String, PathBuf),
        stderr_log: Option<PathBuf>,
        leaders: LeaderTracker,
    ) -> ClientProcessPool {
        ClientProcessPool {
            command,
            variables,
            path: search_path,
            files: work_dir,
            log: stderr_log,
            leaders,
            node_aliases: Vec::new(),
            first_transaction: None,
            spare: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    /// Makes the pool test each new process with a transaction that suits `workload`, instead of a
    /// single read. A transactional client program may support nothing else.
    pub(super) fn with_startup_transaction(
        self,
        workload: Option<TransactionWorkloadKind>,
    ) -> ClientProcessPool {
        let key = || UNWRITTEN_KEY.into();
        let first = match workload {
            None | Some(TransactionWorkloadKind::Queue | TransactionWorkloadKind::Lock) => None,
            Some(TransactionWorkloadKind::ListAppend) => {
                Some(ClientTransaction::new([ClientMicroOp::ReadList { key: key() }]))
            }
            Some(TransactionWorkloadKind::Bank) => {
                Some(ClientTransaction::read_balances([key()], 0))
            }
            Some(_) => Some(ClientTransaction::new([ClientMicroOp::Read { key: key() }])),
        };
        ClientProcessPool { first_transaction: first, ..self }
    }

    /// Sets the node names to send in requests, in node order.
    pub(super) fn with_node_aliases(self, node_aliases: Vec<String>) -> ClientProcessPool {
        ClientProcessPool { node_aliases, ..self }
    }

    /// Returns the name under which the client program knows `node`.
    fn node_alias<'a>(&'a self, node: &'a str) -> &'a str {
        let node_number = node.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        let told = node_number.and_then(|number| self.node_aliases.get(number.checked_sub(1)?));
        told.map_or(node, String::as_str)
    }

    /// Starts `n` spare processes, a few at a time.
    pub(super) async fn start_spares(
        self: &Arc<Self>,
        nodes: &[Member],
        n: usize,
    ) -> Result<(), String> {
        let mut starts = JoinSet::new();
        for node in nodes.iter().cycle().take(n) {
            let (programs, node) = (Arc::clone(self), node.id.clone());
            starts.spawn(async move { programs.start(&node).await });
            if starts.len() >= MAX_CONCURRENT_STARTS {
                self.add_spare_process(starts.join_next().await)?;
            }
        }
        while !starts.is_empty() {
            self.add_spare_process(starts.join_next().await)?;
        }
        Ok(())
    }

    fn add_spare_process(
        &self,
        join_result: Option<Result<ProcessStartResult, JoinError>>,
    ) -> Result<(), String> {
        if let Some(join_result) = join_result {
            let process = join_result.unwrap_or_else(|panic| Err(panic.to_string()))?;
            lock(&self.spare).push(*process);
        }
        Ok(())
    }

    /// Starts a client process and waits until it answers a test request, which reads an unused
    /// key.
    async fn start(&self, node: &str) -> ProcessStartResult {
        let mut process = self.spawn()?;
        let node = self.node_alias(node);
        let first = match &self.first_transaction {
            Some(transaction) => {
                transactions::encode_request(transaction, node, FIRST_REQUEST_TIMEOUT)
            }
            None => {
                encode_operation(&ClientOperation::read(UNWRITTEN_KEY), node, FIRST_REQUEST_TIMEOUT)
            }
        };
        let limit = AdaptiveDeadline::for_processes(START_TIMEOUT, process.child.id());
        match await_with_deadline(&limit, process.send_request(&first)).await {
            None => Err(process.diagnose_timeout().await),
            Some(Err(error)) => Err(match self.last_stderr_line() {
                Some(complaint) if error.starts_with("it ended") => format!("{error}: {complaint}"),
                _ => error,
            }),
            Some(Ok(ProgramResponse::Ok(value)))
                if self.first_transaction.is_none() && !is_empty_value(&value) =>
            {
                Err(format!("the client program returned {value} for a key that was never written"))
            }
            // Accept errors too: a partitioned node may refuse the read without any client bug.
            Some(Ok(_)) => Ok(process),
        }
    }

    /// Returns the last non-empty line of the shared stderr log, cut to 200 characters.
    fn last_stderr_line(&self) -> Option<String> {
        let text = std::fs::read_to_string(self.log.as_ref()?).ok()?;
        let last = text.lines().rfind(|line| !line.trim().is_empty())?.trim();
        Some(last.chars().take(200).collect())
    }

    fn spawn(&self) -> ProcessStartResult {
        let log = self
            .log
            .as_ref()
            .and_then(|path| std::fs::File::options().create(true).append(true).open(path).ok());
        let mut command = Command::from(user::shell(&self.command));
        command
            .env_clear()
            .envs(self.variables.environment(&self.path))
            .current_dir(&self.files)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_or_else(Stdio::null, Stdio::from))
            .process_group(0);
        let mut child =
            command.spawn().map_err(|error| format!("cannot start the program: {error}"))?;
        let input = child.stdin.take().expect("stdin is piped");
        let output = child.stdout.take().expect("stdout is piped");
        let output = BufReader::new(output).lines();
        Ok(Box::new(ClientProcess {
            child,
            input: Some(input),
            output,
            n_responses: 0,
            keep_alive: false,
        }))
    }
}

/// Returns whether `value` is what an unwritten key reads as: null or an empty set.
fn is_empty_value(value: &Value) -> bool {
    value.is_null() || *value == json!([])
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}

/// A newly started client process, or the reason why starting it failed.
type ProcessStartResult = Result<Box<ClientProcess>, String>;

/// A running client program.
struct ClientProcess {
    child: Child,
    /// The process's standard input; `None` once it is closed.
    input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    /// Number of responses read so far.
    n_responses: u64,
    /// Whether the process asked not to be restarted after an unknown outcome, by setting `keep` in
    /// its last response.
    keep_alive: bool,
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        user::kill_group(self.child.id());
    }
}

impl ClientProcess {
    /// Sends one request line and reads one response line.
    async fn send_request(&mut self, line: &str) -> Result<ProgramResponse, String> {
        self.keep_alive = false;
        // Output that is already waiting would be mistaken for this request's response.
        let early = tokio::time::timeout(Duration::ZERO, self.output.next_line()).await;
        if let Ok(Ok(Some(early))) = early {
            let early: String = early.chars().take(80).collect();
            return Err(format!(
                "the program responded to request {} more than once: `{early}`",
                self.n_responses
            ));
        }
        let closed = || "it ended, or closed its standard input".to_owned();
        let input = self.input.as_mut().ok_or_else(closed)?;
        input.write_all(format!("{line}\n").as_bytes()).await.map_err(|_| closed())?;
        let response = self.output.next_line().await.map_err(|error| error.to_string())?;
        let response = response.ok_or_else(|| "it ended without sending a response".to_owned())?;
        self.n_responses += 1;
        let (answer, keep_alive) = ProgramResponse::parse(&response)
            .map_err(|error| format!("output line {}: {error}", self.n_responses))?;
        self.keep_alive = keep_alive;
        Ok(answer)
    }

    /// Returns a message that explains why the process has not responded. If it has not read the
    /// request yet, it is just slow. If it responds once its stdin is closed, it failed to flush
    /// its stdout.
    async fn diagnose_timeout(mut self) -> String {
        let unread = self.input.as_ref().and_then(|input| rustix::io::ioctl_fionread(input).ok());
        if unread.is_some_and(|bytes| bytes > 0) {
            return START_TIMED_OUT.into();
        }
        self.input = None;
        let limit = AdaptiveDeadline::for_processes(FLUSH_TIMEOUT, self.child.id());
        match await_with_deadline(&limit, self.output.next_line()).await {
            Some(Ok(Some(_))) => {
                "the program responded only after its standard input was closed; flush standard \
                 output after each line"
                    .into()
            }
            _ => START_TIMED_OUT.into(),
        }
    }

    fn is_running(&mut self) -> bool {
        self.child.try_wait().is_ok_and(|ended| ended.is_none())
    }
}

/// The state of the process behind a client.
enum ClientProgramState {
    /// The process has started and can take a request.
    Ready(Box<ClientProcess>),
    /// The process is starting in a background task, which survives client timeouts.
    Starting(JoinHandle<ProcessStartResult>),
    Missing,
}

/// A store client that forwards its requests to a client process.
pub(super) struct ProgramClient {
    programs: Arc<ClientProcessPool>,
    name: String,
    node: String,
    worker: ClientProgramState,
}

impl ProgramClient {
    pub(super) fn new(
        pool: Arc<ClientProcessPool>,
        client_name: &str,
        node: &str,
    ) -> ProgramClient {
        // A client that moves to another node keeps its process, with its connections.
        let known = lock(&pool.idle).remove(client_name);
        let process = known.or_else(|| lock(&pool.spare).pop().map(Box::new));
        let worker = process.map_or(ClientProgramState::Missing, ClientProgramState::Ready);
        ProgramClient { programs: pool, name: client_name.into(), node: node.into(), worker }
    }

    /// Drops the current process and starts a new one in the background.
    pub(super) fn restart_process(&mut self) {
        let (programs, node) = (Arc::clone(&self.programs), self.node.clone());
        self.worker =
            ClientProgramState::Starting(tasks::spawn(async move { programs.start(&node).await }));
    }

    /// Sends one request line to the client process and returns its response.
    ///
    /// # Errors
    /// If the outcome is unknown, because the process timed out or broke the protocol.
    pub(super) async fn send_request(
        &mut self,
        request: &str,
        deadline: Duration,
    ) -> Result<ProgramResponse, OperationError> {
        let ClientProgramState::Ready(process) = &mut self.worker else {
            return Ok(ProgramResponse::Failed("the client program is not running".into()));
        };
        match tokio::time::timeout(deadline + GRACE_PERIOD, process.send_request(request)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(OperationError::new("client", error)),
            Err(_) => Err(OperationError::new("timeout", OPERATION_TIMED_OUT)),
        }
    }

    /// Replaces the client process after an unknown outcome, so that a late response is not taken
    /// as the answer to the next request. A process that asked to be kept running is left alone.
    pub(super) fn abandon_process(&mut self) {
        // A process that is still starting has no operation in flight.
        if matches!(&self.worker, ClientProgramState::Ready(process) if !process.keep_alive) {
            self.restart_process();
        }
    }

    /// Waits until a process is running, starting one if necessary.
    pub(super) async fn ensure_running(&mut self) -> Result<(), String> {
        if let ClientProgramState::Ready(process) = &mut self.worker
            && process.is_running()
        {
            return Ok(());
        }
        if !matches!(self.worker, ClientProgramState::Starting(_)) {
            self.restart_process();
        }
        if let ClientProgramState::Starting(start) = &mut self.worker {
            let started = start.await.unwrap_or_else(|panic| Err(panic.to_string()));
            self.worker = ClientProgramState::Missing;
            self.worker = ClientProgramState::Ready(started?);
        }
        Ok(())
    }
}

impl Drop for ProgramClient {
    fn drop(&mut self) {
        if let ClientProgramState::Ready(process) =
            std::mem::replace(&mut self.worker, ClientProgramState::Missing)
        {
            lock(&self.programs.idle).insert(std::mem::take(&mut self.name), process);
        }
    }
}

/// Encodes an operation as the JSON line that a client program reads.
fn encode_operation(operation: &ClientOperation, node: &str, deadline: Duration) -> String {
    let is_delete =
        operation.f == ClientFunction::Write && operation.argument == OperationArgument::None;
    let mut line = json!({
        "f": if is_delete { "delete" } else { operation.f.name() },
        "type": object_type(operation.f),
        "key": &*operation.key,
        "node": node,
        "timeout": deadline.as_secs_f64(),
    });
    match operation.argument {
        OperationArgument::None => {}
        OperationArgument::Value(value) => line["value"] = value.into(),
        OperationArgument::Pair(expected, new) => line["value"] = json!([expected, new]),
    }
    line.to_string()
}

/// Returns the request's `type` field: the kind of object that `f` operates on.
fn object_type(f: ClientFunction) -> &'static str {
    match f {
        ClientFunction::Read | ClientFunction::Write | ClientFunction::Cas => "register",
        ClientFunction::Increment | ClientFunction::ReadCounter => "counter",
        ClientFunction::AddElement | ClientFunction::ReadSet => "set",
    }
}

impl StoreClient for ProgramClient {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            self.ensure_running().await.map_err(|error| OperationError::new("client", error))
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let node = self.programs.node_alias(&self.node);
            let line = match request {
                StoreRequest::Operation(operation) => encode_operation(operation, node, deadline),
                StoreRequest::Transaction(it) => transactions::encode_request(it, node, deadline),
            };
            let answer = self.send_request(&line, deadline).await;
            let (outcome, seen) = match (answer, request) {
                (Err(note), _) => (ClientOutcome::Unknown(note), Vec::new()),
                (Ok(answer), StoreRequest::Operation(it)) => (to_outcome(it, answer), Vec::new()),
                (Ok(answer), StoreRequest::Transaction(it)) => {
                    transactions::to_completion(it, answer)
                }
            };
            if matches!(outcome, ClientOutcome::Unknown(_)) {
                self.abandon_process();
            }
            (add_leader_hint_or_fail_read(request, outcome, &self.programs.leaders), seen)
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.abandon_process();
    }
}

fn to_outcome(operation: &ClientOperation, answer: ProgramResponse) -> ClientOutcome {
    match answer {
        ProgramResponse::Ok(value) if operation.f.is_read_only() => {
            ClientOutcome::Ok(parse_json_value(&value))
        }
        ProgramResponse::Ok(_) => ClientOutcome::Ok(ObservedValue::Nothing),
        ProgramResponse::Differs(value) if operation.f == ClientFunction::Cas => {
            ClientOutcome::Failed(OperationError::cas_mismatch(parse_json_value(&value)))
        }
        ProgramResponse::Differs(_) => ClientOutcome::Unknown(OperationError::new(
            "client",
            "the response `differs` is valid only for a `cas` operation",
        )),
        ProgramResponse::Failed(why) => ClientOutcome::Failed(OperationError::new(REFUSED, why)),
        ProgramResponse::Unknown(why) => {
            ClientOutcome::Unknown(OperationError::new("unknown", why))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_outlives_an_unknown_outcome_only_if_it_asks_to() {
        for (keep, expected) in [("true", "3"), ("false", "2")] {
            let script = format!(
                r#"n=0; while read line; do n=$((n+1)); echo "{{\"unknown\":\"$n\",\"keep\":{keep}}}"; done"#
            );
            let place = ("/usr/bin:/bin".to_owned(), PathBuf::from("/"));
            let programs = ClientProcessPool::new(
                script,
                CommandVariables::default(),
                place,
                None,
                LeaderTracker::default(),
            );
            let mut client = ProgramClient::new(Arc::new(programs), "c", "n1");
            let request = StoreRequest::Operation(ClientOperation::read("k"));
            let mut last_outcome = String::new();
            for _ in 0..2 {
                client.ensure_running().await.expect("a shell starts");
                let (outcome, _) = client.perform(&request, Duration::from_secs(30)).await;
                last_outcome = format!("{outcome:?}");
                client.abandon();
            }
            // The count includes the request that is sent when the process starts.
            assert!(last_outcome.contains(&format!("\"{expected}\"")), "{keep}: {last_outcome}");
        }
    }

    #[test]
    fn an_operation_names_its_type_and_its_node() {
        let cas = ClientOperation::new(ClientFunction::Cas, "k", OperationArgument::Pair(None, 3));
        let line: Value =
            serde_json::from_str(&encode_operation(&cas, "n2", Duration::from_millis(500)))
                .unwrap();
        let expected = json!({
            "f": "cas", "type": "register", "key": "k", "node": "n2", "timeout": 0.5, "value": [null, 3],
        });
        assert_eq!(line, expected);
    }

    #[test]
    fn only_a_compare_and_set_can_differ() {
        let read = ClientOperation::read("k");
        assert!(matches!(
            to_outcome(&read, ProgramResponse::Differs(json!(1))),
            ClientOutcome::Unknown(_)
        ));
        let cas =
            ClientOperation::new(ClientFunction::Cas, "k", OperationArgument::Pair(Some(1), 3));
        let ClientOutcome::Failed(note) = to_outcome(&cas, ProgramResponse::Differs(json!(2)))
        else {
            panic!("it changed nothing");
        };
        assert_eq!(note.seen, Some(ObservedValue::Number(2)));
    }
}
