//! Renders a summary as JUnit XML, with one test case for each entry.

use anyhow::{Context, Result};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::{EntryOutcome, ResultSummary, SummaryEntry};
use crate::report::html::markup::escape_invisible;

impl ResultSummary {
    /// Adds the entries to `suite`, and renders it.
    ///
    /// # Errors
    /// If the XML cannot be serialized.
    pub(crate) fn to_junit(&self, mut suite: TestSuite) -> Result<String> {
        suite.add_test_cases(self.entries.iter().map(SummaryEntry::to_test_case));
        let context = self.context.iter().filter(|it| !it.is_detail).map(|it| it.text.as_str());
        suite.set_system_out(
            Vec::from_iter([&*self.headline].into_iter().chain(context)).join("\n"),
        );
        let mut report = Report::new("squall");
        report.add_test_suite(suite);
        let xml = report.to_string().context("cannot write the JUnit XML report")?;
        Ok(escape_invisible(&xml).into_owned())
    }
}

impl SummaryEntry {
    fn to_test_case(&self) -> TestCase {
        let (mut status, kind) = match self.outcome {
            EntryOutcome::Passed => (TestCaseStatus::success(), ""),
            EntryOutcome::Accepted => (TestCaseStatus::skipped(), "accepted"),
            EntryOutcome::Inconclusive => {
                (TestCaseStatus::non_success(NonSuccessKind::Error), "unknown")
            }
            EntryOutcome::Failed(verdict) => {
                (TestCaseStatus::non_success(NonSuccessKind::Failure), verdict.label())
            }
        };
        let title = format!("{} {}", self.label, self.title);
        let title = (self.title != self.test_name).then_some(title.trim());
        let short = self.lines.iter().filter(|it| !it.is_detail).map(|it| it.text.as_str());
        let message = Vec::from_iter(title.into_iter().chain(short)).join("; ");
        let all = self.lines.iter().map(|it| it.text.as_str());
        let description = Vec::from_iter(title.into_iter().chain(all)).join("\n");
        // GitLab shows the content (`lib/gitlab/ci/parsers/test/junit.rb`), others the attribute.
        status.set_type(kind).set_message(message).set_description(&*description);
        let mut case = TestCase::new(&*self.test_name, status);
        if !description.is_empty() {
            case.set_system_out(description);
        }
        case
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_xml_forbids_are_escaped() {
        let headline = "a\u{fffe}b\u{ffff}\u{1}".to_owned();
        let summary =
            ResultSummary::new(squall_checker::verdict::Verdict::Invalid, "invalid", headline);
        let xml = summary.to_junit(TestSuite::new("\u{fffe}")).unwrap();
        assert!(
            xml.contains(r"a\u{fffe}b") && !xml.contains(['\u{fffe}', '\u{ffff}', '\u{1}']),
            "{xml}"
        );
    }
}
