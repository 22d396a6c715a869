//! The rules on feeds, one by one and against brute force.

mod cases;
mod files;
mod healthy;
mod oracle;
mod random;
mod simulated;

use crate::finding::RuleFinding;
use crate::history::History;
use crate::verdict::Verdict;

fn findings(history: &History, reads_hold: bool, restless: Option<&str>) -> Vec<RuleFinding> {
    super::judge(history, reads_hold, restless).findings
}

/// The messages of the rules that are broken.
fn broken(lines: &str) -> Vec<String> {
    let history = History::read(lines.as_bytes()).expect("the lines are a history");
    let found = findings(&history, true, None);
    let broken = found.into_iter().filter(|finding| finding.verdict == Verdict::Invalid);
    broken.map(|finding| finding.message).collect()
}
