//! Runs test scripts, which hold commands and their expected output in one text file.
//!
//! A block consists of comment lines, command lines, a `----` line, the output and an empty line.
//!
//! | Command | Effect |
//! |---|---|
//! | `cluster n1 n2 … [join=n4,…] [snapshot=N] [reads=…] [sessions=N] [seed=N]` | Defines the nodes; election timeout 100 ms, heartbeat 10 ms |
//! | `log n1 terms=1,1,4 term=4 [vote=n2]` | Sets a node's disk contents before it starts |
//! | `start n1 …`, `crash n1 [kept=N]`, `wipe n1 [member=ID]` | Starts, crashes or wipes nodes; `*` means all; with a new ID a wiped node starts with `--join` |
//! | `elapse n1 … MS` | Advances the clocks of these nodes only |
//! | `deliver [n1>n2 …] [max=N]` | Delivers in-flight messages and those they cause, optionally limited by link or count |
//! | `cut n1>n2 …`, `heal`, `drop n1>n2 …` | Cuts links; restores all links; drops the messages in flight |
//! | `skew n1 MS` | Offsets a node's wall clock |
//! | `hold n1`, `sync n1 [N]` | Stalls a disk; syncs N writes, or all writes and ends the stall |
//! | `ask n1 get\|put\|cas\|append\|delete\|transaction\|session\|change\|transfer … [client= seq= session= deadline=]` | Sends a client request; `x*9` expands to nine `x` |
//! | `quiet`, `loud` | Prints only decisions, or all events; heartbeats are never printed |
//! | `show` | Prints each node's role, term, leader, commit index and log terms |

mod print;
mod request;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

use serde_json::{Value, json};
use squall_node::core::{CoreEffect, CoreEvent, FrameTimestamp, NodeClockTimes, StoreCore};
use squall_node::members::{MemberTable, NodeIndex, SharedStr};
use squall_node::raft::{RaftConfig, RaftMessage, RaftReadMode};
use squall_record::trace::NodeTraceEvent;

use crate::cluster::{MS, RaftTestCluster};

/// Number of deliveries after which a `deliver` command is assumed to loop forever.
const DELIVERIES_MAX: u64 = 10_000;

/// Runs a script and returns its text with the actual output in place of the expected output.
pub(crate) fn run(script: &str) -> String {
    let mut runner = None;
    let mut output = String::new();
    for block in
        script.split("\n\n").map(|block| block.trim_matches('\n')).filter(|block| !block.is_empty())
    {
        let head = block.split("----").next().unwrap();
        output.push_str(head);
        if block.contains("----") {
            output.push_str("----\n");
            for line in head.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
                output.push_str(&run_line(&mut runner, line));
            }
        }
        if !output.ends_with('\n') {
            output.push('\n');
        }
        output.push('\n');
    }
    output
}

fn run_line(runner: &mut Option<RaftScriptRunner>, line: &str) -> String {
    let command = ScriptCommand::parse(line);
    if command.name == "cluster" {
        *runner = Some(RaftScriptRunner::new(&command));
        return String::new();
    }
    let runner = runner.as_mut().expect("a script begins with `cluster`");
    runner.execute(&command, line);
    std::mem::take(&mut runner.output)
}

/// A parsed script line: the command name, positional arguments and `name=value` arguments.
struct ScriptCommand<'a> {
    name: &'a str,
    positional: Vec<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> ScriptCommand<'a> {
    fn parse(line: &'a str) -> ScriptCommand<'a> {
        let mut tokens = line.split_whitespace();
        let name = tokens.next().unwrap();
        let (named, positional): (Vec<_>, Vec<_>) =
            tokens.partition(|word| word.contains('=') && !word.starts_with('='));
        ScriptCommand {
            name,
            positional,
            named: named.into_iter().map(|word| word.split_once('=').unwrap()).collect(),
        }
    }

    fn list(&self, name: &str) -> Vec<SharedStr> {
        self.named
            .get(name)
            .map(|names| names.split(',').map(SharedStr::from).collect())
            .unwrap_or_default()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.named.get(name).map(|number| number.parse().unwrap())
    }
}

struct RaftScriptRunner {
    cluster: RaftTestCluster,
    clocks: BTreeMap<NodeIndex, u64>,
    wall_offset_ms: BTreeMap<NodeIndex, i64>,
    in_flight: VecDeque<(NodeIndex, NodeIndex, RaftMessage)>,
    cuts: BTreeSet<(NodeIndex, NodeIndex)>,
    stalled_disks: BTreeSet<NodeIndex>,
    logs: BTreeMap<NodeIndex, BTreeMap<u64, u64>>,
    requests: u64,
    is_quiet: bool,
    output: String,
}

impl RaftScriptRunner {
    fn new(command: &ScriptCommand<'_>) -> RaftScriptRunner {
        let join = command.list("join");
        let names = command.positional.iter().copied().chain(join.iter().map(AsRef::as_ref));
        let members = MemberTable::new(names).unwrap();
        let voters: BTreeSet<SharedStr> =
            command.positional.iter().map(|name| SharedStr::from(*name)).collect();
        let reads = match command.named.get("reads") {
            Some(&"lease") => RaftReadMode::Lease,
            Some(&"local") => RaftReadMode::Local,
            _ => RaftReadMode::ReadIndex,
        };
        let configs = members.indices().map(|me| RaftConfig {
            nodes: members.clone(),
            me,
            member: members.name(me).clone(),
            birth: u64::from(me.0) + 1,
            voters: voters.clone(),
            join: !voters.contains(members.name(me)),
            reads,
            election_ms: 100,
            heartbeat_ms: 10,
            snapshot_every: command.number("snapshot").unwrap_or(1000),
            sessions_max: command.number("sessions").unwrap_or(100),
            op_timeout_ms: 1000,
            planted: Default::default(),
        });
        RaftScriptRunner {
            cluster: RaftTestCluster::new(configs, &members, command.number("seed").unwrap_or(1)),
            clocks: members.indices().map(|at| (at, 1000 * MS)).collect(),
            wall_offset_ms: BTreeMap::new(),
            in_flight: VecDeque::new(),
            cuts: BTreeSet::new(),
            stalled_disks: BTreeSet::new(),
            logs: BTreeMap::new(),
            requests: 0,
            is_quiet: false,
            output: String::new(),
        }
    }

    fn execute(&mut self, command: &ScriptCommand<'_>, line: &str) {
        match command.name {
            "quiet" => self.is_quiet = true,
            "loud" => self.is_quiet = false,
            "log" => self.preload_log(command),
            "start" => {
                self.parse_nodes(&command.positional).into_iter().for_each(|at| self.start(at))
            }
            "crash" => {
                for at in self.parse_nodes(&command.positional) {
                    let kept = command.number("kept").unwrap_or(0);
                    self.cluster.crash(at, usize::try_from(kept).unwrap());
                }
            }
            "wipe" => self.wipe(command),
            "elapse" => self.elapse(&command.positional),
            "skew" => {
                let (at, offset) = (
                    self.node_index(command.positional[0]),
                    command.positional[1].parse().unwrap(),
                );
                self.wall_offset_ms.insert(at, offset);
            }
            "deliver" => {
                self.deliver(&self.parse_links(&command.positional), command.number("max"))
            }
            "cut" => self.cuts.extend(self.parse_links(&command.positional)),
            "heal" => self.heal(),
            "drop" => {
                let links = self.parse_links(&command.positional);
                self.in_flight.retain(|(from, to, _)| !links.contains(&(*from, *to)));
            }
            "hold" => self.stalled_disks.extend(self.parse_nodes(&command.positional)),
            "sync" => self.sync(command),
            "ask" => self.send_request(command),
            "show" => self.print_nodes(),
            _ => panic!("unknown command: {line}"),
        }
    }

    fn node_index(&self, name: &str) -> NodeIndex {
        self.cluster.members.index(name).unwrap_or_else(|| panic!("no node {name}"))
    }

    fn parse_nodes(&self, names: &[&str]) -> Vec<NodeIndex> {
        if names == ["*"] {
            return self.cluster.members.indices().collect();
        }
        names.iter().map(|name| self.node_index(name)).collect()
    }

    fn parse_links(&self, args: &[&str]) -> BTreeSet<(NodeIndex, NodeIndex)> {
        let mut links = BTreeSet::new();
        for word in args {
            let (from, to) = word.split_once('>').unwrap();
            for (from, to) in self
                .parse_nodes(&[from])
                .into_iter()
                .flat_map(|from| self.parse_nodes(&[to]).into_iter().map(move |to| (from, to)))
            {
                links.insert((from, to));
            }
        }
        links
    }

    fn now(&self, at: NodeIndex) -> NodeClockTimes {
        let mono_ns = self.clocks[&at];
        let offset_ms = self.wall_offset_ms.get(&at).copied().unwrap_or(0);
        NodeClockTimes {
            mono_ns,
            wall_ns: ((1 << 60) + mono_ns).saturating_add_signed(offset_ms * 1_000_000),
        }
    }

    fn preload_log(&mut self, command: &ScriptCommand<'_>) {
        let at = self.node_index(command.positional[0]);
        let node = self.cluster.node_mut(at);
        let voters: Vec<_> = node.config.voters.iter().cloned().collect();
        let record = |is: Value| json!({"v": 1, "is": is}).to_string().into_bytes();
        node.disk = vec![
            record(
                json!({"identity": {"member": node.config.member, "birth": node.config.birth, "membership": {"voters": voters}}}),
            ),
            record(json!({"confirmed": {}})),
            record(
                json!({"hard": {"term": command.number("term").unwrap(), "vote": command.named.get("vote")}}),
            ),
        ];
        for (term, index) in command.list("terms").iter().zip(1..) {
            let term: u64 = term.parse().unwrap();
            node.disk.push(record(json!({"entry": [index, term, {"noop": {"births": {}}}]})));
        }
    }

    fn start(&mut self, at: NodeIndex) {
        let now = self.now(at);
        let effects = self.cluster.start(at, now);
        self.apply_effects(at, effects);
        for peer in self.cluster.members.indices().filter(|peer| *peer != at) {
            if self.cluster.core(peer).is_some() {
                self.step(at, CoreEvent::LinkUp { peer });
                self.step(peer, CoreEvent::LinkUp { peer: at });
            }
        }
    }

    fn wipe(&mut self, command: &ScriptCommand<'_>) {
        let at = self.node_index(command.positional[0]);
        self.cluster.crash(at, 0);
        let node = self.cluster.node_mut(at);
        node.disk.clear();
        node.config.birth += 100;
        if let Some(member) = command.named.get("member") {
            node.config.member = SharedStr::from(*member);
            node.config.join = true;
        }
    }

    fn elapse(&mut self, args: &[&str]) {
        let (ms, names) = args.split_last().unwrap();
        let ms: u64 = ms.parse().unwrap();
        for at in self.parse_nodes(names) {
            *self.clocks.get_mut(&at).unwrap() += ms * MS;
            self.step(at, CoreEvent::Wake);
        }
    }

    fn heal(&mut self) {
        for (from, to) in std::mem::take(&mut self.cuts) {
            self.step(from, CoreEvent::LinkUp { peer: to });
            self.step(to, CoreEvent::LinkUp { peer: from });
        }
    }

    fn deliver(&mut self, links: &BTreeSet<(NodeIndex, NodeIndex)>, max: Option<u64>) {
        for count in 0..DELIVERIES_MAX {
            if max == Some(count) {
                return;
            }
            let is_deliverable = |(from, to, _): &(NodeIndex, NodeIndex, RaftMessage)| {
                links.is_empty() || links.contains(&(*from, *to))
            };
            let Some(position) = self.in_flight.iter().position(is_deliverable) else { return };
            let (from, to, message) = self.in_flight.remove(position).unwrap();
            self.step(to, CoreEvent::Message { from, message });
        }
        panic!("the deliveries do not end");
    }

    fn sync(&mut self, command: &ScriptCommand<'_>) {
        let at = self.node_index(command.positional[0]);
        let count = match command.positional.get(1) {
            Some(count) => count.parse().unwrap(),
            None => {
                self.stalled_disks.remove(&at);
                self.cluster.node(at).unsynced_count()
            }
        };
        let appended = self.cluster.sync(at, count);
        self.step(at, CoreEvent::Durable { appended });
    }

    fn step(&mut self, at: NodeIndex, event: CoreEvent<RaftMessage>) {
        let now = self.now(at);
        let effects = self.cluster.step(at, now, event);
        self.apply_effects(at, effects);
    }

    fn apply_effects(&mut self, at: NodeIndex, effects: Vec<CoreEffect<RaftMessage>>) {
        for effect in effects {
            match effect {
                CoreEffect::Trace(NodeTraceEvent::Raft(event)) => self.print_event(at, &event),
                CoreEffect::Send { to, message } => {
                    let stamp = FrameTimestamp { incarnation: 1, lamport: 1 };
                    if let Some(NodeTraceEvent::Raft(event)) =
                        self.cluster.core(at).and_then(|core| core.sent(to, &message, stamp))
                    {
                        self.print_event(at, &event);
                    }
                    if !self.cuts.contains(&(at, to)) {
                        self.in_flight.push_back((at, to, message));
                    }
                }
                CoreEffect::Reply { client, outcome } => {
                    let outcome = serde_json::to_string(&outcome).unwrap();
                    writeln!(
                        self.output,
                        "{} reply #{} {outcome}",
                        self.cluster.members.name(at),
                        client.request
                    )
                    .unwrap();
                }
                CoreEffect::Stop { reason } => {
                    writeln!(self.output, "{} stop {reason}", self.cluster.members.name(at))
                        .unwrap()
                }
                other => panic!("{other:?}"),
            }
        }
        if !self.stalled_disks.contains(&at) && self.cluster.node(at).unsynced_count() > 0 {
            let count = self.cluster.node(at).unsynced_count();
            let appended = self.cluster.sync(at, count);
            self.step(at, CoreEvent::Durable { appended });
        }
    }
}
