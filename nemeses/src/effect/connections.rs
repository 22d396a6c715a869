//! Verifies reset faults: opens TCP connections over a link before the fault and checks afterwards
//! that they were reset.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::time::Duration;

use crate::deadline::AdaptiveDeadline;
use crate::link_quality::DirectedLink;
use crate::relay::LoopbackRelay;
use crate::{Error, Result, TargetNode, netns};

/// Timeout for opening a probe connection; a lossy link may need retransmissions.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A TCP connection from a link's sender to its receiver. The prober owns both sockets.
#[derive(Debug)]
pub(super) struct TcpResetProbe {
    streams: [TcpStream; 2],
    address: SocketAddrV4,
    listener: TcpListener,
    relay: Option<LoopbackRelay>,
}

/// The result of an attempt to open a probe connection.
#[derive(Debug)]
pub(super) enum ConnectOutcome {
    /// The connection is established.
    Open(TcpResetProbe),
    /// The connection was refused or reset.
    Refused,
    /// The connection attempt timed out, or failed with an error other than a refusal or a reset.
    Late,
}

pub(super) fn find_endpoint<'a>(endpoints: &'a [TargetNode], id: &str) -> Result<&'a TargetNode> {
    let found = endpoints.iter().find(|end| end.id == id);
    found.ok_or_else(|| Error::Unusable(format!("unknown network endpoint `{id}`")))
}

impl TcpResetProbe {
    /// Tries to open a TCP connection over the link `pair`.
    ///
    /// # Errors
    /// If an endpoint of the link is unknown, or its namespace cannot be entered.
    pub(super) fn open(
        relay: Option<&LoopbackRelay>,
        endpoints: &[TargetNode],
        pair: &DirectedLink,
    ) -> Result<ConnectOutcome> {
        let (from, to) =
            (find_endpoint(endpoints, &pair.from)?, find_endpoint(endpoints, &pair.to)?);
        let what = |what: &str| format!("{what} for a probe of link {pair}");
        let any_port = SocketAddr::from((to.address, 0));
        let listener = match relay {
            Some(relay) => relay.listen(&to.id, any_port),
            None => {
                netns::in_namespace(netns::open(&to.namespace)?, || TcpListener::bind(any_port))?
            }
        };
        let listener = listener.map_err(Error::wrap_os_error(what("listen")))?;
        let SocketAddr::V4(address) =
            listener.local_addr().map_err(Error::wrap_os_error(what("listen")))?
        else {
            return Err(Error::Unusable(what("no IPv4 address")));
        };
        let client = match connect(relay, from, address)? {
            Ok(client) => client,
            Err(error) if is_reset_error(&error) => return Ok(ConnectOutcome::Refused),
            Err(_) => return Ok(ConnectOutcome::Late),
        };
        // The client is connected, so the connection is in the accept queue, or will be once a lost
        // final ACK is retransmitted.
        listener.set_nonblocking(true).map_err(Error::wrap_os_error(what("listen")))?;
        let deadline = AdaptiveDeadline::new(CONNECT_TIMEOUT);
        while !deadline.is_over() {
            if let Ok((server, _)) = listener.accept() {
                let endpoints = [client, server];
                for end in &endpoints {
                    end.set_read_timeout(Some(POLL_INTERVAL))
                        .map_err(Error::wrap_os_error(what("set a timeout")))?;
                }
                return Ok(ConnectOutcome::Open(TcpResetProbe {
                    streams: endpoints,
                    address,
                    listener,
                    relay: relay.cloned(),
                }));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(ConnectOutcome::Late)
    }

    /// Returns whether both sockets see a reset within `timeout`. Both keep writing, so a socket
    /// that missed the first RST provokes another.
    pub(super) fn is_reset(&mut self, timeout: Duration) -> bool {
        let deadline = AdaptiveDeadline::new(timeout);
        let mut gone = [false; 2];
        loop {
            for (end, gone) in self.streams.iter_mut().zip(&mut gone) {
                *gone = *gone || is_stream_closed(end);
            }
            if gone == [true; 2] || deadline.is_over() {
                return gone == [true; 2];
            }
        }
    }

    /// Returns whether the connection still delivers bytes in both directions within `timeout`.
    pub(super) fn is_alive(&mut self, timeout: Duration) -> bool {
        let [client, server] = &mut self.streams;
        can_deliver(client, server, timeout) && can_deliver(server, client, timeout)
    }

    /// Returns whether a new connection to the same listener is refused, or `None` if the attempt
    /// is inconclusive, as on a timeout.
    ///
    /// # Errors
    /// If the namespace cannot be entered.
    pub(super) fn is_new_connection_refused(
        &self,
        endpoints: &[TargetNode],
        link: &DirectedLink,
    ) -> Result<Option<bool>> {
        let from = find_endpoint(endpoints, &link.from)?;
        let outcome = connect(self.relay.as_ref(), from, self.address)?;
        // Drain the accept queue in case the connection succeeded.
        let _ = self.listener.accept();
        Ok(match outcome {
            Ok(_) => Some(false),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Some(true),
            Err(_) => None,
        })
    }
}

fn connect(
    relay: Option<&LoopbackRelay>,
    from: &TargetNode,
    address: SocketAddrV4,
) -> Result<std::io::Result<TcpStream>> {
    if let Some(relay) = relay {
        return Ok(relay.connect_timeout(&from.id, address, CONNECT_TIMEOUT));
    }
    let namespace = netns::open(&from.namespace)?;
    netns::in_namespace(namespace, || TcpStream::connect_timeout(&address.into(), CONNECT_TIMEOUT))
}

fn is_reset_error(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::ConnectionAborted
            | ErrorKind::NotConnected
    )
}

fn is_stream_closed(stream: &mut TcpStream) -> bool {
    if let Err(error) = stream.write_all(b"?") {
        return is_reset_error(&error);
    }
    match stream.read(&mut [0; 64]) {
        // EOF: the peer saw the reset first and closed the connection.
        Ok(0) => true,
        Ok(_) => false,
        Err(error) => is_reset_error(&error),
    }
}

fn can_deliver(from: &mut TcpStream, to: &mut TcpStream, timeout: Duration) -> bool {
    let deadline = AdaptiveDeadline::new(timeout);
    if from.write_all(b"!").is_err() {
        return false;
    }
    while !deadline.is_over() {
        match to.read(&mut [0; 64]) {
            Ok(0) => return false,
            Ok(_) => return true,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => return false,
        }
    }
    false
}

impl Drop for TcpResetProbe {
    fn drop(&mut self) {
        for end in &self.streams {
            // An error only means that the connection is already closed.
            let _ = end.shutdown(Shutdown::Both);
        }
    }
}
