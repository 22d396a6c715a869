//! Sends the nemesis's membership and leadership requests to the simulated cluster.
//!
//! The counterpart of `faults/membership/requests.rs`, with the same requests, retries and
//! timeouts.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use squall_checker::history::fault_remarks::REFUSED;
use squall_nemeses::{AdminRequestResult, ProbeEvidence, StateTransition};
use squall_node::core::ClientRequestId;
use squall_node::members::{NodeIndex, SharedStr};
use squall_node::message::{ReplyBody, RequestBody, RequestFrameHeader};
use squall_node::status::RaftStatus;

use super::simulation::{NS_PER_MS, SimRun, SimTimer};
use super::store::SimStore;
use crate::run::faults::membership::requests::{
    NO_LEADER, RETRY_INTERVAL, ReportedMembership, SystemRequest,
};
use crate::stores::QUERY_TIMEOUT;

/// Connection ID of the nemesis, distinct from that of any client.
pub(super) const NEMESIS_CONNECTION: u64 = u64::MAX;

/// Why the nemesis requests a membership or leadership change. `Inject` and `Heal` hold the fault's
/// index in the plan's schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdminChangeReason {
    Inject(usize),
    Heal(usize),
    /// Reverts a fault in case it took effect, although the system under test never confirmed it.
    Undo,
}

/// The membership and leadership changes that the nemesis is still retrying.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    by_id: BTreeMap<u64, PendingChange>,
    /// The last ID issued; changes and requests share one sequence.
    last_id: u64,
}

impl PendingChanges {
    pub(super) fn has_pending(&self) -> bool {
        !self.by_id.is_empty()
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

/// Progress of the requests that make up one membership or leadership change.
#[derive(Debug)]
struct PendingChange {
    purpose: AdminChangeReason,
    /// Requests that are not yet applied, starting with the current one.
    pending: VecDeque<SystemRequest>,
    timeout_ns: u64,
    /// Time of the current request's first attempt.
    began_ns: u64,
    /// ID and recipient of the request that awaits a response.
    request: Option<(u64, String)>,
    message: String,
    proofs: Vec<ProbeEvidence>,
}

impl<S: SimStore> SimRun<'_, S> {
    /// Starts a membership or leadership change by sending its requests to the leader. Each request
    /// is retried for up to `timeout`. Calls [`SimRun::on_admin_change_finished`] at the end.
    pub(super) fn start_admin_change(
        &mut self,
        purpose: AdminChangeReason,
        change: &StateTransition,
        timeout: Duration,
    ) {
        let id = self.changes.next_id();
        let pending_change = PendingChange {
            purpose,
            pending: SystemRequest::from_change(change).into(),
            timeout_ns: to_ns(timeout),
            began_ns: self.cluster.now_ns(),
            request: None,
            message: NO_LEADER.into(),
            proofs: Vec::new(),
        };
        self.changes.by_id.insert(id, pending_change);
        self.advance_admin_change(id);
    }

    /// Checks whether the current request of change `id` is applied, and sends it to the leader if
    /// not.
    pub(super) fn advance_admin_change(&mut self, id: u64) {
        let now_ns = self.cluster.now_ns();
        let leader = self.find_current_leader();
        let Some(pending_change) = self.changes.by_id.get_mut(&id) else {
            return;
        };
        let Some(request) = pending_change.pending.front() else {
            return self.finish_admin_change(id);
        };
        if now_ns - pending_change.began_ns >= pending_change.timeout_ns {
            return self.finish_admin_request(id, false);
        }
        let Some((at, status)) = leader else {
            return self.schedule(now_ns + to_ns(RETRY_INTERVAL), SimTimer::RetryChange(id));
        };
        let name = self.store.members().name(at).to_string();
        let list = ReportedMembership {
            voters: &status.voters,
            learners: &status.learners,
            changing: status.changing,
        };
        if request.is_applied(&name, &list) {
            pending_change.message =
                format!("the leader {name} reports that the requested change is in effect");
            return self.finish_admin_request(id, true);
        }
        let Some(body) = to_request_body(&request.remaining_changes(&list)) else {
            return self.schedule(now_ns + to_ns(RETRY_INTERVAL), SimTimer::RetryChange(id));
        };
        self.changes.last_id += 1;
        let request = self.changes.last_id;
        pending_change.request = Some((request, name));
        let header = RequestFrameHeader {
            id: request,
            client: None,
            seq: None,
            session: None,
            deadline_ms: None,
            lamport: None,
        };
        let reference = ClientRequestId { connection: NEMESIS_CONNECTION, request };
        self.cluster.request(at, reference, header, body);
        self.schedule(
            now_ns + to_ns(QUERY_TIMEOUT),
            SimTimer::ChangeTimeout { change: id, request },
        );
    }

    /// Handles the response to one of the nemesis's requests.
    pub(super) fn on_admin_response(&mut self, request_id: u64, response: &ReplyBody) {
        let is_waiting = |pending_change: &PendingChange| {
            pending_change.request.as_ref().is_some_and(|(open, _)| *open == request_id)
        };
        let Some((id, pending_change)) =
            self.changes.by_id.iter_mut().find(|(_, pending_change)| is_waiting(pending_change))
        else {
            return; // the request has already timed out
        };
        let id = *id;
        let leader = pending_change.request.take().map(|(_, leader)| leader).unwrap_or_default();
        let is_done = matches!(response, ReplyBody::Members { .. } | ReplyBody::Transferred { .. });
        pending_change.message = match response {
            ReplyBody::Members { .. } | ReplyBody::Transferred { .. } => {
                format!("{leader} carried out the request")
            }
            ReplyBody::Failed { kind, message, .. } => {
                format!("{leader} {REFUSED}: {kind}: {message}")
            }
            ReplyBody::Unknown { kind, message } => {
                format!("{leader} did not confirm the request: {kind}: {message}")
            }
            other => format!("{leader} did not confirm the request: unexpected response {other:?}"),
        };
        if is_done {
            self.finish_admin_request(id, true);
        } else {
            self.schedule(self.cluster.now_ns() + to_ns(RETRY_INTERVAL), SimTimer::RetryChange(id));
        }
    }

    /// Handles the timeout of a membership or leadership request by scheduling a retry. Does
    /// nothing if the request was already answered.
    pub(super) fn on_admin_request_timeout(&mut self, change_id: u64, request: u64) {
        let pending_change = self.changes.by_id.get_mut(&change_id);
        let Some(pending_change) = pending_change.filter(|pending_change| {
            pending_change.request.as_ref().is_some_and(|(open, _)| *open == request)
        }) else {
            return;
        };
        if let Some((_, leader)) = pending_change.request.take() {
            pending_change.message = format!(
                "{leader} did not confirm the request: no response within {} ms",
                QUERY_TIMEOUT.as_millis()
            );
        }
        self.schedule(
            self.cluster.now_ns() + to_ns(RETRY_INTERVAL),
            SimTimer::RetryChange(change_id),
        );
    }

    fn finish_admin_request(&mut self, change_id: u64, succeeded: bool) {
        let now_ns = self.cluster.now_ns();
        let Some(pending_change) = self.changes.by_id.get_mut(&change_id) else {
            return;
        };
        pending_change.pending.pop_front();
        pending_change.proofs.push(ProbeEvidence::from(AdminRequestResult {
            ok: succeeded,
            said: std::mem::replace(&mut pending_change.message, NO_LEADER.into()),
            duration_us: (now_ns - pending_change.began_ns) / 1_000,
        }));
        pending_change.began_ns = now_ns;
        self.advance_admin_change(change_id);
    }

    fn finish_admin_change(&mut self, id: u64) {
        if let Some(pending_change) = self.changes.by_id.remove(&id) {
            self.on_admin_change_finished(pending_change.purpose, pending_change.proofs);
        }
    }

    /// Returns the unpaused, self-declared leader with the highest term.
    fn find_current_leader(&self) -> Option<(NodeIndex, RaftStatus)> {
        let answering = self.cluster.nodes().filter(|at| !self.cluster.is_paused(*at));
        let leading = answering.filter_map(|at| {
            let core = self.cluster.core(at).filter(|core| self.store.is_leader(core))?;
            Some((at, squall_node::core::StoreCore::standing(core)?))
        });
        leading.max_by_key(|(at, status)| (status.term, std::cmp::Reverse(*at)))
    }
}

/// Converts a membership or leadership request to the message for a node. Returns `None` for a
/// membership change that adds and removes no nodes.
fn to_request_body(request: &SystemRequest) -> Option<RequestBody> {
    let texts =
        |nodes: &[String]| nodes.iter().map(|node| SharedStr::from(node.as_str())).collect();
    match request {
        SystemRequest::ChangeMembers { add, remove } if add.is_empty() && remove.is_empty() => None,
        SystemRequest::ChangeMembers { add, remove } => {
            Some(RequestBody::Change { add: texts(add), remove: texts(remove) })
        }
        SystemRequest::TransferLeadership(node) => {
            Some(RequestBody::Transfer { to: node.as_str().into() })
        }
    }
}

fn to_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).saturating_mul(NS_PER_MS)
}
