//! Packet triggers: the switch holds a matching packet until the fault is applied.
//!
//! This is the counterpart of `held_fsync.rs` for network traffic, and works with any system.

use std::sync::{Arc, Weak};

use anyhow::Result;
use squall_nemeses::switch::PassingPacket;
use tokio::runtime::Handle;

use super::gate::{HOLD_TIMEOUT, PacketReleaseChannels, TriggerWatcher};
use crate::plan::schedule::packet::ObservedPacket;
use crate::run::faults::network::RunNetwork;
use crate::tasks;

/// Reports each packet with a payload to `events` before it enters its link. Must be called on the
/// Tokio runtime, whose tasks release the held packets.
///
/// # Errors
/// If the run does not use the switch network.
pub(crate) fn install_packet_hook(
    network: &Arc<RunNetwork>,
    events: &Arc<TriggerWatcher>,
) -> Result<()> {
    let (events, runtime, held_by) =
        (Arc::clone(events), Handle::current(), Arc::downgrade(network));
    network.set_packet_hook(move |passing: &PassingPacket<'_>| {
        if !events.has_pending_triggers() {
            return false;
        }
        let packet = ObservedPacket { from: passing.from, to: passing.to, bytes: passing.bytes };
        let Some(hold) = events.on_packet(&packet) else {
            return false;
        };
        runtime.spawn(release_when_signalled(hold, held_by.clone(), passing.number));
        true
    })
}

/// Releases packet `number` when signalled, and reports its fate.
async fn release_when_signalled(
    (released, fate_sender): PacketReleaseChannels,
    network: Weak<RunNetwork>,
    number: u64,
) {
    // The packet continues after either a release or the timeout.
    let _ = tokio::time::timeout(HOLD_TIMEOUT, released).await;
    let release = move || network.upgrade()?.release_packet(number);
    if let Ok(Some(fate)) = tasks::run_blocking(release).await {
        // The receiver may be gone, in which case the fate is not needed.
        let _ = fate_sender.send(fate);
    }
}
