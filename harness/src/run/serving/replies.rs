//! Remembers when each node last served and last refused a client, in all and by kind of request.

use std::mem::{Discriminant, discriminant};
use std::sync::{Mutex, MutexGuard, OnceLock};

use litemap::LiteMap;
use squall_checker::history::mark::ReplyClass;
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOutcome, OperationArgument, StoreRequest,
};
use tokio::time::Instant;

use crate::run::binding::is_write;

/// When a node last served a request, and when it last refused one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LatestReplies {
    pub(super) served: Option<Instant>,
    pub(super) refused: Option<Instant>,
    pub(super) n_refusals: u64,
    pub(super) n_silences: u64,
    /// When a request was last refused, or got no response.
    pub(super) failed: Option<Instant>,
    /// The number of such requests since the last one that was served.
    pub(super) n_failures_in_a_row: u64,
}

impl LatestReplies {
    fn record(&mut self, reply: ReplyClass) {
        let now = Some(Instant::now());
        match reply {
            ReplyClass::Served => {
                self.served = now;
                self.n_failures_in_a_row = 0;
                return;
            }
            ReplyClass::Refused => {
                self.refused = now;
                self.n_refusals += 1;
            }
            ReplyClass::Silent => self.n_silences += 1,
            ReplyClass::Unreachable | ReplyClass::Unsent => return,
        }
        self.failed = now;
        self.n_failures_in_a_row += 1;
    }
}

/// Requests that a healthy node treats alike. The checker has the same kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// All writes. Only an acknowledged one counts as served.
    AnyWrite,
    Operation(ClientFunction),
    Delete,
    /// A transaction, by its first write or else its first step.
    Transaction {
        step: Discriminant<ClientMicroOp>,
        is_write: bool,
    },
}

impl RequestKind {
    /// Returns `None` for the operations of locks, which a correct store may refuse for ever.
    fn from_request(request: &StoreRequest) -> Option<RequestKind> {
        match request {
            StoreRequest::Operation(it) => match (it.f, it.argument) {
                (ClientFunction::Write, OperationArgument::None) => Some(RequestKind::Delete),
                (function, _) => Some(RequestKind::Operation(function)),
            },
            StoreRequest::Transaction(it) => {
                let steps = it.micro_ops();
                match steps.iter().find(|step| !step.is_read()).or(steps.first())? {
                    ClientMicroOp::Acquire { .. } | ClientMicroOp::Release { .. } => None,
                    step => Some(RequestKind::Transaction {
                        step: discriminant(step),
                        is_write: !it.is_read_only(),
                    }),
                }
            }
        }
    }

    fn is_write(self) -> bool {
        match self {
            RequestKind::AnyWrite | RequestKind::Delete => true,
            RequestKind::Operation(function) => !function.is_read_only(),
            RequestKind::Transaction { is_write, .. } => is_write,
        }
    }
}

/// The replies of one node to one kind of request.
#[derive(Debug)]
struct KindReplies {
    kind: RequestKind,
    latest: LatestReplies,
    /// Whether the node refused such a request after it had served one.
    has_relapsed: bool,
    /// Whether the node must serve such requests after the faults.
    is_expected: bool,
}

#[derive(Debug, Default)]
struct NodeReplies {
    all: LatestReplies,
    by_kind: Vec<KindReplies>,
}

impl NodeReplies {
    fn with_kind(&self, kind: RequestKind) -> Option<&KindReplies> {
        self.by_kind.iter().find(|it| it.kind == kind)
    }

    fn entry(&mut self, kind: RequestKind) -> &mut KindReplies {
        let index = self.by_kind.iter().position(|it| it.kind == kind).unwrap_or_else(|| {
            let latest = LatestReplies::default();
            self.by_kind.push(KindReplies {
                kind,
                latest,
                has_relapsed: false,
                is_expected: false,
            });
            self.by_kind.len() - 1
        });
        &mut self.by_kind[index]
    }

    fn record_kind(&mut self, kind: RequestKind, reply: ReplyClass) {
        let replies = self.entry(kind);
        replies.has_relapsed |= reply == ReplyClass::Refused && replies.latest.served.is_some();
        replies.latest.record(reply);
    }
}

/// The latest replies of each node.
#[derive(Debug, Default)]
pub(crate) struct NodeReplyLog {
    nodes: Mutex<LiteMap<String, NodeReplies>>,
    exemptions: OnceLock<KindExemptions>,
}

/// The kinds that healthy nodes need not serve, as the warm-up has shown.
#[derive(Debug)]
struct KindExemptions {
    refused: Vec<RequestKind>,
    /// Whether some node has acknowledged no write.
    has_replica: bool,
}

impl KindExemptions {
    fn from_replies(nodes: &LiteMap<String, NodeReplies>) -> KindExemptions {
        let all = nodes.values().flat_map(|node| &node.by_kind);
        let refused = all.filter(|it| {
            it.has_relapsed || it.latest.served.is_none() && it.latest.refused.is_some()
        });
        let all_write = nodes.values().filter(|node| node.all.served.is_some()).all(|node| {
            node.with_kind(RequestKind::AnyWrite).is_some_and(|it| it.latest.served.is_some())
        });
        KindExemptions { refused: refused.map(|it| it.kind).collect(), has_replica: !all_write }
    }

    fn contains(&self, kind: RequestKind) -> bool {
        self.refused.contains(&kind) || (self.has_replica && kind.is_write())
    }
}

impl NodeReplyLog {
    /// Records the outcome of a `request` to `node` that has just completed.
    pub(crate) fn record_outcome(
        &self,
        node: &str,
        request: &StoreRequest,
        outcome: &ClientOutcome,
    ) {
        let reply = classify_outcome(outcome);
        let has_no_effect = reply == ReplyClass::Served && !matches!(outcome, ClientOutcome::Ok(_));
        self.update(node, |replies| {
            replies.all.record(reply);
            if let Some(kind) = RequestKind::from_request(request) {
                replies.record_kind(kind, reply);
            }
            if is_write(request) && !has_no_effect {
                replies.record_kind(RequestKind::AnyWrite, reply);
            }
        });
    }

    pub(super) fn record(&self, node: &str, reply: ReplyClass) {
        self.update(node, |replies| replies.all.record(reply));
    }

    pub(super) fn record_kind(&self, node: &str, kind: RequestKind, reply: ReplyClass) {
        self.update(node, |replies| replies.record_kind(kind, reply));
    }

    fn update(&self, node: &str, change: impl FnOnce(&mut NodeReplies)) {
        let mut nodes = self.lock();
        if !nodes.contains_key(node) {
            nodes.insert(node.to_owned(), NodeReplies::default());
        }
        if let Some(replies) = nodes.get_mut(node) {
            change(replies);
        }
    }

    /// Expects each node to serve what some node has served so far. The first call, at the end of
    /// the warm-up, settles the exemptions.
    pub(super) fn expect_served_kinds(&self) {
        let mut nodes = self.lock();
        let exemptions = self.exemptions.get_or_init(|| KindExemptions::from_replies(&nodes));
        let served = nodes.values().flat_map(|node| &node.by_kind);
        let mut expected =
            Vec::from_iter(served.filter(|it| it.latest.served.is_some()).map(|it| it.kind));
        expected.retain(|kind| !exemptions.contains(*kind));
        for (_, node) in nodes.iter_mut().filter(|(_, node)| node.all.served.is_some()) {
            for kind in &expected {
                node.entry(*kind).is_expected = true;
            }
        }
    }

    pub(super) fn is_expected(&self, node: &str, kind: RequestKind) -> bool {
        self.lock().get(node).and_then(|it| it.with_kind(kind)).is_some_and(|it| it.is_expected)
    }

    /// Returns the replies to each expected kind that `node` has failed last, and has not served
    /// `since` that time.
    pub(super) fn failures_since(&self, node: &str, since: Instant) -> Vec<LatestReplies> {
        let nodes = self.lock();
        let kinds = nodes.get(node).into_iter().flat_map(|it| &it.by_kind);
        let unserved = kinds.filter(|it| {
            it.is_expected && it.latest.served < Some(since) && it.latest.served < it.latest.failed
        });
        unserved.map(|it| it.latest).collect()
    }

    pub(super) fn latest_of_kind(&self, node: &str, kind: RequestKind) -> LatestReplies {
        let nodes = self.lock();
        nodes.get(node).and_then(|it| it.with_kind(kind)).map(|it| it.latest).unwrap_or_default()
    }

    /// Returns when `node` last served a request.
    pub(crate) fn served_at(&self, node: &str) -> Option<Instant> {
        self.latest(node).served
    }

    pub(super) fn latest(&self, node: &str) -> LatestReplies {
        self.lock().get(node).map(|it| it.all).unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, LiteMap<String, NodeReplies>> {
        self.nodes.lock().expect("no holder of this lock panics")
    }
}

pub(super) fn classify_outcome(outcome: &ClientOutcome) -> ReplyClass {
    match outcome {
        ClientOutcome::Ok(_) => ReplyClass::Served,
        ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => {
            ReplyClass::from_error_kind(&error.kind)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::client::EXPECTED_ERRORS;

    #[test]
    fn the_errors_of_a_healthy_store_count_as_service() {
        for kind in EXPECTED_ERRORS {
            assert_eq!(ReplyClass::from_error_kind(kind), ReplyClass::Served, "{kind}");
        }
    }
}
