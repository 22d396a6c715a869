//! Streams a run directory as a `.tar.gz` archive. The nodes' data directories are omitted, because
//! they can be large and are rarely useful.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::channel::Sender;
use hyper::body::Bytes;
use squall_checker::sorting::LightSort as _;
use tar::{Builder, Header};
use tokio::runtime::Handle;

/// Minimum size of a response chunk, except for the last one.
const CHUNK_BYTES: usize = 64 << 10;

/// Streams `dir` to `sender` as a `.tar.gz` whose entries are under `name/`.
pub(super) fn stream_archive(dir: &Path, name: &str, sender: Sender<Bytes, io::Error>) {
    let pipe = ResponseBodyWriter {
        sender,
        chunk: Vec::with_capacity(CHUNK_BYTES),
        runtime: Handle::current(),
    };
    let mut archive = Builder::new(GzEncoder::new(pipe, Compression::fast()));
    // On an error the client has either disconnected or will detect the truncation from gzip's
    // trailer.
    let _ = append_dir(&mut archive, dir, Path::new(name))
        .and_then(|()| archive.into_inner()?.finish()?.flush());
}

fn append_dir(archive: &mut Builder<impl Write>, dir: &Path, name: &Path) -> io::Result<()> {
    let mut entries: Vec<_> = fs::read_dir(dir)?.flatten().collect();
    entries.light_sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, name) = (entry.path(), name.join(entry.file_name()));
        // Skip symbolic links and sockets.
        let kind = entry.file_type()?;
        if kind.is_dir() && entry.file_name() != "data" {
            append_dir(archive, &path, &name)?;
        } else if kind.is_file() {
            let file = File::open(path)?;
            let mut header = Header::new_gnu();
            // A file that is still growing is truncated to its current length.
            let length = file.metadata()?.len();
            header.set_size(length);
            header.set_mode(0o644);
            archive.append_data(&mut header, name, io::Read::take(file, length))?;
        }
    }
    Ok(())
}

/// Adapter through which the blocking compression thread writes to the response body.
struct ResponseBodyWriter {
    sender: Sender<Bytes, io::Error>,
    chunk: Vec<u8>,
    runtime: Handle,
}

impl Write for ResponseBodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let chunk = Bytes::from(std::mem::take(&mut self.chunk));
        let sent = self.runtime.block_on(self.sender.send_data(chunk));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}
