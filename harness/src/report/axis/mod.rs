//! The time axis of a run: eight lanes under one scale.
//!
//! What stands in which lane at which height is decided here, once. The script (assets/axis.js)
//! draws the stretch of time that a person chooses; [`still`] draws all of it, for paper and for
//! browsers without scripts. [`lanes`] fills the lanes; [`rows`] and [`columns`] are the
//! operations.

mod columns;
mod lanes;
mod logs;
pub(super) mod rows;
mod still;

use maud::Markup;
use serde::Serialize;
use squall_checker::escape::visible;
use squall_checker::history::History;
use squall_checker::judge::timeline::Timeline;
use squall_checker::trace::NodeTraces;

use self::columns::pack;
use self::lanes::fill;
use self::logs::Logs;
use self::rows::Rows;
use crate::codec;
use crate::results::RunFolder;

/// The strip with the whole run, the ruler and the flags stand above the lanes.
const TOP_PX: u32 = 84;
/// The name of a lane.
const HEAD_PX: u32 = 19;
/// Between two lanes.
const GAP_PX: u32 = 5;
/// Parts of the run that are counted for the strip and the still picture.
const PARTS: usize = 240;
/// Around a violation or the edge of a fault, nothing is left out.
const TELLING_NS: u64 = 2_000_000_000;
/// So many operations are told in words: all of a usual run. Of more, the words would take more room
/// than all else.
const TOLD_MAX: usize = 16_000;
/// Longest words about an operation, in characters.
const TOLD_CHARS_MAX: usize = 60;
/// Longest text of a bar or its tip, in characters.
const CHARS_MAX: usize = 200;

/// Something that is wrong, on the axis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Broken {
    /// From the first event that contradicts to the last, in nanoseconds.
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    /// In a few words.
    pub(super) label: String,
    /// The operation without a place, in [`History::operations`].
    pub(super) place: Option<usize>,
}

/// What the axis is drawn from.
pub(super) struct Sources<'a> {
    pub(super) history: &'a History,
    pub(super) timeline: &'a Timeline,
    pub(super) traces: Option<&'a NodeTraces>,
    pub(super) folder: Option<&'a RunFolder>,
    pub(super) broken: &'a [Broken],
    /// How a command names the run.
    pub(super) named: &'a str,
}

/// How the operations themselves are drawn in a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Draws {
    Throughput,
    Latency,
    Availability,
    Clients,
}

#[derive(Debug, Serialize)]
struct Lane {
    name: &'static str,
    /// Of its content, below its name.
    top: u32,
    height: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    draws: Option<Draws>,
}

/// Text in the gutter.
#[derive(Debug, Serialize)]
struct Label {
    /// Its middle.
    y: u32,
    text: String,
    color: &'static str,
}

/// Something that lasts, or a moment if both ends are one.
#[derive(Debug, Serialize)]
struct Bar {
    from: u64,
    to: u64,
    y: u32,
    height: u32,
    color: &'static str,
    /// Within it, or beside a moment.
    #[serde(skip_serializing_if = "String::is_empty")]
    label: String,
    /// What a pointer on it shows.
    #[serde(skip_serializing_if = "String::is_empty")]
    tip: String,
}

#[derive(Debug, Serialize)]
struct Flag {
    from: u64,
    to: u64,
    label: String,
    /// The number of the operation without a place.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<u32>,
}

/// All times are in microseconds from the left end, all places in pixels from the top.
#[derive(Debug, Serialize)]
pub(super) struct Axis {
    /// The moment of the history at the left end, in microseconds.
    origin: u64,
    length: u64,
    height: u32,
    lanes: Vec<Lane>,
    labels: Vec<Label>,
    bars: Vec<Bar>,
    flags: Vec<Flag>,
    /// When faults were in force, by their begin.
    faults: Vec<(u64, u64)>,
    /// Operations that ended well, failed and are unknown, in each part of the run.
    counts: Vec<[u64; 3]>,
    /// How a command names the run.
    run: String,
    /// Operations that are drawn one by one.
    drawn: usize,
    /// Length of their columns.
    bytes: usize,
    weights: [u32; 2],
    functions: Vec<String>,
    clients: Vec<String>,
    n_nodes: usize,
    #[serde(skip)]
    rows: Rows,
    /// A line about each row: where, on what, and what it did; empty for those that are not told.
    #[serde(skip)]
    told: String,
}

impl Axis {
    /// The axis of a history; `None` if it has no operation.
    pub(super) fn of(sources: &Sources<'_>) -> Option<Axis> {
        let (history, timeline) = (sources.history, sources.timeline);
        let last = |operation: &squall_checker::history::operation::Operation| {
            operation.returned_ns().unwrap_or(operation.invoked_ns)
        };
        let began_ns = history.operations.iter().map(|operation| operation.invoked_ns).min()?;
        let ended_ns = history.operations.iter().map(last).max()?;
        let header = history.header.as_ref().filter(|header| header.is_of_run());
        // Nodes log from the begin of a run, before clients come.
        let origin_ns = if header.is_some() { 0 } else { began_ns };
        let end_ns = timeline.end.as_ref().map_or(ended_ns, |end| end.time_ns.max(ended_ns));
        let nodes: Vec<String> = header
            .iter()
            .flat_map(|header| header.nodes.iter().chain(&header.spares))
            .cloned()
            .collect();
        let order = rows::by_time(history);
        let mut axis = Axis {
            origin: origin_ns / 1_000,
            length: (end_ns - origin_ns).div_ceil(1_000).max(1),
            height: TOP_PX,
            lanes: Vec::new(),
            labels: Vec::new(),
            bars: Vec::new(),
            flags: Vec::new(),
            faults: Vec::new(),
            counts: vec![[0; 3]; PARTS],
            run: sources.named.to_owned(),
            drawn: 0,
            bytes: 0,
            weights: [1, 1],
            functions: Vec::new(),
            clients: Vec::new(),
            n_nodes: 0,
            rows: Rows::of(history, &order, origin_ns, &nodes, &telling(sources)),
            told: String::new(),
        };
        let edges = sources.timeline.injections.iter().filter_map(|injection| injection.applied_ns);
        let mut moments_ns: Vec<u64> = sources.broken.iter().map(|broken| broken.to_ns).collect();
        moments_ns.extend(edges.filter(|_| sources.broken.is_empty()));
        axis.told = axis.rows.told(history, moments_ns.into_iter().map(|ns| axis.us(ns)).collect());
        for operation in &history.operations {
            let part = axis.part(axis.us(operation.invoked_ns));
            axis.counts[part][operation.outcome as usize] += 1;
        }
        let visible = |names: &[String]| names.iter().map(|name| shown(name)).collect::<Vec<_>>();
        axis.functions = visible(&axis.rows.functions);
        axis.clients = visible(&axis.rows.clients);
        axis.n_nodes = axis.rows.nodes.len();
        (axis.drawn, axis.weights) = (axis.rows.rows.len(), axis.rows.weights);
        axis.flags = sources.broken.iter().map(|broken| axis.flag(broken, &order)).collect();
        let logs = sources.folder.map(|folder| Logs::read(folder, &nodes)).unwrap_or_default();
        axis.label(17, "whole run", "ink-2");
        fill(&mut axis, sources, &logs);
        Some(axis)
    }

    fn flag(&self, broken: &Broken, order: &[u32]) -> Flag {
        let number =
            |place: usize| order.iter().zip(1..).find(|(other, _)| **other as usize == place);
        Flag {
            from: self.us(broken.from_ns),
            to: self.us(broken.to_ns),
            label: shown(&broken.label),
            operation: broken.place.and_then(number).map(|(_, number)| number),
        }
    }

    /// The operations as text, and the axis as JSON, which has to follow it.
    pub(super) fn data(&mut self) -> (String, String) {
        let packed = pack(&self.rows.rows, self.rows.clients.len(), &self.told);
        self.bytes = packed.bytes;
        (packed.text, codec::json(self))
    }

    /// The whole run as a picture that needs no script.
    pub(super) fn still(&self) -> Markup {
        still::drawing(self).markup()
    }

    /// Whether something is broken.
    pub(super) fn has_flags(&self) -> bool {
        !self.flags.is_empty()
    }

    /// Whether a fault was active.
    pub(super) fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// How many operations there are.
    pub(super) fn n_counted(&self) -> u64 {
        self.counts.iter().flatten().sum()
    }

    /// How many of all operations are drawn one by one.
    pub(super) fn n_drawn(&self) -> usize {
        self.drawn
    }

    fn us(&self, time_ns: u64) -> u64 {
        (time_ns / 1_000).saturating_sub(self.origin).min(self.length)
    }

    fn part(&self, at_us: u64) -> usize {
        (at_us as usize * PARTS / self.length as usize).min(PARTS - 1)
    }

    /// Begins a lane, and returns the top of its content.
    fn lane(&mut self, name: &'static str, height: u32, draws: Option<Draws>) -> u32 {
        let top = self.height + HEAD_PX;
        self.lanes.push(Lane { name, top, height, draws });
        self.height = top + height + GAP_PX;
        top
    }

    /// A thin line from end to end.
    fn line(&mut self, y: u32, color: &'static str) {
        let (label, tip) = (String::new(), String::new());
        self.bars.push(Bar { from: 0, to: self.length, y, height: 1, color, label, tip });
    }

    fn label(&mut self, y: u32, text: &str, color: &'static str) {
        self.labels.push(Label { y, text: shown(text), color });
    }
}

/// What is told one by one, however many operations there are.
fn telling(sources: &Sources<'_>) -> Vec<(u64, u64)> {
    let around = |from_ns: u64, to_ns: u64| {
        (from_ns.saturating_sub(TELLING_NS), to_ns.saturating_add(TELLING_NS))
    };
    let edges = sources.timeline.injections.iter().flat_map(|injection| {
        [injection.applied_ns, injection.heal_asked_ns].into_iter().flatten()
    });
    let broken = sources.broken.iter().map(|broken| around(broken.from_ns, broken.to_ns));
    edges.map(|edge_ns| around(edge_ns, edge_ns)).chain(broken).collect()
}

/// Foreign text as a person may read it.
fn shown(text: &str) -> String {
    visible(text, CHARS_MAX)
}
