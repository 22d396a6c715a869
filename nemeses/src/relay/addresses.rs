//! Claims a block of loopback addresses, so that several runs can share a machine.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};

/// Blocks lie between 127.16.0.0 and 127.255.0.0, clear of the addresses that hosts use themselves.
const FIRST_BLOCK: u32 = Ipv4Addr::new(127, 16, 0, 0).to_bits();
const BLOCK_SIZE: u32 = 1 << 10;
const BLOCK_COUNT: u64 = 239 * 64;

/// Whoever has bound this port at a block's first address owns the block.
const CLAIM_PORT: u16 = 61_077;
const CLAIM_ATTEMPTS: u32 = 100;

pub(super) const ENDPOINTS_MAX: usize = 252;

/// A /22 of loopback addresses. The kernel releases it when this process exits.
#[derive(Debug)]
pub(super) struct LoopbackBlock {
    base: u32,
    _claim: UdpSocket,
}

/// The addresses at which the sockets of one endpoint are really bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndpointAddresses {
    /// The address that other endpoints know. It also stands for 0.0.0.0.
    pub(crate) public: Ipv4Addr,
    /// Stands for 127.0.0.1.
    pub(super) local: Ipv4Addr,
    /// Stands for the addresses that only IPv6 can reach.
    pub(super) ipv6: Ipv4Addr,
    /// Nothing is bound here, so a port is in use only if the host has it on all addresses.
    pub(super) unused: Ipv4Addr,
}

impl LoopbackBlock {
    /// Claims a random block. That of an earlier run could still have sockets in `TIME_WAIT`.
    pub(super) fn claim() -> io::Result<LoopbackBlock> {
        let hasher = RandomState::new();
        for attempt in 0..CLAIM_ATTEMPTS {
            let base = FIRST_BLOCK + (hasher.hash_one(attempt) % BLOCK_COUNT) as u32 * BLOCK_SIZE;
            match UdpSocket::bind((Ipv4Addr::from_bits(base + 1), CLAIM_PORT)) {
                Ok(claim) => return Ok(LoopbackBlock { base, _claim: claim }),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other(format!("another program uses UDP port {CLAIM_PORT}")))
    }

    /// As in the sandbox, the address of the first endpoint ends with 2.
    pub(super) fn addresses_of(&self, index: usize) -> EndpointAddresses {
        let at = |subnet: u32| Ipv4Addr::from_bits(self.base + 256 * subnet + 2 + index as u32);
        EndpointAddresses { public: at(0), local: at(1), ipv6: at(2), unused: at(3) }
    }
}
