//! Configures the kernel's networking over netlink, without external programs.
//!
//! rtnetlink (links, addresses, routes, policy rules, traffic control) and nfnetlink (nftables,
//! packet queues) share one framing: a header, a fixed part and nested attributes. [`wire`] encodes
//! it directly, because the netlink-packet crates would take a third of this crate's build time and
//! support neither this way of creating veth pairs nor nftables.
//!
//! - [`wire`]: encodes messages and parses attributes
//! - [`socket`]: requests, dumps and atomic batches, with the kernel's error messages
//! - [`links`]: veth pairs, addresses and routes; [`overlay`]: VXLAN on top of them
//! - [`queue`]: NFQUEUE packets and verdicts
//! - [`traffic`]: queueing disciplines

pub mod links;
pub mod overlay;
pub mod queue;
pub mod socket;
pub mod traffic;
pub mod wire;

pub use socket::NetlinkSocket;
