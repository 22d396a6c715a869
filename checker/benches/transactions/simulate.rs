//! Simulates stores that provide exactly one isolation level, and writes their histories as JSON
//! lines.
//!
//! Clients take steps in random order. A client invokes a transaction, the store either runs it
//! atomically or takes a snapshot and commits later, and the response arrives some steps after
//! that.

use std::collections::HashMap;
use std::fmt::Write;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The isolation level of the simulated store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreIsolation {
    /// Transactions run one after the other.
    Serial,
    /// Snapshot isolation: of two concurrent writers of a key, the first to commit wins.
    Snapshot,
}

/// The way in which simulated transactions write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteStyle {
    /// Appends to lists.
    Append,
    /// Writes registers blindly, without reading them first.
    Write,
    /// Reads each register before it is written.
    Update,
}

/// The dimensions of a simulated history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SimulationSize {
    pub(crate) transactions: usize,
    pub(crate) clients: usize,
    /// Number of keys in use at any one time.
    pub(crate) keys: usize,
    /// Number of writes after which a key is replaced by a new one.
    pub(crate) writes_per_key: u32,
}

#[derive(Clone, Copy)]
enum BenchMicroOp {
    Write(u32, u32),
    Read(u32),
}

enum TxnClientState {
    Idle,
    Invoked,
    /// Holds the number of the latest commit in the transaction's snapshot.
    Running(u64),
    Done(&'static str),
}

struct BenchTxnClient {
    process: usize,
    state: TxnClientState,
    micro_ops: Vec<BenchMicroOp>,
    read_results: Vec<String>,
}

/// Simulates a store and returns its history as JSON lines.
pub(crate) fn simulate(
    store: StoreIsolation,
    work: WriteStyle,
    size: SimulationSize,
    seed: u64,
) -> String {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut lines = String::new();
    // Each key's values with the commits that wrote them.
    let mut versions: HashMap<u32, Vec<(u64, u32)>> = HashMap::new();
    let mut keys: Vec<(u32, u32)> = (0..size.keys as u32).map(|key| (key, 0)).collect();
    let (mut n_keys, mut value, mut commit, mut time, mut n_invoked) =
        (size.keys as u32, 0, 0, 0_u64, 0);
    let new = |process| BenchTxnClient {
        process,
        state: TxnClientState::Idle,
        micro_ops: Vec::new(),
        read_results: Vec::new(),
    };
    let mut clients: Vec<BenchTxnClient> = (0..size.clients).map(new).collect();
    loop {
        time += rng.random_range(1..2_000);
        let index = rng.random_range(0..clients.len());
        let client = &mut clients[index];
        match client.state {
            TxnClientState::Idle if n_invoked == size.transactions => {
                if clients.iter().all(|client| matches!(client.state, TxnClientState::Idle)) {
                    return lines;
                }
            }
            TxnClientState::Idle => {
                n_invoked += 1;
                client.micro_ops.clear();
                for _ in 0..rng.random_range(1..=4) {
                    let slot = rng.random_range(0..keys.len());
                    let key = keys[slot].0;
                    if rng.random_bool(0.5) {
                        client.micro_ops.push(BenchMicroOp::Read(key));
                        continue;
                    }
                    if work == WriteStyle::Update {
                        client.micro_ops.push(BenchMicroOp::Read(key));
                    }
                    value += 1;
                    client.micro_ops.push(BenchMicroOp::Write(key, value));
                    keys[slot].1 += 1;
                    if keys[slot].1 == size.writes_per_key {
                        keys[slot] = (n_keys, 0);
                        n_keys += 1;
                    }
                }
                client.state = TxnClientState::Invoked;
                write_line(&mut lines, time, client, "invoke", work);
            }
            TxnClientState::Invoked => {
                client.state = match rng.random_range(0..100) {
                    0 => TxnClientState::Done("fail"),
                    1 => TxnClientState::Done("info"),
                    _ => TxnClientState::Running(commit),
                };
            }
            TxnClientState::Running(snapshot) => {
                let snapshot = if store == StoreIsolation::Serial { commit } else { snapshot };
                let has_conflict = |part: &BenchMicroOp| match part {
                    BenchMicroOp::Write(key, _) => versions
                        .get(key)
                        .and_then(|versions| versions.last())
                        .is_some_and(|last| last.0 > snapshot),
                    BenchMicroOp::Read(_) => false,
                };
                if client.micro_ops.iter().any(has_conflict) {
                    client.state = TxnClientState::Done("fail");
                    continue;
                }
                client.read_results = read_results(&client.micro_ops, &versions, snapshot, work);
                commit += 1;
                for part in &client.micro_ops {
                    if let BenchMicroOp::Write(key, value) = part {
                        versions.entry(*key).or_default().push((commit, *value));
                    }
                }
                let is_known = !rng.random_bool(0.01);
                client.state = TxnClientState::Done(if is_known { "ok" } else { "info" });
            }
            TxnClientState::Done(how) => {
                write_line(&mut lines, time, client, how, work);
                if how == "info" {
                    client.process += size.clients;
                }
                client.state = TxnClientState::Idle;
            }
        }
    }
}

/// Returns the result of each read of a transaction as JSON, taking its own writes into account.
fn read_results(
    micro_ops: &[BenchMicroOp],
    versions: &HashMap<u32, Vec<(u64, u32)>>,
    snapshot: u64,
    work: WriteStyle,
) -> Vec<String> {
    let mut seen = Vec::new();
    for (index, part) in micro_ops.iter().enumerate() {
        let BenchMicroOp::Read(key) = part else { continue };
        let committed =
            versions.get(key).into_iter().flatten().filter(|(commit, _)| *commit <= snapshot);
        let own = micro_ops[..index].iter().filter_map(|part| match part {
            BenchMicroOp::Write(other, value) if other == key => Some(*value),
            _ => None,
        });
        let values: Vec<String> =
            committed.map(|(_, value)| *value).chain(own).map(|value| value.to_string()).collect();
        seen.push(match work {
            WriteStyle::Append => format!("[{}]", values.join(",")),
            _ => values.last().cloned().unwrap_or_else(|| "null".to_owned()),
        });
    }
    seen
}

fn write_line(
    lines: &mut String,
    time: u64,
    client: &BenchTxnClient,
    kind: &str,
    work: WriteStyle,
) {
    let mut seen = client.read_results.iter();
    let parts: Vec<String> = client
        .micro_ops
        .iter()
        .map(|part| match part {
            BenchMicroOp::Write(key, value) if work == WriteStyle::Append => {
                format!("[\"append\",{key},{value}]")
            }
            BenchMicroOp::Write(key, value) => format!("[\"w\",{key},{value}]"),
            BenchMicroOp::Read(key) if kind == "ok" => {
                format!("[\"r\",{key},{}]", seen.next().map_or("null", |seen| seen))
            }
            BenchMicroOp::Read(key) => format!("[\"r\",{key},null]"),
        })
        .collect();
    let _ = writeln!(
        lines,
        r#"{{"time":{time},"type":"{kind}","process":{},"f":"txn","value":[{}]}}"#,
        client.process,
        parts.join(",")
    );
}
