//! A client implemented by an external program, which reads operations as JSON lines and writes one
//! response line for each.
//!
//! Each process is one client. It is killed after an unknown outcome, so that a late response is
//! never matched to the next request and no uncertain client state survives. Killing the process
//! does not cancel its request, which stays indeterminate in the history. A process that responds
//! with `keep` has no response in flight, so it continues with its sessions. A program's own timeout
//! ends just after Squall's, so that response may also come within a grace period.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use squall_checker::history::mark::REFUSED;
use squall_workloads::ClientProblem;
use squall_workloads::{
    BoxFuture, ClientFunction, ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue,
    OperationArgument, OperationError, RequestResult, StoreRequest, TransactionWorkloadKind,
};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::client_processes::{ClientProcess, ClientProcessPool, ProcessStartResult};
use super::program_error::ClientProgramError;
use super::range_requests::TransactionStandIn;
use super::redirects::redirect_to;
use super::requests::{add_leader_hint_or_fail_read, parse_json_value};
use super::response::ProgramResponse;
use super::transactions;
use crate::stores::Member;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::RawExchange;
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::support::tasks;

/// Extra time allowed for a response after the operation's deadline.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// Time to wait for `keep` from a program that is known to send it after a timeout. A busy machine
/// delays the response, and starting a replacement would make that machine busier still.
const LATE_KEEP_TIMEOUT: Duration = Duration::from_millis(500);

/// The state of the process behind a client.
enum ClientProgramState {
    /// The process has started and can take a request.
    Ready(Box<ClientProcess>),
    /// The process is starting in a background task, which survives client timeouts.
    Starting(JoinHandle<ProcessStartResult>),
    Missing,
}

/// A store client that forwards its requests to a client process.
pub(in crate::stores::cluster_file) struct ProgramClient {
    programs: Arc<ClientProcessPool>,
    name: String,
    pub(in crate::stores::cluster_file) node: String,
    /// Whether the program implements `range`.
    pub(in crate::stores::cluster_file) has_ranges: bool,
    worker: ClientProgramState,
    /// Whether the process is a replacement that has had no request from this client yet.
    is_replacement_unused: bool,
    last_request: Option<String>,
}

impl ProgramClient {
    pub(in crate::stores::cluster_file) fn new(
        pool: Arc<ClientProcessPool>,
        client_name: &str,
        node: &str,
    ) -> ProgramClient {
        let (name, worker) = (client_name.into(), ClientProgramState::Missing);
        ProgramClient {
            last_request: None,
            programs: pool,
            name,
            node: node.into(),
            has_ranges: false,
            worker,
            is_replacement_unused: false,
        }
    }

    /// Drops the current process, and takes a spare or else starts a new one in the background.
    pub(in crate::stores::cluster_file) fn restart_process(&mut self) {
        let (programs, node) = (Arc::clone(&self.programs), self.node.clone());
        self.is_replacement_unused = true;
        self.worker = match programs.take_spare() {
            Some(spare) => ClientProgramState::Ready(spare),
            None => ClientProgramState::Starting(tasks::spawn(async move {
                programs.obtain_replacement(&node).await
            })),
        };
    }

    /// Sends one request line to the client process and returns its response.
    ///
    /// # Errors
    /// If the outcome is unknown, because the process timed out or broke the protocol.
    pub(in crate::stores::cluster_file) async fn send_request(
        &mut self,
        request: &str,
        deadline: Duration,
    ) -> Result<ProgramResponse, OperationError> {
        let ClientProgramState::Ready(process) = &mut self.worker else {
            return Ok(ProgramResponse::Failed("the client program is not running".into()));
        };
        self.is_replacement_unused = false;
        let began = Instant::now();
        let answer =
            tokio::time::timeout(deadline + GRACE_PERIOD, process.send_request(request)).await;
        if matches!(&answer, Ok(Ok(it)) if !matches!(it, ProgramResponse::Unknown(_))) {
            self.programs.record_response(&self.node, began.elapsed());
        }
        match answer {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => {
                let message = "the client program did not answer in time";
                Err(ClientProgramError::new(ClientProblem::NoResponse, message).into())
            }
        }
    }

    /// Replaces the client process after an unknown outcome, so that a late response is not taken
    /// as the answer to the next request. A process that asked to be kept running is left alone.
    pub(in crate::stores::cluster_file) fn abandon_process(&mut self) {
        // A process that is unused or still starting has no operation in flight.
        if self.is_replacement_unused
            || !matches!(&self.worker, ClientProgramState::Ready(process) if !process.keep_alive)
        {
            return;
        }
        self.programs.record_silence(&self.node);
        let old = std::mem::replace(&mut self.worker, ClientProgramState::Missing);
        if let ClientProgramState::Ready(process) = old
            && process.owes_response
        {
            let (programs, node) = (Arc::clone(&self.programs), self.node.clone());
            if programs.has_sent_late_keep() {
                self.is_replacement_unused = true;
                self.worker = ClientProgramState::Starting(tasks::spawn(async move {
                    match programs.await_late_keep(process, LATE_KEEP_TIMEOUT).await {
                        Some(process) => Ok(process),
                        None => programs.obtain_replacement(&node).await,
                    }
                }));
                return;
            }
            // No client waits for a program that may never send `keep`.
            tasks::spawn(async move { programs.await_late_keep(process, GRACE_PERIOD).await });
        }
        self.restart_process();
    }

    /// Waits until a process is running, starting one if necessary.
    pub(in crate::stores::cluster_file) async fn ensure_running(
        &mut self,
    ) -> Result<(), ClientProgramError> {
        // A client that moves to another node keeps its process, with its connections.
        if matches!(self.worker, ClientProgramState::Missing)
            && let Some(process) = self.programs.take_idle(&self.name)
        {
            self.worker = ClientProgramState::Ready(process);
        }
        if let ClientProgramState::Ready(process) = &mut self.worker
            && process.is_running()
        {
            return Ok(());
        }
        if !matches!(self.worker, ClientProgramState::Starting(_)) {
            self.restart_process();
        }
        if let ClientProgramState::Starting(start) = &mut self.worker {
            let started = start.await.unwrap_or_else(|panic| Err(panic.to_string().into()));
            self.worker = ClientProgramState::Missing;
            self.worker = ClientProgramState::Ready(started?);
        }
        Ok(())
    }
}

impl ClusterFileAdapter {
    pub(in crate::stores::cluster_file) fn client_process_pool(
        &self,
        member: &Member,
    ) -> Arc<ClientProcessPool> {
        let kind = || self.transaction_workload.get().copied().flatten();
        let new = || {
            let log = self.client_log.get().cloned();
            self.new_client_process_pool(member, kind(), log)
                .expect("the file has a client program")
        };
        Arc::clone(self.client_pool.get_or_init(new))
    }

    /// Creates the pool of client processes, or returns `None` if the cluster file has no
    /// `client`. Each new process is first tested with one request: a transaction
    /// of `kind`, or a single operation if `kind` is `None`.
    pub(in crate::stores::cluster_file) fn new_client_process_pool(
        &self,
        member: &Member,
        kind: Option<TransactionWorkloadKind>,
        log: Option<PathBuf>,
    ) -> Option<Arc<ClientProcessPool>> {
        let command = self.settings.cluster.client.clone()?;
        let (path, files) = (self.path.clone(), self.settings.files.clone());
        let programs = ClientProcessPool::new(
            command,
            self.node_variables(member),
            (path, files),
            log,
            self.leaders.clone(),
        );
        let addresses = self.existing_nodes.iter().map(|existing| existing.entry.clone()).collect();
        let timeout = self.operation_timeout.get().copied().unwrap_or_default();
        let programs = programs.with_startup_transaction(kind).with_operation_timeout(timeout);
        Some(Arc::new(programs.with_node_aliases(addresses)))
    }
}

impl Drop for ProgramClient {
    fn drop(&mut self) {
        match std::mem::replace(&mut self.worker, ClientProgramState::Missing) {
            ClientProgramState::Ready(process) => {
                self.programs.return_idle(std::mem::take(&mut self.name), process)
            }
            // A client that moves to another node still needs a process, so this one becomes a spare.
            ClientProgramState::Starting(start) if Handle::try_current().is_ok() => {
                let programs = Arc::clone(&self.programs);
                tasks::spawn(async move { programs.add_spare_process(Some(start.await)) });
            }
            _ => {}
        }
    }
}

/// Encodes an operation as the JSON line that a client program reads.
pub(in crate::stores::cluster_file) fn encode_operation(
    operation: &ClientOperation,
    node: &str,
    deadline: Duration,
) -> String {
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
    if operation.is_padded() {
        line["pad"] = squall_workloads::PADDED_BYTES.into();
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
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            // Give up before the caller does, which would take the node for unreachable.
            let running = tokio::time::timeout(deadline * 9 / 10, self.ensure_running()).await;
            let running = running.unwrap_or_else(|_| Err(ClientProgramError::no_process()));
            running.map_err(OperationError::from)
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let node = self.programs.node_alias(&self.node);
            let stand_in = match request {
                StoreRequest::Operation(_) => None,
                StoreRequest::Transaction(it) => {
                    TransactionStandIn::choose(it, self.has_ranges, (node, deadline))
                }
            };
            let line = match (request, &stand_in) {
                (_, Some(TransactionStandIn::ManyKeys(line))) => line.clone(),
                (StoreRequest::Operation(it), _) | (_, Some(TransactionStandIn::Write(it))) => {
                    encode_operation(it, node, deadline)
                }
                (StoreRequest::Transaction(it), None) => {
                    transactions::encode_request(it, node, deadline)
                }
            };
            self.last_request = None;
            let answer = self.send_request(&line, deadline).await;
            self.last_request = Some(line);
            let (outcome, seen) = match (answer, request) {
                (Err(note), _) => (ClientOutcome::Unknown(note), Vec::new()),
                (Ok(answer), StoreRequest::Operation(it)) => (to_outcome(it, answer), Vec::new()),
                (Ok(answer), StoreRequest::Transaction(it)) => match (&stand_in, &answer) {
                    (Some(stand_in), ProgramResponse::Ok(value)) => match stand_in
                        .observed_values(it, value)
                    {
                        Ok(seen) => (ClientOutcome::Ok(ObservedValue::Nothing), seen),
                        Err(why) => {
                            (ClientOutcome::Unknown(OperationError::new("client", why)), Vec::new())
                        }
                    },
                    _ => transactions::to_completion(it, answer),
                },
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

    fn program_serial(&self) -> Option<u64> {
        let ClientProgramState::Ready(process) = &self.worker else { return None };
        Some(process.serial)
    }

    fn abandon(&mut self) {
        self.abandon_process();
    }

    fn take_exchange(&mut self) -> RawExchange {
        RawExchange { request: self.last_request.take(), ..RawExchange::default() }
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
        ProgramResponse::Redirect(target) => redirect_to(target),
        ProgramResponse::Unknown(why) => {
            ClientOutcome::Unknown(OperationError::new("unknown", why))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::stores::cluster_file::format::CommandVariables;
    use crate::stores::cluster_file::leaders::LeaderTracker;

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

    #[tokio::test]
    async fn a_process_that_reports_its_own_timeout_late_is_kept() {
        // The program answers a read of `slow` only once the test has given up on it.
        let dir = tempfile::tempdir().unwrap();
        let gate = dir.path().join("gate");
        let script = r#"while read line; do case "$line" in
            *slow*) read response < gate; echo "$response"; seen=1;;
            *) echo "{\"ok\":${seen:-null}}";; esac; done"#;
        let place = ("/usr/bin:/bin".to_owned(), dir.path().to_owned());
        let (variables, leaders) = (CommandVariables::default(), LeaderTracker::default());
        let pool = Arc::new(ClientProcessPool::new(script.into(), variables, place, None, leaders));
        let mut client = ProgramClient::new(Arc::clone(&pool), "c", "n1");
        let read = |key| StoreRequest::Operation(ClientOperation::read(key));
        let (slow, fast, limit) = (read("slow"), read("k"), Duration::from_secs(30));
        let mut is_kept_after = async |response: &str| {
            // A new pipe, because a process that was killed early leaves its line in the old one.
            let _ = std::fs::remove_file(&gate);
            nix::unistd::mkfifo(&gate, nix::sys::stat::Mode::S_IRWXU).unwrap();
            let mut gate = std::fs::File::options().read(true).write(true).open(&gate).unwrap();
            client.worker = ClientProgramState::Missing;
            client.ensure_running().await.expect("a shell starts");
            let request = client.perform(&slow, limit);
            assert!(tokio::time::timeout(Duration::from_millis(20), request).await.is_err());
            std::io::Write::write_all(&mut gate, format!("{response}\n").as_bytes()).unwrap();
            client.abandon();
            client.ensure_running().await.expect("a shell starts");
            client.perform(&fast, limit).await.0 == ClientOutcome::Ok(ObservedValue::Number(1))
        };
        // The first such response only shows that waiting pays, and a busy machine may miss one.
        let mut n_tries = 0;
        while !is_kept_after(r#"{"unknown":"timeout","keep":true}"#).await {
            n_tries += 1;
            assert!(n_tries < 50, "the process is never kept");
        }
        assert!(!is_kept_after(r#"{"unknown":"timeout"}"#).await);
        // The history has an unknown outcome, so the process must not go on as if it had succeeded.
        assert!(!is_kept_after(r#"{"ok":null,"keep":true}"#).await);
    }

    #[tokio::test]
    async fn a_process_whose_test_request_had_an_unknown_outcome_is_not_used() {
        // Like a client with a broken connection, a process that has asked n2 never works again.
        let script = r#"while read line; do case "$line" in *n2*) broken=1;; esac
            [ "$broken" ] && echo '{"unknown":"broken"}' || echo '{"ok":null}'; done"#;
        let place = ("/usr/bin:/bin".to_owned(), PathBuf::from("/"));
        let (variables, leaders) = (CommandVariables::default(), LeaderTracker::default());
        let pool = Arc::new(ClientProcessPool::new(script.into(), variables, place, None, leaders));
        let nodes = ["n1", "n2"].map(|id| Member { id: id.into(), address: [10, 0, 0, 1].into() });
        pool.start_spares(&nodes, 1).await.expect("a shell starts");
        drop(pool.take_spare());
        pool.record_response("n2", Duration::ZERO);
        let mut client = ProgramClient::new(pool, "c", "n1");
        client.ensure_running().await.expect("a shell starts");
        let request = StoreRequest::Operation(ClientOperation::read("k"));
        let (outcome, _) = client.perform(&request, Duration::from_secs(30)).await;
        assert!(matches!(outcome, ClientOutcome::Ok(_)), "{outcome:?}");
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
