//! The ways in which a process of the client program can fail.

use squall_workloads::{ClientProblem, OperationError};

/// A failure of the client program.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(in crate::stores::cluster_file) struct ClientProgramError {
    /// `None` if the program broke the protocol, or could not be started.
    pub(super) problem: Option<ClientProblem>,
    pub(super) message: String,
}

impl ClientProgramError {
    pub(super) fn new(problem: ClientProblem, message: impl Into<String>) -> ClientProgramError {
        ClientProgramError { problem: Some(problem), message: message.into() }
    }

    pub(super) fn no_process() -> ClientProgramError {
        let message = "Squall had no process of the client program ready";
        ClientProgramError::new(ClientProblem::NoProcess, message)
    }

    /// Appends the last line that the program printed, if there is one.
    pub(super) fn with_complaint(mut self, separator: &str, complaint: Option<String>) -> Self {
        if let Some(complaint) = complaint {
            self.message = format!("{}{separator}{complaint}", self.message);
        }
        self
    }
}

impl From<String> for ClientProgramError {
    fn from(message: String) -> ClientProgramError {
        ClientProgramError { problem: None, message }
    }
}

impl From<ClientProgramError> for OperationError {
    fn from(error: ClientProgramError) -> OperationError {
        let kind = match error.problem {
            Some(ClientProblem::NoResponse) => "timeout",
            _ => "client",
        };
        OperationError { client_problem: error.problem, ..OperationError::new(kind, error.message) }
    }
}
