//! Renders failure trends for the terminal, with one paragraph per failure.

use std::fmt::Write;

use super::digest::Digest;
use super::history::{Failure, History, Sight, State};
use crate::report::words::{count, plural, shown, wrapped};

/// Renders the headline and the trend of every failure.
pub(crate) fn text(nights: &[Digest], history: &History) -> String {
    let mut text = wrapped(&headline(nights, history), "", "");
    for failure in &history.failures {
        let _ =
            writeln!(text, "\n{:<10}  {}", failure.state.word().to_uppercase(), shown(&failure.id));
        let mut lines = vec![shown(&failure.sentence)];
        lines.extend(facts(failure));
        for line in lines {
            text += &wrapped(&line, "  ", "    ");
        }
        // Do not wrap the command, so that it can be pasted.
        let _ = writeln!(text, "  reproduce: `{}`", shown(&failure.example.command));
    }
    text
}

/// Returns a line like `60 campaigns, 2026-10-26 to 2026-12-24: 1 new failure, 3 ongoing, 2 gone`.
pub(super) fn headline(nights: &[Digest], history: &History) -> String {
    let states = State::ALL.map(|state| (history.count(state), state));
    let mut states = states.into_iter().filter(|(number, _)| *number > 0);
    let first = states
        .next()
        .map(|(number, state)| plural(number as u64, &format!("{} failure", state.word())));
    let rest = states.map(|(number, state)| format!("{number} {}", state.word()));
    let said: Vec<String> = first.into_iter().chain(rest).collect();
    let said = if said.is_empty() { "no failures".to_owned() } else { said.join(", ") };
    let days = match (nights.first(), nights.last()) {
        (Some(first), Some(last)) if day(first.at_s) != day(last.at_s) => {
            format!(", {} to {}", day(first.at_s), day(last.at_s))
        }
        (Some(first), _) => format!(", {}", day(first.at_s)),
        _ => String::new(),
    };
    format!("{}{days}: {said}", plural(nights.len() as u64, "campaign"))
}

/// Describes when and how often a failure occurred, and how many clean runs would confirm a fix.
pub(super) fn facts(failure: &Failure) -> Vec<String> {
    let mut facts = Vec::new();
    let (first, last) = (sight(&failure.first), sight(&failure.last));
    facts.push(match failure.first.night == failure.last.night {
        true => format!("seen on {first}"),
        false => format!("first seen on {first}; last seen on {last}"),
    });
    let (hits, runs) = failure.rate;
    let (from, to) = failure.rate_interval;
    let (seen, nights) = failure.seen;
    let nights = format!("occurred in {seen} of {}", plural(nights.into(), "campaign"));
    facts.push(match hits {
        0 => format!(
            "{nights}; no rate is given, because the failure occurred only in the simulator or in \
             runs that were not randomly generated"
        ),
        hits => format!(
            "{nights} and in {} of {} (95 % confidence interval: {} to {} %)",
            count(hits.into()),
            plural(runs.into(), "run"),
            share(from),
            share(to)
        ),
    });
    if !failure.came_back.is_empty() {
        let times = failure.came_back.len() as u64;
        facts.push(format!(
            "was considered fixed, but came back {}",
            match times {
                1 => "once".to_owned(),
                times => format!("{times} times"),
            }
        ));
    }
    if let Some(to_go) = failure.to_go {
        facts.push(format!(
            "not seen in the latest campaign; will be considered fixed after another {}",
            plural(to_go.into(), "clean run")
        ));
    } else if failure.state == State::Rare {
        facts.push("the failure is too rare for campaigns of this size to confirm a fix".into());
    }
    facts
}

/// Formats a rate in percent, with one decimal place below 10 %.
fn share(rate: f64) -> String {
    let percent = rate * 100.0;
    if percent < 9.95 { format!("{percent:.1}") } else { format!("{percent:.0}") }
}

/// Formats an occurrence like `2026-12-24 (etcd 3.5.0)`.
fn sight(sight: &Sight) -> String {
    let releases: Vec<String> = sight.releases.iter().take(3).map(|it| shown(it)).collect();
    let releases =
        if releases.is_empty() { String::new() } else { format!(" ({})", releases.join(", ")) };
    format!("{}{releases}", day(sight.at_s))
}

pub(super) fn day(at_s: u64) -> String {
    let time = i64::try_from(at_s).ok().and_then(|at_s| chrono::DateTime::from_timestamp(at_s, 0));
    time.map_or_else(|| "unknown".into(), |time| time.format("%Y-%m-%d").to_string())
}
