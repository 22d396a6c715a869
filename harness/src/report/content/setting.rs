//! Identifies the store setting that allows an observed anomaly, and the setting that prevents it.

use serde::Serialize;
use squall_checker::check::{CheckResult, Rule};
use squall_checker::history::History;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::history::operation::OpFunction;
use squall_checker::verdict::Verdict;

use crate::plan::recorded::RecordedPlan;
use crate::report::cause::ViolationDiagnosis;
use crate::report::stats::FaultStats;
use crate::report::witness::files::decisive_transactions;
use crate::report::witness::find_conflicting_operations;
use crate::stores::SystemPlan;
use crate::stores::quorum::{QuorumSettings, VersionSchemeOption};

/// Explanation of an anomaly that the store's configuration permits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::report) struct ConfigurationAdvice {
    /// The setting that allows the anomaly and why, such as `R+W ≤ N (1+1 ≤ 3): …`.
    pub(in crate::report) allows: String,
    /// A configuration that would prevent the anomaly, such as the quorum sizes `--r 2 --w 2`.
    pub(in crate::report) forbids: String,
}

impl ConfigurationAdvice {
    pub(in crate::report) fn describe(&self) -> String {
        format!("cause: {}; use {}", self.allows, self.forbids)
    }

    fn new(allows: impl Into<String>, forbids: impl Into<String>) -> ConfigurationAdvice {
        ConfigurationAdvice { allows: allows.into(), forbids: forbids.into() }
    }
}

/// The anomalies of a run that a setting can explain.
struct ObservedAnomaly {
    /// An operation missed an earlier one.
    has_missed_write: bool,
    has_lost_writes: bool,
    /// A read missed what an earlier read had returned.
    is_between_reads: bool,
    has_clock_faults: bool,
}

/// Returns the system that a history records in its header.
pub(in crate::report) fn recorded_system(header: &HistoryHeader) -> Option<SystemPlan> {
    RecordedPlan::from_header(header)?.system.clone()
}

/// Returns the setting that allows the violation in `result`, if the store is known to have one.
pub(in crate::report) fn find_permissive_setting(
    history: &History,
    result: &CheckResult,
    cause: &ViolationDiagnosis,
    faults: &[FaultStats],
) -> Option<ConfigurationAdvice> {
    let transactions = decisive_transactions(result);
    let mut reported = cause.violations.iter().filter(|it| it.is_reported).map(|it| &it.key);
    let has_missed_sibling =
        reported.any(|key| key.rule == Rule::Siblings && key.kind.as_deref() == Some("lost write"));
    let has_counterexample =
        result.witness.is_some() || transactions.is_some() || has_missed_sibling;
    if result.verdict != Verdict::Invalid || !has_counterexample {
        return None;
    }
    let system = recorded_system(history.header.as_ref()?)?;
    let missed = result
        .witness
        .as_ref()
        .and_then(|it| find_conflicting_operations(history, it)?.contradicted);
    let seen = ObservedAnomaly {
        has_missed_write: missed.is_some()
            || cause.is_stale_read
            || has_missed_sibling
            || transactions.is_some_and(|it| it.anomaly.starts_with("stale read")),
        has_lost_writes: cause.damage.has_lost_writes(),
        is_between_reads: missed.is_some_and(|it| it.f == OpFunction::Read),
        has_clock_faults: faults.iter().any(|it| it.kind == "clock" && it.bit),
    };
    let is_stale = seen.has_missed_write && !seen.has_lost_writes;
    let spec = system.spec();
    if let Some(quorums) = spec.quorums().filter(|it| it.bug.is_none() && seen.has_missed_write) {
        return advise_on_quorums(quorums, &seen);
    }
    if let Some(option) = spec.stale_reads
        && is_stale
        && (seen.has_clock_faults || !option.needs_clock_faults)
    {
        return Some(ConfigurationAdvice::new(option.allows, option.remedy));
    }
    Some(ConfigurationAdvice::new(spec.overruled_setting?, "another value, or a weaker --promises"))
}

fn advise_on_quorums(
    quorum: &QuorumSettings,
    seen: &ObservedAnomaly,
) -> Option<ConfigurationAdvice> {
    let QuorumSettings { n, r, w, .. } = *quorum;
    let majority = n / 2 + 1;
    let mut reasons = Vec::new();
    let mut remedies = Vec::new();
    if r + w <= n {
        reasons.push("R + W ≤ N, so a read can miss a write");
    }
    // A write takes its version from a majority.
    let can_miss_version = quorum.versions == VersionSchemeOption::Quorum && w + majority <= n;
    if can_miss_version && (seen.has_lost_writes || reasons.is_empty()) {
        reasons.push("W is a minority, so a write can lose to an earlier one");
    }
    let majorities = format!("--r {majority} --w {majority}");
    if !reasons.is_empty() {
        remedies.push(majorities.as_str());
    }
    let has_skew = seen.has_clock_faults || !quorum.clock_offset_ms.is_empty();
    let versions = match quorum.versions {
        VersionSchemeOption::WallClock if has_skew => {
            Some("--versions wall-clock misorders writes under clock skew")
        }
        VersionSchemeOption::Hlc if has_skew && !quorum.extras.version_read => {
            Some("--versions hlc can misorder writes under clock skew")
        }
        VersionSchemeOption::CoordinatorLocal => {
            Some("--versions coordinator-local misorders writes through different nodes")
        }
        _ => None,
    };
    if let Some(reason) = versions {
        reasons.push(reason);
        remedies.push("--versions quorum");
    }
    if seen.is_between_reads && !quorum.write_back {
        reasons.push("without write-back, one read can see a value that the next read misses");
        remedies.push("write-back (remove --no-write-back)");
    }
    (!reasons.is_empty())
        .then(|| ConfigurationAdvice::new(reasons.join("; "), remedies.join(" and ")))
}
