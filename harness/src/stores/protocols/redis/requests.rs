//! Translates the requests of the workloads into Redis commands.
//!
//! A request with a condition uses `WATCH` rather than a script: not every server runs Lua, and a
//! script that fails halfway keeps its writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use squall_workloads::{
    CONFLICT, ClientFunction, ClientMicroOp, ClientOperation, ClientTransaction, OVERDRAWN,
    ObservedValue, OperationArgument, StoreRequest, TransactionPurpose,
};

use super::super::error::{ProtocolError, UNSUPPORTED};
use super::super::{ObservedValues, RequestAttempt, observe_elements};
use super::resp::RedisReply;
use super::{RedisCommand, RedisSession, command, unexpected};

/// The values with which clients hold their locks, by client name.
///
/// Each acquisition has its own value. Otherwise a delayed release could free a later acquisition.
#[derive(Default)]
pub(in super::super) struct LockTokens {
    n_issued: AtomicU64,
    held: Mutex<BTreeMap<String, String>>,
}

impl LockTokens {
    fn held(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.held.lock().expect("no holder of this lock panics")
    }

    fn issue(&self, client: &str) -> String {
        let token = format!("{client}-{}", self.n_issued.fetch_add(1, Ordering::Relaxed));
        self.held().insert(client.to_owned(), token.clone());
        token
    }
}

fn unsupported(request: &dyn std::fmt::Display) -> ProtocolError {
    ProtocolError::rejected(UNSUPPORTED, format!("the Redis client cannot send `{request}`"))
}

fn observe_collection(reply: &RedisReply) -> Result<ObservedValue, ProtocolError> {
    match reply {
        RedisReply::Array(items) if items.iter().all(|item| item.text().is_some()) => {
            Ok(observe_elements(items.iter().filter_map(RedisReply::text)))
        }
        _ => Err(unexpected(reply)),
    }
}

/// Checks the reply to a command that only writes.
fn acknowledged(reply: &RedisReply) -> Result<ObservedValue, ProtocolError> {
    match (reply, reply.text()) {
        (RedisReply::Integer(_), _) | (_, Some("OK")) => Ok(ObservedValue::Nothing),
        _ => Err(unexpected(reply)),
    }
}

impl RedisSession {
    fn observe_value(&self, reply: &RedisReply) -> Result<ObservedValue, ProtocolError> {
        let is_empty_missing = self.settings.shared.has_empty_for_missing.load(Ordering::Relaxed);
        match reply {
            _ if is_empty_missing && reply.text() == Some("") => Ok(ObservedValue::Nothing),
            RedisReply::Null | RedisReply::Text(_) => Ok(ObservedValue::from_text(reply.text())),
            _ => Err(unexpected(reply)),
        }
    }

    /// Checks the reply to `SET`. Some servers answer it with a number, but then always.
    fn acknowledged_set(&self, reply: &RedisReply) -> Result<ObservedValue, ProtocolError> {
        let is_ok = reply.text() == Some("OK");
        let usually_is =
            self.settings.shared.answers_set_with_ok.fetch_or(is_ok, Ordering::Relaxed);
        if usually_is && !is_ok { Err(unexpected(reply)) } else { acknowledged(reply) }
    }

    fn key(&self, key: &str) -> String {
        format!("{}{key}", self.key_prefix)
    }

    /// Returns the key for a step of a transaction. In a cluster, the hash tag puts all keys of one
    /// `kind` into one slot, as `MULTI` requires.
    fn tagged_key(&self, kind: &str, key: &str) -> String {
        format!("{}{{{kind}}}{key}", self.key_prefix)
    }

    pub(super) async fn perform_request(
        &mut self,
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let transaction = match attempt.request {
            StoreRequest::Operation(it) => return Ok(vec![self.run_operation(it, attempt).await?]),
            StoreRequest::Transaction(transaction) => transaction,
        };
        match (transaction.purpose(), transaction.micro_ops()) {
            (TransactionPurpose::Alone, [step]) => {
                Ok(vec![self.run_queue_or_lock(step, attempt).await?])
            }
            (TransactionPurpose::Transfer { .. }, steps) => self.transfer(steps, attempt).await,
            _ => self.run_transaction(transaction, attempt).await,
        }
    }

    async fn run_operation(
        &mut self,
        operation: &ClientOperation,
        attempt: &mut RequestAttempt<'_>,
    ) -> Result<ObservedValue, ProtocolError> {
        let key = self.key(&operation.key);
        let with_value =
            |name: &str, value: i64| vec![name.into(), key.clone(), operation.value_text(value)];
        let words = match (operation.f, operation.argument) {
            (ClientFunction::Read | ClientFunction::ReadCounter, _) => command(&["GET", &key]),
            (ClientFunction::ReadSet, _) => command(&["SMEMBERS", &key]),
            (ClientFunction::Write, OperationArgument::None)
                if self.settings.shared.acknowledges_anything.load(Ordering::Relaxed) =>
            {
                let why = "the server responds with OK even to `INFO`, so `DEL` cannot be tested";
                return Err(ProtocolError::rejected(UNSUPPORTED, why));
            }
            (ClientFunction::Write, OperationArgument::None) => command(&["DEL", &key]),
            (ClientFunction::Write, OperationArgument::Value(value)) => with_value("SET", value),
            (ClientFunction::Increment, OperationArgument::Value(it)) => with_value("INCRBY", it),
            (ClientFunction::AddElement, OperationArgument::Value(it)) => with_value("SADD", it),
            (ClientFunction::Cas, OperationArgument::Pair(expected, new)) => {
                let watched = self.watch(&key, attempt).await?;
                let found = self.observe_value(&watched)?;
                if found != expected.map_or(ObservedValue::Nothing, ObservedValue::Number) {
                    return Err(ProtocolError::mismatch(Some(found)));
                }
                with_value("SET", new)
            }
            _ => return Err(unsupported(operation)),
        };
        if !operation.f.is_read_only() {
            let is_set = words[0] == "SET";
            let reply = &self.write(vec![words], attempt).await?[0];
            return if is_set { self.acknowledged_set(reply) } else { acknowledged(reply) };
        }
        match (operation.f, &self.execute(vec![words], attempt, false).await?[0]) {
            (ClientFunction::ReadSet, reply) => observe_collection(reply),
            (ClientFunction::ReadCounter, RedisReply::Null) => Ok(ObservedValue::Number(0)),
            (_, reply) => self.observe_value(reply),
        }
    }

    /// Reads `key` on a primary, and makes the next write fail if the key changes before it.
    async fn watch(
        &mut self,
        key: &str,
        attempt: &RequestAttempt<'_>,
    ) -> Result<RedisReply, ProtocolError> {
        self.is_watching = true;
        let reads = vec![command(&["WATCH", key]), command(&["GET", key])];
        self.read_plainly(reads, attempt, self.may_be_replica()).await
    }

    async fn run_transaction(
        &mut self,
        transaction: &ClientTransaction,
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let reads_accounts = matches!(transaction.purpose(), TransactionPurpose::Balances { .. });
        let scalar =
            |key| self.tagged_key(if reads_accounts { "accounts" } else { "registers" }, key);
        let list = |key| self.tagged_key("lists", key);
        let mut commands: Vec<RedisCommand> = Vec::new();
        for step in transaction.micro_ops() {
            commands.push(match step {
                ClientMicroOp::Read { key } => command(&["GET", &scalar(key)]),
                ClientMicroOp::ReadList { key } => command(&["LRANGE", &list(key), "0", "-1"]),
                ClientMicroOp::Write { key, value } => {
                    command(&["SET", &scalar(key), &value.to_string()])
                }
                ClientMicroOp::Append { key, value } => {
                    command(&["RPUSH", &list(key), &value.to_string()])
                }
                _ => return Err(unsupported(step)),
            });
        }
        let replies = match transaction.is_read_only() {
            true => self.execute(commands, attempt, false).await?,
            false => self.write(commands, attempt).await?,
        };
        let observe = |(step, reply): (&ClientMicroOp, &RedisReply)| match step {
            ClientMicroOp::Read { .. } => self.observe_value(reply),
            ClientMicroOp::ReadList { .. } => observe_collection(reply),
            ClientMicroOp::Write { .. } => self.acknowledged_set(reply),
            _ => acknowledged(reply),
        };
        transaction.micro_ops().iter().zip(&replies).map(observe).collect()
    }

    async fn transfer(
        &mut self,
        steps: &[ClientMicroOp],
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let mut commands = Vec::new();
        for step in steps {
            let ClientMicroOp::Add { key, amount, opening } = step else {
                return Err(unsupported(step));
            };
            let key = self.tagged_key("accounts", key);
            let reply = self.watch(&key, attempt).await?;
            let balance = match self.observe_value(&reply)? {
                ObservedValue::Nothing => opening.saturating_add(*amount),
                ObservedValue::Number(balance) => balance.saturating_add(*amount),
                _ => return Err(unexpected(&reply)),
            };
            if balance < 0 {
                return Err(ProtocolError::rejected(OVERDRAWN, ""));
            }
            commands.push(command(&["SET", &key, &balance.to_string()]));
        }
        self.write(commands, attempt).await?.iter().map(|it| self.acknowledged_set(it)).collect()
    }

    async fn run_queue_or_lock(
        &mut self,
        step: &ClientMicroOp,
        attempt: &mut RequestAttempt<'_>,
    ) -> Result<ObservedValue, ProtocolError> {
        let key = &*self.key(step.key());
        let commands = match step {
            ClientMicroOp::Enqueue { value, .. } => {
                vec![command(&["RPUSH", key, &value.to_string()])]
            }
            ClientMicroOp::Dequeue { .. } => vec![command(&["LPOP", key])],
            ClientMicroOp::Drain { .. } => {
                vec![command(&["LRANGE", key, "0", "-1"]), command(&["DEL", key])]
            }
            ClientMicroOp::Acquire { .. } => {
                let token = self.settings.shared.locks.issue(attempt.client);
                let mut words = command(&["SET", key, &token, "NX"]);
                words.extend(
                    self.settings.lease_ms.iter().flat_map(|ms| ["PX".into(), ms.to_string()]),
                );
                vec![words]
            }
            ClientMicroOp::Release { .. } => {
                let token = self.settings.shared.locks.held().get(attempt.client).cloned();
                let holder = self.watch(key, attempt).await?;
                if token.is_none() || holder.text() != token.as_deref() {
                    return Err(ProtocolError::rejected(CONFLICT, "the lock has expired"));
                }
                vec![command(&["DEL", key])]
            }
            _ => return Err(unsupported(step)),
        };
        match (step, &self.write(commands, attempt).await?[0]) {
            (ClientMicroOp::Dequeue { .. }, reply) => self.observe_value(reply),
            (ClientMicroOp::Drain { .. }, reply) => observe_collection(reply),
            (ClientMicroOp::Acquire { .. }, RedisReply::Null) => {
                Err(ProtocolError::rejected(CONFLICT, "another client holds the lock"))
            }
            (ClientMicroOp::Acquire { .. }, reply) => self.acknowledged_set(reply),
            (_, reply) => acknowledged(reply),
        }
    }
}
