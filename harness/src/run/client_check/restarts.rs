//! The client self-test steps that kill nodes: a restart of the whole cluster, and a failover.

use std::time::Instant;

use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::process::{Signal, signal};
use squall_workloads::{ClientOperation, ClientOutcome, ObservedValue};

use super::SelfTestOutcome;
use super::steps::{ClientSelfTest, POLL_INTERVAL, SETTLE_TIMEOUT};
use crate::systems::Member;

impl ClientSelfTest<'_> {
    /// Checks that an acknowledged write survives killing and restarting all nodes.
    pub(super) async fn check_durability(&self) -> SelfTestOutcome {
        let key = "squall-durable";
        let mut client = self.new_client(&self.member, "durable");
        if !matches!(self.write_with_retries(&mut *client, key, 9).await, ClientOutcome::Ok(_)) {
            return SelfTestOutcome::NotExamined(
                "the store did not acknowledge the test write".into(),
            );
        }
        drop(client);
        self.cluster.stop_all().await;
        let (began, members) = (Instant::now(), self.cluster.members());
        for member in members {
            if let Err(error) = self.cluster.start(&member.id).await {
                return SelfTestOutcome::Note(format!(
                    "{} failed to restart: {error:#}",
                    member.id
                ));
            }
        }
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        // A node that replays its log may answer with an old value at first.
        let mut stale_deadline = None;
        let (mut stale, mut error) = (None, String::new());
        while !limit.is_over() && !stale_deadline.as_ref().is_some_and(AdaptiveDeadline::is_over) {
            for member in members {
                let mut client = self.new_client(member, "after");
                match self.execute(&mut *client, &ClientOperation::read(key)).await {
                    ClientOutcome::Ok(ObservedValue::Number(9)) => {
                        let _ = self.times.restart.set(began.elapsed()); // Set only once per run.
                        return SelfTestOutcome::Fine;
                    }
                    ClientOutcome::Ok(seen) => {
                        stale = Some(format!("{} returns {seen:?}", member.id));
                        stale_deadline.get_or_insert_with(|| {
                            AdaptiveDeadline::for_process_tree(SETTLE_TIMEOUT * 3)
                        });
                    }
                    ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                        error = note.to_string()
                    }
                }
            }
            if members.iter().all(|member| !self.cluster.is_running(&member.id)) {
                let node = &self.member.id;
                let end = self.cluster.exit_description(node);
                return SelfTestOutcome::NotExamined(format!("{node} failed to restart: {end}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        match stale {
            Some(stale) => SelfTestOutcome::Note(format!(
                "a write of the value 9 was acknowledged, but after the restart {stale}; check \
                 that the store keeps its data in the working directory of the `run` command"
            )),
            None => SelfTestOutcome::NotExamined(format!(
                "after the restart, no node served a read {}: {error}",
                self.describe_recovery_timeout()
            )),
        }
    }

    /// Checks that another node takes over and accepts a write after the leader is killed. Returns
    /// `None` if the store has no leader or too few nodes. Two nodes suffice if the cluster file
    /// sets `takes_over` (`is_failover_configured`); otherwise three are needed.
    pub(super) async fn check_failover(
        &self,
        is_failover_configured: bool,
    ) -> Option<SelfTestOutcome> {
        let members = self.cluster.members();
        if !self.has_leaders || members.len() < if is_failover_configured { 2 } else { 3 } {
            return None;
        }
        let Some(leader) = self.await_leader(None).await else {
            return Some(SelfTestOutcome::NotExamined(format!(
                "no node became leader {}",
                self.describe_recovery_timeout()
            )));
        };
        self.cluster.expect_exit(&leader.id);
        let began = Instant::now();
        if let Some(Err(error)) =
            self.cluster.target(&leader.id).init_pid.map(|pid| signal(pid, Signal::Kill))
        {
            return Some(SelfTestOutcome::NotExamined(error.to_string()));
        }
        let Some(successor) = self.await_leader(Some(leader)).await else {
            let why = format!(
                "the leader {} was killed, and no other node became leader {}",
                leader.id,
                self.describe_recovery_timeout()
            );
            return Some(match is_failover_configured {
                true => SelfTestOutcome::NotExamined(why),
                false => SelfTestOutcome::NotObserved(format!(
                    "{why}. Set `takes_over` (the failover time) in the cluster file; otherwise \
                     faults may be too short to cause a failover"
                )),
            });
        };
        let (limit, write) = (
            AdaptiveDeadline::for_process_tree(self.recovery_timeout),
            ClientOperation::write("squall-successor", 4),
        );
        // If the new leader serves no clients, write through another node.
        let serves =
            |member: &&Member| self.cluster.system().serves_clients(member) && *member != leader;
        let writer = std::iter::once(successor).chain(members).find(serves).unwrap_or(successor);
        while !limit.is_over() && self.cluster.is_running(&writer.id) {
            let mut client = self.new_client(writer, "successor");
            if matches!(self.execute(&mut *client, &write).await, ClientOutcome::Ok(_)) {
                // Only one leader is killed per run.
                let _ = self.times.failover.set(began.elapsed());
                return Some(SelfTestOutcome::Fine);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Some(SelfTestOutcome::NotExamined(format!(
            "{} became leader, but no write succeeded {}",
            successor.id,
            self.describe_recovery_timeout()
        )))
    }

    /// Waits until a running node other than `except` is leader. Returns `None` on timeout.
    async fn await_leader(&self, except: Option<&Member>) -> Option<&Member> {
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        loop {
            let is_candidate =
                |it: &&Member| Some(*it) != except && self.cluster.is_running(&it.id);
            let candidates: Vec<&Member> =
                self.cluster.members().iter().filter(is_candidate).collect();
            for member in &candidates {
                if matches!(self.cluster.system().is_leader(member).await, Ok(Some(true))) {
                    return Some(member);
                }
            }
            if candidates.is_empty() || limit.is_over() {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns text such as `within 45 s`, with advice on how to wait longer.
    fn describe_recovery_timeout(&self) -> String {
        let seconds = self.recovery_timeout.as_secs();
        format!("within {seconds} s (use `--wait {}s` to wait longer)", seconds.max(1) * 3)
    }
}
