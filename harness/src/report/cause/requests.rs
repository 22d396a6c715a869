//! Says which operations were not the plain requests that they look like: the reads that stand for
//! a listing, and the operations that another node answered after a redirect.

use std::collections::BTreeSet;

use serde::Deserialize;
use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::history::History;
use squall_checker::history::operation::Operation;
use squall_checker::linearizability::ObjectResult;
use squall_checker::verdict::Verdict;

use crate::report::formatting::escape_text;

/// The `f` of the event that lists the reads of one listing: `{"reads": [[process, time], …]}`.
pub(crate) const LISTING_EVENT: &str = "listing";

/// The `f` of the event that records a [`RecordedRedirect`].
pub(crate) const REDIRECT_EVENT: &str = "redirect";

/// An operation, by its process and invocation time, that was sent to one node and then to another.
#[derive(Deserialize)]
struct RecordedRedirect<'a> {
    operation: (u64, u64),
    from: &'a str,
    to: &'a str,
}

fn listed_reads(history: &History) -> BTreeSet<(u64, u64)> {
    let listings = history.harness_events(LISTING_EVENT);
    listings
        .filter_map(|it| Vec::<(u64, u64)>::deserialize(&it.value["reads"]).ok())
        .flatten()
        .collect()
}

/// Describes the listings and redirects among the `cited` operations.
pub(super) fn describe_requests(history: &History, cited: &[&Operation]) -> Option<String> {
    let listed = listed_reads(history);
    let find = |id: &(u64, u64)| cited.iter().find(|it| (it.process, it.invoked_ns) == *id);
    let listings = cited.iter().filter(|it| listed.contains(&(it.process, it.invoked_ns)));
    let listings =
        listings.map(|it| format!("the read by process {} was part of a listing", it.process));
    let redirects = history.harness_events(REDIRECT_EVENT).filter_map(|event| {
        let RecordedRedirect { operation, from, to } =
            Deserialize::deserialize(&event.value).ok()?;
        let (f, process) = (history.function(find(&operation)?), operation.0);
        Some(escape_text(&format!(
            "the {f} by process {process} was redirected from {from} to {to}"
        )))
    });
    Some(listings.chain(redirects).collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
}

/// Checks an invalid history again without its listings, and returns a note if that clears it.
pub(in crate::report) fn note_on_listings(history: &History) -> Option<&'static str> {
    let listed = Some(listed_reads(history)).filter(|reads| !reads.is_empty())?;
    let mut rest = history.clone();
    rest.operations.retain(|it| !listed.contains(&(it.process, it.invoked_ns)));
    let result = check_history(&rest, NodeTraceAvailability::Missing);
    // The run may be incomplete, or too short for `VALID`, but no object may be undecided.
    let is_clear = |it: &ObjectResult| it.verdict() == Verdict::Valid;
    let objects = &result.examination.objects;
    (result.verdict != Verdict::Invalid && !objects.is_empty() && objects.iter().all(is_clear))
        .then_some("only the listings are wrong: without them, the history has no violation")
}
