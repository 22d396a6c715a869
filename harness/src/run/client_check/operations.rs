//! The client self-test step that finds out whether the client implements compare-and-set and
//! delete.
//!
//! An operation counts as implemented only if it has the right effect, because many clients take
//! any request that they do not know for a write or a read.

use std::time::Duration;

use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::{
    ClientFunction, ClientOperation, ClientOutcome, MISMATCH, ObservedValue, OperationArgument,
};

use super::steps::{ClientSelfTest, POLL_INTERVAL, SETTLE_TIMEOUT, execute};
use super::{SelfTestOutcome, describe_value, format_proposal};
use crate::stores::Member;
use crate::stores::client::StoreClient;
use crate::stores::cluster_file::{ClusterFile, OptionalOperation};

/// Attempts for an operation that the cluster file declares. Any other operation gets one.
const DECLARED_ATTEMPTS: u32 = 3;

/// Time allowed for the effect of an undeclared operation to become visible. It is short, because
/// most such operations have no effect.
const UNDECLARED_SETTLE_TIMEOUT: Duration = Duration::from_millis(300);

/// Why an operation does not count as implemented.
enum OperationDefect {
    /// The client does not execute the operation.
    Missing(String),
    /// The operation works at first, but then gives a wrong result.
    Incorrect(String),
}

/// Tests one operation on keys of its own.
struct OperationTrial<'a> {
    test: &'a ClientSelfTest<'a>,
    client: Box<dyn StoreClient>,
    key: String,
    settle_timeout: Duration,
}

impl ClientSelfTest<'_> {
    /// Checks the operations that `file` declares, and proposes those that it could declare.
    ///
    /// This must be the last step that uses the cluster: a request that the client does not know
    /// may reach the store as garbage.
    pub(super) async fn check_optional_operations(&self, file: &ClusterFile) -> SelfTestOutcome {
        let declared = file.declared_operations();
        // A table of requests can send only the operations that it declares.
        let candidates = if file.request_transport().is_some() {
            declared.clone()
        } else {
            OptionalOperation::ALL.into()
        };
        if candidates.is_empty() {
            return SelfTestOutcome::Fine;
        }
        let Some(member) = self.find_writable_member().await else {
            let why = "no node accepted a write after the restarts".to_owned();
            return match declared.is_empty() {
                true => SelfTestOutcome::NotObserved(why),
                false => SelfTestOutcome::NotExamined(why),
            };
        };
        let (mut implemented, mut notes) = (Vec::new(), Vec::new());
        for operation in candidates {
            let (name, is_declared) = (operation.name(), declared.contains(&operation));
            match self.try_operation(member, operation, is_declared).await {
                Ok(()) => implemented.push(name),
                Err(OperationDefect::Missing(why)) if file.protocol().is_some() => {
                    notes.push(format!("{why}, so runs do not test `{name}`"));
                }
                Err(OperationDefect::Missing(why) | OperationDefect::Incorrect(why))
                    if is_declared =>
                {
                    return SelfTestOutcome::Wrong(format!(
                        "the cluster file declares `{name}`, but {why}; fix the client, its rules or the \
                         store, or remove the operation from the file"
                    ));
                }
                Err(OperationDefect::Incorrect(why)) => notes.push(format!(
                    "{why}; if the client is meant to implement `{name}`, this is a bug"
                )),
                Err(OperationDefect::Missing(_)) => {}
            }
        }
        if implemented.len() > declared.len() {
            implemented.extend(file.declared_read_names());
            let line = format!("operations = {implemented:?}");
            notes.push(format_proposal("so that runs use all that the client implements", &line));
        }
        match notes.is_empty() {
            true => SelfTestOutcome::Fine,
            false => SelfTestOutcome::Note(notes.join("\n             ")),
        }
    }

    /// Waits until some node acknowledges a write. Restarts the nodes that an earlier step killed
    /// only if the others do not serve, because a returning node may cause an election.
    async fn find_writable_member(&self) -> Option<&Member> {
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        let (members, write) = (self.cluster.members(), ClientOperation::write("squall-ready", 1));
        let mut has_restarted = false;
        loop {
            let running = self.serving.iter().filter(|member| self.cluster.is_running(&member.id));
            for member in running.collect::<Vec<_>>() {
                let mut client = self.new_client(member, "operations");
                if matches!(execute(&mut *client, &write).await, ClientOutcome::Ok(_)) {
                    return Some(member);
                }
            }
            for member in members {
                if !has_restarted && !self.cluster.is_running(&member.id) {
                    self.cluster.start(&member.id).await.ok()?;
                }
            }
            has_restarted = true;
            if limit.is_over() || members.iter().all(|it| !self.cluster.is_running(&it.id)) {
                return None;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn try_operation(
        &self,
        member: &Member,
        operation: OptionalOperation,
        is_declared: bool,
    ) -> Result<(), OperationDefect> {
        let mut attempt = 1;
        loop {
            let mut trial = OperationTrial {
                test: self,
                client: self.new_client(member, "operations"),
                key: format!("squall-{}-{attempt}", operation.name()),
                settle_timeout: match is_declared {
                    true => SETTLE_TIMEOUT,
                    false => UNDECLARED_SETTLE_TIMEOUT,
                },
            };
            let result = match operation {
                OptionalOperation::Cas => trial.check_cas().await,
                OptionalOperation::Delete => trial.check_delete(is_declared).await,
            };
            let may_be_transient = matches!(result, Err(OperationDefect::Missing(_)));
            if !(is_declared && may_be_transient) || attempt == DECLARED_ATTEMPTS {
                return result;
            }
            attempt += 1;
        }
    }
}

impl OperationTrial<'_> {
    async fn check_cas(&mut self) -> Result<(), OperationDefect> {
        self.write(7).await?;
        let matching = OperationArgument::Pair(Some(7), 8);
        self.apply(ClientFunction::Cas, matching, "a compare-and-set from 7 to 8", Some(8)).await?;
        for (expected, name) in [(Some(7), "7"), (None, "no value")] {
            let what = format!("a compare-and-set that expected {name} in a key that held 8");
            match self.send(ClientFunction::Cas, OperationArgument::Pair(expected, 9)).await {
                ClientOutcome::Ok(_) => {
                    return Err(OperationDefect::Incorrect(format!("{what} succeeded")));
                }
                ClientOutcome::Unknown(note) => {
                    return Err(OperationDefect::Missing(format!("{what} returned {note}")));
                }
                ClientOutcome::Failed(note) => {
                    if let Some(seen) = note.seen.filter(|it| *it != ObservedValue::Number(8)) {
                        return Err(OperationDefect::Incorrect(format!(
                            "{what} found {}",
                            describe_value(&seen)
                        )));
                    }
                }
            }
            self.expect_value(Some(8), &what).await.map_err(OperationDefect::Incorrect)?;
        }
        self.key.push_str("-new");
        let what = "a compare-and-set that expected no value in a new key";
        match self.send(ClientFunction::Cas, OperationArgument::Pair(None, 9)).await {
            ClientOutcome::Ok(_) => {
                self.expect_value(Some(9), what).await.map_err(OperationDefect::Incorrect)
            }
            ClientOutcome::Failed(note) if note.kind == MISMATCH => {
                Err(OperationDefect::Incorrect(format!("{what} reported a mismatch")))
            }
            // Not every store can express this condition, and a refusal is harmless.
            ClientOutcome::Failed(_) => Ok(()),
            ClientOutcome::Unknown(note) => {
                Err(OperationDefect::Missing(format!("{what} returned {note}")))
            }
        }
    }

    async fn check_delete(&mut self, is_declared: bool) -> Result<(), OperationDefect> {
        self.write(7).await?;
        self.apply(ClientFunction::Write, OperationArgument::None, "a delete", None).await?;
        if is_declared {
            return Ok(());
        }
        // Writing a missing value as null looks like a delete. A client that does so also empties
        // the key for another request without a value.
        self.write(7).await?;
        match self.apply(ClientFunction::Increment, OperationArgument::None, "an add", None).await {
            Ok(()) => Err(OperationDefect::Missing("it takes any request for a write".into())),
            Err(_) => Ok(()),
        }
    }

    async fn send(&mut self, f: ClientFunction, argument: OperationArgument) -> ClientOutcome {
        let operation = ClientOperation::new(f, &*self.key, argument);
        execute(&mut *self.client, &operation).await
    }

    async fn write(&mut self, value: i64) -> Result<(), OperationDefect> {
        self.test.write_with_retries(&mut *self.client, &self.key, value).await;
        self.expect_value(Some(value), "a write").await.map_err(OperationDefect::Missing)
    }

    /// Sends an operation, described by `what`, that must succeed and leave `value` in the key.
    async fn apply(
        &mut self,
        f: ClientFunction,
        argument: OperationArgument,
        what: &str,
        value: Option<i64>,
    ) -> Result<(), OperationDefect> {
        match self.send(f, argument).await {
            ClientOutcome::Ok(_) => self.expect_value(value, what).await,
            ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                Err(format!("{what} did not succeed ({note})"))
            }
        }
        .map_err(OperationDefect::Missing)
    }

    /// Reads the key until it holds `value`. The error names `what` as the preceding operation.
    async fn expect_value(&mut self, value: Option<i64>, what: &str) -> Result<(), String> {
        let expected = value.map_or(ObservedValue::Nothing, ObservedValue::Number);
        let limit = AdaptiveDeadline::for_process_tree(self.settle_timeout);
        loop {
            let found = match self.send(ClientFunction::Read, OperationArgument::None).await {
                ClientOutcome::Ok(seen) if seen == expected => return Ok(()),
                ClientOutcome::Ok(seen) => describe_value(&seen),
                ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => note.to_string(),
            };
            if limit.is_over() {
                return Err(format!("after {what}, a read returned {found}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
