//! Says which operations were not the plain requests that they look like: the reads that stand for
//! a listing, and the operations that another node answered after a redirect.

use std::collections::BTreeSet;

use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::operation::Operation;
use squall_checker::linearizability::ObjectResult;
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use crate::support::console::formatting::escape_text;

const REMARKS_MAX: usize = 4;

fn listed_reads(history: &History) -> BTreeSet<(u64, u64)> {
    let listings = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::Listing { reads } => Some(reads),
        _ => None,
    });
    listings.flatten().copied().collect()
}

/// Describes the listings and redirects among the `cited` operations.
pub(super) fn describe_requests(history: &History, cited: &[&Operation]) -> Option<String> {
    let listed = listed_reads(history);
    let find = |id: &(u64, u64)| cited.iter().find(|it| (it.process, it.invoked_ns) == *id);
    let listings = cited.iter().filter(|it| listed.contains(&(it.process, it.invoked_ns)));
    let listings =
        listings.map(|it| format!("the read by process {} was part of a listing", it.process));
    let redirects = history.events().filter_map(|(_, event)| {
        let HarnessEvent::Redirect { operation, from, to } = event else { return None };
        let (f, process) = (history.function(find(operation)?), operation.0);
        Some(escape_text(&format!(
            "the {f} by process {process} was redirected from {from} to {to}"
        )))
    });
    // A chain of compare-and-sets can cite dozens of operations of one client.
    let mut seen = BTreeSet::new();
    let mut remarks = Vec::from_iter(listings.chain(redirects));
    remarks.retain(|it| seen.insert(it.clone()));
    let n_more = remarks.len().saturating_sub(REMARKS_MAX);
    remarks.truncate(REMARKS_MAX);
    if n_more > 0 {
        remarks.push(format!("and {n_more} more"));
    }
    (!remarks.is_empty()).then(|| remarks.join("; "))
}

/// Checks an invalid history again without its listings, and returns a note if that clears it.
pub(in crate::report) fn note_on_listings(history: &History) -> Option<Note> {
    let listed = Some(listed_reads(history)).filter(|reads| !reads.is_empty())?;
    let mut rest = history.clone();
    rest.operations.retain(|it| !listed.contains(&(it.process, it.invoked_ns)));
    let result = check_history(&rest, NodeTraceAvailability::Missing);
    // The run may be incomplete, or too short for `VALID`, but no object may be undecided.
    let is_clear = |it: &ObjectResult| it.verdict() == Verdict::Valid;
    let objects = &result.examination.objects;
    (result.verdict != Verdict::Invalid && !objects.is_empty() && objects.iter().all(is_clear))
        .then_some(Note::OnlyListingsAreWrong)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_redirects_of_a_long_counterexample_are_named_once() {
        let mut text = String::new();
        for (time, process) in (0..).step_by(2).zip([0, 0, 0, 1, 2, 3, 4, 5]) {
            for (time, kind) in [(time, "invoke"), (time + 1, "ok")] {
                let line = json!({"time": time, "type": kind, "process": process, "f": "write", "value": 1});
                text += &format!("{line}\n");
            }
            let value = json!({"operation": [process, time], "from": "n1", "to": "n2"});
            let event = json!({
                "time": time + 1, "type": "info", "process": "harness", "f": "redirect", "value": value
            });
            text += &format!("{event}\n");
        }
        let history = History::read(text.as_bytes()).unwrap();
        let remarks = describe_requests(&history, &Vec::from_iter(&history.operations)).unwrap();
        assert_eq!(remarks.matches("process 0").count(), 1, "{remarks}");
        assert!(remarks.ends_with("3 was redirected from n1 to n2; and 2 more"), "{remarks}");
    }
}
