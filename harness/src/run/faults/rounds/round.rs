//! Plays one round: lets a bare majority talk, cuts its leader off, and gives that node a branch.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use squall_checker::history::rounds::{RoundCut, RoundRecord};
use squall_nemeses::gates::{Allowance, GateCounts, GateTable, HeldDataOdds};
use tokio::time::{Instant, sleep};

use super::Bout;
use super::choices::{Aftermath, LargeBranch, PACKETS_MAX, RoundChoices, SMALL_BRANCH_MAX};

/// The chance that data which its sender has given up arrives only after the next cut.
const LATE_DATA_PERCENT: u32 = 70;

/// The most failovers for which a majority gets to elect a leader.
const FAILOVERS_PER_ELECTION: u32 = 3;

/// After this many rounds in a row without a leader, the bout goes on blindly: holding packets for
/// the answers of `leader` may be what keeps the elections from ending.
const FAILED_ELECTIONS_MAX: u32 = 2;

/// The latest keys that a new leader is asked for, and that the other nodes are asked for.
const KEYS_READ_AT_LEADER: usize = 3;
const KEYS_READ_ELSEWHERE: usize = 1;

/// The node that a round cuts off, and the followers that it loses.
struct RoundTarget {
    node: usize,
    leads: bool,
    cut: RoundCut,
    /// The followers that stay with it. Together they are a minority.
    loyal: Vec<usize>,
    lost: Vec<usize>,
    /// The packets that had passed to each of `lost` when the count began.
    passed_before: Vec<u64>,
}

impl RoundTarget {
    fn allow_sending(&self, table: &mut GateTable, allowance: Allowance) {
        self.lost.iter().for_each(|follower| table.allow(self.node, *follower, allowance));
    }

    fn allow_answers(&self, table: &mut GateTable, allowance: Allowance) {
        self.lost.iter().for_each(|follower| table.allow(*follower, self.node, allowance));
    }

    fn is_cut_off(&self, table: &GateTable) -> bool {
        self.lost.iter().all(|follower| table.is_closed(self.node, *follower))
    }

    fn n_packets(&self, table: &GateTable) -> u64 {
        let passed = self.lost.iter().map(|follower| table.counts(self.node, *follower).passed);
        passed.zip(&self.passed_before).map(|(now, before)| now - before).max().unwrap_or(0)
    }
}

impl Bout<'_> {
    pub(super) async fn play_round(&mut self, choices: &RoundChoices) -> Result<RoundRecord> {
        let mut majority = choices.majority(self.nodes.len(), &self.last);
        let first_majority = self.first_majority.get_or_insert_with(|| majority.clone());
        let is_repeated = choices.script.is_some_and(|it| it.repeats_first_majority);
        if is_repeated {
            majority.clone_from(first_majority);
        }
        let mut record =
            RoundRecord { fault: self.id, number: choices.number, ..Default::default() };
        record.began_ns = self.engine.history.clock().now_ns();
        let n_acknowledged = self.engine.activity.n_acknowledged_writes();
        self.finish_branch_within(&majority).await;
        let pivot = majority.iter().copied().find(|node| self.last.majority.contains(node));
        if let Some(pivot) = pivot
            && choices.restarts_pivot(self.style)
        {
            // A rival must time out before the restarted pivot does, and nobody knows when it will.
            sleep((self.election / 2).mul_f64(choices.rng("pause").random())).await;
            record.restarted = self.restart(pivot).await?;
        }
        let is_blind = !self.sees_leaders || choices.is_blind();
        let odds = if is_repeated { HeldDataOdds::default() } else { self.held_data_odds() };
        let crossing_before = self.connect(&majority, odds, !is_blind);
        let mut limit = self.rules.failover * FAILOVERS_PER_ELECTION;
        if record.restarted.is_some() {
            limit += self.rules.restart;
        }
        let target = if is_blind {
            self.play_blindly(choices, &majority, limit).await
        } else {
            self.play_with_leader(choices, &majority, limit).await
        };
        let crossing = self.gates().inspect(|table| self.count_crossing(table, &majority));
        record.stopped = crossing.arrived - crossing_before.arrived;
        record.ok = crossing.passed == crossing_before.passed;
        self.last = Aftermath { majority: majority.clone(), ..Aftermath::default() };
        if let Some(target) = target {
            self.cut_off(choices, &target).await;
            record.acknowledged = self.engine.activity.n_acknowledged_writes() - n_acknowledged;
            if record.acknowledged > 0 || target.cut == RoundCut::Transfer {
                self.large_branches.clear();
            }
            record.branch = self.give_branch(choices, &target, &majority);
            record.packets = self.gates().inspect(|table| target.n_packets(table));
            record.node = Some(self.nodes[target.node].id.clone());
            record.leads = target.leads;
            record.cut = Some(target.cut);
            self.last.cut = Some(target.cut);
            self.last.cut_off = [&[target.node][..], &target.loyal].concat();
        }
        majority.sort_unstable();
        record.majority = majority.iter().map(|node| self.nodes[*node].id.clone()).collect();
        Ok(record)
    }

    fn held_data_odds(&self) -> HeldDataOdds {
        HeldDataOdds {
            lost: if self.rules.may_reset { self.style.lost_data } else { 0 },
            late: if self.rules.may_delay { LATE_DATA_PERCENT } else { 0 },
        }
    }

    /// Lets only the nodes of `majority` talk to each other, and likewise the others. Returns the
    /// packets between the two sides so far.
    fn connect(&self, majority: &[usize], odds: HeldDataOdds, holds_senders: bool) -> GateCounts {
        let mut crossing = GateCounts::default();
        self.gates().update(|table| {
            table.release_senders();
            if holds_senders {
                majority.iter().for_each(|node| table.hold_sender(*node));
            }
            table.connect(|from, to| majority.contains(&from) == majority.contains(&to), odds);
            crossing = self.count_crossing(table, majority);
        });
        crossing
    }

    fn count_crossing(&self, table: &GateTable, majority: &[usize]) -> GateCounts {
        let mut total = GateCounts::default();
        for outside in (0..self.nodes.len()).filter(|node| !majority.contains(node)) {
            for &inside in majority {
                for counts in [table.counts(inside, outside), table.counts(outside, inside)] {
                    total.arrived += counts.arrived;
                    total.passed += counts.passed;
                }
            }
        }
        total
    }

    fn choose_target(
        &self,
        choices: &RoundChoices,
        majority: &[usize],
        node: usize,
        cut: RoundCut,
    ) -> RoundTarget {
        let mut rng = choices.rng("loyal");
        let mut lost = Vec::from_iter(majority.iter().copied().filter(|it| *it != node));
        let loyal = Vec::from_iter(lost.extract_if(1.., |_| rng.random_bool(0.5)));
        let passed =
            |table: &GateTable| lost.iter().map(|it| table.counts(node, *it).passed).collect();
        let passed_before = self.gates().inspect(passed);
        RoundTarget { node, leads: false, cut, loyal, lost, passed_before }
    }

    /// Waits for a leader, and lets it send as much as its cut allows.
    async fn play_with_leader(
        &mut self,
        choices: &RoundChoices,
        majority: &[usize],
        limit: Duration,
    ) -> Option<RoundTarget> {
        let began = Instant::now();
        let Some(leader) = self.wait_for_leader(majority, limit).await else {
            self.n_failed_elections += 1;
            self.sees_leaders = self.n_failed_elections < FAILED_ELECTIONS_MAX;
            return None;
        };
        self.n_failed_elections = 0;
        self.election = (self.election + began.elapsed()) / 2;
        let branch = self.large_branches.get(&leader).map(|it| it.n_taken());
        let cut = choices.cut_of_leader(match branch {
            Some(_) => LargeBranch::Leader,
            None if self.large_branches.is_empty() => LargeBranch::Nobody,
            None => LargeBranch::Rival,
        });
        let target =
            RoundTarget { leads: true, ..self.choose_target(choices, majority, leader, cut) };
        let mut rng = choices.rng("packets");
        let packets = rng.random_range(1..=PACKETS_MAX);
        let allowance = match cut {
            RoundCut::First => Allowance::CLOSED,
            RoundCut::Counted => Allowance::Packets(packets),
            RoundCut::Transfer => {
                let value_bytes = self.clients.as_ref().map_or(0, |it| it.bytes_per_write());
                // A late cut lets a whole message arrive, whatever size the store's messages have.
                let percent =
                    rng.random_range(if choices.script.is_some() { 75..95 } else { 0..95 });
                let bytes = u64::from(branch.unwrap_or(0)) * value_bytes * percent / 100;
                Allowance::Transfer { packets: 2 * PACKETS_MAX, bytes }
            }
            RoundCut::Acknowledged | RoundCut::Long => Allowance::Open,
        };
        let n_acknowledged = self.engine.activity.n_acknowledged_writes();
        if let Some(clients) = &self.clients {
            let n_writes = [0, 1, 3][rng.random_range(0..3)];
            clients.confirm_latest(leader);
            clients.claim(leader);
            clients.read_latest(leader, KEYS_READ_AT_LEADER);
            clients.write(leader, n_writes.max(u32::from(cut == RoundCut::Acknowledged)));
        }
        self.gates().update(|table| {
            target.allow_sending(table, allowance);
            if cut == RoundCut::Counted && rng.random_ratio(60, 100) {
                target.allow_answers(table, Allowance::Packets(rng.random_range(0..packets)));
            }
            table.release_senders();
        });
        let is_acknowledged = || self.engine.activity.n_acknowledged_writes() > n_acknowledged;
        match cut {
            RoundCut::Long => self.serve_long_term(choices, leader).await,
            RoundCut::Acknowledged => self.wait_until(self.rules.failover, is_acknowledged).await,
            _ => {
                let is_cut_off = || self.gates().inspect(|table| target.is_cut_off(table));
                self.wait_until(self.rules.failover, is_cut_off).await;
            }
        }
        Some(target)
    }

    /// Plays a round in which nobody is asked who leads.
    async fn play_blindly(
        &self,
        choices: &RoundChoices,
        majority: &[usize],
        limit: Duration,
    ) -> Option<RoundTarget> {
        let cut = if self.sees_leaders { RoundCut::Counted } else { choices.cut_without_leader() };
        if cut == RoundCut::Counted {
            return self.count_packets_of_first_sender(choices, majority, limit).await;
        }
        let node = self.wait_for_acknowledgement(majority, limit).await?;
        let target = self.choose_target(choices, majority, node, cut);
        if let Some(clients) = &self.clients {
            clients.read_latest(node, KEYS_READ_AT_LEADER);
        }
        if cut == RoundCut::Long {
            self.serve_long_term(choices, node).await;
        }
        Some(target)
    }

    /// The first node that sends is a candidate, a leader, or a client's coordinator.
    async fn count_packets_of_first_sender(
        &self,
        choices: &RoundChoices,
        majority: &[usize],
        limit: Duration,
    ) -> Option<RoundTarget> {
        // The data that was held does not count.
        sleep(self.settling_time()).await;
        self.gates().update(|table| majority.iter().for_each(|node| table.hold_sender(*node)));
        if let Some(clients) = &self.clients {
            let newcomer = majority.iter().find(|node| !self.last.majority.contains(node));
            clients.claim(*newcomer.unwrap_or(&majority[0]));
        }
        let limit = limit / FAILOVERS_PER_ELECTION;
        let began = Instant::now();
        let first_sender =
            |table: &GateTable| majority.iter().copied().find(|it| table.is_sender_waiting(*it));
        self.wait_until(limit, || self.gates().inspect(first_sender).is_some()).await;
        let node = self.gates().inspect(first_sender)?;
        let target = self.choose_target(choices, majority, node, RoundCut::Counted);
        let mut rng = choices.rng("packets");
        let counts = [1, 1, 2, 2, 3, rng.random_range(1..=PACKETS_MAX)];
        // A vote is the answer to the first packet, or to the second after a pre-vote.
        let counts = if choices.script.is_some() { &counts[..3] } else { &counts };
        let packets = counts[rng.random_range(0..counts.len())];
        self.gates().update(|table| {
            target.allow_sending(table, Allowance::Packets(packets));
            if !choices.opens_answers() {
                target.allow_answers(table, Allowance::Packets(packets - 1));
            }
            table.release_senders();
        });
        let is_cut_off = || self.gates().inspect(|table| target.is_cut_off(table));
        self.wait_until(limit.saturating_sub(began.elapsed()), is_cut_off).await;
        Some(target)
    }

    /// Writes to each node of `majority` in turn, and returns the first that acknowledges a write.
    async fn wait_for_acknowledgement(&self, majority: &[usize], limit: Duration) -> Option<usize> {
        let began = Instant::now();
        let writer = || {
            let nodes = self.engine.activity.writes.nodes_since(began);
            majority.iter().copied().find(|node| nodes.contains(&self.nodes[*node].id))
        };
        for &node in majority.iter().cycle() {
            if writer().is_some() || began.elapsed() > limit || self.is_over() {
                break;
            }
            if let Some(clients) = &self.clients {
                clients.write(node, 1);
            }
            self.wait_until(self.rules.failover / 8, || writer().is_some()).await;
        }
        writer()
    }

    /// Lets the other nodes fall behind, and give up their connections.
    async fn serve_long_term(&self, choices: &RoundChoices, leader: usize) {
        for turn in 0..choices.rng("long").random_range(2..=8) {
            if let Some(clients) = &self.clients {
                let n_writes = choices.branch(&format!("long.{turn}"), self.style).max(1);
                clients.write_branch(leader, n_writes);
                clients.read_older(leader);
            }
            self.wait_until(self.election.min(self.rules.failover / 2), || false).await;
        }
    }

    /// Closes the target's gates. The last answers of its followers arrive, or are held.
    async fn cut_off(&self, choices: &RoundChoices, target: &RoundTarget) {
        let n_received = self.n_received(target.node);
        let mut awaits_answer = false;
        self.gates().update(|table| {
            target.allow_sending(table, Allowance::CLOSED);
            if choices.opens_answers() {
                target.allow_answers(table, Allowance::Open);
            }
            let can_answer = target.lost.iter().any(|it| !table.is_closed(*it, target.node));
            awaits_answer = can_answer && target.cut != RoundCut::First;
        });
        if awaits_answer {
            let has_answer = || self.n_received(target.node) > n_received;
            self.wait_until(self.rules.failover / 8, has_answer).await;
        }
        sleep(self.settling_time()).await;
        self.gates().update(GateTable::release_late_data);
    }

    /// Sends the target writes that only a minority can get. Returns their number.
    fn give_branch(
        &mut self,
        choices: &RoundChoices,
        target: &RoundTarget,
        majority: &[usize],
    ) -> u32 {
        let Some(clients) = &self.clients else { return 0 };
        for node in (0..self.nodes.len()).filter(|node| !majority.contains(node)) {
            clients.read_latest(node, KEYS_READ_ELSEWHERE);
        }
        // In a store with leaders, a blind round mostly cuts off a candidate.
        if self.sees_leaders && !target.leads {
            return 0;
        }
        let n_writes = choices.branch("branch", self.style);
        let writes = clients.write_branch(target.node, n_writes);
        self.branch = Some((target.node, writes.task));
        if n_writes > SMALL_BRANCH_MAX {
            self.large_branches.insert(target.node, writes.counts);
        }
        n_writes
    }

    /// A branch grows during the next round, unless its node can then reach a majority.
    async fn finish_branch_within(&mut self, majority: &[usize]) {
        if let Some((_, writes)) = self.branch.take_if(|(node, _)| majority.contains(node)) {
            let _ = writes.await;
        }
    }

    /// Returns the time in which a node reacts to a packet.
    fn settling_time(&self) -> Duration {
        self.rules.failover.min(2 * self.election) / 40
    }
}
