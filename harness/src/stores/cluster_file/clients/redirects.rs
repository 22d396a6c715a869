//! Follows redirects within one operation (docs/client-program.md).
//!
//! A redirect guarantees that the request had no effect, so it is safe to send it again. Every
//! operation starts at the client's own node: a client that remembered the owner of a key would
//! never ask a deposed leader.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use squall_checker::history::mark::REFUSED;
use squall_workloads::{
    BoxFuture, ClientOutcome, IdempotencyKey, OperationError, RequestResult, StoreRequest,
};

use super::built_in_client::BuiltInClient;
use super::program_client::ProgramClient;
use super::redirect_targets::{RedirectTarget, RedirectTargets};
use super::requests::RequestClient;
use crate::stores::Member;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::RawExchange;
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::protocols::REDIRECT;
use crate::support::text_form::form_of;

/// Error kind of an operation that was redirected to something other than a node for clients.
pub(crate) const BAD_REDIRECT: &str = "bad-redirect";

/// Error kind of an operation that ran out of redirects, or of time to follow one.
pub(crate) const REDIRECT_LIMIT: &str = "redirect-limit";

const REDIRECTS_MAX: usize = 5;

/// Returns the outcome that makes a [`RedirectFollowingClient`] repeat the request at `target`.
pub(in crate::stores::cluster_file) fn redirect_to(target: impl Into<String>) -> ClientOutcome {
    ClientOutcome::Failed(OperationError::new(REDIRECT, target))
}

/// The forms of the errors with which nodes of the healthy cluster refused a read that another node
/// served. A node that gives one of them is a follower, and not broken.
#[derive(Clone, Default)]
pub(in crate::stores::cluster_file) struct FollowerRefusals(Arc<OnceLock<BTreeSet<String>>>);

impl FollowerRefusals {
    pub(in crate::stores::cluster_file) fn learn<'a>(
        &self,
        errors: impl Iterator<Item = &'a OperationError>,
    ) {
        self.0.get_or_init(|| errors.map(|error| form_of(&error.to_string())).collect());
    }

    fn contains(&self, error: &OperationError) -> bool {
        self.0.get().is_some_and(|it| !it.is_empty() && it.contains(&form_of(&error.to_string())))
    }
}

impl ClusterFileAdapter {
    /// Creates a client that follows redirects and does not prefix its keys.
    pub(in crate::stores::cluster_file) fn client_without_key_prefix(
        &self,
        member: &Member,
        name: &str,
    ) -> Box<dyn StoreClient> {
        let home = self.to_redirect_target(member);
        let client = match (self.new_built_in_client(&home, name), &self.requests) {
            (Some(client), _) => MovableClient::BuiltIn(Box::new(client)),
            (_, None) => {
                let mut client =
                    ProgramClient::new(self.client_process_pool(member), name, &member.id);
                client.has_ranges = self.settings.cluster.reads_ranges();
                MovableClient::Program(client)
            }
            (_, Some(protocol)) => {
                MovableClient::Requests(Box::new(RequestClient::new(self, member, protocol)))
            }
        };
        let client = RedirectFollowingClient::new(client, home, self.redirect_targets.clone());
        Box::new(RedirectFollowingClient { refusals: self.refusals.clone(), ..client })
    }
}

/// A client that can change its node and keep its connections.
enum MovableClient {
    Program(ProgramClient),
    BuiltIn(Box<BuiltInClient>),
    Requests(Box<RequestClient>),
}

impl MovableClient {
    fn at(&mut self, target: &Arc<RedirectTarget>) -> &mut dyn StoreClient {
        match self {
            MovableClient::Program(client) => {
                // Only the nodes n1, n2, … have host names. The load balancer has none.
                client.node = match target.node.starts_with('n') {
                    true => target.node.clone(),
                    false => target.address.ip().to_string(),
                };
                client
            }
            MovableClient::BuiltIn(client) => {
                client.move_to(target);
                &mut **client
            }
            MovableClient::Requests(client) => {
                client.move_to(target);
                &mut **client
            }
        }
    }
}

/// A client that repeats a redirected request at the target. After an operation,
/// [`StoreClient::node`] is the last node that was asked.
struct RedirectFollowingClient {
    client: MovableClient,
    targets: RedirectTargets,
    refusals: FollowerRefusals,
    home: Arc<RedirectTarget>,
    current: Arc<RedirectTarget>,
    stamp: IdempotencyKey,
}

impl RedirectFollowingClient {
    fn new(client: MovableClient, home: RedirectTarget, targets: RedirectTargets) -> Self {
        let home = Arc::new(home);
        let current = Arc::clone(&home);
        let (refusals, stamp) = (FollowerRefusals::default(), IdempotencyKey(0));
        RedirectFollowingClient { client, targets, refusals, home, current, stamp }
    }

    /// Sends the prepared request and follows its redirects. An error is a definite failure.
    async fn follow(
        &mut self,
        request: &StoreRequest,
        timeout: Duration,
    ) -> Result<RequestResult, OperationError> {
        let (began, mut remaining, mut route) = (Instant::now(), timeout, Vec::new());
        loop {
            let target = match self.client.at(&self.current).perform(request, remaining).await {
                (ClientOutcome::Failed(error), _) if error.kind == REDIRECT => error.message,
                (ClientOutcome::Failed(error), _) if self.refusals.contains(&error) => {
                    return Err(OperationError { kind: REFUSED.into(), ..error });
                }
                result => return Ok(result),
            };
            let next = self.targets.resolve(&target).ok_or_else(|| {
                let message = format!(
                    "{} redirected to `{target}`, which is not a node that serves clients; name \
                     a node as `n2`, by its IP address or as `HOST:PORT`",
                    self.current.node
                );
                OperationError::new(BAD_REDIRECT, message)
            })?;
            route.push(self.current.node.clone());
            // Whole milliseconds, because many drivers take a timeout of 0 ms for no timeout.
            remaining =
                Duration::from_millis(timeout.saturating_sub(began.elapsed()).as_millis() as u64);
            if route.len() > REDIRECTS_MAX || remaining.is_zero() {
                let message = format!("gave up after redirects from {}", route.join(", "));
                return Err(OperationError::new(REDIRECT_LIMIT, message));
            }
            self.current = next;
            self.client.at(&self.current).prepare(request, self.stamp, remaining).await?;
        }
    }
}

impl StoreClient for RedirectFollowingClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        (self.current, self.stamp) = (Arc::clone(&self.home), stamp);
        self.client.at(&self.home).prepare(request, stamp, deadline)
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let result = self.follow(request, deadline).await;
            result.unwrap_or_else(|error| (ClientOutcome::Failed(error), Vec::new()))
        })
    }

    fn node(&self) -> &str {
        &self.current.node
    }

    fn program_serial(&self) -> Option<u64> {
        let MovableClient::Program(client) = &self.client else { return None };
        client.program_serial()
    }

    fn abandon(&mut self) {
        self.client.at(&self.current).abandon();
    }

    fn take_exchange(&mut self) -> RawExchange {
        self.client.at(&self.current).take_exchange()
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ClientMicroOp, ClientOperation, ClientTransaction};

    use super::super::client_processes::ClientProcessPool;
    use super::super::redirect_targets::tests::targets;
    use super::*;

    /// A client program that only prints responses, and opens no connections.
    const SCRIPT: &str = r#"while read -r line; do case $line in
        *loop*) echo '{"redirect": "n2"}' ;;
        *stray*) echo '{"redirect": "n9"}' ;;
        *n1*) echo '{"redirect": "127.0.0.2:80"}' ;;
        *lost*) echo '{"unknown": "reset"}' ;;
        *txn*) echo '{"ok": [["r", "k", 1]]}' ;;
        *) echo '{"ok": null}' ;;
    esac; done"#;

    #[tokio::test]
    async fn each_request_starts_at_home_and_ends_at_the_last_node_asked() {
        let place = ("/usr/bin:/bin".into(), "/".into());
        let pool = ClientProcessPool::new(
            SCRIPT.into(),
            Default::default(),
            place,
            None,
            Default::default(),
        );
        let program = MovableClient::Program(ProgramClient::new(Arc::new(pool), "c", "n1"));
        let all = targets(&[("127.0.0.1:80", None), ("127.0.0.2:80", None)]);
        let home = Arc::unwrap_or_clone(all.resolve("n1").unwrap());
        let mut client = RedirectFollowingClient::new(program, home, all);
        let write = |key| StoreRequest::from(ClientOperation::write(key, 1));
        let transaction = ClientTransaction::new([ClientMicroOp::Read { key: "k".into() }]);
        for (request, node, expected) in [
            (write("k"), "n2", "Ok("),
            (transaction.into(), "n2", "Number(1)"),
            (write("loop"), "n2", "from n1, n2, n2, n2, n2, n2\""),
            (write("stray"), "n1", BAD_REDIRECT),
            (write("lost"), "n2", "Unknown("),
        ] {
            let timeout = Duration::from_secs(60);
            client.prepare(&request, IdempotencyKey(1), timeout).await.unwrap();
            assert_eq!(client.node(), "n1");
            let result = format!("{:?}", client.perform(&request, timeout).await);
            assert!(result.contains(expected) && client.node() == node, "{result}");
        }
    }
}
