//! A simulated client: the state machine of [`client`](crate::client) plus its in-flight request.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_workloads::{ErrorNote, Outcome, Request, Requests, Retry, Seen, Turn};

use crate::client::final_reads::{MORE_FOR, Share};
use crate::client::{Course, Goal, Next, NodeChoice, Seat, Session};
use crate::plan::Bind;
use crate::run::final_reads::RETRY_PAUSE;
use crate::systems::raft::SESSION_EXPIRED;

/// The operation that a simulated client is currently performing.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) asked: Request,
    /// Index of the node for the current attempt.
    pub(super) node: usize,
    /// ID of the in-flight request; each attempt has a new one.
    pub(super) request: u64,
    /// Whether the in-flight request opens the session that the operation needs.
    pub(super) opens_session: bool,
    /// When the operation was first invoked, in ns.
    first_ns: Option<u64>,
    /// The recorded invocation that still needs a completion.
    line: Option<Line>,
}

/// An invocation that has been recorded in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) process: u64,
    /// Index of the node at which the operation was invoked.
    pub(super) node: usize,
}

/// What to record and do next after an attempt ends.
#[derive(Debug)]
pub(super) struct After {
    pub(super) asked: Request,
    /// The invocation to complete in the history, if any, and its outcome.
    pub(super) completed: Option<(Line, Outcome)>,
    /// The values that a transaction's micro-operations observed.
    pub(super) seen: Vec<Seen>,
    /// Whether the operation is retried. Otherwise the client moves on to its next operation.
    pub(super) is_again: bool,
    /// Delay before the retry or the next operation.
    pub(super) pause_ns: u64,
}

/// The configuration of a simulated client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) bind: Bind,
    /// Index of the node that the client contacts first.
    pub(super) node: usize,
    pub(super) n_nodes: usize,
    pub(super) seat: Seat,
    pub(super) seed: u64,
    pub(super) retry: Retry,
    /// How long an operation is retried.
    pub(super) patience_ns: u64,
}

/// A client that sends its generator's requests to the simulated cluster.
pub(super) struct Client {
    requests: Box<dyn Requests>,
    choice: NodeChoice,
    course: Course,
    pub(super) open: Option<Open>,
    /// Number of requests sent, which is also the latest request ID.
    sent: u64,
    session: Session,
    last: Option<Outcome>,
    /// The values that the micro-operations observed in the last response.
    pub(super) seen: Vec<Seen>,
    pub(super) is_done: bool,
    /// The key of the current or most recent operation.
    pub(super) key: Option<Arc<str>>,
}

impl Client {
    pub(super) fn new(requests: Box<dyn Requests>, setup: Setup) -> Client {
        let mut choice = NodeChoice::new(setup.bind, setup.seat.number, setup.n_nodes);
        choice.go_to(setup.node);
        Client {
            requests,
            choice,
            course: Course::new(setup.seat, setup.retry, setup.patience_ns, setup.seed),
            open: None,
            sent: 0,
            session: Session::default(),
            last: None,
            seen: Vec::new(),
            is_done: false,
            key: None,
        }
    }

    /// Returns the generator's next step. `now_ns` is the time since the workload started.
    pub(super) fn next(&mut self, now_ns: u64) -> Turn {
        self.requests.next(now_ns, self.last.take().as_ref())
    }

    /// Starts an operation without making its first attempt.
    pub(super) fn begin(&mut self, asked: Request) {
        self.course.begin();
        self.key = asked.key().cloned();
        self.open = Some(Open {
            asked,
            node: self.choice.at(),
            request: 0,
            opens_session: false,
            first_ns: None,
            line: None,
        });
    }

    /// Returns the index in `names` of the node for the next attempt. `leader` finds the node that
    /// claims to be the leader.
    pub(super) fn choose_node(
        &mut self,
        names: &[String],
        leader: impl FnOnce() -> Option<usize>,
    ) -> usize {
        match self.choice.next(|wanted| names.iter().position(|name| name == wanted)) {
            None => {}
            Some(Goal::Node(place)) => self.choice.go_to(place),
            Some(Goal::LeaderOr(place)) => self.choice.go_to(leader().unwrap_or(place)),
        }
        self.choice.at()
    }

    /// Assigns an ID to the pending operation's next request, which goes to `node`.
    pub(super) fn number_request(&mut self, node: usize, opens_session: bool) -> u64 {
        self.sent += 1;
        if let Some(open) = &mut self.open {
            (open.node, open.request, open.opens_session) = (node, self.sent, opens_session);
        }
        self.sent
    }

    /// Returns whether the client is still waiting for a response to `request_id`.
    pub(super) fn waits_for(&self, request: u64) -> bool {
        self.open.as_ref().is_some_and(|open| open.request == request)
    }

    /// Returns whether a session must be opened before a write can be attempted.
    pub(super) fn lacks_session(&self) -> bool {
        !self.session.is_open()
    }

    pub(super) fn take_session(&mut self, id: u64) {
        self.session.open(id);
    }

    /// Returns the session to use for the current write.
    ///
    /// # Errors
    /// As for [`Session::of_command`]; the request must then not be sent.
    pub(super) fn session_for_change(&mut self) -> Result<Option<u64>, Outcome> {
        self.session.of_command(self.course.stamp()).map_err(Outcome::Failed)
    }

    /// Returns the current operation's sequence number within this client.
    pub(super) fn stamp(&self) -> u64 {
        self.course.stamp().0
    }

    /// Marks the pending operation as invoked and returns the process and request to record.
    /// Returns `None` if the invocation has already been recorded.
    pub(super) fn invoke(&mut self, now_ns: u64, node: usize) -> Option<(u64, &Request)> {
        let open = self.open.as_mut().filter(|open| open.line.is_none())?;
        let process = self.course.process();
        open.line = Some(Line { process, node });
        open.first_ns.get_or_insert(now_ns);
        Some((process, &open.asked))
    }

    /// Returns the keys that were, or may have been, written.
    pub(super) fn written(&self) -> &BTreeSet<Arc<str>> {
        &self.course.report().written
    }

    /// Returns the number of operations that succeeded after a retry.
    pub(super) fn succeeded_after_retry(&self) -> u64 {
        self.course.report().succeeded_after_retry
    }

    /// Handles the outcome of an attempt. `was_prepared` is `false` if the request was never sent.
    pub(super) fn after(
        &mut self,
        outcome: Outcome,
        was_prepared: bool,
        now_ns: u64,
    ) -> Option<After> {
        self.choice.after(&outcome, was_prepared);
        if matches!(&outcome, Outcome::Unknown(note) if note.kind == SESSION_EXPIRED) {
            self.session.expire();
        }
        let seen = std::mem::take(&mut self.seen);
        let open = self.open.as_mut()?;
        let elapsed_ns = now_ns - open.first_ns?;
        open.request = 0;
        match self.course.after(&open.asked, outcome, was_prepared, elapsed_ns) {
            Next::Again { pause_ns, recorded } => Some(After {
                asked: open.asked.clone(),
                seen,
                completed: recorded
                    .and_then(|recorded| open.line.take().map(|line| (line, recorded))),
                is_again: true,
                pause_ns,
            }),
            Next::End { recorded, outcome } => {
                let Open { asked, line, .. } = self.open.take()?;
                self.last = Some(outcome);
                let pause = self.course.pause().unwrap_or_default();
                Some(After {
                    asked,
                    seen,
                    completed: line.map(|line| (line, recorded)),
                    is_again: false,
                    pause_ns: u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX),
                })
            }
        }
    }
}

/// Returns the outcome of a request to a node that is down.
pub(super) fn refused() -> Outcome {
    Outcome::Failed(ErrorNote::new("unreachable", "connection refused"))
}

/// Returns the outcome of a request whose node died before responding.
pub(super) fn connection_lost() -> Outcome {
    Outcome::Unknown(ErrorNote::new("connection-lost", "connection reset by peer"))
}

/// Returns the outcome of a request that got no response in time.
pub(super) fn timed_out(timeout_ms: u64) -> Outcome {
    Outcome::Unknown(ErrorNote::new("timeout", format!("no reply within {timeout_ms} ms")))
}

/// Generates the final reads for one node, as in `run/final_reads.rs`. Times are relative to the
/// start of the workload.
pub(super) struct FinalReads {
    /// Reads that are retried until they succeed, in reverse order.
    must: Vec<Request>,
    deadline_ns: u64,
    /// Reads that are tried once if time permits, in reverse order.
    more: Vec<Request>,
    more_until_ns: u64,
}

impl FinalReads {
    pub(super) fn new(share: Share, began_ns: u64, bound_ns: u64) -> FinalReads {
        let must = share.must.into_iter().rev().collect();
        let more = share.more.into_iter().rev().collect();
        let more_ns = u64::try_from(MORE_FOR.as_nanos()).expect("a second or two");
        FinalReads {
            must,
            deadline_ns: began_ns + bound_ns,
            more,
            more_until_ns: began_ns + more_ns,
        }
    }
}

impl Requests for FinalReads {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn {
        let pause_ns = u64::try_from(RETRY_PAUSE.as_nanos()).expect("some milliseconds");
        match last {
            // The last read was optional, so its outcome does not matter.
            Some(_) if self.must.is_empty() => {}
            Some(Outcome::Ok(_)) => {
                self.must.pop();
            }
            Some(_) if now_ns >= self.deadline_ns => return Turn::Done,
            Some(_) => return Turn::WaitUntil(now_ns + pause_ns),
            // This is the first call, or a wait has ended.
            None => {}
        }
        if let Some(read) = self.must.last() {
            return Turn::Ask(read.clone());
        }
        let more = self.more.pop().filter(|_| now_ns < self.more_until_ns);
        more.map_or(Turn::Done, Turn::Ask)
    }
}
