//! Implements `squall kv`, which sends a single request to a node of a built-in store.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::exit;
use crate::report::stdout;
use crate::systems::wire::{Reply, Request, Sibling, ask};

/// What to ask whom.
#[derive(Debug, clap::Args)]
pub(super) struct KvArgs {
    #[command(subcommand)]
    question: Question,
}

#[derive(Debug, clap::Subcommand)]
enum Question {
    /// Print the value of a key, or nothing if the key has no value
    ///
    /// Concurrent values are printed one per line, each with its version.
    Get {
        /// Key to read
        key: String,
        #[command(flatten)]
        whom: Whom,
    },
    /// Write a value to a key
    Put {
        /// Key to write
        key: String,
        /// Value to write
        value: String,
        #[command(flatten)]
        whom: Whom,
    },
    /// Delete a key
    Delete {
        /// Key to delete
        key: String,
        #[command(flatten)]
        whom: Whom,
    },
    /// Print the node's status as JSON
    Status {
        #[command(flatten)]
        whom: Whom,
    },
}

#[derive(Debug, clap::Args)]
struct Whom {
    /// Address of the node
    #[arg(long, value_name = "HOST:PORT")]
    node: String,
    /// Time to wait for the response, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..=3_600_000))]
    timeout_ms: u64,
}

/// Sends the request and prints the response. Returns 1 if it failed, or 2 if its outcome is
/// unknown.
pub(super) fn talk(args: &KvArgs) -> Result<u8> {
    let (request, whom) = match &args.question {
        Question::Get { key, whom } => (Request::Get { key }, whom),
        Question::Put { key, value, whom } => (Request::Put { key, value }, whom),
        Question::Delete { key, whom } => (Request::Delete { key }, whom),
        Question::Status { whom } => (Request::Status {}, whom),
    };
    let address = resolve(&whom.node)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let reply = runtime
        .block_on(ask(address, &request, Duration::from_millis(whom.timeout_ms)))
        .with_context(|| format!("cannot query the node at {address}"))?;
    match reply {
        Reply::Value { value: Some(value), .. } => stdout::print_foreign(&value),
        Reply::Value { value: None, version } if version.is_null() => {
            stdout::note("the key was never written")
        }
        Reply::Value { value: None, .. } => stdout::note("the key was deleted"),
        Reply::Siblings { values } if values.is_empty() => {
            stdout::note("the key was never written")
        }
        Reply::Siblings { values } => values.iter().for_each(print_sibling),
        Reply::Stored { version } => stdout::print(&format!("stored as version {version}\n")),
        Reply::Status(fields) => stdout::print(&format!("{}\n", serde_json::Value::Object(fields))),
        Reply::Failed(note) => {
            stdout::error(&anyhow::anyhow!(
                "the operation failed and had no effect: {}: {}",
                note.kind,
                note.message
            ));
            return Ok(exit::INVALID);
        }
        Reply::Unknown(note) => {
            stdout::error(&anyhow::anyhow!(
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
fn print_sibling(sibling: &Sibling) {
    let Sibling { value, version } = sibling;
    match value {
        Some(value) => stdout::print_foreign(&format!("{version} {value}")),
        None => stdout::print_foreign(&format!("{version} (deleted)")),
    }
}

fn resolve(node: &str) -> Result<SocketAddr> {
    let mut addresses = node.to_socket_addrs().map_err(|error| {
        exit::usage(format!("--node {node}: {error}"), "use the form HOST:PORT")
    })?;
    addresses.next().ok_or_else(|| {
        exit::usage(format!("--node {node}: unknown host name"), "use the form HOST:PORT")
    })
}
