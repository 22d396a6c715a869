//! Drives one change feed through a series of subscriptions, each resuming where the previous one
//! ended.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::FINAL_SILENCE;
use crate::run::record::RecorderHandle;
use crate::stores::cluster_file::{ChangeFeedCommand, ChangeFeedProcess};
use crate::support::secrets::{excerpt, hide};

/// Range of random lifetimes for a subscription while faults are injected. The short ones test
/// disconnecting before the feed has caught up.
const LIFETIME_MS: std::ops::Range<u64> = 100..4_000;

/// Every third feed multiplies its subscription lifetimes by this factor, so that some
/// subscriptions outlast a network partition.
const LONG_LIFETIME_FACTOR: u32 = 10;

/// How long a slow consumer stops reading.
const STALL_MS: std::ops::Range<u64> = 200..2_000;

/// Delay before resubscribing on the next node.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Timeout for establishing a subscription; allows for starting an interpreter on a busy machine.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a feed keeps resubscribing after the workload ends. Giving up is not a violation,
/// because node availability is checked separately.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(40);

/// The fields that a feed program may send.
const FEED_FIELDS: [&str; 5] = ["opened", "event", "events", "bookmark", "closed"];

/// Name prefix of the keys that stay in use for as long as faults are injected. Every third feed
/// watches only these keys.
const LONG_LIVED_PREFIX: &str = "s";

/// The state of one change feed across its subscriptions.
pub(super) struct FeedConsumer {
    pub(super) number: u32,
    pub(super) programs: Arc<ChangeFeedCommand>,
    pub(super) nodes: Arc<[String]>,
    pub(super) history: RecorderHandle,
    pub(super) is_draining: watch::Receiver<bool>,
    /// Sender that is dropped to signal that the feed's first subscription is established.
    pub(super) opened_signal: Option<mpsc::Sender<()>>,
    pub(super) rng: ChaCha8Rng,
}

/// How a subscription ended.
#[derive(PartialEq, Eq)]
enum SubscriptionOutcome {
    /// The feed stayed silent for long enough after the workload ended.
    Drained,
    /// Squall, the feed program or the store closed the subscription.
    Disconnected,
}

/// Consumes one change feed, resubscribing on the next node whenever a subscription ends. Once the
/// workload is over, stops when the feed falls silent or `DRAIN_TIMEOUT` expires.
pub(super) async fn run_feed(mut consumer: FeedConsumer) {
    let mut next_revision = None;
    let mut drain_deadline = None;
    // Feeds with the same `number % 3` behave alike, so start them on different nodes.
    let first = (consumer.number + consumer.number / 3) as usize;
    for node in first.. {
        let node = node % consumer.nodes.len().max(1);
        let Some(node) = consumer.nodes.get(node).cloned() else { return };
        if consumer.run_subscription(&node, &mut next_revision).await
            == SubscriptionOutcome::Drained
        {
            return;
        }
        if *consumer.is_draining.borrow() {
            let until = *drain_deadline.get_or_insert_with(|| Instant::now() + DRAIN_TIMEOUT);
            if Instant::now() > until {
                return;
            }
        }
        sleep(RECONNECT_DELAY).await;
    }
}

impl FeedConsumer {
    fn record(&self, body: &Map<String, Value>) {
        self.history.record_feed_line(&format!("w{}", self.number), body);
    }

    /// Runs one subscription on `node`. `next_revision` is the first revision not yet delivered, if
    /// the store has revisions.
    async fn run_subscription(
        &mut self,
        node: &str,
        next_revision: &mut Option<i64>,
    ) -> SubscriptionOutcome {
        let was_draining = *self.is_draining.borrow();
        let request = self.record_and_encode_subscribe_request(node, *next_revision);
        let program = match self.programs.spawn(node, &request).await {
            Ok(program) => program,
            Err(why) => return self.record_disconnect(&why),
        };
        let mut subscription = ActiveSubscription::new(program, self.number, &mut self.rng);
        loop {
            let is_draining = *self.is_draining.borrow_and_update();
            if is_draining && !was_draining && next_revision.is_some() {
                // Resubscribe: a connection that was partitioned may stay silent as long again
                // after healing.
                return self.record_disconnect("cut");
            }
            if !is_draining {
                subscription.pause_reading_if_due().await;
            }
            let until = subscription.read_deadline(is_draining);
            let line = tokio::select! {
                line = timeout_at(until, subscription.program.next_line()) => line,
                Ok(()) = self.is_draining.changed(), if !is_draining => {
                    // The final silence is measured from the start of draining.
                    subscription.last_activity = Instant::now();
                    continue;
                }
            };
            let ended = match line {
                Err(_) if subscription.opened.is_none() => {
                    Some(self.record_disconnect("the subscription was not established in time"))
                }
                Err(_) if is_draining => {
                    Some(self.record_close_at_end_of_run(&subscription, was_draining))
                }
                Err(_) => Some(self.record_disconnect("cut")),
                Ok(None) => Some(self.record_disconnect("the feed program exited")),
                Ok(Some(line)) => self.handle_feed_line(&line, &mut subscription, next_revision),
            };
            if let Some(ended) = ended {
                return ended;
            }
        }
    }

    /// Records a subscription request and returns the line to send to the feed program.
    fn record_and_encode_subscribe_request(
        &self,
        node: &str,
        next_revision: Option<i64>,
    ) -> String {
        let mut request = Map::from_iter([("f".to_owned(), json!("watch"))]);
        // Every third feed watches only a key prefix.
        if self.number % 3 == 2 {
            request.insert("prefix".into(), json!(LONG_LIVED_PREFIX));
        }
        if let Some(from) = next_revision {
            request.insert("from".into(), json!(from));
        }
        request.insert("node".into(), json!(node));
        self.record(&request);
        request.insert("type".into(), json!("feed"));
        request.insert("name".into(), json!(format!("w{}", self.number)));
        Value::Object(request).to_string()
    }

    /// Handles a line from the feed program. Returns `Some` if the line ends the subscription.
    fn handle_feed_line(
        &mut self,
        line: &str,
        subscription: &mut ActiveSubscription,
        next_revision: &mut Option<i64>,
    ) -> Option<SubscriptionOutcome> {
        let body = match parse_feed_line(line) {
            Ok(body) => body,
            Err(why) => return Some(self.record_disconnect(&why)),
        };
        if body.contains_key("opened") {
            subscription.opened.get_or_insert_with(Instant::now);
            self.opened_signal = None;
        }
        if !body.contains_key("bookmark") {
            subscription.last_activity = Instant::now();
        }
        self.record(&body);
        *next_revision = next_revision_after(&body).max(*next_revision).or_else(|| {
            // Changes after the opening revision must be delivered, even across a disconnect.
            body.get("opened")?.get("revision")?.as_i64().map(|at| at + 1)
        });
        let compacted = body.get("closed")?.get("compacted").and_then(Value::as_i64);
        *next_revision = compacted
            .map(|compacted| revision_after_compaction(*next_revision, compacted))
            .or(*next_revision);
        Some(SubscriptionOutcome::Disconnected)
    }

    fn record_disconnect(&self, why: &str) -> SubscriptionOutcome {
        self.record(&Map::from_iter([("closed".to_owned(), json!({ "why": why }))]));
        SubscriptionOutcome::Disconnected
    }

    /// Records in the history that the feed was closed at the end of the run, after it fell silent.
    /// The length of the silence is included only if `opened_after_faults`. On an older connection,
    /// a fault could be the cause.
    fn record_close_at_end_of_run(
        &self,
        subscription: &ActiveSubscription,
        opened_after_faults: bool,
    ) -> SubscriptionOutcome {
        let waited_ms =
            opened_after_faults.then(|| subscription.last_activity.elapsed().as_millis() as u64);
        let end = json!({ "why": "end", "waited_ms": waited_ms });
        self.record(&Map::from_iter([("closed".to_owned(), end)]));
        SubscriptionOutcome::Drained
    }
}

/// One subscription of a change feed to a node.
struct ActiveSubscription {
    program: ChangeFeedProcess,
    began: Instant,
    /// Time at which the program confirmed the subscription.
    opened: Option<Instant>,
    last_activity: Instant,
    /// Lifetime of the subscription during the fault phase.
    lifetime: Duration,
    /// A planned pause in reading, which simulates a slow consumer: `(length of the pause, time
    /// from opening until it starts)`.
    stall: Option<(Duration, Duration)>,
}

impl ActiveSubscription {
    fn new(
        program: ChangeFeedProcess,
        feed_number: u32,
        rng: &mut ChaCha8Rng,
    ) -> ActiveSubscription {
        let mut sample_ms = |ms| Duration::from_millis(rng.random_range(ms));
        let (cut_after, slow_after, slow_for) =
            (sample_ms(LIFETIME_MS), sample_ms(LIFETIME_MS), sample_ms(STALL_MS));
        // A long-lived subscription is needed to observe a node that is partitioned for a while.
        let cut_after =
            if feed_number % 3 == 1 { LONG_LIFETIME_FACTOR * cut_after } else { cut_after };
        let slow = rng.random_ratio(1, 3).then_some((slow_for, slow_after));
        let began = Instant::now();
        ActiveSubscription {
            program,
            began,
            opened: None,
            last_activity: began,
            lifetime: cut_after,
            stall: slow,
        }
    }

    /// Simulates a slow consumer by sleeping once, when the time planned in `stall` has come.
    /// Meanwhile unread events fill up the pipe and the connection.
    async fn pause_reading_if_due(&mut self) {
        let open_for = self.opened.map_or(Duration::ZERO, |opened| opened.elapsed());
        if let Some((slow_for, _)) = self.stall.take_if(|(_, after)| open_for >= *after) {
            sleep(slow_for).await;
        }
    }

    /// Returns how long to wait for the feed's next line before ending the subscription.
    /// `is_draining` means that the workload is over, so the subscription stays open until it falls
    /// silent.
    fn read_deadline(&self, is_draining: bool) -> Instant {
        match self.opened {
            None => self.began + SUBSCRIBE_TIMEOUT,
            Some(opened) if !is_draining => opened + self.lifetime,
            Some(_) => self.last_activity + FINAL_SILENCE,
        }
    }
}

/// Parses a line from a feed program, keeping only the known fields.
fn parse_feed_line(line: &str) -> Result<Map<String, Value>, String> {
    let short = excerpt(line, 80);
    let mut body: Map<String, Value> = serde_json::from_str(line).map_err(|_| {
        format!("invalid line from the change feed: `{short}`; see docs/client-program.md")
    })?;
    body.retain(|name, _| FEED_FIELDS.contains(&name.as_str()));
    if let Some(Value::String(why)) = body.get_mut("closed") {
        *why = hide(why);
    }
    if body.is_empty() {
        return Err(format!(
            "the change feed line `{short}` has none of the fields {}; see docs/client-program.md",
            FEED_FIELDS.join(", ")
        ));
    }
    Ok(body)
}

/// Returns the revision from which to resume after the feed line `body`: one more than the highest
/// revision that it mentions.
fn next_revision_after(body: &Map<String, Value>) -> Option<i64> {
    let revision = |entry: &Value| entry.get("revision").unwrap_or(entry).as_i64();
    let events = body.get("events").and_then(Value::as_array).into_iter().flatten();
    let entries = events.chain(body.get("event")).chain(body.get("bookmark"));
    entries.filter_map(revision).max().map(|last| last + 1)
}

/// Returns the revision from which to resubscribe after the store refused `requested` because it
/// had compacted its history up to `compacted`. That is normally `compacted`. If `requested` was
/// already that high, it is `requested + 1`, so that the feed makes progress.
fn revision_after_compaction(requested: Option<i64>, compacted: i64) -> i64 {
    requested.map_or(
        compacted,
        |requested| if requested < compacted { compacted } else { requested + 1 },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feed_resumes_at_the_compacted_revision() {
        assert_eq!(revision_after_compaction(Some(5), 12), 12);
        assert_eq!(revision_after_compaction(Some(12), 12), 13);
        assert_eq!(revision_after_compaction(None, 12), 12);
    }

    #[test]
    fn a_feed_resumes_after_the_last_revision() {
        let next_after =
            |line: &str| next_revision_after(&parse_feed_line(line).expect("a line of a feed"));
        assert_eq!(next_after(r#"{"event":{"key":"k","revision":12}}"#), Some(13));
        assert_eq!(next_after(r#"{"events":[{"revision":12},{"revision":14}],"x":1}"#), Some(15));
        assert_eq!(next_after(r#"{"bookmark":20}"#), Some(21));
        // `opened` gives the store's current revision, not one that has been delivered.
        assert_eq!(next_after(r#"{"opened":{"revision":30}}"#), None);
        assert_eq!(next_after(r#"{"event":{"key":"k"}}"#), None);
    }

    #[test]
    fn an_answer_to_an_operation_is_not_a_feed() {
        assert!(parse_feed_line(r#"{"ok":1}"#).unwrap_err().contains("docs/client-program.md"));
        assert!(parse_feed_line("hello").unwrap_err().contains("`hello`"));
    }
}
