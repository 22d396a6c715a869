//! Says what a run tested: the system, the operations and the faults.

use squall_checker::history::mark::HistoryHeader;
use squall_checker::verdict::Verdict;

use super::LIMITS;
use crate::report::Report;
use crate::report::result_summary::SummaryLine;
use crate::report::stats::FaultStats;
use crate::report::text::{
    describe_nodes_and_programs, describe_outcomes, describe_run, has_run_metadata,
};
use crate::support::console::formatting::{
    escape_text, format_fault_count, plural, truncate_chars,
};

pub(super) fn describe_test(report: &Report) -> Vec<SummaryLine> {
    let header = report.header.as_ref().filter(|it| has_run_metadata(it));
    let system = match header {
        Some(header) if !header.system.is_empty() => {
            // The faults name their mechanisms themselves.
            let system = header.system.rsplit_once(", network ").map_or(&*header.system, |it| it.0);
            match header.workload.as_str() {
                "" | "mixed" => escape_text(&format!("{system}, seed {}", header.seed)),
                workload => {
                    escape_text(&format!("{system}, {workload} workload, seed {}", header.seed))
                }
            }
        }
        _ => describe_run(None, &report.numbers),
    };
    let mut facts = describe_nodes_and_programs(report);
    // A valid verdict names the workloads itself.
    if report.judgement.verdict == Verdict::Invalid {
        facts.extend(header.and_then(list_workloads));
    }
    if !report.has_only_drivers() {
        facts.push(describe_outcomes(&report.numbers));
    }
    if header.is_some() || !report.numbers.faults.is_empty() {
        facts.push(truncate_chars(&describe_faults(report), LIMITS.line_chars));
    }
    let mut lines = SummaryLine::new(truncate_chars(&system, LIMITS.line_chars)).followed_by(facts);
    lines.extend(report.evidence.steps.iter().map(SummaryLine::evidence_row));
    lines
}

/// Names the parts of a mixed workload, unless they are all of one kind.
fn list_workloads(header: &HistoryHeader) -> Option<String> {
    let parts = header.workload_parts()?;
    let mut names: Vec<&str> = Vec::new();
    for name in parts.iter().map(|part| part.workload.as_str()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    (names.len() > 1).then(|| escape_text(&format!("workloads: {}", names.join(", "))))
}

/// Counts the faults of each kind, and those that did not go as planned.
fn describe_faults(report: &Report) -> String {
    let refusals = &report.evidence.refusals;
    let accepted = report.numbers.faults.iter().filter(|it| !refusals.contains_key(&it.id));
    let (skipped, mut injected): (Vec<&FaultStats>, Vec<_>) =
        accepted.partition(|it| it.skipped.is_some());
    injected.sort_by_key(|it| {
        (it.kind != "partition", it.kind != "kill", it.kind != "pause", &it.kind)
    });
    let kinds: Vec<String> =
        injected.chunk_by(|one, other| one.kind == other.kind).map(describe_kind).collect();
    let mut text = match kinds.is_empty() {
        true => "no faults".to_owned(),
        false => format!("faults: {}", kinds.join(", ")),
    };
    let (unverified, probed): (Vec<&FaultStats>, Vec<_>) =
        injected.iter().partition(|it| it.is_unverified());
    let exceptions = [
        (probed.iter().filter(|it| !it.bit).count(), "without a confirmed effect"),
        (probed.iter().filter(|it| !it.healed).count(), "without a confirmed heal"),
        (unverified.len(), "not verified"),
        (refusals.len(), "more rejected by the store"),
        (skipped.len(), "more skipped"),
    ];
    for (count, what) in exceptions.into_iter().filter(|(count, _)| *count > 0) {
        text += &format!("; {count} {what}");
    }
    text
}

/// Counts `faults`, which are of one kind, as in `3 partitions (iptables)`.
fn describe_kind(faults: &[&FaultStats]) -> String {
    let count = faults.len() as u64;
    let counted = match faults[0].kind.as_str() {
        "clock" => plural(count, "clock skew"),
        "delay" => plural(count, "link delay"),
        "rate" => plural(count, "bandwidth limit"),
        "loss" => plural(count, "lossy link"),
        "reset" => plural(count, "TCP reset"),
        "power" => plural(count, "power failure"),
        "torn" => plural(count, "torn write"),
        "fsync" => plural(count, "fsync failure"),
        "wipe" => plural(count, "disk wipe"),
        "transfer" => plural(count, "leader transfer"),
        "membership" => plural(count, "membership change"),
        kind => format_fault_count(count, &escape_text(kind)),
    };
    let back_end = faults.iter().find_map(|it| it.resolved.as_ref()?.back_end());
    let mechanism = match back_end {
        Some("iptables-nft" | "iptables-legacy") => "iptables",
        Some(name @ ("nftables" | "netem")) => name,
        Some("relay") if faults[0].kind == "partition" => "TCP relay",
        Some("policy-rules") => "routing rules",
        Some("switch") if faults[0].kind == "partition" => "user-space switch",
        Some(name) if faults[0].kind == "partition" && !name.is_empty() => name,
        _ => return counted,
    };
    format!("{counted} ({})", escape_text(mechanism))
}
