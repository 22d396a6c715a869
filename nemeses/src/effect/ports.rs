//! Verifies that a port is blocked by sending UDP datagrams to it, or from it if the receiver's
//! port is in use.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use crate::link_quality::DirectedLink;
use crate::{Error, Result, TargetNode, netns};

/// Number of datagrams to send, in case the link loses some.
const TRIES: usize = 20;

/// Returns whether a datagram to or from `port` crosses the link, or `None` if the port is in use
/// at both endpoints.
///
/// # Errors
/// If a namespace cannot be entered, or a socket on an ephemeral port cannot be opened.
pub(super) fn is_port_reachable(
    from: &TargetNode,
    to: &TargetNode,
    port: u16,
    timeout: Duration,
) -> Result<Option<bool>> {
    let pair = DirectedLink::new(&from.id, &to.id);
    let bind = |at: &TargetNode, port: u16| -> Result<std::io::Result<UdpSocket>> {
        let address: Ipv4Addr = at.address;
        netns::in_namespace(netns::open(&at.namespace)?, || UdpSocket::bind((address, port)))
    };
    let any = |at: &TargetNode| {
        bind(at, 0)?.map_err(Error::wrap_os_error(format!("open a socket to probe link {pair}")))
    };
    let (sender, receiver) = match (bind(to, port)?, bind(from, port)?) {
        (Ok(receiver), _) => (any(from)?, receiver),
        (Err(_), Ok(sender)) => (sender, any(to)?),
        (Err(_), Err(_)) => return Ok(None),
    };
    let fail = || format!("probe port {port} of link {pair}");
    let address = receiver.local_addr().map_err(Error::wrap_os_error(fail()))?;
    let wait = (timeout / TRIES as u32).max(Duration::from_millis(1));
    receiver.set_read_timeout(Some(wait)).map_err(Error::wrap_os_error(fail()))?;
    for _ in 0..TRIES {
        // A failed send counts as a lost datagram.
        let _ = sender.send_to(b"squall", address);
        if receiver.recv_from(&mut [0; 16]).is_ok() {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}
