//! The rules on change feeds: nothing lost, doubled, invented or out of order.
//!
//! ```text
//! steps, written, index   what clients wrote and when, and which writes an event may show
//! sequence, seen          one opening: order, repetitions, bookmarks, transactions
//! windows                 events that may show one of several writes
//! known, missing          one opening beside the writes and all other feeds
//! compared                openings beside each other, where events have no revisions
//! search                  every order of a small history or key, if those rules find nothing
//! coverage                what was compared with nothing
//! ```
//!
//! A store's word is never enough: an event counts as proved by a write that clients did, or by
//! another feed. Revisions are compared with revisions, and times with times: a change that returned
//! before another one began comes first in every feed. All rules but the search take almost linear
//! time and check necessary conditions. docs/feeds.md has the rules with what they allow.
//!
//! Sources: etcd's guarantees of watches (ordered, unique, reliable, atomic, resumable, bookmarkable),
//! <https://etcd.io/docs/v3.6/learning/api_guarantees/>.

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

/// Name of the rule, and the field of a header that says what its feeds do not promise.
pub(crate) const FEEDS: &str = "feeds";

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
    Unexplained,
    NeverCame,
}

/// What the rules say of the feeds of a history.
#[derive(Debug, Default)]
pub(crate) struct JudgedFeeds {
    /// One for each broken rule, and one if too little could be compared.
    pub(crate) findings: Vec<RuleFinding>,
    /// What was judged and what was not, one sentence each.
    pub(crate) notes: Vec<String>,
}

/// Judges the feeds of a history. `reads_hold` says that what clients read is linearizable, as the
/// store promises. `restless` is why a store may need long in the end although it is healthy.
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

/// What the rules without a search find, and what each opening showed.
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
        // One event in the wrong position leaves its write without an event, too.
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

/// One finding for each rule that is broken.
fn findings(mut broken: Vec<Broken>, restless: Option<&str>) -> Vec<RuleFinding> {
    // Stable: of one rule the first.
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
