//! Errors that prevent a node from starting or force it to exit.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use thiserror::Error;

use crate::incarnation::IncarnationError;
use crate::wal::WalError;

/// A fatal error of a node. Printed with its sources, it forms one line.
#[derive(Debug, Error)]
pub enum NodeError {
    /// The options are invalid. The message names the option, its value and the valid values.
    #[error("{0}")]
    Usage(String),
    /// The log is damaged or cannot be read.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The incarnation number could not be advanced.
    #[error(transparent)]
    Incarnation(#[from] IncarnationError),
    /// Another process has locked the data directory.
    #[error("the data directory {path} is in use by another process", path = .path.display())]
    DataInUse {
        /// The locked data directory.
        path: PathBuf,
    },
    /// A file or directory needed at startup is not accessible.
    #[error("cannot {action} {path}", path = .path.display())]
    File {
        /// The operation that failed: `create`, `open` and so on.
        action: &'static str,
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The listening socket cannot be bound.
    #[error("cannot listen on {address}")]
    Listen {
        /// The requested listen address.
        address: SocketAddr,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A write or fsync of the log failed. It is never retried, because it is then unknown what is
    /// durable.
    #[error("the node is exiting because it cannot write or fsync its log")]
    LogFailed(#[source] io::Error),
    /// A write to the trace failed. The node exits, so that no untraced effect becomes visible.
    #[error("the node is exiting because it cannot write its trace")]
    TraceFailed(#[source] io::Error),
    /// The store's protocol logic asked the node to exit. The message gives the cause and the fix.
    #[error("{0}")]
    Stopped(String),
    /// The runtime, a signal handler or a thread could not be set up.
    #[error("cannot {action}")]
    System {
        /// The operation that failed.
        action: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl NodeError {
    /// The exit code of a node that ends for this reason: 254 for wrong options, 255 for all else.
    pub fn exit_code(&self) -> u8 {
        match self {
            NodeError::Usage(_) => 254,
            _ => 255,
        }
    }
}
