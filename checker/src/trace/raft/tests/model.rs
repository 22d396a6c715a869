//! A single-threaded Raft cluster simulation that writes traces, optionally with one injected bug.
//! It covers crashes, partitions, lost and delayed messages, snapshots, retried commands and joint
//! consensus.
//!
//! It shares no code with this repository's Raft node, so that the two do not share mistakes.

mod elections;
mod replication;
mod state;

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::notation::NODES;
use super::writer::{IncarnationStart, RaftTraceBuilder, TestLogEntry, next_state};

/// Protocol bug to inject into the simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ModelBug {
    None,
    VoteNotDurable,
    TwoVotes,
    TermNotDurable,
    ElectionByMinority,
    CommitByMinority,
    ReplyBeforeFsync,
    FsyncedIsLost,
    OldTermCommitted,
    StaleLogElected,
    PrevNotCompared,
    AlwaysTruncates,
    CommitWithoutMin,
    ReadUnconfirmed,
    ReadBeforeNoop,
    RetryTakesEffect,
    SnapshotTooFar,
    SnapshotKeepsSuffix,
    SnapshotKeepsState,
    FailedOnStepDown,
    AnswerByIndex,
    RefusalCountsAsMatch,
    AnswerOnAppend,
    JointIgnored,
    TwoChanges,
    OldConfigAfterTruncation,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ModelRole {
    Follower,
    Candidate,
    Leader,
}

/// Cluster membership. `old` holds the previous voters during joint consensus.
#[derive(Debug, Clone, PartialEq)]
struct ModelMembership {
    voters: Vec<usize>,
    old: Option<Vec<usize>>,
}

#[derive(Debug, Clone)]
struct ModelSnapshot {
    last_included: (u64, u64),
    state: u64,
    applied_requests: BTreeSet<(String, u64)>,
    config: (u64, ModelMembership),
}

#[derive(Debug, Clone)]
enum ModelMessageBody {
    Vote { last: (u64, u64) },
    VoteReply { ok: bool },
    Append { prev: (u64, u64), items: Vec<TestLogEntry>, commit: u64, round: u64 },
    AppendReply { ok: bool, matched: u64, round: u64 },
    Snapshot(Box<ModelSnapshot>),
}

#[derive(Debug, Clone)]
struct ModelMessage {
    from: usize,
    to: usize,
    id: String,
    stamp: u64,
    term: u64,
    body: ModelMessageBody,
}

struct ModelPendingRead {
    index: u64,
    begun_ns: u64,
    round: u64,
    confirmed_by: BTreeSet<usize>,
}

struct ModelNode {
    writer: RaftTraceBuilder,
    is_up: bool,
    term: u64,
    vote: Option<usize>,
    /// Term and vote that survive a restart under the durability bugs.
    persisted: (u64, Option<usize>),
    base: (u64, u64),
    log: Vec<TestLogEntry>,
    synced: u64,
    snapshot: ModelSnapshot,
    commit: u64,
    applied: u64,
    state: u64,
    applied_requests: BTreeSet<(String, u64)>,
    /// Truncated configuration that the node keeps using under `OldConfigAfterTruncation`.
    stale_config: Option<ModelMembership>,
    role: ModelRole,
    votes: BTreeSet<usize>,
    matched: Vec<u64>,
    next: Vec<u64>,
    pending_requests: BTreeMap<u64, TestLogEntry>,
    reads: Vec<ModelPendingRead>,
    round: u64,
}

pub(super) struct ModelCluster {
    rng: ChaCha8Rng,
    bug: ModelBug,
    now_ns: u64,
    nodes: Vec<ModelNode>,
    messages: Vec<ModelMessage>,
    /// Side of the network partition that each node is on.
    sides: Vec<u8>,
    sequence: u64,
    commands: Vec<String>,
    pub(super) n_commits: u64,
}

fn parse_request_id(command: &str) -> Option<(&str, u64)> {
    let (client, rest) = command
        .split_once(':')
        .filter(|(client, _)| client.starts_with('c') && *client != "config")?;
    Some((client, rest.parse().ok()?))
}

fn format_config(config: &ModelMembership) -> String {
    let set = |set: &[usize]| set.iter().map(|node| NODES[*node]).collect::<Vec<_>>().join(",");
    let old = config.old.as_deref().map(|old| format!("+{}", set(old))).unwrap_or_default();
    format!("config:{}{old}", set(&config.voters))
}

fn parse_config(command: &str) -> Option<ModelMembership> {
    let text = command.strip_prefix("config:")?;
    let set = |set: &str| {
        set.split(',').filter_map(|name| NODES.iter().position(|node| *node == name)).collect()
    };
    let (new, old) = text.split_once('+').map_or((text, None), |(new, old)| (new, Some(old)));
    let old = old.map(set);
    Some(ModelMembership { voters: set(new), old })
}

fn node_names(set: &[usize]) -> Vec<String> {
    set.iter().map(|node| NODES[*node].to_owned()).collect()
}

impl ModelNode {
    fn last_index_and_term(&self) -> (u64, u64) {
        (self.base.0 + self.log.len() as u64, self.log.last().map_or(self.base.1, |item| item.term))
    }

    fn entry_at(&self, index: u64) -> Option<&TestLogEntry> {
        self.log.get(usize::try_from(index.checked_sub(self.base.0 + 1)?).ok()?)
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.0 {
            Some(self.base.1)
        } else {
            self.entry_at(index).map(|item| item.term)
        }
    }

    /// Returns the latest configuration in the log or snapshot, with its index.
    fn latest_config(&self) -> (u64, ModelMembership) {
        let entries = (self.base.0 + 1..).zip(&self.log);
        let last =
            entries.filter_map(|(index, item)| Some((index, parse_config(&item.command)?))).last();
        last.unwrap_or_else(|| self.snapshot.config.clone())
    }

    fn effective_config(&self) -> ModelMembership {
        self.stale_config.clone().unwrap_or_else(|| self.latest_config().1)
    }
}

impl ModelCluster {
    pub(super) fn new(seed: u64, bug: ModelBug) -> ModelCluster {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let voters: Vec<usize> = (0..if rng.random_bool(0.5) { 3 } else { 5 }).collect();
        let n_nodes = 5;
        let node = |node_id: usize| ModelNode {
            writer: RaftTraceBuilder::new(NODES[node_id]),
            is_up: true,
            term: 0,
            vote: None,
            persisted: (0, None),
            base: (0, 0),
            log: Vec::new(),
            synced: 0,
            snapshot: ModelSnapshot {
                last_included: (0, 0),
                state: 0,
                applied_requests: BTreeSet::new(),
                config: (0, ModelMembership { voters: voters.clone(), old: None }),
            },
            commit: 0,
            applied: 0,
            state: 0,
            applied_requests: BTreeSet::new(),
            stale_config: None,
            role: ModelRole::Follower,
            votes: BTreeSet::new(),
            matched: vec![0; n_nodes],
            next: vec![1; n_nodes],
            pending_requests: BTreeMap::new(),
            reads: Vec::new(),
            round: 0,
        };
        let nodes = (0..n_nodes).map(node).collect();
        let mut world = ModelCluster {
            rng,
            bug,
            now_ns: 1_000_000,
            nodes,
            messages: Vec::new(),
            sides: vec![0; n_nodes],
            sequence: 0,
            commands: Vec::new(),
            n_commits: 0,
        };
        for node_id in 0..n_nodes {
            world.trace_start(node_id);
        }
        world
    }

    /// Runs `n_steps` random steps, and returns each node's trace and the number of commits.
    pub(super) fn run(mut self, n_steps: usize) -> (BTreeMap<&'static str, String>, u64) {
        for _ in 0..n_steps {
            self.now_ns += self.rng.random_range(1_000..200_000);
            self.step();
        }
        let texts = NODES.into_iter().zip(self.nodes.into_iter().map(|node| node.writer.text));
        (texts.collect(), self.n_commits)
    }

    fn step(&mut self) {
        let anyone = self.rng.random_range(0..self.nodes.len());
        // Most actions need a leader, so choose among the nodes that consider themselves leaders.
        let leaders: Vec<usize> = (0..self.nodes.len())
            .filter(|node_id| self.nodes[*node_id].role == ModelRole::Leader)
            .collect();
        let leader = if leaders.is_empty() {
            anyone
        } else {
            leaders[self.rng.random_range(0..leaders.len())]
        };
        if self.bug == ModelBug::SnapshotKeepsSuffix {
            // This bug only shows with a snapshot that ends before a stale log suffix does.
            self.take_snapshot(leader);
        }
        match self.rng.random_range(0..1_000) {
            0..680 => (0..3).for_each(|_| self.deliver()),
            680..760 => self.replicate(leader),
            760..860 => self.submit_request(leader),
            860..900 => self.start_read(leader),
            900..920 => self.fsync_leader(leader),
            920..935 => self.campaign(anyone),
            935..950 => self.take_snapshot(anyone),
            950..956 => self.change_members(leader),
            956..964 => self.crash(anyone),
            964..984 => self.restart(anyone),
            984..990 => {
                self.sides = (0..self.nodes.len()).map(|_| self.rng.random_range(0..2)).collect()
            }
            // Give extra weight to isolating the leader (evidence-fuzzing §2.1).
            990..995 => {
                self.sides.fill(0);
                self.sides[leader] = 1;
            }
            _ => self.sides.fill(0),
        }
    }

    /// Returns a node's trace writer, set to the current time and the next Lamport timestamp.
    fn tracer(&mut self, node_id: usize) -> &mut RaftTraceBuilder {
        let writer = &mut self.nodes[node_id].writer;
        writer.stamp += 1;
        writer.mono_ns = self.now_ns;
        writer
    }

    fn trace_start(&mut self, node_id: usize) {
        let node = &self.nodes[node_id];
        let (_, config) = node.latest_config();
        let (log, vote) = (node.log.clone(), node.vote.map(|vote| NODES[vote]));
        let (term, base, commit, applied, state) =
            (node.term, node.base, node.commit, node.applied, node.state);
        let (voters, voters_old) =
            (node_names(&config.voters), config.old.as_deref().map(node_names));
        self.tracer(node_id).start_incarnation(&IncarnationStart {
            term,
            vote,
            base,
            log: &log,
            commit,
            applied,
            state,
            voters: &voters,
            voters_old: voters_old.as_deref(),
            reads: "read-index",
        });
    }

    fn is_majority(&self, config: &ModelMembership, is_included: impl Fn(usize) -> bool) -> bool {
        let of =
            |set: &[usize], by: usize| set.iter().filter(|node| is_included(**node)).count() >= by;
        let enough = |set: &[usize]| of(set, set.len() / 2 + 1);
        let old = if self.bug == ModelBug::JointIgnored { None } else { config.old.as_deref() };
        enough(&config.voters) && old.is_none_or(enough)
    }

    fn send(&mut self, from: usize, to: usize, body: ModelMessageBody) {
        let term = self.nodes[from].term;
        let (kind, ok) = match &body {
            ModelMessageBody::Vote { .. } => ("vote", None),
            ModelMessageBody::VoteReply { ok } => ("vote_reply", Some(*ok)),
            ModelMessageBody::Append { .. } => ("append", None),
            ModelMessageBody::AppendReply { ok, .. } => ("append_reply", Some(*ok)),
            ModelMessageBody::Snapshot(_) => ("snapshot", None),
        };
        let writer = self.tracer(from);
        let id = writer.send(NODES[to], kind, term, ok);
        let stamp = writer.stamp;
        self.messages.push(ModelMessage { from, to, id, stamp, term, body });
    }

    fn deliver(&mut self) {
        if self.messages.is_empty() {
            return;
        }
        // Usually deliver the oldest message. Links are ordered, but pauses delay some messages.
        let late = self.rng.random_bool(0.2);
        let index = if late { self.rng.random_range(0..self.messages.len()) } else { 0 };
        let message = self.messages.remove(index);
        let (from, to) = (message.from, message.to);
        if self.sides[from] != self.sides[to] || !self.nodes[to].is_up || self.rng.random_bool(0.03)
        {
            return;
        }
        let writer = &mut self.nodes[to].writer;
        writer.stamp = writer.stamp.max(message.stamp);
        let kind = match message.body {
            ModelMessageBody::Vote { .. } => "vote",
            ModelMessageBody::VoteReply { .. } => "vote_reply",
            ModelMessageBody::Append { .. } => "append",
            ModelMessageBody::AppendReply { .. } => "append_reply",
            ModelMessageBody::Snapshot(_) => "snapshot",
        };
        self.tracer(to).receive(NODES[from], &message.id, kind, message.term);
        if message.term > self.nodes[to].term {
            self.adopt_term(to, message.term);
        }
        match message.body {
            ModelMessageBody::Vote { last } => self.on_vote(to, from, message.term, last),
            ModelMessageBody::VoteReply { ok } => self.on_vote_reply(to, from, message.term, ok),
            ModelMessageBody::Append { prev, items, commit, round } => {
                self.on_append(to, (from, message.term), prev, &items, (commit, round))
            }
            ModelMessageBody::AppendReply { ok, matched, round } => {
                self.on_append_reply(to, (from, message.term), ok, matched, round)
            }
            ModelMessageBody::Snapshot(snapshot) => {
                self.on_snapshot(to, (from, message.term), *snapshot)
            }
        }
    }

    fn crash(&mut self, node_id: usize) {
        self.nodes[node_id].is_up = false;
    }

    fn restart(&mut self, node_id: usize) {
        let node = &mut self.nodes[node_id];
        if node.is_up {
            return;
        }
        node.is_up = true;
        if matches!(self.bug, ModelBug::VoteNotDurable | ModelBug::TermNotDurable) {
            (node.term, node.vote) = node.persisted;
        }
        let lost = u64::from(self.bug == ModelBug::FsyncedIsLost);
        // Entries that were not fsynced may still survive the crash.
        let kept = self.rng.random_range(
            node.synced.saturating_sub(lost).max(node.base.0)
                ..=node.last_index_and_term().0.max(node.base.0),
        );
        node.log.truncate(usize::try_from(kept - node.base.0).expect("small numbers"));
        node.synced = kept;
        (node.commit, node.applied) = (node.base.0, node.base.0);
        (node.state, node.applied_requests) =
            (node.snapshot.state, node.snapshot.applied_requests.clone());
        (node.role, node.stale_config) = (ModelRole::Follower, None);
        node.pending_requests.clear();
        node.reads.clear();
        self.trace_start(node_id);
        let (term, last) = (self.nodes[node_id].term, self.nodes[node_id].last_index_and_term());
        self.tracer(node_id).role("follower", term, last);
    }
}
