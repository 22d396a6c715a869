//! Implements `squall __store-client`, the client program and the probes in the cluster files of
//! the built-in stores.

use std::net::Ipv4Addr;

use anyhow::Result;

use crate::stores::store_client;
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall __store-client`.
#[derive(Debug, clap::Args)]
pub(super) struct StoreClientArgs {
    /// Only check that the node at this address serves requests
    #[arg(long, value_name = "IP")]
    ready: Option<Ipv4Addr>,

    /// Only check that the node at this address is the leader
    #[arg(long, value_name = "IP", conflicts_with = "ready")]
    leader: Option<Ipv4Addr>,
}

/// Runs a check and returns 1 if it fails, or runs the client program until its input ends.
pub(super) fn run_store_client(args: &StoreClientArgs) -> Result<u8> {
    let has_succeeded = match (args.ready, args.leader) {
        (Some(address), _) => store_client::is_node_ready(address)?,
        (_, Some(address)) => store_client::is_node_leader(address)?,
        _ => store_client::run_client_program(stdout::print).map(|()| true)?,
    };
    Ok(if has_succeeded { exit::VALID } else { exit::INVALID })
}
