//! Simulates small correct stores with change feeds: a few clients, one total order of changes, and
//! feeds that follow that order.

use std::fmt::Write;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

/// The value of a key; `None` means that the key is absent.
pub(super) type SimulatedValue = Option<i64>;

/// A read or a write of key 0 or 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyAccess {
    Read(usize, SimulatedValue),
    Write(usize, SimulatedValue),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FeedOpOutcome {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) struct FeedTestOperation {
    pub(super) function: &'static str,
    pub(super) steps: Vec<KeyAccess>,
    pub(super) invoked: u64,
    pub(super) returned: u64,
    pub(super) outcome: FeedOpOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SimulatedEvent {
    pub(super) key: usize,
    /// `None` if the event has no value.
    pub(super) value: Option<SimulatedValue>,
    pub(super) revision: Option<i64>,
}

/// A batch of events or a bookmark that a simulated feed delivers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SimulatedMessage {
    Events(Vec<SimulatedEvent>),
    Bookmark(i64),
}

/// One subscription to the simulated store's change feed.
#[derive(Debug, Clone, Default)]
pub(super) struct SimulatedFeed {
    pub(super) process: usize,
    pub(super) key: Option<usize>,
    pub(super) from: Option<i64>,
    pub(super) opened: Option<(u64, Option<i64>)>,
    /// Whether the history records which events arrived in the same message.
    pub(super) has_messages: bool,
    pub(super) lines: Vec<(u64, SimulatedMessage)>,
    pub(super) compacted: Option<i64>,
    /// Whether the feed stayed open without further events from [`SILENT_FROM`] on.
    pub(super) is_silent: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct FeedScenario {
    pub(super) operations: Vec<FeedTestOperation>,
    pub(super) feeds: Vec<SimulatedFeed>,
    pub(super) at_least_once: bool,
    pub(super) coalesced: bool,
    pub(super) per_key: bool,
}

/// A time after every operation and event.
pub(super) const SILENT_FROM: u64 = 1_000_000;

/// The changes of one operation.
struct SimulatedCommit {
    time: u64,
    revision: i64,
    changes: Vec<(usize, SimulatedValue)>,
}

/// Generates a scenario of a correct store with at most `operations_max` operations.
pub(super) fn generate_healthy(rng: &mut ChaCha8Rng, operations_max: u64) -> FeedScenario {
    let mut scenario = FeedScenario {
        at_least_once: rng.random_ratio(1, 4),
        coalesced: rng.random_ratio(1, 4),
        per_key: rng.random_ratio(1, 4),
        ..FeedScenario::default()
    };
    let log = run_clients(rng, &mut scenario, operations_max);
    let (has_revisions, has_values) = (rng.random_ratio(2, 3), rng.random_ratio(7, 8));
    for number in 0..rng.random_range(1..=3) {
        // Under `per-key`, revisions are comparable across keys only if some feed shows that they
        // are.
        let is_plain = number == 0 && scenario.per_key;
        let is_numbered = has_revisions && (is_plain || rng.random_ratio(9, 10));
        let mut feed = generate_feed(rng, &scenario, &log, is_plain);
        feed.process = if rng.random_ratio(1, 2) { 0 } else { number };
        feed.lines.retain(|(_, line)| is_numbered || matches!(line, SimulatedMessage::Events(_)));
        for event in feed.events_mut() {
            event.revision = event.revision.filter(|_| is_numbered);
            event.value = event.value.filter(|_| has_values);
        }
        if !is_numbered && feed.compacted.is_none() {
            feed.opened = feed.opened.map(|(time, _)| (time, None));
            feed.from = feed.from.filter(|_| has_revisions);
        }
        scenario.feeds.push(feed);
    }
    scenario
}

/// Adds random operations to the scenario and returns the commits that the store sends to its
/// feeds.
fn run_clients(
    rng: &mut ChaCha8Rng,
    scenario: &mut FeedScenario,
    operations_max: u64,
) -> Vec<SimulatedCommit> {
    let (repeats_values, has_transactions) = (rng.random_ratio(1, 3), rng.random_ratio(1, 2));
    let (sends_intermediate, sends_noops) = (rng.random_ratio(2, 3), rng.random_ratio(1, 6));
    let mut effects: Vec<u64> = (0..rng.random_range(operations_max / 2..=operations_max))
        .map(|_| rng.random_range(5..33 + 2 * operations_max))
        .collect();
    effects.sort_unstable();
    let (mut store, mut revision, mut next_value) = ([None; 2], 1, 0);
    let mut log = Vec::new();
    for (number, time) in effects.into_iter().enumerate() {
        let mut value = |rng: &mut ChaCha8Rng| {
            next_value += 1;
            let value = if repeats_values { rng.random_range(1..=2) } else { next_value };
            rng.random_ratio(4, 5).then_some(value)
        };
        // Each key is written at least once.
        let key = if number < 2 { number } else { rng.random_range(0..2) };
        let (other, write) = (rng.random_range(0..2), KeyAccess::Write(key, value(rng)));
        let (function, steps) = match rng.random_range(0..10) {
            0 | 1 if number >= 2 => ("read", vec![KeyAccess::Read(key, store[key])]),
            2 => ("cas", vec![KeyAccess::Read(key, store[key]), write]),
            3 if has_transactions => ("txn", vec![KeyAccess::Read(other, store[other]), write]),
            4..=6 if has_transactions => ("txn", vec![write, KeyAccess::Write(other, value(rng))]),
            7 if write == KeyAccess::Write(key, None) => ("delete", vec![write]),
            _ => ("write", vec![write]),
        };
        let outcome = match rng.random_range(0..10) {
            0 | 1 if function != "read" => FeedOpOutcome::Unknown,
            2 if number >= 2 => FeedOpOutcome::Fail,
            _ => FeedOpOutcome::Ok,
        };
        if outcome == FeedOpOutcome::Ok
            || outcome == FeedOpOutcome::Unknown && rng.random_ratio(1, 2)
        {
            let (before, mut changes) = (store, Vec::new());
            for step in &steps {
                let KeyAccess::Write(key, value) = *step else { continue };
                if !sends_intermediate && changes.last().is_some_and(|&(last, _)| last == key) {
                    changes.pop();
                    store[key] = before[key];
                }
                let is_repeated = changes.last() == Some(&(key, None)) && value.is_none();
                if value.or(store[key]).is_some()
                    || sends_noops && !scenario.coalesced && !is_repeated
                {
                    changes.push((key, value));
                }
                store[key] = value;
            }
            if !changes.is_empty() {
                revision += rng.random_range(1..=2);
                log.push(SimulatedCommit { time: time * 100, revision, changes });
            }
        }
        let mut margin = || *[0, 1, 1, 2, 5].choose(rng).unwrap_or(&0) * 100;
        let (invoked, returned) = (time * 100 - margin(), time * 100 + margin());
        scenario.operations.push(FeedTestOperation { function, steps, invoked, returned, outcome });
    }
    log
}

/// Generates a feed that follows `log`, with revisions and values in all events.
fn generate_feed(
    rng: &mut ChaCha8Rng,
    scenario: &FeedScenario,
    log: &[SimulatedCommit],
    is_plain: bool,
) -> SimulatedFeed {
    let requested_at = if rng.random_ratio(1, 2) { 50 } else { rng.random_range(0..40) * 100 + 50 };
    let at =
        log.iter().rfind(|commit| commit.time < requested_at).map_or(1, |commit| commit.revision);
    let mut now = requested_at + rng.random_range(0..3) * 100;
    let mut feed = SimulatedFeed {
        key: (!is_plain && rng.random_ratio(1, 4)).then(|| rng.random_range(0..2)),
        from: rng.random_ratio(1, 3).then(|| rng.random_range(1..=at + 1)),
        opened: (is_plain || rng.random_ratio(9, 10)).then_some((now, Some(at))),
        has_messages: rng.random_ratio(1, 2),
        compacted: rng.random_ratio(1, 8).then(|| rng.random_range(0..8)),
        is_silent: rng.random_ratio(1, 2),
        ..SimulatedFeed::default()
    };
    let first = feed.from.unwrap_or(at + 1);
    for (index, commit) in log.iter().enumerate().filter(|(_, commit)| commit.revision >= first) {
        now = now.max(commit.time) + rng.random_range(0..2) * 300;
        let mut events = Vec::new();
        for (position, &(key, value)) in commit.changes.iter().enumerate() {
            let later = log[index + 1..].iter().flat_map(|commit| &commit.changes);
            let mut later = commit.changes[position + 1..].iter().chain(later);
            let may_skip = scenario.coalesced && later.any(|change| change.0 == key)
                || feed.compacted >= Some(commit.revision);
            if feed.key.is_none_or(|only| only == key) && !(may_skip && rng.random_ratio(1, 2)) {
                events.push(SimulatedEvent {
                    key,
                    value: Some(value),
                    revision: Some(commit.revision),
                });
            }
        }
        if matches!(events[..], [one, other] if one.key != other.key) && rng.random_ratio(1, 3) {
            events.reverse();
        }
        if !events.is_empty() {
            feed.lines.push((now, SimulatedMessage::Events(events)));
        }
        if rng.random_ratio(1, 5) {
            feed.lines.push((now, SimulatedMessage::Bookmark(commit.revision)));
        }
    }
    if scenario.per_key {
        reorder_across_keys(rng, &mut feed.lines);
    }
    if scenario.at_least_once && !feed.lines.is_empty() && rng.random_ratio(2, 3) {
        let first = rng.random_range(0..feed.lines.len());
        let last = rng.random_range(first..feed.lines.len());
        feed.lines.insert(last + 1, (feed.lines[last].0, feed.lines[first].1.clone()));
    }
    if !feed.is_silent {
        feed.lines.truncate(rng.random_range(0..=feed.lines.len() + 2));
        if let Some((_, SimulatedMessage::Events(events))) = feed.lines.last_mut() {
            events.truncate(rng.random_range(1..=3));
        }
    }
    feed
}

/// Lets events overtake those of the other key.
fn reorder_across_keys(rng: &mut ChaCha8Rng, lines: &mut [(u64, SimulatedMessage)]) {
    for next in 1..lines.len() {
        if let [(_, SimulatedMessage::Events(one)), (time, SimulatedMessage::Events(other))] =
            &lines[next - 1..=next]
            && one.iter().all(|one| other.iter().all(|other| one.key != other.key))
            && rng.random_ratio(1, 2)
        {
            lines[next - 1].0 = *time;
            lines.swap(next - 1, next);
        }
    }
}

impl SimulatedFeed {
    pub(super) fn events_mut(&mut self) -> impl Iterator<Item = &mut SimulatedEvent> {
        self.lines.iter_mut().flat_map(|(_, line)| match line {
            SimulatedMessage::Events(events) => &mut events[..],
            SimulatedMessage::Bookmark(_) => &mut [],
        })
    }

    fn write(&self, text: &mut String) {
        let mut line = |time: u64, body: String| {
            let about = format!(r#""type":"feed","process":"w{}""#, self.process);
            let _ = writeln!(text, r#"{{"time":{time},{about},{body}}}"#);
        };
        let key = self.key.map(|key| format!(r#","key":"{}""#, KEYS[key])).unwrap_or_default();
        line(0, format!(r#""f":"watch"{key}{}"#, optional_field("from", self.from)));
        if let Some((time, revision)) = self.opened {
            line(time, format!(r#""opened":{{"node":1{}}}"#, optional_field("revision", revision)));
        }
        let json_of = |event: &SimulatedEvent| {
            let (value, revision) = (event.value.map(value_json), event.revision);
            let fields = optional_field("value", value) + &optional_field("revision", revision);
            format!(r#"{{"key":"{}"{fields}}}"#, KEYS[event.key])
        };
        for (time, sent) in &self.lines {
            match sent {
                SimulatedMessage::Bookmark(revision) => {
                    line(*time, format!(r#""bookmark":{revision}"#))
                }
                SimulatedMessage::Events(events) if self.has_messages => {
                    let events: Vec<String> = events.iter().map(json_of).collect();
                    line(*time, format!(r#""events":[{}]"#, events.join(",")));
                }
                SimulatedMessage::Events(events) => {
                    events.iter().for_each(|it| line(*time, format!(r#""event":{}"#, json_of(it))));
                }
            }
        }
        let waited = optional_field("waited_ms", self.is_silent.then_some(5_000));
        let closed =
            format!(r#""why":"end"{waited}{}"#, optional_field("compacted", self.compacted));
        line(SILENT_FROM + 5_000_000_000, format!(r#""closed":{{{closed}}}"#));
    }
}

const KEYS: [&str; 2] = ["a", "b"];

fn value_json(value: SimulatedValue) -> String {
    value.map_or("null".to_owned(), |value| value.to_string())
}

fn optional_field(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map(|value| format!(r#","{name}":{value}"#)).unwrap_or_default()
}

impl FeedTestOperation {
    /// Returns the JSON fields of the operation's invocation or, with `has_results`, its
    /// completion.
    fn fields(&self, has_results: bool) -> String {
        let read = |value: SimulatedValue| value_json(value.filter(|_| has_results));
        let (key, value) = match (self.function, &self.steps[..]) {
            ("cas", &[KeyAccess::Read(key, old), KeyAccess::Write(_, new)]) => {
                (Some(key), format!("[{},{}]", value_json(old), value_json(new)))
            }
            (_, &[KeyAccess::Read(key, value)]) => (Some(key), read(value)),
            (_, &[KeyAccess::Write(key, value)]) => (Some(key), value_json(value)),
            (_, steps) => {
                let step = |step: &KeyAccess| match *step {
                    KeyAccess::Read(key, value) => {
                        format!(r#"["r","{}",{}]"#, KEYS[key], read(value))
                    }
                    KeyAccess::Write(key, value) => {
                        format!(r#"["w","{}",{}]"#, KEYS[key], value_json(value))
                    }
                };
                (None, format!("[{}]", steps.iter().map(step).collect::<Vec<_>>().join(",")))
            }
        };
        let key = optional_field("key", key.map(|key| format!("\"{}\"", KEYS[key])));
        format!(r#""f":"{}"{key},"value":{value}"#, self.function)
    }
}

impl FeedScenario {
    /// Renders the scenario as a history in JSON lines.
    pub(super) fn to_json_lines(&self) -> String {
        let guarantees = [
            (self.at_least_once, "at-least-once"),
            (self.coalesced, "coalesced"),
            (self.per_key, "per-key"),
        ];
        let guarantees: Vec<&str> = guarantees.iter().filter(|it| it.0).map(|it| it.1).collect();
        let mut text = format!("{{\"squall_history\":1,\"feeds\":\"{}\"}}\n", guarantees.join(" "));
        for (process, operation) in self.operations.iter().enumerate() {
            let end = match operation.outcome {
                FeedOpOutcome::Ok => "ok",
                FeedOpOutcome::Fail => "fail",
                FeedOpOutcome::Unknown => "info",
            };
            for (time, kind) in [(operation.invoked, "invoke"), (operation.returned, end)] {
                let fields = operation.fields(kind == "ok");
                let _ = writeln!(
                    text,
                    r#"{{"time":{time},"type":"{kind}","process":{process},{fields}}}"#
                );
            }
        }
        self.feeds.iter().for_each(|feed| feed.write(&mut text));
        text
    }
}
