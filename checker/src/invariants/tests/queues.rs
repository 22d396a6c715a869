//! Tests the unordered, total and ordered queue models on hand-written histories.

use super::{assert_verdict, check_with_model, describe_verdict, history_from_rows};
use crate::model::ModelChoice::{OrderedQueue, Queue, TotalQueue, UnorderedQueue};
use crate::verdict::Verdict;

#[test]
fn elements_come_out_in_any_order() {
    let rows =
        "enqueue 501 0 1 501\nenqueue 502 2 3 502\ndequeue null 4 5 502\ndequeue null 6 7 501";
    assert_verdict(UnorderedQueue, rows, Verdict::Valid);
    assert_verdict(TotalQueue, rows, Verdict::Valid);
    assert_verdict(Queue, rows, Verdict::Invalid);
}

#[test]
fn an_element_comes_out_as_often_as_it_went_in() {
    let twice = "enqueue 1 0 1 1\ndequeue null 2 3 1\ndequeue null 2 4 1\n";
    insta::assert_snapshot!(describe_verdict(UnorderedQueue, twice), @"
    invalid: the queue returned an element more often than it was enqueued
      process 2 dequeued 1 at 0.004 s; by then that element had been dequeued 2 times, but clients had begun only 1 enqueue of that element
    ");
    for second in ["enqueue 1 0 - -", "enqueue 1 4 5 1"] {
        assert_verdict(UnorderedQueue, &format!("{twice}{second}"), Verdict::Valid);
    }
    for second in ["enqueue 1 0 1 fail", "enqueue 1 5 5 1"] {
        assert_verdict(UnorderedQueue, &format!("{twice}{second}"), Verdict::Invalid);
    }
    // `total-queue` allows redelivery and reports it.
    insta::assert_snapshot!(describe_verdict(TotalQueue, twice), @"
    valid: the queue lost no element, and returned only elements that had been enqueued
      1 element was dequeued more often than it was enqueued, which the model `total-queue` allows
    ");
}

#[test]
fn nothing_comes_out_that_never_went_in() {
    for model in [UnorderedQueue, TotalQueue] {
        let evidence =
            |rows: &str| describe_verdict(model, rows).lines().nth(1).unwrap().trim().to_owned();
        assert_eq!(
            evidence("dequeue null 0 1 9"),
            "process 0 dequeued 9 at 0.001 s, but no client had enqueued it"
        );
        assert_eq!(
            evidence("enqueue 9 0 1 fail\ndequeue null 2 3 9"),
            "process 1 dequeued 9 at 0.003 s, although the enqueue of that element by process 0 had failed"
        );
        assert_eq!(
            evidence("enqueue 9 5 6 9\ndequeue null 2 3 9"),
            "process 1 dequeued 9 at 0.003 s, before process 0 began to enqueue it at 0.005 s"
        );
        // A drain takes out elements too.
        assert_verdict(model, "enqueue 9 0 1 9\ndrain null 2 3 [9,8]", Verdict::Invalid);
    }
}

#[test]
fn only_a_complete_drain_shows_that_an_element_is_lost() {
    let lost = "enqueue 1 0 1 1\nenqueue 2 0 2 2\nenqueue 3 0 9 3\ndrain null 5 6 [2]\n";
    insta::assert_snapshot!(describe_verdict(UnorderedQueue, lost), @"
    invalid: the queue lost an element
      process 0 finished enqueuing 1 at 0.001 s, before process 3 began to drain the queue at 0.005 s, but that element was never dequeued
    ");
    // An element that may still be queued, or held by a client, is not lost.
    let excuses = [
        "dequeue null 0 1 1",
        "dequeue null 7 8 1",
        "dequeue null 0 - -",
        "drain null 0 - -",
        "drain null 7 8 [1]",
    ];
    for excuse in excuses {
        assert_verdict(UnorderedQueue, &format!("{lost}{excuse}"), Verdict::Valid);
    }
    for none in [
        "dequeue null 0 1 null",
        "dequeue null 0 1 fail",
        "drain null 0 1 fail",
        "drain null 7 8 []",
    ] {
        assert_verdict(UnorderedQueue, &format!("{lost}{none}"), Verdict::Invalid);
    }
    // Neither a drain that overlaps the enqueue nor an empty dequeue proves a loss.
    assert_verdict(UnorderedQueue, "enqueue 1 0 1 1\ndrain null 1 2 []", Verdict::Valid);
    assert_verdict(UnorderedQueue, "enqueue 1 0 1 1\ndequeue null 2 3 null", Verdict::Vacuous);
}

#[test]
fn a_dequeue_of_unknown_outcome_holds_one_element() {
    let rows = "enqueue 1 0 1 1\nenqueue 2 0 2 2\nenqueue 3 0 - -\ndequeue null 1 - -\ndrain null 5 6 []\n";
    insta::assert_snapshot!(describe_verdict(UnorderedQueue, rows), @"
    invalid: the queue lost an element
      2 elements had been enqueued before process 4 began to drain the queue at 0.005 s, but never left the queue
      dequeues with an unknown outcome can account for at most 1 of the missing elements
    ");
    assert_verdict(UnorderedQueue, &format!("{rows}dequeue null 9 - -"), Verdict::Valid);
}

#[test]
fn a_drain_need_not_list_its_elements() {
    let rows = |seen: &str| format!("enqueue 1 0 1 1\ndrain null 2 9 {seen}\n");
    assert_verdict(UnorderedQueue, &rows("null"), Verdict::Unknown);
    assert_verdict(UnorderedQueue, &(rows("null") + "dequeue null 3 4 1"), Verdict::Valid);
    assert_verdict(UnorderedQueue, &(rows("null") + "dequeue null 3 4 7"), Verdict::Invalid);
    // Jepsen's clients record these elements as dequeues.
    assert_verdict(UnorderedQueue, &rows("\":exhausted\""), Verdict::Invalid);
    assert_verdict(
        UnorderedQueue,
        &(rows("\":exhausted\"") + "dequeue null 3 4 1"),
        Verdict::Valid,
    );
    assert_verdict(UnorderedQueue, &rows("\"full\""), Verdict::Unknown);
    assert_verdict(UnorderedQueue, "enqueue null 0 1 null", Verdict::Unknown);
}

#[test]
fn a_total_queue_ends_empty() {
    insta::assert_snapshot!(describe_verdict(TotalQueue, "enqueue 1 0 1 1"), @r"
    vacuous: no element was dequeued, so there was nothing to check
      remedy: the history needs successful reads, including the values they returned
    ");
    assert_verdict(
        TotalQueue,
        "enqueue 1 0 1 1\nenqueue 2 0 - -\ndequeue null 2 3 1\ndequeue null 2 3 2",
        Verdict::Valid,
    );
    assert_verdict(TotalQueue, "enqueue 1 0 1 1\ndequeue null 0 - -", Verdict::Vacuous);
    // After the last drain the queue may fill again.
    assert_verdict(TotalQueue, "drain null 0 1 []\nenqueue 1 2 3 1", Verdict::Valid);
}

#[test]
fn the_earliest_certain_violation_is_reported() {
    let result = check_with_model(
        &history_from_rows("dequeue null 0 8 7\ndequeue null 1 3 8\ndequeue null 2 9 9"),
        UnorderedQueue,
    );
    assert!(result.witness.unwrap().sentence.contains("dequeued 8"));
}

#[test]
fn an_ordered_queue_gives_out_the_older_element_first() {
    let rows = "
        enqueue 1 0 1 1
        enqueue 2 2 3 2
        dequeue null 4 5 2
        dequeue null 6 7 1";
    assert_verdict(UnorderedQueue, rows, Verdict::Valid);
    insta::assert_snapshot!(describe_verdict(OrderedQueue, rows), @"
    invalid: the queue returned elements out of FIFO order
      the enqueue of 1 finished at 0.001 s, before the enqueue of 2 began at 0.002 s, but 2 was dequeued first: its dequeue finished at 0.005 s, and the dequeue of 1 only began at 0.006 s
    ");
    assert_verdict(OrderedQueue, &rows.replace("6 7", "5 7"), Verdict::Valid);
    assert_verdict(OrderedQueue, &rows.replace("enqueue 2 2", "enqueue 2 1"), Verdict::Valid);
    let drained = rows.replace("dequeue null 6 7 1", "drain null 6 7 [1]");
    assert_verdict(OrderedQueue, &drained, Verdict::Invalid);
    assert_verdict(
        OrderedQueue,
        "enqueue 1 0 1 1\nenqueue 2 2 3 2\ndrain null 4 5 [2,1]",
        Verdict::Valid,
    );
}
