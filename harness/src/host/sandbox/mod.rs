//! The sandbox: Linux namespaces that isolate a run from the host.
//!
//! A chain of processes leads from the user's shell to each node:
//!
//! ```text
//! squall run          outside the sandbox: forwards Ctrl-C, checks the history afterwards
//!  └ squall __enter   creates the namespaces, maps IDs, starts PID 1             (enter.rs)
//!     └ squall __inside   PID 1 of the sandbox: network, clients, nemesis        (mounts.rs, network.rs, ../run)
//!        └ squall __launch    joins the node's network, creates its PID namespace (launch.rs)
//!           └ squall __init   PID 1 of the node: mounts, hostname, reaping       (launch.rs)
//!              └ the node                                                        (user.rs, container.rs)
//! ```
//!
//! Each process dies with its parent through `PR_SET_PDEATHSIG`; a pipe covers the window before
//! that call. When PID 1 dies, the kernel kills the rest of its namespace, and links, firewall
//! rules and mounts vanish with the last process. Re-executing instead of forking keeps every step
//! in safe Rust and single-threaded, which `unshare` requires.
//!
//! On the host, a run creates only its directory and, if a fault needs them, cgroups, which a
//! separate process creates and removes (groups.rs).
//!
//! Where namespaces are refused, `unconfined` starts the same processes without them.

mod account;
pub(crate) mod availability;
pub(crate) mod container;
pub(crate) mod disks;
pub(crate) mod dns;
pub(crate) mod enter;
pub(crate) mod exec;
pub(crate) mod exposed;
pub(crate) mod groups;
pub(crate) mod id_namespace;
pub(crate) mod launch;
mod mounts;
pub(crate) mod network;
pub(crate) mod node_files;
pub(crate) mod overlay;
pub(crate) mod pids;
pub(crate) mod programs;
pub(crate) mod quoting;
pub(crate) mod read_only;
pub(crate) mod runtime_dir;
pub(crate) mod scratch;
pub(crate) mod sdk;
pub(crate) mod time;
pub(crate) mod unconfined;
pub(crate) mod user;
pub(crate) mod volumes;

pub(crate) use network::{NetworkEndpoint, SandboxNetwork};
pub(crate) use unconfined::network::{connect_as_client, listen_as_client, relay};
