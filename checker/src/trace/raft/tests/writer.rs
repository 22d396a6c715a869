//! Writes trace lines in the format of a Raft node, including sequence numbers and digests.

use serde_json::{Value, json};

use crate::trace::raft::log::extend_hash;

/// The election timeout of every node.
pub(crate) const ELECTION_MS: u64 = 150;

/// A Raft log entry with a symbolic command.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TestLogEntry {
    pub(crate) term: u64,
    /// Command name. `noop` and names that start with `config` denote those entry types.
    pub(crate) command: String,
}

/// Builder for the trace text of one Raft node.
#[derive(Debug, Clone)]
pub(crate) struct RaftTraceBuilder {
    pub(crate) node: String,
    pub(crate) member: String,
    pub(crate) incarnation: u64,
    seq: u64,
    pub(crate) text: String,
    /// Lamport timestamp of the next line.
    pub(crate) stamp: u64,
    pub(crate) mono_ns: u64,
}

/// Recovered state with which an incarnation starts.
#[derive(Debug, Clone)]
pub(crate) struct IncarnationStart<'a> {
    pub(crate) term: u64,
    pub(crate) vote: Option<&'a str>,
    pub(crate) base: (u64, u64),
    pub(crate) log: &'a [TestLogEntry],
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    pub(crate) state: u64,
    pub(crate) voters: &'a [String],
    pub(crate) voters_old: Option<&'a [String]>,
    pub(crate) reads: &'a str,
}

/// Returns the FNV-1a hash of a command.
pub(crate) fn digest(command: &str) -> u64 {
    command.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns the state hash after applying `command` at `index`.
pub(crate) fn next_state(state: u64, index: u64, command: &str, effect: bool) -> u64 {
    extend_hash(state, index, digest(command) ^ u64::from(effect))
}

fn hex(hash: u64) -> String {
    format!("{hash:016x}")
}

impl RaftTraceBuilder {
    pub(crate) fn new(node: &str) -> RaftTraceBuilder {
        RaftTraceBuilder {
            node: node.to_owned(),
            member: node.to_owned(),
            incarnation: 0,
            seq: 0,
            text: String::new(),
            stamp: 0,
            mono_ns: 0,
        }
    }

    /// Starts an incarnation: writes `raft_start`, the replayed log entries and their fsync.
    pub(crate) fn start_incarnation(&mut self, start: &IncarnationStart<'_>) {
        (self.incarnation, self.seq) = (self.incarnation + 1, 0);
        let last = start.base.0 + start.log.len() as u64;
        let last_term = start.log.last().map_or(start.base.1, |item| item.term);
        self.write_line(
            "raft_start",
            json!({
                "member": self.member, "term": start.term, "vote": start.vote, "base": [start.base.0, start.base.1], "last": [last, last_term],
                "commit": start.commit, "applied": start.applied, "state_hash": hex(start.state), "members": start.voters,
                "voters": start.voters, "voters_old": start.voters_old, "learners": [], "reads": start.reads, "sessions": true,
                "election_ms": ELECTION_MS, "heartbeat_ms": 30, "snapshot_every": 1000, "mono_offset_ns": 0,
            }),
        );
        for (index, item) in (start.base.0 + 1..).zip(start.log) {
            self.append(index, item, true);
        }
        if last > 0 {
            self.fsync(last, last_term, true);
        }
    }

    pub(crate) fn append(&mut self, index: u64, item: &TestLogEntry, replayed: bool) {
        let entry = match item.command.as_str() {
            "noop" => "noop",
            command if command.starts_with("config") => "config",
            _ => "command",
        };
        let mut fields = json!({"index": index, "term": item.term, "digest": hex(digest(&item.command)), "entry": entry});
        if replayed {
            fields["replayed"] = json!(true);
        }
        self.write_line("append", fields);
    }

    pub(crate) fn fsync(&mut self, upto: u64, term_at: u64, replayed: bool) {
        let mut fields = json!({"upto": upto, "term_at": term_at});
        if replayed {
            fields["replayed"] = json!(true);
        }
        self.write_line("fsync", fields);
    }

    pub(crate) fn hard_state(&mut self, term: u64, vote: Option<&str>) {
        self.write_line("hard", json!({"term": term, "vote": vote}));
    }

    pub(crate) fn role(&mut self, role: &str, term: u64, last: (u64, u64)) {
        self.write_line("role", json!({"role": role, "term": term, "last": [last.0, last.1]}));
    }

    pub(crate) fn truncate(&mut self, from: u64, term: u64) {
        self.write_line("truncate", json!({"from": from, "term": term}));
    }

    pub(crate) fn commit(&mut self, to: u64, term_at: u64, by: &str, term: u64) {
        self.write_line("commit", json!({"to": to, "term_at": term_at, "by": by, "term": term}));
    }

    /// Writes an `apply` event. `request_id` is the client and sequence number within session 1.
    pub(crate) fn apply(
        &mut self,
        index: u64,
        item: &TestLogEntry,
        state: u64,
        request_id: Option<(&str, u64)>,
        effect: bool,
    ) {
        let mut fields = json!({"index": index, "term_at": item.term, "digest": hex(digest(&item.command)), "state_hash": hex(state)});
        if let Some((client, sequence)) = request_id {
            fields["client"] = json!(client);
            fields["sequence"] = json!(sequence);
            fields["session"] = json!(1);
            fields["effect"] = json!(effect);
        }
        self.write_line("apply", fields);
    }

    pub(crate) fn snapshot(&mut self, kind: &str, index: u64, term_at: u64, state: u64) {
        let mut fields = json!({"index": index, "term_at": term_at, "state_hash": hex(state)});
        if kind == "snap_install" {
            fields["from"] = json!("n1");
        }
        self.write_line(kind, fields);
    }

    pub(crate) fn config(
        &mut self,
        index: u64,
        voters: &[String],
        voters_old: Option<&[String]>,
        stage: &str,
    ) {
        let fields = json!({"index": index, "voters": voters, "voters_old": voters_old, "learners": [], "stage": stage});
        self.write_line("config", fields);
    }

    pub(crate) fn ack(
        &mut self,
        index: u64,
        item: &TestLogEntry,
        request_id: Option<(&str, u64)>,
        outcome: &str,
        f: &str,
    ) {
        let fields = json!({
            "client": request_id.map(|request_id| request_id.0), "sequence": request_id.map(|request_id| request_id.1), "session": request_id.map(|_| 1), "index": index,
            "term_at": item.term, "digest": hex(digest(&item.command)), "outcome": outcome, "f": f,
        });
        self.write_line("ack", fields);
    }

    pub(crate) fn read(&mut self, index: u64, applied: u64, basis: &str, begun_ns: u64, term: u64) {
        let fields = json!({
            "client": "c9", "sequence": 1, "key": "k", "index": index, "applied": applied, "basis": basis, "begun_ns": begun_ns, "term": term,
        });
        self.write_line("read", fields);
    }

    /// Writes a `send` event and returns the message id, which includes the Lamport timestamp.
    pub(crate) fn send(&mut self, to: &str, message: &str, term: u64, ok: Option<bool>) -> String {
        let id = format!("{}/{}/{}", self.member, self.incarnation, self.stamp);
        let mut fields = json!({"to": to, "id": id, "m": message, "term": term});
        if let Some(ok) = ok {
            fields["ok"] = json!(ok);
        }
        self.write_line("send", fields);
        id
    }

    pub(crate) fn receive(&mut self, from: &str, id: &str, message: &str, term: u64) {
        self.write_line("receive", json!({"from": from, "id": id, "m": message, "term": term}));
    }

    pub(crate) fn health(&mut self, commit: u64, messages: u64, appends: u64) {
        let fields = json!({"commit": commit, "applied": commit, "term": 1, "role": "follower", "messages": messages, "appends": appends});
        self.write_line("health", fields);
    }

    fn write_line(&mut self, kind: &str, fields: Value) {
        let mut line = json!({
            "node": self.node, "incarnation": self.incarnation, "seq": self.seq, "mono_ns": self.mono_ns, "lamport": self.stamp, "kind": kind,
        });
        let all = line.as_object_mut().expect("a line is an object");
        all.extend(fields.as_object().expect("fields are an object").clone());
        self.text += &format!("{line}\n");
        self.seq += 1;
    }
}
