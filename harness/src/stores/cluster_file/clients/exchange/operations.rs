//! The requests that the opening exchange sends for each workload.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction,
    IdempotencyKey, MISMATCH, ObservedValue, OperationArgument, StoreRequest,
    TransactionWorkloadKind,
};

use super::super::program_client::ProgramClient;
use super::super::sql_setup::set_up_sql_table;
use super::diagnosis::{UNMATCHED, describe_failures, responses};
use super::proposals::ProposedLines;
use super::{
    ATTEMPT_TIMEOUT, ExchangeAttempt, OpeningExchange, RETRY_DELAY, SHORT_ATTEMPT_TIMEOUT,
    UnsupportedRequest, new_key,
};
use crate::stores::client::StoreClient;
use crate::stores::cluster_file::OptionalOperation;
use crate::stores::{ClientSetup, System, WorkloadRequirements};
use crate::support::server_url::WireProtocol;

/// The value that is written to registers. It is long, so that it can be found in a response.
pub(super) const TRIAL_VALUE: i64 = 424_242;

const COUNTS_AS_SUCCESS: &str = "this response counts as a success, but the key had another value";

/// The error for a workload that the server of a built-in client does not implement, and that the
/// run does not require. The run goes on without that workload.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct MissingFeature {
    /// The register operation that the workload is there to test, if it has one.
    pub(crate) operation: Option<&'static str>,
    why: String,
}

/// The kind of object on which the exchange tries a write and a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrialObject {
    Register,
    Set,
    Counter,
    Transactional(TransactionWorkloadKind),
}

impl TrialObject {
    pub(crate) fn from_workload(work: &WorkloadRequirements) -> TrialObject {
        let has = |function| work.functions.contains(&function);
        match work.transactions {
            Some(kind) => TrialObject::Transactional(kind),
            None if has(ClientFunction::ReadSet) => TrialObject::Set,
            None if has(ClientFunction::ReadCounter) => TrialObject::Counter,
            None => TrialObject::Register,
        }
    }

    /// Returns a write to the unused key `name`, a read of its effect, and the result of that read.
    pub(crate) fn requests(self, name: &str) -> (StoreRequest, StoreRequest, ObservedValue) {
        use ClientMicroOp::{Acquire, Append, Dequeue, Enqueue, Read, ReadList, Release, Write};
        use TransactionWorkloadKind::{Bank, ListAppend, Lock, Queue};
        let (key, value) = (|| name.into(), 7);
        let plain = |f, argument| StoreRequest::from(ClientOperation::new(f, name, argument));
        let pair = |write, argument, read, result| {
            let write = plain(write, OperationArgument::Value(argument));
            (write, plain(read, OperationArgument::None), result)
        };
        let steps = |step| StoreRequest::from(ClientTransaction::new([step]));
        let alone = |step| StoreRequest::from(ClientTransaction::from_single_op(step));
        let (number, list) = (ObservedValue::Number, ObservedValue::List(vec![value]));
        match self {
            Self::Register => {
                pair(ClientFunction::Write, TRIAL_VALUE, ClientFunction::Read, number(TRIAL_VALUE))
            }
            Self::Set => pair(ClientFunction::AddElement, value, ClientFunction::ReadSet, list),
            Self::Counter => {
                pair(ClientFunction::Increment, 1, ClientFunction::ReadCounter, number(1))
            }
            Self::Transactional(ListAppend) => {
                (steps(Append { key: key(), value }), steps(ReadList { key: key() }), list)
            }
            Self::Transactional(Queue) => {
                (alone(Enqueue { key: key(), value }), alone(Dequeue { key: key() }), number(value))
            }
            Self::Transactional(Lock) => (
                alone(Acquire { key: key() }),
                alone(Release { key: key() }),
                ObservedValue::Nothing,
            ),
            Self::Transactional(Bank) => (
                ClientTransaction::transfer(key(), format!("{name}-2").into(), 93, 100).into(),
                ClientTransaction::read_balances([key()], 100).into(),
                number(value),
            ),
            Self::Transactional(_) => {
                (steps(Write { key: key(), value }), steps(Read { key: key() }), number(value))
            }
        }
    }
}

impl OpeningExchange<'_> {
    /// Checks that the cluster serves each kind of operation that the workload needs.
    pub(in crate::stores::cluster_file) async fn run(&self) -> Result<()> {
        let Err(error) = self.try_operations().await else { return Ok(()) };
        let cluster = &self.system.settings.cluster;
        let declared = self.work.declared_operations.first().map(|it| it.name());
        let is_asked_for = self.work.declared_operations.iter().any(|it| !cluster.may_skip(*it));
        let why = match (error.downcast_ref::<UnsupportedRequest>(), cluster.protocol()) {
            _ if self.is_first || is_asked_for => return Err(error),
            (Some(UnsupportedRequest { why, .. }), Some(_)) => why.clone(),
            // Small servers have no common way to reject a command.
            (None, Some(WireProtocol::Redis)) => "see exchange.txt for the responses".into(),
            _ => return Err(error),
        };
        Err(MissingFeature { operation: declared, why }.into())
    }

    async fn try_operations(&self) -> Result<()> {
        if let Some(shape) = &self.work.sql_shape {
            return set_up_sql_table(self, shape).await;
        }
        let object = TrialObject::from_workload(self.work);
        if let Err(error) = self.survey(object).await {
            return Err(match self.find_transaction_kind().await {
                Some(kind) => anyhow!(
                    "{error:#}\nthe client program supports transactions, so run a transactional \
                     workload: `--workload {}`",
                    kind.name()
                ),
                None => error,
            });
        }
        let is_built_in = self.system.settings.cluster.protocol().is_some();
        match object {
            TrialObject::Transactional(TransactionWorkloadKind::Queue) if is_built_in => {
                let drain = ClientMicroOp::Drain { key: new_key().into() };
                self.require(ClientTransaction::from_single_op(drain), &[]).await
            }
            TrialObject::Register => self.try_optional_operations().await,
            _ => Ok(()),
        }
    }

    /// Checks that a node executes `operation`. Each attempt has a key of its own, as the effect of an
    /// earlier one could pass for a result.
    ///
    /// The update may have the wrong effect: that is a bug of the store, for which the checker gives
    /// a counterexample. Only a value that it cannot have written shows that the client took the
    /// operation for another one. An operation that the file does not declare must have its effect.
    async fn try_update(&self, operation: OptionalOperation, is_declared: bool) -> Result<()> {
        use ObservedValue::{Nothing, Number};
        let (function, argument, effect) = match operation {
            OptionalOperation::Cas => {
                (ClientFunction::Cas, OperationArgument::Pair(Some(7), 8), Number(8))
            }
            OptionalOperation::Delete => (ClientFunction::Write, OperationArgument::None, Nothing),
        };
        let (limit, mut attempts) = (self.deadline(), BTreeMap::new());
        for member in self.visits() {
            let key = &*new_key();
            self.require(ClientOperation::write(key, 7), &[]).await?;
            let mut client = self.system.client(member, "trial");
            let mut send = async |f, argument| {
                self.send(
                    &mut *client,
                    &ClientOperation::new(f, key, argument).into(),
                    ATTEMPT_TIMEOUT,
                )
                .await
            };
            let update = send(function, argument).await?;
            let is_unmatched =
                update.response.is_some() && update.error().is_some() && update.may_be_success();
            let read = match is_unmatched {
                true => Some(send(ClientFunction::Read, OperationArgument::None).await?),
                false => None,
            };
            if update.error().is_none_or(|it| it.kind == MISMATCH && is_declared)
                || read.is_some_and(|it| it.returned(&effect))
            {
                let differing =
                    match self.system.requests.is_some() && operation == OptionalOperation::Cas {
                        true => Some(send(function, OperationArgument::Pair(Some(5), 7)).await?),
                        false => None,
                    };
                self.advise_on_update(&update, differing.as_ref());
                drop(client);
                if is_unmatched && let Some(rules) = self.rules() {
                    self.confirm_updates(&update.last_node, &rules).await?;
                }
                let possible = [effect, Number(8), Number(7), Nothing];
                return self
                    .require(
                        ClientOperation::read(key),
                        &possible[..if is_declared { 4 } else { 1 }],
                    )
                    .await;
            }
            attempts.insert(&member.id, update);
            if limit.is_over() {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        bail!(describe_failures("no node served a request", attempts.values()))
    }

    /// Infers the rule that a successful `update` lacks, or else prints it. Also prints the rule for a
    /// compare-and-set of a `differing` value.
    fn advise_on_update(&self, update: &ExchangeAttempt, differing: Option<&ExchangeAttempt>) {
        let is_unknown = |it: &ExchangeAttempt| matches!(it.outcome, ClientOutcome::Unknown(_));
        if is_unknown(update) {
            let mut lines = ProposedLines::new(self.rules().as_deref());
            lines.add_rules("ok", &responses([update]), &responses(differing));
            if !self.infer(lines.rules.clone()) {
                lines.to_note(UNMATCHED, &[update]).lines().for_each(self.work.print_note);
            }
        }
        let Some(differing) = differing else { return };
        let why = match differing.error() {
            None if !differing.has_form_of(update) => COUNTS_AS_SUCCESS,
            Some(_) if is_unknown(differing) => UNMATCHED,
            _ => return,
        };
        let mut lines = ProposedLines::new(self.rules().as_deref());
        lines.add_rules("mismatch", &responses([differing]), &responses([update]));
        lines.to_note(why, &[differing]).lines().for_each(self.work.print_note);
    }

    /// Tries compare-and-set, delete and listings, as far as the workload uses them.
    async fn try_optional_operations(&self) -> Result<()> {
        for operation in OptionalOperation::ALL {
            let is_declared = self.work.declared_operations.contains(&operation);
            let has_cas = self.work.functions.contains(&ClientFunction::Cas);
            if is_declared || (has_cas && operation == OptionalOperation::Cas) {
                let why = || format!("the run needs `{}`, but it does not work", operation.name());
                self.try_update(operation, is_declared).await.with_context(why)?;
            }
        }
        if self.is_first && self.system.serves_listings() == Ok(true) {
            let key = &*new_key();
            self.require(ClientOperation::write(key, 7), &[]).await?;
            let listing = ClientTransaction::listing([key.into(), format!("{key}-absent").into()]);
            let listed = self.require(listing, &[ObservedValue::Number(7)]).await;
            listed.map_err(|it| {
                it.context("listings do not work; leave `list` out of `operations`")
            })?;
        }
        Ok(())
    }

    /// Returns a kind of transaction that the client program serves, if the run's first workload has
    /// none. What the program logs about these requests is not kept, as the user never asked for them.
    async fn find_transaction_kind(&self) -> Option<TransactionWorkloadKind> {
        use TransactionWorkloadKind::{Bank, ListAppend, RwRegister};
        let first =
            self.members.first().filter(|_| self.is_first && self.work.transactions.is_none())?;
        for kind in [ListAppend, RwRegister, Bank] {
            // New processes for each kind: a program may exit on a request that it does not know.
            let programs = self.system.new_client_process_pool(first, Some(kind), None)?;
            let (write, ..) = TrialObject::Transactional(kind).requests(&new_key());
            for member in self.members {
                let mut client = ProgramClient::new(Arc::clone(&programs), "trial", &member.id);
                if client.prepare(&write, IdempotencyKey(1), ATTEMPT_TIMEOUT).await.is_err() {
                    break;
                }
                if let ClientOutcome::Ok(_) = client.perform(&write, SHORT_ATTEMPT_TIMEOUT).await.0
                {
                    return Some(kind);
                }
            }
        }
        None
    }
}
