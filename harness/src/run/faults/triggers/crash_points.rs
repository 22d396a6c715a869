//! Chooses the file operations (write, sync, rename, remove) at which nodes are crashed.
//!
//! Call sequences differ between runs, so a crash point is identified by its site (the operation
//! and the file name pattern), the node's role and, shortly after an event such as an election,
//! that event and the number of operations since. Points are discovered during the run.
//!
//! Points that follow an event are rare and brief, so a pending crash takes the least tried one at
//! once. At least every second crash first lets the store serve again, because only a serving store
//! has data to lose, and takes the least tried common point.
//!
//! One site has many rare points and a short run has few crashes, so a site is not reused until all
//! other common sites have been tried.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use squall_nemeses::disk::FileAction;
use tokio::time::Instant;

/// How long a phase lasts. A phase begins with a restart, election, membership change or
/// compaction, and file operations during it are separate crash points.
const PHASE_DURATION: Duration = Duration::from_millis(1_000);

/// Number of extra crash points per kind of file operation after an event such as an election. For
/// example, the first, second and third sync of the log after an election are three different crash
/// points.
const POINTS_PER_PHASE: u32 = 3;

/// Time that the store gets to recover after a crash. During this time a node is crashed again only
/// for a rare opportunity, such as a rename.
const RECOVERY_TIME: Duration = Duration::from_millis(2_500);

/// How long a pending crash may be postponed in the hope of reaching a crash point that has been
/// tested less.
const BETTER_POINT_WAIT: Duration = Duration::from_millis(500);

/// A crash point counts as recent for this long after a node reached it. A pending crash is
/// postponed only for recent crash points.
const RECENT_WINDOW: Duration = Duration::from_millis(1_000);

/// A kind of file operation, such as `sync of wal/#`, counts as common once it has occurred this
/// many times.
const COMMON_SITE_THRESHOLD: u64 = 20;

/// The kind of event that a node has just gone through, such as an election. A crash right after
/// such an event is tested separately from a crash during normal operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CrashPhase {
    /// The node restarted after a crash.
    Restart,
    /// The leader changed.
    Election,
    /// A membership change was requested.
    MembershipChange,
    /// The node renamed or removed a file, as snapshots and compactions do.
    Compaction,
}

/// A situation in which a node can be crashed, such as the leader's first sync of its log after an
/// election. Numbers in file names are masked, so the same point recurs in other runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CrashPoint {
    /// The operation and the file name pattern, such as `sync of wal/#`.
    site: String,
    /// Whether the node is the leader; `None` while no leader is known.
    is_leader: Option<bool>,
    /// Set if the operation comes shortly after an event such as an election. For example,
    /// `(Election, 2)` is the second operation at this `site` since an election.
    after: Option<(CrashPhase, u32)>,
    /// Whether the operation renames or removes a file, which suggests that the node is compacting
    /// its log.
    is_rename_or_removal: bool,
}

impl CrashPoint {
    fn is_rarely_reached(&self) -> bool {
        self.after.is_some() || self.is_rename_or_removal
    }
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role =
            self.is_leader.map(|leads| if leads { " of the leader" } else { " of a follower" });
        write!(formatter, "{}{}", self.site, role.unwrap_or_default())?;
        let Some((phase, count)) = self.after else { return Ok(()) };
        let event = match phase {
            CrashPhase::Restart => "the node's restart",
            CrashPhase::Election => "an election",
            CrashPhase::MembershipChange => "a membership change",
            CrashPhase::Compaction => "a compaction",
        };
        write!(formatter, ", file operation {count} after {event}")
    }
}

/// Chooses the file operation at which a node is crashed next. It counts how often each crash point
/// has been reached and tested.
#[derive(Debug, Default)]
pub(super) struct CrashPointSelector {
    tallies: BTreeMap<CrashPoint, CrashPointStats>,
    /// Statistics for each kind of file operation, such as `sync of wal/#`, summed over its crash
    /// points.
    sites: BTreeMap<String, CrashPointStats>,
    nodes: BTreeMap<String, NodeCrashContext>,
    /// The last known leader. It is kept while no leader is reported, because the nodes are not
    /// polled continuously.
    leader: Option<String>,
    /// Time at which the most recent crash was requested. The crash happens at a suitable file
    /// operation after that.
    crash_requested_at: Option<Instant>,
    /// Time of the last crash. The flag is true if the store was then still recovering from the
    /// crash before.
    last_crash: Option<(Instant, bool)>,
    /// Time at which a crashed node last restarted.
    restarted_at: Option<Instant>,
    /// Time of the most recent file operation during normal work, as opposed to during a node's
    /// restart.
    last_normal_operation_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct CrashPointStats {
    n_seen: u64,
    n_tried: u64,
    seen_at: Option<Instant>,
}

impl CrashPointStats {
    fn record_reached(&mut self, now: Instant) {
        (self.n_seen, self.seen_at) = (self.n_seen + 1, Some(now));
    }
}

#[derive(Debug, Default)]
struct NodeCrashContext {
    /// The node's most recent restart, election, membership change or compaction, and when it
    /// happened.
    event: Option<(CrashPhase, Instant)>,
    /// Number of file operations of each kind, such as `sync of wal/#`, since `event`.
    counts: BTreeMap<String, u32>,
    /// Whether the node was crashed and has performed no file operation since.
    is_crashed: bool,
}

impl NodeCrashContext {
    fn begin_phase(&mut self, now: Instant, phase: CrashPhase) {
        self.event = Some((phase, now));
        self.counts.clear();
    }

    fn phase(&self, now: Instant) -> Option<CrashPhase> {
        self.event.filter(|(_, since)| now - *since < PHASE_DURATION).map(|(phase, _)| phase)
    }
}

impl CrashPointSelector {
    /// Records that a crash is scheduled from `now` on, to happen at the next suitable crash point.
    pub(super) fn request_crash(&mut self, now: Instant) {
        self.crash_requested_at = Some(now);
    }

    /// Starts `phase` on all nodes.
    pub(super) fn begin_cluster_phase(&mut self, now: Instant, phase: CrashPhase) {
        self.nodes.values_mut().for_each(|node| node.begin_phase(now, phase));
    }

    /// Records that a node is about to perform a file operation, and returns its crash point.
    /// `leader` is set if exactly one node is known to be the leader.
    pub(super) fn record_file_operation(
        &mut self,
        now: Instant,
        (node_name, action, file): (&str, FileAction, &Path),
        leader: Option<&str>,
    ) -> CrashPoint {
        if leader.is_some() && leader != self.leader.as_deref() {
            match self.leader {
                // Points recorded before the first leader was known have no role and cannot recur.
                None => self.tallies.clear(),
                Some(_) => self.begin_cluster_phase(now, CrashPhase::Election),
            }
            self.leader = leader.map(str::to_owned);
        }
        let node = self.nodes.entry(node_name.to_owned()).or_default();
        if std::mem::take(&mut node.is_crashed) {
            node.begin_phase(now, CrashPhase::Restart);
            self.restarted_at = Some(now);
        }
        let (verb, changes_names) = match action {
            FileAction::Rename => ("rename to", true),
            FileAction::Remove => ("removal of", true),
            FileAction::Write => ("write of", false),
            _ => ("sync of", false),
        };
        let site = format!("{verb} {}", file_pattern(file));
        let after = node.phase(now).and_then(|phase| {
            let count = node.counts.entry(site.clone()).or_default();
            *count += 1;
            (*count <= POINTS_PER_PHASE).then_some((phase, *count))
        });
        // Renames and removals during a restart are clean-up, not compaction.
        if node.phase(now) != Some(CrashPhase::Restart) {
            self.last_normal_operation_at = Some(now);
            if changes_names {
                node.begin_phase(now, CrashPhase::Compaction);
            }
        }
        let leads = self.leader.as_deref().map(|leader| leader == node_name);
        let point =
            CrashPoint { site, is_leader: leads, after, is_rename_or_removal: changes_names };
        self.tallies.entry(point.clone()).or_default().record_reached(now);
        self.sites.entry(point.site.clone()).or_default().record_reached(now);
        point
    }

    /// Returns whether a pending crash should happen at `point`.
    pub(super) fn should_crash_at(&self, now: Instant, point: &CrashPoint) -> bool {
        let (Some(armed), Some(own)) = (self.crash_requested_at, self.tallies.get(point)) else {
            return false;
        };
        let is_eligible = self.is_site_eligible(&point.site);
        if point.is_rarely_reached() && is_eligible && self.may_crash_during_recovery(now, point) {
            let rare = self.tallies.iter().filter(|(other, _)| other.is_rarely_reached());
            if rare.map(|(_, tally)| tally.n_tried).min() == Some(own.n_tried) {
                return true;
            }
        }
        let ready_at = self.last_crash.map_or(armed, |(at, _)| armed.max(at + RECOVERY_TIME));
        // Time that a slow node spends starting does not count as waiting.
        let ready_at = self.restarted_at.map_or(ready_at, |at| ready_at.max(at));
        let Some(waited) = now.checked_duration_since(ready_at) else { return false };
        // Wait only for points that still occur. A store that renames on every write has no common
        // points.
        let is_recent =
            |tally: &CrashPointStats| tally.seen_at.is_some_and(|at| now - at < RECENT_WINDOW);
        let recent = || self.tallies.iter().filter(|(_, tally)| is_recent(tally));
        let first =
            recent().map(|(it, tally)| (it.is_rarely_reached(), tally.n_tried, tally.n_seen)).min();
        let Some((is_rare, n_tried, n_seen)) = first else { return true };
        match (point.is_rarely_reached(), own.n_tried) == (is_rare, n_tried) {
            _ if !is_eligible => waited > 3 * BETTER_POINT_WAIT,
            true => own.n_seen <= n_seen || waited > BETTER_POINT_WAIT,
            false => waited > 2 * BETTER_POINT_WAIT,
        }
    }

    /// Returns whether a node may be crashed at `site`, a kind of file operation such as
    /// `sync of wal/#`. A site gets a second crash only after all common sites that are still in
    /// use have had their first.
    fn is_site_eligible(&self, site: &str) -> bool {
        let Some(served) = self.last_normal_operation_at else { return true };
        let is_untried = |tally: &CrashPointStats| {
            let is_used = tally.seen_at.is_some_and(|at| at + RECENT_WINDOW > served);
            tally.n_tried == 0 && tally.n_seen >= COMMON_SITE_THRESHOLD && is_used
        };
        self.sites.get(site).is_none_or(|own| own.n_tried == 0)
            || !self.sites.values().any(is_untried)
    }

    /// Returns whether a node may be crashed while the store is still recovering from the last
    /// crash.
    ///
    /// Two such early crashes in a row are not allowed. The exception is a crash right after a
    /// membership change, because that opportunity will not come again.
    fn may_crash_during_recovery(&self, now: Instant, point: &CrashPoint) -> bool {
        let Some((at, was_early)) = self.last_crash else { return true };
        !was_early
            || (matches!(point.after, Some((CrashPhase::MembershipChange, _)))
                && now - at > PHASE_DURATION)
    }

    pub(super) fn record_crash(&mut self, now: Instant, node: &str, point: &CrashPoint) {
        self.tallies.entry(point.clone()).or_default().n_tried += 1;
        self.sites.entry(point.site.clone()).or_default().n_tried += 1;
        self.nodes.entry(node.to_owned()).or_default().is_crashed = true;
        let is_early = self.last_crash.is_some_and(|(at, _)| now - at < RECOVERY_TIME);
        self.last_crash = Some((now, is_early));
    }
}

/// Returns `file` with every word that contains a digit replaced by `#`. For example,
/// `member/wal/0001-00f2.wal` becomes `member/wal/#.wal`.
fn file_pattern(file: &Path) -> String {
    let text = file.to_string_lossy();
    match &*text {
        "" => return "the whole disk".into(),
        "." => return "the data directory".into(),
        _ => {}
    }
    let mut pattern = String::new();
    let (mut word, mut is_number) = (String::new(), false);
    for character in text.chars().chain(['/']) {
        if character.is_alphanumeric() {
            is_number |= character.is_ascii_digit();
            word.push(character);
            continue;
        }
        pattern += if is_number { "#" } else { &word };
        (word, is_number) = (String::new(), false);
        pattern.push(character);
    }
    pattern.pop();
    // Collapse adjacent numbers into one.
    while let Some(shorter) =
        ["#-#", "#_#", "#.#"].iter().find(|numbers| pattern.contains(**numbers))
    {
        pattern = pattern.replace(shorter, "#");
    }
    pattern
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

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

    /// A selector and the origin of a millisecond clock.
    struct SelectorFixture(CrashPointSelector, Instant);

    impl SelectorFixture {
        /// Returns a fixture in which a leader has been syncing its log for two seconds.
        fn with_busy_leader() -> SelectorFixture {
            let mut fixture = SelectorFixture(CrashPointSelector::default(), Instant::now());
            for ms in (0..2_000).step_by(50) {
                fixture.record(ms, FileAction::Sync, "wal/1");
            }
            fixture
        }

        fn at(&self, ms: u64) -> Instant {
            self.1 + Duration::from_millis(ms)
        }

        fn record(&mut self, ms: u64, act: FileAction, file: &str) -> CrashPoint {
            self.0.record_file_operation(self.at(ms), ("n1", act, Path::new(file)), Some("n1"))
        }

        fn should_crash_at(&self, ms: u64, point: &CrashPoint) -> bool {
            self.0.should_crash_at(self.at(ms), point)
        }
    }

    #[test]
    fn a_point_names_operation_file_role_and_count_since_an_event() {
        let mut fixture = SelectorFixture::with_busy_leader();
        let mut name = |ms, act, file| fixture.record(ms, act, file).to_string();
        assert_eq!(name(2_000, FileAction::Write, "wal/1"), "write of wal/# of the leader");
        assert_eq!(name(2_001, FileAction::Rename, "snap/7"), "rename to snap/# of the leader");
        for count in 1..=POINTS_PER_PHASE {
            let expected =
                format!("sync of wal/# of the leader, file operation {count} after a compaction");
            assert_eq!(name(2_002, FileAction::Sync, "wal/2"), expected);
        }
        assert_eq!(name(2_003, FileAction::Sync, "wal/2"), "sync of wal/# of the leader");
        let elected = fixture.0.record_file_operation(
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
    fn a_crash_prefers_the_least_frequent_common_point_for_a_limited_time() {
        let mut fixture = SelectorFixture::with_busy_leader();
        let (seldom, often) = (
            fixture.record(2_010, FileAction::Sync, "db"),
            fixture.record(2_020, FileAction::Sync, "wal/1"),
        );
        fixture.0.request_crash(fixture.at(2_020));
        assert!(fixture.should_crash_at(2_030, &seldom) && !fixture.should_crash_at(2_030, &often));
        assert!(fixture.should_crash_at(2_600, &often), "the other one does not come again");
        fixture.0.record_crash(fixture.at(2_600), "n1", &often);
        for ms in (3_000..5_200).step_by(200) {
            fixture.record(ms, FileAction::Sync, "wal/1");
            fixture.record(ms, FileAction::Sync, "db");
        }
        assert!(!fixture.should_crash_at(5_000, &seldom), "the store does not serve yet");
        assert!(
            fixture.should_crash_at(5_200, &seldom) && !fixture.should_crash_at(5_700, &often),
            "one was not tried"
        );
        assert!(fixture.should_crash_at(6_200, &often), "it never comes");
    }

    /// Returns the sites of the first `n_crashes` in a store that renames on every write. After
    /// each crash the store is down for `down_ms`, and the next crash is armed after `armed_ms`.
    fn crashed_sites(n_crashes: usize, down_ms: u64, armed_ms: u64) -> BTreeSet<String> {
        let mut fixture = SelectorFixture(CrashPointSelector::default(), Instant::now());
        let acts = [
            (FileAction::Write, "next"),
            (FileAction::Sync, "next"),
            (FileAction::Rename, "data"),
            (FileAction::Sync, "."),
        ];
        let (mut crashed, mut ms, mut arm_ms, mut index) = (Vec::new(), 0, Some(2_000), 0);
        while crashed.len() < n_crashes {
            assert!(ms < 60_000, "a crash waits for ever after {crashed:?}");
            if let Some(at_ms) = arm_ms.take_if(|at_ms| *at_ms <= ms) {
                fixture.0.request_crash(fixture.at(at_ms));
            }
            let (act, file) = acts[index % acts.len()];
            let point = fixture.record(ms, act, file);
            (ms, index) = (ms + 5, index + 1);
            if arm_ms.is_none() && fixture.should_crash_at(ms, &point) {
                fixture.0.record_crash(fixture.at(ms), "n1", &point);
                crashed.push(point.site);
                (arm_ms, ms, index) = (Some(ms + armed_ms), ms + down_ms, 0);
            }
        }
        crashed.into_iter().collect()
    }

    #[test]
    fn every_site_is_tried_before_any_repeats_however_slowly_the_store_starts() {
        for down_ms in (600..5_000).step_by(130) {
            for armed_ms in (0..5_000).step_by(170) {
                let sites = crashed_sites(4, down_ms, armed_ms);
                assert_eq!(sites.len(), 4, "down {down_ms}, armed {armed_ms}: {sites:?}");
            }
        }
    }

    #[test]
    fn a_rare_point_is_taken_at_once_but_not_twice_in_a_row() {
        let mut fixture = SelectorFixture::with_busy_leader();
        let common = fixture.record(2_000, FileAction::Sync, "wal/1");
        fixture.0.request_crash(fixture.at(2_000));
        fixture.0.record_crash(fixture.at(2_000), "n1", &common);
        let first = fixture.record(2_500, FileAction::Write, "wal/1");
        assert_eq!(
            first.to_string(),
            "write of wal/# of the leader, file operation 1 after the node's restart"
        );
        assert!(fixture.should_crash_at(2_500, &first));
        fixture.0.record_crash(fixture.at(2_500), "n1", &first);
        let second = fixture.record(3_000, FileAction::Sync, "wal/1");
        assert!(!fixture.should_crash_at(3_000, &second), "the store must serve in between");
        fixture.0.record_crash(fixture.at(6_000), "n1", &common);
        assert!(!fixture.should_crash_at(6_500, &first) && fixture.should_crash_at(6_500, &second));
    }
}
