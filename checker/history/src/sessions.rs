//! Decides which operations belong to one client's session, and in which order.
//!
//! A process runs one operation at a time, and ends with an unknown outcome. A reader therefore
//! gives a named client several process numbers, which are all one session. A run records where a
//! session outlives its process, or ends before it.

use std::collections::BTreeMap;

use super::History;
use super::mark::HarnessEvent;
use super::operation::Operation;

/// Identifies a session within one history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SessionId<'a> {
    /// The only session of a process.
    Process(u64),
    /// A session that the history names.
    Name(&'a str),
    /// The session that began with the n-th event of the harness.
    Recorded(usize),
}

/// The sessions of a history.
pub struct Sessions<'a> {
    history: &'a History,
    /// The session that a process is in from a time on.
    changes: BTreeMap<(u64, u64), SessionId<'a>>,
}

impl<'a> Sessions<'a> {
    /// Finds the sessions, including those that the events of a run begin or continue.
    pub fn from_history(history: &'a History) -> Sessions<'a> {
        let mut sessions = Sessions::from_names(history);
        for (n, (time_ns, event)) in history.events().enumerate() {
            let HarnessEvent::Session { process, continues } = event else { continue };
            let session = continues.map_or(SessionId::Recorded(n), |it| sessions.at(it, time_ns));
            sessions.changes.insert((*process, time_ns), session);
        }
        sessions
    }

    /// Ignores the events of a run, which costs nothing for each of many keys.
    pub fn from_names(history: &'a History) -> Sessions<'a> {
        Sessions { history, changes: BTreeMap::new() }
    }

    /// Returns the session in which `operation` was invoked.
    pub fn session(&self, operation: &Operation) -> SessionId<'a> {
        self.at(operation.process, operation.invoked_ns)
    }

    /// Returns the session of `process` at a time.
    pub fn at(&self, process: u64, time_ns: u64) -> SessionId<'a> {
        if let Some((_, session)) = self.changes.range((process, 0)..=(process, time_ns)).last() {
            return *session;
        }
        match self.history.process_names.get(&process) {
            // A client whose name is a number has that number as its first process.
            Some(name) => name.parse().map_or(SessionId::Name(name), SessionId::Process),
            None => SessionId::Process(process),
        }
    }
}
