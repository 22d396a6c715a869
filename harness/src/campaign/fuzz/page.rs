//! Renders a campaign's result as `fuzz.html`, a self-contained page without scripts.

use std::path::Path;

use maud::{Markup, html};

use crate::campaign::fuzz::report::{canary, headline, rate, scenes};
use crate::campaign::fuzz::{Group, Judged, SystemRuns};
use crate::report::links::{link, of_run};
use crate::report::page::{Kind, cells, frame, sentence, table};
use crate::report::run_page::{pill, sign};
use crate::report::words::{count, plural, shown, significant_percent};
use crate::results::coverage::{describe_rare, rare_states};

/// Renders the HTML report, with links to the failed runs relative to the directory `out`.
pub(crate) fn html(night: &Judged, out: &Path) -> String {
    let sections = [
        ("Failures", "failures", failures(night, out)),
        ("Upper bounds on the violation rate", "proof", proof(night)),
        ("Faults that took effect", "faults", faults(night)),
        ("Rare states", "states", states(night)),
        ("Inconclusive runs", "undecided", undecided(night)),
    ];
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| !body.0.is_empty()).collect();
    let (mark, token) = sign(night.verdict);
    let main = html! {
        main {
            p.crumb {
                b { "squall" }
                span { "fuzz" }
                span { "seed " (night.seed) }
                span { "version " (night.version) }
            }
            h1 {
                span class=(token) { (mark) " " (night.verdict.word().to_uppercase()) }
                b { (sentence(&headline(night))) }
            }
            dl.facts {
                @for (name, value, detail) in facts(night) {
                    div { dt { (name) } dd { b { (value) } " " (detail) } }
                }
            }
            nav {
                @for (title, id, _) in &sections { a href=(format!("#{id}")) { (title) } }
                (pill(night.verdict))
            }
            @for (title, id, body) in &sections { section id=(id) { h2 { (title) } (body) } }
        }
    };
    frame(&format!("{}: fuzz, seed {}", night.verdict, night.seed), Kind::Still, &main)
}

fn facts(night: &Judged) -> Vec<(&'static str, String, String)> {
    let runs = |simulated: bool| -> u64 {
        let tier = night.systems.iter().filter(|runs| runs.simulated == simulated);
        tier.map(|runs| u64::from(runs.all())).sum()
    };
    let undecided: u64 = night.undecided.values().map(|runs| u64::from(*runs)).sum();
    let failed = night.systems.iter().filter(|it| !it.simulated).map(|it| u64::from(it.invalid));
    let of_all = |all: u64| format!("of {}", plural(all, "run"));
    let mut facts = vec![
        ("Failures", count(night.groups.len() as u64), "distinct".into()),
        ("Failed runs", count(failed.sum()), of_all(runs(false))),
        ("Inconclusive", count(undecided), of_all(runs(false) + runs(true))),
        ("Canary", canary(night), "a deliberately broken configuration".into()),
    ];
    if runs(true) > 0 {
        facts.push(("Simulated", count(runs(true)), "runs".into()));
    }
    if !night.missing_shards.is_empty() {
        let missing: Vec<String> = night.missing_shards.iter().map(u32::to_string).collect();
        facts.push(("Shards", "missing".into(), missing.join(", ")));
    }
    facts
}

fn failures(night: &Judged, out: &Path) -> Markup {
    html! { @for group in &night.groups { (failure(group, out)) } }
}

/// Renders one failure group, with the commands that reproduce it.
fn failure(group: &Group, out: &Path) -> Markup {
    let for_ever = group.for_ever.as_ref().filter(|command| **command != group.command);
    let small = group.small.as_ref();
    let (repeat, takes) = group.repeat();
    let commands = [
        ("Reproduce", Some(&repeat)),
        ("Reproduce deterministically in the simulator", for_ever),
        ("Run the minimized plan", small.map(|small| &small.command)),
    ];
    let plan = small.and_then(|small| link(out, Path::new(&small.plan)));
    let run = group.folder.as_deref().or(small.and_then(|small| small.example.as_deref()));
    html! {
        h3 { @if group.is_new == Some(true) { span.pill.bad { "new" } " " } (shown(&group.said())) }
        p.links {
            @if let Some(run) = run { (of_run(out, Path::new(run))) }
            @if let Some(plan) = plan { a href=(plan) { "minimized plan" } }
        }
        p.why { "Rule: " (shown(&group.name)) }
        @if group.sentence.is_some() { p.why { (sentence(&shown(&group.message))) } }
        p.why { (sentence(&rate(group))) }
        @if let Some(scenes) = scenes(group) { p.why { (sentence(&shown(&scenes))) } }
        @if let Some(small) = small {
            p.why { "The minimized plan has " (small.size) ". It failed in " (small.rate.text()) "." }
            @for line in small.faults.iter().chain(&small.witness) { p.why { (shown(line)) } }
        }
        @if let Some(takes) = takes { p.why { "To reproduce this failure, " (takes) "." } }
        @if let Some(how_far) = &group.how_far { p.why { (sentence(&shown(how_far))) } }
        dl.commands {
            @for (name, command) in commands {
                @if let Some(command) = command {
                    div { dt { (name) } dd { code { (command) } } }
                }
            }
            @if let Some(folder) = &group.folder {
                div { dt { "Run directory" } dd { code { (folder) } } }
            }
        }
    }
}

fn name(runs: &SystemRuns) -> String {
    format!("{}{}", shown(&runs.release), if runs.simulated { ", simulated" } else { "" })
}

/// Renders the table of upper bounds on each system's violation rate.
fn proof(night: &Judged) -> Markup {
    let titles = [
        "system",
        "valid",
        "invalid",
        "inconclusive",
        "violation rate per run (95 % confidence)",
        "counting inconclusive runs as violations",
        "estimated share of new cluster states in one more run",
    ];
    let rows = night.systems.iter().map(|runs| {
        let texts = [
            name(runs),
            count(runs.valid.into()),
            count(runs.invalid.into()),
            count(runs.undecided.into()),
            format!("below {}", significant_percent(runs.rate_at_most)),
            format!("below {}", significant_percent(runs.rate_at_most_with_undecided)),
            runs.unseen.map_or_else(
                || "unknown".into(),
                |unseen| format!("about {}", significant_percent(unseen)),
            ),
        ];
        (cells(texts), runs.invalid > 0)
    });
    html! {
        (table(titles, rows))
        p.note {
            "Rates are computed from randomly generated runs only. Coverage-guided runs, reruns \
             and corpus replays are "
            "excluded. Finding no violation does not prove that a store is correct."
        }
    }
}

fn faults(night: &Judged) -> Markup {
    let rows = night.systems.iter().map(|runs| {
        let kinds = runs.faults.iter().map(|(kind, number)| format!("{kind} {}", count(*number)));
        let kinds = kinds.collect::<Vec<_>>().join(", ");
        let kinds = if kinds.is_empty() { "none".to_owned() } else { kinds };
        (cells([name(runs), kinds]), false)
    });
    table(["system", "faults"], rows)
}

fn states(night: &Judged) -> Markup {
    let of = |runs: &SystemRuns| -> Vec<([Markup; 3], bool)> {
        let row = |state: &&str| {
            let times = match runs.rare.get(*state) {
                Some(times) => format!("in {}", plural(*times, "run")),
                None => "never".to_owned(),
            };
            (cells([name(runs), describe_rare(state).to_owned(), times]), false)
        };
        rare_states(&runs.system).iter().map(row).collect()
    };
    let rows: Vec<_> = night.systems.iter().flat_map(of).collect();
    if rows.is_empty() {
        return Markup::default();
    }
    table(["system", "state", "reached"], rows.into_iter())
}

fn undecided(night: &Judged) -> Markup {
    if night.undecided.is_empty() {
        return Markup::default();
    }
    let rows = night.undecided.iter();
    table(
        ["runs", "why"],
        rows.map(|(why, runs)| (cells([count((*runs).into()), shown(why)]), false)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::fuzz::report::tests::{failure, night};

    #[test]
    fn the_page_says_what_the_terminal_says_and_runs_nothing() {
        let green = html(&night(Vec::new(), None), Path::new("."));
        for part in ["No violation in 300 runs", "two leaders at once", "in 31 runs", "below 1.0 %"]
        {
            assert!(green.contains(part), "`{part}` is missing");
        }
        let red = html(&night(vec![failure()], None), Path::new("."));
        assert!(red.contains("squall sim raft --seed=4 --runs 1"));
        assert!(red.contains("squall run --plan results/fuzz-7/smaller/search-9/plan.toml"));
        assert!(red.contains("&lt;b&gt;|entry|") && !red.contains("<b>|entry|"), "text stays text");
        for page in [green, red] {
            assert!(!page.contains("<script"), "it is read without scripts");
        }
    }
}
