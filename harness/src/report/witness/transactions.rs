//! Produces the witness files for transactions that violate an isolation level.

use squall_checker::check::CheckResult;
use squall_checker::verdict::Verdict;

use crate::report::formatting::{escape_text, plural};

/// Returns the contents of `witness.txt` and `witness.jsonl` if an isolation violation makes the
/// run invalid.
pub(in crate::report) fn witness_files(result: &CheckResult) -> Option<(String, String)> {
    let levels = result.levels.as_ref().filter(|_| result.verdict == Verdict::Invalid)?;
    let violation = levels.primary_violation()?;
    let size = plural(violation.transactions.len() as u64, "transaction");
    let (title, level) = (violation.level.title(), violation.level);
    let mut text = format!("{title} ({level}) is violated: {}, in {size}\n", violation.anomaly);
    for lines in [&violation.because, &violation.lines()] {
        text.push('\n');
        lines.iter().for_each(|line| text += &format!("  {}\n", escape_text(line)));
    }
    Some((text, violation.history.clone()))
}
