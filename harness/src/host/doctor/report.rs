//! Defines the report of `squall doctor`: one finding per feature, and whether a basic run is
//! possible.
//!
//! Fields and findings have a fixed order, so that two reports can be compared with `diff`. Feature
//! names are strings, so that a report from a newer version can still be parsed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::feature::{Feature, FeatureRequirement};
use super::host::HostSettings;
use super::probe::ProbeOutcome;
use super::remedy::{self, FailureDiagnosis};
use super::supervise::ProbeOutcomeWithDuration;

/// The host's capabilities, as printed by `squall doctor --json` and stored with every run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoctorReport {
    /// Version number of the report's JSON format. The field's name identifies the file as a
    /// `squall doctor` report.
    pub squall_doctor: u32,
    /// True if this host supports a run with partitions, kills and pauses.
    pub can_run: bool,
    /// Names of the missing features, with alternatives joined by ` or `. Empty if `can_run`.
    pub missing: Vec<String>,
    /// Host settings that can explain probe failures.
    pub host: HostSettings,
    /// One finding per feature, in the order of `Feature::ALL`.
    pub findings: Vec<FeatureFinding>,
    /// Time taken by all probes, in ms.
    pub took_ms: u64,
}

/// The probe result for one feature, shown as one line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureFinding {
    /// Name of the probed host feature, such as `user-namespace`.
    pub mechanism: String,
    /// True if the probe succeeded.
    pub works: bool,
    /// Whether the feature is required for a run with partitions, kills and pauses, is one of
    /// several alternatives, or is optional.
    pub need: FeatureRequirement,
    /// Short description of what the feature is used for.
    pub purpose: String,
    /// If the feature works, what the probe found, such as a version or the cgroup controllers.
    /// Otherwise, the reason for the failure.
    pub detail: String,
    /// The failed feature that prevented testing this one.
    pub blocked_by: Option<String>,
    /// Suggested fixes; empty if the feature works or no fix is known.
    pub mends: Vec<HostRemedy>,
    /// Duration of the probe, in ms.
    pub took_ms: u64,
}

/// A suggested fix for a feature that does not work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRemedy {
    /// One-line explanation of why the command helps.
    pub why: String,
    /// Shell command, ready to paste.
    pub command: String,
}

impl DoctorReport {
    /// Returns true if `feature` was probed and works.
    pub fn works(&self, feature: Feature) -> bool {
        self.finding(feature).is_some_and(|finding| finding.works)
    }

    /// Returns the finding for `feature`, or `None` if the report predates that feature.
    pub fn finding(&self, feature: Feature) -> Option<&FeatureFinding> {
        self.findings.iter().find(|finding| finding.mechanism == feature.name())
    }

    /// Returns the exit code of `squall doctor`: 0, or 255 if a basic run is impossible
    /// (architecture.md section 4).
    pub fn exit_code(&self) -> u8 {
        if self.can_run { 0 } else { 255 }
    }
}

pub(super) fn build_finding(
    feature: Feature,
    timed_outcome: ProbeOutcomeWithDuration,
    host: &HostSettings,
) -> FeatureFinding {
    let (works, diagnosis) = match timed_outcome.outcome {
        ProbeOutcome::Works { detail } => {
            (true, FailureDiagnosis { reason: detail, blocked_by: None, remedies: Vec::new() })
        }
        ProbeOutcome::Fails(failure) => (false, remedy::diagnose(feature, &failure, host)),
    };
    FeatureFinding {
        mechanism: feature.name().to_owned(),
        works,
        need: feature.need(),
        purpose: feature.purpose().to_owned(),
        detail: diagnosis.reason,
        blocked_by: diagnosis.blocked_by.map(|blocker| blocker.name().to_owned()),
        mends: diagnosis.remedies,
        took_ms: saturating_millis(timed_outcome.took),
    }
}

pub(super) fn build_report(
    host: HostSettings,
    findings: Vec<FeatureFinding>,
    took: Duration,
) -> DoctorReport {
    let all_missing = missing_required_features(&findings, |_| false);
    // Omit features that went untested because of another failure; report only that root cause.
    let fails =
        |name: &str| findings.iter().any(|finding| finding.mechanism == name && !finding.works);
    let root_causes = missing_required_features(&findings, |finding| {
        finding.blocked_by.as_deref().is_some_and(fails)
    });
    DoctorReport {
        squall_doctor: 1,
        can_run: all_missing.is_empty(),
        missing: if root_causes.is_empty() { all_missing } else { root_causes },
        host,
        findings,
        took_ms: saturating_millis(took),
    }
}

/// Returns the names of the required features that do not work. If any one of several features
/// would do and none works, they form one entry, `a or b`.
///
/// A feature for which `counts_as_working` returns `true` is never missing.
fn missing_required_features(
    findings: &[FeatureFinding],
    counts_as_working: impl Fn(&FeatureFinding) -> bool,
) -> Vec<String> {
    let mut missing = Vec::new();
    for group in [FeatureRequirement::OneForIsolation, FeatureRequirement::OneForPartitions] {
        let members: Vec<_> = findings.iter().filter(|finding| finding.need == group).collect();
        if !members.iter().any(|finding| finding.works || counts_as_working(finding)) {
            missing.push(
                members
                    .iter()
                    .map(|finding| finding.mechanism.as_str())
                    .collect::<Vec<_>>()
                    .join(" or "),
            );
        }
    }
    let required = findings.iter().filter(|finding| {
        finding.need == FeatureRequirement::Required
            && !finding.works
            && !counts_as_working(finding)
    });
    missing.extend(required.map(|finding| finding.mechanism.clone()));
    missing
}

fn saturating_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report_with_broken(broken: &[(Feature, Option<Feature>)]) -> DoctorReport {
        let findings = Feature::ALL.iter().map(|feature| {
            let failure = broken.iter().find(|(name, _)| name == feature);
            FeatureFinding {
                mechanism: feature.name().to_owned(),
                works: failure.is_none(),
                need: feature.need(),
                purpose: String::new(),
                detail: String::new(),
                blocked_by: failure
                    .and_then(|(_, blocker)| *blocker)
                    .map(|blocker| blocker.name().to_owned()),
                mends: Vec::new(),
                took_ms: 0,
            }
        });
        build_report(HostSettings::default(), findings.collect(), Duration::ZERO)
    }

    fn assert_missing(broken: &[Feature], expected: &[&str]) {
        let broken: Vec<_> = broken.iter().map(|feature| (*feature, None)).collect();
        let report = report_with_broken(&broken);
        assert_eq!(report.missing, expected);
        assert_eq!(report.can_run, expected.is_empty());
        assert_eq!(report.exit_code(), if expected.is_empty() { 0 } else { 255 });
    }

    #[test]
    fn an_optional_feature_never_prevents_a_run() {
        let optional: Vec<_> = Feature::ALL
            .iter()
            .copied()
            .filter(|feature| feature.need() == FeatureRequirement::Optional)
            .collect();
        assert_missing(&optional, &[]);
    }

    #[test]
    fn one_partition_back_end_and_one_isolation_are_enough() {
        use Feature::*;
        assert_missing(&[UserNamespace, IptablesLegacy, IptablesNft, Nftables], &[]);
        assert_missing(
            &[IptablesLegacy, IptablesNft, Nftables, PolicyRules],
            &["iptables-legacy or iptables-nft or nftables or policy-rules"],
        );
    }

    #[test]
    fn a_missing_required_feature_is_named() {
        assert_missing(&[Feature::Pidfd, Feature::Netem], &["pidfd"]);
    }

    #[test]
    fn an_untested_feature_is_reported_by_its_root_cause() {
        let report = report_with_broken(&[
            (Feature::PidNamespace, None),
            (Feature::Forwarding, Some(Feature::PidNamespace)),
        ]);
        assert_eq!((report.can_run, report.missing), (false, vec!["pid-namespace".to_owned()]));
    }

    #[test]
    fn an_untested_feature_prevents_a_run_even_if_its_blocker_works() {
        let report = report_with_broken(&[(Feature::Veth, Some(Feature::UserNamespace))]);
        assert_eq!((report.can_run, report.missing), (false, vec!["veth".to_owned()]));
    }

    #[test]
    fn a_stored_report_reads_back_the_same() {
        let report = report_with_broken(&[(Feature::Veth, Some(Feature::UserNamespace))]);
        let text = serde_json::to_string(&report).unwrap();
        assert!(
            text.starts_with(
                r#"{"squall_doctor":1,"can_run":false,"missing":["veth"],"host":{"kernel":"#
            ),
            "{text}"
        );
        assert_eq!(serde_json::from_str::<DoctorReport>(&text).unwrap(), report);
    }
}
