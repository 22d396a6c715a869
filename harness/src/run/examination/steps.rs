//! The steps of the client self-test, which runs against a healthy cluster started from the cluster
//! file.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall_checker::sorting::LightSort as _;
use squall_nemeses::Capability;
use squall_nemeses::patience::Patience;
use squall_workloads::{Operation, Outcome, Request, Seen, Stamp, StoreClient};

use super::relay::{ADDRESS, Answer, Relay};
use super::times::Times;
use super::{Found, Result};
use crate::plan::Plan;
use crate::run::cluster::Cluster;
use crate::systems::Member;
use crate::systems::cluster_file::CUT_SHORT;

/// The operation timeout that is passed to the client.
const LIMIT: Duration = Duration::from_secs(1);

/// Time allowed for a client to become ready to send a request.
const READY: Duration = Duration::from_secs(10);

/// Time allowed for a written value to become visible.
pub(super) const SETTLES: Duration = Duration::from_secs(3);

pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// Client overhead per operation above which short consistency violations can be hidden.
const OWN_SHARE_MAX: Duration = Duration::from_millis(10);

/// Number of operations in each latency measurement.
const TIMED: u64 = 15;

/// Latencies typical of Nagle's algorithm waiting for Linux's 40 ms delayed ACK (`TCP_DELACK_MIN`,
/// RFC 896 and RFC 1122).
const DELAYED: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(39)..=Duration::from_millis(48);

/// Runs the client self-test against a running cluster. A restart and a failover may each take as
/// long as the plan's recovery bound.
pub(crate) async fn examine(cluster: &Arc<Cluster>, plan: &Plan) -> Vec<Found> {
    let (port, said) = (plan.system.port(), plan.system.settings().rhythm());
    let wait = Duration::from_millis(plan.timing.recovery_bound_ms);
    let has_leaders = plan.system.capabilities().contains(&Capability::Leader);
    let member = serving(cluster).await;
    let address = SocketAddr::from((member.address, port));
    let relay = match Relay::open(address).await {
        Ok(relay) => relay,
        Err(error) => {
            return vec![found(
                "a proxy can be placed between the client and a node",
                Result::NotExamined(error.to_string()),
            )];
        }
    };
    let through = Member { id: ADDRESS.to_string(), address: ADDRESS };
    let bench =
        Bench { cluster, member, through, relay, times: Times::default(), wait, has_leaders };
    let mut found = vec![
        found("reads return the values that were written", bench.values().await),
        found(
            "writes to a healthy store return no errors that leave the outcome unknown",
            bench.told().await,
        ),
    ];
    let reaches = bench.reaches().await;
    let can_watch = reaches == Result::Fine;
    found.push(super::Found {
        tried: "the client sends a request first to the node that Squall specifies, rather than \
             choosing a node itself"
            .into(),
        result: reaches,
    });
    if can_watch {
        for (how, answer) in
            [("is lost", Answer::IsLost), ("is lost and the connection closes", Answer::IsCutOff)]
        {
            let tried = format!(
                "if the response to a write {how}, the client reports `unknown` and does not retry"
            );
            found.push(super::Found { tried, result: bench.lost(answer).await });
        }
        let late = bench.late().await;
        found.push(super::Found {
            tried: "a late response is not mistaken for the response to the next request".into(),
            result: late,
        });
        found.push(super::Found {
            tried: "the client adds little latency of its own".into(),
            result: bench.own_share().await,
        });
    }
    found.push(super::Found {
        tried: "requests are not slowed down by TCP delayed acknowledgements".into(),
        result: bench.delayed().await,
    });
    found.push(super::Found {
        tried: "a value written through one node can be read from every node".into(),
        result: bench.one_cluster().await,
    });
    found.push(super::Found {
        tried: "an acknowledged write survives killing and restarting all nodes".into(),
        result: bench.killed().await,
    });
    let successor = bench.successor(said.is_some_and(|said| said.takes_over_ms > 0)).await;
    let needs_takeover = successor.is_some();
    if let Some(result) = successor {
        found.push(super::Found {
            tried: "another node becomes leader after the leader is killed".into(),
            result,
        });
    }
    found.push(super::Found {
        tried: "faults last long enough for the store to restart and fail over".into(),
        result: bench.times.compared(said, needs_takeover),
    });
    found
}

fn found(tried: &str, result: Result) -> Found {
    Found { tried: tried.into(), result }
}

/// Returns the leader if it serves clients, and otherwise the first node that does.
async fn serving(cluster: &Cluster) -> Member {
    let system = cluster.system();
    let mut serving = cluster.members().iter().filter(|member| system.serves_clients(member));
    for member in serving.clone() {
        if matches!(system.is_leader(member).await, Ok(Some(true))) {
            return member.clone();
        }
    }
    serving.next().unwrap_or(&cluster.members()[0]).clone()
}

/// The cluster under the client self-test, with a relay in front of one node.
pub(super) struct Bench<'a> {
    pub(super) cluster: &'a Arc<Cluster>,
    pub(super) member: Member,
    /// The same node as `member`, but addressed through the relay.
    through: Member,
    relay: Relay,
    pub(super) times: Times,
    /// Time allowed for a restart or a failover.
    pub(super) wait: Duration,
    /// Whether the cluster file sets `leader`.
    pub(super) has_leaders: bool,
}

impl Bench<'_> {
    /// Creates a fresh client, so that no step inherits connections or state from another.
    pub(super) fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        self.cluster.system().client(member, name)
    }

    pub(super) async fn ask(&self, client: &mut dyn StoreClient, operation: &Operation) -> Outcome {
        let request = Request::from(operation);
        match tokio::time::timeout(READY, client.prepare(&request, Stamp(1), READY)).await {
            Ok(Ok(())) => client.perform(&request, LIMIT).await.0,
            Ok(Err(note)) => Outcome::Failed(note),
            Err(_) => Outcome::Failed(squall_workloads::ErrorNote::new(
                "client",
                "the client did not become ready in time",
            )),
        }
    }

    /// Reads `key` directly from `member` until it has `value`. On timeout, returns the last
    /// result.
    async fn sees(
        &self,
        member: &Member,
        key: &str,
        value: i64,
    ) -> std::result::Result<(), String> {
        let mut client = self.client(member, "examiner");
        let limit = Patience::of_all(SETTLES);
        loop {
            let said = match self.ask(&mut *client, &Operation::read(key)).await {
                Outcome::Ok(Seen::Number(seen)) if seen == value => return Ok(()),
                Outcome::Ok(seen) => format!("{seen:?}"),
                Outcome::Failed(note) | Outcome::Unknown(note) => note.to_string(),
            };
            if limit.is_over() {
                return Err(said);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn values(&self) -> Result {
        for (number, value) in [7, -1, (1 << 53) + 1].into_iter().enumerate() {
            let key = format!("squall-value-{number}");
            let mut client = self.client(&self.member, "values");
            if let Outcome::Failed(note) | Outcome::Unknown(note) =
                self.write(&mut *client, &key, value).await
            {
                return Result::NotExamined(format!(
                    "a write to {} failed although the cluster is healthy: {note}; if only the \
                     leader accepts writes, set `leader` in the cluster file",
                    self.member.id
                ));
            }
            if let Err(seen) = self.sees(&self.member, &key, value).await {
                return Result::Wrong(format!(
                    "wrote {value}, but a read returned {seen}; the client and the store must \
                     preserve 64-bit integers"
                ));
            }
        }
        Result::Fine
    }

    /// Checks that the client sends its requests to the address that it is given, here the relay's.
    async fn reaches(&self) -> Result {
        let key = "squall-way";
        self.relay.watch_for(key, Answer::Passes);
        let mut client = self.client(&self.through, "way");
        let outcome = self.write(&mut *client, key, 1).await;
        match (outcome, self.relay.n_passed()) {
            (Outcome::Ok(_), 1..) => Result::Fine,
            (Outcome::Ok(_), 0) => Result::NotExamined(
                "the operation succeeded, but Squall did not see its key in the traffic to the \
                 specified node; either the client picks other nodes on its own, or the traffic \
                 is encrypted"
                    .into(),
            ),
            (Outcome::Failed(note) | Outcome::Unknown(note), _) => Result::NotExamined(format!(
                "no operation succeeded through Squall's proxy: {note}"
            )),
        }
    }

    /// Checks that a write whose response is lost is reported as unknown and is not resent.
    async fn lost(&self, answer: Answer) -> Result {
        let key = if answer == Answer::IsLost { "squall-lost" } else { "squall-cut-off" };
        self.relay.watch_for(key, answer);
        let mut client = self.client(&self.through, key);
        let began = Instant::now();
        let outcome = self.ask(&mut *client, &Operation::write(key, 5)).await;
        let took = began.elapsed();
        // Keep the client alive briefly, to catch a retry in the background.
        tokio::time::sleep(LIMIT).await;
        let passed = self.relay.n_passed();
        if passed == 0 {
            return Result::NotExamined(format!("the write never reached the node: {outcome:?}"));
        }
        if passed > 1 {
            return Result::Wrong(format!(
                "the client sent the same write {passed} times; disable retries in its driver, \
                 because a delayed retry can overwrite a newer write"
            ));
        }
        match outcome {
            Outcome::Failed(note) if self.sees(&self.member, key, 5).await.is_ok() => {
                Result::Wrong(format!(
                    "the client reported the write as `failed` ({note}), but {} stored the value; \
                     report `unknown` when a request was sent and no response arrived",
                    self.member.id
                ))
            }
            Outcome::Ok(_) => Result::Wrong(
                "the client reported `ok` for a write that received no response".into(),
            ),
            Outcome::Unknown(note) if note.message == CUT_SHORT && took > LIMIT => Result::Note(
                "the client ignores the `timeout` of an operation, so Squall has to kill it \
                 whenever an operation times out"
                    .into(),
            ),
            _ => Result::Fine,
        }
    }

    /// Checks that a response that arrives after its timeout is not taken for the next response.
    async fn late(&self) -> Result {
        for (key, value) in [("squall-late", 11), ("squall-next", 22)] {
            let mut client = self.client(&self.member, "late-writer");
            self.write(&mut *client, key, value).await;
        }
        self.relay.watch_for("squall-late", Answer::IsLate(LIMIT + LIMIT / 2));
        let mut client = self.client(&self.through, "late");
        let first = self.ask(&mut *client, &Operation::read("squall-late")).await;
        if matches!(first, Outcome::Ok(_)) {
            return Result::Note(
                "the client keeps waiting for a response after the operation's timeout has expired"
                    .into(),
            );
        }
        if self.relay.n_passed() == 0 {
            return Result::NotExamined(format!("the read never reached the node: {first:?}"));
        }
        tokio::time::sleep(LIMIT).await;
        match self.ask(&mut *client, &Operation::read("squall-next")).await {
            Outcome::Ok(Seen::Number(22)) => Result::Fine,
            Outcome::Ok(Seen::Number(11)) => Result::Wrong(
                "after a timeout, the client mistook the late response for the response to the \
                 next operation; make the client close its connection after a timeout"
                    .into(),
            ),
            other => Result::NotExamined(format!(
                "after a timeout, the next read returned neither of the two values that the test \
                 wrote: {other:?}"
            )),
        }
    }

    /// Checks how much latency the client adds to the node's own response time.
    async fn own_share(&self) -> Result {
        let mut client = self.client(&self.through, "timed");
        let mut shares = Vec::new();
        for number in 0..TIMED {
            let key = format!("squall-timed-{number}");
            self.relay.watch_for(&key, Answer::Passes);
            let operation = Operation::read(&*key).into();
            if client.prepare(&operation, Stamp(1), READY).await.is_err() {
                return Result::NotExamined("the client is not able to send requests".into());
            }
            let began = Instant::now();
            client.perform(&operation, LIMIT).await;
            let took = began.elapsed();
            shares.extend(self.relay.node_took().map(|node| took.saturating_sub(node)));
        }
        shares.light_sort();
        match shares.get(shares.len() / 2) {
            Some(share) if *share > OWN_SHARE_MAX => Result::Note(format!(
                "the client adds {} ms to each operation, which can hide consistency violations \
                 that last less than that time",
                share.as_millis()
            )),
            Some(_) => Result::Fine,
            None => Result::NotExamined("no response passed through Squall's proxy".into()),
        }
    }

    /// Checks whether reads take the 40 ms of a TCP delayed acknowledgement.
    async fn delayed(&self) -> Result {
        let mut client = self.client(&self.member, "delayed");
        let mut times = Vec::new();
        for number in 0..TIMED {
            let operation = Operation::read(format!("squall-delayed-{number}")).into();
            if client.prepare(&operation, Stamp(1), READY).await.is_err() {
                return Result::NotExamined("the client is not able to send requests".into());
            }
            let began = Instant::now();
            if let (Outcome::Ok(_), _) = client.perform(&operation, LIMIT).await {
                times.push(began.elapsed());
            }
        }
        if times.is_empty() {
            return Result::NotExamined("no read succeeded".into());
        }
        match are_delayed(&times) {
            false => Result::Fine,
            true => Result::Note(
                "each read takes about 40 ms, which suggests TCP delayed acknowledgements caused \
                 by a message sent in two parts; set TCP_NODELAY in the client and the store, or \
                 send each message with a single write"
                    .into(),
            ),
        }
    }

    async fn one_cluster(&self) -> Result {
        let key = "squall-everywhere";
        let mut client = self.client(&self.member, "everywhere");
        if !matches!(self.write(&mut *client, key, 3).await, Outcome::Ok(_)) {
            return Result::NotExamined("the store did not acknowledge the test write".into());
        }
        let (mut redirecting, mut silent) = (Vec::new(), Vec::new());
        for member in self.cluster.members() {
            let mut reader = self.client(member, "reader");
            match self.ask(&mut *reader, &Operation::read(key)).await {
                Outcome::Ok(_) => {}
                Outcome::Failed(note) if note.leader.is_some() => {
                    redirecting.push(&*member.id);
                    continue;
                }
                // A replica may refuse reads.
                _ => {
                    silent.push(&*member.id);
                    continue;
                }
            }
            if let Err(seen) = self.sees(member, key, 3).await {
                return Result::Note(format!(
                    "wrote 3 through {}, but {} still returns {seen}; check that the nodes form \
                     one cluster (the `run` command gets the other nodes in $PEERS)",
                    self.member.id, member.id
                ));
            }
        }
        let leads = self.cluster.system().is_leader(&self.member).await;
        if !redirecting.is_empty() && matches!(leads, Ok(None)) {
            return Result::Note(format!(
                "requests to {} are redirected to another node; set `leader` in the cluster file \
                 so that clients connect to the leader and faults can target it",
                redirecting.join(" and ")
            ));
        }
        silent.extend(redirecting);
        if !silent.is_empty() {
            return Result::NotObserved(format!("no read succeeded on {}", silent.join(", ")));
        }
        Result::Fine
    }
}

/// Returns whether at least 80 % of `times` match a delayed ACK. A merely slow program is less
/// regular.
fn are_delayed(times: &[Duration]) -> bool {
    let n_delayed = times.iter().filter(|took| DELAYED.contains(took)).count();
    !times.is_empty() && n_delayed * 5 >= times.len() * 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forty_milliseconds_again_and_again_are_a_delayed_acknowledgement() {
        let times = |ms: &[u64]| ms.iter().copied().map(Duration::from_millis).collect::<Vec<_>>();
        assert!(are_delayed(&times(&[44, 41, 40, 43, 1])));
        assert!(!are_delayed(&times(&[44, 41, 12, 43, 1])));
        assert!(!are_delayed(&times(&[50, 70, 55, 61, 49])));
        assert!(!are_delayed(&[]));
    }
}
