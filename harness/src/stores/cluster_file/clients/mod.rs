//! Sends requests to the nodes: through a client program, a built-in protocol or request templates.

pub(super) mod built_in_client;
pub(super) mod client_processes;
pub(super) mod exchange;
pub(super) mod feeds;
pub(super) mod line_process;
pub(super) mod prefixed;
pub(super) mod program_client;
mod program_error;
pub(super) mod protocol;
pub(super) mod range_requests;
pub(super) mod redirect_targets;
pub(super) mod redirects;
pub(super) mod requests;
pub(super) mod response;
pub(super) mod server_setup;
pub(super) mod session_guard;
pub(super) mod sql_requests;
pub(super) mod sql_setup;
pub(super) mod transactions;
