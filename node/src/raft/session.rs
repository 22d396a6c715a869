//! Implements client sessions, so that a retried command takes effect once (Ongaro 2014, §6.3).
//!
//! Session state depends only on the log, never on a clock. A log entry opens a session, and its
//! index is the session ID. When the table is full, the least recently used session (by log index)
//! is evicted. Commands of an evicted session are rejected, because it is unknown whether they
//! already took effect. Each session caches the results of its latest commands, so a client may
//! have several in flight. Older commands are rejected too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::hash::{extend, fnv1a, spread};
use super::machine::Answer;

/// Number of results cached per session, which limits a client's in-flight commands.
pub(super) const ANSWERS_MAX: usize = 16;

/// The deduplication state of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    /// Index of the last log entry that used this session.
    used: u64,
    /// Highest sequence number whose result was evicted. A command at or below it may be a retry.
    floor: u64,
    /// Cached results by sequence number.
    answers: BTreeMap<u64, Answer>,
}

/// The result of checking whether a session command is a duplicate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    /// The command was never applied.
    New,
    /// The command was already applied, with this result.
    Before(Answer),
    /// The session or the cached result was evicted, so the command may be a duplicate.
    Forgotten,
}

/// All open sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sessions {
    open: BTreeMap<u64, Session>,
    /// Pairs of last-use index and session ID, for LRU eviction.
    by_use: BTreeSet<(u64, u64)>,
    /// Wrapping sum of the session hashes, so that it can be updated incrementally.
    hash: u64,
}

impl Sessions {
    /// Opens a session whose ID is `index`, and evicts the least recently used beyond
    /// `sessions_max`.
    pub(super) fn open(&mut self, index: u64, sessions_max: u64) {
        self.put(index, Session { used: index, ..Session::default() });
        while self.open.len() as u64 > sessions_max.max(1) {
            let Some((_, oldest)) = self.by_use.first().copied() else { break };
            self.take(oldest);
        }
    }

    /// Checks whether a command is a duplicate, and marks its session as used at `index`.
    pub(super) fn look_up(&mut self, index: u64, id: u64, sequence: u64) -> Seen {
        let Some(mut session) = self.take(id) else { return Seen::Forgotten };
        session.used = index;
        let seen = match session.answers.get(&sequence) {
            Some(answer) => Seen::Before(answer.clone()),
            None if sequence <= session.floor => Seen::Forgotten,
            None => Seen::New,
        };
        self.put(id, session);
        seen
    }

    /// Caches the result of a new command, evicting the oldest result if the cache is full.
    pub(super) fn keep(&mut self, id: u64, sequence: u64, answer: Answer) {
        let Some(mut session) = self.take(id) else { return };
        session.answers.insert(sequence, answer);
        if session.answers.len() > ANSWERS_MAX
            && let Some((dropped, _)) = session.answers.pop_first()
        {
            session.floor = dropped;
        }
        self.put(id, session);
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the sessions in serialisable form, for a snapshot.
    pub(super) fn encode(&self) -> impl Serialize {
        &self.open
    }

    /// Parses the session table of a snapshot.
    pub(super) fn decode(text: &str) -> serde_json::Result<Sessions> {
        let mut sessions = Sessions::default();
        let open: BTreeMap<u64, Session> = serde_json::from_str(text)?;
        open.into_iter().for_each(|(id, session)| sessions.put(id, session));
        Ok(sessions)
    }

    fn put(&mut self, id: u64, session: Session) {
        self.hash = self.hash.wrapping_add(hash_of(id, &session));
        self.by_use.insert((session.used, id));
        self.open.insert(id, session);
    }

    fn take(&mut self, id: u64) -> Option<Session> {
        let session = self.open.remove(&id)?;
        self.by_use.remove(&(session.used, id));
        self.hash = self.hash.wrapping_sub(hash_of(id, &session));
        Some(session)
    }
}

/// Returns a session's contribution to the state hash: its ID, last use and cached sequence range.
fn hash_of(id: u64, session: &Session) -> u64 {
    let newest = session.answers.last_key_value().map_or(0, |(sequence, _)| *sequence);
    let numbers = [id, session.used, session.floor, session.answers.len() as u64, newest];
    spread(
        numbers.iter().fold(fnv1a(b"session"), |hash, number| extend(hash, &number.to_be_bytes())),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(index: u64) -> Answer {
        Answer::Stored { at: (index, 1) }
    }

    fn apply(sessions: &mut Sessions, index: u64, id: u64, sequence: u64) -> Seen {
        let seen = sessions.look_up(index, id, sequence);
        if seen == Seen::New {
            sessions.keep(id, sequence, answer(index));
        }
        seen
    }

    #[test]
    fn a_retry_gets_the_first_answer() {
        let mut sessions = Sessions::default();
        sessions.open(5, 10);
        assert_eq!(apply(&mut sessions, 6, 5, 2), Seen::New);
        assert_eq!(apply(&mut sessions, 7, 5, 1), Seen::New, "overtaken, not retried");
        assert_eq!(apply(&mut sessions, 8, 5, 2), Seen::Before(answer(6)));
        assert_eq!(apply(&mut sessions, 9, 4, 2), Seen::Forgotten, "no such session");
    }

    #[test]
    fn what_is_older_than_the_kept_answers_is_refused() {
        let mut sessions = Sessions::default();
        sessions.open(1, 10);
        for sequence in 1..=ANSWERS_MAX as u64 + 1 {
            assert_eq!(apply(&mut sessions, sequence + 1, 1, sequence), Seen::New);
        }
        assert_eq!(apply(&mut sessions, 90, 1, 1), Seen::Forgotten);
        assert!(matches!(apply(&mut sessions, 91, 1, 2), Seen::Before(_)));
    }

    #[test]
    fn the_session_that_was_not_used_for_longest_is_closed() {
        let mut sessions = Sessions::default();
        sessions.open(1, 2);
        sessions.open(2, 2);
        apply(&mut sessions, 3, 1, 1);
        sessions.open(4, 2);
        assert_eq!(apply(&mut sessions, 5, 2, 1), Seen::Forgotten);
        assert!(matches!(apply(&mut sessions, 6, 1, 1), Seen::Before(_)));
    }

    #[test]
    fn a_snapshot_brings_everything_back_and_the_hash_tells_tables_apart() {
        let mut sessions = Sessions::default();
        sessions.open(1, 9);
        let empty = sessions.hash();
        apply(&mut sessions, 2, 1, 1);
        assert_ne!(sessions.hash(), empty);
        let text = serde_json::to_string(&sessions.encode()).unwrap();
        assert_eq!(Sessions::decode(&text).unwrap(), sessions);
    }
}
