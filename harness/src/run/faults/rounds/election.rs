//! Finds the leader of a round while its first packet is still held.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::Bout;

/// A node that led before the round still does if it says so after this many different inputs.
const EXCHANGES_OF_OLD_LEADER: usize = 4;

/// What a node has answered during one round.
#[derive(Default)]
struct NodeAnswers {
    is_being_asked: bool,
    has_followed: bool,
    /// How many packets it had received at each answer.
    exchanges: BTreeSet<u64>,
}

impl Bout<'_> {
    /// Asks a node whether it leads. A restarted node may not answer before it has a quorum, so its
    /// silence means no.
    fn ask(&self, node: usize) -> impl Future<Output = bool> + use<> {
        let system = Arc::clone(self.engine.cluster.system());
        let member = self.nodes[node].clone();
        let limit = self.rules.failover / 5;
        async move {
            let answer = timeout(limit, system.leadership().is_leader_now(&member)).await;
            matches!(answer, Ok(Ok(Some(true))))
        }
    }

    /// Returns the node that leads, if one says so soon enough for the pace of rounds.
    pub(super) async fn find_leader(&self) -> Option<usize> {
        let mut answers = JoinSet::new();
        for node in 0..self.nodes.len() {
            let answer = self.ask(node);
            answers.spawn(async move { answer.await.then_some(node) });
        }
        answers.join_all().await.into_iter().flatten().next()
    }

    /// Holds what each node of `majority` sends until the node has said that it does not lead. The
    /// packets stay held when this returns.
    pub(super) async fn wait_for_leader(
        &self,
        majority: &[usize],
        limit: Duration,
    ) -> Option<usize> {
        let deadline = self.end.min(Instant::now() + limit);
        let mut answers =
            BTreeMap::from_iter(majority.iter().map(|it| (*it, NodeAnswers::default())));
        let mut questions = JoinSet::new();
        loop {
            for (&node, own) in answers.iter_mut().filter(|(_, own)| !own.is_being_asked) {
                let (is_waiting, number) =
                    self.gates().inspect(|it| (it.is_sender_waiting(node), it.last_number()));
                if is_waiting {
                    own.is_being_asked = true;
                    let answer = self.ask(node);
                    questions.spawn(async move { (node, number, answer.await) });
                }
            }
            let (node, number, leads) = tokio::select! {
                Some(Ok(answer)) = questions.join_next() => answer,
                () = self.injector.packets.notified() => continue,
                () = sleep_until(deadline) => return None,
            };
            let own = answers.entry(node).or_default();
            own.is_being_asked = false;
            own.exchanges.insert(self.n_received(node));
            if leads && (own.has_followed || own.exchanges.len() >= EXCHANGES_OF_OLD_LEADER) {
                return Some(node);
            }
            own.has_followed |= !leads;
            self.gates().update(|table| table.clear_sender(node, number));
        }
    }
}
