//! The event loop of a simulated run: its timers and phases. The counterpart of `run/mod.rs`.

mod operation;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use squall_checker::history::History;
use squall_checker::history::mark::{EndReason, Finding};
use squall_checker::sorting;
use squall_node::members::{NodeIndex, Text};
use squall_node::sim::{Cluster, Counts, Digest, Notice, Simulated, TraceLog, World};
use squall_workloads::Retry;

use super::book::Book;
use super::client::{self, Client, Setup};
use super::load::{header, last_reads, load, seats};
use super::members::{self, Asking};
use super::nemesis::Nemesis;
use super::store::Store;
use crate::exit;
use crate::plan::{Bind, OpenWorkload, Plan, node_names};
use crate::run::clients::Seat;

pub(super) const NS_PER_MS: u64 = 1_000_000;

/// Time until a client notices that its connection was reset.
const RESET_NS: u64 = 200_000;

/// The unchecked output of a simulated run.
pub(super) struct Played {
    pub(super) history: History,
    /// The serialised history; empty if it was not needed.
    pub(super) lines: Vec<u8>,
    pub(super) logs: Vec<TraceLog>,
    pub(super) trace_hash: u64,
    pub(super) counts: Counts,
}

/// The action to take when a simulator timer fires.
#[derive(Debug, Clone, Copy)]
pub(super) enum Timer {
    /// A client polls its generator again.
    Turn(usize),
    /// The oldest client request may have timed out.
    Deadline,
    /// A client's connection was reset during this request.
    Lost {
        client: usize,
        request: u64,
    },
    /// A client retries its pending operation.
    Again(usize),
    /// Injects the fault at this schedule index.
    Inject(usize),
    /// Heals the fault at this schedule index.
    Heal(usize),
    /// The nemesis retries the change with this ID.
    Ask(u64),
    /// A request of the nemesis times out.
    Unheard {
        question: u64,
        request: u64,
    },
    Storm,
    /// The planned end of the fault phase.
    Calm,
    Stop,
}

/// The current phase of a simulated run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Warm-up or fault phase.
    Load,
    /// The fault phase is over, but faults may still be active.
    Calm,
    Recovery,
    /// Clients finish their pending operations and start no new ones.
    Stopping,
    Final,
    Over,
}

/// The state of a running simulation.
pub(super) struct Play<'a, S: Store> {
    pub(super) plan: &'a Plan,
    pub(super) store: &'a S,
    workload: OpenWorkload,
    pub(super) cluster: Cluster<S::Core>,
    pub(super) book: Book,
    /// Node names in the plan's order: `n1`, `n2`, …
    pub(super) names: Vec<String>,
    /// The cluster's index for each entry of `names`. The cluster sorts by name, so `n10` precedes
    /// `n2`.
    places: Vec<NodeIndex>,
    pub(super) clients: Vec<Client>,
    /// The names with which clients identify themselves to nodes.
    client_names: Vec<Text>,
    pub(super) nemesis: Nemesis,
    pub(super) asking: Asking,
    timers: Vec<Timer>,
    /// Request timeouts as `(deadline, client, request)`, oldest first. Only the first has a timer,
    /// because most requests are answered in time.
    deadlines: VecDeque<(u64, usize, u64)>,
    /// Number of clients that have not finished.
    n_busy: usize,
    pub(super) began_ns: u64,
    phase: Phase,
}

/// Simulates a validated plan to its end. With `has_lines`, also serialises the history.
pub(super) fn play<S: Store>(
    plan: &Plan,
    store: &S,
    world: World,
    has_lines: bool,
) -> Result<Played, String> {
    if plan.spares > 0 {
        return Err(format!(
            "the plan has {} spare nodes, but a simulated cluster has none",
            plan.spares
        ));
    }
    let system = plan.open_system().map_err(|error| format!("{error:#}"))?;
    let names = node_names(plan.system.nodes());
    let workload = plan.open_workload()?;
    let place = |name: &String| store.members().index(name).expect("both name the same nodes");
    let mut play = Play {
        plan,
        store,
        places: names.iter().map(place).collect(),
        cluster: Cluster::new(store.members(), world, plan.seed, store.maker(plan.seed)),
        book: Book::new(
            header(plan, &system.describe()),
            has_lines,
            plan.workload.has_more_than_objects(),
        ),
        names,
        clients: load(plan, &workload),
        workload,
        client_names: (0..plan.workload.clients())
            .map(|number| format!("c{number}").into())
            .collect(),
        nemesis: Nemesis::default(),
        asking: Asking::default(),
        timers: Vec::new(),
        deadlines: VecDeque::new(),
        n_busy: 0,
        began_ns: 0,
        phase: Phase::Load,
    };
    play.begin();
    while play.phase != Phase::Over {
        match S::Core::next_notice(&mut play.cluster) {
            Some(notice) => play.take(notice),
            None => return Err("the simulation stopped before the end of the run".into()),
        }
    }
    Ok(play.end())
}

impl<S: Store> Play<'_, S> {
    pub(super) fn call_at(&mut self, at_ns: u64, timer: Timer) {
        self.timers.push(timer);
        self.cluster.call_at(at_ns, self.timers.len() as u64 - 1);
    }

    pub(super) fn find(&mut self, finding: &Finding) {
        self.book.finding(self.cluster.now_ns(), finding);
    }

    fn name(&self, at: NodeIndex) -> String {
        self.store.members().name(at).to_string()
    }

    fn enter(&mut self, name: &str) {
        self.find(&Finding::Phase { name: name.into() });
    }

    fn begin(&mut self) {
        let timing = self.plan.timing;
        for at in self.cluster.nodes() {
            self.cluster.start(at);
            self.is_ready(at, "start");
        }
        self.enter("warm-up");
        self.began_ns = self.cluster.now_ns();
        let at_ms = |ms: u64| self.began_ns + ms * NS_PER_MS;
        let phases = [
            (at_ms(timing.warm_up_ms), Timer::Storm),
            (at_ms(timing.warm_up_ms + timing.storm_ms), Timer::Calm),
        ];
        let injections = self.plan.schedule.iter().enumerate();
        let injections: Vec<_> = injections
            .map(|(place, injection)| (at_ms(injection.at_ms), Timer::Inject(place)))
            .collect();
        for (at_ns, timer) in phases.into_iter().chain(injections) {
            self.call_at(at_ns, timer);
        }
        self.n_busy = self.clients.len();
        (0..self.clients.len()).for_each(|client| self.turn(client));
    }

    fn take(&mut self, notice: Notice) {
        match notice {
            Notice::Reply { client, outcome } if client.connection == members::CONNECTION => {
                self.system_answered(client.request, &outcome);
            }
            Notice::Reply { client, outcome } => {
                let place =
                    usize::try_from(client.connection).expect("clients are numbered by place");
                if self.clients[place].waits_for(client.request) {
                    self.answered(place, outcome);
                }
            }
            Notice::Timer(token) => {
                let place = usize::try_from(token).expect("timers are numbered by place");
                self.ring(self.timers[place]);
            }
            Notice::Exited { node, reason } => self.exited(node, &reason),
        }
    }

    fn ring(&mut self, timer: Timer) {
        match timer {
            Timer::Turn(client) => self.turn(client),
            Timer::Deadline => self.give_up(),
            Timer::Lost { client, request } if self.clients[client].waits_for(request) => {
                self.unanswered(client, client::connection_lost());
            }
            Timer::Lost { .. } => {}
            Timer::Again(client) => self.attempt(client),
            Timer::Inject(place) => self.inject(place),
            Timer::Heal(place) => {
                self.heal(place);
                self.calm_down();
            }
            Timer::Ask(question) => self.ask_again(question),
            Timer::Unheard { question, request } => self.system_unheard(question, request),
            Timer::Storm => self.enter("storm"),
            Timer::Calm => {
                self.phase = Phase::Calm;
                self.calm_down();
            }
            Timer::Stop => {
                self.phase = Phase::Stopping;
                // Clients that are waiting for their next turn stop immediately.
                let idle: Vec<usize> = (0..self.clients.len())
                    .filter(|client| self.clients[*client].open.is_none())
                    .collect();
                idle.into_iter().for_each(|client| self.is_done(client));
            }
        }
    }

    fn is_done(&mut self, place: usize) {
        if std::mem::replace(&mut self.clients[place].is_done, true) {
            return;
        }
        self.n_busy -= 1;
        if self.n_busy == 0 {
            match self.phase {
                Phase::Final => self.phase = Phase::Over,
                _ => self.read_everything(),
            }
        }
    }

    /// Resets the connections of all clients with an in-flight request to `node`.
    pub(super) fn reset_connections(&mut self, node: NodeIndex) {
        let at_ns = self.cluster.now_ns() + RESET_NS;
        for client in 0..self.clients.len() {
            let open = self.clients[client].open.as_ref();
            let open = open.filter(|open| open.request > 0 && self.places[open.node] == node);
            if let Some(request) = open.map(|open| open.request) {
                self.call_at(at_ns, Timer::Lost { client, request });
            }
        }
    }

    fn exited(&mut self, node: NodeIndex, reason: &str) {
        self.find(&Finding::Exit {
            node: self.name(node),
            expected: false,
            status: format!("exit status {}", exit::HARNESS_ERROR),
            log_tail: reason.lines().map(str::to_owned).collect(),
        });
        self.reset_connections(node);
    }

    /// Records whether a node is ready. A simulated node is ready whenever it is running.
    fn is_ready(&mut self, at: NodeIndex, when: &str) {
        let ok = self.cluster.is_up(at) && !self.cluster.is_paused(at);
        self.find(&Finding::Ready {
            node: self.name(at),
            at: when.into(),
            ok,
            after_ms: 0,
            reason: (!ok).then(|| "the node is not running".into()),
            log_tail: Vec::new(),
        });
    }

    /// Starts the recovery phase once the fault phase is over and all faults are healed.
    pub(super) fn calm_down(&mut self) {
        if self.phase != Phase::Calm || self.nemesis.is_at_work() || self.asking.is_under_way() {
            return;
        }
        self.phase = Phase::Recovery;
        self.enter("recovery");
        let live: Vec<NodeIndex> =
            self.cluster.nodes().filter(|at| self.cluster.is_up(*at)).collect();
        live.into_iter().for_each(|at| self.is_ready(at, "recovery"));
        let timing = self.plan.timing;
        let planned_ns = self.began_ns + timing.total_ms() * NS_PER_MS;
        let least_ns = self.cluster.now_ns() + timing.recovery_ms / 2 * NS_PER_MS;
        self.call_at(planned_ns.max(least_ns), Timer::Stop);
    }

    /// Starts the final reads, spreading all keys over the live nodes.
    fn read_everything(&mut self) {
        self.phase = Phase::Final;
        self.enter("final");
        let keys: BTreeSet<Arc<str>> =
            sorting::set(self.clients.iter().flat_map(|client| client.written().iter().cloned()));
        let is_live = |place: &usize| self.cluster.is_up(self.places[*place]);
        let names: Vec<String> =
            (0..self.names.len()).filter(is_live).map(|place| self.names[place].clone()).collect();
        let began_ns = self.cluster.now_ns() - self.began_ns;
        let bound_ns = self.plan.timing.recovery_bound_ms * NS_PER_MS;
        let times = (self.plan.system.nodes(), began_ns, bound_ns);
        let shares = last_reads(&self.workload, keys, &names, times);
        let first = self.clients.len();
        for (reader, name, reads) in shares {
            let number = self.plan.workload.clients() + reader;
            let node = self.names.iter().position(|known| *known == name);
            let node = node.expect("reads were spread over these nodes");
            let setup = Setup {
                bind: Bind::Node,
                node,
                n_nodes: self.names.len(),
                seat: Seat { number, of: seats(self.plan) },
                seed: 0,
                retry: Retry::None,
                patience_ns: 0,
            };
            self.clients.push(Client::new(Box::new(reads), setup));
            self.client_names.push(format!("final-{name}").into());
        }
        self.n_busy = self.clients.len() - first;
        if self.n_busy == 0 {
            self.phase = Phase::Over;
        }
        (first..self.clients.len()).for_each(|client| self.turn(client));
    }

    fn end(mut self) -> Played {
        let succeeded = self.clients.iter().map(|client| client.succeeded_after_retry()).sum();
        self.find(&Finding::Counters {
            node: "clients".into(),
            counters: sorting::map([("retried_ok".into(), succeeded)]),
        });
        self.find(&Finding::End { reason: EndReason::Complete, detail: None });
        let mut digest: Digest = self.cluster.digest();
        let closed = self.book.close();
        digest.take(&closed.digest);
        let counts = self.cluster.counts();
        Played {
            history: closed.history,
            lines: closed.lines,
            logs: self.cluster.into_traces(),
            trace_hash: digest.value(),
            counts,
        }
    }
}

/// Returns whether the node is responsive and considers itself the leader.
pub(super) fn is_leader<S: Store>(store: &S, cluster: &Cluster<S::Core>, at: NodeIndex) -> bool {
    !cluster.is_paused(at) && cluster.core(at).is_some_and(|core| store.is_leader(core))
}
