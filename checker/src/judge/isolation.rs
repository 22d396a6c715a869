//! Checks the isolation levels of transactions and summarises them as one finding.
//!
//! The required level is the one that the store guarantees; it is never guessed. If none is
//! specified, a strictly serializable history is valid, and one that violates read committed is
//! invalid. In between, the verdict is unknown and the finding lists the levels that hold.

use super::linearizable::{Examination, Judging};
use super::timeline::{Injection, Timeline};
use super::vacuity::RECORD_READS;
use super::{Judged, Judgement, Promised, operations};
use crate::finding::{Class, RuleFinding, vacuous};
use crate::formats::interpret::initial_flag;
use crate::history::History;
use crate::history::mark::PROMISES;
use crate::history::operation::Operation;
use crate::model::ModelChoice;
use crate::transactions::{Before, Level, Levels, Options, Order, Violation, of_history};
use crate::verdict::Verdict;

pub(super) const RULE: &str = "isolation";

/// Default explanation for an undecided level.
pub(super) const NO_ORDER: &str = "the reads leave the order of too many writes unknown";

/// Converts checked isolation levels into a result that names the faults active during a violation.
pub(super) fn of_levels(judging: &Judging<'_>, levels: Levels, timeline: &Timeline) -> Judged {
    Judged {
        examination: Examination::of_transactions(judging),
        findings: findings(&levels, timeline),
        witness: None,
        levels: Some(levels),
    }
}

/// Checks isolation levels if the history consists of transactions, or if a level was specified for
/// plain reads and writes. Returns `None` if another model was requested or declared, or if reads
/// are so ambiguous that only the slower whole-store search can decide.
pub(super) fn by_level(
    history: &History,
    judging: &Judging<'_>,
    given: Promised,
    timeline: &Timeline,
) -> Option<Judged> {
    let level = match judging.model {
        None | Some(ModelChoice::Counter | ModelChoice::PlainCounter) => {
            given.level.or_else(|| promised(history))
        }
        // The `kv` model implies strict serializability.
        Some(ModelChoice::Kv) => given.level.or(Some(Level::STRICT_SERIALIZABLE)),
        Some(_) => Some(given.level?),
    };
    let is_txn = |operation| history.function(operation) == "txn";
    if !history.operations.iter().all(is_txn) {
        let level = if judging.model.is_none() { level } else { given.level };
        let is_of_kv = matches!(judging.model, None | Some(ModelChoice::Kv));
        let of_lists =
            || (is_of_kv && appends_elements(history)).then_some(Level::STRICT_SERIALIZABLE);
        return operations::by_level(history, judging, given, level.or_else(of_lists)?, timeline);
    }
    let model = ModelChoice::declared(history).unwrap_or_else(|| ModelChoice::guessed(history));
    if level.is_none() && model != ModelChoice::Kv {
        return None;
    }
    let mut all = of_history(history, !given.may_begin_with_values)?.ok()?;
    // The counter model decides whether the results of increments are checked.
    match judging.model {
        Some(ModelChoice::Counter | ModelChoice::PlainCounter) if !all.has_additions() => {
            return None;
        }
        Some(ModelChoice::Counter) => all = all.with_additions_as(true),
        Some(ModelChoice::PlainCounter) => all = all.with_additions_as(false),
        _ => {}
    }
    let options = Options::default().with_stop(judging.options.stop);
    let mut levels = Levels::of(&all, &options).ok()?;
    levels.promised = level;
    levels.has_real_time = !given.lacks_real_time;
    let mut judged = of_levels(judging, levels, timeline);
    // No level can be confirmed if the result of some transaction could not be interpreted.
    if let Some(doubt) = history.doubts.first() {
        let may_hold = |finding: &&mut RuleFinding| finding.verdict != Verdict::Invalid;
        for finding in judged.findings.iter_mut().filter(may_hold) {
            *finding = RuleFinding::new(RULE, Verdict::Unknown, doubt.reason.clone());
        }
    }
    Some(judged)
}

/// Returns whether a plain `append` adds a non-string value, which makes its key a list.
fn appends_elements(history: &History) -> bool {
    let is_one = |operation: &Operation| {
        history.function(operation) == "append"
            && !history.value(operation.argument).starts_with('"')
    };
    history.functions.find("append").is_some() && history.operations.iter().any(is_one)
}

/// Returns the isolation level that the history's header declares.
pub(super) fn promised(history: &History) -> Option<Level> {
    history.header.as_ref()?.extra.get(PROMISES)?.as_str()?.parse().ok()
}

/// Returns whether the whole-store search would demand strict serializability of transactions,
/// although the store is not declared to guarantee it.
pub(super) fn is_judged_too_strictly(
    history: &History,
    judging: &Judging<'_>,
    given: Promised,
) -> bool {
    let is_txn = |operation| history.function(operation) == "txn";
    judging.model.is_none()
        && given.level.or_else(|| promised(history)) != Some(Level::STRICT_SERIALIZABLE)
        && !history.operations.is_empty()
        && history.operations.iter().all(is_txn)
}

/// Downgrades violations to unknown, since the store may still satisfy a weaker isolation level.
pub(super) fn softened(findings: Vec<RuleFinding>) -> Vec<RuleFinding> {
    let soften = |finding: RuleFinding| {
        if finding.verdict != Verdict::Invalid {
            return finding;
        }
        let message = "the isolation levels could not be checked, because it is ambiguous which write a \
             read observed; make every written value unique";
        RuleFinding::new(RULE, Verdict::Unknown, message)
            .with_evidence([finding.message])
            .with_evidence(finding.evidence)
    };
    findings.into_iter().map(soften).collect()
}

/// Builds the result for checked transactions without a surrounding history. `level` is the
/// isolation level that the store guarantees.
pub fn judge_levels(mut levels: Levels, level: Option<Level>) -> Judgement {
    levels.promised = level;
    let findings = findings(&levels, &Timeline::default());
    Judgement {
        verdict: Verdict::merge(findings.iter().map(|finding| finding.verdict)),
        interrupted: false,
        findings,
        examination: Examination::of_transactions(&Judging::default()),
        witness: None,
        levels: Some(levels),
        notes: Vec::new(),
    }
}

/// Returns the isolation finding, with the faults that were active during a violation.
fn findings(levels: &Levels, timeline: &Timeline) -> Vec<RuleFinding> {
    let level = levels.promised.or(levels.asked);
    let found = match level {
        Some(level) => of_promise(levels, level),
        None => of_nobody(levels),
    };
    let found = match levels.before_matters(level.unwrap_or(Level::STRICT_SERIALIZABLE)) {
        Some(before) if found.verdict == Verdict::Valid => may_be_before(before),
        Some(before) if found.verdict == Verdict::Unknown => {
            let judged = format!(
                "checked with {} as an initial value of `{}`, because it was read before any \
                 transaction wrote it; the history is invalid with `--init nil`",
                before.value, before.key
            );
            found.with_evidence([judged])
        }
        _ if levels.n_reads == 0 && found.verdict != Verdict::Invalid => {
            let message = "no committed transaction read anything, so isolation was not tested";
            vacuous(RULE, message, RECORD_READS)
        }
        _ => found,
    };
    let meanwhile =
        (found.verdict == Verdict::Invalid).then(|| in_force(levels, timeline)).flatten();
    let why = if found.verdict == Verdict::Invalid { &[] } else { &levels.open_because[..] };
    // Skip reasons that the message already contains.
    let why = why.iter().filter(|why| !found.message.contains(*why)).cloned().collect::<Vec<_>>();
    vec![found.with_evidence(meanwhile).with_evidence(open(levels)).with_evidence(why)]
}

/// Lists the faults that were active during the decisive violation.
fn in_force(levels: &Levels, timeline: &Timeline) -> Option<String> {
    let (from_ns, to_ns) = levels.decisive()?.span_ns();
    let is_in_force = |injection: &&Injection| {
        let began = injection.applied_ns.or(injection.asked_ns).is_some_and(|began| began <= to_ns);
        injection.skipped.is_none()
            && began
            && injection.healed_ns.is_none_or(|ended| ended >= from_ns)
    };
    let names: Vec<String> =
        timeline.injections.iter().filter(is_in_force).map(Injection::name).collect();
    (!names.is_empty()).then(|| format!("faults active at the time: {}", names.join(", ")))
}

/// Formats a level with its abbreviation, such as `snapshot isolation (si)`.
pub(super) fn named(level: Level) -> String {
    format!("{} ({level})", level.title())
}

fn of_promise(levels: &Levels, level: Level) -> RuleFinding {
    match levels.holds(level) {
        Some(true) if level.order == Order::RealTime && !levels.has_real_time => {
            let message = format!(
                "{} could not be decided: some transactions lack an invocation or a completion, \
                 so their real-time order is unknown",
                named(level)
            );
            let free = Level { order: Order::Free, ..level };
            RuleFinding::new(RULE, Verdict::Unknown, message)
                .with_evidence([format!("levels that hold: {}", named(free))])
        }
        Some(true) => {
            let stronger: Vec<String> = levels
                .strongest
                .iter()
                .filter(|strongest| **strongest != level)
                .map(|strongest| named(*strongest))
                .collect();
            let is_strongest = levels.strongest.contains(&level);
            let what =
                if is_strongest { "other levels that hold" } else { "strongest levels that hold" };
            let more = (!stronger.is_empty()).then(|| format!("{what}: {}", stronger.join(", ")));
            RuleFinding::new(RULE, Verdict::Valid, format!("{} holds", named(level)))
                .with_evidence(more)
        }
        Some(false) => broken(levels, level),
        None => {
            let why = levels.open_because.first().map_or(NO_ORDER, |why| why);
            let message = format!("{} could not be decided: {why}", named(level));
            RuleFinding::new(RULE, Verdict::Unknown, message).with_evidence(holding(levels))
        }
    }
}

fn of_nobody(levels: &Levels) -> RuleFinding {
    if levels.holds(Level::STRICT_SERIALIZABLE) == Some(true) {
        let message = match levels.has_real_time {
            true => "the store is strictly serializable",
            false => {
                "the store is serializable; strict serializability cannot be checked without \
                 invocation and completion times"
            }
        };
        return RuleFinding::new(RULE, Verdict::Valid, message);
    }
    if levels.holds(Level::READ_COMMITTED) == Some(false) {
        return broken(levels, Level::READ_COMMITTED);
    }
    // Suggesting `--level` does not help if no level could be decided.
    if let Some(why) = levels.open_because.first()
        && levels.violations.is_empty()
        && levels.strongest.is_empty()
    {
        return RuleFinding::new(
            RULE,
            Verdict::Unknown,
            format!("no isolation level could be decided: {why}"),
        );
    }
    let message =
        "the isolation level that the store guarantees is unknown: specify it with `--level`";
    let broken = levels.violations.iter().flat_map(|violation| {
        let first = format!("{} is violated: {}", named(violation.level), violation.anomaly);
        [first].into_iter().chain(proof(violation).into_iter().map(|line| format!("  {line}")))
    });
    RuleFinding::new(RULE, Verdict::Unknown, message)
        .with_evidence(holding(levels))
        .with_evidence(broken)
}

fn broken(levels: &Levels, level: Level) -> RuleFinding {
    let Some(violation) = levels.violation_of(level) else {
        return RuleFinding::broken(RULE, Class::Safety, format!("{} is violated", named(level)));
    };
    let mut message = format!("{} is violated: {}", named(level), violation.anomaly);
    if violation.level != level {
        message += &format!(", which even {} forbids", named(violation.level));
    }
    RuleFinding::broken(RULE, Class::Safety, message)
        .with_evidence(proof(violation))
        .with_evidence(holding(levels))
}

/// Lists the anomaly's transactions, why they have no valid order, and how often the anomaly
/// occurs.
fn proof(violation: &Violation) -> Vec<String> {
    let others = (violation.others > 0)
        .then(|| format!("the same anomaly occurs in {} more places", violation.others));
    violation.lines().into_iter().chain(violation.because.iter().cloned()).chain(others).collect()
}

fn holding(levels: &Levels) -> Option<String> {
    let strongest: Vec<String> = levels.strongest.iter().map(|level| named(*level)).collect();
    let what = if strongest.is_empty() { "none".to_owned() } else { strongest.join(", ") };
    Some(format!("levels that hold: {what}"))
}

fn open(levels: &Levels) -> Option<String> {
    let undecided: Vec<String> = levels.undecided.iter().map(|level| named(*level)).collect();
    let undecided = (!undecided.is_empty()).then(|| undecided.join(", "))?;
    if !levels.open_because.is_empty() || levels.open_keys.is_empty() {
        return Some(format!("undecided levels: {undecided}"));
    }
    Some(format!(
        "undecided levels: {undecided}; the order of the writes to {} is unknown; to reveal the \
         order, make each transaction read a key before writing it",
        levels.open_keys.join(", ")
    ))
}

fn may_be_before(before: &Before) -> RuleFinding {
    let (key, value) = (&before.key, &before.value);
    let message = if before.counts {
        format!(
            "the counter `{key}` may have started at {value}: the history is invalid with `--init \
             nil` and valid with `{}`",
            initial_flag(value)
        )
    } else if before.in_list {
        format!(
            "{value} was read from the list `{key}` but never appended: the history is valid if \
             the list initially contained it, and invalid with `--init nil`"
        )
    } else {
        format!(
            "{value} was read from `{key}` but never written: the history is invalid with `--init \
             nil` and valid with `{}`",
            initial_flag(value)
        )
    };
    RuleFinding::new(RULE, Verdict::Unknown, message)
}
