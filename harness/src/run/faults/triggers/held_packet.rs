//! Packet triggers: the switch holds a matching packet until the fault is applied.
//!
//! This is the counterpart of `held_fsync.rs` for network traffic, and works with any system.

use std::sync::{Arc, Weak};

use anyhow::Result;
use squall_checker::history::driver_events::AUXILIARY_PREFIX;
use squall_nemeses::link_quality::CLIENTS;
use squall_nemeses::switch::TcpDataPacket;
use tokio::runtime::Handle;

use super::watcher::{HOLD_TIMEOUT, TriggerWatcher, WithheldPacketChannels};
use crate::plan::schedule::packet::ObservedPacket;
use crate::run::faults::network::RunNetwork;
use crate::support::tasks;

/// Makes the network show each packet with a payload to `watcher` before forwarding it, so that a
/// trigger can hold it back. Call this on the Tokio runtime: it spawns the tasks that release
/// packets.
///
/// # Errors
/// If the run does not use the switch network.
pub(crate) fn install_packet_hook(
    network: &Arc<RunNetwork>,
    watcher: &Arc<TriggerWatcher>,
) -> Result<()> {
    let (watcher, runtime, held_by) =
        (Arc::clone(watcher), Handle::current(), Arc::downgrade(network));
    network.set_packet_hook(move |passing: &TcpDataPacket<'_>| {
        if !watcher.has_pending_triggers() {
            return false;
        }
        let [from, to] = [passing.from, passing.to]
            .map(|end| if end.starts_with(AUXILIARY_PREFIX) { CLIENTS } else { end });
        let packet = ObservedPacket { from, to, bytes: passing.bytes };
        let Some(hold) = watcher.on_packet(&packet) else {
            return false;
        };
        runtime.spawn(release_packet_when_signalled(hold, held_by.clone(), passing.number));
        true
    })
}

/// Waits for the release signal or a timeout, and then lets a held-back packet continue. Sends a
/// report of whether the packet passed or was dropped.
async fn release_packet_when_signalled(
    (released, report_sender): WithheldPacketChannels,
    network: Weak<RunNetwork>,
    packet_id: u64,
) {
    // The packet continues after either a release or the timeout.
    let _ = tokio::time::timeout(HOLD_TIMEOUT, released).await;
    let release = move || network.upgrade()?.release_held_packet(packet_id);
    if let Ok(Some(fate)) = tasks::run_blocking(release).await {
        // The receiver may be gone, in which case the fate is not needed.
        let _ = report_sender.send(fate);
    }
}
