//! Compares the online checker with the batch checker on history prefixes. Also tests its memory
//! use and the keys that it defers to the batch checker.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    OnlineCompletion, OnlineRegisterChecker, OnlineRequest, OnlineValue, OnlineViolation,
    UncheckableKey,
};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::testing::history_from_operations;
use crate::history::testing::rounds;
use crate::history::values::ValueId;
use crate::linearizability::tests::random::{self, ValueUniqueness};
use crate::linearizability::tests::registers::check;
use crate::linearizability::verify;
use crate::verdict::Verdict;

/// The invocation or completion of one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReplayEvent {
    time_ns: u64,
    is_completion: bool,
    operation_index: usize,
}

/// Returns the events in time order, with invocations first on ties. Half of the indeterminate
/// operations complete with `info`, and the rest never complete.
fn events_in_time_order(operations: &[Operation], rng: &mut ChaCha8Rng) -> Vec<ReplayEvent> {
    let mut events = Vec::new();
    for (operation_index, operation) in operations.iter().enumerate() {
        let mut push = |time_ns, is_completion| {
            events.push(ReplayEvent { time_ns, is_completion, operation_index });
        };
        push(operation.invoked_ns, false);
        match operation.returned_ns() {
            Some(returned_ns) => push(returned_ns, true),
            None if rng.random_ratio(1, 2) => {
                push(operation.invoked_ns + rng.random_range(0..10), true)
            }
            None => {}
        }
    }
    events.sort_unstable();
    events
}

fn online_value(id: ValueId) -> OnlineValue {
    id.integer().map_or(OnlineValue::Null, OnlineValue::Integer)
}

fn feed_event(
    online: &mut OnlineRegisterChecker,
    history: &History,
    event: ReplayEvent,
) -> Option<OnlineViolation> {
    let operation = &history.operations[event.operation_index];
    if event.is_completion {
        let completion = match operation.outcome {
            Outcome::Fail if operation.f == OpFunction::Cas && operation.observed().is_some() => {
                OnlineCompletion::Differed(
                    operation.observed().map_or(OnlineValue::Null, online_value),
                )
            }
            Outcome::Ok => {
                OnlineCompletion::Ok(operation.observed().map_or(OnlineValue::Null, online_value))
            }
            Outcome::Fail => OnlineCompletion::Failed,
            Outcome::Unknown => OnlineCompletion::Unknown,
        };
        return online.complete(operation.process, completion, event.time_ns);
    }
    let request = match operation.f {
        OpFunction::Read => OnlineRequest::Read,
        OpFunction::Write => OnlineRequest::Write(online_value(operation.argument)),
        OpFunction::Cas => {
            let (expected, new) = history
                .values
                .pair(operation.argument)
                .expect("it expects one value and writes one");
            OnlineRequest::Cas { expected: online_value(expected), new: online_value(new) }
        }
        _ => OnlineRequest::Other,
    };
    online.invoke(
        operation.process,
        event.operation_index as u32,
        Some("k".into()),
        request,
        event.time_ns,
    );
    None
}

/// Feeds events until the first violation, and returns it with the number of events consumed.
fn feed_until_violation(
    online: &mut OnlineRegisterChecker,
    history: &History,
    events: &[ReplayEvent],
) -> Option<(usize, OnlineViolation)> {
    (1..)
        .zip(events)
        .find_map(|(n_consumed, &event)| Some((n_consumed, feed_event(online, history, event)?)))
}

/// Returns the history as if the file ended after `events`. Operations not yet invoked become
/// pending reads, which constrain nothing but keep the indices stable.
fn history_prefix(history: &History, events: &[ReplayEvent]) -> History {
    let operations = &history.operations;
    let mut begun = vec![false; operations.len()];
    let mut ended = vec![false; operations.len()];
    for event in events {
        let seen = if event.is_completion { &mut ended } else { &mut begun };
        seen[event.operation_index] = true;
    }
    let cut = |(operation_index, operation): (usize, &Operation)| match (
        begun[operation_index],
        ended[operation_index],
    ) {
        (_, true) => *operation,
        (true, false) => operation.into_pending(),
        (false, _) => {
            let mut placeholder = operation.into_pending();
            (placeholder.f, placeholder.argument) = (OpFunction::Read, ValueId::NULL);
            placeholder
        }
    };
    let operations = operations.iter().enumerate().map(cut).collect();
    History { operations, ..history.clone() }
}

fn batch_finds_a_violation(history: &History, events: &[ReplayEvent]) -> bool {
    check(&history_prefix(history, events))[0].verdict == Verdict::Invalid
}

/// Checks that the online checker reports a violation, with a valid certificate, at exactly the
/// first prefix that the batch checker rejects. Returns whether there is a violation.
///
/// In time order an invalid prefix stays invalid, so two adjacent prefixes cover all of them.
#[track_caller]
fn assert_matches_batch_check(history: &History, events: &[ReplayEvent]) -> bool {
    let mut online = OnlineRegisterChecker::new(0);
    let found = feed_until_violation(&mut online, history, events);
    assert_eq!(online.take_abandoned_keys(), []);
    let Some((n_consumed, violation)) = found else {
        assert!(!batch_finds_a_violation(history, events), "missed: {:#?}", history.operations);
        return false;
    };
    assert!(
        batch_finds_a_violation(history, &events[..n_consumed]),
        "{violation:?} in {:#?}",
        history.operations
    );
    assert!(
        !batch_finds_a_violation(history, &events[..n_consumed - 1]),
        "late: {violation:?} in {:#?}",
        history.operations
    );
    let history = history_prefix(history, &events[..n_consumed]);
    assert_eq!(
        verify::verify_certificate(&history, history.operations[0].key, &violation.certificate),
        Ok(())
    );
    assert_eq!(violation.completed_ns, events[n_consumed - 1].time_ns);
    true
}

#[test]
fn agrees_with_the_batch_check_on_a_hundred_thousand_small_histories() {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    let mut broken = 0;
    for _ in 0..rounds(100_000) {
        let operations = random::arbitrary_operations(&mut rng, ValueUniqueness::Unique);
        let events = events_in_time_order(&operations, &mut rng);
        broken +=
            usize::from(assert_matches_batch_check(&history_from_operations(operations), &events));
    }
    assert!((rounds(20_000)..rounds(95_000)).contains(&broken), "{broken} broken");
}

/// Checks that the batch checker confirms any violation reported online. Returns whether the
/// history is invalid, and whether the online checker reported that.
#[track_caller]
fn assert_no_false_positive(history: &History, events: &[ReplayEvent]) -> (bool, bool) {
    let mut online = OnlineRegisterChecker::new(0);
    let found = feed_until_violation(&mut online, history, events);
    assert_eq!(online.take_abandoned_keys(), []);
    let Some((n_consumed, violation)) = found else {
        return (batch_finds_a_violation(history, events), false);
    };
    assert!(
        batch_finds_a_violation(history, &events[..n_consumed]),
        "{violation:?} in {:#?}",
        history.operations
    );
    (true, true)
}

#[test]
fn compare_and_set_violations_are_real_and_seldom_missed() {
    let mut rng = ChaCha8Rng::seed_from_u64(35);
    let (mut broken, mut reported) = (0, 0);
    for round in 0..rounds(60_000) {
        let history = if round % 2 == 0 {
            random::arbitrary_cas_history(&mut rng, ValueUniqueness::Unique)
        } else {
            let (count, clients) = (rng.random_range(10..60), rng.random_range(1..6));
            let reports_observed = rng.random_ratio(1, 2);
            let history = random::linearizable_cas_history(
                &mut rng,
                count,
                clients,
                ValueUniqueness::Unique,
                reports_observed,
            );
            let operations = random::perturb_one_read(&mut rng, history.operations.clone());
            History { operations, ..history }
        };
        let events = events_in_time_order(&history.operations, &mut rng);
        let (is_broken, is_reported) = assert_no_false_positive(&history, &events);
        broken += usize::from(is_broken);
        reported += usize::from(is_reported);
    }
    assert!(broken > rounds(20_000), "{broken} broken");
    assert!(reported * 100 > broken * 80, "{reported} of {broken} told");
}

/// Invokes and completes a compare-and-set on key `a` as process 0.
fn feed_cas(
    online: &mut OnlineRegisterChecker,
    expected: OnlineValue,
    new: i64,
    completion: OnlineCompletion,
    invoked_ns: u64,
) -> Option<OnlineViolation> {
    let request = OnlineRequest::Cas { expected, new: OnlineValue::Integer(new) };
    online.invoke(0, new as u32, Some("a".into()), request, invoked_ns);
    online.complete(0, completion, invoked_ns + 5)
}

#[test]
fn a_second_successful_cas_from_the_same_value_is_a_violation() {
    let mut online = OnlineRegisterChecker::new(0);
    feed_write(&mut online, "a", 1, 1, 2);
    assert_eq!(
        feed_cas(
            &mut online,
            OnlineValue::Integer(1),
            2,
            OnlineCompletion::Ok(OnlineValue::Null),
            10
        ),
        None
    );
    let violation = feed_cas(
        &mut online,
        OnlineValue::Integer(1),
        3,
        OnlineCompletion::Ok(OnlineValue::Null),
        20,
    );
    assert!(violation.is_some(), "1 was gone");
}

#[test]
fn a_failed_cas_that_reports_the_value_it_found_counts_as_a_read() {
    let mut online = OnlineRegisterChecker::new(0);
    feed_write(&mut online, "a", 1, 1, 2);
    feed_write(&mut online, "a", 2, 3, 4);
    assert_eq!(
        feed_cas(
            &mut online,
            OnlineValue::Integer(9),
            3,
            OnlineCompletion::Differed(OnlineValue::Integer(2)),
            10
        ),
        None
    );
    let violation = feed_cas(
        &mut online,
        OnlineValue::Integer(9),
        4,
        OnlineCompletion::Differed(OnlineValue::Integer(1)),
        20,
    );
    assert!(violation.is_some(), "1 was overwritten");
}

#[test]
fn an_indeterminate_cas_took_effect_if_its_value_was_observed() {
    let mut online = OnlineRegisterChecker::new(0);
    feed_write(&mut online, "a", 1, 1, 2);
    assert_eq!(
        feed_cas(&mut online, OnlineValue::Integer(1), 2, OnlineCompletion::Unknown, 10),
        None
    );
    assert_eq!(
        feed_cas(
            &mut online,
            OnlineValue::Integer(2),
            3,
            OnlineCompletion::Ok(OnlineValue::Null),
            20
        ),
        None,
        "so 2 was there, and 1 is gone"
    );
    online.invoke(1, 50, Some("a".into()), OnlineRequest::Read, 30);
    assert!(online.complete(1, OnlineCompletion::Ok(OnlineValue::Integer(1)), 40).is_some());
}

#[test]
fn agrees_with_the_batch_check_on_long_histories_with_a_perturbed_read() {
    let mut rng = ChaCha8Rng::seed_from_u64(32);
    let mut broken = 0;
    for _ in 0..rounds(4_000) {
        let (count, clients) = (rng.random_range(20..120), rng.random_range(1..8));
        let mut operations =
            random::linearizable_operations(&mut rng, count, clients, ValueUniqueness::Unique);
        if rng.random_ratio(3, 4) {
            operations = random::perturb_one_read(&mut rng, operations);
        }
        let events = events_in_time_order(&operations, &mut rng);
        broken +=
            usize::from(assert_matches_batch_check(&history_from_operations(operations), &events));
    }
    assert!((rounds(1_000)..rounds(3_500)).contains(&broken), "{broken} broken");
}

#[test]
fn agrees_with_the_batch_check_when_events_are_late_within_the_slack() {
    const SLACK_NS: u64 = 9;
    let mut rng = ChaCha8Rng::seed_from_u64(33);
    let mut broken = 0;
    for _ in 0..rounds(4_000) {
        let (count, clients) = (rng.random_range(5..60), rng.random_range(2..6));
        let operations =
            random::linearizable_operations(&mut rng, count, clients, ValueUniqueness::Unique);
        let operations = random::perturb_one_read(&mut rng, operations);
        let mut events = events_in_time_order(&operations, &mut rng);
        let mut queued: Vec<(u64, ReplayEvent)> = events
            .iter()
            .map(|event| (event.time_ns + rng.random_range(0..=SLACK_NS), *event))
            .collect();
        // A process enqueues its completion after its invocation.
        for operation_index in 0..operations.len() {
            let invoked = queued
                .iter()
                .find(|(_, event)| event.operation_index == operation_index)
                .map_or(0, |(at, _)| *at);
            for (at, event) in
                queued.iter_mut().filter(|(_, event)| event.operation_index == operation_index)
            {
                if event.is_completion {
                    *at = (*at).max(invoked);
                }
            }
        }
        queued.sort_by_key(|(at, event)| (*at, event.is_completion));
        events = queued.into_iter().map(|(_, event)| event).collect();
        let history = history_from_operations(operations);
        let mut online = OnlineRegisterChecker::new(SLACK_NS);
        let found =
            feed_until_violation(&mut online, &history, &events).map(|(n_consumed, _)| n_consumed);
        assert_eq!(online.take_abandoned_keys(), []);
        let first_broken = (1..=events.len())
            .find(|&n_consumed| batch_finds_a_violation(&history, &events[..n_consumed]));
        assert_eq!(found, first_broken, "{:#?}", history.operations);
        broken += usize::from(found.is_some());
    }
    assert!(broken > rounds(500), "{broken} broken");
}

#[test]
fn an_invocation_past_the_slack_defers_only_its_own_key() {
    let mut online = OnlineRegisterChecker::new(10);
    feed_write(&mut online, "a", 1, 100, 200);
    feed_write(&mut online, "a", 2, 300, 400);
    feed_write(&mut online, "a", 3, 500, 600);
    online.invoke(7, 70, Some("a".into()), OnlineRequest::Read, 150);
    let left = online.take_abandoned_keys();
    assert!(
        matches!(&left[..], [UncheckableKey { key: Some(key), reason }] if &**key == "a" && reason.contains("too late")),
        "{left:?}"
    );
    assert_eq!(online.complete(7, OnlineCompletion::Ok(OnlineValue::Integer(99)), 700), None);
    online.invoke(8, 80, Some("b".into()), OnlineRequest::Read, 150);
    assert!(online.complete(8, OnlineCompletion::Ok(OnlineValue::Integer(99)), 700).is_some());
}

/// Invokes and completes a successful write as process 0.
fn feed_write(
    online: &mut OnlineRegisterChecker,
    key: &str,
    integer: i64,
    invoked_ns: u64,
    returned_ns: u64,
) {
    let request = OnlineRequest::Write(OnlineValue::Integer(integer));
    online.invoke(0, integer as u32, Some(key.into()), request, invoked_ns);
    assert_eq!(online.complete(0, OnlineCompletion::Ok(OnlineValue::Null), returned_ns), None);
}

#[test]
fn a_key_with_a_value_written_twice_is_left_to_the_check_of_the_whole_history() {
    let mut online = OnlineRegisterChecker::new(0);
    feed_write(&mut online, "a", 1, 1, 2);
    online.invoke(0, 5, Some("a".into()), OnlineRequest::Write(OnlineValue::Integer(1)), 3);
    let left = online.take_abandoned_keys();
    assert!(
        matches!(&left[..], [UncheckableKey { key: Some(key), reason }] if &**key == "a" && reason.contains("written twice")),
        "{left:?}"
    );
    assert_eq!(online.complete(0, OnlineCompletion::Ok(OnlineValue::Null), 4), None);
    online.invoke(0, 6, Some("a".into()), OnlineRequest::Read, 5);
    assert_eq!(
        online.complete(0, OnlineCompletion::Ok(OnlineValue::Integer(77)), 6),
        None,
        "it is judged no more"
    );
    assert_eq!(online.take_abandoned_keys(), [], "said once");
}

/// Feeds a million operations on atomic registers: half are writes, and 1 % are indeterminate.
/// `key_of` maps an operation number to its key. Returns the peak numbers of live and unread
/// values, and the final number of retired values.
fn measure_long_run(clients: u64, key_of: impl Fn(u64) -> u64) -> (usize, usize, usize) {
    let mut rng = ChaCha8Rng::seed_from_u64(34);
    let mut online = OnlineRegisterChecker::new(0);
    let mut current = std::collections::BTreeMap::new();
    // Each client's pending operation: key, step, whether it writes, and the value to write.
    let mut in_flight: Vec<Option<(u64, u64, bool, OnlineValue)>> = vec![None; clients as usize];
    let mut process_of: Vec<u64> = (0..clients).collect();
    let (mut live, mut unread) = (0, 0);
    for step in 0..2_000_000_u64 {
        let client = rng.random_range(0..in_flight.len());
        let process = process_of[client];
        match in_flight[client].take() {
            None => {
                let (number, is_write) = (step / 2, rng.random_ratio(1, 2));
                let key = key_of(number);
                let name = Some(format!("k{key}").into());
                let written = OnlineValue::Integer(step as i64);
                let request =
                    if is_write { OnlineRequest::Write(written) } else { OnlineRequest::Read };
                online.invoke(process, step as u32, name, request, step);
                in_flight[client] = Some((key, step, is_write, written));
            }
            Some((key, _, is_write, written)) => {
                // The operation takes effect at its completion, unless it is a lost write.
                let completion = if is_write && rng.random_ratio(1, 50) {
                    process_of[client] += clients;
                    OnlineCompletion::Unknown
                } else if is_write {
                    current.insert(key, written);
                    OnlineCompletion::Ok(OnlineValue::Null)
                } else {
                    OnlineCompletion::Ok(current.get(&key).copied().unwrap_or(OnlineValue::Null))
                };
                assert_eq!(online.complete(process, completion, step), None);
            }
        }
        if step % 1_000 == 0 {
            let size = online.size();
            (live, unread) = (live.max(size.live), unread.max(size.unread));
        }
    }
    assert_eq!(online.take_abandoned_keys(), []);
    (live, unread, online.size().retired)
}

#[test]
#[ignore = "a very large input"]
fn a_million_operations_on_one_key_leave_a_few_live_values() {
    let (live, unread, retired) = measure_long_run(20, |_| 0);
    assert!(live <= 100, "{live} live");
    assert!(unread <= 12_000, "{unread} unread: one write in fifty is never heard of again");
    assert!(retired > 450_000, "{retired} retired");
}

#[test]
#[ignore = "a very large input"]
fn keys_that_are_rotated_leave_a_few_live_values_each() {
    let (live, _, retired) = measure_long_run(20, |number| number / 1_000);
    // Values that overlap the last operations on a key stay live: a few for 20 clients.
    assert!(live <= 10 * 1_000, "{live} live on a thousand keys");
    assert!(retired > 450_000, "{retired} retired");
}
