//! Lays out the lanes of the time-axis chart: faults, leaders, clock offsets, logs and violations.

use serde_json::Value;
use squall_checker::judge::timeline::Injection;
use squall_checker::seconds::seconds;

use super::logs::{Level, Logs};
use super::{Axis, Bar, Draws, Sources, shown};
use crate::report::numbers_text::target;
use crate::report::tokens::fault_token;

/// Maximum number of fault kinds that get a row.
const KINDS_MAX: usize = 20;
/// Maximum height of the clients lane, and the preferred height of one client's row.
const CLIENTS_PX: (u32, u32) = (240, 4);
/// Labels of the logarithmic latency scale, from top to bottom.
const LATENCIES: [&str; 6] = ["10 s", "1 s", "100 ms", "10 ms", "1 ms", "0.1 ms"];
/// Clock offset that reaches the edge of the lane.
const OFFSET_MS_MAX: f64 = 100_000.0;

/// A period during which a node was leader, in nanoseconds on the history's time axis.
struct Reign {
    node: usize,
    term: u64,
    from_ns: u64,
    to_ns: u64,
}

/// Adds all lanes to `axis`. Per-node lanes are added only if there are nodes.
pub(super) fn fill(axis: &mut Axis, sources: &Sources<'_>, logs: &Logs) {
    let nodes = axis.rows.nodes.clone();
    let n_nodes = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let is_run = sources.history.header.as_ref().is_some_and(|header| header.is_of_run());
    if !sources.timeline.injections.is_empty() {
        faults(axis, sources);
    }
    axis.lane("Operations per second", 70, Some(Draws::Throughput));
    let top = axis.lane("Latency", 150, Some(Draws::Latency));
    for (name, y) in LATENCIES.iter().zip((top..).step_by(30)) {
        axis.label(y, name, "ink-2");
        axis.line(y, "line-2");
    }
    if !nodes.is_empty() {
        let top = axis.lane("Availability", 13 * n_nodes, Some(Draws::Availability));
        rows(axis, top, 13, &nodes);
    }
    if is_run {
        leaders(axis, sources, logs, &nodes);
        clocks(axis, sources);
        said(axis, sources, logs, &nodes);
    }
    let n_clients = u32::try_from(axis.clients.len()).unwrap_or(u32::MAX);
    let height = n_clients.saturating_mul(CLIENTS_PX.1).clamp(12, CLIENTS_PX.0);
    let top = axis.lane("Clients", height, Some(Draws::Clients));
    if let [first, .., last] = &axis.clients.clone()[..] {
        axis.label(top + 4, first, "ink-2");
        axis.label(top + height - 4, last, "ink-2");
    }
}

/// Labels the rows of the lane that starts at `top`. Each row is `height` pixels high.
fn rows(axis: &mut Axis, top: u32, height: u32, names: &[String]) {
    for (name, y) in names.iter().zip((top + height / 2..).step_by(height as usize)) {
        axis.label(y, name, "ink-2");
    }
}

fn faults(axis: &mut Axis, sources: &Sources<'_>) {
    let mut kinds: Vec<&str> = Vec::new();
    for injection in &sources.timeline.injections {
        if !kinds.contains(&injection.kind.as_str()) && kinds.len() < KINDS_MAX {
            kinds.push(&injection.kind);
        }
    }
    let injections = &sources.timeline.injections;
    axis.faults = injections.iter().filter_map(|injection| in_force(axis, injection)).collect();
    axis.faults.sort_unstable();
    let top = axis.lane("Faults", 20 * kinds.len() as u32, None);
    for (kind, y) in kinds.into_iter().zip((top..).step_by(20)) {
        let color = fault_token(kind);
        axis.label(y + 10, kind, color);
        for injection in injections.iter().filter(|fault| fault.kind == kind) {
            let Some((from, to)) = in_force(axis, injection) else { continue };
            let on = shown(&of(injection));
            let proof = match (injection.bit, injection.healed) {
                (Some(true), Some(true)) => "took effect, healed",
                (Some(true), _) => "took effect, but was not healed",
                _ => "no effect observed",
            };
            let tip = format!("fault {} ({}) on {on}: {proof}", injection.id, shown(kind));
            axis.bars.push(Bar { from, to, y: y + 2, height: 16, color, label: on, tip });
        }
    }
}

fn of(injection: &Injection) -> String {
    target(&injection.kind, injection.asked.as_ref(), injection.resolved.as_ref())
}

/// Returns the start and end of a fault on the axis, or `None` if it was never applied.
fn in_force(axis: &Axis, injection: &Injection) -> Option<(u64, u64)> {
    let from_ns = injection.applied_ns.filter(|_| injection.skipped.is_none())?;
    let to_ns = injection.heal_asked_ns.or(injection.healed_ns);
    Some((axis.us(from_ns), to_ns.map_or(axis.length, |to_ns| axis.us(to_ns))))
}

/// Adds the lane that shows which node was leader and which nodes were down.
fn leaders(axis: &mut Axis, sources: &Sources<'_>, logs: &Logs, nodes: &[String]) {
    let reigns = reigns(sources, logs, nodes);
    let exits = &sources.timeline.exits;
    if reigns.is_empty() && exits.is_empty() {
        return;
    }
    let height = 18 * u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let name = if reigns.is_empty() { "Nodes that were down" } else { "Leader and term" };
    let top = axis.lane(name, height, None);
    rows(axis, top, 18, nodes);
    let y_of = |node: usize| top + 18 * node as u32 + 1;
    for exit in exits {
        let Some(node) = nodes.iter().position(|node| *node == exit.node) else { continue };
        // After an expected exit, the node is down until the fault is healed; otherwise until it is
        // ready again.
        let healed = sources.timeline.injected().filter_map(|fault| {
            let ends_nodes = fault_token(&fault.kind) == "kill" && of(fault).contains(&exit.node);
            let was_then = fault.began_ns()? <= exit.time_ns && ends_nodes;
            fault.healed_ns.filter(|healed_ns| was_then && *healed_ns > exit.time_ns)
        });
        let ready = sources.timeline.readiness.iter().filter(|ready| ready.ok);
        let ready = ready.filter(|ready| ready.node == exit.node && ready.time_ns > exit.time_ns);
        let back_ns = match exit.expected {
            true => healed.min(),
            false => ready.map(|ready| ready.time_ns).min(),
        };
        let to = back_ns.map_or(axis.length, |back_ns| axis.us(back_ns));
        let tip = format!("{} was down: {}", shown(&exit.node), shown(&exit.status));
        let (from, color) = (axis.us(exit.time_ns), if exit.expected { "line" } else { "bad" });
        axis.bars.push(Bar {
            from,
            to,
            y: y_of(node),
            height: 15,
            color,
            label: "down".into(),
            tip,
        });
    }
    for Reign { node, term, from_ns, to_ns } in reigns {
        // A leader that is killed cannot log that it stepped down, so the bar ends at the exit.
        let killed = exits.iter().filter(|exit| exit.node == nodes[node]);
        let killed_ns = killed.map(|exit| exit.time_ns).find(|time_ns| *time_ns > from_ns);
        let (from, to) = (axis.us(from_ns), axis.us(killed_ns.unwrap_or(u64::MAX).min(to_ns)));
        let label = format!("leader, term {term}");
        let tip = format!("{} was leader in term {term}", shown(&nodes[node]));
        axis.bars.push(Bar { from, to, y: y_of(node), height: 15, color: "ink", label, tip });
    }
}

/// Returns the leadership periods from the nodes' Raft traces or, without traces, from their logs.
fn reigns(sources: &Sources<'_>, logs: &Logs, nodes: &[String]) -> Vec<Reign> {
    let origin_ns = sources.history.header.as_ref().map_or(0, |header| header.clock.origin_ns);
    if let Some(raft) = sources.traces.and_then(|traces| traces.raft()) {
        let of_trace = |(name, reign): (&str, squall_checker::trace::raft::Reign)| {
            let until_ns = reign.until_ns.unwrap_or(u64::MAX);
            Some(Reign {
                node: nodes.iter().position(|node| node == name)?,
                term: reign.term,
                from_ns: reign.from_ns.saturating_sub(origin_ns),
                to_ns: until_ns.saturating_sub(origin_ns),
            })
        };
        return raft.reigns().filter_map(of_trace).collect();
    }
    let elected = logs.roles.iter().enumerate().filter(|(_, role)| role.leads);
    let of_log = |(place, role): (usize, &super::logs::Role)| {
        let next = logs.roles[place + 1..].iter().find(|next| next.node == role.node);
        let to_ns = next.map_or(u64::MAX, |next| next.time_ns);
        Reign { node: role.node, term: role.term, from_ns: role.time_ns, to_ns }
    };
    elected.map(of_log).collect()
}

/// Adds the clock offset lane. Its logarithmic scale shows both milliseconds and minutes.
fn clocks(axis: &mut Axis, sources: &Sources<'_>) {
    let moved = || sources.timeline.injections.iter().filter(|fault| fault.kind == "clock");
    if moved().all(|fault| fault.applied_ns.is_none()) {
        return;
    }
    const HALF_PX: u32 = 31;
    let top = axis.lane("Clock offset", 2 * HALF_PX, None);
    let zero = top + HALF_PX;
    for (y, text) in [(top + 5, "ahead"), (zero, "0"), (top + 2 * HALF_PX - 5, "behind")] {
        axis.label(y, text, "ink-2");
    }
    axis.line(zero, "clock");
    for injection in moved() {
        let Some((from, to)) = in_force(axis, injection) else { continue };
        let shape = injection.asked.as_ref().and_then(|asked| asked.pointer("/clock/shape"));
        let Some((offset_ms, word)) = shape.and_then(|shape| offset(shape, to - from)) else {
            continue;
        };
        let part = (1.0 + offset_ms.abs()).ln() / (1.0 + OFFSET_MS_MAX).ln();
        let height = (part.min(1.0) * f64::from(HALF_PX)).max(3.0) as u32;
        let y = if offset_ms > 0.0 { zero - height } else { zero };
        // Drop the target's first word, the clock fault's shape: the description is more precise.
        let target = of(injection);
        let nodes = target.split_once(' ').map_or(target.as_str(), |(_, nodes)| nodes);
        let label = format!("{} {word}", shown(nodes));
        let tip = format!("clock of {label}");
        axis.bars.push(Bar { from, to, y, height, color: "clock", label, tip });
    }
}

/// Returns the largest offset in milliseconds that a clock fault reaches within `lasted_us`, and a
/// description of the fault.
fn offset(shape: &Value, lasted_us: u64) -> Option<(f64, String)> {
    let lasted_ms = lasted_us as f64 / 1_000.0;
    if shape.as_str() == Some("freeze") {
        return Some((-lasted_ms, "frozen".into()));
    }
    let number = |path: &str| shape.pointer(path).and_then(Value::as_f64);
    if let Some(ppm) = number("/drift/ppm") {
        return Some((lasted_ms * ppm / 1e6, format!("drifted by {ppm:+} ppm")));
    }
    let strobe = number("/strobe/offset_ms").map(|ms| (ms, format!("{ms:+} ms and back")));
    strobe.or_else(|| number("/jump/offset_ms").map(|ms| (ms, format!("{ms:+} ms"))))
}

/// Adds the lane with the nodes' log lines and the rule violations.
fn said(axis: &mut Axis, sources: &Sources<'_>, logs: &Logs, nodes: &[String]) {
    if logs.lines.is_empty() && sources.broken.is_empty() {
        return;
    }
    let height = 12 * u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let top = axis.lane("Logs and violations", height + 18, None);
    rows(axis, top, 12, nodes);
    axis.label(top + height + 9, "rules", "ink-2");
    for said in &logs.lines {
        let (color, inset) = match said.level {
            Level::Info => ("failed", 3),
            Level::Warning => ("unknown", 1),
            Level::Error => ("bad", 1),
        };
        let at = axis.us(said.time_ns);
        let tip = format!("{} {}: {}", seconds(said.time_ns), shown(&nodes[said.node]), said.text);
        axis.bars.push(Bar {
            from: at,
            to: at,
            y: top + 12 * said.node as u32 + inset,
            height: 12 - 2 * inset,
            color,
            label: String::new(),
            tip: shown(&tip),
        });
    }
    for broken in sources.broken {
        let at = axis.us(broken.from_ns);
        // A violation that clients observed is already labelled by its flag above the lanes.
        let name = if broken.place.is_none() { broken.label.as_str() } else { "" };
        let (label, tip) = (shown(name), String::new());
        let y = top + height + 2;
        axis.bars.push(Bar { from: at, to: at, y, height: 14, color: "bad", label, tip });
    }
}
