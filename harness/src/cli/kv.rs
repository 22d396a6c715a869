//! Implements `squall kv`, which sends a single request to a node of a built-in store.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::stores::wire::{WireReply, WireRequest, WireSibling, request_once};
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall kv`.
#[derive(Debug, clap::Args)]
pub(super) struct KvArgs {
    #[command(subcommand)]
    question: KvCommand,
}

#[derive(Debug, clap::Subcommand)]
enum KvCommand {
    /// Print the value of a key, or nothing if the key has no value
    ///
    /// Concurrent values are printed one per line, each with its version.
    Get {
        /// Key to read
        key: String,
        #[command(flatten)]
        whom: KvTargetArgs,
    },
    /// Write a value to a key
    Put {
        /// Key to write
        key: String,
        /// Value to write
        value: String,
        #[command(flatten)]
        whom: KvTargetArgs,
    },
    /// Delete a key
    Delete {
        /// Key to delete
        key: String,
        #[command(flatten)]
        whom: KvTargetArgs,
    },
    /// Print the node's status as JSON
    Status {
        #[command(flatten)]
        whom: KvTargetArgs,
    },
}

#[derive(Debug, clap::Args)]
struct KvTargetArgs {
    /// Address of the node
    #[arg(long, value_name = "HOST:PORT")]
    node: String,
    /// Time to wait for the response, in milliseconds
    #[
        arg(
            long, value_name = "MS", default_value_t = 2_000,
            value_parser = clap::value_parser!(u64).range(1..=3_600_000)
        )
    ]
    timeout_ms: u64,
}

/// Sends the request and prints the response. Returns 1 if it failed, or 2 if its outcome is
/// unknown.
pub(super) fn run_kv(args: &KvArgs) -> Result<u8> {
    let (request, target) = match &args.question {
        KvCommand::Get { key, whom: target } => (WireRequest::Get { key }, target),
        KvCommand::Put { key, value, whom: target } => (WireRequest::Put { key, value }, target),
        KvCommand::Delete { key, whom: target } => (WireRequest::Delete { key }, target),
        KvCommand::Status { whom: target } => (WireRequest::Status {}, target),
    };
    let address = resolve_address(&target.node)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let reply = runtime
        .block_on(request_once(address, &request, Duration::from_millis(target.timeout_ms)))
        .with_context(|| format!("cannot query the node at {address}"))?;
    match reply {
        WireReply::Value { value: Some(value), .. } => stdout::print_untrusted(&value),
        WireReply::Value { value: None, version } if version.is_null() => {
            stdout::print_note("the key was never written")
        }
        WireReply::Value { value: None, .. } => stdout::print_note("the key was deleted"),
        WireReply::Siblings { values } if values.is_empty() => {
            stdout::print_note("the key was never written")
        }
        WireReply::Siblings { values } => values.iter().for_each(print_sibling),
        WireReply::Stored { version } => stdout::print(&format!("stored as version {version}\n")),
        WireReply::Status(fields) => {
            stdout::print(&format!("{}\n", serde_json::Value::Object(fields)))
        }
        WireReply::Failed(note) => {
            stdout::print_error(&anyhow::anyhow!(
                "the operation failed and had no effect: {}: {}",
                note.kind,
                note.message
            ));
            return Ok(exit::INVALID);
        }
        WireReply::Unknown(note) => {
            stdout::print_error(&anyhow::anyhow!(
                "the outcome is unknown; the operation may have taken effect: {}: {}",
                note.kind,
                note.message
            ));
            return Ok(exit::UNKNOWN);
        }
        other => bail!("the node sent an unexpected response: {other:?}"),
    }
    Ok(exit::VALID)
}

/// Prints one of several concurrent values, with the version that distinguishes it.
fn print_sibling(sibling: &WireSibling) {
    let WireSibling { value, version } = sibling;
    match value {
        Some(value) => stdout::print_untrusted(&format!("{version} {value}")),
        None => stdout::print_untrusted(&format!("{version} (deleted)")),
    }
}

fn resolve_address(node: &str) -> Result<SocketAddr> {
    let mut addresses = node.to_socket_addrs().map_err(|error| {
        exit::usage(format!("--node {node}: {error}"), "use the form HOST:PORT")
    })?;
    addresses.next().ok_or_else(|| {
        exit::usage(format!("--node {node}: unknown host name"), "use the form HOST:PORT")
    })
}
