//! Implements `squall maelstrom`, the adapter with which a cluster file runs or queries a node
//! written for Jepsen's Maelstrom.

use anyhow::Result;

use crate::stores::maelstrom::{DEFAULT_PORT, SET_VARIABLE, bridge, client};
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall maelstrom`.
#[derive(Debug, clap::Args)]
pub(super) struct MaelstromArgs {
    /// TCP port of the adapter that relays messages to and from each node's stdin and stdout; must
    /// match `port` in the cluster file
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT)]
    port: u16,

    /// Act as the `client` of a cluster file: send Squall's operations to the nodes as Maelstrom
    /// messages
    #[arg(long, conflicts_with = "program")]
    client: bool,

    /// Maelstrom workload whose messages the nodes use to add to a set and to read it. Specify this
    /// option only in the cluster file's `client` command; Squall passes the value on to the
    /// adapter of each node
    #[arg(long, value_enum, default_value = "g-set", env = SET_VARIABLE, hide_env = true)]
    set: client::MaelstromSetProtocol,

    /// Program that implements the node, followed by its arguments
    #[arg(
        value_name = "PROGRAM",
        required_unless_present = "client",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    program: Vec<String>,
}

/// Runs the node adapter until the node exits or, with `--client`, the client until its input ends.
pub(super) fn run_maelstrom(args: &MaelstromArgs) -> Result<u8> {
    if args.client {
        client::run_client(args.port, args.set, stdout::print)?;
        return Ok(exit::VALID);
    }
    let status = bridge::run(&args.program, args.port, args.set)?;
    Ok(u8::try_from(status).unwrap_or(exit::HARNESS_ERROR))
}
