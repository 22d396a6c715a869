//! Creates TUN devices: network interfaces whose packets are read and written through a file
//! descriptor (linux/Documentation/networking/tuntap.rst).
//!
//! The devices use a vnet header with checksum and segmentation offload, so the kernel sends and
//! accepts frames of up to 64 KiB.

use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::fs::{Mode, OFlags};

use crate::netlink::NetlinkSocket;
use crate::{Error, Result, netns};

/// Path of the TUN clone device.
const DEVICE: &str = "/dev/net/tun";

/// Transmit queue length, which buffers packets while the switch thread is not running. A burst of
/// datagrams overruns the default of 500.
const QUEUE_PACKETS: u32 = 10_000;

/// Offload flags: partial checksums, and TCP segmentation over IPv4 and IPv6 (linux/if_tun.h).
const OFFLOADS: libc::c_int = 0x01 | 0x02 | 0x04;

nix::ioctl_readwrite_bad!(set_interface, libc::TUNSETIFF, libc::ifreq);
nix::ioctl_write_int_bad!(set_offload, libc::TUNSETOFFLOAD);

/// Creates the TUN device `eth0` in `namespace`, with an address and a default route, and returns
/// its file descriptor.
///
/// # Errors
/// If the device file cannot be opened (some machines restrict it to root), or the kernel lacks TUN
/// support or rejects a request.
pub(super) fn open(namespace: impl AsFd, address: Ipv4Addr, gateway: Ipv4Addr) -> Result<OwnedFd> {
    netns::in_namespace(namespace, || {
        let device = open_device("eth0")?;
        let mut netlink = NetlinkSocket::open()?;
        let link = netlink.interface_index("eth0")?;
        netlink.set_queue_length(link, QUEUE_PACKETS)?;
        netlink.set_link(link, true)?;
        netlink.add_address(link, address, 32)?;
        netlink.add_default_route(gateway, link)?;
        Ok(device)
    })?
}

/// Checks that the current user can open the TUN device file. Creates no device.
///
/// # Errors
/// If the file cannot be opened.
pub fn check_access() -> Result<()> {
    open_file().map(drop)
}

/// Checks that TUN devices work, by creating one in a fresh network namespace.
///
/// # Errors
/// Names the step that failed; the caller suggests the fix.
pub fn check_support() -> Result<()> {
    netns::in_namespace(netns::new_namespace()?, || open_device("eth0").map(drop))?
}

/// Creates a TUN device in the calling thread's network namespace. The device starts in the down
/// state and is removed when its last descriptor is closed.
///
/// # Errors
/// As [`open`].
fn open_device(name: &str) -> Result<OwnedFd> {
    let device = open_file()?;
    configure(&device, name)
        .map_err(Error::wrap_os_error(format!("create the TUN device `{name}`")))?;
    Ok(device)
}

fn open_file() -> Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open(DEVICE, flags, Mode::empty())
        .map_err(Error::wrap_os_error(format!("open {DEVICE}")))
}

#[allow(unsafe_code, reason = "TUNSETIFF and TUNSETOFFLOAD have no safe wrapper")]
fn configure(device: &OwnedFd, name: &str) -> nix::Result<()> {
    let mut interface = libc::ifreq {
        ifr_name: [0; libc::IFNAMSIZ],
        ifr_ifru: libc::__c_anonymous_ifr_ifru {
            ifru_flags: (libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as libc::c_short,
        },
    };
    // Keep the last byte as the NUL terminator.
    for (to, from) in interface.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    // SAFETY: the descriptor stays open during both calls. The first call reads and writes one
    // `ifreq` (the kernel writes the name back), which is an unaliased local. The second call takes
    // an integer.
    unsafe {
        set_interface(device.as_raw_fd(), &raw mut interface)?;
        set_offload(device.as_raw_fd(), OFFLOADS)?;
    }
    Ok(())
}
