//! `squall maelstrom`: runs a node of the Maelstrom exercises within a cluster file, or asks one.

use anyhow::Result;

use crate::exit;
use crate::report::stdout;
use crate::systems::maelstrom::{PORT, SET, bridge, client};

/// What `squall maelstrom` takes.
#[derive(Debug, clap::Args)]
pub(super) struct MaelstromArgs {
    /// TCP port of the adapter that Squall runs next to each node; must match `port` in the cluster
    /// file
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    port: u16,

    /// Act as the `client` of a cluster file: send Squall's operations to the nodes as Maelstrom
    /// messages
    #[arg(long, conflicts_with = "program")]
    client: bool,

    /// Which Maelstrom protocol the nodes implement for adding to and reading a set. Specify this
    /// option only in the cluster file's `client` command; the nodes get it from there
    #[arg(long, value_enum, default_value = "g-set", env = SET, hide_env = true)]
    set: client::SetKind,

    /// Program that implements the node, followed by its arguments
    #[arg(
        value_name = "PROGRAM",
        required_unless_present = "client",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    program: Vec<String>,
}

/// Runs until the node ends, or until there is nothing more to ask.
pub(super) fn maelstrom(args: &MaelstromArgs) -> Result<u8> {
    if args.client {
        client::run(args.port, args.set, stdout::print)?;
        return Ok(exit::VALID);
    }
    let status = bridge::run(&args.program, args.port, args.set)?;
    Ok(u8::try_from(status).unwrap_or(exit::HARNESS_ERROR))
}
