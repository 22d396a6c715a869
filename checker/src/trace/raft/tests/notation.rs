//! A compact notation for Raft test scenarios, which expands to the traces that nodes would write.
//!
//! Each row is `<node> <event>`, in a possible order of execution. The row number is both its
//! Lamport timestamp and its time in milliseconds. Every node starts empty before the first row,
//! and the default voters are n1, n2 and n3. An entry is `index.term` plus one word for its
//! command. The last log position of a role event and the state hashes are derived from earlier
//! rows.
//!
//! ```text
//! n1 vote 1 n2                 n1 commit 2.1 count 1         n1 ack 2.1 a ok [c1:7] [put]
//! n1 leader 1 [last=2.1]       n1 commit 2.1 leader 1        n1 read 2 2 read-index 9     (index, applied, basis, row in which it began)
//! n1 append 2.1 a              n1 apply 2.1 a [c1:7[-]] [=wrong]     n1 send n2 vote_reply 1 yes
//! n1 fsync 2.1                 n1 snap 2.1                   n2 receive n1 9 vote_reply 1   (from row 9)
//! n1 truncate 2 3              n1 install 2.1 [from n2]      n1 config 3 n1,n2+n1,n2,n3 appended
//! n1 restart [term=1] [vote=-] [upto=2] [member=n1.2] [base=2.1] [voters=n1,n2]   n1 health 2 100 5
//! ```

use std::collections::BTreeMap;

use super::writer::{IncarnationStart, RaftTraceBuilder, TestLogEntry, next_state};

/// Node names available to scenarios.
pub(super) const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// Time between two consecutive rows.
pub(super) const ROW_NS: u64 = 1_000_000;

/// State of one node while a scenario is expanded into traces.
struct ScenarioNode {
    writer: RaftTraceBuilder,
    hard_state: (u64, Option<String>),
    base: (u64, u64),
    log: Vec<TestLogEntry>,
    /// State hash by log index, including that of the snapshot base.
    states: BTreeMap<u64, u64>,
    applied: u64,
    voters: Vec<String>,
}

/// Expands a three-node scenario into the trace text of each node.
pub(super) fn scenario_traces(scenario: &str) -> BTreeMap<&'static str, String> {
    scenario_traces_for(&NODES[..3], scenario)
}

/// Expands a scenario into the trace text of each of `nodes`, which are all voters.
pub(super) fn scenario_traces_for(
    nodes: &[&'static str],
    scenario: &str,
) -> BTreeMap<&'static str, String> {
    let voters: Vec<String> = nodes.iter().map(|node| (*node).to_owned()).collect();
    let mut actors: BTreeMap<&str, ScenarioNode> =
        nodes.iter().map(|node| (*node, ScenarioNode::new(node, &voters))).collect();
    for actor in actors.values_mut() {
        actor.write_start(None, None);
    }
    let rows = scenario.lines().map(str::trim).filter(|row| !row.is_empty());
    for (row, stamp) in rows.zip(1..) {
        let (node, event) = row.split_once(' ').expect("a row names a node");
        let actor = actors.get_mut(node).expect("a node of the story");
        (actor.writer.stamp, actor.writer.mono_ns) = (stamp, stamp * ROW_NS);
        let tokens: Vec<&str> = event.split_whitespace().collect();
        actor.write_event(&tokens);
    }
    let named =
        |node: &str| NODES.into_iter().find(|known| *known == node).expect("a node of the story");
    actors.into_iter().map(|(node, actor)| (named(node), actor.writer.text)).collect()
}

impl ScenarioNode {
    fn new(node: &str, voters: &[String]) -> ScenarioNode {
        ScenarioNode {
            writer: RaftTraceBuilder::new(node),
            hard_state: (0, None),
            base: (0, 0),
            log: Vec::new(),
            states: BTreeMap::from([(0, 0)]),
            applied: 0,
            voters: voters.to_vec(),
        }
    }

    fn last_index_and_term(&self) -> (u64, u64) {
        let term = self.log.last().map_or(self.base.1, |item| item.term);
        (self.base.0 + self.log.len() as u64, term)
    }

    fn truncate_after(&mut self, index: u64) {
        self.log
            .truncate(usize::try_from(index.saturating_sub(self.base.0)).expect("small numbers"));
    }

    fn write_start(&mut self, commit: Option<u64>, voters: Option<Vec<String>>) {
        let state = self.states.get(&self.base.0).copied().unwrap_or(0);
        self.applied = self.base.0;
        let voters = voters.unwrap_or_else(|| self.voters.clone());
        self.writer.start_incarnation(&IncarnationStart {
            term: self.hard_state.0,
            vote: self.hard_state.1.as_deref(),
            base: self.base,
            log: &self.log,
            commit: commit.unwrap_or(self.base.0),
            applied: self.base.0,
            state,
            voters: &voters,
            voters_old: None,
            reads: "read-index",
        });
    }

    fn write_event(&mut self, tokens: &[&str]) {
        match tokens {
            ["restart", rest @ ..] => self.restart(rest),
            ["vote", term, vote] => {
                let vote = (*vote != "-").then(|| (*vote).to_owned());
                self.writer.hard_state(parse_number(term), vote.as_deref());
                self.hard_state = (parse_number(term), vote);
            }
            [
                role @ ("leader" | "candidate" | "pre-candidate" | "follower" | "learner"),
                term,
                rest @ ..,
            ] => {
                let last = find_option(rest, "last")
                    .map_or_else(|| self.last_index_and_term(), parse_index_and_term);
                self.writer.role(role, parse_number(term), last);
            }
            ["append", at, command] => {
                let (index, term) = parse_index_and_term(at);
                let item = log_entry(term, command);
                self.writer.append(index, &item, false);
                self.truncate_after(index - 1);
                self.log.push(item);
            }
            ["truncate", from, term] => {
                self.writer.truncate(parse_number(from), parse_number(term));
                self.truncate_after(parse_number(from) - 1);
            }
            ["fsync", at] => {
                let (upto, term_at) = parse_index_and_term(at);
                self.writer.fsync(upto, term_at, false);
            }
            ["commit", at, by, term] => {
                let (to, term_at) = parse_index_and_term(at);
                self.writer.commit(to, term_at, by, parse_number(term));
            }
            ["apply", at, command, rest @ ..] => {
                self.apply(parse_index_and_term(at), command, rest)
            }
            ["snap", at, rest @ ..] => {
                let (index, term_at) = parse_index_and_term(at);
                let state = snapshot_state_hash(&self.states, index, rest);
                self.writer.snapshot("snap_take", index, term_at, state);
            }
            ["install", at, rest @ ..] => self.install(parse_index_and_term(at), rest),
            ["config", index, set, stage] => {
                let (new, old) =
                    set.split_once('+').map_or((*set, None), |(new, old)| (new, Some(old)));
                let members = |set: &str| set.split(',').map(str::to_owned).collect::<Vec<_>>();
                let old = old.map(members);
                self.writer.config(parse_number(index), &members(new), old.as_deref(), stage);
            }
            ["ack", at, command, outcome, rest @ ..] => {
                let (index, term) = parse_index_and_term(at);
                let request = rest.iter().find_map(|token| parse_request(token));
                let f = rest.iter().find(|token| !token.contains(':')).unwrap_or(&"put");
                self.writer.ack(
                    index,
                    &log_entry(term, command),
                    request.map(|(client, sequence, _)| (client, sequence)),
                    outcome,
                    f,
                );
            }
            ["read", index, applied, basis, begun] => {
                self.writer.read(
                    parse_number(index),
                    parse_number(applied),
                    basis,
                    parse_number(begun) * ROW_NS,
                    self.hard_state.0,
                );
            }
            ["send", to, message, term, rest @ ..] => {
                let ok = rest.first().map(|token| *token == "yes");
                self.writer.send(to, message, parse_number(term), ok);
            }
            ["receive", from, row, message, term] => {
                let id = format!("{from}/1/{row}");
                self.writer.receive(from, &id, message, parse_number(term));
            }
            ["health", commit, messages, appends] => self.writer.health(
                parse_number(commit),
                parse_number(messages),
                parse_number(appends),
            ),
            _ => panic!("no event {tokens:?}"),
        }
    }

    fn restart(&mut self, rest: &[&str]) {
        if let Some(term) = find_option(rest, "term") {
            self.hard_state.0 = parse_number(term);
        }
        if let Some(vote) = find_option(rest, "vote") {
            self.hard_state.1 = (vote != "-").then(|| vote.to_owned());
        }
        if let Some(base) = find_option(rest, "base") {
            let base = parse_index_and_term(base);
            let gone =
                usize::try_from(base.0 - self.base.0).expect("small numbers").min(self.log.len());
            self.log.drain(..gone);
            self.base = base;
        }
        if let Some(upto) = find_option(rest, "upto") {
            self.truncate_after(parse_number(upto));
        }
        if let Some(member) = find_option(rest, "member") {
            self.writer.member = member.to_owned();
        }
        let voters =
            find_option(rest, "voters").map(|set| set.split(',').map(str::to_owned).collect());
        self.write_start(None, voters);
    }

    fn apply(&mut self, (index, term): (u64, u64), command: &str, rest: &[&str]) {
        let request = rest.iter().find_map(|token| parse_request(token));
        let effect = request.is_none_or(|(.., effect)| effect);
        let before = self.states.get(&(index - 1)).copied().unwrap_or(0);
        let state =
            if rest.contains(&"=wrong") { 99 } else { next_state(before, index, command, effect) };
        self.states.insert(index, state);
        self.applied = index;
        self.writer.apply(
            index,
            &log_entry(term, command),
            state,
            request.map(|(client, sequence, _)| (client, sequence)),
            effect,
        );
    }

    /// Installs a snapshot. With `keeping` in `rest`, the node wrongly keeps a conflicting log.
    fn install(&mut self, (index, term_at): (u64, u64), rest: &[&str]) {
        let state = snapshot_state_hash(&self.states, index, rest);
        self.writer.snapshot("snap_install", index, term_at, state);
        let own = index
            .checked_sub(self.base.0 + 1)
            .and_then(|offset| self.log.get(usize::try_from(offset).ok()?));
        if own.is_some_and(|item| item.term == term_at) {
            let gone = usize::try_from(index - self.base.0).expect("small numbers");
            self.log.drain(..gone);
        } else if !rest.contains(&"keeping") {
            self.log.clear();
        }
        self.base = (index, term_at);
        self.states.insert(index, state);
        self.applied = index;
    }
}

/// Returns a snapshot's state hash: the node's own, or the result of the commands in `of=a,b,c`.
fn snapshot_state_hash(states: &BTreeMap<u64, u64>, index: u64, rest: &[&str]) -> u64 {
    match find_option(rest, "of") {
        Some(commands) => (1..)
            .zip(commands.split(','))
            .fold(0, |state, (index, command)| next_state(state, index, command, true)),
        None => states.get(&index).copied().unwrap_or(0),
    }
}

fn log_entry(term: u64, command: &str) -> TestLogEntry {
    let command = command.to_owned();
    TestLogEntry { term, command }
}

fn parse_number(token: &str) -> u64 {
    token.parse().unwrap_or_else(|_| panic!("`{token}` is not a number"))
}

fn parse_index_and_term(token: &str) -> (u64, u64) {
    let (index, term) =
        token.split_once('.').unwrap_or_else(|| panic!("`{token}` is not an index.term"));
    (parse_number(index), parse_number(term))
}

fn find_option<'a>(tokens: &[&'a str], name: &str) -> Option<&'a str> {
    tokens.iter().find_map(|token| token.strip_prefix(name)?.strip_prefix('='))
}

fn parse_request(token: &str) -> Option<(&str, u64, bool)> {
    let (client, sequence) = token.split_once(':')?;
    let (sequence, effect) =
        sequence.strip_suffix('-').map_or((sequence, true), |sequence| (sequence, false));
    Some((client, parse_number(sequence), effect))
}
