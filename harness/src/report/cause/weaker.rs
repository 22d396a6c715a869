//! Offers weaker guarantees for registers that are not linearizable, if the whole history keeps them.

use squall_checker::check::{CheckOptions, CheckResult, NodeTraceAvailability, check_history_with};
use squall_checker::history::History;
use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_checker::verdict::Verdict;

use super::ViolationDiagnosis;

impl ViolationDiagnosis {
    /// Makes the check that a hint would offer, because other rules and workloads may still fail it.
    pub(crate) fn try_weaker_check(
        &mut self,
        history: &History,
        result: &CheckResult,
        options: &CheckOptions<'_>,
    ) {
        let Some(kept) = &self.weaker_guarantees else { return };
        if result.findings.iter().filter(|it| it.verdict != Verdict::Valid).count() > 1 {
            return;
        }
        if kept.is_empty() {
            self.is_weaker_check_useful =
                self.damage.has_stale_reads() && self.damage.totals().count() == 1;
            return;
        }
        let mut options = *options;
        options.model =
            RegisterGuarantees::from_name(&kept.join(" ")).map(ModelChoice::WeakRegister);
        let weaker = check_history_with(history, NodeTraceAvailability::Missing, &options);
        self.is_weaker_check_useful = weaker.verdict == Verdict::Valid;
    }

    /// Says which weaker guarantees held, if registers are not linearizable.
    pub(in crate::report) fn describe_weaker_guarantees(&self) -> Option<String> {
        Some(match &self.weaker_guarantees.as_ref()?[..] {
            [] => "none of the weaker guarantees for registers could be confirmed".to_owned(),
            kept if self.is_weaker_check_useful => {
                format!("weaker guarantees held: `--promises {}`", kept.join(","))
            }
            kept => format!(
                "the registers kept weaker guarantees ({}), but the whole history may not pass with them",
                kept.join(", ")
            ),
        })
    }
}
