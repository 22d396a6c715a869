//! Produces `witness.txt` and `witness.jsonl`. A violation without a counterexample of operations,
//! such as a crash, gets the evidence of its finding, so every rule has a `witness.txt`.

use squall_checker::check::{CheckResult, Rule, RuleFinding};
use squall_checker::history::read::FORMAT_VERSION;
use squall_checker::model::ModelChoice::{CasRegister, Kv, Register, WeakRegister};
use squall_checker::transactions::IsolationViolation;
use squall_checker::verdict::Verdict;

use crate::report::cause::ViolationDiagnosis;
use crate::support::console::formatting::{escape_text, plural};

/// Returns the contents of `witness.txt` and `witness.jsonl`, or `None` if no rule is violated. The
/// second string is empty if no operations prove the violation by themselves.
pub(in crate::report) fn witness_files(
    result: &CheckResult,
    cause: &ViolationDiagnosis,
) -> Option<(String, String)> {
    let mut violations = result.findings.iter().filter(|it| it.verdict == Verdict::Invalid);
    let decisive = violations.next();
    let (mut text, history) = match (&result.witness, decisive_transactions(result)) {
        // History lines are JSON, which was parsed as UTF-8, so this conversion loses nothing.
        (Some(witness), _) => {
            (witness.text(), String::from_utf8_lossy(&witness.history_lines()).into_owned())
        }
        (None, Some(violation)) => (format_transactions(violation), violation.history.clone()),
        (None, None) => (format_finding(decisive?), String::new()),
    };
    text += &format_paragraph(cause.lines());
    text.extend(cause.damage.further_witnesses().map(|it| format!("\n{}", it.text())));
    for finding in violations {
        text += &format!("\n{}", format_finding(finding));
    }
    Some((text, with_guarantee(history, result)))
}

/// Names the violated level or model in the header of a witness, so that checking it needs no option.
fn with_guarantee(history: String, result: &CheckResult) -> String {
    if history.is_empty() {
        return history;
    }
    let model = result.examination.model;
    let (field, name) = match decisive_transactions(result) {
        Some(violation) if result.witness.is_none() => ("promises", violation.level.to_string()),
        // The checker has named the guarantees of registers.
        _ if matches!(model, Register | CasRegister | Kv | WeakRegister(_)) => return history,
        _ => ("model", model.name().to_owned()),
    };
    // A header must begin with its version.
    let start = format!(r#"{{"squall_history":{FORMAT_VERSION}"#);
    match history.strip_prefix(&start) {
        Some(rest) => format!(r#"{start},"{field}":"{name}"{rest}"#),
        None => format!("{start},\"{field}\":\"{name}\"}}\n{history}"),
    }
}

/// Returns the transactions that make the run invalid, if an isolation level decided the verdict.
pub(in crate::report) fn decisive_transactions(
    result: &CheckResult,
) -> Option<&IsolationViolation> {
    let decisive = result.most_severe_finding().filter(|it| it.verdict == Verdict::Invalid)?;
    result.levels.as_ref().filter(|_| decisive.rule == Rule::Isolation)?.primary_violation()
}

fn format_transactions(violation: &IsolationViolation) -> String {
    let size = plural(violation.transactions.len() as u64, "transaction");
    let (title, level) = (violation.level.title(), violation.level);
    format!(
        "{title} ({level}) is violated: {}, in {size}\n{}{}",
        violation.anomaly,
        format_paragraph(&violation.because),
        format_paragraph(violation.lines())
    )
}

fn format_finding(finding: &RuleFinding) -> String {
    let title = escape_text(&format!("{}: {}", finding.rule, finding.message));
    format!("{title}\n{}", format_paragraph(&finding.evidence))
}

/// Indents `lines` and puts a blank line before them. Returns an empty string if there are none.
fn format_paragraph(lines: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let lines = lines.into_iter().map(|line| format!("  {}\n", escape_text(line.as_ref())));
    let text: String = lines.collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}
