//! Tries whether `WATCH` aborts a transaction. Some small servers acknowledge it, and do nothing.

use std::sync::Arc;
use std::time::Duration;

use super::{
    CONFLICT, ProtocolError, ProtocolSettings, RedisSession, ServerEndpoint, WireProtocol, command,
};

const TRIAL_TIMEOUT: Duration = Duration::from_secs(1);

impl ServerEndpoint {
    /// Returns `None` if this node does not show it, for example because it is a replica.
    pub(crate) async fn ignores_watch(&self, settings: &Arc<ProtocolSettings>) -> Option<bool> {
        if settings.protocol != WireProtocol::Redis {
            return None;
        }
        match tokio::time::timeout(TRIAL_TIMEOUT, self.write_after_conflict(settings)).await.ok()? {
            Ok(()) => Some(true),
            Err(error) => (error.kind == CONFLICT).then_some(false),
        }
    }

    async fn write_after_conflict(
        &self,
        settings: &Arc<ProtocolSettings>,
    ) -> Result<(), ProtocolError> {
        let mut watcher = RedisSession::connect(Arc::clone(settings), self).await?;
        let mut rival = RedisSession::connect(Arc::clone(settings), self).await?;
        let key = format!("{}squall-watched", watcher.key_prefix);
        watcher.call(command(&["WATCH", &key])).await?;
        rival.call(command(&["SET", &key, "1"])).await?;
        watcher.run_multi(vec![command(&["SET", &key, "2"])]).await.map(drop)
    }
}
