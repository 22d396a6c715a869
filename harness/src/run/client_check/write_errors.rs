//! Collects the errors with which a healthy store rejects writes, and advises on whether they
//! should count as failed or unknown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use squall_workloads::{ClientOperation, ClientOutcome, OperationError};

use super::SelfTestOutcome;
use super::steps::{ClientSelfTest, execute};
use crate::stores::client::StoreClient;
use crate::stores::cluster_file::{ERROR_IN_RESPONSE, UNMATCHED_RESPONSE, mentions_timeout};

/// Number of test writes; enough to see an intermittent error.
const N_WRITES: i64 = 100;

/// Time limit for all test writes together.
const TIME_LIMIT: Duration = Duration::from_secs(4);

/// Maximum attempts for a write on which a self-test step depends.
const WRITE_ATTEMPTS: u32 = 8;

impl ClientSelfTest<'_> {
    /// Writes a value, retrying a few times if it does not succeed.
    pub(super) async fn write_with_retries(
        &self,
        client: &mut dyn StoreClient,
        key: &str,
        value: i64,
    ) -> ClientOutcome {
        let mut outcome = execute(client, &ClientOperation::write(key, value)).await;
        for _ in 1..WRITE_ATTEMPTS {
            if matches!(outcome, ClientOutcome::Ok(_)) {
                break;
            }
            outcome = execute(client, &ClientOperation::write(key, value)).await;
        }
        outcome
    }

    /// Sends writes to the healthy cluster, looking for errors that leave a write's outcome
    /// unknown. If there are any, advises the user on how to classify them.
    pub(super) async fn check_write_errors(&self) -> SelfTestOutcome {
        let mut client = self.new_client(&self.member, "told");
        let (began, mut errors, mut any_succeeded) = (Instant::now(), BTreeMap::new(), false);
        for number in 0..N_WRITES {
            if began.elapsed() > TIME_LIMIT {
                break;
            }
            let write = ClientOperation::write(format!("squall-told-{}", number % 5), number);
            match execute(&mut *client, &write).await {
                ClientOutcome::Ok(_) => any_succeeded = true,
                ClientOutcome::Unknown(note) => {
                    errors.entry(note.message.clone()).or_insert(note);
                }
                ClientOutcome::Failed(_) => {}
            }
        }
        match errors.into_values().find_map(|note| advice_for_error(&note)) {
            Some(explanation) => SelfTestOutcome::Note(explanation),
            None if any_succeeded => SelfTestOutcome::Fine,
            None => SelfTestOutcome::NotExamined("no write was acknowledged".into()),
        }
    }
}

/// Returns advice for the cluster file's author about an error that left a write's outcome unknown.
fn advice_for_error(note: &OperationError) -> Option<String> {
    let message = note.message.trim();
    let (status, is_from_client) = (note.kind.strip_prefix("http-"), note.kind == "unknown");
    let is_unmatched = note.kind == UNMATCHED_RESPONSE || note.kind.starts_with("exit-");
    if !(note.kind == ERROR_IN_RESPONSE || status.is_some() || is_unmatched || is_from_client) {
        return None; // The store did not respond at all.
    }
    if mentions_timeout(note) {
        return Some(format!(
            "the healthy store responded to a write with `{message}`. Such a write may still take \
             effect, so `unknown` is the correct outcome"
        ));
    }
    let how = if is_from_client {
        "make the client report `failed`".to_owned()
    } else if let Some(status) = status {
        format!("add the status code to the `[http]` table: `failed = [{status}]`")
    } else if is_unmatched {
        "add its text to `failed`".to_owned()
    } else {
        format!("add the error to `failed`: `failed = [{}]`", serde_json::Value::from(message))
    };
    Some(format!(
        "the healthy store responded to a write with `{message}`, which Squall records as an unknown \
         outcome. If this error guarantees that the write never takes effect, {how}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_is_suggested_for_refusals_but_never_for_timeouts() {
        let advice = |kind: &'static str, message: &str| {
            advice_for_error(&OperationError::new(kind, message))
        };
        let locked = advice(ERROR_IN_RESPONSE, "database is locked").unwrap();
        assert!(locked.contains("`failed = [\"database is locked\"]`"), "{locked}");
        assert!(advice("http-500", "status 500: busy").unwrap().contains("`failed = [500]`"));
        assert!(advice("unknown", "busy").unwrap().contains("make the client report `failed`"));
        for late in ["Request Timeout", "context deadline exceeded", "the query timed out"] {
            for kind in [ERROR_IN_RESPONSE, "http-500", "unknown"] {
                let late = advice(kind, late).unwrap();
                assert!(
                    !late.contains("failed") && late.contains("`unknown` is the correct outcome"),
                    "{late}"
                );
            }
        }
        assert!(!advice("http-504", "status 504:").unwrap().contains("failed"));
        assert_eq!(advice("timeout", "no reply in time"), None);
        assert_eq!(advice("connection-lost", "reset"), None);
    }
}
