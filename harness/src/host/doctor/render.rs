//! Renders the doctor's report as plain text: the overall result, one line per feature, then the
//! suggested commands. It uses no colour.

use std::fmt::Write;

use super::report::{DoctorReport, FeatureFinding, HostRemedy};

/// Returns the report as text, with a newline after every line.
pub fn render(report: &DoctorReport) -> String {
    let mut text = String::new();
    write_report(&mut text, report).expect("writing to a string cannot fail");
    text
}

fn write_report(text: &mut String, report: &DoctorReport) -> std::fmt::Result {
    write_headline(text, report)?;
    write_table(text, &report.findings)?;
    write_remedies(text, &report.findings)
}

fn write_headline(text: &mut String, report: &DoctorReport) -> std::fmt::Result {
    let host = &report.host;
    let container = host
        .container
        .as_ref()
        .map(|name| format!(", in a container ({name})"))
        .unwrap_or_default();
    let environment = format!(
        "Linux {}, uid {}{container}; {} probes in {} ms",
        host.kernel,
        host.euid,
        report.findings.len(),
        report.took_ms
    );
    if report.can_run {
        writeln!(text, "OK  partitions, kills and pauses work on this machine ({environment})\n")
    } else {
        writeln!(
            text,
            "CANNOT RUN  in the sandbox; missing: {} ({environment})\n",
            report.missing.join(", ")
        )
    }
}

fn write_table(text: &mut String, findings: &[FeatureFinding]) -> std::fmt::Result {
    let name_width = column_width(findings, |finding| &finding.mechanism);
    let need_width = column_width(findings, |finding| finding.need.label());
    let purpose_width = column_width(findings, |finding| &finding.purpose);
    for finding in findings {
        let works = if finding.works { "yes" } else { "no" };
        let line = format!(
            "{works:<3}  {:<name_width$}  {:<need_width$}  {:<purpose_width$}  {}",
            finding.mechanism,
            finding.need.label(),
            finding.purpose,
            finding.detail
        );
        writeln!(text, "{}", line.trim_end())?;
    }
    Ok(())
}

fn column_width<'a>(
    findings: &'a [FeatureFinding],
    column: impl Fn(&'a FeatureFinding) -> &'a str,
) -> usize {
    findings.iter().map(|finding| column(finding).chars().count()).max().unwrap_or(0)
}

/// Writes each distinct remedy once, with all the features that it fixes.
fn write_remedies(text: &mut String, findings: &[FeatureFinding]) -> std::fmt::Result {
    let mut distinct: Vec<(&HostRemedy, Vec<&str>)> = Vec::new();
    for finding in findings {
        for remedy in &finding.mends {
            match distinct.iter_mut().find(|(known, _)| *known == remedy) {
                Some((_, names)) => names.push(&finding.mechanism),
                None => distinct.push((remedy, vec![&finding.mechanism])),
            }
        }
    }
    if !distinct.is_empty() {
        writeln!(text, "\nto fix:")?;
    }
    for (remedy, names) in distinct {
        writeln!(text, "  {}: {}\n      {}", names.join(", "), remedy.why, remedy.command)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::doctor::{FeatureRequirement, HostSettings};

    fn finding(
        feature: &str,
        need: FeatureRequirement,
        detail: &str,
        remedies: &[(&str, &str)],
    ) -> FeatureFinding {
        FeatureFinding {
            mechanism: feature.to_owned(),
            works: remedies.is_empty(),
            need,
            purpose: "what for".to_owned(),
            detail: detail.to_owned(),
            blocked_by: None,
            mends: remedies
                .iter()
                .map(|(why, command)| HostRemedy {
                    why: (*why).to_owned(),
                    command: (*command).to_owned(),
                })
                .collect(),
            took_ms: 1,
        }
    }

    #[test]
    fn prints_the_result_then_the_features_then_each_remedy_once() {
        let install = [("iptables is not installed", "apt-get install iptables")];
        let report = DoctorReport {
            squall_doctor: 1,
            can_run: false,
            missing: vec!["pidfd".to_owned(), "veth".to_owned()],
            host: HostSettings {
                kernel: "6.1.0".to_owned(),
                euid: 1000,
                ..HostSettings::default()
            },
            findings: vec![
                finding(
                    "user-namespace",
                    FeatureRequirement::OneForIsolation,
                    "own id mapped",
                    &[],
                ),
                finding(
                    "iptables-legacy",
                    FeatureRequirement::OneForPartitions,
                    "iptables-legacy-restore is missing",
                    &install,
                ),
                finding(
                    "iptables-nft",
                    FeatureRequirement::OneForPartitions,
                    "iptables-nft-restore is missing",
                    &install,
                ),
            ],
            took_ms: 90,
        };
        insta::assert_snapshot!(render(&report), @"
        CANNOT RUN  in the sandbox; missing: pidfd, veth (Linux 6.1.0, uid 1000; 3 probes in 90 ms)

        yes  user-namespace   one of these (isolation)   what for  own id mapped
        no   iptables-legacy  one of these (partitions)  what for  iptables-legacy-restore is missing
        no   iptables-nft     one of these (partitions)  what for  iptables-nft-restore is missing

        to fix:
          iptables-legacy, iptables-nft: iptables is not installed
              apt-get install iptables
        ");
    }
}
