//! Sends the nemesis's membership and leadership requests to the simulated cluster.
//!
//! The counterpart of `faults/membership/requests.rs`, with the same requests, retries and
//! timeouts.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use squall_nemeses::{Answered, Change, Proof};
use squall_node::core::ClientRef;
use squall_node::members::{NodeIndex, Text};
use squall_node::message::{Outcome as Answer, RequestBody, RequestHeader};
use squall_node::status::Standing;

use super::play::{NS_PER_MS, Play, Timer};
use super::store::Store;
use crate::run::faults::membership::requests::{MemberList, NO_LEADER, PAUSE, SystemRequest};
use crate::systems::ASK_TIMEOUT;

/// Connection ID of the nemesis, distinct from that of any client.
pub(super) const CONNECTION: u64 = u64::MAX;

/// Why the nemesis requests a change. The numbers are indices into the schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Inject(usize),
    Heal(usize),
    /// Reverts a fault that the system never confirmed.
    Undo,
}

/// The membership and leadership changes that the nemesis is still retrying.
#[derive(Debug, Default)]
pub(super) struct Asking {
    open: BTreeMap<u64, Question>,
    /// The last ID issued; changes and requests share one sequence.
    last: u64,
}

impl Asking {
    pub(super) fn is_under_way(&self) -> bool {
        !self.open.is_empty()
    }

    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

/// Progress of the requests that make up one membership or leadership change.
#[derive(Debug)]
struct Question {
    purpose: Purpose,
    /// Requests that are not yet applied, starting with the current one.
    pending: VecDeque<SystemRequest>,
    bound_ns: u64,
    /// Time of the current request's first attempt.
    began_ns: u64,
    /// ID and recipient of the request that awaits a response.
    request: Option<(u64, String)>,
    said: String,
    proofs: Vec<Proof>,
}

impl<S: Store> Play<'_, S> {
    /// Starts the requests needed for `change`, retrying each for up to `timeout`. Calls
    /// [`SimRun::on_change_finished`] at the end.
    pub(super) fn ask_system(&mut self, purpose: Purpose, change: &Change, bound: Duration) {
        let number = self.asking.number();
        let question = Question {
            purpose,
            pending: SystemRequest::of(change).into(),
            bound_ns: ns(bound),
            began_ns: self.cluster.now_ns(),
            request: None,
            said: NO_LEADER.into(),
            proofs: Vec::new(),
        };
        self.asking.open.insert(number, question);
        self.ask_again(number);
    }

    /// Checks whether the current request of change `id` is applied, and sends it to the leader if
    /// not.
    pub(super) fn ask_again(&mut self, number: u64) {
        let now_ns = self.cluster.now_ns();
        let leader = self.newest_leader();
        let Some(question) = self.asking.open.get_mut(&number) else {
            return;
        };
        let Some(request) = question.pending.front() else {
            return self.end_question(number);
        };
        if now_ns - question.began_ns >= question.bound_ns {
            return self.request_ends(number, false);
        }
        let Some((at, standing)) = leader else {
            return self.call_at(now_ns + ns(PAUSE), Timer::Ask(number));
        };
        let name = self.store.members().name(at).to_string();
        let list = MemberList {
            voters: &standing.voters,
            learners: &standing.learners,
            changing: standing.changing,
        };
        if request.holds(&name, &list) {
            question.said =
                format!("the leader {name} reports that the requested change is in effect");
            return self.request_ends(number, true);
        }
        let Some(body) = body_of(&request.rest(&list)) else {
            return self.call_at(now_ns + ns(PAUSE), Timer::Ask(number));
        };
        self.asking.last += 1;
        let request = self.asking.last;
        question.request = Some((request, name));
        let header = RequestHeader {
            id: request,
            client: None,
            seq: None,
            session: None,
            deadline_ms: None,
            lamport: None,
        };
        let reference = ClientRef { connection: CONNECTION, request };
        self.cluster.request(at, reference, header, body);
        self.call_at(now_ns + ns(ASK_TIMEOUT), Timer::Unheard { question: number, request });
    }

    /// Handles the response to one of the nemesis's requests.
    pub(super) fn system_answered(&mut self, request: u64, answer: &Answer) {
        let is_of = |question: &Question| {
            question.request.as_ref().is_some_and(|(open, _)| *open == request)
        };
        let Some((number, question)) =
            self.asking.open.iter_mut().find(|(_, question)| is_of(question))
        else {
            return; // the request has already timed out
        };
        let number = *number;
        let leader = question.request.take().map(|(_, leader)| leader).unwrap_or_default();
        let is_done = matches!(answer, Answer::Members { .. } | Answer::Transferred { .. });
        question.said = match answer {
            Answer::Members { .. } | Answer::Transferred { .. } => {
                format!("{leader} carried out the request")
            }
            Answer::Failed { kind, message, .. } => format!("{leader} refused: {kind}: {message}"),
            Answer::Unknown { kind, message } => {
                format!("{leader} did not confirm the request: {kind}: {message}")
            }
            other => format!("{leader} did not confirm the request: unexpected response {other:?}"),
        };
        if is_done {
            self.request_ends(number, true);
        } else {
            self.call_at(self.cluster.now_ns() + ns(PAUSE), Timer::Ask(number));
        }
    }

    /// Handles the timeout of one of the nemesis's requests, unless it has been answered.
    pub(super) fn system_unheard(&mut self, number: u64, request: u64) {
        let question = self.asking.open.get_mut(&number);
        let Some(question) = question
            .filter(|question| question.request.as_ref().is_some_and(|(open, _)| *open == request))
        else {
            return;
        };
        if let Some((_, leader)) = question.request.take() {
            question.said = format!(
                "{leader} did not confirm the request: no response within {} ms",
                ASK_TIMEOUT.as_millis()
            );
        }
        self.call_at(self.cluster.now_ns() + ns(PAUSE), Timer::Ask(number));
    }

    fn request_ends(&mut self, number: u64, ok: bool) {
        let now_ns = self.cluster.now_ns();
        let Some(question) = self.asking.open.get_mut(&number) else {
            return;
        };
        question.pending.pop_front();
        question.proofs.push(Proof::from(Answered {
            ok,
            said: std::mem::replace(&mut question.said, NO_LEADER.into()),
            duration_us: (now_ns - question.began_ns) / 1_000,
        }));
        question.began_ns = now_ns;
        self.ask_again(number);
    }

    fn end_question(&mut self, number: u64) {
        if let Some(question) = self.asking.open.remove(&number) {
            self.was_asked(question.purpose, question.proofs);
        }
    }

    /// Returns the unpaused, self-declared leader with the highest term.
    fn newest_leader(&self) -> Option<(NodeIndex, Standing)> {
        let answering = self.cluster.nodes().filter(|at| !self.cluster.is_paused(*at));
        let leading = answering.filter_map(|at| {
            let core = self.cluster.core(at).filter(|core| self.store.is_leader(core))?;
            Some((at, squall_node::core::Core::standing(core)?))
        });
        leading.max_by_key(|(at, standing)| (standing.term, std::cmp::Reverse(*at)))
    }
}

/// Converts a request to a node message. Returns `None` if nothing is left to change.
fn body_of(request: &SystemRequest) -> Option<RequestBody> {
    let texts = |nodes: &[String]| nodes.iter().map(|node| Text::from(node.as_str())).collect();
    match request {
        SystemRequest::Members { add, remove } if add.is_empty() && remove.is_empty() => None,
        SystemRequest::Members { add, remove } => {
            Some(RequestBody::Change { add: texts(add), remove: texts(remove) })
        }
        SystemRequest::Lead(node) => Some(RequestBody::Transfer { to: node.as_str().into() }),
    }
}

fn ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).saturating_mul(NS_PER_MS)
}
