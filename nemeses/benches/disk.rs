//! Compares the fault-injecting FUSE disk with the plain directory beneath it. Run it with `cargo
//! bench -p squall-nemeses --bench disk`; it needs root and `/dev/fuse`.
//!
//! One item is one operation. `append_and_sync` models a write-ahead log, and `unsynced_writes` a
//! store that syncs later. `power_cut` covers the time from the cut to the first response of the
//! new mount, with 200 appended and 200 overwritten pages to undo.

#![allow(clippy::unwrap_used, reason = "a bench that cannot have its disk has nothing to measure")]

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use divan::Bencher;
use divan::counter::ItemsCount;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use squall_nemeses::disk::{
    self, DurabilityRules, FuseServerHandle, PowerCut, SimulatedDisk, WriteCaching,
};

const PAGE: [u8; 4_096] = [7; 4_096];
/// Writes per sample; the file they go to is 32 MiB.
const N_WRITES: u64 = 8_192;

#[allow(unsafe_code, reason = "rustix marks every unshare(2) unsafe, for the sake of CLONE_FILES")]
fn main() {
    // SAFETY: unsharing only the mount namespace takes no descriptor from any thread, and the
    // process has a single thread.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }.unwrap();
    mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE).unwrap();
    divan::main();
}

/// A mounted disk or, if `caching` is `None`, a plain directory as the baseline.
struct BenchDisk {
    disk: SimulatedDisk,
    mount: PathBuf,
    served: Option<FuseServerHandle>,
    dir: tempfile::TempDir,
    caching: Option<WriteCaching>,
}

impl BenchDisk {
    fn new(caching: Option<WriteCaching>, rules: DurabilityRules) -> BenchDisk {
        let dir = tempfile::tempdir_in(".").unwrap();
        let mount = dir.path().join("mount");
        std::fs::create_dir(&mount).unwrap();
        let disk =
            SimulatedDisk::open(&dir.path().join("objects"), &dir.path().join("mirror"), rules)
                .unwrap();
        let mut bench_disk = BenchDisk { disk, mount, served: None, dir, caching };
        bench_disk.attach();
        bench_disk
    }

    fn attach(&mut self) {
        let Some(caching) = self.caching else { return };
        let device = disk::open_device().unwrap();
        disk::mount(&device, &self.mount).unwrap();
        self.served = Some(self.disk.serve(device, caching).unwrap());
    }

    fn detach(&mut self) {
        if let Some(served) = self.served.take() {
            disk::unmount(&self.mount).unwrap();
            served.join().unwrap();
        }
    }

    fn create_file(&self, name: &str) -> File {
        OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(self.mount.join(name))
            .unwrap()
    }
}

impl Drop for BenchDisk {
    fn drop(&mut self) {
        self.detach();
        assert!(self.dir.path().exists());
    }
}

const KINDS: [&str; 3] = ["folder", "through", "back"];

fn parse_caching(kind: &str) -> Option<WriteCaching> {
    match kind {
        "through" => Some(WriteCaching::Through),
        "back" => Some(WriteCaching::Back),
        _ => None,
    }
}

#[divan::bench(args = KINDS, sample_count = 2_000, sample_size = 1)]
fn append_and_sync(bencher: Bencher<'_, '_>, kind: &str) {
    let bench_disk = BenchDisk::new(parse_caching(kind), DurabilityRules::PosixStrict);
    let file = bench_disk.create_file("log");
    let offset = std::cell::Cell::new(0);
    bencher.counter(ItemsCount::new(1u32)).bench_local(|| {
        file.write_all_at(&PAGE, offset.replace(offset.get() + 4_096)).unwrap();
        file.sync_data().unwrap();
    });
}

#[divan::bench(args = KINDS, sample_count = 10, sample_size = 1)]
fn unsynced_writes(bencher: Bencher<'_, '_>, kind: &str) {
    let bench_disk = BenchDisk::new(parse_caching(kind), DurabilityRules::PosixStrict);
    bencher
        .counter(ItemsCount::new(N_WRITES))
        .with_inputs(|| bench_disk.create_file("data"))
        .bench_local_values(|file| {
            for number in 0..N_WRITES {
                file.write_all_at(&PAGE, number * 4_096).unwrap();
            }
            file
        });
}

#[divan::bench(args = KINDS, sample_count = 10, sample_size = 1)]
fn unsynced_overwrites(bencher: Bencher<'_, '_>, kind: &str) {
    let bench_disk = BenchDisk::new(parse_caching(kind), DurabilityRules::PosixStrict);
    let file = bench_disk.create_file("data");
    file.write_all_at(&vec![1; 32 << 20], 0).unwrap();
    bencher
        .counter(ItemsCount::new(N_WRITES))
        .with_inputs(|| file.sync_data().unwrap())
        .bench_local_values(|()| {
            for number in 0..N_WRITES {
                file.write_all_at(&PAGE, number * 7_919 % N_WRITES * 4_096).unwrap();
            }
        });
}

#[divan::bench(args = [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered], sample_count = 50, sample_size = 1)]
fn power_cut(bencher: Bencher<'_, '_>, rules: DurabilityRules) {
    let bench_disk = RefCell::new(BenchDisk::new(Some(WriteCaching::Through), rules));
    let prepare = || {
        let bench_disk = bench_disk.borrow();
        let (old, new) = (bench_disk.create_file("old"), bench_disk.create_file("new"));
        old.write_all_at(&vec![1; 200 * 4_096], 0).unwrap();
        old.sync_data().unwrap();
        File::open(&bench_disk.mount).unwrap().sync_all().unwrap();
        for number in 0..200 {
            old.write_all_at(&PAGE, number * 4_096).unwrap();
            new.write_all_at(&PAGE, number * 4_096).unwrap();
        }
    };
    bencher.with_inputs(prepare).bench_local_values(|()| {
        let mut bench_disk = bench_disk.borrow_mut();
        bench_disk.disk.cut_power(PowerCut::Clean).unwrap();
        bench_disk.detach();
        bench_disk.attach();
        std::fs::metadata(bench_disk.mount.join("old")).unwrap()
    });
}
