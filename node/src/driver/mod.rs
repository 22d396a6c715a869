//! The driver, which provides a core with sockets, a disk, clocks and randomness. All cores share
//! this driver.
//!
//! Connections, the core and the trace run on one current-thread runtime, so a turn of the event
//! loop is never interrupted and needs no locks. The write-ahead log has its own thread, because
//! fsync blocks. Each turn reads the inbox, steps the core, writes the trace, submits the log
//! batch, and only then sends bytes (`driver/event_loop.rs`). There is no task per operation,
//! because the scheduler would then decide the order of effects and the simulator could not
//! reproduce it.

mod backoff;
mod client;
mod clock;
mod dialer;
mod event_loop;
mod gate;
mod journal;
mod link;
mod listener;
mod outbox;
mod schema;
mod shared;
mod trace_file;

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, LocalSet};

use self::trace_file::TraceSink;
use crate::bugs::PlantedBug;
use crate::core::StoreCore;
use crate::disk;
use crate::error::NodeError;
use crate::incarnation;
use crate::lamport::LamportClock;
use crate::members::{MemberTable, NodeIndex};
use crate::message::PeerGreeting;
use crate::trace::TraceLineWriter;
use crate::wal::{self, FileStorage, Wal, WalStorage};

/// The driver's settings. The core's parameters are configured separately.
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// All cluster members, including this node.
    pub members: MemberTable,
    /// This node's index among the members.
    pub me: NodeIndex,
    /// The address on which the node accepts clients and peers.
    pub listen: SocketAddr,
    /// The addresses of the other members.
    pub peers: Vec<(NodeIndex, SocketAddr)>,
    /// The data directory; created if missing.
    pub data: PathBuf,
    /// The file the trace is appended to.
    pub trace: PathBuf,
    /// Path of a Unix socket through which the harness can pause the node at a traced event. The
    /// node sends each trace line there and waits for a response before it continues. That lets the
    /// harness inject a fault at a precise point.
    pub gate: Option<PathBuf>,
    /// Sequence number of this start among all starts of any node in the cluster, from 1. The
    /// [`LamportClock`] derives its initial value from it, so that timestamps keep increasing
    /// across restarts.
    pub start: Option<u64>,
    /// Seed for the reconnect delays; random if `None`.
    pub seed: Option<u64>,
    /// Checksum of the settings on which all nodes must agree.
    pub layout: u32,
    /// The deliberate bug that is switched on in this node, if any. The driver needs it because
    /// some bugs are in the write-ahead log code.
    pub planted: PlantedBug,
}

/// Capacity of the core's inbox. When it is full, the readers block and TCP flow control stops the
/// senders.
const INBOX_MAX: usize = 256;

/// Recovers the data directory, then serves until SIGTERM or SIGINT. `make_core` receives the
/// incarnation number, which is already durable.
///
/// # Errors
/// [`NodeError`] if the node cannot start or its disk fails.
pub fn run<C: StoreCore>(
    config: &DriverConfig,
    make_core: impl FnOnce(u64) -> C,
) -> Result<(), NodeError> {
    let _lock = lock_data_dir(&config.data)?;
    let wal_path = config.data.join(wal::FILE);
    let storage =
        FileStorage::open(&wal_path).map_err(|source| file_error("open", &wal_path, source))?;
    let storage = storage.with_planted_bugs(config.planted);
    let length = storage.length().map_err(|source| file_error("read", &wal_path, source))?;
    let incarnation = incarnation::increment(&config.data, length > 0)?;
    let mut core = make_core(incarnation);
    let (wal, recovered) = Wal::recover(storage, &wal_path, &mut |record| core.load(record))?;
    if recovered.bytes_cut > 0 {
        tracing::warn!(bytes = recovered.bytes_cut, "truncated a torn batch at the end of the log");
    }
    let trace = TraceSink::open(&config.trace, config.gate.as_deref())
        .map_err(|source| file_error("open", &config.trace, source))?;
    let tracer = TraceLineWriter::new(config.members.name(config.me).clone(), incarnation, trace);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| NodeError::System { action: "start the async runtime", source })?;
    let journal = journal::WalWriter::start(wal)?;
    tracing::info!(
        incarnation,
        batches = recovered.batches,
        records = recovered.records,
        "recovered"
    );
    runtime.block_on(LocalSet::new().run_until(serve_until_shutdown(
        config,
        core,
        incarnation,
        tracer,
        journal,
    )))
}

/// Runs the listener, the dialers and the event loop. Their tasks are aborted when this function
/// returns.
async fn serve_until_shutdown<C: StoreCore>(
    config: &DriverConfig,
    core: C,
    incarnation: u64,
    trace_writer: TraceLineWriter<TraceSink>,
    wal: journal::WalWriter,
) -> Result<(), NodeError> {
    let signal_error = |source| NodeError::System { action: "install signal handlers", source };
    let mut terminate = signal(SignalKind::terminate()).map_err(signal_error)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(signal_error)?;
    let listener = TcpListener::bind(config.listen)
        .await
        .map_err(|source| NodeError::Listen { address: config.listen, source })?;
    let (inbox_sender, inbox) = mpsc::channel(INBOX_MAX);
    let greeting = PeerGreeting {
        node: config.members.name(config.me).clone(),
        incarnation,
        layout: config.layout,
    };
    // Without a cluster-wide start count, fall back to the node's own incarnation number.
    let lamport = LamportClock::from_start_count(config.start.unwrap_or(0).max(incarnation));
    let shared =
        Rc::new(shared::DriverState::new(config.members.clone(), greeting, lamport, inbox_sender));
    let mut node = event_loop::NodeEventLoop::new(core, Rc::clone(&shared), trace_writer, wal);
    node.start()?;
    let seed = config.seed.unwrap_or_else(backoff::seed_from_entropy);
    let mut dialers = JoinSet::new();
    for (peer, address) in &config.peers {
        dialers.spawn_local(dialer::keep_connected(
            Rc::clone(&shared),
            *peer,
            *address,
            backoff::Backoff::for_peer(seed, *peer),
        ));
    }
    tracing::info!(node = %shared.greeting.node, address = %config.listen, "serving");
    tokio::select! {
        biased;
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        outcome = node.run(inbox) => outcome,
        () = listener::accept_connections(listener, Rc::clone(&shared)) => Ok(()),
        // A dialer never returns, so it can end only by a panic, which is propagated.
        Some(Err(panic)) = dialers.join_next() => std::panic::resume_unwind(panic.into_panic()),
    }
}

/// Creates and locks the data directory. Two processes that shared it could assign the same version
/// twice.
fn lock_data_dir(data: &Path) -> Result<File, NodeError> {
    disk::create_directory(data).map_err(|source| file_error("create", data, source))?;
    let dir = File::open(data).map_err(|source| file_error("open", data, source))?;
    match rustix::fs::flock(&dir, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(dir),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(NodeError::DataInUse { path: data.to_owned() }),
        Err(errno) => Err(file_error("lock", data, errno.into())),
    }
}

fn file_error(action: &'static str, path: &Path, source: std::io::Error) -> NodeError {
    NodeError::File { action, path: path.to_owned(), source }
}
