//! Drives one change feed through a series of subscriptions, each resuming where the previous one
//! ended.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::SILENCE;
use crate::run::record::RecorderHandle;
use crate::systems::cluster_file::{FeedProgram, FeedPrograms};

/// Lifetime of a subscription during the fault phase. Short ones end while still catching up.
const OPEN_MS: std::ops::Range<u64> = 100..4_000;

/// Every third feed keeps its subscriptions open this many times longer.
const STAYS: u32 = 10;

/// How long a slow consumer stops reading.
const SLOW_MS: std::ops::Range<u64> = 200..2_000;

/// Delay before resubscribing on the next node.
const PAUSE: Duration = Duration::from_millis(200);

/// Timeout for establishing a subscription; allows for starting an interpreter on a busy machine.
const OPENS_WITHIN: Duration = Duration::from_secs(20);

/// How long to keep resubscribing after the workload ends. Node availability is checked elsewhere.
const PATIENCE: Duration = Duration::from_secs(40);

/// The fields that a feed program may send.
const WORDS: [&str; 5] = ["opened", "event", "events", "bookmark", "closed"];

/// Prefix of the keys that exist throughout the fault phase.
const LASTING: &str = "s";

/// The state of one change feed across its subscriptions.
pub(super) struct Course {
    pub(super) number: u32,
    pub(super) programs: Arc<FeedPrograms>,
    pub(super) nodes: Arc<[String]>,
    pub(super) history: RecorderHandle,
    pub(super) is_calm: watch::Receiver<bool>,
    /// Dropped once the first subscription is established.
    pub(super) is_opening: Option<mpsc::Sender<()>>,
    pub(super) chance: ChaCha8Rng,
}

/// How a subscription ended.
#[derive(PartialEq, Eq)]
enum Ended {
    /// The feed stayed silent for long enough after the workload ended.
    Silent,
    /// Squall, the feed program or the store closed the subscription.
    Cut,
}

/// Subscribes to one node after another until the feed is drained or `DRAIN_TIMEOUT` expires.
pub(super) async fn drive(mut course: Course) {
    let mut next = None;
    let mut gives_up = None;
    // Feeds with the same `number % 3` behave alike, so start them on different nodes.
    let first = (course.number + course.number / 3) as usize;
    for node in first.. {
        let node = node % course.nodes.len().max(1);
        let Some(node) = course.nodes.get(node).cloned() else { return };
        if course.open(&node, &mut next).await == Ended::Silent {
            return;
        }
        if *course.is_calm.borrow() {
            let until = *gives_up.get_or_insert_with(|| Instant::now() + PATIENCE);
            if Instant::now() > until {
                return;
            }
        }
        sleep(PAUSE).await;
    }
}

impl Course {
    fn record(&self, body: &Map<String, Value>) {
        self.history.feed(&format!("w{}", self.number), body);
    }

    /// Runs one subscription on `node`. `next_revision` is the first revision not yet delivered, if
    /// the store has revisions.
    async fn open(&mut self, node: &str, next: &mut Option<i64>) -> Ended {
        let was_calm = *self.is_calm.borrow();
        let asked = self.ask(node, *next);
        let program = match self.programs.open(node, &asked).await {
            Ok(program) => program,
            Err(why) => return self.cut(&why),
        };
        let mut opening = Opening::new(program, self.number, &mut self.chance);
        loop {
            let is_calm = *self.is_calm.borrow_and_update();
            if is_calm && !was_calm && next.is_some() {
                // Resubscribe: a connection that was partitioned may stay silent as long again
                // after healing.
                return self.cut("cut");
            }
            if !is_calm {
                opening.dawdle().await;
            }
            let until = opening.until(is_calm);
            let line = tokio::select! {
                line = timeout_at(until, opening.program.next_line()) => line,
                Ok(()) = self.is_calm.changed(), if !is_calm => {
                    // The final silence is measured from the start of draining.
                    opening.last_word = Instant::now();
                    continue;
                }
            };
            let ended = match line {
                Err(_) if opening.opened.is_none() => {
                    Some(self.cut("the subscription was not established in time"))
                }
                Err(_) if is_calm => Some(self.end(&opening, was_calm)),
                Err(_) => Some(self.cut("cut")),
                Ok(None) => Some(self.cut("the feed program exited")),
                Ok(Some(line)) => self.take(&line, &mut opening, next),
            };
            if let Some(ended) = ended {
                return ended;
            }
        }
    }

    /// Records a subscription request and returns the line to send to the feed program.
    fn ask(&self, node: &str, next: Option<i64>) -> String {
        let mut asked = Map::from_iter([("f".to_owned(), json!("watch"))]);
        // Every third feed watches only a key prefix.
        if self.number % 3 == 2 {
            asked.insert("prefix".into(), json!(LASTING));
        }
        if let Some(from) = next {
            asked.insert("from".into(), json!(from));
        }
        asked.insert("node".into(), json!(node));
        self.record(&asked);
        asked.insert("type".into(), json!("feed"));
        asked.insert("name".into(), json!(format!("w{}", self.number)));
        Value::Object(asked).to_string()
    }

    /// Handles a line from the feed program. Returns `Some` if the line ends the subscription.
    fn take(&mut self, line: &str, opening: &mut Opening, next: &mut Option<i64>) -> Option<Ended> {
        let body = match said(line) {
            Ok(body) => body,
            Err(why) => return Some(self.cut(&why)),
        };
        if body.contains_key("opened") {
            opening.opened.get_or_insert_with(Instant::now);
            self.is_opening = None;
        }
        if !body.contains_key("bookmark") {
            opening.last_word = Instant::now();
        }
        self.record(&body);
        *next = next_of(&body).max(*next).or_else(|| {
            // Changes after the opening revision must be delivered, even across a disconnect.
            body.get("opened")?.get("revision")?.as_i64().map(|at| at + 1)
        });
        let compacted = body.get("closed")?.get("compacted").and_then(Value::as_i64);
        *next = compacted.map(|compacted| after_compaction(*next, compacted)).or(*next);
        Some(Ended::Cut)
    }

    fn cut(&self, why: &str) -> Ended {
        self.record(&Map::from_iter([("closed".to_owned(), json!({ "why": why }))]));
        Ended::Cut
    }

    /// Records the final close. The length of the silence is recorded only if no fault can have
    /// affected the connection.
    fn end(&self, opening: &Opening, is_untouched: bool) -> Ended {
        let waited_ms = is_untouched.then(|| opening.last_word.elapsed().as_millis() as u64);
        let end = json!({ "why": "end", "waited_ms": waited_ms });
        self.record(&Map::from_iter([("closed".to_owned(), end)]));
        Ended::Silent
    }
}

/// One subscription of a change feed to a node.
struct Opening {
    program: FeedProgram,
    began: Instant,
    /// Time at which the program confirmed the subscription.
    opened: Option<Instant>,
    last_word: Instant,
    /// Lifetime of the subscription during the fault phase.
    cut_after: Duration,
    /// A one-off pause in reading, as its duration and its delay after opening.
    slow: Option<(Duration, Duration)>,
}

impl Opening {
    fn new(program: FeedProgram, number: u32, chance: &mut ChaCha8Rng) -> Opening {
        let mut draw = |ms| Duration::from_millis(chance.random_range(ms));
        let (cut_after, slow_after, slow_for) = (draw(OPEN_MS), draw(OPEN_MS), draw(SLOW_MS));
        // A long-lived subscription is needed to observe a node that is partitioned for a while.
        let cut_after = if number % 3 == 1 { STAYS * cut_after } else { cut_after };
        let slow = chance.random_ratio(1, 3).then_some((slow_for, slow_after));
        let began = Instant::now();
        Opening { program, began, opened: None, last_word: began, cut_after, slow }
    }

    /// Stops reading for a while if the stall is due, so that the pipe and the connection fill up.
    async fn dawdle(&mut self) {
        let open_for = self.opened.map_or(Duration::ZERO, |opened| opened.elapsed());
        if let Some((slow_for, _)) = self.slow.take_if(|(_, after)| open_for >= *after) {
            sleep(slow_for).await;
        }
    }

    /// Returns the deadline for the next line from the feed program.
    fn until(&self, is_calm: bool) -> Instant {
        match self.opened {
            None => self.began + OPENS_WITHIN,
            Some(opened) if !is_calm => opened + self.cut_after,
            Some(_) => self.last_word + SILENCE,
        }
    }
}

/// Parses a line from a feed program, keeping only the known fields.
fn said(line: &str) -> Result<Map<String, Value>, String> {
    let short: String = line.chars().take(80).collect();
    let mut body: Map<String, Value> = serde_json::from_str(line)
        .map_err(|_| format!("invalid line from the change feed: `{short}`; see docs/feeds.md"))?;
    body.retain(|name, _| WORDS.contains(&name.as_str()));
    if body.is_empty() {
        return Err(format!(
            "the change feed line `{short}` has none of the fields {}; see docs/feeds.md",
            WORDS.join(", ")
        ));
    }
    Ok(body)
}

/// Returns the revision after the highest one in the line's events and bookmark.
fn next_of(body: &Map<String, Value>) -> Option<i64> {
    let revision = |of: &Value| of.get("revision").unwrap_or(of).as_i64();
    let events = body.get("events").and_then(Value::as_array).into_iter().flatten();
    let told = events.chain(body.get("event")).chain(body.get("bookmark"));
    told.filter_map(revision).max().map(|last| last + 1)
}

/// Returns the revision at which to resume after a compaction error: the compacted revision, or one
/// past the requested revision if that was refused too.
fn after_compaction(asked: Option<i64>, compacted: i64) -> i64 {
    asked.map_or(compacted, |asked| if asked < compacted { compacted } else { asked + 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feed_goes_on_at_the_revision_up_to_which_all_is_forgotten() {
        assert_eq!(after_compaction(Some(5), 12), 12);
        assert_eq!(after_compaction(Some(12), 12), 13);
        assert_eq!(after_compaction(None, 12), 12);
    }

    #[test]
    fn a_feed_goes_on_after_the_last_revision() {
        let next = |line: &str| next_of(&said(line).expect("a line of a feed"));
        assert_eq!(next(r#"{"event":{"key":"k","revision":12}}"#), Some(13));
        assert_eq!(next(r#"{"events":[{"revision":12},{"revision":14}],"x":1}"#), Some(15));
        assert_eq!(next(r#"{"bookmark":20}"#), Some(21));
        // `opened` gives the store's current revision, not one that has been delivered.
        assert_eq!(next(r#"{"opened":{"revision":30}}"#), None);
        assert_eq!(next(r#"{"event":{"key":"k"}}"#), None);
    }

    #[test]
    fn an_answer_to_an_operation_is_not_a_feed() {
        assert!(said(r#"{"ok":1}"#).unwrap_err().contains("docs/feeds.md"));
        assert!(said("hello").unwrap_err().contains("`hello`"));
    }
}
