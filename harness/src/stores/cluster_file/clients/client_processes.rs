//! Starts the processes of a client program, and keeps some in reserve.
//!
//! A process is replaced after every unknown outcome, so a fault replaces many at once. Spare
//! processes let the clients go on while the fault is still active.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use litemap::LiteMap;
use serde_json::{Value, json};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::ClientProblem;
use squall_workloads::{
    ClientMicroOp, ClientOperation, ClientTransaction, TransactionWorkloadKind,
};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

use super::line_process::LineProcess;
use super::program_client::encode_operation;
use super::program_error::ClientProgramError;
use super::response::ProgramResponse;
use super::transactions;
use crate::stores::Member;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::leaders::LeaderTracker;
use crate::support::deadline::await_with_deadline;
use crate::support::secrets::{excerpt, hide};
use crate::support::tasks;

/// A key that is never written. A new process reads it to connect before the test starts.
const UNWRITTEN_KEY: &str = "squall-unwritten";

/// Time for a new process to read its first request; enough to start an interpreter under load.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Lowest timeout for the test request that a client process receives at start-up.
const FIRST_REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Pause before a process is started in place of one whose test request had an unknown outcome.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A node that responds within this time is neither paused nor waiting for a quorum.
const PROMPT_RESPONSE: Duration = Duration::from_millis(50);

/// Limit on spare processes starting at once during the run, when the nodes need the CPUs.
const MAX_CONCURRENT_REFILLS: usize = 2;

/// Time for a process to flush buffered output after its standard input is closed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Limit on processes starting at once; more would only slow each other down.
const MAX_CONCURRENT_STARTS: usize = 4;

/// The client processes of one run, and the settings needed to start more.
pub(in crate::stores::cluster_file) struct ClientProcessPool {
    command: String,
    variables: CommandVariables,
    path: String,
    files: PathBuf,
    /// File that collects the processes' standard error.
    log: Option<PathBuf>,
    pub(in crate::stores::cluster_file) leaders: LeaderTracker,
    /// Node names to send in requests instead of `n1`, `n2`, …; empty to keep those.
    node_aliases: Vec<String>,
    /// The transaction that is sent to each new process to check that it works. If `None`, a single
    /// read is sent instead.
    first_transaction: Option<ClientTransaction>,
    /// Processes that have started and are not yet assigned to a client.
    spare: Mutex<SpareProcesses>,
    /// The node that most recently gave a prompt response.
    responsive_node: Mutex<Option<String>>,
    /// Limits the starts for clients that found no spare process.
    start_permits: Semaphore,
    /// The nodes that serve clients.
    nodes: OnceLock<Vec<String>>,
    /// The `timeout` of a test request. Many programs keep it for all later requests on the same
    /// connection, so it is never shorter than that of an operation.
    first_timeout: Duration,
    /// Whether a test request has ever had a known outcome. Some programs do not implement it.
    answers_test_request: AtomicBool,
    /// Whether a process has ever responded with `keep` just after a timeout.
    has_sent_late_keep: AtomicBool,
    /// Processes with no request in flight, keyed by the client that last used them.
    idle: Mutex<LiteMap<String, Box<ClientProcess>>>,
}

#[derive(Default)]
struct SpareProcesses {
    ready: Vec<ClientProcess>,
    /// Number of processes that are being started to refill `ready`.
    n_starting: usize,
    /// The number up to which `ready` is refilled.
    n_wanted: usize,
}

impl ClientProcessPool {
    pub(in crate::stores::cluster_file) fn new(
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
            responsive_node: Mutex::default(),
            start_permits: Semaphore::new(MAX_CONCURRENT_STARTS),
            nodes: OnceLock::new(),
            first_timeout: FIRST_REQUEST_TIMEOUT_MIN,
            answers_test_request: AtomicBool::new(false),
            has_sent_late_keep: AtomicBool::new(false),
            idle: Mutex::default(),
        }
    }

    /// Makes the pool test each new process with a transaction that suits `workload`, instead of a
    /// single read. A transactional client program may support nothing else.
    pub(in crate::stores::cluster_file) fn with_startup_transaction(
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
            // The table may not exist yet.
            Some(TransactionWorkloadKind::Sql) => {
                Some(ClientTransaction::sql(&Arc::default(), (UNWRITTEN_KEY, 0), []))
            }
            Some(_) => Some(ClientTransaction::new([ClientMicroOp::Read { key: key() }])),
        };
        ClientProcessPool { first_transaction: first, ..self }
    }

    pub(in crate::stores::cluster_file) fn with_operation_timeout(
        self,
        timeout: Duration,
    ) -> ClientProcessPool {
        ClientProcessPool { first_timeout: timeout.max(FIRST_REQUEST_TIMEOUT_MIN), ..self }
    }

    /// Sets the node names to send in requests, in node order.
    pub(in crate::stores::cluster_file) fn with_node_aliases(
        self,
        node_aliases: Vec<String>,
    ) -> ClientProcessPool {
        ClientProcessPool { node_aliases, ..self }
    }

    /// Returns the name under which the client program knows `node`.
    pub(in crate::stores::cluster_file) fn node_alias<'a>(&'a self, node: &'a str) -> &'a str {
        let node_number = node.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        let told = node_number.and_then(|number| self.node_aliases.get(number.checked_sub(1)?));
        told.map_or(node, String::as_str)
    }

    /// Starts `n` spare processes, a few at a time.
    pub(in crate::stores::cluster_file) async fn start_spares(
        self: &Arc<Self>,
        nodes: &[Member],
        n: usize,
    ) -> Result<(), ClientProgramError> {
        let mut starts = JoinSet::new();
        self.nodes.get_or_init(|| nodes.iter().map(|node| node.id.clone()).collect());
        for node in nodes.iter().cycle().take(n) {
            let (programs, node) = (Arc::clone(self), node.id.clone());
            starts.spawn(async move { programs.start_usable(&node, 2).await });
            if starts.len() >= MAX_CONCURRENT_STARTS {
                self.add_spare_process(starts.join_next().await)?;
            }
        }
        while !starts.is_empty() {
            self.add_spare_process(starts.join_next().await)?;
        }
        Ok(())
    }

    pub(in crate::stores::cluster_file) fn add_spare_process(
        &self,
        join_result: Option<Result<ProcessStartResult, JoinError>>,
    ) -> Result<(), ClientProgramError> {
        if let Some(join_result) = join_result {
            let process = join_result.unwrap_or_else(|panic| Err(panic.to_string().into()))?;
            lock(&self.spare).ready.push(*process);
        }
        Ok(())
    }

    /// Keeps `n` spare processes ready from now on, by starting another whenever one is taken.
    pub(in crate::stores::cluster_file) fn keep_spares(&self, n: usize) {
        lock(&self.spare).n_wanted = n;
    }

    pub(in crate::stores::cluster_file) fn n_spares(&self) -> usize {
        lock(&self.spare).ready.len()
    }

    pub(in crate::stores::cluster_file) fn take_spare(
        self: &Arc<Self>,
    ) -> Option<Box<ClientProcess>> {
        let process = lock(&self.spare).ready.pop();
        self.refill_spares();
        process.map(Box::new)
    }

    /// Takes back the process that the client called `name` used last.
    pub(in crate::stores::cluster_file) fn take_idle(
        &self,
        name: &str,
    ) -> Option<Box<ClientProcess>> {
        lock(&self.idle).remove(name)
    }

    pub(in crate::stores::cluster_file) fn return_idle(
        &self,
        name: String,
        process: Box<ClientProcess>,
    ) {
        lock(&self.idle).insert(name, process);
    }

    /// Records that `node` responded to a request after `latency`.
    pub(in crate::stores::cluster_file) fn record_response(&self, node: &str, latency: Duration) {
        let mut responsive = lock(&self.responsive_node);
        if latency < PROMPT_RESPONSE && responsive.as_deref() != Some(node) {
            *responsive = Some(node.to_owned());
        }
    }

    /// Records that `node` has left a request unanswered, so that test requests go to another.
    pub(in crate::stores::cluster_file) fn record_silence(&self, node: &str) {
        let mut responsive = lock(&self.responsive_node);
        if responsive.as_deref() == Some(node) {
            *responsive = self.nodes_after(node).next().map(str::to_owned);
        }
    }

    pub(in crate::stores::cluster_file) fn has_sent_late_keep(&self) -> bool {
        self.has_sent_late_keep.load(Ordering::Relaxed)
    }

    /// Returns a process whose request has timed out, if it responds within `limit` that the outcome
    /// is unknown and that it wants to be kept. Otherwise the process is killed.
    pub(in crate::stores::cluster_file) async fn await_late_keep(
        &self,
        mut process: Box<ClientProcess>,
        limit: Duration,
    ) -> Option<Box<ClientProcess>> {
        let response = tokio::time::timeout(limit, process.read_response()).await;
        let is_kept = matches!(response, Ok(Ok(ProgramResponse::Unknown(_)))) && process.keep_alive;
        self.has_sent_late_keep.fetch_or(is_kept, Ordering::Relaxed);
        is_kept.then_some(process)
    }

    /// Returns the nodes that follow `node`, over and over.
    fn nodes_after(&self, node: &str) -> impl Iterator<Item = &str> + use<'_> {
        let nodes = self.nodes.get().map_or(&[][..], Vec::as_slice);
        let index = nodes.iter().position(|it| it == node).unwrap_or(0);
        nodes.iter().map(String::as_str).cycle().skip(index + 1)
    }

    fn refill_spares(self: &Arc<Self>) {
        let mut spare = lock(&self.spare);
        while spare.ready.len() + spare.n_starting < spare.n_wanted
            && spare.n_starting < MAX_CONCURRENT_REFILLS
        {
            spare.n_starting += 1;
            let pool = Arc::clone(self);
            tasks::spawn(async move {
                let first = pool.nodes.get().and_then(|nodes| nodes.first());
                let node = pool.responsive_node_or(first.map_or("n1", String::as_str));
                let started = pool.start_usable(&node, usize::MAX).await;
                let is_started = started.is_ok();
                let mut spare = lock(&pool.spare);
                spare.n_starting -= 1;
                spare.ready.extend(started.map(|process| *process));
                drop(spare);
                // After a failure, the next client that needs a process reports the error.
                if is_started {
                    pool.refill_spares();
                }
            });
        }
    }

    /// Waits for its turn and starts a process, unless a spare one has appeared by then. Unlimited
    /// starts would cause further timeouts on a busy machine, and so further starts.
    pub(in crate::stores::cluster_file) async fn obtain_replacement(
        self: &Arc<Self>,
        node: &str,
    ) -> ProcessStartResult {
        let _permit = self.start_permits.acquire().await;
        match self.take_spare() {
            Some(spare) => Ok(spare),
            // A client must be able to find out that the whole store hangs.
            None => self.start_usable(&self.responsive_node_or(node), 2).await,
        }
    }

    /// Returns the node for a test request, so that a new process does not wait for the node that
    /// timed out.
    fn responsive_node_or(&self, fallback: &str) -> String {
        lock(&self.responsive_node).clone().unwrap_or_else(|| fallback.to_owned())
    }

    /// Starts a process. If its test request has an unknown outcome, its connection may be broken.
    /// It is then replaced by one that asks the next node, up to `n_tries` processes in all.
    async fn start_usable(&self, first_node: &str, n_tries: usize) -> ProcessStartResult {
        let mut next_nodes = self.nodes_after(first_node).take(n_tries - 1);
        let mut node = first_node;
        loop {
            let (process, is_known) = self.start(node).await?;
            let is_implemented = self.answers_test_request.fetch_or(is_known, Ordering::Relaxed);
            match next_nodes.next() {
                Some(next) if is_implemented && !is_known && !process.keep_alive => node = next,
                _ => return Ok(process),
            }
            drop(process);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Starts a client process and waits until it answers a test request, which reads an unused
    /// key. Also returns whether the outcome of that request is known.
    async fn start(&self, node: &str) -> Result<(Box<ClientProcess>, bool), ClientProgramError> {
        let mut process = self.spawn()?;
        let (node, timeout) = (self.node_alias(node), self.first_timeout);
        let first = match &self.first_transaction {
            Some(transaction) => transactions::encode_request(transaction, node, timeout),
            None => encode_operation(&ClientOperation::read(UNWRITTEN_KEY), node, timeout),
        };
        let limit = AdaptiveDeadline::for_new_process(
            START_TIMEOUT + timeout,
            Some(process.lines.running.child.id()),
        );
        match await_with_deadline(&limit, process.send_request(&first)).await {
            None => Err(process.diagnose_timeout().await),
            Some(Err(error)) if error.problem == Some(ClientProblem::Ended) => {
                let complaint = process.lines.last_complaint().await;
                Err(error.with_complaint(": ", complaint))
            }
            Some(Err(error)) => Err(error),
            Some(Ok(ProgramResponse::Ok(value)))
                if self.first_transaction.is_none() && !is_empty_value(&value) =>
            {
                let value = hide(&value.to_string());
                Err(format!("the client program returned {value} for a key that was never written")
                    .into())
            }
            // Accept errors too: a partitioned node may refuse the read without any client bug.
            Some(Ok(response)) => Ok((process, !matches!(response, ProgramResponse::Unknown(_)))),
        }
    }

    fn spawn(&self) -> ProcessStartResult {
        static N_SPAWNED: AtomicU64 = AtomicU64::new(0);
        let shell = self.variables.shell(&self.command, &self.path, &self.files);
        Ok(Box::new(ClientProcess {
            lines: LineProcess::spawn(shell, self.log.as_deref())
                .map_err(|error| format!("cannot start the program: {error}"))?,
            serial: N_SPAWNED.fetch_add(1, Ordering::Relaxed),
            n_responses: 0,
            keep_alive: false,
            owes_response: false,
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
pub(in crate::stores::cluster_file) type ProcessStartResult =
    Result<Box<ClientProcess>, ClientProgramError>;

/// A running client program.
pub(in crate::stores::cluster_file) struct ClientProcess {
    lines: LineProcess,
    /// A number that no other process has.
    pub(in crate::stores::cluster_file) serial: u64,
    /// Number of responses read so far.
    n_responses: u64,
    /// Whether the process asked not to be restarted after an unknown outcome, by setting `keep` in
    /// its last response.
    pub(in crate::stores::cluster_file) keep_alive: bool,
    /// Whether a request has been sent, and its response has not been read.
    pub(in crate::stores::cluster_file) owes_response: bool,
}

impl ClientProcess {
    /// Sends one request line and reads one response line.
    pub(in crate::stores::cluster_file) async fn send_request(
        &mut self,
        line: &str,
    ) -> Result<ProgramResponse, ClientProgramError> {
        self.keep_alive = false;
        // Output that is already waiting would be mistaken for this request's response.
        let early = tokio::time::timeout(Duration::ZERO, self.lines.next_line()).await;
        if let Ok(Ok(Some(early))) = early {
            let early = excerpt(&early, 80);
            return Err(format!(
                "the program responded to request {} more than once: `{early}`",
                self.n_responses
            )
            .into());
        }
        let closed = || {
            ClientProgramError::new(ClientProblem::Ended, "it ended, or closed its standard input")
        };
        let input = self.lines.input.as_mut().ok_or_else(closed)?;
        input.write_all(format!("{line}\n").as_bytes()).await.map_err(|_| closed())?;
        self.owes_response = true;
        self.read_response().await
    }

    async fn read_response(&mut self) -> Result<ProgramResponse, ClientProgramError> {
        let response = self.lines.next_line().await;
        self.owes_response = false;
        let response = response.map_err(|error| error.to_string())?.ok_or_else(|| {
            ClientProgramError::new(ClientProblem::Ended, "it ended without sending a response")
        })?;
        self.n_responses += 1;
        let (answer, keep_alive) = ProgramResponse::parse(&response)
            .map_err(|error| format!("output line {}: {error}", self.n_responses))?;
        self.keep_alive = keep_alive;
        Ok(answer)
    }

    /// Returns an error that explains why the process has not responded. If it has not read the
    /// request yet, it is just slow. If it responds once its stdin is closed, it failed to flush
    /// its stdout.
    async fn diagnose_timeout(mut self) -> ClientProgramError {
        let unread =
            self.lines.input.as_ref().and_then(|input| rustix::io::ioctl_fionread(input).ok());
        let mut omission = "read its first request in time".to_owned();
        if unread.is_none_or(|bytes| bytes == 0) {
            self.lines.input = None;
            let pid = self.lines.running.child.id();
            let limit = AdaptiveDeadline::for_processes(FLUSH_TIMEOUT, [pid]);
            if let Some(Ok(Some(_))) = await_with_deadline(&limit, self.lines.next_line()).await {
                return "the program responded only after its standard input was closed; flush \
                        standard output after each line"
                    .to_owned()
                    .into();
            }
            omission = format!("respond in time to a read of `{UNWRITTEN_KEY}`");
        }
        let complaint = self.lines.last_complaint().await;
        let message = format!("a new process of the client program did not {omission}");
        ClientProgramError::new(ClientProblem::SlowStart, message)
            .with_complaint("; its last message: ", complaint)
    }

    pub(in crate::stores::cluster_file) fn is_running(&mut self) -> bool {
        self.lines.running.poll().is_ok_and(|ended| ended.is_none())
    }
}
