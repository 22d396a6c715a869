//! Packet triggers: the switch holds a matching packet until the fault is applied.
//!
//! This is the counterpart of `held_fsync.rs` for network traffic, and works with any system.

use std::sync::{Arc, Weak};

use anyhow::Result;
use squall_nemeses::switch::Passing;
use tokio::runtime::Handle;

use super::gate::{HOLD_BOUND, Hold, Watch};
use crate::plan::schedule::packet::Packet;
use crate::run::faults::network::Network;
use crate::tasks;

/// Reports each packet with a payload to `events` before it enters its link. Must be called on the
/// Tokio runtime, whose tasks release the held packets.
///
/// # Errors
/// If the run does not use the switch network.
pub(crate) fn watch(network: &Arc<Network>, events: &Arc<Watch>) -> Result<()> {
    let (events, runtime, held_by) =
        (Arc::clone(events), Handle::current(), Arc::downgrade(network));
    network.ask_before_packet(move |passing: &Passing<'_>| {
        if !events.is_awaited() {
            return false;
        }
        let packet = Packet { from: passing.from, to: passing.to, bytes: passing.bytes };
        let Some(hold) = events.saw_packet(&packet) else {
            return false;
        };
        runtime.spawn(let_go(hold, held_by.clone(), passing.number));
        true
    })
}

/// Releases packet `number` when signalled, and reports its fate.
async fn let_go((released, tell): Hold, network: Weak<Network>, number: u64) {
    // The packet continues after either a release or the timeout.
    let _ = tokio::time::timeout(HOLD_BOUND, released).await;
    let release = move || network.upgrade()?.release_packet(number);
    if let Ok(Some(fate)) = tasks::blocking(release).await {
        // The receiver may be gone, in which case the fate is not needed.
        let _ = tell.send(fate);
    }
}
