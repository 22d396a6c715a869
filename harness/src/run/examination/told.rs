//! Collects the errors with which a healthy store rejects writes, and advises on whether they
//! should count as failed or unknown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use squall_workloads::{ErrorNote, Operation, Outcome, StoreClient};

use super::Result;
use super::steps::Bench;
use crate::systems::cluster_file::TOLD_ERROR;

/// Number of test writes; enough to see an intermittent error.
const WRITES: i64 = 100;

/// Time limit for all test writes together.
const BOUND: Duration = Duration::from_secs(4);

/// Maximum attempts for a write on which a self-test step depends.
const TRIES: u32 = 8;

/// Phrases that indicate a timeout, after which a write may still take effect.
const OF_TIME: [&str; 9] = [
    "timeout",
    "time-out",
    "time out",
    "timed out",
    "time limit",
    "deadline",
    "too long",
    "canceled",
    "cancelled",
];

/// HTTP statuses that indicate a timeout: Request Timeout and Gateway Timeout.
const STATUSES_OF_TIME: [&str; 2] = ["http-408", "http-504"];

impl Bench<'_> {
    /// Writes a value, retrying a few times if it does not succeed.
    pub(super) async fn write(
        &self,
        client: &mut dyn StoreClient,
        key: &str,
        value: i64,
    ) -> Outcome {
        let mut outcome = self.ask(client, &Operation::write(key, value)).await;
        for _ in 1..TRIES {
            if matches!(outcome, Outcome::Ok(_)) {
                break;
            }
            outcome = self.ask(client, &Operation::write(key, value)).await;
        }
        outcome
    }

    /// Checks whether the healthy store answers writes with errors that are recorded as unknown
    /// outcomes.
    pub(super) async fn told(&self) -> Result {
        let mut client = self.client(&self.member, "told");
        let (began, mut told, mut is_any_done) = (Instant::now(), BTreeMap::new(), false);
        for number in 0..WRITES {
            if began.elapsed() > BOUND {
                break;
            }
            let write = Operation::write(format!("squall-told-{}", number % 5), number);
            match self.ask(&mut *client, &write).await {
                Outcome::Ok(_) => is_any_done = true,
                Outcome::Unknown(note) => drop(told.entry(note.message.clone()).or_insert(note)),
                Outcome::Failed(_) => {}
            }
        }
        match told.into_values().find_map(|note| explained(&note)) {
            Some(explanation) => Result::Note(explanation),
            None if is_any_done => Result::Fine,
            None => Result::NotExamined("no write was acknowledged".into()),
        }
    }
}

/// Returns advice for the cluster file's author about an error that left a write's outcome unknown.
fn explained(note: &ErrorNote) -> Option<String> {
    let said = note.message.trim();
    let (is_http, is_answer) = (note.kind.starts_with("http-"), note.kind == "unknown");
    if !(note.kind == TOLD_ERROR || is_http || is_answer) {
        return None; // The store did not respond at all.
    }
    let lower = said.to_lowercase();
    let is_late = STATUSES_OF_TIME.contains(&&*note.kind);
    if is_late || OF_TIME.iter().any(|words| lower.contains(words)) {
        return Some(format!(
            "the healthy store responded to a write with `{said}`. Such a write may still take \
             effect, so `unknown` is the correct outcome"
        ));
    }
    let how = if is_answer {
        "make the client report `failed`".to_owned()
    } else if is_http {
        format!(
            "add the status code to the `[http]` table: `failed = [{}]`",
            note.kind.trim_start_matches("http-")
        )
    } else {
        format!(
            "add the error to the `[http]` table: `failed = [{}]`",
            serde_json::Value::from(said)
        )
    };
    Some(format!(
        "the healthy store responded to a write with `{said}`, which Squall records as an unknown \
         outcome. If this error guarantees that the write never takes effect, {how}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_is_asked_for_where_the_store_refuses_and_never_for_time_outs() {
        let said = |kind: &'static str, message: &str| explained(&ErrorNote::new(kind, message));
        let locked = said(TOLD_ERROR, "database is locked").unwrap();
        assert!(locked.contains("`failed = [\"database is locked\"]`"), "{locked}");
        assert!(said("http-500", "status 500: busy").unwrap().contains("`failed = [500]`"));
        assert!(said("unknown", "busy").unwrap().contains("make the client report `failed`"));
        for late in ["Request Timeout", "context deadline exceeded", "the query timed out"] {
            for kind in [TOLD_ERROR, "http-500", "unknown"] {
                let late = said(kind, late).unwrap();
                assert!(
                    !late.contains("failed") && late.contains("`unknown` is the correct outcome"),
                    "{late}"
                );
            }
        }
        assert!(!said("http-504", "status 504:").unwrap().contains("failed"));
        assert_eq!(said("timeout", "no reply in time"), None);
        assert_eq!(said("connection-lost", "reset"), None);
    }
}
