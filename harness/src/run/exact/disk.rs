//! Writes the empty qcow2 image in which QEMU saves the VM's device state, so that `qemu-img` need
//! not be installed (qemu/docs/interop/qcow2.txt, version 2).

use std::fs;
use std::io;
use std::path::Path;

const CLUSTER_BYTES: usize = 1 << 16;

/// Writes an empty one-cluster disk: header, refcount table, refcount block and L1 table.
pub(super) fn write_empty_qcow2(path: &Path) -> io::Result<()> {
    let mut bytes = vec![0; 4 * CLUSTER_BYTES];
    let (refcount_table, refcount_block, l1_table) =
        (CLUSTER_BYTES as u64, 2 * CLUSTER_BYTES as u64, 3 * CLUSTER_BYTES as u64);
    let fields: [(usize, u64); 10] = [
        (4, 0x5146_49fb), // magic
        (4, 2),           // version
        (8, 0),           // no file behind it
        (4, 0),
        (4, CLUSTER_BYTES.trailing_zeros().into()),
        (8, CLUSTER_BYTES as u64), // size of the disk
        (4, 0),                    // not encrypted
        (4, 1),                    // entries of the table of data
        (8, l1_table),
        (8, refcount_table),
    ];
    let mut offset = 0;
    for (size, value) in fields.into_iter().chain([(4, 1)]) {
        bytes[offset..offset + size].copy_from_slice(&value.to_be_bytes()[8 - size..]);
        offset += size;
    }
    bytes[CLUSTER_BYTES..CLUSTER_BYTES + 8].copy_from_slice(&refcount_block.to_be_bytes());
    for cluster in 0..4 {
        // Each of the file's four clusters has a refcount of 1.
        bytes[2 * CLUSTER_BYTES + 2 * cluster + 1] = 1;
    }
    fs::write(path, bytes)
}
