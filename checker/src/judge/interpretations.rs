//! Checks a file that has several plausible interpretations, and reports only a verdict that holds
//! in all of them.

use std::num::NonZeroU8;

use rustc_hash::FxHashMap;

use super::linearizable::{Chosen, Judging};
use super::{
    Judgement, Promised, Traces, judge_promised, judge_with, key_value, misfit, strangers,
};
use crate::finding::RuleFinding;
use crate::formats::Order;
use crate::formats::interpret::{
    Elements, Interpretation, Interpretations, Nulls, Unwritten, has_ranges, initial_flag,
    returned_elements, with_count, with_first_writes, with_initial,
};
use crate::history::History;
use crate::history::operation::{Function, KeyId, Operation, Outcome};
use crate::history::values::ValueId;
use crate::invariants::{Rule, gives_numbers, gives_older_number, may_be_foreign, most_held};
use crate::model::ModelChoice;
use crate::transactions::{Level, Levels};
use crate::verdict::Verdict;

const RULE: &str = "interpretation";

/// Checks every interpretation of a history file. If their verdicts differ, the verdict is unknown
/// and the finding names the option that selects one.
pub fn judge_interpretations(
    all: &Interpretations,
    traces: Traces<'_>,
    judging: &Judging<'_>,
) -> Judgement {
    judge_interpretations_at(all, traces, judging, None)
}

/// Like [`check_interpretations`], but at an isolation level that overrides the history's header.
pub fn judge_interpretations_at(
    all: &Interpretations,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    level: Option<Level>,
) -> Judgement {
    let mut judgement = judge_readings(all, traces, judging, level);
    judgement.notes.extend(all.omissions());
    judgement
}

fn judge_readings(
    all: &Interpretations,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    level: Option<Level>,
) -> Judgement {
    let promised = Promised {
        level,
        may_begin_with_values: !all.initial_is_known,
        lacks_real_time: all.lacks_real_time,
    };
    let judged = |history: &History| {
        let judgement = judge_one(history, traces, judging, promised, all);
        key_value::with_unchecked_fields(history, &all.fields, judgement)
    };
    let mut readings: Vec<&Interpretation> =
        std::iter::once(&all.main).chain(&all.others).collect();
    // `[7]` may be a set or a counter value in brackets; the requested model decides.
    if let Some(model) = judging.model.filter(|_| readings.len() > 1) {
        let fits = |one: &&Interpretation| match ModelChoice::guessed(&one.history) {
            guessed @ (ModelChoice::Set | ModelChoice::Counter) => guessed.noun() == model.noun(),
            _ => true,
        };
        if readings.iter().any(fits) {
            readings.retain(fits);
        }
    }
    let flags: Vec<&[&'static str]> = readings.iter().map(|one| &one.flags[..]).collect();
    let breaks_ties = matches!(readings[..], [main, other]
        if other.history.moments.only_break_ties() && main.flags == [Order::Time.flag()]);
    let judgement = in_all_readings(&flags, breaks_ties, |place| judged(&readings[place].history));
    let is_guessed = judgement.examination.chosen == Chosen::Guessed && judgement.levels.is_none();
    let judgement = match judgement.verdict {
        Verdict::Invalid if is_guessed => misfit::unless_misfit(all, judgement, judged),
        _ => judgement,
    };
    if judgement.verdict != Verdict::Invalid {
        return judgement;
    }
    // Treating an operation as indeterminate only permits more, so only an invalid verdict can
    // change.
    let others = all.doubted.iter().filter_map(|doubted| {
        let other = judged(&doubted.understood(&all.main.history)?);
        (other.verdict != Verdict::Invalid).then_some((doubted, other))
    });
    let others: Vec<_> = others.collect();
    let Some((doubted, _)) = others.first() else { return judgement };
    let mut ways = vec![(format!("`{}`", doubted.otherwise), &judgement)];
    ways.extend(others.iter().map(|(doubted, other)| (format!("`{}`", doubted.option), other)));
    let what = "the history has an unrecognized field that might mean that an operation failed";
    undecided(what, &ways, judgement.clone())
}

/// Checks each interpretation with `check` and combines the verdicts. `flags` holds the options
/// that select each one, most likely first. `breaks_ties` means that there are two, ordered by
/// timestamps and by lines, and that line order only breaks timestamp ties.
pub(super) fn in_all_readings(
    flags: &[&[&'static str]],
    breaks_ties: bool,
    mut judged: impl FnMut(usize) -> Judgement,
) -> Judgement {
    let undecided = |main: &Judgement, place: usize, other: &Judgement| {
        let differs = |flags: &[&'static str], than: &[&'static str]| {
            // An interpretation that no option selects has a description instead of a flag.
            let differing = flags.iter().filter(|flag| !than.contains(flag)).copied();
            let (options, mut parts): (Vec<&str>, Vec<&str>) =
                differing.partition(|flag| flag.starts_with("--"));
            let quoted = format!("`{}`", options.join(" "));
            if !options.is_empty() {
                parts.push(&quoted);
            }
            if parts.is_empty() { "no extra options".to_owned() } else { parts.join(" and ") }
        };
        let one = (differs(flags[0], flags[place]), main);
        let two = (differs(flags[place], flags[0]), other);
        undecided("this history can be interpreted in two ways", &[one, two], main.clone())
    };
    if breaks_ties {
        // Line order is stricter than timestamp order: valid by lines implies valid by timestamps,
        // and invalid by timestamps implies invalid by lines.
        let by_lines = judged(1);
        let holds = |levels: &Levels| levels.holds(Level::STRICT_SERIALIZABLE) == Some(true);
        if by_lines.verdict == Verdict::Valid && by_lines.levels.as_ref().is_none_or(holds) {
            return by_lines;
        }
        let by_time = judged(0);
        return match by_time.verdict {
            Verdict::Invalid => by_time,
            verdict if verdict == by_lines.verdict => by_time,
            _ => undecided(&by_time, 1, &by_lines),
        };
    }
    let main = judged(0);
    let mut by_time = None;
    for (place, flags) in flags.iter().enumerate().skip(1) {
        let judgement = judged(place);
        if judgement.verdict != main.verdict {
            return undecided(&main, place, &judgement);
        }
        if *flags == [Order::Time.flag()] && main.verdict == Verdict::Invalid {
            by_time = Some(judgement);
        }
    }
    // If both orders are invalid, timestamp order gives the clearer explanation.
    by_time.unwrap_or(main)
}

/// Builds an unknown verdict that lists the conflicting `alternatives` and the option for each.
fn undecided(what: &str, ways: &[(String, &Judgement)], judgement: Judgement) -> Judgement {
    let verdicts: Vec<String> =
        ways.iter().map(|(flag, judged)| format!("{} with {flag}", judged.verdict)).collect();
    let reasons = ways.iter().filter(|(_, judged)| judged.verdict == Verdict::Invalid).flat_map(
        |(flag, judged)| {
            let decisive = judged.decisive();
            decisive.map(|finding| {
                let evidence =
                    finding.evidence.first().map_or_else(String::new, |first| format!(": {first}"));
                format!("with {flag}: {}{evidence}", finding.message)
            })
        },
    );
    let finding = RuleFinding::new(
        RULE,
        Verdict::Unknown,
        format!("{what}; the verdict is {}", verdicts.join(", ")),
    )
    .with_evidence(reasons);
    Judgement { verdict: Verdict::Unknown, findings: vec![finding], witness: None, ..judgement }
}

/// Checks one interpretation. Avoids false positives from guessing the meaning of results, the
/// model, or the initial values of registers.
fn judge_one(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    promised: Promised,
    all: &Interpretations,
) -> Judgement {
    if history.is_recorded() && ModelChoice::declared(history).is_some() {
        return judge_promised(history, traces, judging, promised);
    }
    let judged = |history: &History| judge_elements(history, traces, judging, promised, all);
    if judging.model.is_some_and(|model| model.noun() == ModelChoice::Counter.noun()) {
        // A counter that is only read keeps its initial value, like a register.
        let only_reads = history.operations.iter().all(|operation| operation.f == Function::Read);
        if only_reads && history.initial.is_some() {
            let as_register = Judging { model: Some(ModelChoice::Register), ..*judging };
            return judge_promised(history, traces, &as_register, promised);
        }
        return judged(history);
    }
    match returned_elements(history) {
        None | Some((Elements::Asked, _)) => judged(history),
        Some((Elements::Returned, returned)) => {
            let mut judgement = judged(&returned);
            judgement.notes.push(
                "the value returned by each add or enqueue was treated as the added element, \
                 because later reads or dequeues returned those values"
                    .to_owned(),
            );
            judgement
        }
        Some((Elements::Either, returned)) => {
            let (asked, returned) = (judged(history), judged(&returned));
            if asked.verdict == returned.verdict {
                return asked;
            }
            let what = "add or enqueue operations returned values that may or may not be the added \
                 elements (record only the element to avoid this)";
            let ways = [
                ("each operation's argument treated as the added element".to_owned(), &asked),
                (
                    "each operation's return value treated as the added element".to_owned(),
                    &returned,
                ),
            ];
            undecided(what, &ways, asked.clone())
        }
    }
}

/// Checks an interpretation in which the added elements are unambiguous.
fn judge_elements(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    promised: Promised,
    all: &Interpretations,
) -> Judgement {
    let judgement = judge_promised(history, traces, judging, promised);
    let model = judgement.examination.model;
    let is_guessed = judgement.examination.chosen == Chosen::Guessed;
    if judgement.levels.is_some() {
        return judgement;
    }
    if is_guessed
        && judgement.verdict == Verdict::Unknown
        && let Some(question) = strangers::question(history, &all.fields)
    {
        let line = judgement.decisive().map(|finding| finding.message.clone());
        return Judgement { findings: vec![question.with_evidence(line)], ..judgement };
    }
    if judgement.verdict == Verdict::Unknown {
        return strangers::with_way_out(judgement);
    }
    if judgement.verdict != Verdict::Invalid {
        let has_numbers = is_guessed && model == ModelChoice::Mutex && gives_older_number(history);
        return if has_numbers && judgement.verdict == Verdict::Valid {
            compared(history, traces, judging, judgement, &[ModelChoice::FencedLock])
        } else {
            judgement
        };
    }
    if is_guessed && history.operations.iter().all(|operation| operation.f == Function::Read) {
        let message = format!(
            "this history has only reads, so its model cannot be inferred; set it with `--model`, \
             {}",
            flag_of_reads(history)
        );
        return Judgement {
            verdict: Verdict::Unknown,
            findings: vec![RuleFinding::new(RULE, Verdict::Unknown, message)],
            witness: None,
            ..judgement
        };
    }
    let weaker = if is_guessed { weaker_models(history, model) } else { Vec::new() };
    let judgement = compared(history, traces, judging, judgement, &weaker);
    match judgement.verdict {
        Verdict::Invalid => judge_beginning(history, traces, judging, judgement, all),
        _ => judgement,
    }
}

/// Compares the result of a guessed model with those of the `others` that support the history. If
/// any verdict differs, returns an unknown verdict that lists those models.
fn compared(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
    others: &[ModelChoice],
) -> Judgement {
    let knows = |model: &&ModelChoice| Rule::of(**model).is_none_or(|rule| rule.knows(history));
    let judged = others.iter().filter(knows).map(|&model| {
        (model, judge_with(history, traces, &Judging { model: Some(model), ..*judging }))
    });
    let differ: Vec<(ModelChoice, Judgement)> =
        judged.filter(|(_, other)| other.verdict != judgement.verdict).collect();
    if differ.is_empty() {
        return judgement;
    }
    let flag = |model: ModelChoice| format!("`--model {}`", model.name());
    let mut ways = vec![(flag(judgement.examination.model), &judgement)];
    ways.extend(differ.iter().map(|(model, other)| (flag(*model), other)));
    undecided("the model cannot be inferred from the operations", &ways, judgement.clone())
}

/// Returns the weaker models that could be meant when `model` was only guessed. docs/checking.md
/// has the complete list.
fn weaker_models(history: &History, model: ModelChoice) -> Vec<ModelChoice> {
    match model {
        ModelChoice::Queue => vec![ModelChoice::UnorderedQueue, ModelChoice::TotalQueue],
        ModelChoice::UnorderedQueue => vec![ModelChoice::TotalQueue],
        ModelChoice::Bank => vec![ModelChoice::OverdraftBank],
        ModelChoice::Ledger => vec![ModelChoice::OverdraftBank],
        ModelChoice::Set => vec![ModelChoice::TolerantSet],
        ModelChoice::Counter => {
            let plain = may_be_foreign(history).then_some(ModelChoice::PlainCounter);
            [ModelChoice::TolerantCounter].into_iter().chain(plain).collect()
        }
        ModelChoice::Mutex => {
            // Fencing tokens indicate a lock rather than a semaphore.
            let permits = if gives_numbers(history) { 0 } else { most_held(history) };
            let permits = u8::try_from(permits).ok().and_then(NonZeroU8::new);
            let semaphore = permits.map(|permits| ModelChoice::Semaphore(Some(permits)));
            [ModelChoice::ReentrantLock, ModelChoice::Lock].into_iter().chain(semaphore).collect()
        }
        _ => Vec::new(),
    }
}

/// Re-examines an invalid result that may only be due to an unspecified initial state.
fn judge_beginning(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
    all: &Interpretations,
) -> Judgement {
    match judgement.examination.model {
        _ if all.initial_is_known => judgement,
        ModelChoice::Register | ModelChoice::CasRegister | ModelChoice::Kv => {
            judge_with_initial(history, traces, judging, judgement, all.nulls)
        }
        ModelChoice::Counter | ModelChoice::PlainCounter => {
            judge_with_count(history, traces, judging, judgement)
        }
        _ => judgement,
    }
}

/// Rechecks a counter, taking a value read before any addition was invoked as its initial value.
fn judge_with_count(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
) -> Judgement {
    let Some(first) = first_count(history) else { return judgement };
    let Some(counted) = with_count(history, first) else { return judgement };
    let with = judge_with(&counted, traces, judging);
    if with.verdict == Verdict::Invalid {
        return judgement;
    }
    let ways = [
        ("`--init 0`".to_owned(), &judgement),
        (format!("`{}`", initial_flag(&first.to_string())), &with),
    ];
    undecided(
        "a counter was read as nonzero before any add to it was invoked",
        &ways,
        judgement.clone(),
    )
}

/// Returns the value of all reads before the first addition, if they agree and it is not 0.
fn first_count(history: &History) -> Option<i64> {
    let mut begun_ns: FxHashMap<Option<KeyId>, u64> = FxHashMap::default();
    for addition in history.operations.iter().filter(|one| one.f != Function::Read) {
        let first_ns = begun_ns.entry(addition.key).or_insert(u64::MAX);
        *first_ns = addition.invoked_ns.min(*first_ns);
    }
    let is_before = |read: &&Operation| {
        let begun_ns = begun_ns.get(&read.key).copied().unwrap_or(u64::MAX);
        read.f == Function::Read
            && read.outcome == Outcome::Ok
            && read.returned_ns().is_some_and(|ended_ns| ended_ns < begun_ns)
    };
    let reads = history.operations.iter().filter(is_before);
    let mut seen = reads.filter_map(|read| read.observed()?.integer());
    let first = seen.next().filter(|first| *first != 0)?;
    seen.all(|other| other == first).then_some(first)
}

/// Rechecks registers, taking values that were read before any write of them as initial values.
fn judge_with_initial(
    history: &History,
    traces: Traces<'_>,
    judging: &Judging<'_>,
    judgement: Judgement,
    nulls: Nulls,
) -> Judgement {
    let unwritten = Unwritten::of(history);
    let Some(first) = unwritten.first() else { return judgement };
    let as_null = ("`--init nil`".to_owned(), &judgement);
    let (flag, other) =
        if !has_ranges(history) && unwritten.iter().all(|one| one.value == first.value) {
            (initial_flag(&first.value), with_initial(history, &first.value, nulls))
        } else {
            (String::new(), with_first_writes(history, &unwritten))
        };
    let Some(other) = other else { return judgement };
    let with = judge_with(&other, traces, judging);
    match with.verdict {
        // The history is invalid whatever the initial values were.
        Verdict::Invalid if flag.is_empty() || first.follows_read_of_null(history) => judgement,
        Verdict::Invalid => {
            let note = format!(
                "checked with `{flag}`, because a read returned this initial value before any \
                 write of the value was invoked; the history is also invalid without the flag"
            );
            Judgement { notes: with.notes.into_iter().chain([note]).collect(), ..with }
        }
        _ if flag.is_empty() => {
            let what = "some reads returned a value before any write of that value was invoked (if the \
                 values were written before the history began, record those writes too)";
            let as_read = (
                "the values of those reads treated as the registers' initial values".to_owned(),
                &with,
            );
            undecided(what, &[as_null, as_read], judgement.clone())
        }
        _ => undecided(
            "a value was read before any write of it was invoked",
            &[as_null, (format!("`{flag}`"), &with)],
            judgement.clone(),
        ),
    }
}

/// Suggests a `--model` option for a read-only history, based on the first value read.
fn flag_of_reads(history: &History) -> &'static str {
    let seen = history
        .operations
        .iter()
        .filter_map(|operation| operation.observed())
        .find(|&seen| seen != ValueId::NULL);
    let seen = seen.map(|seen| history.value(seen)).unwrap_or_default();
    match seen.as_bytes().first() {
        Some(b'{') if seen.starts_with("{\"set\":") => "such as `--model set` for a set",
        Some(b'{') => "such as `--model bank` for bank accounts",
        Some(b'[') => "such as `--model set` for a set",
        _ => "such as `--model register` for a register",
    }
}
