//! Chooses how probes travel: between network namespaces, or through a relay.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{FlowMeasurement, LinkMeter, ProbeFlowConfig};
use crate::Result;
use crate::link_quality::DirectedLink;
use crate::relay::LoopbackRelay;

#[derive(Debug)]
pub(super) enum ProbeTransport {
    Datagrams(LinkMeter),
    Relay(LoopbackRelay),
}

impl ProbeTransport {
    pub(super) fn measure(
        &mut self,
        links: impl IntoIterator<Item = DirectedLink>,
        flow: ProbeFlowConfig,
    ) -> Result<BTreeMap<DirectedLink, FlowMeasurement>> {
        match self {
            ProbeTransport::Datagrams(meter) => meter.measure(links, flow),
            ProbeTransport::Relay(relay) => relay.measure(links.into_iter().collect(), flow),
        }
    }

    /// Returns the longest known stall of the machine during the last measurement.
    pub(super) fn longest_stall(&self) -> Duration {
        match self {
            ProbeTransport::Datagrams(meter) => meter.longest_stall(),
            ProbeTransport::Relay(_) => Duration::ZERO,
        }
    }

    pub(super) fn relay(&self) -> Option<&LoopbackRelay> {
        match self {
            ProbeTransport::Datagrams(_) => None,
            ProbeTransport::Relay(relay) => Some(relay),
        }
    }
}
