//! Performs operations with the requests of a [`RequestProtocol`]. It sends each request once.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use squall_checker::history::mark::REFUSED;
use squall_checker::history::responses::{MeaningBasis, ResponseMeaning};
use squall_workloads::{
    BoxFuture, ClientOperation, ClientOutcome, IdempotencyKey, MISMATCH, OperationError,
    RequestResult, StoreRequest,
};
use tokio::time::timeout;

use super::super::redirect_targets::{RedirectTarget, RedirectTargets};
use super::super::redirects::redirect_to;
use super::command::CommandTurn;
use super::grpc::GrpcConnection;
use super::tcp::LineConnection;
use super::{RequestProtocol, RequestTemplate, ResponseRules, command};
use crate::stores::Member;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::{
    RawExchange, RawResponse, ResponseStatus, cut_body_outcome, request_kind,
};
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::cluster_file::clients::program_error::ClientProgramError;
use crate::stores::cluster_file::leaders::LeaderTracker;
use crate::stores::cluster_file::readiness::ClientPortTracker;
use crate::stores::http::{HttpConnection, HttpError};
use crate::stores::protocols::{TlsSettings, UNSUPPORTED};

/// The connection or command that carries a request to a node.
enum RequestChannel {
    Http(HttpConnection),
    Grpc(GrpcConnection),
    Line(LineConnection),
    Command(Command, CommandTurn),
}

/// A client for `[http]`, `[grpc]`, `[tcp]` or `[command]`.
pub(in crate::stores::cluster_file) struct RequestClient {
    target: Arc<RedirectTarget>,
    protocol: Arc<RequestProtocol>,
    tls: Option<Arc<TlsSettings>>,
    /// The `PATH` and the directory of commands.
    place: (String, PathBuf),
    leaders: LeaderTracker,
    targets: RedirectTargets,
    /// Whether the cluster file has a `leader` probe.
    has_leader: bool,
    /// Whether the cluster file has `leads`, so that a redirect concerns only the requested key.
    is_sharded: bool,
    client_ports: ClientPortTracker,
    /// The connections without a request in flight, by node.
    idle: LiteMap<String, RequestChannel>,
    last_exchange: RawExchange,
    /// The next request as text, and its channel.
    prepared: Option<(String, RequestChannel)>,
}

/// What the headers of an HTTP response say.
#[derive(Default)]
struct ResponseHeaders {
    location: Option<String>,
    lacks_length: bool,
}

impl RequestClient {
    pub(in crate::stores::cluster_file) fn new(
        system: &ClusterFileAdapter,
        member: &Member,
        protocol: &Arc<RequestProtocol>,
    ) -> RequestClient {
        RequestClient {
            last_exchange: RawExchange::default(),
            target: Arc::new(system.to_redirect_target(member)),
            protocol: Arc::clone(protocol),
            tls: system
                .grpc_tls
                .get_or_init(|| Some(system.tls_settings()?.for_http2().into()))
                .clone(),
            place: (system.path.clone(), system.settings.files.clone()),
            leaders: system.leaders.clone(),
            targets: system.redirect_targets.clone(),
            has_leader: system.role_of(member).role.has_leader,
            is_sharded: system.roles.iter().any(|open| open.role.has_groups),
            client_ports: system.client_ports.clone(),
            idle: LiteMap::new(),
            prepared: None,
        }
    }

    /// Sends further requests to `target`.
    pub(in crate::stores::cluster_file) fn move_to(&mut self, target: &Arc<RedirectTarget>) {
        self.target = Arc::clone(target);
    }

    /// Converts a connection failure to an operation error. If the node is up but does not accept
    /// clients, the error is `REFUSED` and the node is recorded as a follower. Otherwise it is
    /// `unreachable`.
    fn connection_error(&self, error: &io::Error) -> OperationError {
        let is_closed = self.client_ports.is_ready_without_port(self.node());
        if is_closed {
            self.leaders.record_follower(self.node());
        }
        OperationError::new(if is_closed { REFUSED } else { "unreachable" }, error.to_string())
    }

    async fn open_channel(
        &mut self,
        operation: &ClientOperation,
        deadline: Duration,
    ) -> Result<(String, RequestChannel), OperationError> {
        let unsupported = |why: String| OperationError::new(UNSUPPORTED, why);
        let RequestProtocol { framing, .. } = &*self.protocol;
        let (idle, address) = (self.idle.remove(&self.target.node), self.target.address);
        let found = self.protocol.template_for(operation, self.target.variables.clone());
        let (template, variables) = found.ok_or_else(|| {
            unsupported(format!("the cluster file has no request for `{operation}`"))
        })?;
        let failed = |error: io::Error| self.connection_error(&error);
        match template {
            RequestTemplate::Http(template) => {
                let mut connection = match idle {
                    Some(RequestChannel::Http(it)) if it.is_usable() => it,
                    _ => HttpConnection::open(address, deadline).await.map_err(failed)?,
                };
                let text = template.encode(&mut connection, &variables).map_err(unsupported)?;
                Ok((text, RequestChannel::Http(connection)))
            }
            RequestTemplate::Grpc(template) => {
                let mut connection = match idle {
                    Some(RequestChannel::Grpc(it)) if it.is_usable() => it,
                    _ => {
                        let host = self.target.listed_host.as_deref();
                        let open = GrpcConnection::open(address, host, self.tls.as_deref());
                        connect_within(deadline, open).await.map_err(failed)?
                    }
                };
                let text = template.encode(&mut connection, &variables).map_err(unsupported)?;
                Ok((text, RequestChannel::Grpc(connection)))
            }
            RequestTemplate::Line(_) if operation.key.contains(char::is_whitespace) => {
                Err(unsupported("a line cannot have a key with white space".into()))
            }
            RequestTemplate::Line(line) => {
                let connection = match idle {
                    Some(RequestChannel::Line(it)) if it.is_usable(framing) => it,
                    _ => connect_within(deadline, LineConnection::open(address))
                        .await
                        .map_err(failed)?,
                };
                Ok((framing.terminate(variables.expand(line)), RequestChannel::Line(connection)))
            }
            RequestTemplate::Command(template) => {
                let line = command::shell_line(template, &variables).map_err(unsupported)?;
                let shell = variables.shell(&line, &self.place.0, &self.place.1);
                // Give up before the caller does, which would take the node for unreachable.
                let turn = timeout(deadline * 9 / 10, self.protocol.commands.take_turn()).await;
                let turn = turn.map_err(|_| ClientProgramError::no_process())?;
                Ok((variables.expand(&line), RequestChannel::Command(shell, turn)))
            }
        }
    }

    /// Returns the response, and the target of an HTTP redirect.
    async fn exchange(
        &self,
        request: &str,
        channel: &mut RequestChannel,
        deadline: Duration,
    ) -> Result<(RawResponse, ResponseHeaders), OperationError> {
        let lost = |error: io::Error| OperationError::new("connection-lost", error.to_string());
        match channel {
            RequestChannel::Http(connection) => match connection.exchange().await {
                Ok(it) => {
                    let headers =
                        ResponseHeaders { location: it.location, lacks_length: it.lacks_length };
                    Ok((RawResponse::new(ResponseStatus::Http(it.status), &it.body), headers))
                }
                Err(HttpError::Io(error)) => Err(lost(error)),
                Err(error) => Err(OperationError::new("malformed-reply", error.to_string())),
            },
            RequestChannel::Grpc(connection) => {
                Ok((connection.exchange(deadline).await?, ResponseHeaders::default()))
            }
            RequestChannel::Line(connection) => {
                let end = &self.protocol.rules().response_end;
                let response = connection.exchange(request, &self.protocol.framing, end).await;
                Ok((response.map_err(lost)?, ResponseHeaders::default()))
            }
            RequestChannel::Command(shell, turn) => {
                match self.protocol.commands.run(shell, turn).await {
                    Ok(response) => Ok((response, ResponseHeaders::default())),
                    Err(error) => Err(OperationError::new("client", error.to_string())),
                }
            }
        }
    }

    /// Applies the rules, and then the leader hint or the HTTP redirect.
    ///
    /// A failure becomes `REFUSED` if the node probably rejected the request because it is not the
    /// leader. After any other failure, the node is expected to serve again eventually.
    fn interpret(
        &self,
        rules: &ResponseRules,
        operation: &ClientOperation,
        response: &RawResponse,
        location: Option<&str>,
    ) -> ClientOutcome {
        let redirect = location.filter(|_| asks_to_repeat_elsewhere(response));
        let (note, has_failed) = match rules.classify(operation, response) {
            ClientOutcome::Failed(note) if note.kind != MISMATCH => (note, true),
            ClientOutcome::Unknown(note) if !rules.declares(ResponseMeaning::Unknown, response) => {
                (note, redirect.is_some())
            }
            settled => return settled,
        };
        let hinted = rules.leader_hint(response).and_then(|it| self.targets.resolve_hint(&it));
        let hinted = hinted.map(|it| it.node.clone()).filter(|it| it != self.node());
        match (hinted, redirect) {
            (Some(leader), _) if rules.declares(ResponseMeaning::Failed, response) => {
                redirect_to(leader)
            }
            (_, Some(location)) if self.is_sharded => redirect_to(location),
            (leader, _) if !has_failed && !operation.f.is_read_only() => {
                ClientOutcome::Unknown(OperationError { leader, ..note })
            }
            (None, _) if !has_failed => ClientOutcome::Unknown(note),
            (hinted, _) => {
                let leader =
                    hinted.or_else(|| self.leaders.resolve_redirect(self.node(), location));
                let by_port = || {
                    Some(self.targets.resolve(location?)?.node.clone())
                        .filter(|it| it != self.node())
                };
                let leader = if self.target.localhost_ports.is_empty() {
                    leader
                } else {
                    leader.or_else(by_port)
                };
                let kind =
                    if leader.is_some() || self.has_leader { REFUSED.into() } else { note.kind };
                ClientOutcome::Failed(OperationError { kind, leader, ..note })
            }
        }
    }
}

async fn connect_within<T>(
    deadline: Duration,
    open: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(deadline, open).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Other redirects may point to the result of a request that took effect (RFC 9110, 15.4).
fn asks_to_repeat_elsewhere(response: &RawResponse) -> bool {
    matches!(response.code(), Some(307 | 308))
}

impl StoreClient for RequestClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        _stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            self.prepared = None;
            self.prepared = Some(self.open_channel(request.operation()?, deadline).await?);
            Ok(())
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            self.last_exchange = RawExchange::default();
            // Taken out, so that the connection is closed if this future is dropped.
            let (Ok(operation), Some((text, mut channel))) =
                (request.operation(), self.prepared.take())
            else {
                let note = OperationError::new("unreachable", "not connected");
                return (ClientOutcome::Failed(note), Vec::new());
            };

            let result = timeout(deadline, self.exchange(&text, &mut channel, deadline)).await;
            let timed_out = |_| OperationError::new("timeout", "timed out waiting for a response");
            let mut raw = RawExchange::default();
            let (outcome, response) = match (result.map_err(timed_out), &channel) {
                (Ok(Ok((response, headers))), _) => {
                    let rules = self.protocol.rules();
                    let mut outcome =
                        self.interpret(&rules, operation, &response, headers.location.as_deref());
                    raw = rules.assess(request_kind(request), &response, &outcome);
                    raw.may_be_cut = headers.lacks_length
                        && request.is_read_only()
                        && response.has_good_status();
                    if raw.may_be_cut
                        && raw.basis == MeaningBasis::Guessed
                        && response.text.is_empty()
                        && rules.has_confirmed_absence()
                    {
                        outcome = cut_body_outcome();
                    }
                    (outcome, Some(response))
                }
                (Ok(Err(note)) | Err(note), RequestChannel::Line(connection)) => {
                    (ClientOutcome::Unknown(note), connection.incomplete_response())
                }
                (Ok(Err(note)) | Err(note), _) => (ClientOutcome::Unknown(note), None),
            };
            // After text that no rule describes, the real response may still be on its way. A gRPC
            // call ends with its status.
            let has_ended = matches!(channel, RequestChannel::Grpc(_)) && response.is_some();
            if has_ended || !matches!(outcome, ClientOutcome::Unknown(_)) {
                self.idle.insert(self.target.node.clone(), channel);
            }
            self.last_exchange = RawExchange { request: Some(text), response, ..raw };
            (add_leader_hint_or_fail_read(request, outcome, &self.leaders), Vec::new())
        })
    }

    fn node(&self) -> &str {
        &self.target.node
    }

    fn abandon(&mut self) {
        self.prepared = None;
        // An idle gRPC connection has no call in flight.
        if !matches!(self.idle.get(&self.target.node), Some(RequestChannel::Grpc(_))) {
            self.idle.remove(&self.target.node);
        }
    }

    fn take_exchange(&mut self) -> RawExchange {
        std::mem::take(&mut self.last_exchange)
    }
}

/// Adjusts an outcome in two ways. A refused request gets the current leader as a redirect hint. A
/// read with an unknown outcome becomes a failure, which is safe because reads change nothing.
pub(in crate::stores::cluster_file) fn add_leader_hint_or_fail_read(
    request: &StoreRequest,
    outcome: ClientOutcome,
    leaders: &LeaderTracker,
) -> ClientOutcome {
    match outcome {
        ClientOutcome::Failed(note) if note.kind == REFUSED => {
            ClientOutcome::Failed(OperationError {
                leader: note.leader.or_else(|| leaders.latest_leader()),
                ..note
            })
        }
        ClientOutcome::Unknown(note) if request.is_read_only() => ClientOutcome::Failed(note),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_307_and_308_redirects_are_failures() {
        let repeats = |code: &u16| {
            asks_to_repeat_elsewhere(&RawResponse::new(ResponseStatus::Http(*code), b""))
        };
        assert_eq!(Vec::from_iter((200..600).filter(repeats)), [307, 308]);
    }
}
