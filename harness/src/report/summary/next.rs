//! Suggests commands that the reader of a report may want to run next, ready to paste.

use std::borrow::Cow;
use std::path::Path;

use serde::Serialize;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::report::hints::{is_described, pasted};
use crate::report::untried::{self, Untried};
use crate::results::RunFolder;

/// A suggested shell command and its purpose.
#[derive(Debug, Serialize)]
pub(in crate::report) struct Next {
    pub(in crate::report) what: Cow<'static, str>,
    pub(in crate::report) command: String,
}

/// Returns the suggestions for the run or history file at `input_path`, most useful first.
pub(super) fn of(report: &Report, named: &str, folder: Option<&RunFolder>) -> Vec<Next> {
    let named = pasted(Path::new(named));
    let has_plan = folder.is_some_and(|folder| folder.plan().exists());
    let check = report.objects.check_command(&named);
    let mut next = Vec::new();
    let mut add = |what: &'static str, command| next.push(Next { what: what.into(), command });
    match report.judgement.verdict {
        Verdict::Invalid if has_plan => {
            add(
                "See how often the violation reproduces",
                format!("squall replay {named} --runs 10"),
            );
        }
        Verdict::Unknown => {
            let command = format!("{check} --budget 10m,8GiB");
            add("Give the checker more time and memory", command);
        }
        Verdict::HarnessError if is_described(report) => {
            add("Read the node logs", format!("tail {named}/nodes/*/log.txt"));
        }
        // A vacuous verdict already includes its own advice.
        Verdict::Vacuous => {}
        Verdict::HarnessError => {
            add("Check what this machine supports", "squall doctor".to_owned());
        }
        Verdict::Valid | Verdict::Invalid => {}
    }
    add("Check the saved history again", check);
    if let Some(Untried { what, command }) = untried::of(report) {
        next.push(Next { what: format!("Not tested: {what}").into(), command });
    }
    next
}
