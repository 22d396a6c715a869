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

use squall_nemeses::disk::Act;
use tokio::time::Instant;

/// How long a phase lasts after the event that starts it.
const EVENT_LASTS: Duration = Duration::from_millis(1_000);

/// Number of operations per site in a phase that count as distinct crash points.
const COUNTED: u32 = 3;

/// Time after a crash in which the store may recover; only rare points are taken meanwhile.
const SERVES_AFTER: Duration = Duration::from_millis(2_500);

/// How long a pending crash waits for a better point than those that occur.
const PATIENCE: Duration = Duration::from_millis(500);

/// A pending crash does not wait for a point that has not occurred within this time.
const COMES_WITHIN: Duration = Duration::from_millis(1_000);

/// Number of occurrences from which a site counts as common.
const USUAL_FROM: u64 = 20;

/// An event whose aftermath has crash points of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The node restarted after a crash.
    Return,
    /// The leader changed.
    Election,
    /// A membership change was requested.
    Members,
    /// The node renamed or removed a file, as snapshots and compactions do.
    Compaction,
}

/// A point in a node's file operations that can be recognised across runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    /// The operation and the file name pattern, such as `sync of wal/#`.
    site: String,
    /// Whether the node is the leader; `None` while no leader is known.
    leads: Option<bool>,
    /// The current phase, and the ordinal of this operation at its site within the phase.
    after: Option<(Phase, u32)>,
    /// Whether the operation is a rename or removal, which starts a compaction phase.
    changes_names: bool,
}

impl Point {
    fn is_rare(&self) -> bool {
        self.after.is_some() || self.changes_names
    }
}

impl fmt::Display for Point {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = self.leads.map(|leads| if leads { " of the leader" } else { " of a follower" });
        write!(formatter, "{}{}", self.site, role.unwrap_or_default())?;
        let Some((phase, count)) = self.after else { return Ok(()) };
        let event = match phase {
            Phase::Return => "the node's restart",
            Phase::Election => "an election",
            Phase::Members => "a membership change",
            Phase::Compaction => "a compaction",
        };
        write!(formatter, ", file operation {count} after {event}")
    }
}

/// Tracks the crash points observed so far and decides which one to take next.
#[derive(Debug, Default)]
pub(super) struct Points {
    tallies: BTreeMap<Point, Tally>,
    /// Counts aggregated by site.
    sites: BTreeMap<String, Tally>,
    nodes: BTreeMap<String, Node>,
    /// The last known leader. Nodes are not polled continuously, so it stays until replaced.
    leader: Option<String>,
    /// Time at which the latest crash started waiting for a point.
    armed: Option<Instant>,
    /// Time of the last crash, and whether it fell within the previous crash's recovery time.
    last_crash: Option<(Instant, bool)>,
    /// Time at which a crashed node last restarted.
    returned: Option<Instant>,
    /// Time of the last file operation that was not part of a restart.
    served: Option<Instant>,
}

#[derive(Debug, Default)]
struct Tally {
    n_seen: u64,
    n_tried: u64,
    seen_at: Option<Instant>,
}

impl Tally {
    fn see(&mut self, now: Instant) {
        (self.n_seen, self.seen_at) = (self.n_seen + 1, Some(now));
    }
}

#[derive(Debug, Default)]
struct Node {
    /// The node's latest phase and its start time.
    event: Option<(Phase, Instant)>,
    /// File operations in that phase, by site.
    counts: BTreeMap<String, u32>,
    /// Whether the node's next file operation is its first after a crash.
    is_crashed: bool,
}

impl Node {
    fn begin(&mut self, now: Instant, phase: Phase) {
        self.event = Some((phase, now));
        self.counts.clear();
    }

    fn phase(&self, now: Instant) -> Option<Phase> {
        self.event.filter(|(_, since)| now - *since < EVENT_LASTS).map(|(phase, _)| phase)
    }
}

impl Points {
    /// Records that a crash starts waiting for a point.
    pub(super) fn arm(&mut self, now: Instant) {
        self.armed = Some(now);
    }

    /// Starts `phase` on all nodes.
    pub(super) fn begin_for_all(&mut self, now: Instant, phase: Phase) {
        self.nodes.values_mut().for_each(|node| node.begin(now, phase));
    }

    /// Records that a node is about to perform a file operation, and returns its crash point.
    /// `leader` is set if exactly one node is known to be the leader.
    pub(super) fn see(
        &mut self,
        now: Instant,
        (name, act, file): (&str, Act, &Path),
        leader: Option<&str>,
    ) -> Point {
        if leader.is_some() && leader != self.leader.as_deref() {
            match self.leader {
                // Points recorded before the first leader was known have no role and cannot recur.
                None => self.tallies.clear(),
                Some(_) => self.begin_for_all(now, Phase::Election),
            }
            self.leader = leader.map(str::to_owned);
        }
        let node = self.nodes.entry(name.to_owned()).or_default();
        if std::mem::take(&mut node.is_crashed) {
            node.begin(now, Phase::Return);
            self.returned = Some(now);
        }
        let (verb, changes_names) = match act {
            Act::Rename => ("rename to", true),
            Act::Remove => ("removal of", true),
            Act::Write => ("write of", false),
            _ => ("sync of", false),
        };
        let site = format!("{verb} {}", purpose(file));
        let after = node.phase(now).and_then(|phase| {
            let count = node.counts.entry(site.clone()).or_default();
            *count += 1;
            (*count <= COUNTED).then_some((phase, *count))
        });
        // Renames and removals during a restart are clean-up, not compaction.
        if node.phase(now) != Some(Phase::Return) {
            self.served = Some(now);
            if changes_names {
                node.begin(now, Phase::Compaction);
            }
        }
        let leads = self.leader.as_deref().map(|leader| leader == name);
        let point = Point { site, leads, after, changes_names };
        self.tallies.entry(point.clone()).or_default().see(now);
        self.sites.entry(point.site.clone()).or_default().see(now);
        point
    }

    /// Returns whether a pending crash should happen at `point`.
    pub(super) fn is_due(&self, now: Instant, point: &Point) -> bool {
        let (Some(armed), Some(own)) = (self.armed, self.tallies.get(point)) else { return false };
        let is_in_turn = self.is_in_turn(&point.site);
        if point.is_rare() && is_in_turn && self.may_hurry(now, point) {
            let rare = self.tallies.iter().filter(|(other, _)| other.is_rare());
            if rare.map(|(_, tally)| tally.n_tried).min() == Some(own.n_tried) {
                return true;
            }
        }
        let serves = self.last_crash.map_or(armed, |(at, _)| armed.max(at + SERVES_AFTER));
        // Time that a slow node spends starting does not count as waiting.
        let serves = self.returned.map_or(serves, |at| serves.max(at));
        let Some(waited) = now.checked_duration_since(serves) else { return false };
        // Wait only for points that still occur. A store that renames on every write has no common
        // points.
        let comes = |tally: &Tally| tally.seen_at.is_some_and(|at| now - at < COMES_WITHIN);
        let coming = || self.tallies.iter().filter(|(_, tally)| comes(tally));
        let first = coming().map(|(it, tally)| (it.is_rare(), tally.n_tried, tally.n_seen)).min();
        let Some((is_rare, n_tried, n_seen)) = first else { return true };
        match (point.is_rare(), own.n_tried) == (is_rare, n_tried) {
            _ if !is_in_turn => waited > 3 * PATIENCE,
            true => own.n_seen <= n_seen || waited > PATIENCE,
            false => waited > 2 * PATIENCE,
        }
    }

    /// Returns whether `site` is untried, or all common sites in recent use have been tried.
    fn is_in_turn(&self, site: &str) -> bool {
        let Some(served) = self.served else { return true };
        let is_left_out = |tally: &Tally| {
            let is_used = tally.seen_at.is_some_and(|at| at + COMES_WITHIN > served);
            tally.n_tried == 0 && tally.n_seen >= USUAL_FROM && is_used
        };
        self.sites.get(site).is_none_or(|own| own.n_tried == 0)
            || !self.sites.values().any(is_left_out)
    }

    /// Returns whether a crash may happen before the store has recovered. That is not allowed twice
    /// in a row, except after a membership change, which the next crash will not repeat.
    fn may_hurry(&self, now: Instant, point: &Point) -> bool {
        let Some((at, was_hurried)) = self.last_crash else { return true };
        !was_hurried || (matches!(point.after, Some((Phase::Members, _))) && now - at > EVENT_LASTS)
    }

    pub(super) fn crash_at(&mut self, now: Instant, node: &str, point: &Point) {
        self.tallies.entry(point.clone()).or_default().n_tried += 1;
        self.sites.entry(point.site.clone()).or_default().n_tried += 1;
        self.nodes.entry(node.to_owned()).or_default().is_crashed = true;
        let is_hurried = self.last_crash.is_some_and(|(at, _)| now - at < SERVES_AFTER);
        self.last_crash = Some((now, is_hurried));
    }
}

/// Returns `file` with every word that contains a digit replaced by `#`. For example,
/// `member/wal/0001-00f2.wal` becomes `member/wal/#.wal`.
fn purpose(file: &Path) -> String {
    let text = file.to_string_lossy();
    match &*text {
        "" => return "the whole disk".into(),
        "." => return "the data directory".into(),
        _ => {}
    }
    let mut purpose = String::new();
    let (mut word, mut is_number) = (String::new(), false);
    for letter in text.chars().chain(['/']) {
        if letter.is_alphanumeric() {
            is_number |= letter.is_ascii_digit();
            word.push(letter);
            continue;
        }
        purpose += if is_number { "#" } else { &word };
        (word, is_number) = (String::new(), false);
        purpose.push(letter);
    }
    purpose.pop();
    // Collapse adjacent numbers into one.
    while let Some(shorter) =
        ["#-#", "#_#", "#.#"].iter().find(|numbers| purpose.contains(**numbers))
    {
        purpose = purpose.replace(shorter, "#");
    }
    purpose
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_file_is_known_by_what_it_is_for() {
        let of = |path: &str| purpose(Path::new(path));
        assert_eq!(of("member/wal/0000000000000001-0000000000000a12.wal"), "member/wal/#.wal");
        assert_eq!(of("member/snap/db"), "member/snap/db");
        assert_eq!(of("pg_wal/000000010000000000000001"), "pg_wal/#");
        assert_eq!([of("log"), of("."), of("")], ["log", "the data directory", "the whole disk"]);
    }

    /// A selector and the origin of a millisecond clock.
    struct Scene(Points, Instant);

    impl Scene {
        /// Returns a fixture in which a leader has been syncing its log for two seconds.
        fn busy() -> Scene {
            let mut scene = Scene(Points::default(), Instant::now());
            for ms in (0..2_000).step_by(50) {
                scene.see(ms, Act::Sync, "wal/1");
            }
            scene
        }

        fn at(&self, ms: u64) -> Instant {
            self.1 + Duration::from_millis(ms)
        }

        fn see(&mut self, ms: u64, act: Act, file: &str) -> Point {
            self.0.see(self.at(ms), ("n1", act, Path::new(file)), Some("n1"))
        }

        fn is_due(&self, ms: u64, point: &Point) -> bool {
            self.0.is_due(self.at(ms), point)
        }
    }

    #[test]
    fn a_point_is_an_act_a_file_a_role_and_a_count_since_an_event() {
        let mut scene = Scene::busy();
        let mut name = |ms, act, file| scene.see(ms, act, file).to_string();
        assert_eq!(name(2_000, Act::Write, "wal/1"), "write of wal/# of the leader");
        assert_eq!(name(2_001, Act::Rename, "snap/7"), "rename to snap/# of the leader");
        for count in 1..=COUNTED {
            let expected =
                format!("sync of wal/# of the leader, file operation {count} after a compaction");
            assert_eq!(name(2_002, Act::Sync, "wal/2"), expected);
        }
        assert_eq!(name(2_003, Act::Sync, "wal/2"), "sync of wal/# of the leader");
        let elected =
            scene.0.see(scene.at(4_000), ("n1", Act::Sync, Path::new("vote")), Some("n2"));
        assert_eq!(
            elected.to_string(),
            "sync of vote of a follower, file operation 1 after an election"
        );
    }

    #[test]
    fn of_usual_points_a_crash_takes_the_least_frequent_and_does_not_wait_for_ever() {
        let mut scene = Scene::busy();
        let (seldom, often) =
            (scene.see(2_010, Act::Sync, "db"), scene.see(2_020, Act::Sync, "wal/1"));
        scene.0.arm(scene.at(2_020));
        assert!(scene.is_due(2_030, &seldom) && !scene.is_due(2_030, &often));
        assert!(scene.is_due(2_600, &often), "the other one does not come again");
        scene.0.crash_at(scene.at(2_600), "n1", &often);
        for ms in (3_000..5_200).step_by(200) {
            scene.see(ms, Act::Sync, "wal/1");
            scene.see(ms, Act::Sync, "db");
        }
        assert!(!scene.is_due(5_000, &seldom), "the store does not serve yet");
        assert!(scene.is_due(5_200, &seldom) && !scene.is_due(5_700, &often), "one was not tried");
        assert!(scene.is_due(6_200, &often), "it never comes");
    }

    /// Returns the sites of the first `n_crashes` in a store that renames on every write. After
    /// each crash the store is down for `down_ms`, and the next crash is armed after `armed_ms`.
    fn crashed_sites(n_crashes: usize, down_ms: u64, armed_ms: u64) -> BTreeSet<String> {
        let mut scene = Scene(Points::default(), Instant::now());
        let acts =
            [(Act::Write, "next"), (Act::Sync, "next"), (Act::Rename, "data"), (Act::Sync, ".")];
        let (mut crashed, mut ms, mut arm_ms, mut place) = (Vec::new(), 0, Some(2_000), 0);
        while crashed.len() < n_crashes {
            assert!(ms < 60_000, "a crash waits for ever after {crashed:?}");
            if let Some(at_ms) = arm_ms.take_if(|at_ms| *at_ms <= ms) {
                scene.0.arm(scene.at(at_ms));
            }
            let (act, file) = acts[place % acts.len()];
            let point = scene.see(ms, act, file);
            (ms, place) = (ms + 5, place + 1);
            if arm_ms.is_none() && scene.is_due(ms, &point) {
                scene.0.crash_at(scene.at(ms), "n1", &point);
                crashed.push(point.site);
                (arm_ms, ms, place) = (Some(ms + armed_ms), ms + down_ms, 0);
            }
        }
        crashed.into_iter().collect()
    }

    #[test]
    fn a_store_that_renames_with_each_write_is_hit_at_each_call_first_however_slowly_it_starts() {
        for down_ms in (600..5_000).step_by(130) {
            for armed_ms in (0..5_000).step_by(170) {
                let sites = crashed_sites(4, down_ms, armed_ms);
                assert_eq!(sites.len(), 4, "down {down_ms}, armed {armed_ms}: {sites:?}");
            }
        }
    }

    #[test]
    fn a_rare_point_is_taken_at_once_but_not_twice_in_a_row() {
        let mut scene = Scene::busy();
        let usual = scene.see(2_000, Act::Sync, "wal/1");
        scene.0.arm(scene.at(2_000));
        scene.0.crash_at(scene.at(2_000), "n1", &usual);
        let first = scene.see(2_500, Act::Write, "wal/1");
        assert_eq!(
            first.to_string(),
            "write of wal/# of the leader, file operation 1 after the node's restart"
        );
        assert!(scene.is_due(2_500, &first));
        scene.0.crash_at(scene.at(2_500), "n1", &first);
        let second = scene.see(3_000, Act::Sync, "wal/1");
        assert!(!scene.is_due(3_000, &second), "the store must serve in between");
        scene.0.crash_at(scene.at(6_000), "n1", &usual);
        assert!(!scene.is_due(6_500, &first) && scene.is_due(6_500, &second));
    }
}
