//! Selects the rows and the filter links of the list of runs.

use std::collections::BTreeSet;

use super::jobs::{self, JOB_KINDS};
use super::query::{ListQuery, ROWS_PER_PAGE, SortColumn, VERDICTS};
use super::routes::{TRENDS_PATH, page_of};
use super::runs::{RunIndex, RunIndexEntry, is_in_progress};
use crate::report::links::served_dir_url;
use crate::report::runs_page::{RunListRow, RunListing};
use crate::support::console::formatting::truncate_chars;

/// The longest name of a failure that its filter link shows.
const GROUP_CHARS_MAX: usize = 60;

/// Builds the page of the run list that `query` selects, and formats it with `render`.
pub(super) fn render_listing(
    runs: &RunIndex,
    query: &ListQuery,
    render: impl FnOnce(&RunListing<'_>) -> String,
) -> String {
    let entries = runs.entries();
    let chosen = query.select(&entries);
    let n_skipped = query.page.saturating_mul(ROWS_PER_PAGE);
    let page = chosen.iter().skip(n_skipped).take(ROWS_PER_PAGE);
    let rows = page.map(|entry| {
        let card = &entry.card;
        let is_unchecked = entry.job.is_none() && card.verdict.is_none();
        let alike =
            card.group.clone().map(|group| ListQuery { group, ..ListQuery::default() }.url());
        RunListRow {
            card,
            started_at: entry.started_at.into(),
            job: entry.job.map(|job| jobs::kind_label(job.kind)),
            is_running: is_unchecked
                && runs.find(&card.name).is_some_and(|run| is_in_progress(&run)),
            same_failure_url: alike,
        }
    });
    let url_with = |change: &dyn Fn(&mut ListQuery)| {
        let mut other = ListQuery { page: 0, ..query.clone() };
        change(&mut other);
        other.url()
    };
    let unfiltered =
        ListQuery { search: query.search.clone(), sort: query.sort, ..ListQuery::default() };
    let mut views =
        vec![("all".to_owned(), unfiltered.url(), unfiltered.choices() == query.choices())];
    for verdict in VERDICTS {
        let is_active = query.verdict == Some(verdict);
        let url = url_with(&|other| other.verdict = (!is_active).then_some(verdict));
        views.push((verdict.label().to_owned(), url, is_active));
    }
    let has = |kind: &str| entries.iter().any(|entry| entry.kind() == kind);
    let kinds = ["run"].into_iter().chain(JOB_KINDS.iter().map(|job| job.kind));
    let kinds: Vec<_> = kinds.filter(|kind| has(kind)).collect();
    let kinds = kinds.iter().filter(|_| kinds.len() > 1).map(|kind| {
        let is_active = query.kind == *kind;
        let other = if is_active { "" } else { kind };
        (
            format!("{}s", jobs::kind_label(kind)),
            url_with(&|query| query.kind = other.to_owned()),
            is_active,
        )
    });
    views.extend(kinds);
    if !query.group.is_empty() {
        let name =
            format!("✕ only this failure: {}", truncate_chars(&query.group, GROUP_CHARS_MAX));
        views.push((name, url_with(&|other| other.group.clear()), true));
    }
    let has_more = chosen.len().saturating_sub(n_skipped) > ROWS_PER_PAGE;
    let dir = runs.dir().display().to_string();
    render(&RunListing {
        dir: &dir,
        rows: rows.collect(),
        counts: (chosen.len(), entries.len()),
        trend_pages: trend_pages(&entries),
        search: &query.search,
        choices: query.choices(),
        own_page: page_of(runs.dir()),
        views,
        sort_links: SortColumn::ALL
            .map(|(name, sort)| (name, url_with(&|other| other.sort = sort))),
        next_url: has_more.then(|| url_with(&|other| other.page = query.page + 1)),
    })
}

/// Returns the directories whose trend pages cover all campaigns among `entries`, with the URLs of
/// these pages. A trend page looks two levels down.
fn trend_pages(entries: &[RunIndexEntry]) -> Vec<(&str, String)> {
    let campaigns = entries.iter().filter(|entry| entry.kind() == JOB_KINDS[0].kind);
    let dirs: BTreeSet<&str> =
        campaigns.map(|entry| entry.card.name.rsplitn(3, '/').nth(2).unwrap_or_default()).collect();
    dirs.into_iter().map(|dir| (dir, served_dir_url(dir) + TRENDS_PATH)).collect()
}
