//! Lays out the lanes of the time-axis chart: faults, leaders, clock offsets, logs and violations.

use squall_checker::history::mark::ClockMovement;
use squall_checker::history::timeline::InjectionRecord;
use squall_checker::seconds::seconds;

use super::downtime::node_downtimes;
use super::leadership::{LeaderSpan, leader_spans};
use super::logs::{LogSeverity, NodeLogs};
use super::{AxisBar, AxisSources, LaneChart, TimeAxis, display_text};
use crate::report::markup::strip_backticks;
use crate::report::roles::named_roles;
use crate::report::stats_text::describe_fault_target;
use crate::results::unverified::is_unverified;
use crate::support::console::formatting::truncate_chars;

/// Maximum number of fault kinds that get a row.
const FAULT_KINDS_MAX: usize = 20;
/// Heights in pixels for the timeline's "Clients" lane: `(maximum for the whole lane, preferred per
/// client)`.
const CLIENTS_PX: (u32, u32) = (240, 4);
/// Labels of the logarithmic latency scale, from top to bottom.
const LATENCY_LABELS: [&str; 6] = ["10 s", "1 s", "100 ms", "10 ms", "1 ms", "0.1 ms"];
/// Room for a role's name in the margin, before the name of a node.
const ROLE_CHARS_MAX: usize = 9;
/// Clock offset that reaches the edge of the lane.
const OFFSET_MS_MAX: f64 = 100_000.0;

/// Adds all lanes to `axis`. Per-node lanes are added only if there are nodes.
pub(super) fn add_lanes(axis: &mut TimeAxis, sources: &AxisSources<'_>, logs: &NodeLogs) {
    let nodes = axis.rows.nodes.clone();
    let n_nodes = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let is_run = sources.history.header.as_ref().is_some_and(|header| header.has_nodes_or_faults());
    if !sources.timeline.injections.is_empty() {
        add_fault_lane(axis, sources);
    }
    axis.add_lane("Operations per second", 70, Some(LaneChart::Throughput));
    let top = axis.add_lane("Latency", 150, Some(LaneChart::Latency));
    for (name, y) in LATENCY_LABELS.iter().zip((top..).step_by(30)) {
        axis.add_label(y, name, "ink-2");
        axis.add_horizontal_line(y, "line-2");
    }
    if !nodes.is_empty() {
        let top = axis.add_lane("Availability", 13 * n_nodes, Some(LaneChart::Availability));
        label_rows(axis, sources, top, 13, &nodes);
    }
    if is_run {
        add_leader_lane(axis, sources, logs, &nodes);
        add_clock_lane(axis, sources);
        add_log_lane(axis, sources, logs, &nodes);
    }
    let n_clients = u32::try_from(axis.clients.len()).unwrap_or(u32::MAX);
    let height = n_clients.saturating_mul(CLIENTS_PX.1).clamp(12, CLIENTS_PX.0);
    let top = axis.add_lane("Clients", height, Some(LaneChart::Clients));
    if let [first, .., last] = &axis.clients.clone()[..] {
        axis.add_label(top + 4, first, "ink-2");
        axis.add_label(top + height - 4, last, "ink-2");
    }
}

/// Labels the rows of the lane that starts at `top` with the nodes' `names`. Each row is `height`
/// pixels high. The first node of each role gets the role's name, and a line above it.
fn label_rows(
    axis: &mut TimeAxis,
    sources: &AxisSources<'_>,
    top: u32,
    height: u32,
    names: &[String],
) {
    let roles = named_roles(sources.history.header.as_ref());
    for (name, y) in names.iter().zip((top..).step_by(height as usize)) {
        let mut label = name.clone();
        if let Some(role) = roles.iter().find(|role| role.nodes.first() == Some(name)) {
            label = format!("{} {name}", truncate_chars(&role.name, ROLE_CHARS_MAX));
            axis.add_horizontal_line(y, "line");
        }
        axis.add_label(y + height / 2, &label, "ink-2");
    }
}

fn add_fault_lane(axis: &mut TimeAxis, sources: &AxisSources<'_>) {
    let mut kinds: Vec<&str> = Vec::new();
    for injection in &sources.timeline.injections {
        if !kinds.contains(&injection.kind.as_str()) && kinds.len() < FAULT_KINDS_MAX {
            kinds.push(&injection.kind);
        }
    }
    let injections = &sources.timeline.injections;
    axis.faults =
        injections.iter().filter_map(|injection| fault_interval_us(axis, injection)).collect();
    axis.faults.sort_unstable();
    let top = axis.add_lane("Faults", 20 * kinds.len() as u32, None);
    for (kind, y) in kinds.into_iter().zip((top..).step_by(20)) {
        let color = "fault";
        axis.add_label(y + 10, kind, color);
        for injection in injections.iter().filter(|fault| fault.kind == kind) {
            let Some((from, to)) = fault_interval_us(axis, injection) else { continue };
            let fault_target = display_text(&describe_target(injection));
            let effect = match (injection.bit, injection.healed) {
                _ if is_unverified(injection) => "not verified",
                (Some(true), Some(true)) => "took effect, healed",
                (Some(true), _) => "took effect, but was not healed",
                _ => "no effect observed",
            };
            let tip = format!(
                "fault {} ({}) on {fault_target}: {effect}",
                injection.id,
                display_text(kind)
            );
            axis.bars.push(AxisBar {
                from,
                to,
                y: y + 2,
                height: 16,
                color,
                label: fault_target,
                tip,
            });
        }
    }
}

fn describe_target(injection: &InjectionRecord) -> String {
    describe_fault_target(&injection.kind, injection.asked.as_ref(), injection.resolved.as_ref())
}

/// Returns the start and end of a fault on the axis, or `None` if it was never applied.
fn fault_interval_us(axis: &TimeAxis, injection: &InjectionRecord) -> Option<(u64, u64)> {
    let from_ns = injection.applied_ns.filter(|_| injection.skipped.is_none())?;
    let to_ns = injection.heal_asked_ns.or(injection.healed_ns);
    Some((axis.offset_us(from_ns), to_ns.map_or(axis.length, |to_ns| axis.offset_us(to_ns))))
}

/// Adds the lane that shows which node was leader and which nodes were down.
fn add_leader_lane(
    axis: &mut TimeAxis,
    sources: &AxisSources<'_>,
    logs: &NodeLogs,
    nodes: &[String],
) {
    let spans = leader_spans(sources, logs, nodes);
    let exits = &sources.timeline.exits;
    if spans.is_empty() && exits.is_empty() {
        return;
    }
    let height = 18 * u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let name = match spans.first() {
        None => "Nodes that were down",
        Some(LeaderSpan { term: None, .. }) => "Leaders",
        Some(_) => "Leader and term",
    };
    let top = axis.add_lane(name, height, None);
    label_rows(axis, sources, top, 18, nodes);
    let y_of = |node: usize| top + 18 * node as u32 + 1;
    for (exit, back_ns) in node_downtimes(sources.history, sources.timeline) {
        let Some(node) = nodes.iter().position(|node| *node == exit.node) else { continue };
        let to = back_ns.map_or(axis.length, |back_ns| axis.offset_us(back_ns));
        let tip = format!("{} was down: {}", display_text(&exit.node), display_text(&exit.status));
        let (from, color) =
            (axis.offset_us(exit.time_ns), if exit.expected { "line" } else { "bad" });
        axis.bars.push(AxisBar {
            from,
            to,
            y: y_of(node),
            height: 15,
            color,
            label: "down".into(),
            tip,
        });
    }
    for LeaderSpan { node, term, groups, from_ns, to_ns } in spans {
        // A leader that is killed cannot log that it stepped down, so the bar ends at the exit.
        let killed = exits.iter().filter(|exit| exit.node == nodes[node]);
        let killed_ns = killed.map(|exit| exit.time_ns).find(|time_ns| *time_ns > from_ns);
        let (from, to) =
            (axis.offset_us(from_ns), axis.offset_us(killed_ns.unwrap_or(u64::MAX).min(to_ns)));
        let (label, detail) = match (term, display_text(&groups)) {
            (Some(term), _) => (format!("leader, term {term}"), format!(" in term {term}")),
            (None, groups) if groups.is_empty() => ("leader".into(), groups),
            (None, groups) => (format!("leader of {groups}"), format!(" of {groups}")),
        };
        let tip = format!("{} was leader{detail}", display_text(&nodes[node]));
        axis.bars.push(AxisBar { from, to, y: y_of(node), height: 15, color: "ink", label, tip });
    }
}

/// Adds the clock offset lane. Its logarithmic scale shows both milliseconds and minutes.
fn add_clock_lane(axis: &mut TimeAxis, sources: &AxisSources<'_>) {
    let clock_faults = || sources.timeline.injections.iter().filter(|fault| fault.kind == "clock");
    if clock_faults().all(|fault| fault.applied_ns.is_none()) {
        return;
    }
    const HALF_PX: u32 = 31;
    let top = axis.add_lane("Clock offset", 2 * HALF_PX, None);
    let zero = top + HALF_PX;
    for (y, text) in [(top + 5, "ahead"), (zero, "0"), (top + 2 * HALF_PX - 5, "behind")] {
        axis.add_label(y, text, "ink-2");
    }
    axis.add_horizontal_line(zero, "line");
    for injection in clock_faults() {
        let Some((from, to)) = fault_interval_us(axis, injection) else { continue };
        let shape = injection.asked.as_ref().and_then(|request| request.clock_movement());
        let Some((offset_ms, description)) = shape.map(|shape| peak_clock_offset(shape, to - from))
        else {
            continue;
        };
        let fraction = (1.0 + offset_ms.abs()).ln() / (1.0 + OFFSET_MS_MAX).ln();
        let height = (fraction.min(1.0) * f64::from(HALF_PX)).max(3.0) as u32;
        let y = if offset_ms > 0.0 { zero - height } else { zero };
        // Drop the target's first word, the clock fault's shape: the description is more precise.
        let target = describe_target(injection);
        let nodes = target.split_once(' ').map_or(target.as_str(), |(_, nodes)| nodes);
        let label = format!("{} {description}", display_text(nodes));
        let tip = format!("clock of {label}");
        axis.bars.push(AxisBar { from, to, y, height, color: "fault", label, tip });
    }
}

/// Returns the largest offset in milliseconds that a clock fault reaches within `duration_us`, and
/// a description of the fault.
fn peak_clock_offset(movement: ClockMovement, duration_us: u64) -> (f64, String) {
    let lasted_ms = duration_us as f64 / 1_000.0;
    match movement {
        ClockMovement::Freeze => (-lasted_ms, "frozen".into()),
        ClockMovement::Drift { ppm } => (lasted_ms * ppm / 1e6, format!("drifted by {ppm:+} ppm")),
        ClockMovement::Strobe { offset_ms } => (offset_ms, format!("{offset_ms:+} ms and back")),
        ClockMovement::Jump { offset_ms } => (offset_ms, format!("{offset_ms:+} ms")),
    }
}

/// Adds the lane with the nodes' log lines and the rule violations.
fn add_log_lane(axis: &mut TimeAxis, sources: &AxisSources<'_>, logs: &NodeLogs, nodes: &[String]) {
    if logs.lines.is_empty() && sources.violations.is_empty() {
        return;
    }
    let height = 12 * u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let top = axis.add_lane("Logs and violations", height + 18, None);
    label_rows(axis, sources, top, 12, nodes);
    axis.add_label(top + height + 9, "rules", "ink-2");
    for line in &logs.lines {
        // The colours belong to the outcomes of operations, so severity is shown by height.
        let inset = match line.level {
            LogSeverity::Info => 5,
            LogSeverity::Warning => 3,
            LogSeverity::Error => 0,
        };
        let at = axis.offset_us(line.time_ns);
        let tip =
            format!("{} {}: {}", seconds(line.time_ns), display_text(&nodes[line.node]), line.text);
        axis.bars.push(AxisBar {
            from: at,
            to: at,
            y: top + 12 * line.node as u32 + inset,
            height: 12 - 2 * inset,
            color: "ink",
            label: String::new(),
            tip: display_text(&tip),
        });
    }
    for broken in sources.violations {
        let at = axis.offset_us(broken.from_ns);
        // A violation that clients observed is already labelled by its flag above the lanes.
        let name = if broken.operation_index.is_none() { broken.label.as_str() } else { "" };
        let (label, tip) = (display_text(&strip_backticks(name)), String::new());
        let y = top + height + 2;
        axis.bars.push(AxisBar { from: at, to: at, y, height: 14, color: "bad", label, tip });
    }
}
