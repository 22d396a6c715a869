//! Lays out the timeline of a run: eight lanes under one time scale.
//!
//! The layout is computed once, here. The script (assets/axis.js) draws the time range that the
//! user selects; [`still`] draws the whole run, for printing and for browsers without scripts.
//! [`lanes`] fills the lanes, and [`rows`] and [`columns`] encode the operations.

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

/// Height of the area above the lanes, which holds the overview strip, the ruler and the flags.
const TOP_PX: u32 = 84;
/// Height of a lane's title.
const HEAD_PX: u32 = 19;
/// Vertical gap between two lanes.
const GAP_PX: u32 = 5;
/// Number of time buckets for the overview strip and the static picture.
const PARTS: usize = 240;
/// No operations are omitted within this time of a violation or of a fault's start or end.
const TELLING_NS: u64 = 2_000_000_000;
/// Maximum number of operations with a text description, enough for a typical run. More would
/// dominate the page's size.
const TOLD_MAX: usize = 16_000;
/// Maximum length of an operation's description.
const TOLD_CHARS_MAX: usize = 60;
/// Maximum length of a bar's label or tooltip.
const CHARS_MAX: usize = 200;

/// A violation to be marked on the timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Broken {
    /// Time of the first contradicting event; `to_ns` is that of the last.
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    /// Short description of the violation.
    pub(super) label: String,
    /// Index in [`History::operations`] of the operation that cannot be linearised, if any.
    pub(super) place: Option<usize>,
}

/// The inputs from which the timeline is drawn.
pub(super) struct Sources<'a> {
    pub(super) history: &'a History,
    pub(super) timeline: &'a Timeline,
    pub(super) traces: Option<&'a NodeTraces>,
    pub(super) folder: Option<&'a RunFolder>,
    pub(super) broken: &'a [Broken],
    /// The argument that identifies the run in suggested commands.
    pub(super) named: &'a str,
}

/// The kind of chart in which a lane shows the operations.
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
    /// Top of the lane's content, below its title, in pixels.
    top: u32,
    height: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    draws: Option<Draws>,
}

/// A text label in the timeline's gutter.
#[derive(Debug, Serialize)]
struct Label {
    /// Vertical centre of the label, in pixels.
    y: u32,
    text: String,
    color: &'static str,
}

/// A time span drawn in a lane, or an instant if `from` equals `to`.
#[derive(Debug, Serialize)]
struct Bar {
    from: u64,
    to: u64,
    y: u32,
    height: u32,
    color: &'static str,
    /// Text shown inside the bar, or next to an instant.
    #[serde(skip_serializing_if = "String::is_empty")]
    label: String,
    /// Tooltip text.
    #[serde(skip_serializing_if = "String::is_empty")]
    tip: String,
}

#[derive(Debug, Serialize)]
struct Flag {
    from: u64,
    to: u64,
    label: String,
    /// Number of the operation that cannot be linearised.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<u32>,
}

/// Layout of a run's timeline. Times are in µs from the left end, positions in pixels from the top.
#[derive(Debug, Serialize)]
pub(super) struct Axis {
    /// History time at the left end, in microseconds.
    origin: u64,
    length: u64,
    height: u32,
    lanes: Vec<Lane>,
    labels: Vec<Label>,
    bars: Vec<Bar>,
    flags: Vec<Flag>,
    /// Intervals in which faults were active, ordered by start.
    faults: Vec<(u64, u64)>,
    /// Numbers of ok, failed and indeterminate operations in each time bucket.
    counts: Vec<[u64; 3]>,
    /// The argument that identifies the run in suggested commands.
    run: String,
    /// Number of operations that are drawn individually.
    drawn: usize,
    /// Uncompressed size of the operation columns.
    bytes: usize,
    weights: [u32; 2],
    functions: Vec<String>,
    clients: Vec<String>,
    n_nodes: usize,
    #[serde(skip)]
    rows: Rows,
    /// One description line per row (node, key and effect); empty for rows without a description.
    #[serde(skip)]
    told: String,
}

impl Axis {
    /// Lays out the timeline of a history, or returns `None` if it has no operations.
    pub(super) fn of(sources: &Sources<'_>) -> Option<Axis> {
        let (history, timeline) = (sources.history, sources.timeline);
        let last = |operation: &squall_checker::history::operation::Operation| {
            operation.returned_ns().unwrap_or(operation.invoked_ns)
        };
        let began_ns = history.operations.iter().map(|operation| operation.invoked_ns).min()?;
        let ended_ns = history.operations.iter().map(last).max()?;
        let header = history.header.as_ref().filter(|header| header.is_of_run());
        // Nodes log from the start of the run, before the first operation.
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

    /// Returns the encoded operations and the axis as JSON, which must follow them in the page.
    pub(super) fn data(&mut self) -> (String, String) {
        let packed = pack(&self.rows.rows, self.rows.clients.len(), &self.told);
        self.bytes = packed.bytes;
        (packed.text, codec::json(self))
    }

    /// Renders the whole run as a picture that needs no script.
    pub(super) fn still(&self) -> Markup {
        still::drawing(self).markup()
    }

    /// Returns true if any violation is marked.
    pub(super) fn has_flags(&self) -> bool {
        !self.flags.is_empty()
    }

    /// Returns true if any fault was active.
    pub(super) fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Returns the total number of operations.
    pub(super) fn n_counted(&self) -> u64 {
        self.counts.iter().flatten().sum()
    }

    /// Returns the number of operations that are drawn individually.
    pub(super) fn n_drawn(&self) -> usize {
        self.drawn
    }

    fn us(&self, time_ns: u64) -> u64 {
        (time_ns / 1_000).saturating_sub(self.origin).min(self.length)
    }

    fn part(&self, at_us: u64) -> usize {
        (at_us as usize * PARTS / self.length as usize).min(PARTS - 1)
    }

    /// Appends a lane and returns the top of its content, in pixels.
    fn lane(&mut self, name: &'static str, height: u32, draws: Option<Draws>) -> u32 {
        let top = self.height + HEAD_PX;
        self.lanes.push(Lane { name, top, height, draws });
        self.height = top + height + GAP_PX;
        top
    }

    /// Adds a thin horizontal line across the whole axis.
    fn line(&mut self, y: u32, color: &'static str) {
        let (label, tip) = (String::new(), String::new());
        self.bars.push(Bar { from: 0, to: self.length, y, height: 1, color, label, tip });
    }

    fn label(&mut self, y: u32, text: &str, color: &'static str) {
        self.labels.push(Label { y, text: shown(text), color });
    }
}

/// Returns the time ranges around violations and fault boundaries in which no operation is omitted.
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

/// Escapes and truncates untrusted text for display.
fn shown(text: &str) -> String {
    visible(text, CHARS_MAX)
}
