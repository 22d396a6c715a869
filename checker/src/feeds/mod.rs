//! Checks that change feeds do not lose, duplicate, invent or reorder events.
//!
//! ```text
//! steps, writes, index  collect the clients' writes and match events to them
//! sequence, delivery    check one subscription: order, duplicates, bookmarks, transactions
//! windows               check events that match several writes
//! revisions, missing    compare one subscription with the writes and all other feeds
//! agreement             compare subscriptions whose events have no revisions
//! blame                 decide which feed is wrong if only one of two delivered an event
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

mod agreement;
mod blame;
mod clock;
mod context;
mod coverage;
mod delivery;
mod explain;
pub(crate) mod guarantees;
mod index;
mod missing;
mod revisions;
mod search;
mod sequence;
mod steps;
#[cfg(test)]
mod tests;
mod windows;
mod writes;

use self::context::FeedContext;
use self::coverage::FeedCoverage;
use self::delivery::DeliveryLog;
use self::missing::MissingEventCheck;
use self::revisions::RevisionLog;
use self::search::FeedSearchResult;
use self::sequence::LastDeliveryTable;
use crate::finding::{Rule, ViolationKind};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::feeds::FeedFilter;
use crate::history::operation::{KeyId, OpFunction, Outcome};
use crate::note::{Excuse, Note};
use crate::sorting::LightSort as _;
use crate::verdict::Verdict;

/// A violation of a change feed guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FeedViolation {
    rule: FeedRule,
    /// One-sentence description of the violation.
    message: String,
    /// Descriptions of the history lines that prove the violation.
    evidence: Vec<String>,
}

/// The kinds of change feed violation, in the order in which they are reported. Kinds that can be
/// shown with a single feed event come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FeedRule {
    Spurious,
    /// An event whose key is outside the subscription.
    Unwatched,
    /// The same, but the watched key is a prefix of the event's, so the recorder may have meant that.
    UnderWatchedKey,
    Uncommitted,
    /// An uncommitted event that was noticed only because another feed went idle without it.
    UncommittedWhileIdle,
    Duplicate,
    OutOfOrder,
    AfterBookmark,
    SplitTransaction,
    Contradiction,
    Lost,
    /// One feed delivered an event and another left it out, and either may be wrong.
    Disagreement,
    Unexplained,
    NeverDelivered,
}

impl FeedRule {
    /// Returns the name by which campaigns tell it from the other violations. It must not change.
    fn kind(self) -> &'static str {
        match self {
            FeedRule::Spurious => "spurious event",
            FeedRule::Unwatched | FeedRule::UnderWatchedKey => "unwatched event",
            FeedRule::Uncommitted | FeedRule::UncommittedWhileIdle => "uncommitted event",
            FeedRule::Duplicate => "duplicate event",
            FeedRule::OutOfOrder => "reordered events",
            FeedRule::AfterBookmark => "event after a bookmark",
            FeedRule::SplitTransaction => "split transaction",
            FeedRule::Contradiction | FeedRule::Disagreement => "disagreement",
            FeedRule::Lost => "lost event",
            FeedRule::Unexplained => "no possible order",
            FeedRule::NeverDelivered => "undelivered event",
        }
    }

    /// Returns whether the violation assumes that an idle feed has nothing left to deliver.
    fn assumes_timely_delivery(self) -> bool {
        matches!(self, FeedRule::NeverDelivered | FeedRule::UncommittedWhileIdle)
    }
}

/// Result of checking the change feeds of a history.
#[derive(Debug, Default)]
pub(crate) struct FeedCheckResult {
    /// One finding for each violated rule. Another is added if too few feed events could be checked
    /// to call the feeds valid.
    pub(crate) findings: Vec<RuleFinding>,
    /// One-sentence notes on which events were checked and which were not.
    pub(crate) notes: Vec<Note>,
}

/// Checks that the change feeds (watches) in a history delivered the clients' writes correctly.
///
/// Set `reads_are_linearizable` if the store guarantees that. `slowness_reason` says why even a
/// healthy store may have been slow at the end of the run. If it is given, an event that never
/// arrived makes the verdict unknown instead of invalid.
pub(crate) fn check_feeds(
    history: &History,
    reads_are_linearizable: bool,
    slowness_reason: Option<&str>,
) -> FeedCheckResult {
    if history.feeds.openings.is_empty() {
        return FeedCheckResult::default();
    }
    let context = FeedContext::new(history, reads_are_linearizable);
    let coverage = FeedCoverage::new(&context);
    let (mut violations, logs) = check_cheap_feed_rules(&context, &coverage);
    // Keys that no client used may be the clients' keys under other names.
    let ignores_prefix = client_ignores_prefix(history, &violations);
    if coverage.all_events_are_on_unused_keys() || ignores_prefix {
        violations.retain(|it| !matches!(it.rule, FeedRule::Unwatched | FeedRule::UnderWatchedKey));
    }
    let mut searched = FeedSearchResult::default();
    // Liveness may turn out to be unknown, so the search still looks for a violation of safety.
    let is_decided = |violations: &FeedViolation| {
        !violations.rule.assumes_timely_delivery() || slowness_reason.is_none()
    };
    if !violations.iter().any(is_decided) && !coverage.all_events_are_on_unused_keys() {
        searched = search::search_feeds(&context, &logs, violations.is_empty());
        violations.extend(searched.violation.take());
    }
    let mut findings = one_finding_per_rule(violations, slowness_reason);
    if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
        let gave_up = || describe_unfinished_search(history, &searched);
        findings.extend(coverage.inconclusive_finding(&context).or_else(gave_up));
    }
    let covered = coverage.report_notes(&context, searched.n_unsearched);
    let mut notes = Vec::from_iter(covered.into_iter().map(Note::FeedCoverage));
    if ignores_prefix {
        let observation = "change feeds delivered keys outside their prefix";
        notes.push(Note::excused(observation, Excuse::PrefixNotDeclared));
    }
    FeedCheckResult { findings, notes }
}

/// Returns a finding if the search gave up on a file's events with repeated values, or without any.
/// Squall's own workloads write each value once, so in a run this only limits the coverage.
fn describe_unfinished_search(
    history: &History,
    searched: &FeedSearchResult,
) -> Option<RuleFinding> {
    if searched.n_undecided == 0 || history.is_recorded_by_squall() {
        return None;
    }
    let message = format!(
        "the change feeds could not be decided: {} could match several writes, and the history is \
         too large to try every order",
        explain::format_count(searched.n_undecided, "event")
    );
    let advice = "write each value once, and record the value of each event";
    Some(RuleFinding::unknown(Rule::Feeds, message).with_advice(advice))
}

/// Returns whether, in a run of Squall, the feeds that asked for a prefix got the other keys as a
/// matter of course. A client program need not pass the prefix on to its store, unless it
/// declares that.
fn client_ignores_prefix(history: &History, violations: &[FeedViolation]) -> bool {
    if history.header.as_ref().is_some_and(|it| it.feed_filters) {
        return false;
    }
    let n_delivered = violations.iter().filter(|it| it.rule == FeedRule::Unwatched).count();
    let prefix = history.feeds.openings.iter().find_map(|it| match &it.filter {
        Some(FeedFilter::Prefix(prefix)) => Some(prefix.as_str()),
        _ => None,
    });
    let Some(prefix) = prefix.filter(|_| n_delivered > 0 && history.is_recorded_by_squall()) else {
        return false;
    };
    let is_outside =
        |key: KeyId| history.keys.get(key.index()).is_some_and(|it| !it.starts_with(prefix));
    let writes = history
        .operations
        .iter()
        .filter(|it| it.f != OpFunction::Read && it.outcome == Outcome::Ok);
    // The feed may have been disconnected for much of the run.
    4 * n_delivered >= writes.filter(|it| it.key.is_none_or(is_outside)).count()
}

/// Checks the change feed rules that are cheap, leaving out the search for a valid order of writes.
/// Returns the violations, and a log of what each subscription delivered.
fn check_cheap_feed_rules(
    context: &FeedContext<'_>,
    coverage: &FeedCoverage<'_>,
) -> (Vec<FeedViolation>, Vec<DeliveryLog>) {
    let mut violations = Vec::new();
    let revisions = RevisionLog::new(context, &mut violations);
    let mut deliveries = LastDeliveryTable::new(context.table.writes.len());
    let last_writes = &missing::last_two_write_deadlines_by_key(context);
    let mut logs = Vec::new();
    for index in 0..context.history.feeds.openings.len() {
        let n_violations = violations.len();
        let mut log =
            sequence::check_subscription_events(context, index, &mut deliveries, &mut violations);
        windows::narrow_change_time_windows(context, &mut log);
        let missing = MissingEventCheck {
            context,
            index,
            log: &log,
            revisions: &revisions,
            deliveries: &deliveries,
            last_writes,
        };
        let by_time = || {
            if coverage.all_events_are_on_unused_keys() {
                None
            } else {
                missing.find_missing_event_by_time()
            }
        };
        // A misplaced event also leaves its write without an event; do not report both.
        let has_misplaced_event = violations.len() > n_violations;
        let unexplained = windows::find_event_without_write(context, index, &log)
            .filter(|_| !has_misplaced_event && !context.has_retries);
        violations
            .extend(missing.find_missing_event_by_revision().or(unexplained).or_else(by_time));
        logs.push(log.without_lookup_tables());
    }
    agreement::check_agreement(context, &mut logs, &mut violations);
    if violations.is_empty() {
        violations.extend(revisions.find_revisions_out_of_time_order(context));
    }
    (violations, logs)
}

/// Returns one finding per violated rule, based on the first violation of that rule.
/// `slowness_reason` says why a healthy store may have been slow; if it is given, an event that
/// never arrived makes the verdict unknown instead of invalid.
fn one_finding_per_rule(
    mut violations: Vec<FeedViolation>,
    slowness_reason: Option<&str>,
) -> Vec<RuleFinding> {
    // The sort is stable, so the first violation of each rule stays first.
    violations.light_sort_by_key(|violations| violations.rule);
    let mut findings = Vec::new();
    for same in violations.chunk_by(|one, other| one.rule == other.rule) {
        let FeedViolation { rule, message, evidence } = &same[0];
        let more = (same.len() > 1).then(|| format!("{} more of the same kind", same.len() - 1));
        let finding = match slowness_reason.filter(|_| rule.assumes_timely_delivery()) {
            Some(why) => {
                let message = format!("{message}, but liveness cannot be checked: {why}");
                RuleFinding::new(Rule::Feeds, Verdict::Unknown, message)
            }
            None if *rule == FeedRule::UnderWatchedKey => {
                RuleFinding::new(Rule::Feeds, Verdict::Unknown, message.clone())
            }
            None if *rule == FeedRule::NeverDelivered => {
                RuleFinding::violation(Rule::Feeds, ViolationClass::Liveness, message.clone())
            }
            None => RuleFinding::violation(Rule::Feeds, ViolationClass::Safety, message.clone()),
        };
        let finding = finding.with_evidence(evidence.iter().cloned().chain(more));
        findings.push(finding.with_kind(ViolationKind::new(Some(rule.kind()), None)));
    }
    findings
}
