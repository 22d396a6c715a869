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
pub(crate) enum Store {
    /// Transactions run one after the other.
    Serial,
    /// Snapshot isolation: of two concurrent writers of a key, the first to commit wins.
    Snapshot,
}

/// The way in which simulated transactions write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// Appends to lists.
    Append,
    /// Writes registers blindly, without reading them first.
    Write,
    /// Reads each register before it is written.
    Update,
}

/// The dimensions of a simulated history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) transactions: usize,
    pub(crate) clients: usize,
    /// Number of keys in use at any one time.
    pub(crate) keys: usize,
    /// Number of writes after which a key is replaced by a new one.
    pub(crate) writes_per_key: u32,
}

#[derive(Clone, Copy)]
enum Part {
    Write(u32, u32),
    Read(u32),
}

enum State {
    Idle,
    Asked,
    /// Holds the number of the latest commit in the transaction's snapshot.
    Running(u64),
    Done(&'static str),
}

struct Client {
    process: usize,
    state: State,
    parts: Vec<Part>,
    seen: Vec<String>,
}

/// Simulates a store and returns its history as JSON lines.
pub(crate) fn simulate(store: Store, work: Work, size: Size, seed: u64) -> String {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let mut lines = String::new();
    // Each key's values with the commits that wrote them.
    let mut held: HashMap<u32, Vec<(u64, u32)>> = HashMap::new();
    let mut keys: Vec<(u32, u32)> = (0..size.keys as u32).map(|key| (key, 0)).collect();
    let (mut n_keys, mut value, mut commit, mut time, mut asked) =
        (size.keys as u32, 0, 0, 0_u64, 0);
    let new = |process| Client { process, state: State::Idle, parts: Vec::new(), seen: Vec::new() };
    let mut clients: Vec<Client> = (0..size.clients).map(new).collect();
    loop {
        time += chance.random_range(1..2_000);
        let place = chance.random_range(0..clients.len());
        let client = &mut clients[place];
        match client.state {
            State::Idle if asked == size.transactions => {
                if clients.iter().all(|client| matches!(client.state, State::Idle)) {
                    return lines;
                }
            }
            State::Idle => {
                asked += 1;
                client.parts.clear();
                for _ in 0..chance.random_range(1..=4) {
                    let slot = chance.random_range(0..keys.len());
                    let key = keys[slot].0;
                    if chance.random_bool(0.5) {
                        client.parts.push(Part::Read(key));
                        continue;
                    }
                    if work == Work::Update {
                        client.parts.push(Part::Read(key));
                    }
                    value += 1;
                    client.parts.push(Part::Write(key, value));
                    keys[slot].1 += 1;
                    if keys[slot].1 == size.writes_per_key {
                        keys[slot] = (n_keys, 0);
                        n_keys += 1;
                    }
                }
                client.state = State::Asked;
                line(&mut lines, time, client, "invoke", work);
            }
            State::Asked => {
                client.state = match chance.random_range(0..100) {
                    0 => State::Done("fail"),
                    1 => State::Done("info"),
                    _ => State::Running(commit),
                };
            }
            State::Running(snapshot) => {
                let snapshot = if store == Store::Serial { commit } else { snapshot };
                let is_late = |part: &Part| match part {
                    Part::Write(key, _) => held
                        .get(key)
                        .and_then(|held| held.last())
                        .is_some_and(|last| last.0 > snapshot),
                    Part::Read(_) => false,
                };
                if client.parts.iter().any(is_late) {
                    client.state = State::Done("fail");
                    continue;
                }
                client.seen = seen(&client.parts, &held, snapshot, work);
                commit += 1;
                for part in &client.parts {
                    if let Part::Write(key, value) = part {
                        held.entry(*key).or_default().push((commit, *value));
                    }
                }
                let is_known = !chance.random_bool(0.01);
                client.state = State::Done(if is_known { "ok" } else { "info" });
            }
            State::Done(how) => {
                line(&mut lines, time, client, how, work);
                if how == "info" {
                    client.process += size.clients;
                }
                client.state = State::Idle;
            }
        }
    }
}

/// Returns the result of each read of a transaction as JSON, taking its own writes into account.
fn seen(
    parts: &[Part],
    held: &HashMap<u32, Vec<(u64, u32)>>,
    snapshot: u64,
    work: Work,
) -> Vec<String> {
    let mut seen = Vec::new();
    for (place, part) in parts.iter().enumerate() {
        let Part::Read(key) = part else { continue };
        let there = held.get(key).into_iter().flatten().filter(|(commit, _)| *commit <= snapshot);
        let own = parts[..place].iter().filter_map(|part| match part {
            Part::Write(other, value) if other == key => Some(*value),
            _ => None,
        });
        let values: Vec<String> =
            there.map(|(_, value)| *value).chain(own).map(|value| value.to_string()).collect();
        seen.push(match work {
            Work::Append => format!("[{}]", values.join(",")),
            _ => values.last().cloned().unwrap_or_else(|| "null".to_owned()),
        });
    }
    seen
}

fn line(lines: &mut String, time: u64, client: &Client, kind: &str, work: Work) {
    let mut seen = client.seen.iter();
    let parts: Vec<String> = client
        .parts
        .iter()
        .map(|part| match part {
            Part::Write(key, value) if work == Work::Append => {
                format!("[\"append\",{key},{value}]")
            }
            Part::Write(key, value) => format!("[\"w\",{key},{value}]"),
            Part::Read(key) if kind == "ok" => {
                format!("[\"r\",{key},{}]", seen.next().map_or("null", |seen| seen))
            }
            Part::Read(key) => format!("[\"r\",{key},null]"),
        })
        .collect();
    let _ = writeln!(
        lines,
        r#"{{"time":{time},"type":"{kind}","process":{},"f":"txn","value":[{}]}}"#,
        client.process,
        parts.join(",")
    );
}
