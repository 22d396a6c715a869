//! Lets the guest communicate with QEMU through x86 I/O ports.
//!
//! It uses raw ports instead of drivers, so that each access is a single instruction that involves
//! neither the kernel nor an interrupt.

#![allow(unsafe_code, reason = "reading and writing ports has no safe form")]

use std::io;

/// I/O port of QEMU's debug console (`isa-debugcon`). Each byte written to it is appended to a
/// status file on the host.
pub(super) const DEBUGCON_PORT: u16 = 0xe9;

/// I/O port of QEMU's `pvpanic` device. Writing to it stops the VM immediately.
const PVPANIC_PORT: u16 = 0x505;

/// Selector port of `fw_cfg`, through which QEMU passes files to the guest.
#[cfg(target_arch = "x86_64")]
const FW_CFG_SELECTOR: u16 = 0x510;
const FW_CFG_DATA: u16 = 0x511;

/// Selector key of the `fw_cfg` file directory.
const FW_CFG_FILE_DIR: u16 = 0x19;

/// Grants this thread access to the I/O ports.
///
/// # Errors
/// If the caller is not root or the CPU is not x86-64.
#[cfg(target_arch = "x86_64")]
pub(super) fn open() -> io::Result<()> {
    for (first, count) in [(DEBUGCON_PORT, 1), (PVPANIC_PORT, 1), (FW_CFG_SELECTOR, 2)] {
        // SAFETY: `ioperm` changes only this thread's I/O permissions and touches no memory.
        if unsafe { libc::ioperm(first.into(), count, 1) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

#[cfg(not(target_arch = "x86_64"))]
pub(super) fn open() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_arch = "x86_64")]
fn write(port: u16, byte: u8) {
    // SAFETY: without port access, the kernel kills the process. QEMU may read guest memory at this
    // point, so `nomem` is omitted to make the compiler complete earlier writes.
    unsafe {
        std::arch::asm!(
            "out dx, al", in("dx") port, in("al") byte, options(nostack, preserves_flags)
        );
    }
}

#[cfg(target_arch = "x86_64")]
fn read(port: u16) -> u8 {
    let byte: u8;
    // SAFETY: without port access, the kernel kills the process. The read changes no memory.
    unsafe {
        std::arch::asm!(
            "in al, dx", in("dx") port, out("al") byte, options(nomem, nostack, preserves_flags)
        );
    }
    byte
}

/// Selects the `fw_cfg` item that subsequent reads return.
#[cfg(target_arch = "x86_64")]
fn select_fw_cfg_item(selector_key: u16) {
    // SAFETY: as in `write`; the selector port takes a 16-bit value.
    unsafe {
        std::arch::asm!(
            "out dx, ax", in("dx") FW_CFG_SELECTOR, in("ax") selector_key,
            options(nomem, nostack, preserves_flags)
        );
    }
}

// Stubs for other architectures, where `open` fails, so they are never called.
#[cfg(not(target_arch = "x86_64"))]
fn write(_port: u16, _byte: u8) {}
#[cfg(not(target_arch = "x86_64"))]
fn read(_port: u16) -> u8 {
    0
}
#[cfg(not(target_arch = "x86_64"))]
fn select_fw_cfg_item(_selector_key: u16) {}

/// Writes a line to the host's status file through QEMU's debug console port.
pub(super) fn send_status_to_host(line: &str) {
    line.bytes().chain(*b"\n").for_each(|byte| write(DEBUGCON_PORT, byte));
}

/// Stops the VM from inside the guest. The call returns only if the host takes a snapshot of the
/// stopped VM and later resumes it.
pub(super) fn stop_vm() {
    write(PVPANIC_PORT, 1);
}

/// Reads a file that the host passed in through QEMU's `fw_cfg` device. After a snapshot is
/// restored, this returns the new QEMU process's file, not the one from when the snapshot was
/// taken.
pub(super) fn read_fw_cfg_file(name: &str) -> Option<Vec<u8>> {
    let read_be =
        |bytes: usize| (0..bytes).fold(0u32, |sum, _| sum << 8 | u32::from(read(FW_CFG_DATA)));
    select_fw_cfg_item(FW_CFG_FILE_DIR);
    let mut found = None;
    for _ in 0..read_be(4) {
        let (size, key, _) = (read_be(4), read_be(2), read_be(2));
        let text: Vec<u8> = (0..56).map(|_| read(FW_CFG_DATA)).collect();
        if text.split(|byte| *byte == 0).next() == Some(name.as_bytes()) {
            found = Some((size, key));
        }
    }
    let (size, key) = found?;
    select_fw_cfg_item(u16::try_from(key).ok()?);
    Some((0..size).map(|_| read(FW_CFG_DATA)).collect())
}

/// Reseeds the kernel's random number generator, so that each seed gives a different run.
///
/// # Errors
/// If an ioctl on /dev/urandom fails.
pub(super) fn reseed_kernel_rng(seed: u64) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    /// `struct rand_pool_info` of linux/random.h, with room for 64 bytes.
    #[repr(C)]
    struct RandPoolInfo {
        bits: libc::c_int,
        bytes: libc::c_int,
        data: [u8; 64],
    }
    const RNDADDENTROPY: libc::c_ulong = 0x4008_5203;
    const RNDRESEEDCRNG: libc::c_ulong = 0x5207;
    let file = std::fs::OpenOptions::new().read(true).write(true).open("/dev/urandom")?;
    let mut entropy = RandPoolInfo { bits: 512, bytes: 64, data: [0; 64] };
    entropy.data[..8].copy_from_slice(&seed.to_le_bytes());
    // SAFETY: the structure is the one that this request reads, and it outlives the call.
    let added = unsafe { libc::ioctl(file.as_raw_fd(), RNDADDENTROPY as _, &raw const entropy) };
    // SAFETY: this request takes no argument.
    let reseeded = unsafe { libc::ioctl(file.as_raw_fd(), RNDRESEEDCRNG as _) };
    if added == 0 && reseeded == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Loads a kernel module. A module that is already loaded counts as success.
///
/// # Errors
/// If `finit_module` fails.
pub(super) fn load_kernel_module(module: &std::fs::File) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    // SAFETY: the descriptor stays open during the call, and the parameters are an empty C string.
    let done =
        unsafe { libc::syscall(libc::SYS_finit_module, module.as_raw_fd(), c"".as_ptr(), 0) };
    let error = io::Error::last_os_error();
    if done == 0 || error.raw_os_error() == Some(libc::EEXIST) { Ok(()) } else { Err(error) }
}
