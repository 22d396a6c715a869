//! Tests the excuses that no test of a single rule covers.

use serde_json::json;

use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::CheckResult;
use crate::note::{ExcuseKind, Note};
use crate::verdict::Verdict;

fn excuses(result: &CheckResult) -> Vec<ExcuseKind> {
    let kinds = result.notes.iter().filter_map(|note| match note {
        Note::Excused { excuse, .. } => Some(ExcuseKind::from(excuse)),
        _ => None,
    });
    kinds.collect()
}

fn distorted_from(since_ns: u64) -> RunHistoryFixture {
    valid_run_with(|run| {
        run.add_stale_read();
        let distortion = json!({"since_ns": since_ns, "reason": "the disk was not faithful"});
        run.add_harness_event("distortion", 3_900, distortion);
    })
}

#[test]
fn a_distortion_withdraws_only_the_violations_that_follow_it() {
    let before = check_run(&distorted_from(u64::MAX - 1));
    assert_eq!(before.verdict, Verdict::Invalid);
    assert_eq!(excuses(&before), [ExcuseKind::Distorted]);

    let after = check_run(&distorted_from(1));
    assert_eq!(after.verdict, Verdict::Unknown);
    assert!(after.witness.is_none() && after.examination.objects.is_empty());
}

#[test]
fn a_reply_that_the_client_cannot_interpret_is_excused() {
    let run = valid_run_with(|run| {
        let form = json!({
            "id": 1, "request": "read", "meaning": "unknown", "error": "malformed-reply",
            "example": "+PONG", "count": 2,
        });
        run.add_harness_event("response-form", 1_500, form);
    });
    let result = check_run(&run);
    assert_eq!(result.verdict, Verdict::Valid, "{:?}", result.findings);
    assert_eq!(excuses(&result), [ExcuseKind::ReplyNotUnderstood]);
}

#[test]
fn a_workload_without_an_acknowledged_write_is_vacuous_only_if_the_user_named_it() {
    for (named, expected) in [(true, Verdict::Vacuous), (false, Verdict::Valid)] {
        let run = valid_run_with(|run| {
            let header = run.header.as_mut().unwrap();
            header["seats"] = json!(1_000);
            header["parts"] = json!([
                {"workload": "register", "seats": [[0, 999]]},
                {"workload": "counter", "seats": [[999, 1_000]], "named": named},
            ]);
            let lines = [
                ("add", "invoke", 1),
                ("add", "fail", 1),
                ("read", "invoke", 0),
                ("read", "ok", 0),
            ];
            for (time_ms, (f, kind, value)) in (2_600_u64..).zip(lines) {
                let time = time_ms * 1_000_000;
                let line = json!({"time": time, "type": kind, "process": 999, "f": f, "key": "c", "value": value});
                run.operations.push(line);
            }
        });
        let result = check_run(&run);
        assert_eq!(result.verdict, expected, "{:?}", result.findings);
    }
}
