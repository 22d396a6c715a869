//! The account of a job: what it planned, what ran, what was conclusive, and which faults took
//! effect. Every job derives its conclusion from this account, and every output format renders it.

use std::collections::{BTreeMap, BTreeSet};

use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use crate::results::fault_family::{COMMON_FAMILIES, families_of};
use crate::support::console::formatting::{escape_text, format_count, plural};

/// What a job, or a part of one, has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobAccount {
    /// Whether the job has not reached its end. The end of its time budget is a normal end.
    pub(crate) interrupted: bool,
    /// Whether an error, such as an unhealthy cluster, is why it has not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) halted: bool,
    /// The number of runs that the job needs, unless only a time budget limits it.
    pub(crate) planned: Option<u64>,
    pub(crate) ran: u64,
    /// The number of runs that were valid or had a violation.
    pub(crate) conclusive: u64,
    /// The fault families that took effect in a conclusive run.
    tested: BTreeSet<String>,
    /// In a job with several systems or settings, the families that only some of them got.
    partly_tested: BTreeSet<String>,
    not_tested: Vec<String>,
    /// The workloads that at least one run skipped, because the store did not serve them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) skipped_workloads: BTreeSet<String>,
    /// The notes on crashes that were no violation, by their keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) crash_notes: BTreeMap<String, String>,
    /// The message of a run whose violation rested on a guess.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) guess: Option<String>,
}

impl Default for JobAccount {
    fn default() -> JobAccount {
        JobAccount {
            interrupted: false,
            halted: false,
            planned: None,
            ran: 0,
            conclusive: 0,
            tested: BTreeSet::new(),
            partly_tested: BTreeSet::new(),
            not_tested: COMMON_FAMILIES.map(String::from).into(),
            skipped_workloads: BTreeSet::new(),
            crash_notes: BTreeMap::new(),
            guess: None,
        }
    }
}

impl JobAccount {
    /// Adds `ran` runs. The `fault_kinds` that took effect in them count only if some were
    /// `conclusive`.
    pub(crate) fn add_runs<'a>(
        &mut self,
        ran: u64,
        conclusive: u64,
        fault_kinds: impl IntoIterator<Item = &'a String>,
    ) {
        (self.ran, self.conclusive) = (self.ran + ran, self.conclusive + conclusive);
        for kind in fault_kinds.into_iter().filter(|_| conclusive > 0) {
            self.tested.extend(families_of(kind).into_iter().map(String::from));
        }
        self.not_tested.retain(|family| !self.tested.contains(family));
    }

    /// Combines the accounts of the systems or settings of one job. A fault family counts as tested
    /// only if all of them got it.
    pub(crate) fn combine(parts: &[JobAccount]) -> JobAccount {
        let mut sum = JobAccount::default();
        for part in parts {
            sum.add_runs(part.ran, part.conclusive, &part.tested);
            sum.guess = sum.guess.or(part.guess.clone());
            sum.crash_notes.extend(part.crash_notes.clone());
            sum.skipped_workloads.extend(part.skipped_workloads.iter().cloned());
        }
        let is_common = |family: &String| parts.iter().all(|part| part.tested.contains(family));
        (sum.tested, sum.partly_tested) = sum.tested.into_iter().partition(is_common);
        sum
    }

    /// Returns whether the job may be presented as a success: it finished, and tested something.
    pub(crate) fn supports_success(&self) -> bool {
        !self.interrupted && self.conclusive > 0 && self.guess.is_none()
    }

    /// Returns `verdict`, or `Unknown` if that would be an unearned `Valid`.
    pub(crate) fn limit_verdict(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Verdict::Valid if !self.supports_success() => Verdict::Unknown,
            verdict => verdict,
        }
    }

    /// Returns what every output of an interrupted job begins with, such as `interrupted after 3 of
    /// 24 runs`.
    pub(crate) fn describe_interruption(&self) -> Option<String> {
        let how = if self.halted { "stopped by an error" } else { "interrupted" };
        self.interrupted.then(|| match self.planned.filter(|planned| *planned > self.ran) {
            Some(all) => {
                format!("{how} after {} of {}", format_count(self.ran), plural(all, "run"))
            }
            None => format!("{how} after {}", plural(self.ran, "run")),
        })
    }

    pub(crate) fn has_tested(&self, family: &str) -> bool {
        self.tested.contains(family)
    }

    /// Lists the fault families that were tested, or returns `None` if there are none.
    pub(crate) fn list_tested(&self) -> Option<String> {
        (!self.tested.is_empty()).then(|| list_families(&self.tested))
    }

    /// Names the fault families that were tested, those that were not, and the skipped workloads.
    pub(crate) fn describe_coverage(&self) -> String {
        let skipped = Vec::from_iter(self.skipped_workloads.iter().map(String::as_str)).join(", ");
        let none = if self.partly_tested.is_empty() { "none" } else { "none throughout" };
        let lists = [
            ("faults tested", self.list_tested().unwrap_or_else(|| none.into())),
            ("tested only with some systems or settings", list_families(&self.partly_tested)),
            ("not tested", list_families(&self.not_tested)),
            ("workloads that runs skipped", escape_text(&skipped)),
        ];
        let lists = lists.iter().filter(|(_, list)| !list.is_empty());
        lists.map(|(title, list)| format!("{title}: {list}")).collect::<Vec<_>>().join("; ")
    }

    /// Returns a line for each crash that was no violation.
    pub(crate) fn describe_crashes(&self) -> impl Iterator<Item = String> {
        self.guess
            .iter()
            .chain(self.crash_notes.values())
            .map(|note| format!("note: in a run, {}", escape_text(note)))
    }

    /// Starts a JUnit test suite. That of an interrupted job begins with an error.
    pub(crate) fn start_junit_suite(&self, name: &str) -> TestSuite {
        let mut suite = TestSuite::new(name);
        if let Some(interruption) = self.describe_interruption() {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
            status
                .set_type("interrupted")
                .set_message(&*interruption)
                .set_description(interruption);
            suite.add_test_case(TestCase::new("the job finished", status));
        }
        suite
    }
}

/// Joins the names of families, the common ones first.
fn list_families<'a>(families: impl IntoIterator<Item = &'a String> + Copy) -> String {
    let all = || families.into_iter().map(String::as_str);
    let common = COMMON_FAMILIES.into_iter().filter(|family| all().any(|it| it == *family));
    let others = all().filter(|family| !COMMON_FAMILIES.contains(family));
    let others = others.map(|family| match family {
        "transfer" => "leader transfers",
        "membership" => "membership changes",
        other => other,
    });
    escape_text(&common.chain(others).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(conclusive: u64, kinds: &[&str]) -> JobAccount {
        let mut account = JobAccount::default();
        account.add_runs(2, conclusive, &kinds.iter().map(ToString::to_string).collect::<Vec<_>>());
        account
    }

    #[test]
    fn a_family_is_tested_only_by_conclusive_runs_of_every_part() {
        let parts = [account(1, &["torn", "delay", "move (not verified)"]), account(2, &["kill"])];
        assert_eq!(
            JobAccount::combine(&parts).describe_coverage(),
            "faults tested: node crashes; tested only with some systems or settings: power \
             failures, link faults, move (not verified); not tested: partitions, pauses, clock \
             faults, other disk faults"
        );
        assert!(account(0, &["power"]).describe_coverage().starts_with("faults tested: none; not"));
    }

    #[test]
    fn a_workload_that_any_part_skipped_is_named() {
        let skipped = JobAccount { skipped_workloads: ["bank".into()].into(), ..account(1, &[]) };
        let text = JobAccount::combine(&[account(1, &[]), skipped]).describe_coverage();
        assert!(text.ends_with("; workloads that runs skipped: bank"), "{text}");
    }
}
