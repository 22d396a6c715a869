//! The rules on change feeds: nothing lost, doubled, invented or out of order.
//!
//! ```text
//! written    when each written value came into force, from operations alone
//! sequence   one opening by itself: order, repetitions, bookmarks, transactions
//! missing    one opening beside the writes and all other feeds
//! compared   openings beside each other, where events have no revisions
//! words      sentences
//! ```
//!
//! A store's word is never enough: an event counts as proved by a write that clients did, or by
//! another feed. Revisions are compared with revisions, and times with times: a change that returned
//! before another one began comes first in every feed. Where neither says anything, nothing is
//! judged, and it is said. docs/feeds.md has the rules with what they allow.
//!
//! Sources: etcd's guarantees of watches (ordered, unique, reliable, atomic, resumable, bookmarkable),
//! <https://etcd.io/docs/v3.6/learning/api_guarantees/>.

mod compared;
mod missing;
mod sequence;
#[cfg(test)]
mod tests;
mod words;
mod written;

use self::written::Written;
use crate::history::History;
use crate::history::feeds::{Opening, What};
use crate::history::mark::Header;
use crate::judge::{Class, RuleFinding};
use crate::sorting::LightSort as _;
use crate::verdict::Verdict;

/// Name of the rule, and the field of a header that says what its feeds do not promise.
pub(crate) const FEEDS: &str = "feeds";

/// What a store's feeds do not promise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Allowed {
    /// An event may come again.
    again: bool,
    /// Of several changes of a key the last one may be enough.
    coalesced: bool,
    /// Only the changes of one key have an order.
    per_key: bool,
}

impl Allowed {
    /// The words in the field [`FEEDS`] of a header; others are not known here.
    fn of(header: Option<&Header>) -> Allowed {
        let named = header.and_then(|header| header.extra.get(FEEDS));
        let words = named.and_then(|words| words.as_str()).unwrap_or_default();
        let has = |wanted: &str| words.split([',', ' ']).any(|word| word == wanted);
        Allowed {
            again: has("at-least-once"),
            coalesced: has("coalesced"),
            per_key: has("per-key"),
        }
    }
}

/// A broken rule.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Broken {
    rule: Rule,
    /// One sentence.
    message: String,
    /// The lines that prove it.
    evidence: Vec<String>,
}

/// The rules, in the order in which they are told: what one event shows comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    Invented,
    Again,
    OutOfOrder,
    AfterBookmark,
    Split,
    Contradicted,
    Lost,
    NeverCame,
}

/// Everything that is wrong with the feeds of a history: one finding for each rule. `reads_hold` says
/// that what clients read has an order that a store may have. `restless` is why a store may need long
/// in the end although it is healthy.
pub(crate) fn findings(
    history: &History,
    reads_hold: bool,
    restless: Option<&str>,
) -> Vec<RuleFinding> {
    let feeds = &history.feeds;
    if feeds.openings.is_empty() {
        return Vec::new();
    }
    let allowed = Allowed::of(history.header.as_ref());
    let written = Written::of(history);
    let mut broken: Vec<Broken> = Vec::new();
    let known = missing::Known::of(history, &mut broken);
    let mut shown = missing::Shown::of(&written);
    let mut orders = compared::Orders::new();
    for opening in &feeds.openings {
        let judge = sequence::Sequence { history, opening, written: &written, allowed, reads_hold };
        let seen = judge.judge(&mut broken);
        let judge =
            missing::Missing { history, opening, written: &written, known: &known, allowed };
        judge.judge(&seen, &mut shown, &mut broken);
        orders.push(seen.unnumbered);
    }
    compared::judge(history, &written, &orders, allowed, &mut broken);
    // Stable: of one rule the first.
    broken.light_sort_by_key(|broken| broken.rule);
    let mut findings: Vec<RuleFinding> = Vec::new();
    for same in broken.chunk_by(|one, other| one.rule == other.rule) {
        let Broken { rule, message, evidence } = &same[0];
        let more = (same.len() > 1).then(|| format!("{} more like this", same.len() - 1));
        let finding = match restless.filter(|_| *rule == Rule::NeverCame) {
            Some(why) => {
                let message = format!("{message}, but liveness cannot be judged: {why}");
                RuleFinding::new(FEEDS, Verdict::Unknown, message)
            }
            None if *rule == Rule::NeverCame => {
                RuleFinding::broken(FEEDS, Class::Liveness, message.clone())
            }
            None => RuleFinding::broken(FEEDS, Class::Safety, message.clone()),
        };
        findings.push(finding.with_evidence(evidence.iter().cloned().chain(more)));
    }
    findings.extend(undecided(history, &written));
    findings
}

/// Feeds of which nothing can be said.
fn undecided(history: &History, written: &Written) -> Option<RuleFinding> {
    let feeds = &history.feeds;
    if feeds.event_count() == 0 {
        let message = "no feed showed a change, so nothing is proved of feeds";
        let last = feeds.openings.iter().rev().find_map(|opening| opening.closed.as_ref());
        let why = last.map(|end| format!("line {}: closed: {}", end.line, end.why));
        let remedy = "check that the client opens a feed and that the workload writes";
        return Some(crate::judge::account::vacuous(FEEDS, message, remedy).with_evidence(why));
    }
    let says_something = |opening: &Opening| {
        opening.items.iter().any(|item| match item.what {
            What::Event { key, value, .. } => {
                item.revision.is_some() || written.of_event(key, value).is_some()
            }
            What::Bookmark => false,
        })
    };
    if feeds.openings.iter().any(says_something) {
        return None;
    }
    let message = "feeds cannot be judged: their events have no revisions, and no value in them was written once";
    Some(RuleFinding::new(FEEDS, Verdict::Unknown, message))
}

/// What a reader should know: that feeds were judged, too.
pub(crate) fn note(history: &History) -> Option<String> {
    let feeds = &history.feeds;
    let events = feeds.event_count();
    let openings = feeds.openings.len();
    let (event, opening) = (words::plural(events, "event"), words::plural(openings, "opening"));
    (events > 0).then(|| format!("change feeds were judged too: {event} in {opening}"))
}
