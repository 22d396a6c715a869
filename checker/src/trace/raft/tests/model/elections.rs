//! Terms, votes and leader election in the simulated Raft cluster.

use super::*;

impl ModelCluster {
    pub(super) fn persist_hard_state(&mut self, node_id: usize) {
        let node = &mut self.nodes[node_id];
        let (term, vote) = (node.term, node.vote);
        let durable_vote = match self.bug {
            ModelBug::VoteNotDurable => None,
            _ => vote,
        };
        if self.bug != ModelBug::TermNotDurable {
            node.persisted = (term, durable_vote);
        }
        self.tracer(node_id).hard_state(term, vote.map(|vote| NODES[vote]));
    }

    pub(super) fn adopt_term(&mut self, node_id: usize, term: u64) {
        let node = &mut self.nodes[node_id];
        (node.term, node.vote) = (term, None);
        self.persist_hard_state(node_id);
        self.step_down(node_id);
    }

    pub(super) fn step_down(&mut self, node_id: usize) {
        let node = &mut self.nodes[node_id];
        let pending = if self.bug == ModelBug::AnswerByIndex {
            BTreeMap::new()
        } else {
            std::mem::take(&mut node.pending_requests)
        };
        node.reads.clear();
        let role = std::mem::replace(&mut node.role, ModelRole::Follower);
        let (term, last) = (node.term, node.last_index_and_term());
        if role != ModelRole::Follower {
            self.tracer(node_id).role("follower", term, last);
        }
        let outcome = if self.bug == ModelBug::FailedOnStepDown { "failed" } else { "unknown" };
        for (index, item) in pending {
            self.tracer(node_id).ack(index, &item, parse_request_id(&item.command), outcome, "put");
        }
    }

    pub(super) fn campaign(&mut self, node_id: usize) {
        let config = self.nodes[node_id].effective_config();
        let is_voter = config.voters.contains(&node_id)
            || config.old.as_ref().is_some_and(|old| old.contains(&node_id));
        if !self.nodes[node_id].is_up || self.nodes[node_id].role == ModelRole::Leader || !is_voter
        {
            return;
        }
        let node = &mut self.nodes[node_id];
        node.term += 1;
        node.vote = Some(node_id);
        node.role = ModelRole::Candidate;
        node.votes = BTreeSet::from([node_id]);
        let (term, last) = (node.term, node.last_index_and_term());
        self.persist_hard_state(node_id);
        self.tracer(node_id).role("candidate", term, last);
        for peer in 0..self.nodes.len() {
            if peer != node_id {
                self.send(node_id, peer, ModelMessageBody::Vote { last });
            }
        }
        self.count_votes(node_id);
    }

    pub(super) fn on_vote(&mut self, node_id: usize, from: usize, term: u64, last: (u64, u64)) {
        let node = &mut self.nodes[node_id];
        let own = node.last_index_and_term();
        let is_up_to_date =
            (last.1, last.0) >= (own.1, own.0) || self.bug == ModelBug::StaleLogElected;
        let is_free = node.vote.is_none_or(|vote| vote == from) || self.bug == ModelBug::TwoVotes;
        let ok = term == node.term && is_free && is_up_to_date && node.role != ModelRole::Leader;
        if ok && node.vote != Some(from) {
            node.vote = Some(from);
            self.persist_hard_state(node_id);
        }
        self.send(node_id, from, ModelMessageBody::VoteReply { ok });
    }

    pub(super) fn on_vote_reply(&mut self, node_id: usize, from: usize, term: u64, ok: bool) {
        let node = &mut self.nodes[node_id];
        if ok && node.role == ModelRole::Candidate && node.term == term {
            node.votes.insert(from);
            self.count_votes(node_id);
        }
    }

    pub(super) fn count_votes(&mut self, node_id: usize) {
        let config = self.nodes[node_id].effective_config();
        let votes = &self.nodes[node_id].votes;
        let is_minority_enough = self.bug == ModelBug::ElectionByMinority && votes.len() >= 2;
        if !is_minority_enough && !self.is_majority(&config, |node| votes.contains(&node)) {
            return;
        }
        let node = &mut self.nodes[node_id];
        node.role = ModelRole::Leader;
        let (term, last) = (node.term, node.last_index_and_term());
        node.next.fill(last.0 + 1);
        node.matched.fill(0);
        if self.bug != ModelBug::AnswerByIndex {
            node.pending_requests.clear();
        }
        self.tracer(node_id).role("leader", term, last);
        self.append_as_leader(node_id, "noop".into());
        self.fsync(node_id);
        self.advance_leader_commit(node_id);
    }
}
