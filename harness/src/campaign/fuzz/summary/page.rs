//! Renders a campaign's result as `fuzz.html`, a self-contained page without scripts.

use std::path::Path;

use maud::{Markup, html};

use super::report::is_informative_bound;
use crate::campaign::AssertionCounts;
use crate::campaign::fuzz::report::{
    count_reruns, describe_active_faults, describe_canary_detection, describe_joint_acceptance,
    describe_reproduction_rate, describe_triage, describe_unresolved_failure, headline,
    status_label,
};
use crate::campaign::fuzz::{CampaignResult, FailureGroup, SystemRunStats};
use crate::report::formatting::{escape_text, format_count, format_percent_two_digits, plural};
use crate::report::links::{relative_url, run_links};
use crate::report::markup::keep_backticks;
use crate::report::page::{PageKind, html_table, render_document, text_cells, to_sentence};
use crate::report::run_page::{verdict_badge, verdict_style};
use crate::results::coverage::{fault_pair_name, rare_state_display_name, rare_state_names};

/// Renders the HTML report, with links to the failed runs relative to the directory `out`.
pub(crate) fn render_html(campaign: &CampaignResult, out: &Path) -> String {
    let sections = [
        ("Damaged records", "damage", damage_section(campaign)),
        ("Failures", "failures", failures_section(campaign, out)),
        ("Known failures that did not recur", "known", unresolved_section(campaign)),
        ("Nodes that stopped serving", "serving", stopped_serving_section(campaign, out)),
        ("Upper bounds on the violation rate", "proof", violation_rates_section(campaign)),
        ("Faults that took effect", "faults", faults_section(campaign)),
        ("Fault pairs", "pairs", pairs_section(campaign)),
        ("Assertions", "assertions", assertions_section(campaign)),
        ("Rare states", "states", rare_states_section(campaign)),
        ("Inconclusive runs", "undecided", inconclusive_section(campaign)),
        ("Repeated runs", "repeated", repeated_section(campaign)),
    ];
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| !body.0.is_empty()).collect();
    let (word, verdict) = (campaign.outcome_word(), campaign.effective_verdict());
    let is_accepted = word != verdict.to_string();
    let (mark, css_class) = if is_accepted { ("●", "unknown") } else { verdict_style(verdict) };
    let main = html! {
        main {
            p.crumb {
                b { "squall" }
                span { "fuzz" }
                span { "seed " (campaign.seed) }
                span { "version " (campaign.version) }
            }
            h1 {
                span class=(css_class) { (mark) " " (word.to_uppercase()) }
                b { (to_sentence(&headline(campaign))) }
            }
            (campaign.account.render_html())
            dl.facts {
                @for (name, value, detail) in headline_stats(campaign) {
                    div { dt { (name) } dd { b { (value) } " " (detail) } }
                }
            }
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

fn headline_stats(campaign: &CampaignResult) -> Vec<(&'static str, String, String)> {
    let runs = |simulated: bool| -> u64 {
        let tier = campaign.systems.iter().filter(|runs| runs.simulated == simulated);
        tier.map(|runs| u64::from(runs.total())).sum()
    };
    let n_inconclusive: u64 = campaign.undecided.values().map(|runs| u64::from(*runs)).sum();
    let failed = campaign.systems.iter().filter(|it| !it.simulated).map(|it| u64::from(it.invalid));
    let out_of = |all: u64| format!("of {}", plural(all, "run"));
    let (n_failures, (n_reruns, n_failed_reruns)) = (campaign.groups.len() as u64, campaign.reruns);
    let mut facts = vec![
        ("Failures", format_count(n_failures), if n_failures > 1 { "distinct" } else { "" }.into()),
        (
            "Failed runs",
            format_count(failed.sum::<u64>() + n_failed_reruns),
            match n_reruns {
                0 => out_of(runs(false)),
                _ => format!(
                    "{}, including {}",
                    out_of(runs(false) + n_reruns),
                    count_reruns(n_reruns)
                ),
            },
        ),
        ("Inconclusive", format_count(n_inconclusive), out_of(runs(false) + runs(true))),
        (
            "Canary",
            describe_canary_detection(campaign),
            "a deliberately broken configuration".into(),
        ),
    ];
    if runs(true) > 0 {
        facts.push(("Simulated", format_count(runs(true)), "runs".into()));
    }
    if !campaign.missing_shards.is_empty() {
        let missing: Vec<String> = campaign.missing_shards.iter().map(u32::to_string).collect();
        facts.push(("Shards", "missing".into(), missing.join(", ")));
    }
    facts
}

fn failures_section(campaign: &CampaignResult, out: &Path) -> Markup {
    html! {
        @for group in &campaign.groups { (render_failure(campaign, group, out)) }
        @if let Some(hint) = describe_joint_acceptance(campaign) { p.why { (to_sentence(&hint)) } }
        @for entry in &campaign.unused_triage_entries {
            p.why { "Unused entry of the triage file: " code { (escape_text(entry)) } }
        }
    }
}

fn damage_section(campaign: &CampaignResult) -> Markup {
    html! { @for damage in &campaign.damage { p.why { "Warning: " (escape_text(damage)) "." } } }
}

fn unresolved_section(campaign: &CampaignResult) -> Markup {
    html! {
        @for (title, details) in campaign.not_seen.iter().map(describe_unresolved_failure) {
            h3 { (to_sentence(&title)) }
            @for detail in details { p.why { (to_sentence(&detail)) } }
        }
    }
}

/// Renders one failure group, with the commands that reproduce it.
fn render_failure(campaign: &CampaignResult, group: &FailureGroup, out: &Path) -> Markup {
    let sim_command = group.for_ever.as_ref().filter(|command| **command != group.command);
    let minimised = group.small.as_ref();
    let (repeat, effort) = group.reproduce_command();
    let replay = group.replay_command();
    let commands = [
        ("Replay", replay.as_ref()),
        ("Reproduce", Some(&repeat)),
        ("Reproduce deterministically in the simulator", sim_command),
        ("Run the minimized plan", minimised.map(|minimised| &minimised.command)),
    ];
    let plan = minimised.and_then(|minimised| relative_url(out, Path::new(&minimised.plan)));
    let run =
        group.folder.as_deref().or(minimised.and_then(|minimised| minimised.example.as_deref()));
    html! {
        h3 {
            @if let Some(status) = status_label(group).strip_suffix(": ") {
                span class=(if group.accepted.is_some() { "pill unknown" } else { "pill bad" }) { (status) } " "
            }
            (group.damage.as_deref().map_or_else(|| escape_text(&group.summary()), to_sentence))
        }
        p.links {
            @if let Some(run) = run { (run_links(out, Path::new(run))) }
            @if let Some(plan) = plan { a href=(plan) { "minimized plan" } }
        }
        p.why { "Failure: " (escape_text(&group.key.to_string())) }
        @if group.damage.is_some() { p.why { (escape_text(&group.summary())) } }
        @if group.sentence.is_some() { p.why { (to_sentence(&escape_text(&group.message))) } }
        p.why { (to_sentence(&describe_reproduction_rate(group))) }
        @if let Some(scenes) = describe_active_faults(group) {
            p.why { (to_sentence(&escape_text(&scenes))) }
        }
        @if let Some(minimised) = minimised {
            p.why {
                "The minimized plan has " (minimised.size)
                ". It failed in " (minimised.rate.describe()) "."
            }
            @for line in minimised.faults.iter().chain(&minimised.witness) {
                p.why { (escape_text(line)) }
            }
        }
        @if let Some(effort) = effort { p.why { "To reproduce this failure, " (effort) "." } }
        @if let Some(how_far) = &group.how_far { p.why { (to_sentence(&escape_text(how_far))) } }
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
        @if let Some(url) = group.accepted.as_ref().filter(|it| is_web_address(it)) {
            p.why { "Note: " a href=(url) { (url) } }
        } @else {
            @for line in describe_triage(campaign, group) { p.why { (to_sentence(&line)) } }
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
fn violation_rates_section(campaign: &CampaignResult) -> Markup {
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
             excluded. Finding no violation does not prove that a store is correct."
        }
    }
}

fn faults_section(campaign: &CampaignResult) -> Markup {
    let rows = campaign.systems.iter().map(|runs| {
        let kinds =
            runs.faults.iter().map(|(kind, number)| format!("{kind} {}", format_count(*number)));
        let kinds = kinds.collect::<Vec<_>>().join(", ");
        let kinds = if kinds.is_empty() { "none".to_owned() } else { kinds };
        (text_cells([system_label(runs), kinds]), false)
    });
    html! { @if !campaign.systems.is_empty() { (html_table(["system", "faults"], rows)) } }
}

/// Renders, for each system, a matrix of the number of runs in which two fault kinds overlapped.
fn pairs_section(campaign: &CampaignResult) -> Markup {
    html! {
        @for runs in &campaign.systems {
            @if let Some(summary) = runs.pairs.describe() {
                h3 { (system_label(runs)) }
                p.why { (to_sentence(&summary)) }
                table {
                    tr { th { "runs" } @for kind in &runs.pairs.kinds { th { (kind) } } }
                    @for one in &runs.pairs.kinds {
                        tr {
                            th { (one) }
                            @for other in &runs.pairs.kinds {
                                @let n_runs = runs.pairs.tried.get(&fault_pair_name(one, other));
                                td { @if one != other { (n_runs.unwrap_or(&0)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn assertions_section(campaign: &CampaignResult) -> Markup {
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

fn rare_states_section(campaign: &CampaignResult) -> Markup {
    let rows_for = |runs: &SystemRunStats| -> Vec<([Markup; 3], bool)> {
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
        return Markup::default();
    }
    html_table(["system", "state", "reached"], rows.into_iter())
}

fn inconclusive_section(campaign: &CampaignResult) -> Markup {
    if campaign.undecided.is_empty() {
        return Markup::default();
    }
    let rows = campaign.undecided.iter();
    html_table(
        ["runs", "why"],
        rows.map(|(why, runs)| {
            (text_cells([format_count((*runs).into()), escape_text(why)]), false)
        }),
    )
}

fn stopped_serving_section(campaign: &CampaignResult, out: &Path) -> Markup {
    let Some(runs) = &campaign.stopped_serving else { return Markup::default() };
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

fn repeated_section(campaign: &CampaignResult) -> Markup {
    if campaign.repeated.is_empty() {
        return Markup::default();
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
    use crate::campaign::fuzz::report::tests::{sample_campaign, sample_failure};

    #[test]
    fn the_page_matches_the_terminal_report_and_has_no_scripts() {
        let green = render_html(&sample_campaign(Vec::new(), None), Path::new("."));
        for part in ["No violation in 300 runs", "two leaders at once", "in 31 runs", "below 1.0 %"]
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
