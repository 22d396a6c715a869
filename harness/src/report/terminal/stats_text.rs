//! Builds the section of a run's long form that has its statistics.

use squall_checker::history::mark::{FaultRequest, FaultScope, Receipt};
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use crate::report::result_summary::{SummaryLine, SummarySection};
use crate::report::stats::{FaultImpact, FaultStats, LatencyRow, RunStats, TimeToFirstSuccess};
use crate::report::table::ReportTable;
use crate::report::{Report, TextReportLimits, crash_points, debug_build, losses, roles};
use crate::support::console::formatting::{
    escape_text, format_count, format_ms_as_seconds, percent, plural, truncate_chars, us_as_millis,
};

/// Maximum length of an operation kind, phase or error name, which may come from another tool.
const NAME_CHARS_MAX: usize = 20;

/// Additional room for the role, program and group of a fault's target.
const SCOPE_CHARS: usize = 20;

pub(in crate::report) fn statistics_section(
    report: &Report,
    limits: &TextReportLimits,
) -> SummarySection {
    let stats = &report.numbers;
    let mut section = SummarySection::new("");
    if !stats.latency.is_empty() {
        section = section.with_table(latency_table(&stats.latency));
    }
    section = with_faults(section, &stats.faults, limits);
    let outages = report.evidence.outages.report_lines();
    section = section.with_lines(outages.into_iter().map(SummaryLine::verbatim));
    if let Some(table) = crash_points::table(&stats.faults) {
        section = section.with_table(table);
    }
    let counters = [
        format_error_counts(stats),
        format_client_and_node_metrics(stats),
        format_network_metrics(stats),
    ];
    let mut facts: Vec<String> =
        counters.iter().flatten().map(|line| truncate_chars(line, limits.line_chars)).collect();
    if report.judgement.verdict == Verdict::Valid {
        facts.extend(losses::describe_disk_losses(&report.evidence.losses, limits.findings));
    }
    facts.extend(report.objects.summary_line());
    if debug_build::is_from_debug_build(report.header.as_ref()) {
        facts.push(debug_build::WARNING.into());
    }
    section.with_lines(facts.into_iter().map(SummaryLine::verbatim))
}

fn display_name(text: &str) -> String {
    truncate_chars(&escape_text(text), NAME_CHARS_MAX)
}

fn latency_table(rows: &[LatencyRow]) -> ReportTable {
    let mut table = ReportTable::new(
        2,
        ["latency, ms", "phase", "p50", "p95", "p99", "p99.9", "ok", "failed", "unknown"],
    );
    for row in rows {
        let all = row.outcomes.total();
        let quantiles = [row.p50_us, row.p95_us, row.p99_us, row.p999_us];
        // A kind that never succeeded has no latency; 0.00 would look like a very good one.
        let quantiles = quantiles
            .map(|time_us| if row.outcomes.ok == 0 { "-".into() } else { us_as_millis(time_us) });
        let outcomes = [
            format_count(row.outcomes.ok),
            percent(row.outcomes.failed, all),
            percent(row.outcomes.unknown, all),
        ];
        table.add_row(
            [display_name(&row.f), display_name(&row.phase)]
                .into_iter()
                .chain(quantiles)
                .chain(outcomes),
        );
    }
    table
}

/// Adds the table of the faults to `section`, and the remarks on them.
fn with_faults(
    mut section: SummarySection,
    faults: &[FaultStats],
    limits: &TextReportLimits,
) -> SummarySection {
    let applied: Vec<_> =
        faults.iter().filter(|fault| fault.skipped.is_none() && fault.felt.is_some()).collect();
    if !applied.is_empty() {
        let headings =
            ["fault", "on", "start, s", "length, s", "served", "first ok, ms", "after heal"];
        let mut table = ReportTable::new(2, headings);
        for fault in applied.iter().take(limits.faults) {
            let names = [
                format!("{} {}", fault.id, display_name(&fault.kind)),
                format_fault_target(fault, limits),
            ];
            table.add_row(
                names.into_iter().chain(fault.felt.iter().flat_map(format_impact_columns)),
            );
        }
        let legend = SummaryLine::verbatim(
            "first ok, after heal: ms from the fault's start, and from its heal, to the next \
             success (fastest / slowest client)",
        );
        section = section
            .with_table(table)
            .with_lines(omitted_faults_line(applied.len(), limits))
            .with_lines([legend.nested()]);
    }
    // Remarks go below the table, which they would make too wide.
    let remarks: Vec<String> = faults.iter().filter_map(format_fault_problem_line).collect();
    let shown = remarks.iter().take(limits.faults).map(|it| truncate_chars(it, limits.line_chars));
    section
        .with_lines(shown.map(SummaryLine::verbatim))
        .with_lines(omitted_faults_line(remarks.len(), limits))
}

fn omitted_faults_line(n_faults: usize, limits: &TextReportLimits) -> Option<SummaryLine> {
    let more = n_faults.checked_sub(limits.faults).filter(|more| *more > 0)?;
    Some(SummaryLine::verbatim(format!("… and {}", plural(more as u64, "more fault"))))
}

fn format_impact_columns(impact: &FaultImpact) -> [String; 5] {
    let format_pair = |all: TimeToFirstSuccess, slowest: TimeToFirstSuccess| match (all, slowest) {
        (TimeToFirstSuccess::NothingTried, _) => "-".to_owned(),
        (TimeToFirstSuccess::Never, _) => "never".to_owned(),
        (all, slowest) => {
            format!("{} / {}", format_first_success(all), format_first_success(slowest))
        }
    };
    [
        format_ms_as_seconds(impact.applied_ns / 1_000_000),
        format_ms_as_seconds(impact.lasted_ms),
        percent(impact.availability.ok, impact.availability.attempted),
        format_pair(impact.first_success, impact.first_success_worst_client),
        format_pair(impact.first_success_healed, impact.first_success_healed_worst_client),
    ]
}

fn format_first_success(first: TimeToFirstSuccess) -> String {
    match first {
        TimeToFirstSuccess::NothingTried => "-".into(),
        TimeToFirstSuccess::AfterMs(time_ms) => format_count(time_ms),
        TimeToFirstSuccess::Never => "never".into(),
    }
}

/// Describes a fault's resolved target, shortened to fit `limits`.
fn format_fault_target(fault: &FaultStats, limits: &TextReportLimits) -> String {
    let text = describe_fault_target(&fault.kind, fault.asked.as_ref(), fault.resolved.as_ref());
    let has_scope =
        fault.resolved.as_ref().is_some_and(|receipt| receipt.scope() != FaultScope::default());
    truncate_chars(
        &escape_text(&text),
        limits.fault_chars + if has_scope { SCOPE_CHARS } else { 0 },
    )
}

/// Formats a fault's target and any problem with it, such as `n1, not healed`. For a skipped fault,
/// gives only the reason for skipping it.
pub(in crate::report) fn format_target_and_status(
    fault: &FaultStats,
    limits: &TextReportLimits,
) -> String {
    match (&fault.skipped, describe_fault_problem(fault)) {
        (None, Some(remark)) => format!("{}, {remark}", format_fault_target(fault, limits)),
        (None, None) => format_fault_target(fault, limits),
        (Some(_), remark) => {
            truncate_chars(&escape_text(&remark.unwrap_or_default()), limits.fault_chars)
        }
    }
}

/// Formats the problem with a fault, if any, as a line to print below the table.
fn format_fault_problem_line(fault: &FaultStats) -> Option<String> {
    let remark = describe_fault_problem(fault)?;
    Some(escape_text(&format!("fault {} ({}): {remark}", fault.id, display_name(&fault.kind))))
}

/// Returns a short note if the fault was skipped, had no effect, was not healed or was verified
/// only indirectly.
fn describe_fault_problem(fault: &FaultStats) -> Option<String> {
    Some(match (&fault.skipped, fault.bit, fault.healed) {
        (Some(reason), ..) => format!("skipped: {reason}"),
        (None, false, _) => "no effect".to_owned(),
        (None, true, false) => "not healed".to_owned(),
        (None, true, true) if fault.by_proxy => "verified indirectly".to_owned(),
        (None, true, true) if fault.is_unverified() => "not verified".to_owned(),
        (None, true, true) => return None,
    })
}

/// Returns a short label for a fault's target. `request` is the fault as planned, and `resolved` is
/// the fault with its targets chosen. The label is the first of these that applies:
///
/// - for an upgrade or a rollback, its sentence (`n2 was upgraded from 1.0 to 2.0`);
/// - for a membership change, the new nodes (`n4 n5`), or a node and its replacement (`n1 by n4`);
/// - the partition shape or failure domain, and the target nodes (`isolate-one n3`, `rack2`, `n1`);
/// - the number of links, the stopped nodes, or the removed members (`without n2, n3`);
/// - all of `resolved`, flattened to text.
///
/// The label also names the role, program and group in the `scope` of `resolved`.
pub(in crate::report) fn describe_fault_target(
    kind: &str,
    request: Option<&FaultRequest>,
    resolved: Option<&Receipt>,
) -> String {
    if let Some(version_change) = resolved.and_then(Receipt::version_change) {
        return version_change.to_owned();
    }
    let scope = resolved.map(Receipt::scope).unwrap_or_default();
    // A partition between roles has no shape of its own.
    let request = request.filter(|_| scope.cut_from.is_empty());
    roles::targets_with_scope(&describe_nodes_and_shape(kind, request, resolved), &scope)
}

fn describe_nodes_and_shape(
    kind: &str,
    request: Option<&FaultRequest>,
    resolved: Option<&Receipt>,
) -> String {
    if let Some(spine) = request.and_then(|it| it.spine(kind)) {
        return format!("spine {spine}");
    }
    let effect = resolved.map(Receipt::effect).unwrap_or_default();
    let targets = effect.targets.join(", ");
    let joined = resolved.map(Receipt::joined).unwrap_or_default().join(" ");
    if !joined.is_empty() {
        return if targets.is_empty() { joined } else { format!("{targets} by {joined}") };
    }
    let shape = request.and_then(|it| it.shape(kind));
    if !targets.is_empty() {
        return match shape {
            Some(shape) => format!("{shape} {targets}"),
            None => targets,
        };
    }
    if resolved.is_some() && kind == "rounds" {
        return "all nodes".into();
    }
    // A user-defined fault without target nodes applies to the whole cluster.
    if resolved.is_some_and(|it| it.has_commands()) {
        return "all".into();
    }
    if let Some(shape) = shape {
        return shape.to_owned();
    }
    if let Some(n_links) = request.and_then(|it| it.n_links(kind)) {
        return format!("{n_links} links");
    }
    let Some(receipt) = resolved else { return "?".into() };
    let removed = receipt.removed();
    if !effect.down.is_empty() {
        effect.down.join(", ")
    } else if !removed.is_empty() {
        format!("without {}", removed.join(", "))
    } else {
        receipt.describe()
    }
}

fn format_error_counts(stats: &RunStats) -> Option<String> {
    const ERRORS_MAX: usize = 6;
    let shown_errors: Vec<String> = stats
        .errors
        .iter()
        .take(ERRORS_MAX)
        .map(|(kind, n)| format!("{} {}", display_name(kind), format_count(*n)))
        .collect();
    let more = if stats.errors.len() > ERRORS_MAX { ", …" } else { "" };
    (!shown_errors.is_empty()).then(|| format!("errors: {}{more}", shown_errors.join(", ")))
}

fn format_client_and_node_metrics(stats: &RunStats) -> Option<String> {
    let mut facts: Vec<String> = stats
        .clients
        .iter()
        .filter_map(|(counter, value)| match counter.as_str() {
            "retries" => Some(format!("client reconnections {}", format_count(*value))),
            "retried_ok" => {
                (*value > 0).then(|| format!("succeeded after a retry {}", format_count(*value)))
            }
            _ => Some(format!("{} {}", display_name(counter), format_count(*value))),
        })
        .collect();
    if let Some((node, depth)) = stats.node_with_highest_count("queue_depth_max") {
        facts.push(format!(
            "longest request queue {} ({})",
            format_count(depth),
            display_name(node)
        ));
    }
    if let Some((node, time_us)) = stats.node_with_highest_count("slowest_fsync_us") {
        facts.push(format!("slowest fsync {} ms ({})", us_as_millis(time_us), display_name(node)));
    }
    if stats.worst_stall_ms > 0 {
        facts.push(format!("longest harness stall {} ms", format_count(stats.worst_stall_ms)));
    }
    (!facts.is_empty()).then(|| facts.join(", "))
}

/// Formats the TCP retransmits and packet drops of every node, highest first.
fn format_network_metrics(stats: &RunStats) -> Option<String> {
    let per_node = |counter: &str| {
        let mut values: Vec<(&String, u64)> = stats
            .nodes
            .iter()
            .filter_map(|(node, counters)| Some((node, *counters.get(counter)?)))
            .collect();
        // The sort is stable, so nodes with equal counts stay in name order.
        values.light_sort_by_key(|(_, value)| std::cmp::Reverse(*value));
        let values: Vec<String> = values
            .into_iter()
            .map(|(node, value)| format!("{} {}", display_name(node), format_count(value)))
            .collect();
        (!values.is_empty()).then(|| values.join(", "))
    };
    let retransmits = per_node("retransmits").map(|values| format!("tcp retransmits: {values}"));
    let drops = per_node("drops").map(|values| format!("drops: {values}"));
    let facts: Vec<String> = retransmits.into_iter().chain(drops).collect();
    (!facts.is_empty()).then(|| facts.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn describe_fault_target(
        kind: &str,
        request: Option<&Value>,
        resolved: Option<&Value>,
    ) -> String {
        let request = request.cloned().map(Into::into);
        let resolved = resolved.cloned().map(Into::into);
        super::describe_fault_target(kind, request.as_ref(), resolved.as_ref())
    }

    #[test]
    fn a_multi_node_fault_is_described_by_its_nodes_not_its_back_end() {
        let receipt = json!({"back_end": "fuse", "resolved": {"state": {"down": ["n1", "n3"], "disks": {"n1": {"power": "clean"}}}}});
        assert_eq!(
            describe_fault_target(
                "power",
                Some(&json!({"power": {"hits": "all"}})),
                Some(&receipt)
            ),
            "n1, n3"
        );
        let shrunk =
            json!({"back_end": "system", "resolved": {"state": {"removed": ["n2", "n3"]}}});
        assert_eq!(
            describe_fault_target("shrink", Some(&json!({"shrink": {"to": 1}})), Some(&shrunk)),
            "without n2, n3"
        );
        assert_eq!(describe_fault_target("kill", None, None), "?");
    }

    #[test]
    fn the_target_of_a_membership_fault_is_the_nodes_that_joined() {
        let receipt = |resolved: serde_json::Value| json!({ "resolved": resolved });
        let grown = receipt(json!({"state": {"joined": ["n4", "n5"]}}));
        assert_eq!(
            describe_fault_target("grow", Some(&json!({"grow": {"by": 2}})), Some(&grown)),
            "n4 n5"
        );
        let replaced = receipt(
            json!({"node": "n1", "state": {"down": ["n1"], "joined": ["n4"], "removed": ["n1"]}}),
        );
        assert_eq!(describe_fault_target("replace", None, Some(&replaced)), "n1 by n4");
        let whole = receipt(json!({"state": {"commands": [["vacuum", ""]]}}));
        assert_eq!(describe_fault_target("vacuum", None, Some(&whole)), "all");
        let killed = receipt(json!({"node": "n1", "state": {"down": ["n1"]}}));
        assert_eq!(describe_fault_target("kill", None, Some(&killed)), "n1");
    }

    #[test]
    fn all_nodes_that_were_chosen_are_named() {
        let paused = json!({"resolved": {"nodes": ["n4", "n1", "n2"], "state": {"paused": ["n1", "n2", "n4"]}}});
        assert_eq!(
            describe_fault_target(
                "pause",
                Some(&json!({"pause": {"target": "majority"}})),
                Some(&paused)
            ),
            "n4, n1, n2"
        );
        let alone = json!({"partition": {"shape": {"isolate-one": {"target": "minority"}}}});
        assert_eq!(
            describe_fault_target("partition", Some(&alone), Some(&paused)),
            "isolate-one n4, n1, n2"
        );
    }
}
