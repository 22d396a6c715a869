//! Tracks a client's session with the store, which makes a retried command apply at most once.

use squall_workloads::{IdempotencyKey, OperationError};

/// A client's session with a store that deduplicates commands by session.
#[derive(Debug, Default)]
pub(crate) struct StoreSession {
    /// Session ID assigned by the store. `None` before a session opens and after it expires.
    id: Option<u64>,
    /// The idempotency key of the last command, and the ID of the session in which it was first
    /// sent. Retries must use the same session, or the store could apply the command twice.
    last_command: Option<(IdempotencyKey, u64)>,
}

impl StoreSession {
    /// Returns whether the client has a session.
    pub(crate) fn is_open(&self) -> bool {
        self.id.is_some()
    }

    /// Records that the store opened a session with this ID.
    pub(crate) fn open(&mut self, id: u64) {
        self.id = Some(id);
    }

    /// Records that the store expired the session.
    pub(crate) fn expire(&mut self) {
        self.id = None;
    }

    /// Returns the ID of the session in which to send the command with this `idempotency_key`, or
    /// `None` if no session is open.
    ///
    /// # Errors
    /// Fails if the command's first attempt was sent in a session that has since ended.
    pub(crate) fn session_id_for(
        &mut self,
        idempotency_key: IdempotencyKey,
    ) -> Result<Option<u64>, OperationError> {
        let Some(id) = self.id else { return Ok(None) };
        match self.last_command {
            Some((same, first_id)) if same == idempotency_key && first_id != id => {
                Err(OperationError::new(
                    "session-lost",
                    "the session of the first attempt has ended; a retry in a new session could apply the command twice",
                ))
            }
            _ => {
                self.last_command = Some((idempotency_key, id));
                Ok(Some(id))
            }
        }
    }
}
