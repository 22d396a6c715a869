//! Simulates small correct stores with change feeds: a few clients, one total order of changes, and
//! feeds that follow that order.

use std::fmt::Write;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

/// The value of a key; `None` means that the key is absent.
pub(super) type Value = Option<i64>;

/// A read or a write of key 0 or 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Read(usize, Value),
    Write(usize, Value),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) struct Operation {
    pub(super) function: &'static str,
    pub(super) steps: Vec<Step>,
    pub(super) invoked: u64,
    pub(super) returned: u64,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) key: usize,
    /// `None` if the event has no value.
    pub(super) value: Option<Value>,
    pub(super) revision: Option<i64>,
}

/// A batch of events or a bookmark that a simulated feed delivers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Line {
    Events(Vec<Event>),
    Bookmark(i64),
}

/// One subscription to the simulated store's change feed.
#[derive(Debug, Clone, Default)]
pub(super) struct Feed {
    pub(super) process: usize,
    pub(super) key: Option<usize>,
    pub(super) from: Option<i64>,
    pub(super) opened: Option<(u64, Option<i64>)>,
    /// Whether the history records which events arrived in the same message.
    pub(super) has_messages: bool,
    pub(super) lines: Vec<(u64, Line)>,
    pub(super) compacted: Option<i64>,
    /// Whether the feed stayed open without further events from [`SILENT_FROM`] on.
    pub(super) is_silent: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Story {
    pub(super) operations: Vec<Operation>,
    pub(super) feeds: Vec<Feed>,
    pub(super) again: bool,
    pub(super) coalesced: bool,
    pub(super) per_key: bool,
}

/// A time after every operation and event.
pub(super) const SILENT_FROM: u64 = 1_000_000;

/// The changes of one operation.
struct Commit {
    time: u64,
    revision: i64,
    changes: Vec<(usize, Value)>,
}

/// Generates a scenario of a correct store with at most `operations_max` operations.
pub(super) fn healthy(rng: &mut ChaCha8Rng, operations_max: u64) -> Story {
    let mut story = Story {
        again: rng.random_ratio(1, 4),
        coalesced: rng.random_ratio(1, 4),
        per_key: rng.random_ratio(1, 4),
        ..Story::default()
    };
    let log = run_clients(rng, &mut story, operations_max);
    let (has_revisions, has_values) = (rng.random_ratio(2, 3), rng.random_ratio(7, 8));
    for number in 0..rng.random_range(1..=3) {
        // Under `per-key`, revisions are comparable across keys only if some feed shows that they
        // are.
        let is_plain = number == 0 && story.per_key;
        let is_numbered = has_revisions && (is_plain || rng.random_ratio(9, 10));
        let mut feed = follow(rng, &story, &log, is_plain);
        feed.process = if rng.random_ratio(1, 2) { 0 } else { number };
        feed.lines.retain(|(_, line)| is_numbered || matches!(line, Line::Events(_)));
        for event in feed.events_mut() {
            event.revision = event.revision.filter(|_| is_numbered);
            event.value = event.value.filter(|_| has_values);
        }
        if !is_numbered && feed.compacted.is_none() {
            feed.opened = feed.opened.map(|(time, _)| (time, None));
            feed.from = feed.from.filter(|_| has_revisions);
        }
        story.feeds.push(feed);
    }
    story
}

/// Adds random operations to the scenario and returns the commits that the store sends to its
/// feeds.
fn run_clients(rng: &mut ChaCha8Rng, story: &mut Story, operations_max: u64) -> Vec<Commit> {
    let (repeats_values, has_transactions) = (rng.random_ratio(1, 3), rng.random_ratio(1, 2));
    let (sends_intermediate, sends_idle) = (rng.random_ratio(2, 3), rng.random_ratio(1, 6));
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
        let (other, write) = (rng.random_range(0..2), Step::Write(key, value(rng)));
        let (function, steps) = match rng.random_range(0..10) {
            0 | 1 if number >= 2 => ("read", vec![Step::Read(key, store[key])]),
            2 => ("cas", vec![Step::Read(key, store[key]), write]),
            3 if has_transactions => ("txn", vec![Step::Read(other, store[other]), write]),
            4..=6 if has_transactions => ("txn", vec![write, Step::Write(other, value(rng))]),
            7 if write == Step::Write(key, None) => ("delete", vec![write]),
            _ => ("write", vec![write]),
        };
        let outcome = match rng.random_range(0..10) {
            0 | 1 if function != "read" => Outcome::Unknown,
            2 if number >= 2 => Outcome::Fail,
            _ => Outcome::Ok,
        };
        if outcome == Outcome::Ok || outcome == Outcome::Unknown && rng.random_ratio(1, 2) {
            let (before, mut changes) = (store, Vec::new());
            for step in &steps {
                let Step::Write(key, value) = *step else { continue };
                if !sends_intermediate && changes.last().is_some_and(|&(last, _)| last == key) {
                    changes.pop();
                    store[key] = before[key];
                }
                let is_repeated = changes.last() == Some(&(key, None)) && value.is_none();
                if value.or(store[key]).is_some() || sends_idle && !story.coalesced && !is_repeated
                {
                    changes.push((key, value));
                }
                store[key] = value;
            }
            if !changes.is_empty() {
                revision += rng.random_range(1..=2);
                log.push(Commit { time: time * 100, revision, changes });
            }
        }
        let mut margin = || *[0, 1, 1, 2, 5].choose(rng).unwrap_or(&0) * 100;
        let (invoked, returned) = (time * 100 - margin(), time * 100 + margin());
        story.operations.push(Operation { function, steps, invoked, returned, outcome });
    }
    log
}

/// Generates a feed that follows `log`, with revisions and values in all events.
fn follow(rng: &mut ChaCha8Rng, story: &Story, log: &[Commit], is_plain: bool) -> Feed {
    let asked = if rng.random_ratio(1, 2) { 50 } else { rng.random_range(0..40) * 100 + 50 };
    let at = log.iter().rfind(|commit| commit.time < asked).map_or(1, |commit| commit.revision);
    let mut now = asked + rng.random_range(0..3) * 100;
    let mut feed = Feed {
        key: (!is_plain && rng.random_ratio(1, 4)).then(|| rng.random_range(0..2)),
        from: rng.random_ratio(1, 3).then(|| rng.random_range(1..=at + 1)),
        opened: (is_plain || rng.random_ratio(9, 10)).then_some((now, Some(at))),
        has_messages: rng.random_ratio(1, 2),
        compacted: rng.random_ratio(1, 8).then(|| rng.random_range(0..8)),
        is_silent: rng.random_ratio(1, 2),
        ..Feed::default()
    };
    let first = feed.from.unwrap_or(at + 1);
    for (index, commit) in log.iter().enumerate().filter(|(_, commit)| commit.revision >= first) {
        now = now.max(commit.time) + rng.random_range(0..2) * 300;
        let mut events = Vec::new();
        for (position, &(key, value)) in commit.changes.iter().enumerate() {
            let later = log[index + 1..].iter().flat_map(|commit| &commit.changes);
            let mut later = commit.changes[position + 1..].iter().chain(later);
            let may_skip = story.coalesced && later.any(|change| change.0 == key)
                || feed.compacted >= Some(commit.revision);
            if feed.key.is_none_or(|only| only == key) && !(may_skip && rng.random_ratio(1, 2)) {
                events.push(Event { key, value: Some(value), revision: Some(commit.revision) });
            }
        }
        if matches!(events[..], [one, other] if one.key != other.key) && rng.random_ratio(1, 3) {
            events.reverse();
        }
        if !events.is_empty() {
            feed.lines.push((now, Line::Events(events)));
        }
        if rng.random_ratio(1, 5) {
            feed.lines.push((now, Line::Bookmark(commit.revision)));
        }
    }
    if story.per_key {
        mix_keys(rng, &mut feed.lines);
    }
    if story.again && !feed.lines.is_empty() && rng.random_ratio(2, 3) {
        let first = rng.random_range(0..feed.lines.len());
        let last = rng.random_range(first..feed.lines.len());
        feed.lines.insert(last + 1, (feed.lines[last].0, feed.lines[first].1.clone()));
    }
    if !feed.is_silent {
        feed.lines.truncate(rng.random_range(0..=feed.lines.len() + 2));
        if let Some((_, Line::Events(events))) = feed.lines.last_mut() {
            events.truncate(rng.random_range(1..=3));
        }
    }
    feed
}

/// Lets events overtake those of the other key.
fn mix_keys(rng: &mut ChaCha8Rng, lines: &mut [(u64, Line)]) {
    for next in 1..lines.len() {
        if let [(_, Line::Events(one)), (time, Line::Events(other))] = &lines[next - 1..=next]
            && one.iter().all(|one| other.iter().all(|other| one.key != other.key))
            && rng.random_ratio(1, 2)
        {
            lines[next - 1].0 = *time;
            lines.swap(next - 1, next);
        }
    }
}

impl Feed {
    pub(super) fn events_mut(&mut self) -> impl Iterator<Item = &mut Event> {
        self.lines.iter_mut().flat_map(|(_, line)| match line {
            Line::Events(events) => &mut events[..],
            Line::Bookmark(_) => &mut [],
        })
    }

    fn write(&self, text: &mut String) {
        let mut line = |time: u64, body: String| {
            let about = format!(r#""type":"feed","process":"w{}""#, self.process);
            let _ = writeln!(text, r#"{{"time":{time},{about},{body}}}"#);
        };
        let key = self.key.map(|key| format!(r#","key":"{}""#, KEYS[key])).unwrap_or_default();
        line(0, format!(r#""f":"watch"{key}{}"#, field("from", self.from)));
        if let Some((time, revision)) = self.opened {
            line(time, format!(r#""opened":{{"node":1{}}}"#, field("revision", revision)));
        }
        let json_of = |event: &Event| {
            let (value, revision) = (event.value.map(json), event.revision);
            let fields = field("value", value) + &field("revision", revision);
            format!(r#"{{"key":"{}"{fields}}}"#, KEYS[event.key])
        };
        for (time, sent) in &self.lines {
            match sent {
                Line::Bookmark(revision) => line(*time, format!(r#""bookmark":{revision}"#)),
                Line::Events(events) if self.has_messages => {
                    let events: Vec<String> = events.iter().map(json_of).collect();
                    line(*time, format!(r#""events":[{}]"#, events.join(",")));
                }
                Line::Events(events) => {
                    events.iter().for_each(|it| line(*time, format!(r#""event":{}"#, json_of(it))));
                }
            }
        }
        let waited = field("waited_ms", self.is_silent.then_some(5_000));
        let closed = format!(r#""why":"end"{waited}{}"#, field("compacted", self.compacted));
        line(SILENT_FROM + 5_000_000_000, format!(r#""closed":{{{closed}}}"#));
    }
}

const KEYS: [&str; 2] = ["a", "b"];

fn json(value: Value) -> String {
    value.map_or("null".to_owned(), |value| value.to_string())
}

fn field(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map(|value| format!(r#","{name}":{value}"#)).unwrap_or_default()
}

impl Operation {
    /// Returns the JSON fields of the operation's invocation or, with `has_results`, its
    /// completion.
    fn fields(&self, has_results: bool) -> String {
        let read = |value: Value| json(value.filter(|_| has_results));
        let (key, value) = match (self.function, &self.steps[..]) {
            ("cas", &[Step::Read(key, old), Step::Write(_, new)]) => {
                (Some(key), format!("[{},{}]", json(old), json(new)))
            }
            (_, &[Step::Read(key, value)]) => (Some(key), read(value)),
            (_, &[Step::Write(key, value)]) => (Some(key), json(value)),
            (_, steps) => {
                let step = |step: &Step| match *step {
                    Step::Read(key, value) => format!(r#"["r","{}",{}]"#, KEYS[key], read(value)),
                    Step::Write(key, value) => format!(r#"["w","{}",{}]"#, KEYS[key], json(value)),
                };
                (None, format!("[{}]", steps.iter().map(step).collect::<Vec<_>>().join(",")))
            }
        };
        let key = field("key", key.map(|key| format!("\"{}\"", KEYS[key])));
        format!(r#""f":"{}"{key},"value":{value}"#, self.function)
    }
}

impl Story {
    /// Renders the scenario as a history in JSON lines.
    pub(super) fn lines(&self) -> String {
        let words = [
            (self.again, "at-least-once"),
            (self.coalesced, "coalesced"),
            (self.per_key, "per-key"),
        ];
        let words: Vec<&str> = words.iter().filter(|it| it.0).map(|it| it.1).collect();
        let mut text = format!("{{\"squall_history\":1,\"feeds\":\"{}\"}}\n", words.join(" "));
        for (process, operation) in self.operations.iter().enumerate() {
            let end = match operation.outcome {
                Outcome::Ok => "ok",
                Outcome::Fail => "fail",
                Outcome::Unknown => "info",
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
