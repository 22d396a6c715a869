//! Renders a campaign's result as `fuzz.html`, a self-contained page without scripts.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Html, html};
use squall_checker::verdict::Verdict;

use super::example::ExampleRunReport;
use super::overview::{known_failure_lines, summarize_with};
use super::report::is_informative_bound;
use crate::jobs::AssertionCounts;
use crate::jobs::fuzz::report::{describe_canary_detection, describe_joint_acceptance};
use crate::jobs::fuzz::{CampaignResult, FailureGroup, SystemRunStats};
use crate::report::links::{relative_url, run_links};
use crate::report::markup::has_content;
use crate::report::markup::keep_backticks;
use crate::report::page::{PageKind, html_table, render_document, text_cells, to_sentence};
use crate::report::result_summary::SummaryEntry;
use crate::report::run_page::verdict_badge;
use crate::report::table::{ReportTable, TableCell, TableCellStyle};
use crate::results::coverage::{fault_pair_name, rare_state_display_name, rare_state_names};
use crate::support::console::formatting::{
    escape_text, format_count, format_percent_two_digits, plural,
};

/// Renders the HTML report, with links to the failed runs relative to the directory `out`.
pub(crate) fn render_html(campaign: &CampaignResult, out: &Path) -> String {
    let mut summary = summarize_with(campaign, Vec::new());
    let sections = [
        ("Failures", "failures", failures_section(campaign, &summary.entries, out)),
        ("Failures of earlier campaigns", "earlier", earlier_failures_section(campaign)),
        ("Nodes that stopped serving", "serving", stopped_serving_section(campaign, out)),
        ("Upper bounds on the violation rate", "proof", violation_rates_section(campaign)),
        ("Faults that took effect", "faults", faults_section(campaign)),
        ("Fault pairs", "pairs", pairs_section(campaign)),
        ("Assertions", "assertions", assertions_section(campaign)),
        ("Rare states", "states", rare_states_section(campaign)),
        ("Inconclusive runs", "undecided", inconclusive_section(campaign)),
        ("Repeated runs", "repeated", repeated_section(campaign)),
    ];
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| has_content(body)).collect();
    let (word, verdict) = (campaign.outcome_word(), campaign.effective_verdict());
    let is_accepted = word != verdict.to_string();
    if is_accepted {
        summary.verdict = Verdict::Unknown;
    }
    let main = html! {
        main {
            p.crumb {
                b { "squall" }
                span { "fuzz" }
                span { "seed " (campaign.seed) }
                span { "version " (campaign.version) }
            }
            (summary.to_html(&summary.word))
            nav {
                @for (title, id, _) in &sections { a href=(format!("#{id}")) { (title) } }
                @if !is_accepted { (verdict_badge(verdict)) }
            }
            @for (title, id, body) in &sections { section id=(id) { h2 { (title) } (body) } }
        }
    };
    let main =
        keep_backticks(main, campaign.systems.iter().flat_map(|it| [&it.settings, &it.release]));
    let interrupted = if campaign.account.interrupted { "interrupted, " } else { "" };
    render_document(
        &format!("{interrupted}{word}: fuzz, seed {}", campaign.seed),
        PageKind::Static,
        &main,
    )
}

fn failures_section(campaign: &CampaignResult, entries: &[SummaryEntry], out: &Path) -> Html {
    html! {
        @for (group, entry) in campaign.groups.iter().zip(entries) {
            (entry.to_html(&diagram_and_links(group, out)))
        }
        @if let Some(hint) = describe_joint_acceptance(campaign) { p.note { (to_sentence(&hint)) } }
    }
}

fn earlier_failures_section(campaign: &CampaignResult) -> Html {
    html! {
        @for line in known_failure_lines(campaign) { p.note[line.depth > 0] { (line.text) } }
    }
}

fn diagram_and_links(group: &FailureGroup, out: &Path) -> Html {
    let minimised = group.small.as_ref();
    let plan = minimised.and_then(|it| relative_url(out, Path::new(&it.plan)));
    let run = group.folder.as_deref().or(minimised.and_then(|it| it.example.as_deref()));
    // As an image, a file from another machine can neither run scripts nor change the page.
    let diagram = ExampleRunReport::find(group).and_then(|it| it.diagram());
    let source =
        diagram.map(|svg| format!("data:image/svg+xml;base64,{}", BASE64_STANDARD.encode(svg)));
    html! {
        @if let Some(source) = source { div.panel { img src=(source) alt="diagram of the counterexample"; } }
        p.links {
            @if let Some(run) = run { (run_links(out, Path::new(run))) }
            @if let Some(plan) = plan { a href=(plan) { "minimized plan" } }
            @if let Some(url) = group.accepted.as_ref().filter(|it| is_web_address(it)) { a href=(url) { (url) } }
        }
    }
}

fn is_web_address(note: &str) -> bool {
    let has_scheme = note.starts_with("https://") || note.starts_with("http://");
    has_scheme && note.chars().all(|it| it.is_ascii_graphic())
}

fn system_label(runs: &SystemRunStats) -> String {
    format!("{}{}", escape_text(&runs.title()), if runs.simulated { ", simulated" } else { "" })
}

/// Renders the table of upper bounds on each system's violation rate.
fn violation_rates_section(campaign: &CampaignResult) -> Html {
    let titles = [
        "system",
        "valid",
        "invalid",
        "inconclusive",
        "violation rate per run (95 % confidence)",
        "counting inconclusive runs as violations",
        "estimated share of new cluster states in one more run",
    ];
    // Without a valid run, the rate may be 100 %.
    let bound =
        |runs: &SystemRunStats, rate: f64| match runs.valid > 0 && is_informative_bound(rate) {
            false => "no bound".to_owned(),
            true => format!("below {}", format_percent_two_digits(rate)),
        };
    let rows = campaign.systems.iter().map(|runs| {
        let texts = [
            system_label(runs),
            format_count(runs.valid.into()),
            format_count(runs.invalid.into()),
            format_count(runs.undecided.into()),
            bound(runs, runs.rate_at_most),
            bound(runs, runs.rate_at_most_with_undecided),
            runs.unseen.filter(|_| runs.valid + runs.invalid > 0).map_or_else(
                || "unknown".into(),
                |unseen| format!("about {}", format_percent_two_digits(unseen)),
            ),
        ];
        (text_cells(texts), runs.invalid > 0)
    });
    html! {
        (html_table(titles, rows))
        p.note {
            "Rates are computed from randomly generated runs only. Reruns and corpus replays are \
             excluded. Finding no violation does not prove that a store is correct. "
            "The canary, a deliberately broken configuration, was " (describe_canary_detection(campaign)) "."
        }
    }
}

fn faults_section(campaign: &CampaignResult) -> Html {
    let rows = campaign.systems.iter().map(|runs| {
        let kinds =
            runs.faults.iter().map(|(kind, number)| format!("{kind} {}", format_count(*number)));
        let kinds = kinds.collect::<Vec<_>>().join(", ");
        let kinds = if kinds.is_empty() { "none".to_owned() } else { kinds };
        (text_cells([system_label(runs), kinds]), false)
    });
    let missing = campaign.systems.iter().filter_map(SystemRunStats::describe_missing_steps);
    html! {
        @if !campaign.systems.is_empty() { (html_table(["system", "faults"], rows)) }
        @for line in missing { p.note { (to_sentence(&line)) } }
    }
}

/// Renders, for each system, a matrix of the number of runs in which two fault kinds overlapped.
fn pairs_section(campaign: &CampaignResult) -> Html {
    html! {
        @for runs in &campaign.systems {
            @if let Some(summary) = runs.pairs.describe() {
                h3 { (system_label(runs)) }
                p.why { (to_sentence(&summary)) }
                (pairs_table(runs).to_bare_html())
            }
        }
    }
}

fn pairs_table(runs: &SystemRunStats) -> ReportTable {
    let kinds = &runs.pairs.kinds;
    let mut table = ReportTable::new(1, ["runs".to_owned()].into_iter().chain(kinds.clone()));
    for one in kinds {
        let mut row = vec![TableCell::styled(one, TableCellStyle::Heading)];
        for other in kinds {
            let n_runs = runs.pairs.tried.get(&fault_pair_name(one, other)).unwrap_or(&0);
            row.push(TableCell::new(if one == other { String::new() } else { n_runs.to_string() }));
        }
        table.add_row(row);
    }
    table
}

fn assertions_section(campaign: &CampaignResult) -> Html {
    html! {
        @for runs in &campaign.systems {
            @if let Some((heading, lines)) = AssertionCounts::summarize(&runs.assertions) {
                h3 { (system_label(runs)) }
                p.why { (to_sentence(&heading)) }
                ul.why { @for line in lines { li { (line) } } }
            }
        }
    }
}

fn rare_states_section(campaign: &CampaignResult) -> Html {
    let rows_for = |runs: &SystemRunStats| -> Vec<([Html; 3], bool)> {
        let row = |state: &&str| {
            let times = match runs.rare.get(*state) {
                Some(times) => format!("in {}", plural(*times, "run")),
                None => "never".to_owned(),
            };
            (
                text_cells([system_label(runs), rare_state_display_name(state).to_owned(), times]),
                false,
            )
        };
        rare_state_names(&runs.system).iter().map(row).collect()
    };
    let rows: Vec<_> = campaign.systems.iter().flat_map(rows_for).collect();
    if rows.is_empty() {
        return Html::default();
    }
    html_table(["system", "state", "reached"], rows.into_iter())
}

fn inconclusive_section(campaign: &CampaignResult) -> Html {
    if campaign.undecided.is_empty() {
        return Html::default();
    }
    let rows = campaign.undecided.iter();
    html_table(
        ["runs", "why"],
        rows.map(|(why, runs)| {
            (text_cells([format_count((*runs).into()), escape_text(why)]), false)
        }),
    )
}

fn stopped_serving_section(campaign: &CampaignResult, out: &Path) -> Html {
    let Some(runs) = &campaign.stopped_serving else { return Html::default() };
    html! {
        h3 { (to_sentence(&runs.describe())) }
        @if let Some(folder) = &runs.folder { p.links { (run_links(out, Path::new(folder))) } }
        p.why { (to_sentence(&escape_text(&runs.message))) }
        dl.commands {
            div { dt { "Reproduce" } dd { code { (runs.command) } } }
            @if let Some(folder) = &runs.folder {
                div { dt { "Run directory" } dd { code { (folder) } } }
            }
        }
    }
}

fn repeated_section(campaign: &CampaignResult) -> Html {
    if campaign.repeated.is_empty() {
        return Html::default();
    }
    let rows = campaign.repeated.iter().map(|it| {
        let (runs, why) = (format_count(it.runs.into()), escape_text(&it.reason));
        (text_cells([runs, why, it.describe_outcome(), it.command.clone()]), false)
    });
    html_table(["runs", "why", "outcome", "first of these runs"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::fuzz::report::tests::{sample_campaign, sample_failure};

    #[test]
    fn the_page_matches_the_terminal_report_and_has_no_scripts() {
        let green = render_html(&sample_campaign(Vec::new(), None), Path::new("."));
        for part in ["No violation in 300 runs", "(which Raft allows)", "in 31 runs", "below 1.0 %"]
        {
            assert!(green.contains(part), "`{part}` is missing");
        }
        assert!(green.contains("pairs tried: 1 of 3") && green.contains("<td>17</td>"));
        let red = render_html(&sample_campaign(vec![sample_failure()], None), Path::new("."));
        assert!(red.contains("squall sim raft --seed=4 --runs 1"));
        assert!(red.contains("squall run --plan results/fuzz-7/smaller/search-9/plan.toml"));
        assert!(red.contains("&lt;b&gt;|entry|") && !red.contains("<b>|entry|"), "text stays text");
        for page in [green, red] {
            assert!(!page.contains("<script"), "it is read without scripts");
        }
    }

    #[test]
    fn no_rate_is_said_to_be_below_100_percent() {
        for invalid in [0, 17] {
            let mut campaign = sample_campaign(Vec::new(), None);
            let runs = &mut campaign.systems[0];
            (runs.invalid, runs.rate_at_most, runs.rate_at_most_with_undecided) =
                (invalid, 1.0, 1.0);
            let text = super::super::report::render_text(&campaign);
            assert!(
                !(render_html(&campaign, Path::new(".")) + &text).contains("below 100"),
                "{text}"
            );
        }
    }
}
