//! The client of the built-in Raft store: manages its connection and session, and maps replies and
//! errors to outcomes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_workloads::{
    BoxFuture, Ended, ErrorNote, Outcome, Request as Asked, Stamp, StoreClient,
};

use super::super::wire::{Connection, Note, Reply, Request, WireError};
use super::exchange::{SESSION_EXPIRED, conclude, error_note, with_request};
use crate::client::Session;

/// A client bound to one node of the built-in Raft store.
pub(super) struct RaftClient {
    pub(super) node: String,
    pub(super) address: SocketAddr,
    pub(super) name: String,
    pub(super) session: Arc<Mutex<Session>>,
    pub(super) connection: Option<Connection>,
}

impl RaftClient {
    /// Returns the session ID for this command, opening a session if necessary. Opening one does
    /// not affect the objects under test, so it happens before the operation is invoked.
    async fn session(&mut self, stamp: Stamp, deadline: Duration) -> Result<u64, ErrorNote> {
        let is_open = self.session.lock().expect("no holder of this lock panics").is_open();
        if !is_open {
            let id = self.open_session(deadline).await?;
            self.session.lock().expect("no holder of this lock panics").open(id);
        }
        let mut session = self.session.lock().expect("no holder of this lock panics");
        Ok(session.of_command(stamp)?.expect("a client is driven by one task at a time"))
    }

    async fn open_session(&mut self, deadline: Duration) -> Result<u64, ErrorNote> {
        let connection = self.connection.as_mut().expect("connected by the caller");
        connection.encode(&Request::Session {}, Stamp(0), None, deadline);
        let reply = tokio::time::timeout(deadline, connection.exchange()).await;
        match reply {
            Ok(Ok(Reply::Session { id })) => Ok(id),
            Ok(Ok(Reply::Failed(note) | Reply::Unknown(note))) => Err(error_note(note)),
            other => {
                // A partial reply may be in flight, so the connection cannot be reused.
                self.connection = None;
                Err(ErrorNote::new(
                    "unreachable",
                    format!("cannot open a client session: {other:?}"),
                ))
            }
        }
    }

    /// Connects if necessary and encodes the request, opening a session first for a write.
    async fn encode(
        &mut self,
        asked: &Asked,
        stamp: Stamp,
        deadline: Duration,
    ) -> Result<(), ErrorNote> {
        if self.connection.is_none() {
            let opened = Connection::open(self.address, &self.name, deadline).await;
            self.connection =
                Some(opened.map_err(|error| ErrorNote::new("unreachable", error.to_string()))?);
        }
        let session = match asked.changes_nothing() {
            true => None,
            false => Some(self.session(stamp, deadline).await?),
        };
        let connection =
            self.connection.as_mut().expect("connected above, and a session keeps the connection");
        // Give the node 90 % of the deadline: a definite failure that arrives in time helps the
        // checker more than an indeterminate outcome.
        with_request(asked, |request| {
            connection.encode(request, stamp, session, deadline * 9 / 10);
        });
        Ok(())
    }

    /// Sends the prepared request and waits for the reply.
    ///
    /// # Errors
    /// If the outcome is indeterminate.
    async fn exchange(&mut self) -> Result<Reply, ErrorNote> {
        let Some(connection) = &mut self.connection else {
            return Ok(Reply::Failed(Note {
                kind: "unreachable".into(),
                message: "not connected".into(),
                leader: None,
            }));
        };
        match connection.exchange().await {
            Ok(Reply::Unknown(note)) => {
                if note.kind == SESSION_EXPIRED {
                    self.session.lock().expect("no holder of this lock panics").expire();
                }
                Err(error_note(note))
            }
            Ok(reply) => Ok(reply),
            Err(WireError::Io(error)) => Err(ErrorNote::new("connection-lost", error.to_string())),
            Err(error @ WireError::Malformed(_)) => {
                Err(ErrorNote::new("malformed-reply", error.to_string()))
            }
        }
    }
}

impl StoreClient for RaftClient {
    fn prepare<'a>(
        &'a mut self,
        asked: &'a Asked,
        stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        Box::pin(self.encode(asked, stamp, deadline))
    }

    fn perform<'a>(&'a mut self, asked: &'a Asked, _deadline: Duration) -> BoxFuture<'a, Ended> {
        Box::pin(async move {
            match self.exchange().await {
                Ok(reply) => conclude(asked, reply),
                Err(note) => (Outcome::Unknown(note), Vec::new()),
            }
        })
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn abandon(&mut self) {
        self.connection = None;
    }
}
