//! Sends lists of paths over a Unix socket: the total length in bytes, then the NUL-terminated
//! paths.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

pub(super) fn send_paths(socket: &mut UnixStream, paths: &[PathBuf]) -> io::Result<()> {
    let mut bytes = Vec::new();
    for path in paths {
        bytes.extend(path.as_os_str().as_bytes());
        bytes.push(0);
    }
    socket.write_all(&(bytes.len() as u64).to_le_bytes())?;
    socket.write_all(&bytes)
}

pub(super) fn receive_paths(socket: &mut UnixStream) -> io::Result<Vec<PathBuf>> {
    let mut length = [0; 8];
    socket.read_exact(&mut length)?;
    let mut bytes = Vec::new();
    let count = socket.take(u64::from_le_bytes(length)).read_to_end(&mut bytes)? as u64;
    if count != u64::from_le_bytes(length) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let paths = bytes.split(|byte| *byte == 0).filter(|path| !path.is_empty());
    Ok(paths.map(|path| OsString::from_vec(path.to_vec()).into()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_path_lists_round_trip() {
        let (mut here, mut there) = UnixStream::pair().unwrap();
        let paths = [PathBuf::from("wal/0 1"), OsString::from_vec(vec![b'a', 255]).into()];
        send_paths(&mut here, &paths).unwrap();
        send_paths(&mut here, &[]).unwrap();
        assert_eq!(receive_paths(&mut there).unwrap(), paths);
        assert_eq!(receive_paths(&mut there).unwrap(), [] as [PathBuf; 0]);
        drop(here);
        assert!(receive_paths(&mut there).is_err());
    }
}
