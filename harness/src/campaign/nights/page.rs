//! Renders `nights.html`, which shows the trend of each failure, new ones first, and links to each
//! campaign.

use std::path::Path;

use maud::{Markup, html};
use squall_checker::verdict::Verdict;

use super::digest::Digest;
use super::history::{Failure, History, Rate, State};
use super::text::{day, facts, headline};
use crate::report::links::{link, of_run};
use crate::report::page::{Kind, frame, sentence, table};
use crate::report::run_page::pill;
use crate::report::svg::{Drawing, circle, line, n, path, text};
use crate::report::words::{count, plural, shortened, shown};
use crate::statistics::wilson;

/// Limits on the failures detailed and campaigns listed, which keep the page small.
const FAILURES_MAX: usize = 40;
const NIGHTS_MAX: usize = 200;

/// Maximum length of a failure description, in characters.
const SENTENCE_MAX: usize = 300;

/// Maximum number of points in a chart. Beyond that, several campaigns share a point.
const POINTS_MAX: usize = 60;

/// Renders the trend page, with links relative to the archive directory `root`.
pub(crate) fn page(root: &Path, nights: &[Digest], history: &History) -> String {
    let (told, rest) = history.failures.split_at(history.failures.len().min(FAILURES_MAX));
    let of = |state: State| told.iter().filter(move |failure| failure.state == state);
    let main = html! {
        main {
            p.crumb { b { "squall" } span { "campaigns in " (root.display()) } }
            (head(nights, history))
            nav {
                @for state in State::ALL.into_iter().filter(|state| of(*state).next().is_some()) {
                    a href=(format!("#{}", anchor(state))) { (title(state)) }
                }
                a href="#nights" { "Campaigns" }
            }
            @for state in State::ALL.into_iter().filter(|state| of(*state).next().is_some()) {
                section id=(anchor(state)) {
                    h2 { (title(state)) }
                    @for it in of(state) { (failure(root, nights, it)) }
                }
            }
            @if !rest.is_empty() {
                p.note { "nights.json lists " (plural(rest.len() as u64, "more failure")) "." }
            }
            section id="nights" { h2 { "Campaigns" } (list(root, nights, history)) }
        }
    };
    frame("squall: fuzzing campaigns", Kind::Still, &main)
}

fn head(nights: &[Digest], history: &History) -> Markup {
    let news = history.count(State::New) + history.count(State::BackAgain);
    let open = history.count(State::Ongoing) + history.count(State::Rare);
    let (token, word) = match (news, open) {
        (0, 0) => ("good", "✓ NO OPEN FAILURES".to_owned()),
        (0, open) => ("unknown", format!("● {open} OPEN")),
        (news, _) => ("bad", format!("✕ {news} NEW")),
    };
    html! { h1 { span class=(token) { (word) } b { (headline(nights, history)) "." } } }
}

fn anchor(state: State) -> String {
    state.word().replace(' ', "-")
}

fn title(state: State) -> String {
    let word = state.word();
    word[..1].to_uppercase() + &word[1..]
}

fn failure(root: &Path, nights: &[Digest], failure: &Failure) -> Markup {
    let example = &failure.example;
    let plan = example.plan.as_ref();
    let plan = plan.and_then(|(plan, size)| Some((link(root, &root.join(plan))?, size)));
    html! {
        h3 { (shortened(&shown(&failure.sentence), SENTENCE_MAX)) }
        p.note { code { (shortened(&shown(&failure.id), SENTENCE_MAX)) } }
        ul.lead { @for fact in facts(failure) { li { (sentence(&fact)) } } }
        figure.panel.rate { (over_time(failure, nights).markup()) }
        p.links {
            @if let Some(run) = &example.run { (of_run(root, &root.join(run))) }
            @if let Some((address, size)) = plan { a href=(address) { "minimized plan" } " (" (size) ")" }
        }
        dl.commands { div { dt { "Reproduce" } dd { code { (shown(&example.command)) } } } }
    }
}

/// Draws a failure's rate in each campaign that had runs, with 95 % confidence intervals.
fn over_time(failure: &Failure, nights: &[Digest]) -> Drawing {
    const LEFT: f64 = 48.0;
    const SIZE: (f64, f64) = (320.0, 80.0);
    const TOP: f64 = 10.0;
    let per_point = nights.len().div_ceil(POINTS_MAX).max(1);
    let mut points: Vec<Rate> = Vec::new();
    for rate in &failure.over_time {
        let night = rate.night / per_point;
        match points.last_mut().filter(|last| last.night == night) {
            Some(last) => (last.hits, last.runs) = (last.hits + rate.hits, last.runs + rate.runs),
            None => points.push(Rate { night, ..*rate }),
        }
    }
    let n_points = nights.len().div_ceil(per_point);
    let x = |night: usize| LEFT + SIZE.0 * (night as f64 + 0.5) / n_points as f64;
    // Use a square-root scale, since rare failures would sit on the axis of a linear one.
    let y = |share: f64| TOP + SIZE.1 * (1.0 - share.sqrt());
    let interval = |rate: &Rate| {
        let (from, to) = wilson(rate.hits, rate.runs);
        format!("M{} {}V{}", n(x(rate.night)), n(y(from)), n(y(to)))
    };
    let known = || points.iter().filter(|rate| rate.runs > 0);
    let marks = html! {
        @for percent in [0, 5, 25, 100] {
            @let at = y(f64::from(percent) / 100.0);
            (line(LEFT, at, LEFT + SIZE.0, at, "row"))
            (text(LEFT - 8.0, at + 4.0, "end", "small", &format!("{percent} %")))
        }
        (path(&known().map(interval).collect::<String>(), "interval"))
        @for rate in known().filter(|rate| rate.hits > 0) {
            (circle(x(rate.night), y(f64::from(rate.hits) / f64::from(rate.runs)), 2.5, "hit"))
        }
        @if let (Some(first), Some(last)) = (nights.first(), nights.last()) {
            (text(LEFT, TOP + SIZE.1 + 18.0, "start", "small", &day(first.at_s)))
            (text(LEFT + SIZE.0, TOP + SIZE.1 + 18.0, "end", "small", &day(last.at_s)))
        }
    };
    let name =
        "Share of runs with this failure in each campaign, with 95 % confidence intervals".into();
    Drawing { width: LEFT + SIZE.0 + 10.0, height: TOP + SIZE.1 + 26.0, name, marks }
}

/// Renders the table of campaigns, newest first, with the number of new failures in each.
fn list(root: &Path, nights: &[Digest], history: &History) -> Markup {
    let row = |(number, night): (usize, &Digest)| {
        let folder = root.join(&night.folder);
        let page = link(root, &folder.join("fuzz.html"));
        let day = day(night.at_s);
        let is_first = |it: &&Failure| it.first.night == number || it.came_back.contains(&number);
        let news = history.failures.iter().filter(is_first).count();
        let cells = [
            html! { @if let Some(page) = page { a href=(page) { (day) } } @else { (day) } },
            pill(night.verdict),
            html! { (shown(&night.headline)) },
            html! { @if news > 0 { b { (count(news as u64)) " new" } } },
            html! { (night.seed) },
        ];
        (cells, night.verdict == Verdict::Invalid && news > 0)
    };
    let newest = nights.iter().enumerate().rev().take(NIGHTS_MAX);
    html! {
        (table(["date", "verdict", "summary", "new", "seed"], newest.map(row)))
        @if nights.len() > NIGHTS_MAX {
            p.note { (count((nights.len() - NIGHTS_MAX) as u64)) " older campaigns are listed in nights.json." }
        }
    }
}
