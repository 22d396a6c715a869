//! The state machine of the simulated Raft cluster: applying commands, reads, snapshots and
//! membership changes.

use super::*;

impl ModelCluster {
    pub(super) fn apply_committed(&mut self, node_id: usize) {
        while self.nodes[node_id].applied < self.nodes[node_id].commit {
            let node = &mut self.nodes[node_id];
            let index = node.applied + 1;
            let Some(item) = node.entry_at(index).cloned() else { return };
            let request_id = parse_request_id(&item.command);
            let is_first = request_id.is_none_or(|(client, sequence)| {
                node.applied_requests.insert((client.to_owned(), sequence))
            });
            let effect = is_first || self.bug == ModelBug::RetryTakesEffect;
            node.state = next_state(node.state, index, &item.command, effect);
            node.applied = index;
            let (state, request) = (node.state, node.pending_requests.remove(&index));
            self.tracer(node_id).apply(index, &item, state, request_id, effect);
            if let Some(request) = request
                .filter(|request| request.term == item.term || self.bug == ModelBug::AnswerByIndex)
            {
                let pending_id = self::parse_request_id(&request.command);
                self.tracer(node_id).ack(index, &request, pending_id, "ok", "put");
            }
        }
    }

    pub(super) fn start_read(&mut self, node_id: usize) {
        let now_ns = self.now_ns;
        let node = &mut self.nodes[node_id];
        let has_noop =
            node.term_at(node.commit) == Some(node.term) || self.bug == ModelBug::ReadBeforeNoop;
        if !node.is_up || node.role != ModelRole::Leader || !has_noop {
            return;
        }
        let (commit, applied, term) = (node.commit, node.applied, node.term);
        if self.bug == ModelBug::ReadUnconfirmed {
            return self.tracer(node_id).read(commit, applied, "read-index", now_ns, term);
        }
        node.round += 1;
        let (round, heard) = (node.round, BTreeSet::from([node_id]));
        node.reads.push(ModelPendingRead {
            index: commit,
            begun_ns: now_ns,
            round,
            confirmed_by: heard,
        });
        self.replicate(node_id);
        self.serve_reads(node_id);
    }

    pub(super) fn serve_reads(&mut self, node_id: usize) {
        let config = self.nodes[node_id].effective_config();
        let mut reads = std::mem::take(&mut self.nodes[node_id].reads);
        let (applied, term) = (self.nodes[node_id].applied, self.nodes[node_id].term);
        reads.retain(|read| {
            let is_due = applied >= read.index
                && self.is_majority(&config, |node| read.confirmed_by.contains(&node));
            if is_due {
                self.tracer(node_id).read(read.index, applied, "read-index", read.begun_ns, term);
            }
            !is_due
        });
        self.nodes[node_id].reads = reads;
    }

    pub(super) fn take_snapshot(&mut self, node_id: usize) {
        let node = &mut self.nodes[node_id];
        let index = node.applied
            + u64::from(
                self.bug == ModelBug::SnapshotTooFar && node.applied < node.last_index_and_term().0,
            );
        let Some(term_at) = node.term_at(index).filter(|_| node.is_up && index > node.base.0)
        else {
            return;
        };
        let at = (index, term_at);
        let until = usize::try_from(index - node.base.0).expect("small numbers");
        let configs = (node.base.0 + 1..).zip(&node.log[..until]);
        let config =
            configs.filter_map(|(index, item)| Some((index, parse_config(&item.command)?))).last();
        let config = config.unwrap_or_else(|| node.snapshot.config.clone());
        let (state, done) = (node.state, node.applied_requests.clone());
        node.snapshot = ModelSnapshot { last_included: at, state, applied_requests: done, config };
        node.log.drain(..until);
        node.base = at;
        node.synced = node.synced.max(index);
        node.applied = node.applied.max(index);
        self.tracer(node_id).snapshot("snap_take", at.0, at.1, state);
    }

    pub(super) fn on_snapshot(
        &mut self,
        node_id: usize,
        (from, term): (usize, u64),
        snapshot: ModelSnapshot,
    ) {
        if term < self.nodes[node_id].term {
            return self.send(
                node_id,
                from,
                ModelMessageBody::AppendReply { ok: false, matched: 0, round: 0 },
            );
        }
        self.abandon_candidacy(node_id);
        let at = snapshot.last_included;
        if at.0 > self.nodes[node_id].commit {
            self.install_snapshot(node_id, snapshot);
        }
        self.send(
            node_id,
            from,
            ModelMessageBody::AppendReply { ok: true, matched: at.0, round: 0 },
        );
    }

    pub(super) fn install_snapshot(&mut self, node_id: usize, snapshot: ModelSnapshot) {
        let node = &mut self.nodes[node_id];
        let (at, before) = (snapshot.last_included, node.latest_config());
        let keeps = node.term_at(at.0) == Some(at.1) || self.bug == ModelBug::SnapshotKeepsSuffix;
        let gone = usize::try_from(at.0 - node.base.0).expect("small numbers").min(node.log.len());
        node.log.drain(..if keeps { gone } else { node.log.len() });
        node.base = at;
        node.synced = if keeps { node.synced.max(at.0) } else { at.0 };
        (node.commit, node.applied) = (at.0, at.0);
        if self.bug != ModelBug::SnapshotKeepsState {
            (node.state, node.applied_requests) =
                (snapshot.state, snapshot.applied_requests.clone());
        }
        let state = snapshot.state;
        node.snapshot = snapshot;
        let (after, synced) = (node.latest_config(), node.synced);
        let synced_term = node.term_at(synced);
        self.tracer(node_id).snapshot("snap_install", at.0, at.1, state);
        if before.1 != after.1 {
            self.trace_config(node_id, after.0, &after.1, "committed");
        }
        if let Some(term_at) = synced_term {
            self.tracer(node_id).fsync(synced, term_at, false);
        }
    }

    pub(super) fn change_members(&mut self, node_id: usize) {
        let node = &self.nodes[node_id];
        let (index, config) = node.latest_config();
        let is_settled =
            config.old.is_none() && index <= node.commit || self.bug == ModelBug::TwoChanges;
        if !node.is_up
            || node.role != ModelRole::Leader
            || !is_settled
            || node.term_at(node.commit) != Some(node.term)
        {
            return;
        }
        let mut all: Vec<usize> = (0..self.nodes.len()).collect();
        while all.len() > 3 || (all.len() > 2 && self.rng.random_bool(0.2)) {
            all.remove(self.rng.random_range(0..all.len()));
        }
        let joint = ModelMembership { voters: all, old: Some(config.voters) };
        self.append_as_leader(node_id, format_config(&joint));
    }
}
