//! Finds the operation of a witness that cannot be linearized, and the time interval that rules it
//! out. It uses only the witness's operations, so it works for every kind of certificate.

use squall_checker::history::History;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::register_effect::attempted_value;
use squall_checker::linearizability::FailingOperation;
use squall_checker::sorting::LightSort as _;

use super::linearize::{DiagramRegisterOp, RegisterOpEffect, find_linearization};
use super::short_text::{abbreviate, format_duration};

/// The reason why a witness is not linearizable. Indices refer to the witness's operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WitnessConflict {
    /// Index of the operation whose removal makes the others linearizable.
    pub(super) impossible: usize,
    /// A short explanation, shown in the diagram.
    pub(super) sentence: String,
    /// Index of the operation that the failing one contradicts, if it is known. The failing
    /// operation should have observed this operation's value.
    pub(super) contradicted: Option<usize>,
    /// The real-time gap that causes the violation, if any, as `(completion, invocation)` times.
    /// For a stale read, it runs from the completion of the newer write to the invocation of the
    /// read.
    pub(super) gap_ns: Option<(u64, u64)>,
}

/// Converts the failing operation that the checker reported into a conflict for the diagram.
/// Returns `None` if that operation is not among `operations`.
pub(super) fn conflict_from_failing_operation(
    failing: &FailingOperation,
    operations: &[&Operation],
) -> Option<WitnessConflict> {
    let impossible =
        operations.iter().position(|operation| operation.invoke_line() == failing.line)?;
    let sentence = match failing.gap {
        Some((from_ns, to_ns, relation)) => {
            format!("{} {} {relation}", failing.words, format_duration(to_ns - from_ns))
        }
        None => failing.words.clone(),
    };
    let gap_ns = failing.gap.map(|(from_ns, to_ns, _)| (from_ns, to_ns));
    Some(WitnessConflict { impossible, sentence, contradicted: None, gap_ns })
}

/// Finds the read to blame in a register's witness: the one without which `operations` are
/// linearizable. Later reads are tried first.
pub(super) fn find_register_conflict(
    history: &History,
    operations: &[&Operation],
) -> Option<WitnessConflict> {
    let effects: Vec<Option<RegisterOpEffect>> = operations
        .iter()
        .map(|operation| RegisterOpEffect::from_operation(history, operation))
        .collect();
    let error_ns = history.clock_error_ns();
    let item = |i: usize| {
        Some(DiagramRegisterOp {
            effect: effects[i].clone()?,
            invoked_ns: operations[i].invoked_ns,
            returned_ns: operations[i]
                .returned_ns()
                .map(|returned_ns| returned_ns.saturating_add(error_ns)),
        })
    };
    let mut readers: Vec<usize> = (0..operations.len())
        .filter(|&i| {
            operations[i].outcome == Outcome::Ok
                && effects[i]
                    .as_ref()
                    .is_some_and(|effect| effect.expected_value_before().is_some())
        })
        .collect();
    readers.light_sort_by_key(|&i| std::cmp::Reverse((operations[i].invoked_ns, i)));
    readers.into_iter().find_map(|impossible| {
        let indices: Vec<usize> =
            (0..operations.len()).filter(|&i| i != impossible && effects[i].is_some()).collect();
        let items: Vec<DiagramRegisterOp> = indices.iter().filter_map(|&i| item(i)).collect();
        let order: Vec<usize> =
            find_linearization(&items)?.into_iter().map(|index| indices[index]).collect();
        Some(explain_register_conflict(history, operations, &effects, impossible, &order))
    })
}

fn explain_register_conflict(
    history: &History,
    operations: &[&Operation],
    effects: &[Option<RegisterOpEffect>],
    failing_index: usize,
    linearization: &[usize],
) -> WitnessConflict {
    let failing = operations[failing_index];
    let observed = effects[failing_index]
        .as_ref()
        .and_then(RegisterOpEffect::expected_value_before)
        .unwrap_or("null");
    let writes_observed =
        |i: usize| effects[i].as_ref().and_then(RegisterOpEffect::written_value) == Some(observed);
    let writers: Vec<usize> =
        (0..operations.len()).filter(|&i| i != failing_index && writes_observed(i)).collect();
    let conflict = |sentence, gap_ns| WitnessConflict {
        impossible: failing_index,
        sentence,
        contradicted: None,
        gap_ns,
    };
    if observed != "null" && writers.is_empty() {
        let refused = operations.iter().any(|operation| {
            let attempted = attempted_value(history, operation);
            operation.outcome == Outcome::Fail
                && attempted.is_some_and(|it| history.value(it) == observed)
        });
        let sentence = if refused {
            format!("write {} failed", abbreviate(observed))
        } else {
            format!("no client wrote {} there", abbreviate(observed))
        };
        return conflict(sentence, None);
    }
    let error_ns = history.clock_error_ns();
    let ended_ns = |operation: &Operation| {
        operation.returned_ns().map(|returned_ns| returned_ns.saturating_add(error_ns))
    };
    let begun_after = writers.iter().map(|&writer| operations[writer].invoked_ns).min();
    if let (Some(begin_ns), Some(end_ns)) = (begun_after, failing.returned_ns())
        && ended_ns(failing).is_some_and(|ended_ns| ended_ns < begin_ns)
    {
        let sentence = format!("not written until {} later", format_duration(begin_ns - end_ns));
        return conflict(sentence, Some((end_ns, begin_ns)));
    }
    // A completed operation that is linearized after the value's write, and that ended before the
    // read was invoked, shows that the value had been overwritten.
    let written =
        linearization.iter().position(|&i| writes_observed(i)).map_or(0, |position| position + 1);
    let replaced = linearization[written..].iter().copied().filter(|&i| {
        let other = effects[i].as_ref().is_some_and(|effect| effect.value_after() != observed);
        other && ended_ns(operations[i]).is_some_and(|ended_ns| ended_ns < failing.invoked_ns)
    });
    let Some(first) = replaced.min_by_key(|&i| (operations[i].returned_ns(), i)) else {
        return conflict("no linearization point".into(), None);
    };
    let end_ns = operations[first].returned_ns().unwrap_or(failing.invoked_ns);
    let effect = effects[first].as_ref();
    let is_write = effect.and_then(RegisterOpEffect::written_value).is_some();
    let value = history.display_json(effect.map_or("null", RegisterOpEffect::value_after));
    let what = match (&*value, is_write) {
        ("null", true) => "deleted".to_owned(),
        ("null", false) => "found no value".to_owned(),
        (value, true) => format!("{} was acknowledged", abbreviate(value)),
        (value, false) => format!("{} was read", abbreviate(value)),
    };
    let sentence = format!("{what} {} earlier", format_duration(failing.invoked_ns - end_ns));
    WitnessConflict {
        contradicted: Some(first),
        ..conflict(sentence, Some((end_ns, failing.invoked_ns)))
    }
}
