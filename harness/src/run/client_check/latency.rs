//! The client self-test steps that look for latency which the store itself does not cause.

use std::time::{Duration, Instant};

use squall_checker::sorting::LightSort as _;
use squall_workloads::{ClientOperation, ClientOutcome, IdempotencyKey};

use super::SelfTestOutcome;
use super::relay::RelayResponseAction;
use super::steps::{ClientSelfTest, OP_TIMEOUT, PREPARE_TIMEOUT};

/// Latency that the client may add to each operation before the self-test warns. A slower client
/// can miss consistency violations that last only briefly.
const CLIENT_OVERHEAD_MAX: Duration = Duration::from_millis(10);

/// Number of operations in each latency measurement.
const N_TIMED_OPS: u64 = 15;

/// Latencies typical of Nagle's algorithm waiting for Linux's 40 ms delayed ACK (`TCP_DELACK_MIN`,
/// RFC 896 and RFC 1122).
const DELAYED_ACK_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(39)..=Duration::from_millis(48);

impl ClientSelfTest<'_> {
    /// Checks how much latency the client adds to the node's own response time.
    pub(super) async fn check_client_overhead(&self) -> SelfTestOutcome {
        let mut client = self.new_client(&self.via_relay, "timed");
        let mut overheads = Vec::new();
        for number in 0..N_TIMED_OPS {
            let key = self.key_owned_by(&self.member, &format!("squall-timed-{number}")).await;
            self.intercept_key(&key, RelayResponseAction::Forward);
            let operation = ClientOperation::read(&*key).into();
            if client.prepare(&operation, IdempotencyKey(1), PREPARE_TIMEOUT).await.is_err() {
                return SelfTestOutcome::NotExamined(
                    "the client is not able to send requests".into(),
                );
            }
            let began = Instant::now();
            client.perform(&operation, OP_TIMEOUT).await;
            let took = began.elapsed();
            overheads
                .extend(self.relay.first_response_latency().map(|node| took.saturating_sub(node)));
        }
        overheads.light_sort();
        match overheads.get(overheads.len() / 2) {
            Some(overhead) if *overhead > CLIENT_OVERHEAD_MAX => SelfTestOutcome::Note(format!(
                "the client adds {} ms to each operation, which can hide consistency violations \
                 that last less than that time",
                overhead.as_millis()
            )),
            Some(_) => SelfTestOutcome::Fine,
            None => {
                SelfTestOutcome::NotExamined("no response passed through Squall's proxy".into())
            }
        }
    }

    /// Checks whether reads take the 40 ms of a TCP delayed acknowledgement.
    pub(super) async fn check_tcp_delayed_ack_latency(&self) -> SelfTestOutcome {
        let mut client = self.new_client(&self.member, "delayed");
        let mut times = Vec::new();
        for number in 0..N_TIMED_OPS {
            let key = self.key_owned_by(&self.member, &format!("squall-delayed-{number}")).await;
            let operation = ClientOperation::read(key).into();
            if client.prepare(&operation, IdempotencyKey(1), PREPARE_TIMEOUT).await.is_err() {
                return SelfTestOutcome::NotExamined(
                    "the client is not able to send requests".into(),
                );
            }
            let began = Instant::now();
            if let (ClientOutcome::Ok(_), _) = client.perform(&operation, OP_TIMEOUT).await {
                times.push(began.elapsed());
            }
        }
        if times.is_empty() {
            return SelfTestOutcome::NotExamined("no read succeeded".into());
        }
        match suggests_delayed_acks(&times) {
            false => SelfTestOutcome::Fine,
            true => SelfTestOutcome::Note(
                "each read takes about 40 ms, which suggests TCP delayed acknowledgements caused \
                 by a message sent in two parts; set TCP_NODELAY in the client and the store, or \
                 send each message with a single write"
                    .into(),
            ),
        }
    }
}

/// Returns whether the latencies point to TCP delayed ACKs: at least 80 % of them are close to
/// Linux's 40 ms ACK delay. A program that is just slow has more varied latencies.
fn suggests_delayed_acks(times: &[Duration]) -> bool {
    let n_delayed = times.iter().filter(|took| DELAYED_ACK_RANGE.contains(took)).count();
    !times.is_empty() && n_delayed * 5 >= times.len() * 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forty_milliseconds_again_and_again_are_a_delayed_acknowledgement() {
        let times = |ms: &[u64]| ms.iter().copied().map(Duration::from_millis).collect::<Vec<_>>();
        assert!(suggests_delayed_acks(&times(&[44, 41, 40, 43, 1])));
        assert!(!suggests_delayed_acks(&times(&[44, 41, 12, 43, 1])));
        assert!(!suggests_delayed_acks(&times(&[50, 70, 55, 61, 49])));
        assert!(!suggests_delayed_acks(&[]));
    }
}
