//! Verifies the load balancer's behaviour with test connections through it, from the clients'
//! namespace to a listener on every node.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{BalancerFaultState, PROBE_PORT};
use crate::deadline::AdaptiveDeadline;
use crate::effect::BoundedMeasurement;
use crate::{Error, Result, TargetNode, netns};

/// Timeout of a connection attempt that should succeed; allows for one SYN retransmission at 1 s.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Connection timeout for the first attempt on each node, and for attempts that are expected to
/// fail. On an idle machine, connecting takes 0.2 ms.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Checks the load balancer by connecting through it. The probe runs its own listener on every
/// node, so it does not depend on the system under test.
#[derive(Debug)]
pub struct BalancerProbe {
    clients: TargetNode,
    address: Ipv4Addr,
    listeners: Vec<TcpListener>,
}

/// Both ends of a test connection through the load balancer.
#[derive(Debug)]
pub struct BalancerTestConnection {
    client: TcpStream,
    /// The end that a node accepted.
    pub server: TcpStream,
}

/// The result of verifying a change to the load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalancerReport {
    /// Whether every measurement was within its bounds.
    pub ok: bool,
    /// The measurements, each with its expected range.
    pub seen: Vec<BoundedMeasurement>,
    /// Duration of the verification, in microseconds.
    pub took_us: u64,
}

const FORWARDED_LABEL: &str = "new connections forwarded";

fn expect_none_forwarded(n_forwarded: usize) -> BoundedMeasurement {
    BoundedMeasurement::new(FORWARDED_LABEL, n_forwarded as u64, (0, Some(0)))
}

impl BalancerReport {
    /// Builds the report of a verification that started at `began`.
    pub(super) fn new(measurements: Vec<BoundedMeasurement>, began: Instant) -> BalancerReport {
        BalancerReport {
            ok: measurements.iter().all(BoundedMeasurement::holds),
            seen: measurements,
            took_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }
}

impl BalancerProbe {
    /// Opens a probe listener on every node.
    ///
    /// # Errors
    /// If a namespace cannot be entered, or the port is in use.
    pub fn open(
        clients: TargetNode,
        nodes: &[TargetNode],
        address: Ipv4Addr,
    ) -> Result<BalancerProbe> {
        let listen = |node: &TargetNode| -> Result<TcpListener> {
            let listener = netns::in_namespace(netns::open(&node.namespace)?, || {
                TcpListener::bind((node.address, PROBE_PORT))
            })?;
            let listener = listener.map_err(Error::wrap_os_error(format!(
                "listen on {} for load balancer probes",
                node.id
            )))?;
            listener
                .set_nonblocking(true)
                .map_err(Error::wrap_os_error("make a listening socket non-blocking"))?;
            Ok(listener)
        };
        Ok(BalancerProbe {
            listeners: nodes.iter().map(listen).collect::<Result<_>>()?,
            clients,
            address,
        })
    }

    /// Returns a timeout that is long enough to connect even if only one node is reachable: one
    /// connection timeout per node, plus one.
    #[must_use]
    pub fn worst_case_connect_timeout(&self) -> Duration {
        CONNECT_TIMEOUT * self.n_attempts_to_cover_all_nodes()
    }

    /// Returns how many connection attempts it takes for the round-robin balancer to try every
    /// node, plus one.
    fn n_attempts_to_cover_all_nodes(&self) -> u32 {
        u32::try_from(self.listeners.len()).unwrap_or(u32::MAX).saturating_add(1)
    }

    /// Opens a connection before a load balancer fault is injected or healed, so that the effect on
    /// established connections can be observed. Returns `None` on timeout.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered.
    pub fn open_connection(&self, timeout: Duration) -> Result<Option<BalancerTestConnection>> {
        self.connect_with_retries(&AdaptiveDeadline::new(timeout))
    }

    /// Connects through the load balancer, retrying until `deadline`.
    ///
    /// Each attempt is routed to the next node, which another fault may have made unreachable. The
    /// first round of attempts therefore uses a short timeout.
    fn connect_with_retries(
        &self,
        deadline: &AdaptiveDeadline,
    ) -> Result<Option<BalancerTestConnection>> {
        let mut short_tries = self.n_attempts_to_cover_all_nodes();
        while !deadline.is_over() {
            let attempt_timeout = if short_tries > 0 { SHORT_TIMEOUT } else { CONNECT_TIMEOUT };
            short_tries = short_tries.saturating_sub(1);
            if let Some(connection) = self.connect(deadline, attempt_timeout)? {
                return Ok(Some(connection));
            }
        }
        Ok(None)
    }

    /// Attempts concurrent connections, enough to cover every node, and returns how many succeed.
    fn count_forwarded(&self) -> Result<usize> {
        let address = SocketAddr::from((self.address, PROBE_PORT));
        let namespace = netns::open(&self.clients.namespace)?;
        let try_one = || {
            netns::in_namespace(&namespace, || {
                TcpStream::connect_timeout(&address, SHORT_TIMEOUT).is_ok()
            })
        };
        std::thread::scope(|scope| {
            let tries: Vec<_> =
                (0..self.n_attempts_to_cover_all_nodes()).map(|_| scope.spawn(try_one)).collect();
            let mut n_forwarded = 0;
            for one in tries {
                let connected = one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                n_forwarded += usize::from(connected?);
            }
            // Close both ends, so that the connections free their ports.
            while self.try_accept().is_some() {}
            Ok(n_forwarded)
        })
    }

    /// Verifies that the balancer forwards no new connection.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered.
    pub fn prove_exhausted(&self) -> Result<BalancerReport> {
        let began = Instant::now();
        Ok(BalancerReport::new(vec![expect_none_forwarded(self.count_forwarded()?)], began))
    }

    /// Verifies that the load balancer went from fault state `before` to `after`.
    /// `existing_connection` was opened before the change. `reoccupy_ports` is called to take ports
    /// that become free, since a closing connection keeps its port for another second or two.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered, or `reoccupy_ports` fails.
    pub fn verify_fault_state_change(
        &self,
        (before, after): (BalancerFaultState, BalancerFaultState),
        existing_connection: Option<BalancerTestConnection>,
        timeout: Duration,
        reoccupy_ports: impl Fn() -> Result<()>,
    ) -> Result<BalancerReport> {
        let (began, deadline) = (Instant::now(), AdaptiveDeadline::new(timeout));
        let mut seen = Vec::new();
        let flushed = after.flushes > before.flushes;
        if let Some(mut connection) = existing_connection {
            let (what, expected) = if flushed {
                ("established connections that were reset", (1, Some(1)))
            } else {
                ("established connections that still work", (1, Some(1)))
            };
            let holds = if flushed {
                connection.is_reset(timeout)
            } else {
                connection.delivers_data(timeout)
            };
            seen.push(BoundedMeasurement::new(what, holds.into(), expected));
        } else if flushed && !before.no_ports {
            seen.push(BoundedMeasurement::new(
                "connections established before the fault",
                0,
                (1, Some(1)),
            ));
        }
        seen.push(if after.no_ports {
            let mut n_forwarded = self.count_forwarded()?;
            while n_forwarded > 0 && !deadline.is_over() {
                // Retry slowly: each attempt holds a port for a while, and must not itself exhaust
                // them.
                std::thread::sleep(SHORT_TIMEOUT);
                reoccupy_ports()?;
                n_forwarded = self.count_forwarded()?;
            }
            expect_none_forwarded(n_forwarded)
        } else {
            let mut carries = false;
            while !carries && !deadline.is_over() {
                let connection = self.connect_with_retries(&deadline)?;
                carries =
                    connection.is_some_and(|mut connection| connection.delivers_data(timeout));
            }
            BoundedMeasurement::new(FORWARDED_LABEL, carries.into(), (1, Some(1)))
        });
        Ok(BalancerReport::new(seen, began))
    }

    /// Makes one attempt to connect through the load balancer, and accepts the connection on
    /// whichever node it reaches.
    fn connect(
        &self,
        deadline: &AdaptiveDeadline,
        attempt_timeout: Duration,
    ) -> Result<Option<BalancerTestConnection>> {
        // Discard connections left over from earlier attempts.
        while self.try_accept().is_some() {}
        let address = SocketAddr::from((self.address, PROBE_PORT));
        let namespace = netns::open(&self.clients.namespace)?;
        let Ok(client) = netns::in_namespace(&namespace, || {
            TcpStream::connect_timeout(&address, attempt_timeout)
        })?
        else {
            return Ok(None);
        };
        while !deadline.is_over() {
            if let Some(server) = self.try_accept() {
                for end in [&client, &server] {
                    end.set_nonblocking(true)
                        .map_err(Error::wrap_os_error("make a probe socket non-blocking"))?;
                }
                return Ok(Some(BalancerTestConnection { client, server }));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(None)
    }

    fn try_accept(&self) -> Option<TcpStream> {
        self.listeners.iter().find_map(|listener| listener.accept().ok().map(|(server, _)| server))
    }
}

impl BalancerTestConnection {
    /// Returns whether data sent by the client reaches the server.
    fn delivers_data(&mut self, timeout: Duration) -> bool {
        let deadline = AdaptiveDeadline::new(timeout);
        if self.client.write_all(b"x").is_err() {
            return false;
        }
        while !deadline.is_over() {
            match self.server.read(&mut [0; 8]) {
                Ok(n) => return n > 0,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                Err(_) => return false,
            }
        }
        false
    }

    /// Returns whether the client gets a connection reset when it sends data.
    fn is_reset(&mut self, timeout: Duration) -> bool {
        let deadline = AdaptiveDeadline::new(timeout);
        while !deadline.is_over() {
            if self.client.write_all(b"x").is_err_and(|error| error.kind() != ErrorKind::WouldBlock)
            {
                return true;
            }
            if self
                .client
                .read(&mut [0; 8])
                .is_err_and(|error| error.kind() != ErrorKind::WouldBlock)
            {
                return true;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        false
    }
}
