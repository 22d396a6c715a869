//! Tests each durability rule in both directions: what a sync keeps, and what is lost without it.

use std::collections::BTreeSet;
use std::ffi::OsStr;

use super::lockstep::DiskAndModel;
use crate::disk::inode::InodeKind;
use crate::disk::names::ROOT;
use crate::disk::{DurabilityRules, PowerCut};

const ALL_RULES: [DurabilityRules; 2] =
    [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered];

#[test]
fn a_synced_byte_survives_and_one_that_is_not_does_not() {
    for rules in ALL_RULES {
        let mut pair = DiskAndModel::new(rules);
        let ino = pair.create((ROOT, "a"));
        pair.write(ino, 0, 40, 1);
        pair.sync_file(ino);
        pair.sync_directory(ROOT);
        pair.write(ino, 8, 4, 2);
        pair.write(ino, 40, 4, 3);
        let (_, contents) = pair.cut_power(PowerCut::Clean);
        assert_eq!(contents[&ino], vec![1; 40], "{rules:?}");
    }
}

#[test]
fn a_name_needs_a_sync_of_its_directory_by_posix_and_none_by_ext4() {
    for (rules, survives) in
        [(DurabilityRules::PosixStrict, false), (DurabilityRules::Ext4Ordered, true)]
    {
        let mut pair = DiskAndModel::new(rules);
        let ino = pair.create((ROOT, "a"));
        pair.write(ino, 0, 4, 1);
        pair.sync_file(ino);
        assert_eq!(pair.cut_power(PowerCut::Clean).0.contains_key(&(ROOT, "a")), survives);
    }
}

#[test]
fn a_lost_directory_is_reported_instead_of_its_synced_files() {
    let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
    let dir = pair.make_directory((ROOT, "d"));
    for slot in [(dir, "a"), (dir, "b"), (ROOT, "c")] {
        let ino = pair.create(slot);
        pair.write(ino, 0, 4, 1);
        pair.sync_file(ino);
    }
    pair.sync_directory(dir);
    pair.disk.lose_power(PowerCut::Clean).unwrap();
    let lost: BTreeSet<_> = pair.disk.lost_files.iter().map(|it| (&*it.path, it.bytes)).collect();
    assert_eq!(lost, [("c", 512), ("d/", 1_024)].into());
}

#[test]
fn the_probe_makes_nothing_of_the_node_durable() {
    for rules in [DurabilityRules::PosixStrict, DurabilityRules::Ext4Ordered] {
        let disk = &mut DiskAndModel::new(rules).disk;
        let (probe_file, kind) = (crate::disk::probe::FILE, crate::disk::inode::InodeKind::File);
        disk.create(ROOT, "log".as_ref(), kind.clone(), 0o644).unwrap();
        let modified = disk.inode(ROOT).unwrap().modified;
        let probe = disk.create(ROOT, probe_file.as_ref(), kind, 0o644).unwrap();
        for ino in [probe, ROOT] {
            disk.sync_for_probe(ino, false).unwrap();
        }
        assert!(disk.durable_bytes(probe_file.as_ref()).unwrap().is_some());
        assert_eq!(disk.durable_bytes("log".as_ref()).unwrap(), None, "{rules:?}");
        assert_eq!(disk.inode(ROOT).unwrap().modified, modified);
    }
}

/// ext4 waits only for the transaction that last changed the inode (`ext4_fsync_journal`).
#[test]
fn an_fsync_of_what_did_not_change_makes_no_other_name_durable_by_ext4() {
    for (changed, survives) in [(false, false), (true, true)] {
        let mut pair = DiskAndModel::new(DurabilityRules::Ext4Ordered);
        let subdir = pair.make_directory((ROOT, "d"));
        let old = pair.create((ROOT, "a"));
        pair.write(old, 0, 4, 1);
        pair.sync_file(old);
        pair.create((ROOT, "b"));
        if changed {
            pair.write(old, 0, 4, 2);
        }
        pair.sync_file(old);
        pair.sync_directory(subdir);
        assert_eq!(pair.cut_power(PowerCut::Clean).0.contains_key(&(ROOT, "b")), survives);
    }
}

#[test]
fn an_fsync_after_an_fdatasync_still_commits_the_ext4_journal() {
    let mut pair = DiskAndModel::new(DurabilityRules::Ext4Ordered);
    let old = pair.create((ROOT, "a"));
    pair.write(old, 0, 4, 1);
    pair.sync_file(old);
    pair.create((ROOT, "b"));
    pair.disk.write(old, 0, &[2; 4]).unwrap();
    pair.disk.sync(old, true).unwrap();
    assert_eq!(pair.disk.durable_bytes("b".as_ref()).unwrap(), None, "fdatasync needs no journal");
    pair.disk.sync(old, false).unwrap();
    assert!(pair.disk.durable_bytes("b".as_ref()).unwrap().is_some(), "its time has changed");
}

#[test]
fn an_unlinked_file_comes_back_until_its_directory_is_synced() {
    for synced in [false, true] {
        let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
        let ino = pair.create((ROOT, "a"));
        pair.write(ino, 0, 4, 1);
        pair.sync_file(ino);
        pair.sync_directory(ROOT);
        pair.unlink((ROOT, "a"));
        if synced {
            pair.sync_directory(ROOT);
        }
        assert_eq!(pair.cut_power(PowerCut::Clean).1.contains_key(&ino), !synced);
    }
}

/// Replaces `a` by write and rename but omits the fsync of the new file, then cuts the power and
/// returns the contents of `a`.
fn replace_without_fsync(rules: DurabilityRules) -> Vec<u8> {
    let mut pair = DiskAndModel::new(rules);
    let old = pair.create((ROOT, "a"));
    pair.write(old, 0, 4, 1);
    pair.sync_file(old);
    pair.sync_directory(ROOT);
    let new = pair.create((ROOT, "b"));
    pair.write(new, 0, 4, 2);
    pair.rename((ROOT, "b"), (ROOT, "a"));
    pair.sync_directory(ROOT);
    let (tree, contents) = pair.cut_power(PowerCut::Clean);
    contents[&tree[&(ROOT, "a")]].clone()
}

#[test]
fn a_file_renamed_over_another_may_be_empty_by_posix_and_never_by_ext4() {
    assert_eq!(replace_without_fsync(DurabilityRules::PosixStrict), Vec::<u8>::new());
    assert_eq!(replace_without_fsync(DurabilityRules::Ext4Ordered), vec![2; 4]);
}

#[test]
fn a_rename_is_atomic_whichever_directory_is_synced() {
    for synced in [ROOT, 0] {
        let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
        let subdir = pair.make_directory((ROOT, "d"));
        let ino = pair.create((ROOT, "a"));
        pair.sync_directory(ROOT);
        pair.rename((ROOT, "a"), (subdir, "b"));
        pair.sync_directory(if synced == ROOT { ROOT } else { subdir });
        let (tree, _) = pair.cut_power(PowerCut::Clean);
        assert_eq!((tree.get(&(ROOT, "a")), tree.get(&(subdir, "b"))), (None, Some(&ino)));
    }
}

#[test]
fn an_fsync_that_lies_loses_what_an_honest_one_keeps() {
    for (lies, kept) in [(true, vec![]), (false, vec![1; 4])] {
        let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
        let ino = pair.create((ROOT, "a"));
        pair.sync_directory(ROOT);
        pair.write(ino, 0, 4, 1);
        pair.disk.ignores_syncs = lies;
        pair.disk.sync(ino, false).unwrap();
        pair.disk.lose_power(PowerCut::Clean).unwrap();
        assert_eq!(pair.read(ino), kept);
    }
}

#[test]
fn a_failed_fsync_drops_its_pages_even_from_a_later_one_that_succeeds() {
    let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
    let ino = pair.create((ROOT, "a"));
    pair.sync_directory(ROOT);
    pair.write(ino, 0, 4, 1);
    assert!(pair.disk.simulate_failed_fsync(ino), "there is something to fail for");
    assert!(!pair.disk.simulate_failed_fsync(ino), "its pages are clean now");
    pair.write(ino, 32, 4, 2);
    pair.disk.sync(ino, false).unwrap();
    assert_eq!(
        pair.disk.durable_bytes("a".as_ref()).unwrap().unwrap()[..512],
        [0; 512],
        "the sync after it has not brought it back"
    );
    pair.disk.lose_power(PowerCut::Torn(3)).unwrap();
    let left = pair.read(ino);
    assert_eq!((&left[..4], &left[32..]), (&[0; 4][..], &[2; 4][..]));
}

#[test]
fn a_page_dropped_by_a_failed_fsync_reads_as_its_durable_contents() {
    let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
    let ino = pair.create((ROOT, "a"));
    pair.sync_directory(ROOT);
    pair.write(ino, 0, 36, 1);
    pair.sync_file(ino);
    pair.write(ino, 4, 60, 2);
    assert!(pair.disk.simulate_failed_fsync(ino));
    // Any read that reaches the disk has missed the page cache.
    let expected: Vec<u8> = [vec![1; 36], vec![0; 28]].concat();
    assert_eq!(pair.read(ino), expected);
    pair.disk.lose_power(PowerCut::Torn(1)).unwrap();
    assert_eq!(pair.read(ino)[..36], [1; 36]);
}

#[test]
fn a_page_that_is_written_again_after_a_failed_fsync_can_become_durable() {
    let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
    let ino = pair.create((ROOT, "a"));
    pair.sync_directory(ROOT);
    pair.write(ino, 0, 4, 1);
    assert!(pair.disk.simulate_failed_fsync(ino));
    pair.write(ino, 0, 4, 3);
    pair.disk.sync(ino, true).unwrap();
    pair.disk.lose_power(PowerCut::Clean).unwrap();
    assert_eq!(pair.read(ino), vec![3; 4]);
}

#[test]
fn torn_cuts_leave_every_state_of_two_sectors() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
        let ino = pair.create((ROOT, "a"));
        pair.write(ino, 0, 8, 1);
        pair.sync_file(ino);
        pair.sync_directory(ROOT);
        pair.write(ino, 0, 8, 2);
        let (_, contents) = pair.cut_power(PowerCut::Torn(seed));
        seen.insert((contents[&ino][0], contents[&ino][4]));
    }
    assert_eq!(seen, BTreeSet::from([(1, 1), (1, 2), (2, 1), (2, 2)]));
}

#[test]
fn most_torn_cuts_tear_a_small_write() {
    let is_torn = |seed: &u64| {
        let mut pair = DiskAndModel::new(DurabilityRules::Ext4Ordered);
        let ino = pair.create((ROOT, "a"));
        pair.write(ino, 0, 32, 1);
        pair.sync_file(ino);
        pair.write(ino, 0, 4, 2);
        assert!(!pair.disk.has_tearable_write());
        pair.write(ino, 4, 4, 2);
        assert!(pair.disk.has_tearable_write());
        let (_, contents) = pair.cut_power(PowerCut::Torn(*seed));
        contents[&ino][0] != contents[&ino][4]
    };
    assert!((0..100).filter(is_torn).count() >= 75);
}

#[test]
fn blocks_that_lengthen_a_file_of_ext4_are_never_torn() {
    for seed in 0..200 {
        let mut pair = DiskAndModel::new(DurabilityRules::Ext4Ordered);
        let ino = pair.create((ROOT, "a"));
        pair.sync_directory(ROOT);
        pair.write(ino, 0, 32, 2);
        let (_, contents) = pair.cut_power(PowerCut::Torn(seed));
        assert!(contents[&ino].is_empty() || contents[&ino] == vec![2; 32], "{contents:?}");
    }
}

#[test]
fn an_unlinked_file_stays_readable_until_it_is_closed() {
    let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
    let ino = pair.create((ROOT, "a"));
    pair.disk.open_inode(ino).unwrap();
    pair.write(ino, 0, 4, 1);
    pair.unlink((ROOT, "a"));
    pair.sync_directory(ROOT);
    assert_eq!(pair.read(ino), vec![1; 4]);
    pair.disk.close(ino);
    assert!(pair.disk.inode(ino).is_err());
}

#[test]
fn refuses_what_a_file_system_refuses() {
    let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
    let subdir = pair.make_directory((ROOT, "d"));
    pair.create((subdir, "a"));
    let refused = |result: std::io::Result<()>, number: i32| {
        assert_eq!(result.unwrap_err().raw_os_error(), Some(number))
    };
    let name = OsStr::new;
    refused(pair.disk.remove(ROOT, name("d"), true), libc::ENOTEMPTY);
    refused(pair.disk.remove(ROOT, name("d"), false), libc::EISDIR);
    refused(pair.disk.remove(subdir, name("a"), true), libc::ENOTDIR);
    refused(pair.disk.remove(ROOT, name("x"), false), libc::ENOENT);
    refused(pair.disk.rename((ROOT, name("d")), (subdir, name("e")), true), libc::EINVAL);
    refused(pair.disk.create(ROOT, name("d"), InodeKind::File, 0o644).map(drop), libc::EEXIST);
    refused(pair.disk.link(subdir, ROOT, name("e")), libc::EPERM);
}

#[test]
fn the_durable_bytes_of_a_file_are_what_a_clean_cut_leaves() {
    for seed in 0..100u8 {
        let mut pair = DiskAndModel::new(DurabilityRules::PosixStrict);
        let ino = pair.create((ROOT, "a"));
        pair.sync_directory(ROOT);
        pair.write(ino, 0, 8 + usize::from(seed) % 40, 1);
        pair.sync_file(ino);
        pair.write(ino, usize::from(seed) / 4, 9, 2);
        if seed % 3 == 0 {
            pair.resize(ino, usize::from(seed) / 2);
        }
        let predicted = pair.disk.durable_bytes("a".as_ref()).unwrap().unwrap();
        pair.disk.lose_power(PowerCut::Clean).unwrap();
        let left = pair.read(ino);
        assert_eq!(predicted.chunks(128).map(|unit| unit[0]).collect::<Vec<_>>(), left);
    }
}
