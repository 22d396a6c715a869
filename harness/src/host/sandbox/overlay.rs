//! The optional overlay network between nodes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::topology::subnets::Cidr;

/// The overlay's subnet, in the shared address space (RFC 6598) that plans are unlikely to use.
pub(crate) const OVERLAY: Cidr = Cidr::new(std::net::Ipv4Addr::new(100, 64, 0, 0), 16);

/// An overlay network on top of the nodes' network.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum Overlay {
    /// VXLAN (Ethernet in UDP), with an MTU of 1450 bytes.
    Vxlan,
}
