//! The clients of the fault `rounds`, which send what a round tells them to.
//!
//! A key gets one unconditional write at most, so that no later write hides a loss. Only the bulk of a large branch
//! shares a key, whose values are padded if the store allows that.

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction,
    OperationArgument, PADDED_BYTES, PADDED_KEY, RetryPolicy, StoreRequest,
};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};

use super::SPARES_RESERVED;
use crate::plan::{
    AimedClientGroup, ROUND_CLIENTS_FOR_BRANCHES, ROUND_CLIENTS_PER_NODE, RunWorkload,
};
use crate::run::binding::NodeSelectingClient;
use crate::run::client_pool::ClientPool;
use crate::run::clients::{ClientDriver, ClientStats, DriverSettings, is_stopped, wait_for_stop};
use crate::run::faults::activity::ClientActivity;
use crate::stores::client::{NodeBinding, NodeSelector};
use crate::stores::{Member, System};

/// The first value. It is above those of the other aimed clients, and fits into 32 bits.
const FIRST_VALUE: i64 = 1_500_000_000;

/// A branch needs more open requests than there are clients, so its writes give up this soon.
const BRANCH_TIMEOUT: Duration = Duration::from_millis(12);

/// The size of a log entry without padding, roughly.
const PLAIN_WRITE_BYTES: u64 = 50;

/// The keys of earlier bouts that are read again, at one time.
const OLDER_KEYS: usize = 6;

/// The kind of object that the keys hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RoundObject {
    Register,
    Set,
    ListInTransactions,
    RegisterInTransactions,
}

/// Clients that take turns. The one that was used last comes first, so that few need a process.
struct DriverStack {
    drivers: Mutex<Vec<(u32, ClientDriver)>>,
    permits: Arc<Semaphore>,
    size: u32,
}

/// A client that has been taken from its stack.
struct BusyDriver {
    number: u32,
    driver: ClientDriver,
    permit: OwnedSemaphorePermit,
}

impl DriverStack {
    fn new(drivers: Vec<(u32, ClientDriver)>) -> DriverStack {
        let permits = Arc::new(Semaphore::new(drivers.len()));
        DriverStack { size: drivers.len() as u32, drivers: Mutex::new(drivers), permits }
    }

    fn pop(&self, permit: OwnedSemaphorePermit) -> BusyDriver {
        let (number, driver) = lock(&self.drivers).pop().expect("each permit has a client");
        BusyDriver { number, driver, permit }
    }

    fn take_idle(&self) -> Option<BusyDriver> {
        Some(self.pop(Arc::clone(&self.permits).try_acquire_owned().ok()?))
    }

    async fn take(&self) -> Option<BusyDriver> {
        Some(self.pop(Arc::clone(&self.permits).acquire_owned().await.ok()?))
    }

    fn give_back(&self, BusyDriver { number, driver, permit }: BusyDriver) {
        lock(&self.drivers).push((number, driver));
        drop(permit);
    }
}

#[derive(Default)]
struct RoundKeys {
    /// The keys that may have a value, in the order of their writes' ends.
    written: Vec<Arc<str>>,
    /// How many of them an audit has read.
    n_audited: usize,
    n_rereads: usize,
    acknowledged: Vec<Arc<str>>,
    /// The key and the value of the latest acknowledged write outside a large branch.
    latest_write: Option<(Arc<str>, i64)>,
    /// The empty key that rivals compare and set, until one of them learns who has won.
    contested: Option<Arc<str>>,
}

pub(crate) struct RoundClients {
    runtime: Handle,
    system: Arc<dyn System>,
    nodes: Arc<[Member]>,
    activity: std::sync::Weak<ClientActivity>,
    object: RoundObject,
    has_cas: bool,
    pads: bool,
    key_prefix: String,
    /// The clients that stay on one node, and wait long for a response. There is a stack for each node.
    patient: Vec<DriverStack>,
    /// The clients for branches, which only write.
    hasty: DriverStack,
    keys: Mutex<RoundKeys>,
    n_serials: AtomicI64,
    stop: watch::Receiver<bool>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}

impl ClientPool {
    /// Offers the clients of `group` to the rounds. The task ends with the load.
    pub(super) fn start_round_clients(
        &self,
        group: &AimedClientGroup,
        (system, nodes): (&Arc<dyn System>, &[Member]),
        activity: &Arc<ClientActivity>,
        mut stop: watch::Receiver<bool>,
    ) -> JoinHandle<ClientStats> {
        let nodes = Arc::<[Member]>::from(nodes);
        let mut numbers = group.clients.clone();
        let mut stack = |size: u32, node: usize, timeout: Duration| {
            let settings = DriverSettings {
                operation_timeout: self.operation_timeout(),
                seed: 0,
                retry: RetryPolicy::None,
            };
            let driver = |number: u32| {
                let client = connect(system, &nodes, activity, number, node);
                let index = self.index_among_all_clients(number);
                let mut driver =
                    ClientDriver::new(client, self.history.clone(), index, settings.clone());
                driver.set_response_timeout(timeout);
                (number, driver)
            };
            DriverStack::new(numbers.by_ref().take(size as usize).map(driver).collect())
        };
        let hasty = stack(ROUND_CLIENTS_FOR_BRANCHES, 0, BRANCH_TIMEOUT);
        // A deposed leader may answer only a round or two later.
        let patience = 2 * self.operation_timeout();
        let patient =
            (0..nodes.len()).map(|node| stack(ROUND_CLIENTS_PER_NODE, node, patience)).collect();
        let object = match self.plan.workload.component_workloads()[group.workload] {
            RunWorkload::Set(_) => RoundObject::Set,
            RunWorkload::ListAppend(_) => RoundObject::ListInTransactions,
            RunWorkload::RwRegister(_) => RoundObject::RegisterInTransactions,
            _ => RoundObject::Register,
        };
        let is_register = object == RoundObject::Register;
        let clients = Arc::new(RoundClients {
            runtime: self.clients.handle(),
            system: Arc::clone(system),
            activity: Arc::downgrade(activity),
            nodes,
            object,
            has_cas: is_register
                && self.sends_cas()
                && self.plan.system.spec().supports_cas_on_absent_keys,
            pads: is_register && self.pads_values.get() == Some(&true),
            key_prefix: self.workload.key_prefix(group.workload).to_owned(),
            patient,
            hasty,
            keys: Mutex::default(),
            n_serials: AtomicI64::new(0),
            stop: stop.clone(),
        });
        let _ = activity.round_clients.set(Arc::clone(&clients));
        self.clients.spawn(async move {
            wait_for_stop(&mut stop).await;
            clients.finish().await
        })
    }
}

fn connect(
    system: &Arc<dyn System>,
    nodes: &Arc<[Member]>,
    activity: &Arc<ClientActivity>,
    number: u32,
    node: usize,
) -> Box<NodeSelectingClient> {
    let selector = NodeSelector::new(NodeBinding::Node, node as u32, nodes.len());
    let (system, nodes) = (Arc::clone(system), Arc::clone(nodes));
    Box::new(NodeSelectingClient::new(system, nodes, (number, selector), Arc::clone(activity)))
}

/// The writes of a branch, which may still be under way.
pub(crate) struct BranchWrites {
    /// Ends with the last write.
    pub(crate) task: JoinHandle<()>,
    pub(crate) counts: Arc<BranchCounts>,
}

pub(crate) struct BranchCounts {
    n_begun: AtomicU32,
    n_taken: AtomicU32,
}

impl BranchCounts {
    /// Returns how many bulk writes the node has not refused. A leader may step down before the last.
    pub(crate) fn n_taken(&self) -> u32 {
        self.n_taken.load(Ordering::Relaxed)
    }
}

impl RoundClients {
    /// Waits for the requests in flight, and closes all clients.
    async fn finish(&self) -> ClientStats {
        let mut total = ClientStats::default();
        for stack in self.patient.iter().chain([&self.hasty]) {
            let _all = stack.permits.acquire_many(stack.size).await;
            stack.permits.close();
            lock(&stack.drivers)
                .drain(..)
                .for_each(|(_, driver)| total.add(driver.report().clone()));
        }
        total
    }

    /// Returns about how much a write of a large branch adds to a log.
    pub(crate) fn bytes_per_write(&self) -> u64 {
        if self.pads { PADDED_BYTES as u64 } else { PLAIN_WRITE_BYTES }
    }

    fn next_serial(&self) -> i64 {
        self.n_serials.fetch_add(1, Ordering::Relaxed)
    }

    fn new_key(&self, stem: &str) -> Arc<str> {
        format!("{}{stem}{}", self.key_prefix, self.next_serial()).into()
    }

    fn write_request(&self, key: Arc<str>) -> StoreRequest {
        let value = FIRST_VALUE + self.next_serial();
        let argument = OperationArgument::Value(value);
        match self.object {
            RoundObject::Register => ClientOperation::write(key, value).into(),
            RoundObject::Set => {
                ClientOperation::new(ClientFunction::AddElement, key, argument).into()
            }
            RoundObject::ListInTransactions => {
                ClientTransaction::new([ClientMicroOp::Append { key, value }]).into()
            }
            RoundObject::RegisterInTransactions => {
                ClientTransaction::new([ClientMicroOp::Write { key, value }]).into()
            }
        }
    }

    fn read_request(&self, key: Arc<str>) -> StoreRequest {
        match self.object {
            RoundObject::Register => ClientOperation::read(key).into(),
            RoundObject::Set => {
                ClientOperation::new(ClientFunction::ReadSet, key, OperationArgument::None).into()
            }
            RoundObject::ListInTransactions => {
                ClientTransaction::new([ClientMicroOp::ReadList { key }]).into()
            }
            RoundObject::RegisterInTransactions => {
                ClientTransaction::new([ClientMicroOp::Read { key }]).into()
            }
        }
    }

    /// Each write that times out may cost a client program, and so does each client that starts.
    fn can_afford_process(&self) -> bool {
        self.system.client_setup().n_spare_clients().is_none_or(|n| n > SPARES_RESERVED)
    }

    /// Performs `request`, and notes the keys that it may have written.
    async fn perform(
        &self,
        driver: &mut ClientDriver,
        request: &StoreRequest,
    ) -> Option<ClientOutcome> {
        if is_stopped(&self.stop) {
            return None;
        }
        let outcome = driver.attempt(request).await.ok()?;
        let Some(key) = request.written_keys().next() else { return Some(outcome) };
        let mut keys = lock(&self.keys);
        let is_decided = match &outcome {
            ClientOutcome::Ok(_) => true,
            ClientOutcome::Failed(error) if error.seen.is_none() => return Some(outcome),
            ClientOutcome::Failed(_) => true,
            ClientOutcome::Unknown(_) => false,
        };
        if !keys.written.iter().rev().take(OLDER_KEYS).any(|it| it == key) {
            keys.written.push(Arc::clone(key));
        }
        if is_decided {
            keys.contested.take_if(|it| it == key);
            if keys.acknowledged.last() != Some(key) {
                keys.acknowledged.push(Arc::clone(key));
            }
        }
        Some(outcome)
    }

    /// Sends `request` to `node` in the background, unless all its clients are busy.
    fn send(self: &Arc<Self>, node: usize, request: StoreRequest) {
        let Some(mut busy) = self.patient.get(node).and_then(DriverStack::take_idle) else {
            return;
        };
        let clients = Arc::clone(self);
        self.runtime.spawn(async move {
            let outcome = clients.perform(&mut busy.driver, &request).await;
            if let Some(ClientOutcome::Ok(_)) = outcome
                && let StoreRequest::Operation(update) = request
                && let OperationArgument::Value(value) | OperationArgument::Pair(_, value) =
                    update.argument
            {
                lock(&clients.keys).latest_write = Some((update.key, value));
            }
            clients.patient[node].give_back(busy);
        });
    }

    /// Writes `n_keys` new keys at `node`.
    pub(crate) fn write(self: &Arc<Self>, node: usize, n_keys: u32) {
        for _ in 0..n_keys {
            self.send(node, self.write_request(self.new_key("r")));
        }
    }

    /// Lets `node` try to set the contested key.
    pub(crate) fn claim(self: &Arc<Self>, node: usize) {
        if !self.has_cas {
            return self.write(node, 1);
        }
        let key = Arc::clone(lock(&self.keys).contested.get_or_insert_with(|| self.new_key("r")));
        let argument = OperationArgument::Pair(None, FIRST_VALUE + self.next_serial());
        self.send(node, ClientOperation::new(ClientFunction::Cas, key, argument).into());
    }

    /// Reads the keys of the latest `n_keys` acknowledged writes at `node`.
    pub(crate) fn read_latest(self: &Arc<Self>, node: usize, n_keys: usize) {
        let latest =
            Vec::from_iter(lock(&self.keys).acknowledged.iter().rev().take(n_keys).cloned());
        latest.into_iter().for_each(|key| self.send(node, self.read_request(key)));
    }

    /// Asks `node` to replace the latest acknowledged value. A store may refuse that from outdated
    /// local state, although it is careful with reads.
    pub(crate) fn confirm_latest(self: &Arc<Self>, node: usize) {
        if !self.has_cas {
            return;
        }
        let Some((key, value)) = lock(&self.keys).latest_write.take() else { return };
        let argument = OperationArgument::Pair(Some(value), FIRST_VALUE + self.next_serial());
        self.send(node, ClientOperation::new(ClientFunction::Cas, key, argument).into());
    }

    /// Reads some of the recent keys at `node`, others at each call.
    pub(crate) fn read_older(self: &Arc<Self>, node: usize) {
        let older = lock(&self.keys).next_older();
        older.into_iter().for_each(|key| self.send(node, self.read_request(key)));
    }

    /// Sends up to `n_writes` writes to `node`, as fast as possible.
    pub(crate) fn write_branch(self: &Arc<Self>, node: usize, n_writes: u32) -> BranchWrites {
        let n_patient = if n_writes <= 3 { n_writes } else { 1 };
        self.write(node, n_patient);
        let bulk_key = self.new_key(if self.pads { PADDED_KEY } else { "r" });
        let counts = Arc::new(BranchCounts { n_begun: n_patient.into(), n_taken: 0.into() });
        let mut writers = JoinSet::new();
        for _ in n_patient..n_writes.min(n_patient + ROUND_CLIENTS_FOR_BRANCHES) {
            let Some(mut busy) = self.hasty.take_idle() else { break };
            let clients = Arc::clone(self);
            let bulk_key = Arc::clone(&bulk_key);
            let counts = Arc::clone(&counts);
            let writer = async move {
                clients.send_bulk(&mut busy, node, &bulk_key, (&counts, n_writes)).await;
                clients.hasty.give_back(busy);
            };
            writers.spawn_on(writer, &self.runtime);
        }
        let task = self.runtime.spawn(async move { drop(writers.join_all().await) });
        BranchWrites { task, counts }
    }

    /// Writes until `n_writes` have begun, or the node refuses. Two writes have keys of their own.
    async fn send_bulk(
        &self,
        busy: &mut BusyDriver,
        node: usize,
        bulk_key: &Arc<str>,
        (counts, n_writes): (&BranchCounts, u32),
    ) {
        let Some(activity) = self.activity.upgrade().filter(|_| node < self.nodes.len()) else {
            return;
        };
        busy.driver.replace_client(connect(
            &self.system,
            &self.nodes,
            &activity,
            busy.number,
            node,
        ));
        while self.can_afford_process() {
            let key = match counts.n_begun.fetch_add(1, Ordering::Relaxed) {
                index if index >= n_writes => return,
                index if index == n_writes / 4 || index == n_writes - 1 => self.new_key("r"),
                _ => Arc::clone(bulk_key),
            };
            let outcome = self.perform(&mut busy.driver, &self.write_request(key)).await;
            if matches!(outcome, None | Some(ClientOutcome::Failed(_))) {
                return;
            }
            counts.n_taken.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reads the keys that were written since the last call, and some older ones, at every node.
    pub(crate) async fn read_bout_everywhere(self: &Arc<Self>) {
        let keys = lock(&self.keys).take_unaudited();
        let mut readers = JoinSet::new();
        for node in 0..self.patient.len() {
            let (clients, keys) = (Arc::clone(self), keys.clone());
            readers
                .spawn(self.runtime.spawn(async move { clients.read_in_turn(node, keys).await }));
        }
        readers.join_all().await;
    }

    /// Stops at the first read without a result, as many followers serve none.
    async fn read_in_turn(&self, node: usize, keys: Vec<Arc<str>>) {
        let Some(mut busy) = self.patient[node].take().await else { return };
        for key in keys {
            let outcome = self.perform(&mut busy.driver, &self.read_request(key)).await;
            if !matches!(outcome, Some(ClientOutcome::Ok(_))) {
                break;
            }
        }
        self.patient[node].give_back(busy);
    }
}

impl RoundKeys {
    /// Goes backwards through the recent keys, over and over.
    fn next_older(&mut self) -> Vec<Arc<str>> {
        let recent = self.written.iter().rev().take(10 * OLDER_KEYS);
        let n_skipped = self.n_rereads % recent.len().max(1);
        self.n_rereads += OLDER_KEYS;
        recent.skip(n_skipped).take(OLDER_KEYS).cloned().collect()
    }

    /// The last bout's keys are read again, as another node may lead now.
    fn take_unaudited(&mut self) -> Vec<Arc<str>> {
        let n_new = self.written.len() - self.n_audited;
        self.n_audited = self.written.len();
        self.written.iter().rev().take(n_new + 10 * OLDER_KEYS).cloned().collect()
    }
}
