//! Renders the list of runs for `squall serve`. Every view has its own URL, so that it can be shared.

use chrono::{DateTime, Utc};
use maud::{Html, html};
use squall_checker::history::History;

use super::links::served_dir_url;
use super::markup::script_element;
use super::page::{PageKind, breadcrumb, html_table, render_document};
use crate::report::axis::{AxisSources, TimeAxis};
use crate::report::content::RunListEntry;
use crate::report::evidence::collect_fault_rejection_messages;
use crate::report::run_page::verdict_badge;
use crate::report::stats::RunStats;
use crate::report::text;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{format_count, plural, truncate_chars};

/// Reloads the page, but not while somebody types a search.
const RELOAD_SCRIPT: &str = "setInterval(() => {
  const box = document.getElementById('q');
  const isTyping = box && (box === document.activeElement || box.value !== box.defaultValue);
  if (!isTyping) window.location.reload();
}, 3000);";

/// The data for one page of the run list.
#[derive(Debug)]
pub(crate) struct RunListing<'a> {
    /// The results directory.
    pub(crate) dir: &'a str,
    pub(crate) rows: Vec<RunListRow<'a>>,
    /// The directories that have a page of failures across fuzzing campaigns, with its URL. The
    /// results directory itself has the empty name.
    pub(crate) trend_pages: Vec<(&'a str, String)>,
    /// Number of matching rows, and the total number of rows.
    pub(crate) counts: (usize, usize),
    /// The text in the search box.
    pub(crate) search: &'a str,
    /// The name and value of each other choice in the URL, which a search keeps.
    pub(crate) choices: Vec<(&'static str, String)>,
    /// The page of the results directory itself, if that is a job's or a run's.
    pub(crate) own_page: Option<&'static str>,
    /// The filter links of the run list, each as `(label, URL, is_selected)`.
    pub(crate) views: Vec<(String, String, bool)>,
    /// Title of each column, and the URL that sorts by it.
    pub(crate) sort_links: [(&'static str, String); 8],
    /// URL of the next page, if there is one.
    pub(crate) next_url: Option<String>,
}

/// A row of the run list: a single run, or a job that made many runs.
#[derive(Debug)]
pub(crate) struct RunListRow<'a> {
    pub(crate) card: &'a RunListEntry,
    pub(crate) started_at: DateTime<Utc>,
    /// For a row that stands for a job with many runs, the kind of job as shown to the user. `None`
    /// for a single run.
    pub(crate) job: Option<&'static str>,
    pub(crate) is_running: bool,
    /// URL of the list of runs with the same failure.
    pub(crate) same_failure_url: Option<String>,
}

impl RunListing<'_> {
    /// Renders the page, which reloads itself while a listed run is in progress.
    pub(crate) fn to_html(&self) -> String {
        let (found, all) = self.counts;
        let any_running = self.rows.iter().any(|row| row.is_running);
        let main = html! {
            main {
                p.crumb { b { "squall" } span { "runs in " (self.dir) } }
                h1 { b { (format_count(found as u64)) " of " (plural(all as u64, "result")) } }
                form.tools action="/" {
                    label for="q" { "Filter:" }
                    input type="search" id="q" name="q" value=(self.search);
                    @for (name, value) in &self.choices { input type="hidden" name=(name) value=(value); }
                    button { "Search" }
                    @for (name, url, is_active) in &self.views {
                        a.this[*is_active] href=(url) { (name) }
                    }
                }
                @if let Some(page) = self.own_page {
                    p.note { a href=(page) { "The report of this directory" } }
                }
                @for (dir, url) in &self.trend_pages {
                    p.note {
                        a href=(url) {
                            "Failures across all fuzzing campaigns"
                            @if !dir.is_empty() { " in " (dir) }
                        }
                        ": new, recurring and fixed"
                    }
                }
                div.runs { (self.render_table()) }
                @if let Some(next) = &self.next_url { p.note { a href=(next) { "Older runs" } } }
            }
            @if any_running { (script_element(RELOAD_SCRIPT)) }
        };
        render_document("Squall: results", PageKind::Served(RELOAD_SCRIPT), &main)
    }

    fn render_table(&self) -> Html {
        let rows = self.rows.iter().map(
            |RunListRow {
                 card,
                 started_at: at,
                 job,
                 is_running: goes_on,
                 same_failure_url: alike,
             }| {
                let verdict = match card.verdict {
                    Some(verdict) => verdict_badge(verdict),
                    None if *goes_on => html! { span.pill { "… running" } },
                    None if *job == Some("comparison") => html! { span.pill { "done" } },
                    None => html! { span.pill { "not checked" } },
                };
                let faults: Vec<&str> = card.faults.iter().map(String::as_str).collect();
                let cells = [
                    html! {
                        a href=(served_dir_url(&card.name)) { (card.name) } br;
                        span.when { (at.format("%Y-%m-%d %H:%M")) }
                    },
                    verdict,
                    html! {
                        (truncate_chars(&card.sentence, 120))
                        @if let Some(alike) = alike {
                            " " a href=(alike) { "all runs with this failure" }
                        }
                    },
                    html! { (card.system) },
                    html! { (job.unwrap_or(&card.workload)) },
                    html! { (truncate_chars(&faults.join(" "), 60)) },
                    html! { @if job.is_none() { (format_count(card.operations)) } },
                    html! { @if job.is_none() || card.seed > 0 { (card.seed) } },
                ];
                (cells, false)
            },
        );
        let titles = self.sort_links.each_ref().map(|(name, url)| {
            html! { a href=(url) { (name) } }
        });
        html_table(titles, rows)
    }
}

/// Renders the page of a directory that has no report yet: what it is, and the runs in it.
pub(crate) fn render_unfinished_page(name: &str, advice: &str, runs: &[&RunListEntry]) -> String {
    let row = |run: &&RunListEntry| {
        let link = html! { a href=(served_dir_url(&run.name)) { (run.name) } };
        let verdict = run.verdict.map(verdict_badge).unwrap_or_default();
        ([link, verdict, html! { (run.sentence) }], false)
    };
    let main = html! {
        main {
            p.crumb { b { "squall" } span { (name) } }
            h1 { span.unknown { "NO REPORT" } b { (advice) } }
            @if !runs.is_empty() { div.runs { (html_table(["run", "verdict", "why"], runs.iter().map(row))) } }
        }
    };
    render_document(&format!("no report: {name}"), PageKind::Static, &main)
}

/// Renders the history of the run in `path`, which has no verdict. The page reloads while it `is_running`.
pub(crate) fn render_live_page(path: &str, history: &History, is_running: bool) -> String {
    let timeline = history.timeline();
    let stats = RunStats::from_history(history, false);
    let sources = AxisSources {
        history,
        timeline,
        traces: None,
        run_dir: None,
        violations: &[],
        show_command: &SquallCommand::new("show").path(path).to_string(),
    };
    let phase = timeline.phases.last().map_or("start", |(_, phase)| phase.name());
    let main = html! {
        main {
            @if let Some(header) = &history.header { (breadcrumb(header, &[])) }
            h1 {
                span.unknown { @if is_running { "… RUNNING" } @else { "NOT CHECKED" } }
                b { "Phase: " (phase) ". " (text::describe_outcomes(&stats)) "." }
            }
            p.lead {
                (
                    text::describe_faults(
                        &stats.faults,
                        &collect_fault_rejection_messages(history.timeline())
                    )
                )
            }
            @if let Some(axis) = TimeAxis::from_sources(&sources) {
                div.panel { (axis.static_picture()) }
            }
            p {
                @if is_running {
                    "This page refreshes until the run has a verdict."
                } @else {
                    "The run has stopped without a verdict. To judge what it recorded, run "
                    code { (SquallCommand::new("check").path(path).to_string()) } "."
                }
            }
        }
        @if is_running { (script_element(RELOAD_SCRIPT)) }
    };
    let state = if is_running { "running" } else { "stopped" };
    render_document(&format!("{state}: {path}"), PageKind::Served(RELOAD_SCRIPT), &main)
}
