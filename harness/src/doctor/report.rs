//! Defines the report of `squall doctor`: one finding per feature, and whether a basic run is
//! possible.
//!
//! Fields and findings have a fixed order, so that two reports can be compared with `diff`. Feature
//! names are strings, so that a report from a newer version can still be parsed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::host::Host;
use super::mechanism::{Feature, Need};
use super::mend::{self, Explanation};
use super::probe::ProbeOutcome;
use super::supervise::Answer;

/// The host's capabilities, as printed by `squall doctor --json` and stored with every run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Version of the report format.
    pub squall_doctor: u32,
    /// True if this host supports a run with partitions, kills and pauses.
    pub can_run: bool,
    /// Names of the missing features, with alternatives joined by ` or `. Empty if `can_run`.
    pub missing: Vec<String>,
    /// Host settings that can explain probe failures.
    pub host: Host,
    /// One finding per feature, in the order of `Feature::ALL`.
    pub findings: Vec<Finding>,
    /// Time taken by all probes, in ms.
    pub took_ms: u64,
}

/// The probe result for one feature, shown as one line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Name of the feature.
    pub mechanism: String,
    /// True if the probe succeeded.
    pub works: bool,
    /// Whether a basic run requires the feature.
    pub need: Need,
    /// Short description of what the feature is used for.
    pub purpose: String,
    /// The variant, controllers or version found, or else the reason for the failure.
    pub detail: String,
    /// The failed feature that prevented testing this one.
    pub blocked_by: Option<String>,
    /// Suggested fixes; empty if the feature works or no fix is known.
    pub mends: Vec<Mend>,
    /// Duration of the probe, in ms.
    pub took_ms: u64,
}

/// A suggested fix for a feature that does not work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mend {
    /// One-line explanation of why the command helps.
    pub why: String,
    /// Shell command, ready to paste.
    pub command: String,
}

impl Report {
    /// Returns true if `feature` was probed and works.
    pub fn works(&self, mechanism: Feature) -> bool {
        self.finding(mechanism).is_some_and(|finding| finding.works)
    }

    /// Returns the finding for `feature`, or `None` if the report predates that feature.
    pub fn finding(&self, mechanism: Feature) -> Option<&Finding> {
        self.findings.iter().find(|finding| finding.mechanism == mechanism.name())
    }

    /// Returns the exit code of `squall doctor`: 0, or 255 if a basic run is impossible
    /// (architecture.md section 4).
    pub fn exit_code(&self) -> u8 {
        if self.can_run { 0 } else { 255 }
    }
}

pub(super) fn finding(mechanism: Feature, answer: Answer, host: &Host) -> Finding {
    let (works, explanation) = match answer.outcome {
        ProbeOutcome::Works { detail } => {
            (true, Explanation { reason: detail, blocked_by: None, mends: Vec::new() })
        }
        ProbeOutcome::Fails(failure) => (false, mend::explain(mechanism, &failure, host)),
    };
    Finding {
        mechanism: mechanism.name().to_owned(),
        works,
        need: mechanism.need(),
        purpose: mechanism.purpose().to_owned(),
        detail: explanation.reason,
        blocked_by: explanation.blocked_by.map(|blocker| blocker.name().to_owned()),
        mends: explanation.mends,
        took_ms: whole_ms(answer.took),
    }
}

pub(super) fn conclude(host: Host, findings: Vec<Finding>, took: Duration) -> Report {
    let all = missing(&findings, |_| false);
    // Omit features that went untested because of another failure; report only that root cause.
    let fails =
        |name: &str| findings.iter().any(|finding| finding.mechanism == name && !finding.works);
    let causes = missing(&findings, |finding| finding.blocked_by.as_deref().is_some_and(fails));
    Report {
        squall_doctor: 1,
        can_run: all.is_empty(),
        missing: if causes.is_empty() { all } else { causes },
        host,
        findings,
        took_ms: whole_ms(took),
    }
}

/// Returns the failed required features, and the groups of alternatives in which none works.
/// Findings for which `excused` is true count as working.
fn missing(findings: &[Finding], excused: impl Fn(&Finding) -> bool) -> Vec<String> {
    let mut missing = Vec::new();
    for group in [Need::OneForIsolation, Need::OneForPartitions] {
        let members: Vec<_> = findings.iter().filter(|finding| finding.need == group).collect();
        if !members.iter().any(|finding| finding.works || excused(finding)) {
            missing.push(
                members
                    .iter()
                    .map(|finding| finding.mechanism.as_str())
                    .collect::<Vec<_>>()
                    .join(" or "),
            );
        }
    }
    let required = findings
        .iter()
        .filter(|finding| finding.need == Need::Required && !finding.works && !excused(finding));
    missing.extend(required.map(|finding| finding.mechanism.clone()));
    missing
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report_with_broken(broken: &[(Feature, Option<Feature>)]) -> Report {
        let findings = Feature::ALL.iter().map(|mechanism| {
            let failure = broken.iter().find(|(name, _)| name == mechanism);
            Finding {
                mechanism: mechanism.name().to_owned(),
                works: failure.is_none(),
                need: mechanism.need(),
                purpose: String::new(),
                detail: String::new(),
                blocked_by: failure
                    .and_then(|(_, blocker)| *blocker)
                    .map(|blocker| blocker.name().to_owned()),
                mends: Vec::new(),
                took_ms: 0,
            }
        });
        conclude(Host::default(), findings.collect(), Duration::ZERO)
    }

    fn check(broken: &[Feature], expected: &[&str]) {
        let broken: Vec<_> = broken.iter().map(|mechanism| (*mechanism, None)).collect();
        let report = report_with_broken(&broken);
        assert_eq!(report.missing, expected);
        assert_eq!(report.can_run, expected.is_empty());
        assert_eq!(report.exit_code(), if expected.is_empty() { 0 } else { 255 });
    }

    #[test]
    fn an_optional_mechanism_never_stops_the_main_job() {
        let optional: Vec<_> = Feature::ALL
            .iter()
            .copied()
            .filter(|mechanism| mechanism.need() == Need::Optional)
            .collect();
        check(&optional, &[]);
    }

    #[test]
    fn one_partition_back_end_and_one_isolation_are_enough() {
        use Feature::*;
        check(&[UserNamespace, IptablesLegacy, IptablesNft, Nftables], &[]);
        check(
            &[IptablesLegacy, IptablesNft, Nftables, PolicyRules],
            &["iptables-legacy or iptables-nft or nftables or policy-rules"],
        );
    }

    #[test]
    fn a_missing_required_mechanism_is_named() {
        check(&[Feature::Pidfd, Feature::Netem], &["pidfd"]);
    }

    #[test]
    fn what_was_not_tried_is_left_to_its_cause() {
        let report = report_with_broken(&[
            (Feature::PidNamespace, None),
            (Feature::Forwarding, Some(Feature::PidNamespace)),
        ]);
        assert_eq!((report.can_run, report.missing), (false, vec!["pid-namespace".to_owned()]));
    }

    #[test]
    fn what_was_not_tried_still_stops_the_main_job_if_its_cause_is_gone() {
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
        assert_eq!(serde_json::from_str::<Report>(&text).unwrap(), report);
    }
}
