//! One feed after the other: each opening begins where the last one ended.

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

/// How long a feed is open in the storm, in milliseconds: some are cut while they catch up.
const OPEN_MS: std::ops::Range<u64> = 100..4_000;

/// How many times as long every third feed is open.
const STAYS: u32 = 10;

/// How long nobody reads a feed that is slow, in milliseconds.
const SLOW_MS: std::ops::Range<u64> = 200..2_000;

/// Before another node is asked, where one does not answer.
const PAUSE: Duration = Duration::from_millis(200);

/// How long a program may take to open a feed: an interpreter starts, on a busy machine.
const OPENS_WITHIN: Duration = Duration::from_secs(20);

/// How long it is tried in the end. Whether nodes serve is another rule's concern.
const PATIENCE: Duration = Duration::from_secs(40);

/// What a program may say of a feed.
const WORDS: [&str; 5] = ["opened", "event", "events", "bookmark", "closed"];

/// The keys that stay for a whole storm begin so.
const LASTING: &str = "s";

/// One feed with everything it needs.
pub(super) struct Course {
    pub(super) number: u32,
    pub(super) programs: Arc<FeedPrograms>,
    pub(super) nodes: Arc<[String]>,
    pub(super) history: RecorderHandle,
    pub(super) is_calm: watch::Receiver<bool>,
    /// Dropped when it was open for the first time.
    pub(super) is_opening: Option<mpsc::Sender<()>>,
    pub(super) chance: ChaCha8Rng,
}

/// How an opening ended.
#[derive(PartialEq, Eq)]
enum Ended {
    /// It was silent for long enough after everything.
    Silent,
    /// Squall, the program or the store cut it.
    Cut,
}

/// Opens the feed again and again, until it has been silent in the end.
pub(super) async fn drive(mut course: Course) {
    let mut next = None;
    let mut gives_up = None;
    // Every third feed is of one sort, and those of a sort begin on different nodes.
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

    /// One opening on a node. `next` is the first revision that is still to come, if the store has
    /// revisions.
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
                // A connection that was cut off may be silent for as long again after its heal.
                return self.cut("cut");
            }
            if !is_calm {
                opening.dawdle().await;
            }
            let until = opening.until(is_calm);
            let line = tokio::select! {
                line = timeout_at(until, opening.program.next_line()) => line,
                Ok(()) = self.is_calm.changed(), if !is_calm => {
                    // The silence that counts begins now.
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

    /// Records what is asked for, and returns the line that tells a program.
    fn ask(&self, node: &str, next: Option<i64>) -> String {
        let mut asked = Map::from_iter([("f".to_owned(), json!("watch"))]);
        // Every third feed shows some keys only.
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

    /// Takes up a line; says how the feed ended, if it did.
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
            // What comes next is owed from there on, also after a cut.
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

    /// Only of a connection that no fault has touched does silence say anything.
    fn end(&self, opening: &Opening, is_untouched: bool) -> Ended {
        let waited_ms = is_untouched.then(|| opening.last_word.elapsed().as_millis() as u64);
        let end = json!({ "why": "end", "waited_ms": waited_ms });
        self.record(&Map::from_iter([("closed".to_owned(), end)]));
        Ended::Silent
    }
}

/// A feed between its begin and its end.
struct Opening {
    program: FeedProgram,
    began: Instant,
    /// When the program said that it is open.
    opened: Option<Instant>,
    last_word: Instant,
    /// After how long it is cut in the storm.
    cut_after: Duration,
    /// For how long, after how long, nobody reads it; once.
    slow: Option<(Duration, Duration)>,
}

impl Opening {
    fn new(program: FeedProgram, number: u32, chance: &mut ChaCha8Rng) -> Opening {
        let mut draw = |ms| Duration::from_millis(chance.random_range(ms));
        let (cut_after, slow_after, slow_for) = (draw(OPEN_MS), draw(OPEN_MS), draw(SLOW_MS));
        // What its node does while it is cut off shows only later.
        let cut_after = if number % 3 == 1 { STAYS * cut_after } else { cut_after };
        let slow = chance.random_ratio(1, 3).then_some((slow_for, slow_after));
        let began = Instant::now();
        Opening { program, began, opened: None, last_word: began, cut_after, slow }
    }

    /// Reads nothing for a while, if it is time for that: the store goes on, and the pipe and the
    /// connection fill up.
    async fn dawdle(&mut self) {
        let open_for = self.opened.map_or(Duration::ZERO, |opened| opened.elapsed());
        if let Some((slow_for, _)) = self.slow.take_if(|(_, after)| open_for >= *after) {
            sleep(slow_for).await;
        }
    }

    /// Until when it may be silent.
    fn until(&self, is_calm: bool) -> Instant {
        match self.opened {
            None => self.began + OPENS_WITHIN,
            Some(opened) if !is_calm => opened + self.cut_after,
            Some(_) => self.last_word + SILENCE,
        }
    }
}

/// What a line says of a feed.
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

/// The revision after the last one that a line names.
fn next_of(body: &Map<String, Value>) -> Option<i64> {
    let revision = |of: &Value| of.get("revision").unwrap_or(of).as_i64();
    let events = body.get("events").and_then(Value::as_array).into_iter().flatten();
    let told = events.chain(body.get("event")).chain(body.get("bookmark"));
    told.filter_map(revision).max().map(|last| last + 1)
}

/// Where a feed goes on that was closed because its changes are forgotten: at the revision that the
/// store names, or after it if that one is refused, too.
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
        // An opening says where the store is, and not what has been shown.
        assert_eq!(next(r#"{"opened":{"revision":30}}"#), None);
        assert_eq!(next(r#"{"event":{"key":"k"}}"#), None);
    }

    #[test]
    fn an_answer_to_an_operation_is_not_a_feed() {
        assert!(said(r#"{"ok":1}"#).unwrap_err().contains("docs/feeds.md"));
        assert!(said("hello").unwrap_err().contains("`hello`"));
    }
}
