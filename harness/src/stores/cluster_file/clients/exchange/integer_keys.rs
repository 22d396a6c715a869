//! Recognizes a store whose keys must be integers.

use std::sync::atomic::Ordering;

use anyhow::{Result, bail};
use squall_workloads::ClientOperation;

use super::operations::TRIAL_VALUE;
use super::proposals::ProposedLines;
use super::{
    ExchangeAttempt, FAILED, NEXT_KEY_NUMBER, OpeningExchange, SHORT_ATTEMPT_TIMEOUT, new_key,
};
use crate::stores::client::StoreClient;
use crate::stores::{Member, System};

impl OpeningExchange<'_> {
    /// # Errors
    /// With the line to add, if `member` keeps integer keys apart before and after it fails to do so
    /// with others.
    pub(super) async fn refuse_if_keys_must_be_integers(&self, member: &Member) -> Result<()> {
        let file = &self.system.settings.cluster;
        if file.describes_existing_cluster()
            || file.request_table().is_none_or(|it| it.integer_keys)
        {
            return Ok(());
        }
        let client = &mut *self.system.client(member, "trial");
        let new_number = || NEXT_KEY_NUMBER.fetch_add(1, Ordering::Relaxed).to_string();
        let mut refused = None;
        // A node of a sharded store serves only some keys, so one round could be chance.
        for _ in 0..4 {
            if self.find_key_problem(client, new_number).await?.is_some() {
                return Ok(());
            }
            refused = self.find_key_problem(client, new_key).await?;
            if refused.is_none() {
                return Ok(());
            }
        }
        let mut lines = ProposedLines::new(self.rules().as_deref());
        lines.add_integer_keys();
        let quote = String::from_iter(refused.map(|it| it.quote()));
        bail!("{FAILED}: {} stores only keys that are integers\n{quote}{lines}", member.id)
    }

    /// Writes one key, and reads it and another. Returns the request that went wrong.
    async fn find_key_problem(
        &self,
        client: &mut dyn StoreClient,
        new_key: fn() -> String,
    ) -> Result<Option<ExchangeAttempt>> {
        let mut send = async |operation: ClientOperation| {
            self.send(client, &operation.into(), SHORT_ATTEMPT_TIMEOUT).await
        };
        let has_value = |read: &ExchangeAttempt| {
            read.response.iter().any(|it| it.text.contains(&TRIAL_VALUE.to_string()))
        };
        let key = new_key();
        let write = send(ClientOperation::write(&*key, TRIAL_VALUE)).await?;
        if !write.may_be_success() || !has_value(&send(ClientOperation::read(key)).await?) {
            return Ok(Some(write));
        }
        Ok(Some(send(ClientOperation::read(new_key())).await?).filter(has_value))
    }
}
