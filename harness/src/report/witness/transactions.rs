//! Produces the witness files for transactions that violate an isolation level.

use squall_checker::judge::Judgement;
use squall_checker::verdict::Verdict;

use crate::report::words::{plural, shown};

/// Returns the contents of `witness.txt` and `witness.jsonl` if an isolation violation makes the
/// run invalid.
pub(in crate::report) fn files(judgement: &Judgement) -> Option<(String, String)> {
    let levels = judgement.levels.as_ref().filter(|_| judgement.verdict == Verdict::Invalid)?;
    let violation = levels.decisive()?;
    let size = plural(violation.transactions.len() as u64, "transaction");
    let (title, level) = (violation.level.title(), violation.level);
    let mut text = format!("{title} ({level}) is violated: {}, in {size}\n", violation.anomaly);
    for lines in [&violation.because, &violation.lines()] {
        text.push('\n');
        lines.iter().for_each(|line| text += &format!("  {}\n", shown(line)));
    }
    Some((text, violation.history.clone()))
}
