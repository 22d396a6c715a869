//! Tests that the disk probe detects both the presence and the absence of every disk fault.

use std::collections::BTreeSet;
use std::io::Write;

use std::num::{NonZeroU32, NonZeroU64};

use squall_nemeses::disk::probe::DiskProbe;
use squall_nemeses::disk::{
    BitRot, DiskFaultState, DiskOperation, DurabilityRules, MisdirectedWritesFault, PowerCut,
    SyncFault, WriteCaching,
};

use crate::machine::{DiskFixture, with_disk};

fn fault_states() -> Vec<DiskFaultState> {
    let broken = |operations: &[DiskOperation]| DiskFaultState {
        broken: operations.iter().copied().collect(),
        ..DiskFaultState::default()
    };
    let sync = |sync| DiskFaultState { sync: Some(sync), ..DiskFaultState::default() };
    vec![
        broken(&[DiskOperation::Read]),
        broken(&[DiskOperation::Write]),
        broken(&[DiskOperation::Sync]),
        broken(&[DiskOperation::Names]),
        broken(&[
            DiskOperation::Read,
            DiskOperation::Write,
            DiskOperation::Sync,
            DiskOperation::Names,
        ]),
        sync(SyncFault::Lies),
        sync(SyncFault::Fails),
        DiskFaultState { full: true, ..DiskFaultState::default() },
        DiskFaultState { delay_us: 20_000, ..DiskFaultState::default() },
        DiskFaultState {
            full: true,
            sync: Some(SyncFault::Lies),
            delay_us: 5_000,
            broken: BTreeSet::from([DiskOperation::Read]),
            ..DiskFaultState::default()
        },
        DiskFaultState { packed: true, ..DiskFaultState::default() },
        DiskFaultState { read_only: true, ..DiskFaultState::default() },
        DiskFaultState {
            read_only: true,
            broken: BTreeSet::from([DiskOperation::Read]),
            delay_us: 2_000,
            ..DiskFaultState::default()
        },
        DiskFaultState { bytes_per_s: NonZeroU64::new(64 << 10), ..DiskFaultState::default() },
        DiskFaultState {
            misdirects: Some(MisdirectedWritesFault { seed: 3, every: NonZeroU32::MIN }),
            ..DiskFaultState::default()
        },
    ]
}

/// Opens a probe that reaches the disk through the calling thread's mount namespace.
fn open_probe(machine: &DiskFixture, stamp: u64) -> DiskProbe {
    let thread = u32::try_from(rustix::thread::gettid().as_raw_nonzero().get()).unwrap();
    DiskProbe::open("n1", thread, &machine.mount, &machine.disk, stamp).unwrap()
}

#[test]
fn detects_each_disk_fault_and_its_heal_without_false_positives() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let healthy = DiskFaultState::default();
        for (number, faults) in fault_states().into_iter().enumerate() {
            let stamp = 10 * number as u64;
            let before = open_probe(machine, stamp);
            before.prepare().unwrap();
            assert!(before.verify_faults(&healthy, &healthy).unwrap().ok);
            assert!(
                !before.verify_faults(&faults, &healthy).unwrap().ok,
                "{faults:?} is not there"
            );
            machine.disk.set_faults(faults.clone());
            let during = open_probe(machine, stamp + 1).verify_faults(&faults, &healthy).unwrap();
            assert!(during.ok, "{faults:?}: {}", during.said);
            assert!(
                open_probe(machine, stamp + 2)
                    .verify_faults(&healthy, &faults)
                    .map_or(true, |report| !report.ok),
                "{faults:?} is not gone"
            );
            machine.disk.set_faults(healthy.clone());
            let after = open_probe(machine, stamp + 3).verify_faults(&healthy, &faults).unwrap();
            assert!(after.ok, "{faults:?}: {}", after.said);
        }
    });
}

/// Returns the fault states that reject writes but neither lie about fsync nor add a delay.
fn write_rejecting_states() -> Vec<DiskFaultState> {
    fault_states()
        .into_iter()
        .filter(|faults| faults.refuses_writes() && !faults.ignores_syncs() && faults.delay_us == 0)
        .collect()
}

#[test]
#[ignore = "waits for a slow disk for a long time"]
fn detects_slowness_and_its_heal_on_a_disk_that_rejects_writes() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let healthy = DiskFaultState::default();
        let slow = |refuses: &DiskFaultState, rate| match rate {
            true => DiskFaultState { bytes_per_s: NonZeroU64::new(256 << 10), ..refuses.clone() },
            false => DiskFaultState { delay_us: 30_000, ..refuses.clone() },
        };
        let pairs = write_rejecting_states()
            .into_iter()
            .flat_map(|refuses| [false, true].map(|rate| (refuses.clone(), slow(&refuses, rate))));
        for (number, (refuses, both)) in pairs.enumerate() {
            let stamp = 10 * number as u64;
            machine.disk.set_faults(healthy.clone());
            open_probe(machine, stamp).prepare().unwrap();
            machine.disk.set_faults(refuses.clone());
            let none = open_probe(machine, stamp + 1).verify_faults(&both, &refuses).unwrap();
            assert!(!none.ok, "{both:?} is not slow: {}", none.said);
            machine.disk.set_faults(both.clone());
            let during = open_probe(machine, stamp + 2).verify_faults(&both, &refuses).unwrap();
            assert!(during.ok && during.said.contains("a read"), "{both:?}: {}", during.said);
            let still = open_probe(machine, stamp + 3).verify_faults(&refuses, &both).unwrap();
            assert!(!still.ok, "{both:?} is slow still: {}", still.said);
            machine.disk.set_faults(refuses.clone());
            let after = open_probe(machine, stamp + 4).verify_faults(&refuses, &both).unwrap();
            assert!(after.ok, "{both:?}: {}", after.said);
        }
    });
}

#[test]
fn healing_a_slow_disk_releases_pending_writes() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let hours = [
            DiskFaultState { bytes_per_s: NonZeroU64::new(1), ..DiskFaultState::default() },
            DiskFaultState { delay_us: 3_600_000_000, ..DiskFaultState::default() },
        ];
        for slow in hours {
            let path = machine.path("log");
            std::fs::write(&path, b"there").unwrap();
            machine.disk.set_faults(slow);
            let (begun, writes) = std::sync::mpsc::channel();
            let writer = std::thread::spawn(move || {
                begun.send(nix::unistd::gettid()).unwrap();
                let mut file = std::fs::OpenOptions::new().append(true).open(path).unwrap();
                file.write_all(&[7; 8_192]).unwrap();
            });
            let waits_in = format!("/proc/self/task/{}/wchan", writes.recv().unwrap());
            while !std::fs::read_to_string(&waits_in).unwrap().contains("request_wait_answer") {
                std::thread::yield_now();
            }
            machine.disk.set_faults(DiskFaultState::default());
            writer.join().unwrap();
            assert_eq!(crate::machine::read(&machine.path("log")).len(), 5 + 8_192);
        }
    });
}

#[test]
#[ignore = "waits for a slow disk for a long time"]
fn detects_whether_one_of_two_slow_disk_faults_is_healed() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let slow = |delay_ms: u64, kib_per_s: u64| DiskFaultState {
            delay_us: delay_ms * 1_000,
            bytes_per_s: NonZeroU64::new(kib_per_s << 10),
            ..DiskFaultState::default()
        };
        let pairs = [
            (slow(200, 0), slow(90, 0)),
            (slow(0, 4), slow(0, 10)),
            (slow(80, 8), slow(0, 8)),
            (slow(90, 8), slow(90, 0)),
        ];
        for (number, (both, one)) in pairs.into_iter().enumerate() {
            let stamp = 10 * number as u64;
            machine.disk.set_faults(DiskFaultState::default());
            open_probe(machine, stamp).prepare().unwrap();
            machine.disk.set_faults(both.clone());
            let during = open_probe(machine, stamp + 1).verify_faults(&both, &one).unwrap();
            assert!(during.ok, "{both:?}: {}", during.said);
            let still = open_probe(machine, stamp + 2).verify_faults(&one, &both).unwrap();
            assert!(!still.ok, "all of {both:?} is there still: {}", still.said);
            machine.disk.set_faults(one.clone());
            let after = open_probe(machine, stamp + 3).verify_faults(&one, &both).unwrap();
            assert!(after.ok, "{one:?} is left: {}", after.said);
            machine.disk.set_faults(DiskFaultState::default());
            let gone = open_probe(machine, stamp + 4).verify_faults(&one, &both).unwrap();
            assert!(!gone.ok, "nothing is left: {}", gone.said);
        }
    });
}

#[test]
fn a_power_cut_can_be_verified_unless_the_fault_state_hides_it() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        for (number, faults) in fault_states().into_iter().enumerate() {
            let stamp = 10 * number as u64;
            machine.disk.set_faults(DiskFaultState::default());
            open_probe(machine, stamp).prepare().unwrap();
            machine.disk.set_faults(faults.clone());
            let markers = open_probe(machine, stamp + 1).prepare_power_cut();
            let proved = markers.is_ok_and(|markers| {
                markers.cut_power(PowerCut::Clean, faults.ignores_syncs()).unwrap().ok
            });
            // The probe may still overwrite its markers on a full disk, if only reads or directory
            // operations fail, or if a misdirected write lands correctly by chance. Nothing relies on that.
            let may_be_written =
                faults.full || !faults.broken.is_empty() || faults.misdirects.is_some();
            assert!(
                proved != faults.prevents_power_cut_verification() || (proved && may_be_written),
                "{faults:?}: {proved}"
            );
            machine.disk.set_faults(DiskFaultState::default());
            machine.cut_power(PowerCut::Clean);
        }
    });
}

#[test]
fn detects_what_a_power_cut_lost_and_what_it_kept() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        for (stamp, cut) in [(1, PowerCut::Clean), (2, PowerCut::Torn(5)), (3, PowerCut::Clean)] {
            let markers = open_probe(machine, stamp).prepare_power_cut().unwrap();
            let report = markers.cut_power(cut, false).unwrap();
            assert!(report.ok && report.said.starts_with("synced bytes are intact"), "{report:?}");
            machine.cut_power(PowerCut::Clean);
        }
    });
}

#[test]
fn a_power_cut_after_a_lying_fsync_is_reported_as_losing_synced_bytes() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        open_probe(machine, 1).prepare().unwrap();
        machine.disk.set_faults(DiskFaultState {
            sync: Some(SyncFault::Lies),
            ..DiskFaultState::default()
        });
        let report = open_probe(machine, 2)
            .prepare_power_cut()
            .unwrap()
            .cut_power(PowerCut::Clean, true)
            .unwrap();
        assert!(report.ok && report.said.starts_with("synced bytes are lost"), "{report:?}");
        machine.cut_power(PowerCut::Clean);
        // Verification must fail if the probe is told that fsync is honest.
        let markers = open_probe(machine, 3).prepare_power_cut().unwrap();
        assert!(!markers.cut_power(PowerCut::Clean, false).unwrap().ok);
    });
}

#[test]
fn bit_rot_needs_durable_data_reaches_readers_and_survives_power_cuts() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let rot = BitRot { seed: 11, flips: 5, file: None };
        open_probe(machine, 1).prepare().unwrap();
        let nothing = open_probe(machine, 1).inject_bit_rot(&rot).unwrap();
        assert!(
            !nothing.ok && nothing.flips.is_empty() && !machine.disk.is_damaged(),
            "{nothing:?}"
        );

        std::fs::create_dir(machine.path("db")).unwrap();
        let path = machine.path("db/log");
        let written = vec![0x77; 20_000];
        std::fs::write(&path, &written).unwrap();
        for synced in [&path, &machine.path("db"), &machine.mount] {
            std::fs::File::open(synced).unwrap().sync_all().unwrap();
        }
        // Fill the page cache, which the bit rot must then invalidate.
        assert_eq!(std::fs::read(&path).unwrap(), written);
        let mapped_before = mmap_in_child(&path);
        let report = open_probe(machine, 2).inject_bit_rot(&rot).unwrap();
        assert!(report.ok && report.flips.len() == 5 && machine.disk.is_damaged(), "{report:?}");
        let mut expected = written;
        for flip in &report.flips {
            assert_eq!(flip.file, std::path::Path::new("db/log"));
            expected[usize::try_from(flip.offset).unwrap()] ^= 1 << flip.bit;
        }
        assert_eq!(std::fs::read(&path).unwrap(), expected);
        assert_eq!(mapped_before(), expected, "a mapping sees it, too");
        machine.cut_power(PowerCut::Clean);
        assert_eq!(std::fs::read(&path).unwrap(), expected, "it is the disk's");
    });
}

/// Maps `path` in a child process and returns a closure that reads the mapping.
fn mmap_in_child(path: &std::path::Path) -> impl FnOnce() -> Vec<u8> {
    use std::io::{Read, Write};
    let program = "import mmap,sys\nf=open(sys.argv[1],'rb')\nm=mmap.mmap(f.fileno(),0,prot=mmap.PROT_READ)\n\
        n=len(m[:])\nsys.stdin.read(1)\nsys.stdout.buffer.write(m[:n])";
    let mut command = std::process::Command::new("python3");
    let pipes = command.args(["-c", program]).arg(path);
    let child =
        pipes.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped()).spawn();
    let path = path.to_owned();
    move || {
        // Fall back to an ordinary read if Python is not installed.
        let Ok(mut child) = child else {
            return std::fs::read(path).unwrap();
        };
        child.stdin.take().unwrap().write_all(b"x").unwrap();
        let mut bytes = Vec::new();
        child.stdout.take().unwrap().read_to_end(&mut bytes).unwrap();
        child.wait().unwrap();
        bytes
    }
}

#[test]
fn a_misdirected_write_damages_another_range_and_not_its_destination() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let (path, other) = (machine.path("log"), machine.path("other"));
        std::fs::write(&path, vec![1; 8_192]).unwrap();
        std::fs::write(&other, vec![2; 8_192]).unwrap();
        for synced in [&path, &other, &machine.mount] {
            std::fs::File::open(synced).unwrap().sync_all().unwrap();
        }
        machine.disk.set_faults(DiskFaultState {
            misdirects: Some(MisdirectedWritesFault {
                seed: 8,
                every: NonZeroU32::new(2).unwrap(),
            }),
            ..DiskFaultState::default()
        });
        let append = |byte: u8| {
            use std::io::Write;
            let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
            file.write_all(&[byte; 512]).unwrap();
            file.sync_all().unwrap();
        };
        append(9);
        append(7);
        machine.disk.set_faults(DiskFaultState::default());
        assert_eq!(
            (machine.disk.take_misdirected_write_count(), machine.disk.is_damaged()),
            (1, true)
        );
        let bytes = [
            machine.disk.durable_bytes("log".as_ref()),
            machine.disk.durable_bytes("other".as_ref()),
        ];
        let [log, other] = bytes.map(|bytes| bytes.unwrap().unwrap());
        assert_eq!(log.len(), 9_216, "the file is as long as its writer thinks");
        assert_eq!(
            (&log[8_192..8_704], &log[8_704..]),
            (&[0; 512][..], &[7; 512][..]),
            "the second write arrived"
        );
        let count_bytes =
            |byte: u8| log[..8_192].iter().chain(&other).filter(|has| **has == byte).count();
        assert_eq!(
            (count_bytes(9), count_bytes(1) + count_bytes(2)),
            (512, 15_872),
            "the first one stands in another's place"
        );
        machine.cut_power(PowerCut::Clean);
        assert_eq!(std::fs::read(&path).unwrap(), log);
    });
}

#[test]
fn a_full_disk_accepts_writes_again_after_a_file_is_removed() {
    with_disk(DurabilityRules::PosixStrict, WriteCaching::Through, |machine| {
        let (path, ballast) = (machine.path("log"), machine.path("ballast"));
        std::fs::write(&path, b"log").unwrap();
        std::fs::write(&ballast, vec![5; 20_000]).unwrap();
        machine.disk.set_faults(DiskFaultState { packed: true, ..DiskFaultState::default() });
        let errno =
            |result: std::io::Result<()>| result.err().and_then(|error| error.raw_os_error());
        assert_eq!(errno(std::fs::write(machine.path("new"), b"")), Some(libc::ENOSPC));
        let overwrite = |bytes: &[u8]| {
            use std::os::unix::fs::FileExt;
            std::fs::OpenOptions::new()
                .write(true)
                .open(&path)
                .and_then(|file| file.write_all_at(bytes, 0))
        };
        assert_eq!(
            errno(overwrite(b"LOG")),
            Some(libc::ENOSPC),
            "even what replaces bytes needs room"
        );
        assert_eq!(
            (std::fs::read(&path).unwrap(), machine.disk.free_bytes()),
            (b"log".to_vec(), Some(0))
        );
        std::fs::remove_file(&ballast).unwrap();
        std::fs::File::open(&machine.mount).unwrap().sync_all().unwrap();
        assert_eq!(machine.disk.free_bytes(), Some(6 * 4_096));
        assert_eq!(errno(overwrite(b"LOG")), None);
        // The kernel may split a write, and a part that replaces bytes gives its room back.
        let append = |bytes: &[u8]| {
            use std::io::Write;
            let file = std::fs::OpenOptions::new().append(true).open(&path);
            file.and_then(|mut file| file.write_all(bytes))
        };
        assert_eq!(errno(overwrite(&[3; 4_096])), None);
        let too_much = [3; 6 * 4_096 + 1];
        assert_eq!(errno(append(&too_much)), Some(libc::ENOSPC), "but no more than there is");
    });
}
