//! The client self-test steps that kill nodes: a restart of the whole cluster, and a failover.

use std::time::Instant;

use squall_nemeses::patience::Patience;
use squall_nemeses::process::{Signal, signal};
use squall_workloads::{Operation, Outcome, Seen};

use super::Result;
use super::steps::{Bench, PAUSE, SETTLES};
use crate::systems::Member;

impl Bench<'_> {
    /// Checks that an acknowledged write survives killing and restarting all nodes.
    pub(super) async fn killed(&self) -> Result {
        let key = "squall-durable";
        let mut client = self.client(&self.member, "durable");
        if !matches!(self.write(&mut *client, key, 9).await, Outcome::Ok(_)) {
            return Result::NotExamined("the store did not acknowledge the test write".into());
        }
        drop(client);
        self.cluster.stop_all().await;
        let (began, members) = (Instant::now(), self.cluster.members());
        for member in members {
            if let Err(error) = self.cluster.start(&member.id).await {
                return Result::Note(format!("{} failed to restart: {error:#}", member.id));
            }
        }
        let limit = Patience::of_all(self.wait);
        // A node that replays its log may answer with an old value at first.
        let mut settles = None;
        let (mut stale, mut error) = (None, String::new());
        while !limit.is_over() && !settles.as_ref().is_some_and(Patience::is_over) {
            for member in members {
                let mut client = self.client(member, "after");
                match self.ask(&mut *client, &Operation::read(key)).await {
                    Outcome::Ok(Seen::Number(9)) => {
                        let _ = self.times.returns.set(began.elapsed()); // Set only once per run.
                        return Result::Fine;
                    }
                    Outcome::Ok(seen) => {
                        stale = Some(format!("{} returns {seen:?}", member.id));
                        settles.get_or_insert_with(|| Patience::of_all(SETTLES * 3));
                    }
                    Outcome::Failed(note) | Outcome::Unknown(note) => error = note.to_string(),
                }
            }
            if members.iter().all(|member| !self.cluster.is_running(&member.id)) {
                let node = &self.member.id;
                let end = self.cluster.how_it_ended(node);
                return Result::NotExamined(format!("{node} failed to restart: {end}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        match stale {
            Some(stale) => Result::Note(format!(
                "a write of the value 9 was acknowledged, but after the restart {stale}; check \
                 that the store keeps its data in the working directory of the `run` command"
            )),
            None => Result::NotExamined(format!(
                "after the restart, no node served a read {}: {error}",
                self.within()
            )),
        }
    }

    /// Checks that another node takes over and accepts a write after the leader is killed. Returns
    /// `None` if the store has no leader or is too small. `is_declared` means that the cluster file
    /// sets `takes_over`.
    pub(super) async fn successor(&self, is_declared: bool) -> Option<Result> {
        let members = self.cluster.members();
        if !self.has_leaders || members.len() < if is_declared { 2 } else { 3 } {
            return None;
        }
        let Some(leader) = self.await_leader(None).await else {
            return Some(Result::NotExamined(format!("no node became leader {}", self.within())));
        };
        self.cluster.expect_exit(&leader.id);
        let began = Instant::now();
        if let Some(Err(error)) =
            self.cluster.target(&leader.id).init_pid.map(|pid| signal(pid, Signal::Kill))
        {
            return Some(Result::NotExamined(error.to_string()));
        }
        let Some(successor) = self.await_leader(Some(leader)).await else {
            let why = format!(
                "the leader {} was killed, and no other node became leader {}",
                leader.id,
                self.within()
            );
            return Some(match is_declared {
                true => Result::NotExamined(why),
                false => Result::NotObserved(format!(
                    "{why}. Set `takes_over` (the failover time) in the cluster file; otherwise \
                     faults may be too short to cause a failover"
                )),
            });
        };
        let (limit, write) = (Patience::of_all(self.wait), Operation::write("squall-successor", 4));
        // If the new leader serves no clients, write through another node.
        let serves =
            |member: &&Member| self.cluster.system().serves_clients(member) && *member != leader;
        let writer = std::iter::once(successor).chain(members).find(serves).unwrap_or(successor);
        while !limit.is_over() && self.cluster.is_running(&writer.id) {
            let mut client = self.client(writer, "successor");
            if matches!(self.ask(&mut *client, &write).await, Outcome::Ok(_)) {
                // Only one leader is killed per run.
                let _ = self.times.takes_over.set(began.elapsed());
                return Some(Result::Fine);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Some(Result::NotExamined(format!(
            "{} became leader, but no write succeeded {}",
            successor.id,
            self.within()
        )))
    }

    /// Waits until a running node other than `except` is leader. Returns `None` on timeout.
    async fn await_leader(&self, except: Option<&Member>) -> Option<&Member> {
        let limit = Patience::of_all(self.wait);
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
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns text such as `within 45 s`, with advice on how to wait longer.
    fn within(&self) -> String {
        let seconds = self.wait.as_secs();
        format!("within {seconds} s (use `--wait {}s` to wait longer)", seconds.max(1) * 3)
    }
}
