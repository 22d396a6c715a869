//! Reads the result of one zoo run, a separate `squall run` process, and determines which checkers
//! detected a violation.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Serialize;
use squall_checker::verdict::Verdict;

use super::rounds::Faults;
use crate::results::left::{Finding, Left, last_words};

/// The kind of checker that detected a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Oracle {
    /// A checker of the client history.
    History,
    /// A checker of the nodes' internal event traces.
    Trace,
    /// The liveness check: the cluster made no progress after the heal.
    Liveness,
    /// The crash check: a node exited unexpectedly.
    Crash,
}

impl Oracle {
    pub(super) const ALL: [Oracle; 4] =
        [Oracle::History, Oracle::Trace, Oracle::Liveness, Oracle::Crash];

    pub(super) fn name(self) -> &'static str {
        match self {
            Oracle::History => "history",
            Oracle::Trace => "trace",
            Oracle::Liveness => "liveness",
            Oracle::Crash => "crash",
        }
    }
}

/// The result of one zoo run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    /// The run's verdict, or `None` if it wrote none.
    pub(super) verdict: Option<Verdict>,
    /// Kinds of checker that reported a violation.
    pub(super) oracles: BTreeSet<Oracle>,
    /// Names of the violated rules, such as `linearizability` or `trace T8`.
    pub(super) rules: BTreeSet<String>,
    /// Whether a violation would also have been reported without the nodes' traces.
    pub(super) shows_without_traces: bool,
    /// The run's final error message, if it wrote no verdict.
    pub(super) last_words: String,
}

/// The subject, fault selection and seed of a zoo run.
pub(super) struct Turn {
    pub(super) subject: usize,
    pub(super) faults: Faults,
    pub(super) seed: u64,
}

/// Reads the outcome of the latest run in `out`.
pub(super) fn outcome(out: &Path) -> Outcome {
    let Some(left) = Left::by_last_run_in(out) else {
        return Outcome {
            verdict: None,
            oracles: BTreeSet::new(),
            rules: BTreeSet::new(),
            shows_without_traces: false,
            last_words: last_words(out),
        };
    };
    Outcome {
        verdict: Some(left.verdict),
        oracles: left.violations().map(oracle).collect(),
        rules: left.violations().map(|finding| finding.rule.clone()).collect(),
        // Only trace rules read the traces.
        shows_without_traces: left.violations().any(|finding| !finding.is_of_traces()),
        last_words: String::new(),
    }
}

fn oracle(finding: &Finding) -> Oracle {
    match finding.class.as_deref() {
        Some("liveness") => Oracle::Liveness,
        Some("crash") => Oracle::Crash,
        _ if finding.is_of_traces() => Oracle::Trace,
        _ => Oracle::History,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::results::RunFolder;

    fn of(verdict: &str) -> Outcome {
        let out = tempfile::tempdir().unwrap();
        let folder = RunFolder::create(out.path(), "raft", 7).unwrap();
        fs::write(folder.history(), "").unwrap();
        fs::write(folder.verdict(), verdict).unwrap();
        fs::write(out.path().join("says.txt"), "seed 7\nerror: no namespace\nhint: …\n").unwrap();
        outcome(out.path())
    }

    #[test]
    fn tells_who_noticed_and_by_which_rule() {
        let found = of(r#"{"verdict":"invalid","findings":[
            {"rule":"trace T8","verdict":"invalid","class":"safety","message":"m"},
            {"rule":"linearizability","verdict":"invalid","class":"safety","message":"m"},
            {"rule":"readiness","verdict":"invalid","class":"liveness","message":"m"},
            {"rule":"vacuity","verdict":"vacuous","message":"m"}]}"#);
        assert_eq!(found.verdict, Some(Verdict::Invalid));
        let names: Vec<&str> = found.oracles.iter().map(|oracle| oracle.name()).collect();
        assert_eq!(names, ["history", "trace", "liveness"]);
        assert_eq!(
            found.rules.into_iter().collect::<Vec<_>>(),
            ["linearizability", "readiness", "trace T8"]
        );
        assert!(found.shows_without_traces);
        let inside = of(r#"{"verdict":"invalid","findings":[
            {"rule":"trace T15","verdict":"invalid","class":"liveness","message":"m"}]}"#);
        assert!(!inside.shows_without_traces, "others' stores do not write traces");
    }

    #[test]
    fn a_run_without_a_verdict_is_none() {
        let none = of("half a fi");
        assert_eq!((none.verdict, none.last_words.as_str()), (None, "error: no namespace"));
    }
}
