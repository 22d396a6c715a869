//! Packet capture for the user-space switch: one pcap file per endpoint, with every packet that the
//! endpoint sent or received. tcpdump and Wireshark read the files.
//!
//! The format is classic pcap with nanosecond timestamps (draft-ietf-opsawg-pcap). It has a 24-byte
//! file header and a 16-byte header per packet, which is too simple to justify a dependency. A
//! dedicated thread writes the files, so that a slow disk delays no packet. If its queue is full,
//! packets are omitted from the capture and counted.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::packet::{VNET_BYTES, complete_checksum};
use crate::{Error, Result};

/// The pcap magic number that selects nanosecond timestamps.
const MAGIC: u32 = 0xa1b2_3c4d;
/// Snapshot length in the pcap header; larger than any IPv4 packet.
const SNAP_BYTES: u32 = 1 << 18;
/// The pcap link type for raw IP packets without a link layer (LINKTYPE_RAW).
const LINK_RAW: u32 = 101;
/// Capacity of the writer thread's queue, in packets.
const QUEUE_CAPACITY: usize = 4096;
/// Idle time after which the writer thread flushes the files.
const FLUSH_INTERVAL: Duration = Duration::from_millis(200);

struct CapturedPacket {
    endpoint: usize,
    time_ns: u64,
    frame: Vec<u8>,
}

/// A running packet capture: the writer thread and its queue.
#[derive(Debug)]
pub(super) struct PacketCapture {
    queue: Option<SyncSender<CapturedPacket>>,
    writer: Option<JoinHandle<io::Result<()>>>,
    n_missed: u64,
    time_offset_ns: i64,
}

impl PacketCapture {
    /// Creates `NAME.pcap` in `dir` for each name. `time_offset_ns` is added to the switch's
    /// timestamps.
    ///
    /// # Errors
    /// If a file cannot be created.
    pub(super) fn create(
        dir: &Path,
        names: &[String],
        time_offset_ns: i64,
    ) -> Result<PacketCapture> {
        let create = |name: &String| -> Result<BufWriter<File>> {
            let path = pcap_path(dir, name);
            let fail = || format!("create {}", path.display());
            let mut file =
                BufWriter::new(File::create(&path).map_err(Error::wrap_os_error(fail()))?);
            write_header(&mut file).map_err(Error::wrap_os_error(fail()))?;
            Ok(file)
        };
        let files = names.iter().map(create).collect::<Result<Vec<_>>>()?;
        let (queue, packets) = sync_channel(QUEUE_CAPACITY);
        let writer = thread::Builder::new()
            .name("pcap".into())
            .spawn(move || run_writer(files, &packets))
            .map_err(Error::wrap_os_error("start the packet capture thread"))?;
        Ok(PacketCapture { queue: Some(queue), writer: Some(writer), n_missed: 0, time_offset_ns })
    }

    /// Queues a copy of a packet that `endpoint` sent or received.
    pub(super) fn record(&mut self, endpoint: usize, time_ns: u64, frame: &[u8]) {
        let (frame, time_ns) = (frame.to_vec(), time_ns.saturating_add_signed(self.time_offset_ns));
        let sent = self
            .queue
            .as_ref()
            .map(|queue| queue.try_send(CapturedPacket { endpoint, time_ns, frame }));
        if !matches!(sent, Some(Ok(()))) {
            self.n_missed += 1;
        }
    }

    /// Number of packets omitted because the disk was too slow or full.
    pub(super) fn n_missed(&self) -> u64 {
        self.n_missed
    }
}

impl Drop for PacketCapture {
    fn drop(&mut self) {
        self.queue = None;
        match self.writer.take().map(JoinHandle::join) {
            Some(Ok(Err(error))) => tracing::warn!(%error, "cannot write the captured packets"),
            Some(Err(_)) => tracing::warn!("the packet capture thread panicked"),
            Some(Ok(Ok(()))) | None => {}
        }
        if self.n_missed > 0 {
            tracing::warn!(missed = self.n_missed, "some packets are missing from the pcap files");
        }
    }
}

pub(super) fn pcap_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.pcap"))
}

fn run_writer(
    mut files: Vec<BufWriter<File>>,
    packets: &Receiver<CapturedPacket>,
) -> io::Result<()> {
    loop {
        match packets.recv_timeout(FLUSH_INTERVAL) {
            Ok(CapturedPacket { endpoint, time_ns, mut frame }) => {
                complete_checksum(&mut frame);
                if let Some(file) = files.get_mut(endpoint) {
                    write_packet(file, time_ns, &frame[VNET_BYTES..])?;
                }
            }
            Err(RecvTimeoutError::Timeout) => files.iter_mut().try_for_each(BufWriter::flush)?,
            Err(RecvTimeoutError::Disconnected) => {
                return files.iter_mut().try_for_each(BufWriter::flush);
            }
        }
    }
}

fn write_header(file: &mut impl Write) -> io::Result<()> {
    file.write_all(&MAGIC.to_le_bytes())?;
    // Version 2.4, and two fields that are always 0.
    file.write_all(&[2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0])?;
    file.write_all(&SNAP_BYTES.to_le_bytes())?;
    file.write_all(&LINK_RAW.to_le_bytes())
}

fn write_packet(file: &mut impl Write, time_ns: u64, packet: &[u8]) -> io::Result<()> {
    let (seconds, nanoseconds) =
        ((time_ns / 1_000_000_000) as u32, (time_ns % 1_000_000_000) as u32);
    let length = packet.len() as u32;
    for field in [seconds, nanoseconds, length, length] {
        file.write_all(&field.to_le_bytes())?;
    }
    file.write_all(packet)
}

#[cfg(test)]
mod tests {
    use super::super::packet::tests::{checksum_remainder, tcp, without_checksum};
    use super::*;

    #[test]
    fn writes_the_pcap_format_with_complete_checksums() {
        let dir = tempfile::tempdir().unwrap();
        let frame = without_checksum(tcp((4000, 80), 1, 2, 16, b"abc"));
        let mut capture =
            PacketCapture::create(dir.path(), &["n1".into(), "n2".into()], 2_000_000_003).unwrap();
        capture.record(1, 1_000_000_004, &frame);
        assert_eq!(capture.n_missed(), 0);
        drop(capture);
        let bytes = std::fs::read(pcap_path(dir.path(), "n2")).unwrap();
        assert_eq!(bytes[..8], [0x4d, 0x3c, 0xb2, 0xa1, 2, 0, 4, 0]);
        assert_eq!((bytes[20], bytes.len()), (101, 24 + 16 + 43));
        assert_eq!(bytes[24..40], [3, 0, 0, 0, 7, 0, 0, 0, 43, 0, 0, 0, 43, 0, 0, 0]);
        assert_eq!(checksum_remainder(&[&[0; VNET_BYTES], &bytes[40..]].concat()), 0);
        assert_eq!(std::fs::read(pcap_path(dir.path(), "n1")).unwrap().len(), 24);
    }

    #[test]
    fn error_names_the_file_that_cannot_be_created() {
        let error = PacketCapture::create(Path::new("/nowhere"), &["n1".into()], 0).unwrap_err();
        assert!(error.to_string().starts_with("cannot create /nowhere/n1.pcap: "));
    }
}
