//! Checks that change feeds do not lose, duplicate, invent or reorder events.
//!
//! ```text
//! steps, writes, index  collect the clients' writes and match events to them
//! sequence, delivery    check one subscription: order, duplicates, bookmarks, transactions
//! windows               check events that match several writes
//! revisions, missing    compare one subscription with the writes and all other feeds
//! agreement             compare subscriptions whose events have no revisions
//! search                try every order of a small history or key, if those rules find nothing
//! coverage              report the events that could not be compared with anything
//! ```
//!
//! The store is not trusted: an event must be confirmed by a client's write or by another feed.
//! Revisions are compared with revisions, and times with times: a change that completed before
//! another was invoked comes first in every feed. All rules but the search take almost linear time
//! and check necessary conditions. docs/feeds.md lists the rules and what they allow.
//!
//! Sources: etcd's guarantees of watches (ordered, unique, reliable, atomic, resumable,
//! bookmarkable), <https://etcd.io/docs/v3.6/learning/api_guarantees/>.

mod clock;
mod compared;
mod context;
mod coverage;
mod index;
mod known;
mod missing;
pub(crate) mod promises;
mod search;
mod seen;
mod sequence;
mod steps;
#[cfg(test)]
mod tests;
mod windows;
mod words;
mod written;

use self::context::Context;
use self::coverage::Coverage;
use self::known::Known;
use self::missing::Missing;
use self::seen::Seen;
use self::sequence::Shown;
use crate::finding::{Class, RuleFinding};
use crate::history::History;
use crate::sorting::LightSort as _;
use crate::verdict::Verdict;

/// Name of the change feed rule, and of the header field that relaxes the feed guarantees.
pub(crate) const FEEDS: &str = "feeds";

/// A violation of a change feed guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Broken {
    rule: Rule,
    /// One-sentence description of the violation.
    message: String,
    /// Descriptions of the history lines that prove the violation.
    evidence: Vec<String>,
}

/// Kinds of violation in reporting order, starting with those that a single event proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    Invented,
    Again,
    OutOfOrder,
    AfterBookmark,
    Split,
    Contradicted,
    Lost,
    Unexplained,
    NeverCame,
}

/// Result of checking the change feeds of a history.
#[derive(Debug, Default)]
pub(crate) struct JudgedFeeds {
    /// One finding per violated rule, plus one if too few events could be compared.
    pub(crate) findings: Vec<RuleFinding>,
    /// One-sentence notes on which events were checked and which were not.
    pub(crate) notes: Vec<String>,
}

/// Checks the change feeds of a history. `trust_reads` means that the reads are linearizable, as
/// the store guarantees. `liveness_excuse` is a reason why a healthy store may be slow at the end
/// of the run; it turns a liveness violation into an unknown verdict.
pub(crate) fn judge(history: &History, reads_hold: bool, restless: Option<&str>) -> JudgedFeeds {
    if history.feeds.openings.is_empty() {
        return JudgedFeeds::default();
    }
    let context = Context::new(history, reads_hold);
    let coverage = Coverage::new(&context);
    let (mut broken, seen) = apply_fast_rules(&context, &coverage);
    let mut n_unsearched = 0;
    // Liveness may turn out to be unknown, so the search still looks for a violation of safety.
    let is_decided = |broken: &Broken| broken.rule != Rule::NeverCame || restless.is_none();
    if !broken.iter().any(is_decided) && !coverage.keys_match_nothing() {
        let searched = search::judge(&context, &seen, broken.is_empty());
        broken.extend(searched.broken);
        n_unsearched = searched.n_unsearched;
    }
    let mut findings = findings(broken, restless);
    if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
        findings.extend(coverage.undecided(&context));
    }
    JudgedFeeds { findings, notes: coverage.notes(&context, n_unsearched) }
}

/// Applies every rule but the search. Returns the violations and each subscription's delivery log.
fn apply_fast_rules(context: &Context<'_>, coverage: &Coverage<'_>) -> (Vec<Broken>, Vec<Seen>) {
    let mut broken = Vec::new();
    let known = Known::new(context, &mut broken);
    let mut shown = Shown::new(context.written.writes.len());
    let last_writes = &missing::last_writes(context);
    let mut all = Vec::new();
    for number in 0..context.history.feeds.openings.len() {
        let n_broken = broken.len();
        let mut seen = sequence::judge(context, number, &mut shown, &mut broken);
        windows::narrow(context, &mut seen);
        let missing =
            Missing { context, number, seen: &seen, known: &known, shown: &shown, last_writes };
        let by_time = || if coverage.keys_match_nothing() { None } else { missing.by_time() };
        // A misplaced event also leaves its write without an event; do not report both.
        let has_misplaced_event = broken.len() > n_broken;
        let unexplained = windows::event_without_write(context, number, &seen)
            .filter(|_| !has_misplaced_event && !context.has_retries);
        broken.extend(missing.by_revision().or(unexplained).or_else(by_time));
        all.push(seen.summary());
    }
    compared::judge(context, &mut all, &mut broken);
    if broken.is_empty() {
        broken.extend(known.revisions_against_time(context));
    }
    (broken, all)
}

/// Returns one finding per violated rule, based on the first violation of that rule.
fn findings(mut broken: Vec<Broken>, restless: Option<&str>) -> Vec<RuleFinding> {
    // The sort is stable, so the first violation of each rule stays first.
    broken.light_sort_by_key(|broken| broken.rule);
    let mut findings: Vec<RuleFinding> = Vec::new();
    for same in broken.chunk_by(|one, other| one.rule == other.rule) {
        let Broken { rule, message, evidence } = &same[0];
        let more = (same.len() > 1).then(|| format!("{} more of the same kind", same.len() - 1));
        let finding = match restless.filter(|_| *rule == Rule::NeverCame) {
            Some(why) => {
                let message = format!("{message}, but liveness cannot be checked: {why}");
                RuleFinding::new(FEEDS, Verdict::Unknown, message)
            }
            None if *rule == Rule::NeverCame => {
                RuleFinding::broken(FEEDS, Class::Liveness, message.clone())
            }
            None => RuleFinding::broken(FEEDS, Class::Safety, message.clone()),
        };
        findings.push(finding.with_evidence(evidence.iter().cloned().chain(more)));
    }
    findings
}
