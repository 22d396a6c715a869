//! Confirms the responses to each kind of update, by reading what the update did.

use anyhow::Result;
use squall_workloads::ClientFunction::{Cas, Write};
use squall_workloads::{ClientOperation, MISMATCH, ObservedValue, OperationArgument, StoreRequest};

use super::super::requests::ResponseRules;
use super::{ExchangeAttempt, OpeningExchange, SHORT_ATTEMPT_TIMEOUT, new_key};
use crate::client::raw_exchange::request_kind;
use crate::systems::System;
use crate::systems::cluster_file::OptionalOperation;

impl ExchangeAttempt {
    pub(super) fn confirm(&self, kind: &str, rules: &ResponseRules) {
        if let Some(response) = &self.response {
            rules.confirm(kind, response, &self.outcome);
        }
    }
}

impl OpeningExchange<'_> {
    /// Sends `node` each update of the workload, for a key with a value and for one without. Their
    /// responses often differ. The first surprise ends this, and leaves the rest as guesses.
    pub(super) async fn confirm_updates(&self, node: &str, rules: &ResponseRules) -> Result<()> {
        let Some(member) = self.members.iter().find(|it| it.id == node) else { return Ok(()) };
        let mut client = self.system.client(member, "trial");
        let timeout = self.work.operation_timeout.max(SHORT_ATTEMPT_TIMEOUT);
        let key = new_key();
        let mut value = None;
        for argument in self.updates_to_confirm() {
            let is_mismatch =
                matches!(argument, OperationArgument::Pair(expected, _) if expected != value);
            let function =
                if matches!(argument, OperationArgument::Pair(..)) { Cas } else { Write };
            value = match argument {
                _ if is_mismatch => value,
                OperationArgument::Value(new) | OperationArgument::Pair(_, new) => Some(new),
                OperationArgument::None => None,
            };
            let request = StoreRequest::from(ClientOperation::new(function, &*key, argument));
            let update = self.send(&mut *client, &request, timeout).await?;
            let read =
                self.send(&mut *client, &ClientOperation::read(&*key).into(), timeout).await?;
            if update.is_unanswered()
                || !read.returned(&value.map_or(ObservedValue::Nothing, ObservedValue::Number))
            {
                break;
            }
            if update.error().map_or(!is_mismatch, |it| is_mismatch && it.kind == MISMATCH) {
                update.confirm(request_kind(&request), rules);
            }
            read.confirm("read", rules);
        }
        Ok(())
    }

    fn updates_to_confirm(&self) -> Vec<OperationArgument> {
        use OperationArgument::{Pair, Value};
        let table = self.system.settings.cluster.request_table().unwrap_or_default();
        let has_cas = table.cas.is_some() && self.work.functions.contains(&Cas);
        let mut updates = Vec::new();
        if has_cas {
            updates.push(Pair(Some(11), 12));
        }
        if has_cas && table.create.is_some() {
            updates.extend([Pair(None, 13), Pair(None, 14)]);
        }
        updates.extend([Value(15), Value(16)]);
        if has_cas {
            updates.extend([Pair(Some(16), 17), Pair(Some(16), 18)]);
        }
        if table.has_template_for(OptionalOperation::Delete) {
            updates.extend([OperationArgument::None; 2]);
        }
        updates
    }
}
