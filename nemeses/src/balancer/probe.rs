//! Verifies the load balancer's behaviour with test connections through it, from the clients'
//! namespace to a listener on every node.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{BalancerTrouble, PROBE_PORT};
use crate::effect::Bound;
use crate::patience::Patience;
use crate::{Error, Result, Target, netns};

/// Timeout of a connection attempt that should succeed; allows for one SYN retransmission at 1 s.
const CONNECT_LIMIT: Duration = Duration::from_millis(1_500);
/// Timeout of first attempts, and of attempts that should fail. Connecting takes 0.2 ms when idle.
const SILENCE: Duration = Duration::from_millis(300);
const LOOK: Duration = Duration::from_millis(2);

/// Makes test connections through the load balancer to its own listeners on all nodes.
#[derive(Debug)]
pub struct BalancerProbe {
    clients: Target,
    address: Ipv4Addr,
    listeners: Vec<TcpListener>,
}

/// Both ends of a test connection through the load balancer.
#[derive(Debug)]
pub struct Through {
    client: TcpStream,
    server: TcpStream,
}

/// The result of verifying a change to the load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalancerReport {
    /// Whether every measurement was within its bounds.
    pub ok: bool,
    /// The measurements, each with its expected range.
    pub seen: Vec<Bound>,
    /// Duration of the verification, in microseconds.
    pub took_us: u64,
}

const LET_THROUGH: &str = "new connections forwarded";

fn none_through(n_through: usize) -> Bound {
    Bound::new(LET_THROUGH, n_through as u64, (0, Some(0)))
}

impl BalancerReport {
    /// Builds the report of a verification that started at `began`.
    pub(super) fn of(seen: Vec<Bound>, began: Instant) -> BalancerReport {
        BalancerReport {
            ok: seen.iter().all(Bound::holds),
            seen,
            took_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }
}

impl BalancerProbe {
    /// Opens a probe listener on every node.
    ///
    /// # Errors
    /// If a namespace cannot be entered, or the port is in use.
    pub fn open(clients: Target, nodes: &[Target], address: Ipv4Addr) -> Result<BalancerProbe> {
        let listen = |node: &Target| -> Result<TcpListener> {
            let listener = netns::in_namespace(netns::open(&node.namespace)?, || {
                TcpListener::bind((node.address, PROBE_PORT))
            })?;
            let listener = listener.map_err(Error::system(format!(
                "listen on {} for load balancer probes",
                node.id
            )))?;
            listener
                .set_nonblocking(true)
                .map_err(Error::system("make a listening socket non-blocking"))?;
            Ok(listener)
        };
        Ok(BalancerProbe {
            listeners: nodes.iter().map(listen).collect::<Result<_>>()?,
            clients,
            address,
        })
    }

    /// Returns the time needed to reach a node even if other faults partition all the others from
    /// the clients: one connection timeout per node, plus one.
    #[must_use]
    pub fn bound(&self) -> Duration {
        CONNECT_LIMIT * self.n_tries()
    }

    /// Returns a number of connection attempts after which round robin has tried every node.
    fn n_tries(&self) -> u32 {
        u32::try_from(self.listeners.len()).unwrap_or(u32::MAX).saturating_add(1)
    }

    /// Opens a connection before a change, to observe the change's effect on it; `None` on timeout.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered.
    pub fn prepare(&self, bound: Duration) -> Result<Option<Through>> {
        self.find_a_way(&Patience::new(bound))
    }

    /// Retries until a connection succeeds. Each attempt goes to the next node, which another fault
    /// may have partitioned, so every node first gets a short attempt.
    fn find_a_way(&self, limit: &Patience) -> Result<Option<Through>> {
        let mut short_tries = self.n_tries();
        while !limit.is_over() {
            let try_for = if short_tries > 0 { SILENCE } else { CONNECT_LIMIT };
            short_tries = short_tries.saturating_sub(1);
            if let Some(through) = self.connect(limit, try_for)? {
                return Ok(Some(through));
            }
        }
        Ok(None)
    }

    /// Attempts concurrent connections, enough to cover every node, and returns how many succeed.
    fn n_let_through(&self) -> Result<usize> {
        let address = SocketAddr::from((self.address, PROBE_PORT));
        let namespace = netns::open(&self.clients.namespace)?;
        let try_one = || {
            netns::in_namespace(&namespace, || {
                TcpStream::connect_timeout(&address, SILENCE).is_ok()
            })
        };
        std::thread::scope(|scope| {
            let tries: Vec<_> = (0..self.n_tries()).map(|_| scope.spawn(try_one)).collect();
            let mut n_through = 0;
            for one in tries {
                let through = one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                n_through += usize::from(through?);
            }
            // Close both ends, so that the connections free their ports.
            while self.accepted().is_some() {}
            Ok(n_through)
        })
    }

    /// Verifies that the balancer forwards no new connection.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered.
    pub fn prove_exhausted(&self) -> Result<BalancerReport> {
        let began = Instant::now();
        Ok(BalancerReport::of(vec![none_through(self.n_let_through()?)], began))
    }

    /// Opens `n` connections and returns how many distinct nodes they reach.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered.
    pub fn spread(&self, n: usize, bound: Duration) -> Result<usize> {
        let mut nodes = std::collections::BTreeSet::new();
        for _ in 0..n {
            if let Some(through) = self.connect(&Patience::new(bound), CONNECT_LIMIT)? {
                nodes.extend(through.server.local_addr().ok().map(|address| address.ip()));
            }
        }
        Ok(nodes.len())
    }

    /// Verifies the transition from `before` to `now`, using a connection `established` before it.
    /// `refill` occupies freed ports, since a closing connection holds its port for another second
    /// or two.
    ///
    /// # Errors
    /// If the clients' namespace cannot be entered, or `refill` fails.
    pub fn prove(
        &self,
        (before, now): (BalancerTrouble, BalancerTrouble),
        standing: Option<Through>,
        bound: Duration,
        refill: impl Fn() -> Result<()>,
    ) -> Result<BalancerReport> {
        let (began, limit) = (Instant::now(), Patience::new(bound));
        let mut seen = Vec::new();
        let flushed = now.flushes > before.flushes;
        if let Some(mut through) = standing {
            let (what, expected) = if flushed {
                ("established connections that were reset", (1, Some(1)))
            } else {
                ("established connections that still work", (1, Some(1)))
            };
            let holds = if flushed { through.is_reset(bound) } else { through.carries(bound) };
            seen.push(Bound::new(what, holds.into(), expected));
        } else if flushed && !before.no_ports {
            seen.push(Bound::new("connections established before the fault", 0, (1, Some(1))));
        }
        seen.push(if now.no_ports {
            let mut n_through = self.n_let_through()?;
            while n_through > 0 && !limit.is_over() {
                // Retry slowly: each attempt holds a port for a while, and must not itself exhaust
                // them.
                std::thread::sleep(SILENCE);
                refill()?;
                n_through = self.n_let_through()?;
            }
            none_through(n_through)
        } else {
            let mut carries = false;
            while !carries && !limit.is_over() {
                let through = self.find_a_way(&limit)?;
                carries = through.is_some_and(|mut through| through.carries(bound));
            }
            Bound::new(LET_THROUGH, carries.into(), (1, Some(1)))
        });
        Ok(BalancerReport::of(seen, began))
    }

    /// Makes one connection attempt and accepts its server end.
    fn connect(&self, limit: &Patience, try_for: Duration) -> Result<Option<Through>> {
        // Discard connections left over from earlier attempts.
        while self.accepted().is_some() {}
        let address = SocketAddr::from((self.address, PROBE_PORT));
        let namespace = netns::open(&self.clients.namespace)?;
        let Ok(client) =
            netns::in_namespace(&namespace, || TcpStream::connect_timeout(&address, try_for))?
        else {
            return Ok(None);
        };
        while !limit.is_over() {
            if let Some(server) = self.accepted() {
                for end in [&client, &server] {
                    end.set_nonblocking(true)
                        .map_err(Error::system("make a probe socket non-blocking"))?;
                }
                return Ok(Some(Through { client, server }));
            }
            std::thread::sleep(LOOK);
        }
        Ok(None)
    }

    fn accepted(&self) -> Option<TcpStream> {
        self.listeners.iter().find_map(|listener| listener.accept().ok().map(|(server, _)| server))
    }
}

impl Through {
    /// Returns whether data sent by the client reaches the server.
    fn carries(&mut self, bound: Duration) -> bool {
        let limit = Patience::new(bound);
        if self.client.write_all(b"x").is_err() {
            return false;
        }
        while !limit.is_over() {
            match self.server.read(&mut [0; 8]) {
                Ok(n) => return n > 0,
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(LOOK),
                Err(_) => return false,
            }
        }
        false
    }

    /// Returns whether the client gets a connection reset when it sends data.
    fn is_reset(&mut self, bound: Duration) -> bool {
        let limit = Patience::new(bound);
        while !limit.is_over() {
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
            std::thread::sleep(LOOK);
        }
        false
    }
}
