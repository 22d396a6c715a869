//! Implements client sessions, so that a retried command takes effect once (Ongaro 2014, §6.3).
//!
//! Session state depends only on the log, never on a clock. A log entry opens a session, and its
//! index is the session ID. When the table is full, the least recently used session (by log index)
//! is evicted. Commands of an evicted session are rejected, because it is unknown whether they
//! already took effect. Each session caches the results of its latest commands, so a client may
//! have several in flight. Older commands are rejected too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::hash::{fnv1a, fnv1a_extend, mix64};
use super::machine::CommandResult;

/// Number of results cached per session, which limits a client's in-flight commands.
pub(super) const CACHED_RESULTS_MAX: usize = 16;

/// The deduplication state of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ClientSession {
    /// Index of the last log entry that used this session.
    used: u64,
    /// Highest sequence number whose result was evicted. A command at or below it may be a retry.
    floor: u64,
    /// Cached results by sequence number.
    answers: BTreeMap<u64, CommandResult>,
}

/// The result of checking whether a session command is a duplicate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SessionLookup {
    /// The command was never applied.
    New,
    /// The command was already applied, with this result.
    Duplicate(CommandResult),
    /// The session or the cached result was evicted, so the command may be a duplicate.
    Expired,
}

/// All open sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionTable {
    open: BTreeMap<u64, ClientSession>,
    /// Pairs of last-use index and session ID, for LRU eviction.
    by_last_use: BTreeSet<(u64, u64)>,
    /// Wrapping sum of the session hashes, so that it can be updated incrementally.
    hash: u64,
}

impl SessionTable {
    /// Opens a session whose ID is `index`, and evicts the least recently used beyond
    /// `sessions_max`.
    pub(super) fn open(&mut self, index: u64, sessions_max: u64) {
        self.insert(index, ClientSession { used: index, ..ClientSession::default() });
        while self.open.len() as u64 > sessions_max.max(1) {
            let Some((_, oldest)) = self.by_last_use.first().copied() else { break };
            self.remove(oldest);
        }
    }

    /// Checks whether a command is a duplicate, and marks its session as used at `index`.
    pub(super) fn check_duplicate(&mut self, index: u64, id: u64, sequence: u64) -> SessionLookup {
        let Some(mut session) = self.remove(id) else { return SessionLookup::Expired };
        session.used = index;
        let lookup = match session.answers.get(&sequence) {
            Some(answer) => SessionLookup::Duplicate(answer.clone()),
            None if sequence <= session.floor => SessionLookup::Expired,
            None => SessionLookup::New,
        };
        self.insert(id, session);
        lookup
    }

    /// Caches the result of a new command, evicting the oldest result if the cache is full.
    pub(super) fn cache_result(&mut self, id: u64, sequence: u64, result: CommandResult) {
        let Some(mut session) = self.remove(id) else { return };
        session.answers.insert(sequence, result);
        if session.answers.len() > CACHED_RESULTS_MAX
            && let Some((dropped, _)) = session.answers.pop_first()
        {
            session.floor = dropped;
        }
        self.insert(id, session);
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the sessions in serialisable form, for a snapshot.
    pub(super) fn encode(&self) -> impl Serialize {
        &self.open
    }

    /// Parses the session table of a snapshot.
    pub(super) fn decode(text: &str) -> serde_json::Result<SessionTable> {
        let mut sessions = SessionTable::default();
        let open: BTreeMap<u64, ClientSession> = serde_json::from_str(text)?;
        open.into_iter().for_each(|(id, session)| sessions.insert(id, session));
        Ok(sessions)
    }

    fn insert(&mut self, id: u64, session: ClientSession) {
        self.hash = self.hash.wrapping_add(hash_session(id, &session));
        self.by_last_use.insert((session.used, id));
        self.open.insert(id, session);
    }

    fn remove(&mut self, id: u64) -> Option<ClientSession> {
        let session = self.open.remove(&id)?;
        self.by_last_use.remove(&(session.used, id));
        self.hash = self.hash.wrapping_sub(hash_session(id, &session));
        Some(session)
    }
}

/// Hashes a session's ID, last use and range of cached sequence numbers, as part of the state
/// machine's hash.
fn hash_session(id: u64, session: &ClientSession) -> u64 {
    let newest = session.answers.last_key_value().map_or(0, |(sequence, _)| *sequence);
    let numbers = [id, session.used, session.floor, session.answers.len() as u64, newest];
    mix64(
        numbers
            .iter()
            .fold(fnv1a(b"session"), |hash, number| fnv1a_extend(hash, &number.to_be_bytes())),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_at(index: u64) -> CommandResult {
        CommandResult::Stored { at: (index, 1) }
    }

    fn apply(sessions: &mut SessionTable, index: u64, id: u64, sequence: u64) -> SessionLookup {
        let lookup = sessions.check_duplicate(index, id, sequence);
        if lookup == SessionLookup::New {
            sessions.cache_result(id, sequence, stored_at(index));
        }
        lookup
    }

    #[test]
    fn a_retry_gets_the_first_answer() {
        let mut sessions = SessionTable::default();
        sessions.open(5, 10);
        assert_eq!(apply(&mut sessions, 6, 5, 2), SessionLookup::New);
        assert_eq!(apply(&mut sessions, 7, 5, 1), SessionLookup::New, "overtaken, not retried");
        assert_eq!(apply(&mut sessions, 8, 5, 2), SessionLookup::Duplicate(stored_at(6)));
        assert_eq!(apply(&mut sessions, 9, 4, 2), SessionLookup::Expired, "no such session");
    }

    #[test]
    fn a_command_older_than_the_cached_results_is_rejected() {
        let mut sessions = SessionTable::default();
        sessions.open(1, 10);
        for sequence in 1..=CACHED_RESULTS_MAX as u64 + 1 {
            assert_eq!(apply(&mut sessions, sequence + 1, 1, sequence), SessionLookup::New);
        }
        assert_eq!(apply(&mut sessions, 90, 1, 1), SessionLookup::Expired);
        assert!(matches!(apply(&mut sessions, 91, 1, 2), SessionLookup::Duplicate(_)));
    }

    #[test]
    fn the_least_recently_used_session_is_evicted() {
        let mut sessions = SessionTable::default();
        sessions.open(1, 2);
        sessions.open(2, 2);
        apply(&mut sessions, 3, 1, 1);
        sessions.open(4, 2);
        assert_eq!(apply(&mut sessions, 5, 2, 1), SessionLookup::Expired);
        assert!(matches!(apply(&mut sessions, 6, 1, 1), SessionLookup::Duplicate(_)));
    }

    #[test]
    fn sessions_round_trip_and_different_tables_hash_differently() {
        let mut sessions = SessionTable::default();
        sessions.open(1, 9);
        let empty = sessions.hash();
        apply(&mut sessions, 2, 1, 1);
        assert_ne!(sessions.hash(), empty);
        let text = serde_json::to_string(&sessions.encode()).unwrap();
        assert_eq!(SessionTable::decode(&text).unwrap(), sessions);
    }
}
