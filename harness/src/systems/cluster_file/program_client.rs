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
use squall_nemeses::patience::Patience;
use squall_workloads::{
    Argument, BoxFuture, Ended, ErrorNote, Function, Micro, Operation, Outcome, Request, Seen,
    Stamp, StoreClient, Transaction, TransactionKind,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::{JoinError, JoinHandle, JoinSet};

use super::answer::Answer;
use super::format::Variables;
use super::http_client::{seen_in, settled};
use super::leaders::Leaders;
use super::transactions;
use crate::patience::within;
use crate::sandbox::user;
use crate::systems::Member;
use crate::tasks;

/// A key that is never written. A new process reads it to connect before the test starts.
const UNWRITTEN: &str = "squall-unwritten";

/// Error message for an operation that the client program did not answer by its deadline.
pub(crate) const CUT_SHORT: &str = "the client program did not answer in time";

/// Error message for a client program that starts too slowly, possibly because of machine load.
pub(super) const SILENT: &str = "timed out waiting for the response to the first request";

/// Extra time allowed for a response after the operation's deadline.
const LATE: Duration = Duration::from_millis(100);

/// Time for a new process to answer its first request; enough to start an interpreter under load.
const START_BOUND: Duration = Duration::from_secs(6);

/// The `timeout` value sent to a new process in its first request.
const QUESTION_BOUND: Duration = Duration::from_secs(1);

/// Time for a process to flush buffered output after its standard input is closed.
const BUFFER_BOUND: Duration = Duration::from_secs(1);

/// Limit on processes starting at once; more would only slow each other down.
const STARTS_AT_ONCE: usize = 4;

/// The client processes of one run, and the settings needed to start more.
pub(super) struct Programs {
    command: String,
    variables: Variables,
    path: String,
    files: PathBuf,
    /// File that collects the processes' standard error.
    log: Option<PathBuf>,
    leaders: Leaders,
    /// Node names to send in requests instead of `n1`, `n2`, …; empty to keep those.
    told: Vec<String>,
    /// First request for a new process in transactional workloads; `None` for a plain read.
    first: Option<Transaction>,
    /// Processes started before the workload, not yet assigned to a client.
    spare: Mutex<Vec<Process>>,
    /// Processes with no request in flight, keyed by the client that last used them.
    idle: Mutex<LiteMap<String, Box<Process>>>,
}

impl Programs {
    pub(super) fn new(
        command: String,
        variables: Variables,
        (path, files): (String, PathBuf),
        log: Option<PathBuf>,
        leaders: Leaders,
    ) -> Programs {
        Programs {
            command,
            variables,
            path,
            files,
            log,
            leaders,
            told: Vec::new(),
            first: None,
            spare: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    /// Makes the first request a transaction of this kind, as the program may support nothing else.
    pub(super) fn asked_first(self, kind: Option<TransactionKind>) -> Programs {
        let key = || UNWRITTEN.into();
        let first = match kind {
            None | Some(TransactionKind::Queue | TransactionKind::Lock) => None,
            Some(TransactionKind::ListAppend) => {
                Some(Transaction::new([Micro::ReadList { key: key() }]))
            }
            Some(TransactionKind::Bank) => Some(Transaction::balances([key()], 0)),
            Some(_) => Some(Transaction::new([Micro::Read { key: key() }])),
        };
        Programs { first, ..self }
    }

    /// Sets the node names to send in requests, in node order.
    pub(super) fn telling(self, told: Vec<String>) -> Programs {
        Programs { told, ..self }
    }

    /// Returns the name under which the client program knows `node`.
    fn told<'a>(&'a self, node: &'a str) -> &'a str {
        let place = node.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        let told = place.and_then(|number| self.told.get(number.checked_sub(1)?));
        told.map_or(node, String::as_str)
    }

    /// Starts `n` spare processes, a few at a time.
    pub(super) async fn stock(self: &Arc<Self>, nodes: &[Member], n: usize) -> Result<(), String> {
        let mut starts = JoinSet::new();
        for node in nodes.iter().cycle().take(n) {
            let (programs, node) = (Arc::clone(self), node.id.clone());
            starts.spawn(async move { programs.start(&node).await });
            if starts.len() >= STARTS_AT_ONCE {
                self.keep(starts.join_next().await)?;
            }
        }
        while !starts.is_empty() {
            self.keep(starts.join_next().await)?;
        }
        Ok(())
    }

    fn keep(&self, started: Option<Result<Started, JoinError>>) -> Result<(), String> {
        if let Some(started) = started {
            let process = started.unwrap_or_else(|panic| Err(panic.to_string()))?;
            lock(&self.spare).push(*process);
        }
        Ok(())
    }

    /// Starts a process and waits for its response to a read of a key that is never written.
    async fn start(&self, node: &str) -> Started {
        let mut process = self.spawn()?;
        let node = self.told(node);
        let first = match &self.first {
            Some(transaction) => transactions::question(transaction, node, QUESTION_BOUND),
            None => line(&Operation::read(UNWRITTEN), node, QUESTION_BOUND),
        };
        let limit = Patience::with(START_BOUND, process.child.id());
        match within(&limit, process.ask(&first)).await {
            None => Err(process.why_silent().await),
            Some(Err(error)) => Err(match self.last_complaint() {
                Some(complaint) if error.starts_with("it ended") => format!("{error}: {complaint}"),
                _ => error,
            }),
            Some(Ok(Answer::Ok(value))) if self.first.is_none() && !is_nothing(&value) => {
                Err(format!("the client program returned {value} for a key that was never written"))
            }
            // Accept errors too: a partitioned node may refuse the read, which is no client bug.
            Some(Ok(_)) => Ok(process),
        }
    }

    /// Returns the last non-empty line of the shared stderr log, cut to 200 characters.
    fn last_complaint(&self) -> Option<String> {
        let text = std::fs::read_to_string(self.log.as_ref()?).ok()?;
        let last = text.lines().rfind(|line| !line.trim().is_empty())?.trim();
        Some(last.chars().take(200).collect())
    }

    fn spawn(&self) -> Started {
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
        let input = child.stdin.take().expect("its input was asked to be a pipe");
        let output = child.stdout.take().expect("its output was asked to be a pipe");
        let output = BufReader::new(output).lines();
        Ok(Box::new(Process { child, input: Some(input), output, answered: 0, stays: false }))
    }
}

/// Returns whether `value` is what an unwritten key reads as: null or an empty set.
fn is_nothing(value: &Value) -> bool {
    value.is_null() || *value == json!([])
}

fn lock<T>(what: &Mutex<T>) -> MutexGuard<'_, T> {
    what.lock().expect("no holder of this lock panics")
}

/// A newly started client process, or the reason why starting it failed.
type Started = Result<Box<Process>, String>;

/// A running client program.
struct Process {
    child: Child,
    /// The process's standard input; `None` once it is closed.
    input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    /// Number of responses read so far.
    answered: u64,
    /// Whether the last response set `keep`, so that the process survives an unknown outcome.
    stays: bool,
}

impl Drop for Process {
    fn drop(&mut self) {
        user::kill_group(self.child.id());
    }
}

impl Process {
    /// Sends one request line and reads one response line.
    async fn ask(&mut self, line: &str) -> Result<Answer, String> {
        self.stays = false;
        // Output that is already waiting would be mistaken for this request's response.
        let early = tokio::time::timeout(Duration::ZERO, self.output.next_line()).await;
        if let Ok(Ok(Some(early))) = early {
            let early: String = early.chars().take(80).collect();
            return Err(format!(
                "the program responded to request {} more than once: `{early}`",
                self.answered
            ));
        }
        let closed = || "it ended, or closed its standard input".to_owned();
        let input = self.input.as_mut().ok_or_else(closed)?;
        input.write_all(format!("{line}\n").as_bytes()).await.map_err(|_| closed())?;
        let said = self.output.next_line().await.map_err(|error| error.to_string())?;
        let said = said.ok_or_else(|| "it ended without sending a response".to_owned())?;
        self.answered += 1;
        let (answer, stays) = Answer::parse(&said)
            .map_err(|error| format!("output line {}: {error}", self.answered))?;
        self.stays = stays;
        Ok(answer)
    }

    /// Explains why the process has not responded. If it responds once its input is closed, it
    /// buffers its output; if it has not even read the request, it is just slow.
    async fn why_silent(mut self) -> String {
        let unread = self.input.as_ref().and_then(|input| rustix::io::ioctl_fionread(input).ok());
        if unread.is_some_and(|bytes| bytes > 0) {
            return SILENT.into();
        }
        self.input = None;
        let limit = Patience::with(BUFFER_BOUND, self.child.id());
        match within(&limit, self.output.next_line()).await {
            Some(Ok(Some(_))) => {
                "the program responded only after its standard input was closed; flush standard \
                 output after each line"
                    .into()
            }
            _ => SILENT.into(),
        }
    }

    fn is_running(&mut self) -> bool {
        self.child.try_wait().is_ok_and(|ended| ended.is_none())
    }
}

/// The state of the process behind a client.
enum Worker {
    /// The process has started and can take a request.
    Ready(Box<Process>),
    /// The process is starting in a background task, which survives client timeouts.
    Starting(JoinHandle<Started>),
    Missing,
}

/// A store client that forwards its requests to a client process.
pub(super) struct ProgramClient {
    programs: Arc<Programs>,
    name: String,
    node: String,
    worker: Worker,
}

impl ProgramClient {
    pub(super) fn new(programs: Arc<Programs>, name: &str, node: &str) -> ProgramClient {
        // A client that moves to another node keeps its process, with its connections.
        let known = lock(&programs.idle).remove(name);
        let process = known.or_else(|| lock(&programs.spare).pop().map(Box::new));
        let worker = process.map_or(Worker::Missing, Worker::Ready);
        ProgramClient { programs, name: name.into(), node: node.into(), worker }
    }

    /// Drops the current process and starts a new one in the background.
    pub(super) fn replace(&mut self) {
        let (programs, node) = (Arc::clone(&self.programs), self.node.clone());
        self.worker = Worker::Starting(tasks::spawn(async move { programs.start(&node).await }));
    }

    /// Sends one request line to the client process and returns its response.
    ///
    /// # Errors
    /// If the outcome is unknown, because the process timed out or broke the protocol.
    pub(super) async fn ask(
        &mut self,
        question: &str,
        deadline: Duration,
    ) -> Result<Answer, ErrorNote> {
        let Worker::Ready(process) = &mut self.worker else {
            return Ok(Answer::Failed("the client program is not running".into()));
        };
        match tokio::time::timeout(deadline + LATE, process.ask(question)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(ErrorNote::new("client", error)),
            Err(_) => Err(ErrorNote::new("timeout", CUT_SHORT)),
        }
    }

    /// Replaces the process, which may still send a late response, unless it asked to be kept.
    pub(super) fn forget(&mut self) {
        // A process that is still starting has no operation in flight.
        if matches!(&self.worker, Worker::Ready(process) if !process.stays) {
            self.replace();
        }
    }

    /// Waits until a process is running, starting one if necessary.
    pub(super) async fn ready(&mut self) -> Result<(), String> {
        if let Worker::Ready(process) = &mut self.worker
            && process.is_running()
        {
            return Ok(());
        }
        if !matches!(self.worker, Worker::Starting(_)) {
            self.replace();
        }
        if let Worker::Starting(start) = &mut self.worker {
            let started = start.await.unwrap_or_else(|panic| Err(panic.to_string()));
            self.worker = Worker::Missing;
            self.worker = Worker::Ready(started?);
        }
        Ok(())
    }
}

impl Drop for ProgramClient {
    fn drop(&mut self) {
        if let Worker::Ready(process) = std::mem::replace(&mut self.worker, Worker::Missing) {
            lock(&self.programs.idle).insert(std::mem::take(&mut self.name), process);
        }
    }
}

/// Encodes an operation as the JSON line that a client program reads.
fn line(operation: &Operation, node: &str, deadline: Duration) -> String {
    let is_delete = operation.f == Function::Write && operation.argument == Argument::None;
    let mut line = json!({
        "f": if is_delete { "delete" } else { operation.f.name() },
        "type": type_of(operation.f),
        "key": &*operation.key,
        "node": node,
        "timeout": deadline.as_secs_f64(),
    });
    match operation.argument {
        Argument::None => {}
        Argument::Value(value) => line["value"] = value.into(),
        Argument::Pair(expected, new) => line["value"] = json!([expected, new]),
    }
    line.to_string()
}

/// Returns the request's `type` field: the kind of object that `f` operates on.
fn type_of(f: Function) -> &'static str {
    match f {
        Function::Read | Function::Write | Function::Cas => "register",
        Function::Increment | Function::ReadCounter => "counter",
        Function::AddElement | Function::ReadSet => "set",
    }
}

impl StoreClient for ProgramClient {
    fn prepare<'a>(
        &'a mut self,
        _request: &'a Request,
        _stamp: Stamp,
        _deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        Box::pin(async move { self.ready().await.map_err(|error| ErrorNote::new("client", error)) })
    }

    fn perform<'a>(&'a mut self, request: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended> {
        Box::pin(async move {
            let node = self.programs.told(&self.node);
            let question = match request {
                Request::Operation(operation) => line(operation, node, deadline),
                Request::Transaction(it) => transactions::question(it, node, deadline),
            };
            let answer = self.ask(&question, deadline).await;
            let (outcome, seen) = match (answer, request) {
                (Err(note), _) => (Outcome::Unknown(note), Vec::new()),
                (Ok(answer), Request::Operation(it)) => (concluded(it, answer), Vec::new()),
                (Ok(answer), Request::Transaction(it)) => transactions::concluded(it, answer),
            };
            if matches!(outcome, Outcome::Unknown(_)) {
                self.forget();
            }
            (settled(request, outcome, &self.programs.leaders), seen)
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.forget();
    }
}

fn concluded(operation: &Operation, answer: Answer) -> Outcome {
    match answer {
        Answer::Ok(value) if operation.f.changes_nothing() => Outcome::Ok(seen_in(&value)),
        Answer::Ok(_) => Outcome::Ok(Seen::Nothing),
        Answer::Differs(value) if operation.f == Function::Cas => {
            Outcome::Failed(ErrorNote::mismatch(seen_in(&value)))
        }
        Answer::Differs(_) => Outcome::Unknown(ErrorNote::new(
            "client",
            "the response `differs` is valid only for a `cas` operation",
        )),
        Answer::Failed(why) => Outcome::Failed(ErrorNote::new(REFUSED, why)),
        Answer::Unknown(why) => Outcome::Unknown(ErrorNote::new("unknown", why)),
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
            let programs =
                Programs::new(script, Variables::default(), place, None, Leaders::default());
            let mut client = ProgramClient::new(Arc::new(programs), "c", "n1");
            let request = Request::Operation(Operation::read("k"));
            let mut said = String::new();
            for _ in 0..2 {
                client.ready().await.expect("a shell starts");
                let (outcome, _) = client.perform(&request, Duration::from_secs(30)).await;
                said = format!("{outcome:?}");
                client.abandon();
            }
            // The count includes the request that is sent when the process starts.
            assert!(said.contains(&format!("\"{expected}\"")), "{keep}: {said}");
        }
    }

    #[test]
    fn an_operation_names_its_type_and_its_node() {
        let cas = Operation::new(Function::Cas, "k", Argument::Pair(None, 3));
        let line: Value =
            serde_json::from_str(&line(&cas, "n2", Duration::from_millis(500))).unwrap();
        let expected = json!({
            "f": "cas", "type": "register", "key": "k", "node": "n2", "timeout": 0.5, "value": [null, 3],
        });
        assert_eq!(line, expected);
    }

    #[test]
    fn only_a_compare_and_set_can_differ() {
        let read = Operation::read("k");
        assert!(matches!(concluded(&read, Answer::Differs(json!(1))), Outcome::Unknown(_)));
        let cas = Operation::new(Function::Cas, "k", Argument::Pair(Some(1), 3));
        let Outcome::Failed(note) = concluded(&cas, Answer::Differs(json!(2))) else {
            panic!("it changed nothing");
        };
        assert_eq!(note.seen, Some(Seen::Number(2)));
    }
}
