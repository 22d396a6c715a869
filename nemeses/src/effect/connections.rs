//! Verifies reset faults: opens TCP connections over a link before the fault and checks afterwards
//! that they were reset.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::time::Duration;

use crate::link::Pair;
use crate::patience::Patience;
use crate::{Error, Result, Target, netns};

/// Timeout for opening a probe connection; a lossy link may need retransmissions.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(5);

/// A TCP connection from a link's sender to its receiver. The prober owns both sockets.
#[derive(Debug)]
pub struct Connection {
    ends: [TcpStream; 2],
    address: SocketAddrV4,
    listener: TcpListener,
}

/// The result of an attempt to open a probe connection.
#[derive(Debug)]
pub enum Opening {
    /// The connection is established.
    Open(Connection),
    /// The connection was refused or reset.
    Refused,
    /// The attempt timed out, or failed for a reason other than a refusal.
    Late,
}

pub(super) fn target<'a>(ends: &'a [Target], id: &str) -> Result<&'a Target> {
    let found = ends.iter().find(|end| end.id == id);
    found.ok_or_else(|| Error::Unusable(format!("unknown network endpoint `{id}`")))
}

impl Connection {
    /// Tries to open a TCP connection over the link `pair`.
    ///
    /// # Errors
    /// If an endpoint of the link is unknown, or its namespace cannot be entered.
    pub fn open(ends: &[Target], pair: &Pair) -> Result<Opening> {
        let (from, to) = (target(ends, &pair.from)?, target(ends, &pair.to)?);
        let what = |what: &str| format!("{what} for a probe of link {pair}");
        let listener = netns::in_namespace(netns::open(&to.namespace)?, || {
            TcpListener::bind((to.address, 0))
        })?;
        let listener = listener.map_err(Error::system(what("listen")))?;
        let SocketAddr::V4(address) =
            listener.local_addr().map_err(Error::system(what("listen")))?
        else {
            return Err(Error::Unusable(what("no IPv4 address")));
        };
        let client = match connect(from, address)? {
            Ok(client) => client,
            Err(error) if is_reset(&error) => return Ok(Opening::Refused),
            Err(_) => return Ok(Opening::Late),
        };
        // The client is connected, so the connection is in the accept queue, or will be once a lost
        // final ACK is retransmitted.
        listener.set_nonblocking(true).map_err(Error::system(what("listen")))?;
        let limit = Patience::new(CONNECT_LIMIT);
        while !limit.is_over() {
            if let Ok((server, _)) = listener.accept() {
                let ends = [client, server];
                for end in &ends {
                    end.set_read_timeout(Some(LOOK))
                        .map_err(Error::system(what("set a timeout")))?;
                }
                return Ok(Opening::Open(Connection { ends, address, listener }));
            }
            std::thread::sleep(LOOK);
        }
        Ok(Opening::Late)
    }

    /// Returns whether both sockets see a reset within `timeout`. Both keep writing, so a socket
    /// that missed the first RST provokes another.
    pub fn is_reset(&mut self, bound: Duration) -> bool {
        let limit = Patience::new(bound);
        let mut gone = [false; 2];
        loop {
            for (end, gone) in self.ends.iter_mut().zip(&mut gone) {
                *gone = *gone || is_gone(end);
            }
            if gone == [true; 2] || limit.is_over() {
                return gone == [true; 2];
            }
        }
    }

    /// Returns whether the connection still delivers bytes in both directions within `timeout`.
    pub fn is_alive(&mut self, bound: Duration) -> bool {
        let [client, server] = &mut self.ends;
        carries(client, server, bound) && carries(server, client, bound)
    }

    /// Returns whether a new connection to the same listener is refused, or `None` if the attempt
    /// is inconclusive, as on a timeout.
    ///
    /// # Errors
    /// If the namespace cannot be entered.
    pub fn is_refused(&self, ends: &[Target], pair: &Pair) -> Result<Option<bool>> {
        let from = target(ends, &pair.from)?;
        let outcome = netns::in_namespace(netns::open(&from.namespace)?, || {
            TcpStream::connect_timeout(&self.address.into(), CONNECT_LIMIT)
        })?;
        // Drain the accept queue in case the connection succeeded.
        let _ = self.listener.accept();
        Ok(match outcome {
            Ok(_) => Some(false),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Some(true),
            Err(_) => None,
        })
    }
}

fn connect(from: &Target, address: SocketAddrV4) -> Result<std::io::Result<TcpStream>> {
    let namespace = netns::open(&from.namespace)?;
    netns::in_namespace(namespace, || TcpStream::connect_timeout(&address.into(), CONNECT_LIMIT))
}

fn is_reset(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::ConnectionAborted
            | ErrorKind::NotConnected
    )
}

fn is_gone(end: &mut TcpStream) -> bool {
    if let Err(error) = end.write_all(b"?") {
        return is_reset(&error);
    }
    match end.read(&mut [0; 64]) {
        // EOF: the peer saw the reset first and closed the connection.
        Ok(0) => true,
        Ok(_) => false,
        Err(error) => is_reset(&error),
    }
}

fn carries(from: &mut TcpStream, to: &mut TcpStream, bound: Duration) -> bool {
    let limit = Patience::new(bound);
    if from.write_all(b"!").is_err() {
        return false;
    }
    while !limit.is_over() {
        match to.read(&mut [0; 64]) {
            Ok(0) => return false,
            Ok(_) => return true,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => return false,
        }
    }
    false
}

impl Drop for Connection {
    fn drop(&mut self) {
        for end in &self.ends {
            // An error only means that the connection is already closed.
            let _ = end.shutdown(Shutdown::Both);
        }
    }
}
