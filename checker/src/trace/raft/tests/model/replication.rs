//! Log replication in the simulated Raft cluster: client requests, fsyncs and commits.

use super::*;

impl ModelCluster {
    /// Appends a new entry to the leader's log and returns its index.
    pub(super) fn append_as_leader(&mut self, node_id: usize, command: String) -> u64 {
        let node = &mut self.nodes[node_id];
        let item = TestLogEntry { term: node.term, command };
        node.log.push(item.clone());
        let index = node.last_index_and_term().0;
        self.record_append(node_id, index, &item);
        index
    }

    pub(super) fn record_append(&mut self, node_id: usize, index: u64, item: &TestLogEntry) {
        self.tracer(node_id).append(index, item, false);
        if let Some(config) = parse_config(&item.command) {
            self.nodes[node_id].stale_config = None;
            self.trace_config(node_id, index, &config, "appended");
        }
    }

    pub(super) fn trace_config(
        &mut self,
        node_id: usize,
        index: u64,
        config: &ModelMembership,
        stage: &str,
    ) {
        let (voters, old) = (node_names(&config.voters), config.old.as_deref().map(node_names));
        self.tracer(node_id).config(index, &voters, old.as_deref(), stage);
    }

    pub(super) fn fsync(&mut self, node_id: usize) {
        let node = &mut self.nodes[node_id];
        let (last, term) = node.last_index_and_term();
        if node.synced < last {
            node.synced = last;
            self.tracer(node_id).fsync(last, term, false);
        }
    }

    pub(super) fn fsync_leader(&mut self, node_id: usize) {
        if self.nodes[node_id].is_up && self.nodes[node_id].role == ModelRole::Leader {
            self.fsync(node_id);
            self.advance_leader_commit(node_id);
        }
    }

    pub(super) fn submit_request(&mut self, node_id: usize) {
        if !self.nodes[node_id].is_up || self.nodes[node_id].role != ModelRole::Leader {
            return;
        }
        let is_retry = !self.commands.is_empty() && self.rng.random_bool(0.25);
        let command = if is_retry {
            let recent = self.commands.len().saturating_sub(8)..self.commands.len();
            self.commands[self.rng.random_range(recent)].clone()
        } else {
            self.sequence += 1;
            let command = format!("c{}:{}", self.sequence % 3, self.sequence);
            self.commands.push(command.clone());
            command
        };
        let index = self.append_as_leader(node_id, command);
        let item = self.nodes[node_id].entry_at(index).expect("it was pushed").clone();
        if self.bug == ModelBug::AnswerOnAppend {
            self.tracer(node_id).ack(index, &item, parse_request_id(&item.command), "ok", "put");
        } else {
            self.nodes[node_id].pending_requests.insert(index, item);
        }
    }

    pub(super) fn replicate(&mut self, node_id: usize) {
        if !self.nodes[node_id].is_up || self.nodes[node_id].role != ModelRole::Leader {
            return;
        }
        for peer in 0..self.nodes.len() {
            if peer != node_id {
                self.send_entries(node_id, peer);
            }
        }
    }

    pub(super) fn send_entries(&mut self, node_id: usize, peer: usize) {
        let node = &self.nodes[node_id];
        let next = node.next[peer].min(node.last_index_and_term().0 + 1);
        if next <= node.base.0 {
            let snapshot = node.snapshot.clone();
            return self.send(node_id, peer, ModelMessageBody::Snapshot(Box::new(snapshot)));
        }
        let prev = (next - 1, node.term_at(next - 1).expect("it is not below the base"));
        let items = node.log[usize::try_from(next - 1 - node.base.0).expect("small numbers")..]
            .iter()
            .take(4)
            .cloned()
            .collect();
        let (commit, round) = (node.commit, node.round);
        self.send(node_id, peer, ModelMessageBody::Append { prev, items, commit, round });
    }

    pub(super) fn abandon_candidacy(&mut self, node_id: usize) {
        let node = &mut self.nodes[node_id];
        if node.role == ModelRole::Candidate {
            node.role = ModelRole::Follower;
            let (term, last) = (node.term, node.last_index_and_term());
            self.tracer(node_id).role("follower", term, last);
        }
    }

    pub(super) fn on_append(
        &mut self,
        node_id: usize,
        (from, term): (usize, u64),
        prev: (u64, u64),
        items: &[TestLogEntry],
        (commit, round): (u64, u64),
    ) {
        if term < self.nodes[node_id].term {
            return self.send(
                node_id,
                from,
                ModelMessageBody::AppendReply { ok: false, matched: 0, round: 0 },
            );
        }
        self.abandon_candidacy(node_id);
        let node = &self.nodes[node_id];
        let matches = prev.0 < node.base.0 || node.term_at(prev.0) == Some(prev.1);
        let has_prev = prev.0 <= node.last_index_and_term().0;
        let skips_check = self.bug == ModelBug::PrevNotCompared && has_prev;
        if !matches && !skips_check {
            let matched = match self.bug {
                ModelBug::RefusalCountsAsMatch => prev.0 + items.len() as u64,
                _ => node.last_index_and_term().0.min(prev.0.saturating_sub(1)),
            };
            if self.bug == ModelBug::CommitWithoutMin {
                self.advance_follower_commit(
                    node_id,
                    commit.min(self.nodes[node_id].last_index_and_term().0),
                );
            }
            return self.send(
                node_id,
                from,
                ModelMessageBody::AppendReply { ok: false, matched, round },
            );
        }
        if self.bug == ModelBug::AlwaysTruncates
            && prev.0 >= node.base.0
            && prev.0 < node.last_index_and_term().0
        {
            self.truncate(node_id, prev.0 + 1);
        }
        for (index, item) in (prev.0 + 1..).zip(items) {
            self.accept_entry(node_id, index, item);
        }
        if self.rng.random_bool(0.02) {
            return self.crash(node_id);
        }
        let matched = prev.0 + items.len() as u64;
        if self.bug == ModelBug::ReplyBeforeFsync && self.rng.random_bool(0.5) {
            return self.send(
                node_id,
                from,
                ModelMessageBody::AppendReply { ok: true, matched, round },
            );
        }
        self.fsync(node_id);
        let known = if self.bug == ModelBug::CommitWithoutMin {
            self.nodes[node_id].last_index_and_term().0
        } else {
            matched
        };
        self.advance_follower_commit(node_id, commit.min(known));
        self.send(node_id, from, ModelMessageBody::AppendReply { ok: true, matched, round });
    }

    pub(super) fn accept_entry(&mut self, node_id: usize, index: u64, item: &TestLogEntry) {
        let node = &self.nodes[node_id];
        if index <= node.base.0 {
            return;
        }
        match node.entry_at(index) {
            Some(own) if own.term == item.term => return,
            Some(_) => self.truncate(node_id, index),
            None => {}
        }
        self.nodes[node_id].log.push(item.clone());
        self.record_append(node_id, index, item);
    }

    pub(super) fn truncate(&mut self, node_id: usize, from: u64) {
        let node = &mut self.nodes[node_id];
        let before = node.latest_config();
        node.log.truncate(usize::try_from(from - 1 - node.base.0).expect("small numbers"));
        node.synced = node.synced.min(from - 1);
        let (term, after) = (node.term, node.latest_config());
        self.tracer(node_id).truncate(from, term);
        if before != after {
            if self.bug == ModelBug::OldConfigAfterTruncation {
                self.nodes[node_id].stale_config = Some(before.1);
            } else {
                self.trace_config(node_id, after.0, &after.1, "truncated");
            }
        }
    }

    pub(super) fn advance_follower_commit(&mut self, node_id: usize, commit: u64) {
        let node = &mut self.nodes[node_id];
        if commit > node.commit {
            node.commit = commit;
            let (term_at, term) = (node.term_at(commit).unwrap_or(0), node.term);
            self.tracer(node_id).commit(commit, term_at, "leader", term);
            self.apply_committed(node_id);
        }
    }

    pub(super) fn on_append_reply(
        &mut self,
        node_id: usize,
        (from, term): (usize, u64),
        ok: bool,
        matched: u64,
        round: u64,
    ) {
        let node = &mut self.nodes[node_id];
        if node.role != ModelRole::Leader || node.term != term {
            return;
        }
        for read in &mut node.reads {
            if round >= read.round {
                read.confirmed_by.insert(from);
            }
        }
        if ok || self.bug == ModelBug::RefusalCountsAsMatch {
            node.matched[from] = node.matched[from].max(matched);
            node.next[from] = node.next[from].max(matched + 1);
        } else {
            node.next[from] = matched + 1;
        }
        self.advance_leader_commit(node_id);
        self.serve_reads(node_id);
    }

    pub(super) fn advance_leader_commit(&mut self, node_id: usize) {
        let node = &self.nodes[node_id];
        if node.role != ModelRole::Leader {
            return;
        }
        let config = node.effective_config();
        let is_replicated = |index: u64| {
            let has_entry = |peer: usize| {
                if peer == node_id { node.synced >= index } else { node.matched[peer] >= index }
            };
            let by_minority = self.bug == ModelBug::CommitByMinority
                && (0..self.nodes.len()).filter(|peer| has_entry(*peer)).count() >= 2;
            by_minority || self.is_majority(&config, has_entry)
        };
        let is_own = |index: u64| {
            node.term_at(index) == Some(node.term) || self.bug == ModelBug::OldTermCommitted
        };
        let counted = (node.commit + 1..=node.last_index_and_term().0)
            .rev()
            .find(|index| is_replicated(*index) && is_own(*index));
        let Some(to) = counted else { return };
        let (term_at, term) = (node.term_at(to).unwrap_or(0), node.term);
        self.nodes[node_id].commit = to;
        self.n_commits += 1;
        self.tracer(node_id).commit(to, term_at, "count", term);
        self.apply_committed(node_id);
        let (index, config) = self.nodes[node_id].latest_config();
        if config.old.is_some() && index <= to && self.nodes[node_id].is_up {
            self.append_as_leader(node_id, format_config(&ModelMembership { old: None, ..config }));
        }
    }
}
