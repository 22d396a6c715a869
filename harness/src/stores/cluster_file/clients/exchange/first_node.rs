//! Tells whether the first node serves, before any other has joined it.

use squall_workloads::{ClientOperation, ClientOutcome, IdempotencyKey, StoreRequest};

use super::super::program_client::ProgramClient;
use super::operations::TRIAL_VALUE;
use super::{ATTEMPT_TIMEOUT, SHORT_ATTEMPT_TIMEOUT, new_key};
use crate::stores::client::StoreClient;

use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::{Member, System};

impl ClusterFileAdapter {
    /// Asks `leader`, or else tries a write. A store often opens its port before it has elected itself.
    pub(in crate::stores::cluster_file) async fn serves_alone(&self, first: &Member) -> bool {
        let file = &self.settings.cluster;
        if let Some(leader) = &file.leader {
            return self.probe_member(first, leader).await.is_ok();
        }
        if !file.has_client() {
            return true;
        }
        // The run's own client programs start only after the set-up.
        let mut client: Box<dyn StoreClient> = match self.new_client_process_pool(first, None, None)
        {
            Some(programs) => Box::new(ProgramClient::new(programs, "trial", &first.id)),
            None => self.client(first, "trial"),
        };
        let key = new_key();
        let mut send = async |request: StoreRequest| {
            client.prepare(&request, IdempotencyKey(1), ATTEMPT_TIMEOUT).await.ok()?;
            let (outcome, _) = client.perform(&request, SHORT_ATTEMPT_TIMEOUT).await;
            Some((outcome, client.take_exchange().response))
        };
        let written = send(ClientOperation::write(&*key, TRIAL_VALUE).into()).await;
        if self.requests.is_none() {
            return matches!(written, Some((ClientOutcome::Ok(_), _)));
        }
        // The file may still lack the rules for these responses.
        let read = send(ClientOperation::read(key).into()).await;
        read.and_then(|it| it.1).is_some_and(|it| it.text.contains(&TRIAL_VALUE.to_string()))
    }
}
