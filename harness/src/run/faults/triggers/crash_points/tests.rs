//! Tests of the order in which crash points are tried.

use super::*;

const LOG: [(FileAction, &str); 2] = [(FileAction::Write, "wal/1"), (FileAction::Sync, "wal/1")];

/// A compaction that syncs its snapshot too late.
const SNAPSHOT: [(FileAction, &str); 4] = [
    (FileAction::Write, "next"),
    (FileAction::Rename, "snap/1"),
    (FileAction::Remove, "wal/0"),
    (FileAction::Sync, "snap/1"),
];

/// A selector with a millisecond clock.
struct SelectorFixture {
    selector: CrashPointSelector,
    origin: Instant,
    ms: u64,
}

impl SelectorFixture {
    /// Returns a fixture in which a leader has been repeating `operations` for two seconds.
    fn with_busy_leader(operations: &[(FileAction, &str)]) -> SelectorFixture {
        let origin = Instant::now();
        let mut fixture =
            SelectorFixture { selector: CrashPointSelector::default(), origin, ms: 2_000 };
        fixture.selector.begin_service(origin);
        for (ms, (act, file)) in (0..2_000).step_by(5).zip(operations.iter().cycle()) {
            fixture.record(ms, *act, file);
        }
        fixture
    }

    fn at(&self, ms: u64) -> Instant {
        self.origin + Duration::from_millis(ms)
    }

    fn record(&mut self, ms: u64, act: FileAction, file: &str) -> CrashPoint {
        self.selector.record_file_operation(self.at(ms), ("n1", act, Path::new(file)), Some("n1"))
    }

    fn power_failure(&self, reach: CrashReach, armed_for_ms: u64) -> CrashRequest {
        let (armed_at, deadline) = (self.at(self.ms), self.at(self.ms + armed_for_ms));
        CrashRequest { cuts_power: true, reach, nodes: Vec::new(), armed_at, deadline, sweep: None }
    }

    fn kill(&self) -> CrashRequest {
        CrashRequest { cuts_power: false, ..self.power_failure(CrashReach::Some, 9_000) }
    }

    /// Repeats `operations` until the selector chooses one or the request expires.
    fn next_choice(
        &mut self,
        request: &CrashRequest,
        operations: &[(FileAction, &str)],
    ) -> Option<(CrashPoint, CrashChoice)> {
        for (act, file) in operations.iter().cycle() {
            self.ms += 5;
            let (point, now) = (self.record(self.ms, *act, file), self.at(self.ms));
            if now >= request.deadline {
                break;
            }
            if let Some(choice) = self.selector.choose(now, &point, request) {
                return Some((point, choice));
            }
        }
        None
    }

    /// Crashes at the next chosen operation. Returns its site, and whether all nodes were hit.
    fn crash(
        &mut self,
        request: CrashRequest,
        operations: &[(FileAction, &str)],
    ) -> Option<(String, bool)> {
        let (point, choice) = self.next_choice(&request, operations)?;
        let effect =
            if request.cuts_power { CrashEffect::PowerFailure } else { CrashEffect::Other };
        self.selector.record_try(&point, choice, effect);
        self.selector.record_node_down("n1");
        Some((point.site, choice.hits_all))
    }

    fn cut_power(&mut self, operations: &[(FileAction, &str)]) -> Option<(String, bool)> {
        self.crash(self.power_failure(CrashReach::AllAtNewSyncs, 9_000), operations)
    }
}

#[test]
fn numbers_in_file_names_are_masked() {
    let pattern = |path: &str| file_pattern(Path::new(path));
    assert_eq!(pattern("member/wal/0000000000000001-0000000000000a12.wal"), "member/wal/#.wal");
    assert_eq!(pattern("member/snap/db"), "member/snap/db");
    assert_eq!(pattern("pg_wal/000000010000000000000001"), "pg_wal/#");
    assert_eq!(
        [pattern("log"), pattern("."), pattern("")],
        ["log", "the data directory", "the whole disk"]
    );
}

#[test]
fn a_point_names_operation_file_role_and_count_since_an_event() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG);
    let mut name = |ms, act, file| fixture.record(ms, act, file).to_string();
    assert_eq!(name(2_000, FileAction::Write, "wal/1"), "write of wal/# of the leader");
    assert_eq!(name(2_001, FileAction::Rename, "snap/7"), "rename to snap/# of the leader");
    for count in 1..=POINTS_PER_PHASE {
        let expected =
            format!("sync of wal/# of the leader, file operation {count} after a compaction");
        assert_eq!(name(2_002, FileAction::Sync, "wal/2"), expected);
    }
    assert_eq!(name(2_003, FileAction::Sync, "wal/2"), "sync of wal/# of the leader");
    let elected = fixture.selector.record_file_operation(
        fixture.at(4_000),
        ("n1", FileAction::Sync, Path::new("vote")),
        Some("n2"),
    );
    assert_eq!(
        elected.to_string(),
        "sync of vote of a follower, file operation 1 after an election"
    );
}

#[test]
fn neither_a_kill_nor_a_skipped_fault_uses_up_the_try_of_a_power_failure() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG);
    for _ in 0..4 {
        assert!(fixture.crash(fixture.kill(), &LOG).is_some());
    }
    for _skipped in 0..2 {
        let (request, armed_ms) = (fixture.power_failure(CrashReach::Some, 9_000), fixture.ms);
        let (point, _) = fixture.next_choice(&request, &LOG).unwrap();
        assert_eq!((point.site.as_str(), fixture.ms - armed_ms), ("sync of wal/#", 10));
    }
}

#[test]
fn the_first_try_of_each_sync_hits_all_nodes_and_precedes_the_operations_before_it() {
    for was_seen_before in [false, true] {
        let cycle = [LOG.repeat(100), SNAPSHOT.to_vec()].concat();
        let mut fixture =
            SelectorFixture::with_busy_leader(if was_seen_before { &cycle } else { &LOG });
        assert_eq!(fixture.cut_power(&LOG), Some(("sync of wal/#".into(), true)));
        let next = if was_seen_before { &cycle[..] } else { &SNAPSHOT };
        assert_eq!(fixture.cut_power(next), Some(("sync of snap/#".into(), true)));
        assert_eq!(fixture.cut_power(&LOG), Some(("write of wal/#".into(), false)));
    }
}

#[test]
fn each_sync_of_a_compaction_is_tried_before_any_is_repeated() {
    let cycle = [LOG.repeat(100), vec![(FileAction::Sync, "."), SNAPSHOT[3]]].concat();
    let mut fixture = SelectorFixture::with_busy_leader(&cycle);
    let sites = [(); 3].map(|()| fixture.cut_power(&cycle).unwrap().0);
    assert_eq!(sites, ["sync of wal/#", "sync of the data directory", "sync of snap/#"]);
}

#[test]
fn a_crash_of_all_nodes_prefers_a_sync_that_the_other_nodes_have_not_performed() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG);
    let request = fixture.power_failure(CrashReach::All, 9_000);
    let mut is_chosen_after = |ms: u64, act: FileAction| {
        let now = fixture.at(ms);
        fixture.selector.record_file_operation(now, ("n2", act, Path::new("wal/1")), Some("n1"));
        let point = fixture.record(ms, FileAction::Sync, "wal/1");
        fixture.selector.choose(now, &point, &request).is_some()
    };
    assert!(!is_chosen_after(2_010, FileAction::Sync));
    assert!(is_chosen_after(2_020, FileAction::Write));
    assert!(is_chosen_after(2_300, FileAction::Sync), "the better moment may never come");
}

#[test]
fn a_crash_of_all_nodes_skips_a_periodic_sync_that_a_peer_has_just_performed() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG[..1]);
    let of_peer = ("n2", FileAction::Sync, Path::new("wal/1"));
    fixture.selector.record_file_operation(fixture.at(1_999), of_peer, Some("n1"));
    let request = fixture.power_failure(CrashReach::All, 9_000);
    let is_chosen = [2_010, 2_300].map(|ms| {
        let point = fixture.record(ms, FileAction::Sync, "wal/1");
        fixture.selector.choose(fixture.at(ms), &point, &request).is_some()
    });
    assert_eq!(is_chosen, [false, true]);
}

#[test]
fn a_sync_that_does_not_recur_delays_only_one_crash() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG);
    fixture.record(2_000, FileAction::Sync, "once");
    for _ in 0..10 {
        assert!(fixture.cut_power(&LOG).is_some());
    }
    assert!((4_000..6_000).contains(&fixture.ms), "{}", fixture.ms);
}

#[test]
fn a_crash_that_is_armed_briefly_always_finds_a_point() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG);
    fixture.record(2_000, FileAction::Sync, "once");
    for _ in 0..20 {
        let crash = fixture.crash(fixture.power_failure(CrashReach::All, 500), &LOG);
        assert!(crash.is_some_and(|(_, hits_all)| hits_all));
    }
}

#[test]
fn kills_try_every_site_before_any_repeats() {
    let rewrite = [
        (FileAction::Write, "next"),
        (FileAction::Sync, "next"),
        (FileAction::Rename, "data"),
        (FileAction::Sync, "."),
    ];
    for down_ms in (0..5_000).step_by(130) {
        let mut fixture = SelectorFixture::with_busy_leader(&rewrite);
        let mut sites = BTreeSet::new();
        for _ in 0..4 {
            sites.extend(fixture.crash(fixture.kill(), &rewrite));
            fixture.ms += down_ms;
        }
        assert_eq!(sites.len(), 4, "down for {down_ms} ms: {sites:?}");
    }
}

#[test]
fn a_recovering_store_is_crashed_at_most_once_before_it_serves_again() {
    let mut fixture = SelectorFixture::with_busy_leader(&LOG);
    assert!(fixture.cut_power(&LOG).is_some());
    fixture.selector.begin_recovery(fixture.at(fixture.ms));
    assert_eq!(fixture.cut_power(&LOG), None);
    let is_crashed =
        ["a", "b", "c"].map(|file| fixture.cut_power(&[(FileAction::Sync, file)]).is_some());
    assert_eq!(is_crashed, [true, false, false]);
    fixture.selector.begin_service(fixture.at(fixture.ms));
    assert!(fixture.cut_power(&LOG).is_some());
}
