//! Renders the list of runs for `squall serve`. The page has no script: every view has its own URL,
//! so that it can be shared.

use chrono::{DateTime, Utc};
use maud::{Markup, html};
use squall_checker::history::History;

use super::axis::{Axis, Sources};
use super::evidence::refusals;
use super::numbers::Numbers;
use super::page::{Kind, crumb, frame, table};
use super::run_page::pill;
use super::summary::Card;
use super::text;
use super::words::{count, plural, shortened};
use squall_checker::judge::timeline::Timeline;

/// The data for one page of the run list.
#[derive(Debug)]
pub(crate) struct Listing<'a> {
    /// The results directory.
    pub(crate) folder: &'a str,
    pub(crate) rows: Vec<Row<'a>>,
    /// URL of the page of failures across fuzzing campaigns, if there are any campaigns.
    pub(crate) nights: Option<String>,
    /// Number of matching rows, and the total number of rows.
    pub(crate) found: (usize, usize),
    /// The text in the search box.
    pub(crate) search: &'a str,
    /// Name and URL of each filter, and whether it is active.
    pub(crate) views: Vec<(String, String, bool)>,
    /// Title of each column, and the URL that sorts by it.
    pub(crate) sorts: [(&'static str, String); 8],
    /// URL of the next page, if there is one.
    pub(crate) next: Option<String>,
}

/// A row of the run list: a single run, or a job that made many runs.
#[derive(Debug)]
pub(crate) struct Row<'a> {
    pub(crate) card: &'a Card,
    pub(crate) at: DateTime<Utc>,
    /// Display name of the job's kind; `None` for a single run.
    pub(crate) job: Option<&'static str>,
    pub(crate) goes_on: bool,
    /// URL of the list of runs with the same failure.
    pub(crate) alike: Option<String>,
}

impl Listing<'_> {
    /// Renders the page, which reloads itself while a listed run is in progress.
    pub(crate) fn html(&self) -> String {
        let (found, all) = self.found;
        let going = self.rows.iter().any(|row| row.goes_on);
        let main = html! {
            main {
                p.crumb { b { "squall" } span { "runs in " (self.folder) } }
                h1 { b { (count(found as u64)) " of " (plural(all as u64, "result")) } }
                form.tools action="/" {
                    label for="q" { "Filter:" }
                    input type="search" id="q" name="q" value=(self.search);
                    button { "Search" }
                    @for (name, address, is_this) in &self.views {
                        a.this[*is_this] href=(address) { (name) }
                    }
                }
                @if let Some(nights) = &self.nights {
                    p.note {
                        a href=(nights) { "Failures across all fuzzing campaigns" }
                        ": new, recurring and fixed"
                    }
                }
                div.runs { (self.table()) }
                @if let Some(next) = &self.next { p.note { a href=(next) { "Older runs" } } }
            }
        };
        frame("Squall: results", Kind::Served(going.then_some(5)), &main)
    }

    fn table(&self) -> Markup {
        let rows = self.rows.iter().map(|Row { card, at, job, goes_on, alike }| {
            let verdict = match card.verdict {
                Some(verdict) => pill(verdict),
                None if *goes_on => html! { span.pill { "… running" } },
                None if *job == Some("comparison") => html! { span.pill { "done" } },
                None => html! { span.pill { "not checked" } },
            };
            let faults: Vec<&str> = card.faults.iter().map(String::as_str).collect();
            let cells = [
                html! {
                    a href=(format!("/{}/", card.name)) { (card.name) } br;
                    span.when { (at.format("%Y-%m-%d %H:%M")) }
                },
                verdict,
                html! {
                    (shortened(&card.sentence, 120))
                    @if let Some(alike) = alike { " " a href=(alike) { "all runs with this failure" } }
                },
                html! { (card.system) },
                html! { (job.unwrap_or(&card.workload)) },
                html! { (shortened(&faults.join(" "), 60)) },
                html! { @if job.is_none() { (count(card.operations)) } },
                html! { @if job.is_none() || card.seed > 0 { (card.seed) } },
            ];
            (cells, false)
        });
        let titles = self.sorts.each_ref().map(|(name, address)| {
            html! { a href=(address) { (name) } }
        });
        table(titles, rows)
    }
}

/// Renders a self-reloading page with the history recorded so far by a run in progress.
pub(crate) fn live(name: &str, history: &History) -> String {
    let timeline = Timeline::of(history);
    let numbers = Numbers::of(history, false);
    let sources = Sources {
        history,
        timeline: &timeline,
        traces: None,
        folder: None,
        broken: &[],
        named: name,
    };
    let phase = timeline.phases.last().map_or("start", |(_, phase)| phase.as_str());
    let main = html! {
        main {
            @if let Some(header) = &history.header { (crumb(header, &[])) }
            h1 {
                span.unknown { "… RUNNING" }
                b { "Phase: " (phase) ". " (text::operations(&numbers)) "." }
            }
            p.lead { (text::faults(&numbers.faults, &refusals(&Timeline::of(history)))) }
            @if let Some(axis) = Axis::of(&sources) { div.panel { (axis.still()) } }
            p.note { "This page refreshes while the run is in progress. The verdict appears when the \
                 run ends." }
        }
    };
    frame(&format!("running: {name}"), Kind::Served(Some(2)), &main)
}
