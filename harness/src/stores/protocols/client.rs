//! The part of a built-in client that all protocols share: connections, timeouts and outcomes.

use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use squall_workloads::{ClientOutcome, ObservedValue, OperationError, RequestResult, StoreRequest};
use tokio::time::Instant;

use super::error::ProtocolError;
use super::redis::ASK;
use super::{ProtocolSettings, RequestAttempt, ServerConnection, ServerEndpoint, within};

/// The client gives up this fraction of the timeout before its caller does, because only the
/// client knows whether the request was committing.
const TIMEOUT_MARGIN_DIVISOR: u32 = 20;

/// A built-in client. It keeps one connection to each node that it has used.
pub(in crate::stores) struct ProtocolClient {
    settings: Arc<ProtocolSettings>,
    name: String,
    node: String,
    endpoint: ServerEndpoint,
    connection: Option<Box<dyn ServerConnection>>,
    other_connections: LiteMap<String, Box<dyn ServerConnection>>,
    follows_ask: bool,
    /// Whether the last request was refused by a replica, although replicas serve this run's reads.
    pub(in crate::stores) needs_primary: bool,
}

impl ProtocolClient {
    pub(in crate::stores) fn new(
        settings: Arc<ProtocolSettings>,
        client_name: &str,
        (node, endpoint): (&str, ServerEndpoint),
    ) -> ProtocolClient {
        ProtocolClient {
            settings,
            name: client_name.to_owned(),
            node: node.to_owned(),
            endpoint,
            connection: None,
            other_connections: LiteMap::new(),
            follows_ask: false,
            needs_primary: false,
        }
    }

    pub(in crate::stores) fn node(&self) -> &str {
        &self.node
    }

    /// Sends further requests to `node`.
    pub(in crate::stores) fn move_to(&mut self, node: &str, endpoint: ServerEndpoint) {
        if let Some(connection) = self.connection.take() {
            self.other_connections.insert(self.node.clone(), connection);
        }
        self.connection = self.other_connections.remove(node);
        (self.node, self.endpoint) = (node.to_owned(), endpoint);
    }

    /// Connects unless the last connection is still usable. Sends no part of a request.
    pub(in crate::stores) async fn connect(
        &mut self,
        timeout: Duration,
    ) -> Result<(), OperationError> {
        if !self.connection.as_mut().is_some_and(|connection| connection.is_idle()) {
            self.connection = None;
            let connected = within(timeout, Box::pin(self.endpoint.connect(&self.settings))).await;
            self.connection = Some(connected.map_err(|error| self.to_operation_error(error))?);
        }
        Ok(())
    }

    /// Sends `request` once, on the connection that [`ProtocolClient::connect`] made.
    pub(in crate::stores) async fn perform(
        &mut self,
        request: &StoreRequest,
        timeout: Duration,
    ) -> RequestResult {
        // Taken out, so that the connection is closed if this future is dropped.
        let Some(mut connection) = self.connection.take() else {
            let error = OperationError::new("unreachable", "the client is not connected");
            return (ClientOutcome::Failed(error), Vec::new());
        };
        let deadline = Instant::now() + timeout - timeout / TIMEOUT_MARGIN_DIVISOR;
        let mut attempt = RequestAttempt {
            request,
            client: &self.name,
            timeout,
            deadline,
            follows_ask: std::mem::take(&mut self.follows_ask),
            is_committing: false,
            answers: Vec::new(),
        };
        let result = tokio::time::timeout_at(deadline, connection.perform(&mut attempt)).await;
        self.needs_primary = false;
        let error = match result.unwrap_or_else(|_| Err(ProtocolError::timeout(timeout))) {
            Ok(mut values) => {
                self.connection = Some(connection);
                return match request {
                    StoreRequest::Transaction(_) => {
                        (ClientOutcome::Ok(ObservedValue::Nothing), values)
                    }
                    StoreRequest::Operation(_) => {
                        (ClientOutcome::Ok(values.pop().unwrap_or(ObservedValue::Nothing)), values)
                    }
                };
            }
            Err(error) => error,
        };
        let has_failed = error.is_definite || !attempt.is_committing || request.is_read_only();
        if has_failed && !error.breaks_connection {
            self.connection = Some(connection);
        }
        let answers = if has_failed { Vec::new() } else { attempt.answers };
        self.follows_ask = error.code == ASK;
        self.needs_primary = has_failed && error.is_from_replica && self.settings.reads_replicas;
        let error = self.to_operation_error(error);
        let outcome = if has_failed { ClientOutcome::Failed } else { ClientOutcome::Unknown };
        (outcome(error), answers)
    }

    /// Closes the connection to the current node.
    pub(in crate::stores) fn disconnect(&mut self) {
        self.connection = None;
    }

    fn to_operation_error(&self, error: ProtocolError) -> OperationError {
        error.redacted(&self.endpoint.credentials, &self.settings).into_operation_error()
    }
}
