//! Reads the arguments of an intercepted call from its process. Docker refuses `pidfd_getfd`, and its
//! older versions also `process_vm_readv`, for which `/proc/PID/mem` stands in.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::unistd::Pid;

use crate::seccomp::PendingSyscall;

const PAGE_BYTES: usize = 4096;

/// The size of `sockaddr_storage`.
const ADDRESS_BYTES: usize = 128;

/// The address argument of a socket call.
pub(super) enum CallAddress {
    Internet(SocketAddr),
    /// A path, or `@` and an abstract name.
    Unix(PathBuf),
    Other,
}

impl PendingSyscall {
    pub(super) fn caller(&self) -> Pid {
        Pid::from_raw(self.thread.cast_signed())
    }

    /// Fills `buffer` from the pointer in `argument`, as far as memory is mapped there.
    fn read_memory(&self, argument: usize, buffer: &mut [u8]) -> io::Result<()> {
        let base = self.arguments[argument] as usize;
        let in_page = buffer.len().min(PAGE_BYTES - base % PAGE_BYTES);
        let parts = [
            RemoteIoVec { base, len: in_page },
            RemoteIoVec { base: base.wrapping_add(in_page), len: buffer.len() - in_page },
        ];
        match process_vm_readv(self.caller(), &mut [IoSliceMut::new(buffer)], &parts) {
            Err(Errno::EPERM | Errno::ENOSYS) => {
                self.memory_file(false)?.read_at(buffer, base as u64)?
            }
            read => read?,
        };
        Ok(())
    }

    pub(super) fn write_memory(&self, argument: usize, bytes: &[u8]) -> io::Result<()> {
        let target = RemoteIoVec { base: self.arguments[argument] as usize, len: bytes.len() };
        match process_vm_writev(self.caller(), &[IoSlice::new(bytes)], &[target]) {
            Err(Errno::EPERM | Errno::ENOSYS) => {
                self.memory_file(true)?.write_at(bytes, target.base as u64)?
            }
            written => written?,
        };
        Ok(())
    }

    fn memory_file(&self, is_writable: bool) -> io::Result<File> {
        File::options().read(true).write(is_writable).open(format!("/proc/{}/mem", self.thread))
    }

    /// Reads a path. The argument before it, if there is one, is the directory for a relative path.
    pub(super) fn read_path(&self, argument: usize) -> io::Result<PathBuf> {
        let mut bytes = [0; PAGE_BYTES];
        self.read_memory(argument, &mut bytes)?;
        let dir = argument.checked_sub(1).map_or(libc::AT_FDCWD, |it| self.int_argument(it));
        self.absolute_path(dir, until_nul(&bytes))
    }

    /// Reads a `sockaddr`, whose length is the next argument.
    pub(super) fn read_address(&self, argument: usize) -> io::Result<CallAddress> {
        let mut bytes = [0; ADDRESS_BYTES];
        let length = ADDRESS_BYTES.min(self.int_argument(argument + 1) as usize);
        self.read_memory(argument, &mut bytes[..length])?;
        let port = u16::from_be_bytes([bytes[2], bytes[3]]);
        Ok(match libc::c_int::from(u16::from_ne_bytes([bytes[0], bytes[1]])) {
            libc::AF_INET => {
                let ip: [u8; 4] = std::array::from_fn(|index| bytes[4 + index]);
                CallAddress::Internet((ip, port).into())
            }
            libc::AF_INET6 => {
                let ip: [u8; 16] = std::array::from_fn(|index| bytes[8 + index]);
                CallAddress::Internet((ip, port).into())
            }
            libc::AF_UNIX if bytes[2] == 0 => {
                bytes[2] = b'@';
                CallAddress::Unix(until_nul(&bytes[2..]).to_owned())
            }
            libc::AF_UNIX => {
                let path = self.absolute_path(libc::AT_FDCWD, until_nul(&bytes[2..]))?;
                CallAddress::Unix(without_links(&path).unwrap_or(path))
            }
            _ => CallAddress::Other,
        })
    }

    fn absolute_path(&self, dir: libc::c_int, path: &Path) -> io::Result<PathBuf> {
        let mut absolute = match dir {
            _ if path.is_absolute() => PathBuf::new(),
            libc::AT_FDCWD => std::fs::read_link(format!("/proc/{}/cwd", self.thread))?,
            _ => std::fs::read_link(format!("/proc/{}/fd/{dir}", self.thread))?,
        };
        for component in path.components() {
            match component {
                Component::ParentDir => drop(absolute.pop()),
                Component::CurDir => {}
                _ => absolute.push(component),
            }
        }
        Ok(absolute)
    }

    fn socket_path(&self) -> String {
        format!("/proc/{}/fd/{}", self.thread, self.int_argument(0))
    }

    /// Returns the inode of the socket in the first argument.
    pub(super) fn socket_inode(&self) -> io::Result<u64> {
        match std::fs::metadata(self.socket_path()) {
            Ok(socket) => Ok(socket.ino()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(nix::Error::EBADF.into()),
            Err(error) => Err(error),
        }
    }

    /// Returns the flags of the descriptor in the first argument, with `O_CLOEXEC` (proc(5)).
    pub(super) fn descriptor_flags(&self) -> io::Result<libc::c_int> {
        let info = std::fs::read_to_string(format!(
            "/proc/{}/fdinfo/{}",
            self.thread,
            self.int_argument(0)
        ))?;
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap_or_default();
        libc::c_int::from_str_radix(flags.trim(), 8).map_err(io::Error::other)
    }

    /// Returns whether the first argument is a UDP socket.
    pub(super) fn is_on_udp_socket(&self) -> bool {
        let mut name = [0; 32];
        rustix::fs::getxattr(self.socket_path(), "system.sockprotoname", &mut name).is_ok()
            && name.starts_with(b"UDP")
    }
}

fn until_nul(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes.split(|byte| *byte == 0).next().unwrap_or_default()))
}

/// Resolves the symbolic links in a path whose last component may not exist yet.
fn without_links(path: &Path) -> Option<PathBuf> {
    let in_parent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    path.canonicalize().ok().or_else(in_parent)
}
