//! Lays out the timeline of a run: eight lanes under one time scale.
//!
//! The layout is computed once, here. The script (assets/axis*.js) draws the time range that the
//! user selects; [`static_svg`] draws the whole run, for printing and for browsers without scripts.
//! [`lanes`] fills the lanes, and [`rows`] and [`columns`] encode the operations.

mod columns;
mod downtime;
mod lanes;
mod leadership;
pub(super) mod logs;
pub(super) mod rows;
mod static_svg;

use maud::Html;
use serde::Serialize;
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::timeline::Timeline;
use squall_checker::trace::NodeTraces;

use self::columns::encode_columns;
use self::lanes::add_lanes;
use self::logs::NodeLogs;
use self::rows::OperationRows;
use crate::report::markup::strip_backticks;
use crate::results::RunDirectory;
use crate::support::codec;

/// Height of the area above the lanes, which holds the overview strip, the ruler and the flags.
const TOP_PX: u32 = 84;
/// Height of a lane's title.
const LANE_TITLE_PX: u32 = 19;
/// Vertical gap between two lanes.
const GAP_PX: u32 = 5;
/// Number of time buckets for the overview strip and the static picture.
const N_BUCKETS: usize = 240;
/// No operations are omitted within this time of a violation or of a fault's start or end.
const DETAIL_MARGIN_NS: u64 = 2_000_000_000;
/// Maximum number of operations with a text description, enough for a typical run. More would
/// dominate the page's size.
const DESCRIPTIONS_MAX: usize = 16_000;
/// Maximum length of an operation's description.
const DESCRIPTION_CHARS_MAX: usize = 60;
/// Maximum length of a bar's label or tooltip.
const CHARS_MAX: usize = 200;

/// A violation to be marked on the timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ViolationInterval {
    /// Time of the first event involved in the violation. `to_ns` is the time of the last.
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    /// Short description of the violation.
    pub(super) label: String,
    /// Index in [`History::operations`] of the operation that cannot be linearised, if any.
    pub(super) operation_index: Option<usize>,
}

/// The inputs from which the timeline is drawn.
pub(super) struct AxisSources<'a> {
    pub(super) history: &'a History,
    pub(super) timeline: &'a Timeline,
    pub(super) traces: Option<&'a NodeTraces>,
    pub(super) run_dir: Option<&'a RunDirectory>,
    pub(super) violations: &'a [ViolationInterval],
    /// The `squall show` command for this run, without an operation.
    pub(super) show_command: &'a str,
}

/// The kind of chart in which a lane shows the operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum LaneChart {
    Throughput,
    Latency,
    Availability,
    Clients,
}

#[derive(Debug, Serialize)]
struct AxisLane {
    name: &'static str,
    /// Top of the lane's content, below its title, in pixels.
    top: u32,
    height: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    draws: Option<LaneChart>,
}

/// A text label in the margin beside the timeline's lanes.
#[derive(Debug, Serialize)]
struct MarginLabel {
    /// Vertical centre of the label, in pixels.
    y: u32,
    text: String,
    color: &'static str,
}

/// A time span drawn in a lane, or an instant if `from` equals `to`.
#[derive(Debug, Serialize)]
struct AxisBar {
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
struct ViolationMarker {
    from: u64,
    to: u64,
    label: String,
    /// The operation that cannot be linearised, numbered from 1 in invocation order.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<u32>,
}

/// Layout of a run's timeline. Times are in µs from the left end, positions in pixels from the top.
#[derive(Debug, Serialize)]
pub(super) struct TimeAxis {
    /// History time at the left end, in microseconds.
    origin: u64,
    length: u64,
    height: u32,
    lanes: Vec<AxisLane>,
    labels: Vec<MarginLabel>,
    bars: Vec<AxisBar>,
    flags: Vec<ViolationMarker>,
    /// Intervals in which faults were active, ordered by start.
    faults: Vec<(u64, u64)>,
    /// Numbers of ok, failed and indeterminate operations in each time bucket.
    counts: Vec<[u64; 3]>,
    /// The `squall show` command for this run, without an operation.
    show: String,
    /// Number of operations that the timeline draws. A long history is sampled, so this may be less
    /// than the total.
    drawn: usize,
    /// Uncompressed size of the operation columns.
    bytes: usize,
    weights: [u32; 2],
    functions: Vec<String>,
    clients: Vec<String>,
    n_nodes: usize,
    #[serde(skip)]
    rows: OperationRows,
    /// Text that describes each operation's process, node, key and effect, with one line per entry of
    /// `rows`. The line is empty if the operation has no description.
    #[serde(skip)]
    told: String,
}

impl TimeAxis {
    /// Lays out the timeline of a history, or returns `None` if it has no operations.
    pub(super) fn from_sources(sources: &AxisSources<'_>) -> Option<TimeAxis> {
        let (history, timeline) = (sources.history, sources.timeline);
        let last = |operation: &squall_checker::history::operation::Operation| {
            operation.returned_ns().unwrap_or(operation.invoked_ns)
        };
        let began_ns = history.operations.iter().map(|operation| operation.invoked_ns).min()?;
        let ended_ns = history.operations.iter().map(last).max()?;
        let header = history.header.as_ref().filter(|header| header.has_nodes_or_faults());
        // Nodes log from the start of the run, before the first operation.
        let origin_ns = if header.is_some() { 0 } else { began_ns };
        let end_ns = timeline.end.as_ref().map_or(ended_ns, |end| end.time_ns.max(ended_ns));
        let nodes: Vec<String> = header
            .iter()
            .flat_map(|header| header.nodes.iter().chain(&header.spares))
            .cloned()
            .collect();
        let order = rows::invocation_order(history);
        let mut axis = TimeAxis {
            origin: origin_ns / 1_000,
            length: (end_ns - origin_ns).div_ceil(1_000).max(1),
            height: TOP_PX,
            lanes: Vec::new(),
            labels: Vec::new(),
            bars: Vec::new(),
            flags: Vec::new(),
            faults: Vec::new(),
            counts: vec![[0; 3]; N_BUCKETS],
            show: sources.show_command.to_owned(),
            drawn: 0,
            bytes: 0,
            weights: [1, 1],
            functions: Vec::new(),
            clients: Vec::new(),
            n_nodes: 0,
            rows: OperationRows::from_history(
                history,
                &order,
                origin_ns,
                &nodes,
                &unsampled_time_ranges(sources),
            ),
            told: String::new(),
        };
        let edges = sources.timeline.injections.iter().filter_map(|injection| injection.applied_ns);
        let mut moments_ns: Vec<u64> =
            sources.violations.iter().map(|violation| violation.to_ns).collect();
        moments_ns.extend(edges.filter(|_| sources.violations.is_empty()));
        axis.told = axis.rows.format_row_descriptions(
            history,
            moments_ns.into_iter().map(|ns| axis.offset_us(ns)).collect(),
        );
        for operation in &history.operations {
            let bucket = axis.bucket_index(axis.offset_us(operation.invoked_ns));
            axis.counts[bucket][operation.outcome as usize] += 1;
        }
        let visible =
            |names: &[String]| names.iter().map(|name| display_text(name)).collect::<Vec<_>>();
        axis.functions = visible(&axis.rows.functions);
        axis.clients = visible(&axis.rows.clients);
        axis.n_nodes = axis.rows.nodes.len();
        (axis.drawn, axis.weights) = (axis.rows.rows.len(), axis.rows.weights);
        axis.flags = sources
            .violations
            .iter()
            .map(|violation| axis.build_violation_marker(violation, &order))
            .collect();
        let logs = sources
            .run_dir
            .map(|run_dir| NodeLogs::read(run_dir, &nodes, end_ns))
            .unwrap_or_default();
        axis.add_label(17, "whole run", "ink-2");
        add_lanes(&mut axis, sources, &logs);
        Some(axis)
    }

    fn build_violation_marker(
        &self,
        violation: &ViolationInterval,
        invocation_order: &[u32],
    ) -> ViolationMarker {
        let number = |index: usize| {
            invocation_order.iter().zip(1..).find(|(other, _)| **other as usize == index)
        };
        ViolationMarker {
            from: self.offset_us(violation.from_ns),
            to: self.offset_us(violation.to_ns),
            label: display_text(&strip_backticks(&violation.label)),
            operation: violation.operation_index.and_then(number).map(|(_, number)| number),
        }
    }

    /// Returns the two strings to embed in the HTML page: the compressed operations and the
    /// timeline's layout as JSON. The page must contain them in that order.
    pub(super) fn encode_operations_and_layout(&mut self) -> (String, String) {
        let packed = encode_columns(&self.rows.rows, self.rows.clients.len(), &self.told);
        self.bytes = packed.bytes;
        (packed.text, codec::to_json(self))
    }

    /// Renders the timeline as a static SVG image, for viewing without JavaScript.
    pub(super) fn static_picture(&self) -> Html {
        static_svg::draw_static_chart(self).to_inline_svg()
    }

    /// Returns true if any violation is marked.
    pub(super) fn has_violation_markers(&self) -> bool {
        !self.flags.is_empty()
    }

    /// Returns true if any fault was active.
    pub(super) fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Returns the total number of operations.
    pub(super) fn n_operations(&self) -> u64 {
        self.counts.iter().flatten().sum()
    }

    /// Returns the number of operations that are drawn individually.
    pub(super) fn n_drawn_operations(&self) -> usize {
        self.drawn
    }

    fn offset_us(&self, time_ns: u64) -> u64 {
        (time_ns / 1_000).saturating_sub(self.origin).min(self.length)
    }

    fn bucket_index(&self, at_us: u64) -> usize {
        (at_us as usize * N_BUCKETS / self.length as usize).min(N_BUCKETS - 1)
    }

    /// Appends a lane and returns the top of its content, in pixels.
    fn add_lane(&mut self, name: &'static str, height: u32, chart: Option<LaneChart>) -> u32 {
        let top = self.height + LANE_TITLE_PX;
        self.lanes.push(AxisLane { name, top, height, draws: chart });
        self.height = top + height + GAP_PX;
        top
    }

    /// Adds a thin horizontal line across the whole axis.
    fn add_horizontal_line(&mut self, y: u32, color: &'static str) {
        let (label, tip) = (String::new(), String::new());
        self.bars.push(AxisBar { from: 0, to: self.length, y, height: 1, color, label, tip });
    }

    fn add_label(&mut self, y: u32, text: &str, color: &'static str) {
        self.labels.push(MarginLabel { y, text: display_text(text), color });
    }
}

/// Returns the time ranges around violations and fault boundaries in which no operation is omitted.
fn unsampled_time_ranges(sources: &AxisSources<'_>) -> Vec<(u64, u64)> {
    let around = |from_ns: u64, to_ns: u64| {
        (from_ns.saturating_sub(DETAIL_MARGIN_NS), to_ns.saturating_add(DETAIL_MARGIN_NS))
    };
    let edges = sources.timeline.injections.iter().flat_map(|injection| {
        [injection.applied_ns, injection.heal_asked_ns].into_iter().flatten()
    });
    let violation =
        sources.violations.iter().map(|violation| around(violation.from_ns, violation.to_ns));
    edges.map(|edge_ns| around(edge_ns, edge_ns)).chain(violation).collect()
}

/// Escapes and truncates untrusted text for display.
fn display_text(text: &str) -> String {
    printable(text, CHARS_MAX)
}
