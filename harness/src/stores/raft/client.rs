//! The client of the built-in Raft store: manages its connection and session, and maps replies and
//! errors to outcomes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_workloads::{
    BoxFuture, ClientOutcome, IdempotencyKey, OperationError, RequestResult, StoreRequest,
};

use super::super::wire::{WireConnection, WireError, WireErrorDetails, WireReply, WireRequest};
use super::exchange::{SESSION_EXPIRED, send_as_wire_request, to_completion, to_operation_error};
use crate::stores::client::StoreClient;
use crate::stores::client::StoreSession;

/// A client bound to one node of the built-in Raft store.
pub(super) struct RaftClient {
    pub(super) node: String,
    pub(super) address: SocketAddr,
    pub(super) name: String,
    pub(super) session: Arc<Mutex<StoreSession>>,
    pub(super) connection: Option<WireConnection>,
}

impl RaftClient {
    /// Returns the session ID for this command, opening a session if necessary. Opening one does
    /// not affect the objects under test, so it happens before the operation is invoked.
    async fn ensure_session(
        &mut self,
        idempotency_key: IdempotencyKey,
        deadline: Duration,
    ) -> Result<u64, OperationError> {
        let is_open = self.session.lock().expect("no holder of this lock panics").is_open();
        if !is_open {
            let id = self.open_session(deadline).await?;
            self.session.lock().expect("no holder of this lock panics").open(id);
        }
        let mut session = self.session.lock().expect("no holder of this lock panics");
        Ok(session
            .session_id_for(idempotency_key)?
            .expect("a client is driven by one task at a time"))
    }

    async fn open_session(&mut self, deadline: Duration) -> Result<u64, OperationError> {
        let connection = self.connection.as_mut().expect("the caller has opened the connection");
        connection.encode_request(&WireRequest::Session {}, IdempotencyKey(0), None, deadline);
        let reply = tokio::time::timeout(deadline, connection.exchange()).await;
        match reply {
            Ok(Ok(WireReply::Session { id })) => Ok(id),
            Ok(Ok(WireReply::Failed(note) | WireReply::Unknown(note))) => {
                Err(to_operation_error(note))
            }
            other => {
                // A partial reply may be in flight, so the connection cannot be reused.
                self.connection = None;
                Err(OperationError::new(
                    "unreachable",
                    format!("cannot open a client session: {other:?}"),
                ))
            }
        }
    }

    /// Connects if necessary and encodes the request, opening a session first for a write.
    async fn prepare_request(
        &mut self,
        client_request: &StoreRequest,
        idempotency_key: IdempotencyKey,
        deadline: Duration,
    ) -> Result<(), OperationError> {
        if self.connection.is_none() {
            let opened = WireConnection::open(self.address, &self.name, deadline).await;
            self.connection = Some(
                opened.map_err(|error| OperationError::new("unreachable", error.to_string()))?,
            );
        }
        let session = match client_request.is_read_only() {
            true => None,
            false => Some(self.ensure_session(idempotency_key, deadline).await?),
        };
        let connection =
            self.connection.as_mut().expect("the connection was opened above and is still open");
        // Give the node 90 % of the deadline: a definite failure that arrives in time helps the
        // checker more than an indeterminate outcome.
        send_as_wire_request(client_request, |request| {
            connection.encode_request(request, idempotency_key, session, deadline * 9 / 10);
        });
        Ok(())
    }

    /// Sends the prepared request and waits for the reply.
    ///
    /// # Errors
    /// If the outcome is indeterminate.
    async fn send_prepared_request(&mut self) -> Result<WireReply, OperationError> {
        let Some(connection) = &mut self.connection else {
            return Ok(WireReply::Failed(WireErrorDetails {
                kind: "unreachable".into(),
                message: "not connected".into(),
                leader: None,
            }));
        };
        match connection.exchange().await {
            Ok(WireReply::Unknown(note)) => {
                if note.kind == SESSION_EXPIRED {
                    self.session.lock().expect("no holder of this lock panics").expire();
                }
                Err(to_operation_error(note))
            }
            Ok(reply) => Ok(reply),
            Err(WireError::Io(error)) => {
                Err(OperationError::new("connection-lost", error.to_string()))
            }
            Err(error @ WireError::Malformed(_)) => {
                Err(OperationError::new("malformed-reply", error.to_string()))
            }
        }
    }
}

impl StoreClient for RaftClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(self.prepare_request(request, stamp, deadline))
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            match self.send_prepared_request().await {
                Ok(reply) => to_completion(request, reply),
                Err(note) => (ClientOutcome::Unknown(note), Vec::new()),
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
