//! Reads the result of one zoo run, a separate `squall run` process, and determines which checkers
//! detected a violation.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Serialize;
use squall_checker::verdict::Verdict;

use super::rounds::ZooFaultSet;
use crate::results::saved_verdict::{SavedFinding, SavedVerdict, read_last_error_line};

/// The kind of checker that detected a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum DetectorKind {
    /// A checker of the client history.
    History,
    /// A checker of the nodes' internal event traces.
    Trace,
    /// The liveness check: the cluster made no progress after the heal.
    Liveness,
    /// The crash check: a node exited unexpectedly.
    Crash,
}

impl DetectorKind {
    pub(super) const ALL: [DetectorKind; 4] =
        [DetectorKind::History, DetectorKind::Trace, DetectorKind::Liveness, DetectorKind::Crash];

    pub(super) fn name(self) -> &'static str {
        match self {
            DetectorKind::History => "history",
            DetectorKind::Trace => "trace",
            DetectorKind::Liveness => "liveness",
            DetectorKind::Crash => "crash",
        }
    }
}

/// The result of one zoo run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ZooRunOutcome {
    /// The run's verdict, or `None` if it wrote none.
    pub(super) verdict: Option<Verdict>,
    /// Kinds of checker that reported a violation.
    pub(super) detectors: BTreeSet<DetectorKind>,
    /// Names of the violated rules, such as `linearizability` or `trace T8`.
    pub(super) rules: BTreeSet<String>,
    /// Whether a violation would also have been reported without the nodes' traces.
    pub(super) found_without_traces: bool,
    /// The run's final error message, if it wrote no verdict.
    pub(super) last_error: String,
}

/// The settings of one run: the planted bug or bug-free control to test (by index), the faults to
/// inject and the seed.
pub(super) struct ZooRunSpec {
    pub(super) subject: usize,
    pub(super) faults: ZooFaultSet,
    pub(super) seed: u64,
}

/// Reads the outcome of the latest run in `out`.
pub(super) fn read_outcome(out: &Path) -> ZooRunOutcome {
    let Some(stored) = SavedVerdict::from_latest_run(out) else {
        return ZooRunOutcome {
            verdict: None,
            detectors: BTreeSet::new(),
            rules: BTreeSet::new(),
            found_without_traces: false,
            last_error: read_last_error_line(out),
        };
    };
    ZooRunOutcome {
        verdict: Some(stored.verdict),
        detectors: stored.violations().map(detector_kind).collect(),
        rules: stored.violations().map(|finding| finding.rule.to_string()).collect(),
        // Only trace rules read the traces.
        found_without_traces: stored.violations().any(|finding| !finding.rule.is_about_traces()),
        last_error: String::new(),
    }
}

fn detector_kind(finding: &SavedFinding) -> DetectorKind {
    match finding.class.as_deref() {
        Some("liveness") => DetectorKind::Liveness,
        Some("crash") => DetectorKind::Crash,
        _ if finding.rule.is_about_traces() => DetectorKind::Trace,
        _ => DetectorKind::History,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::results::RunDirectory;

    fn outcome_from_json(verdict: &str) -> ZooRunOutcome {
        let out = tempfile::tempdir().unwrap();
        let dir = RunDirectory::create(out.path(), "raft", 7).unwrap();
        fs::write(dir.history(), "").unwrap();
        fs::write(dir.verdict(), verdict).unwrap();
        fs::write(out.path().join("says.txt"), "seed 7\nerror: no namespace\nhint: …\n").unwrap();
        read_outcome(out.path())
    }

    #[test]
    fn reports_the_detectors_and_the_violated_rules() {
        let found = outcome_from_json(
            r#"{"verdict":"invalid","findings":[
            {"rule":"trace T8","verdict":"invalid","class":"safety","message":"m"},
            {"rule":"linearizability","verdict":"invalid","class":"safety","message":"m"},
            {"rule":"readiness","verdict":"invalid","class":"liveness","message":"m"},
            {"rule":"vacuity","verdict":"vacuous","message":"m"}]}"#,
        );
        assert_eq!(found.verdict, Some(Verdict::Invalid));
        let names: Vec<&str> = found.detectors.iter().map(|oracle| oracle.name()).collect();
        assert_eq!(names, ["history", "trace", "liveness"]);
        assert_eq!(
            found.rules.into_iter().collect::<Vec<_>>(),
            ["linearizability", "readiness", "trace T8"]
        );
        assert!(found.found_without_traces);
        let inside = outcome_from_json(
            r#"{"verdict":"invalid","findings":[
            {"rule":"trace T15","verdict":"invalid","class":"liveness","message":"m"}]}"#,
        );
        assert!(!inside.found_without_traces, "others' stores do not write traces");
    }

    #[test]
    fn a_run_without_a_verdict_is_none() {
        let none = outcome_from_json("half a fi");
        assert_eq!((none.verdict, none.last_error.as_str()), (None, "no namespace"));
    }
}
