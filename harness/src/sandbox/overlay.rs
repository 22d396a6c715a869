//! The network above the network.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_nemeses::topology::subnets::Cidr;

/// The addresses of an overlay: shared space (RFC 6598), which no plan's network is likely to have.
pub const OVERLAY: Cidr = Cidr::of(std::net::Ipv4Addr::new(100, 64, 0, 0), 16);

/// An overlay network on top of the nodes' network.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum Overlay {
    /// VXLAN (Ethernet in UDP), with an MTU of 1450 bytes.
    Vxlan,
}
