//! Chooses the file operations (write, sync, rename, remove) at which nodes are crashed.
//!
//! Call sequences differ between runs, so a crash point is identified by its site (the operation
//! and the file name pattern), the node's role and, shortly after an event such as an election,
//! that event and the number of operations since. Points are discovered during the run.
//!
//! A power failure loses the most just before a sync, so untried syncs come first, then the other
//! untried sites, then untried points that follow an event. If none of these occurs, the store
//! serves briefly, so that it has data to lose, and the crash takes the least tried common point.

mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use squall_nemeses::disk::FileAction;
use tokio::time::Instant;

pub(super) use self::request::{CrashChoice, CrashEffect, CrashReach, CrashRequest};

/// How long a phase lasts. A phase begins with a restart, election, membership change or
/// compaction, and file operations during it are separate crash points.
const PHASE_DURATION: Duration = Duration::from_millis(1_000);

/// Number of extra crash points per kind of file operation after an event such as an election. For
/// example, the first, second and third sync of the log after an election are three different crash
/// points.
const POINTS_PER_PHASE: u32 = 3;

/// Minimum time that the store serves before a crash at a point that is not new.
const SERVICE_TIME_MIN: Duration = Duration::from_millis(80);

/// How long a crash waits for an untried sync that the store has performed before, such as that of
/// a snapshot. Each site is awaited only once.
const UNTRIED_SYNC_WAIT: Duration = Duration::from_millis(2_000);

/// Power failures leave a new site other than a sync alone for this long, because it may begin a
/// sequence that ends in an untried sync.
const NEW_SITE_GRACE: Duration = Duration::from_millis(200);

/// Number of crashes at each sync site that hit all nodes, if the request allows it. One may not
/// be enough, because a node that kept the data can win the next election.
const CLUSTER_TRIES_PER_SYNC: u64 = 2;

/// How long a crash of all nodes at a frequent sync waits for a moment at which no other node has
/// synced the file yet. It then waits as long again for a moment at which only a minority has.
const UNSYNCED_PEERS_WAIT: Duration = Duration::from_millis(100);

/// Number of crashes of a serving store between two crashes at known sites of a recovering store.
const CRASHES_BETWEEN_EARLY_CRASHES: u32 = 3;

/// A crash point counts as recent for this long after a node reached it. A pending crash is
/// postponed only for recent crash points.
const RECENT_WINDOW: Duration = Duration::from_millis(1_000);

/// A kind of file operation, such as `sync of wal/#`, counts as common once it has occurred this
/// many times.
const COMMON_SITE_THRESHOLD: u64 = 20;

/// A site is infrequent if another site occurs this many times as often.
const INFREQUENT_SITE_FACTOR: u64 = 5;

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
    pub(super) site: String,
    is_sync: bool,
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
    /// Time at which the store last began to serve, and how long it had needed to recover.
    service: Option<(Instant, Duration)>,
    /// Set while the store recovers from a crash, to the start of the recovery.
    recovering_since: Option<Instant>,
    /// Number of crashes since the last one that hit a recovering store.
    n_since_early: u32,
    /// Time of the most recent file operation during normal work, as opposed to during a node's
    /// restart.
    last_normal_operation_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct CrashPointStats {
    n_seen: u64,
    n_power_failures: u64,
    n_other_faults: u64,
    /// Number of power failures of all nodes while the store was serving.
    n_cluster_failures: u64,
    first_seen_at: Option<Instant>,
    seen_at: Option<Instant>,
    previously_seen_at: Option<Instant>,
    /// Whether this is a sync that a serving store performs, so that it will probably recur.
    is_recurring_sync: bool,
    /// Whether a crash has waited for this site in vain.
    was_awaited: bool,
}

impl CrashPointStats {
    fn record_reached(&mut self, now: Instant) {
        (self.n_seen, self.previously_seen_at) = (self.n_seen + 1, self.seen_at.replace(now));
        self.first_seen_at.get_or_insert(now);
    }

    /// Returns the number of tries that count for `request`. A kill does not use up the try of a
    /// power failure.
    fn n_tried(&self, request: &CrashRequest) -> u64 {
        self.n_power_failures + if request.cuts_power { 0 } else { self.n_other_faults }
    }

    /// Returns the number of tries at a sync site that were as severe as `request` can be.
    fn n_full_tries(&self, request: &CrashRequest) -> u64 {
        match request.reach {
            CrashReach::Some => self.n_tried(request),
            CrashReach::All | CrashReach::AllAtNewSyncs => self.n_cluster_failures,
        }
    }

    fn is_worth_awaiting(&self, request: &CrashRequest) -> bool {
        self.is_recurring_sync && !self.was_awaited && self.n_full_tries(request) == 0
    }
}

#[derive(Debug, Default)]
struct NodeCrashContext {
    /// The node's most recent restart, election, membership change or compaction, and when it
    /// happened.
    event: Option<(CrashPhase, Instant)>,
    /// Number of file operations of each kind, such as `sync of wal/#`, since `event`.
    counts: BTreeMap<String, u32>,
    /// The sites, such as `sync of wal/#`, of the files that were written since their last sync.
    pending_syncs: BTreeSet<String>,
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
    /// Records that the store recovers from a crash until [`Self::begin_service`] is called.
    pub(super) fn begin_recovery(&mut self, now: Instant) {
        self.recovering_since.get_or_insert(now);
    }

    /// Records that the store serves clients from `now` on.
    pub(super) fn begin_service(&mut self, now: Instant) {
        let recovery = self.recovering_since.take().map_or(Duration::ZERO, |since| now - since);
        self.service = Some((now, recovery));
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
        }
        let (verb, changes_names) = match action {
            FileAction::Rename => ("rename to", true),
            FileAction::Remove => ("removal of", true),
            FileAction::Write => ("write of", false),
            _ => ("sync of", false),
        };
        let pattern = file_pattern(file);
        let site = format!("{verb} {pattern}");
        match action {
            FileAction::Write => node.pending_syncs.insert(format!("sync of {pattern}")),
            _ => node.pending_syncs.remove(&site),
        };
        let after = node.phase(now).and_then(|phase| {
            let count = node.counts.entry(site.clone()).or_default();
            *count += 1;
            (*count <= POINTS_PER_PHASE).then_some((phase, *count))
        });
        let is_routine = self.service.is_some()
            && self.recovering_since.is_none()
            && matches!(node.phase(now), None | Some(CrashPhase::Compaction));
        // Renames and removals during a restart are clean-up, not compaction.
        if node.phase(now) != Some(CrashPhase::Restart) {
            self.last_normal_operation_at = Some(now);
            if changes_names {
                node.begin_phase(now, CrashPhase::Compaction);
            }
        }
        let leads = self.leader.as_deref().map(|leader| leader == node_name);
        let is_sync = action == FileAction::Sync;
        let point = CrashPoint {
            site,
            is_sync,
            is_leader: leads,
            after,
            is_rename_or_removal: changes_names,
        };
        self.tallies.entry(point.clone()).or_default().record_reached(now);
        let site = self.sites.entry(point.site.clone()).or_default();
        site.record_reached(now);
        site.is_recurring_sync |= is_sync && is_routine;
        point
    }

    /// Decides whether the pending crash `request` happens at `point`, and how.
    pub(super) fn choose(
        &mut self,
        now: Instant,
        point: &CrashPoint,
        request: &CrashRequest,
    ) -> Option<CrashChoice> {
        if let Some(sweep) = &request.sweep {
            let mut sweep = sweep.lock().expect("no holder of this lock panics");
            let choice = CrashChoice { hits_all: false, awaits_peers: false, is_early: true };
            return sweep.chooses(&point.site, request.cuts_power).then_some(choice);
        }
        let site = self.sites.get(&point.site)?;
        let wants_cluster_try = point.is_sync
            && request.reach != CrashReach::Some
            && site.n_cluster_failures < CLUSTER_TRIES_PER_SYNC;
        let is_infrequent =
            self.sites.values().any(|other| other.n_seen > site.n_seen * INFREQUENT_SITE_FACTOR);
        let is_new = site.n_tried(request) == 0;
        // Nodes that sync periodically often do so together, and then the first has kept the data.
        let follows_peer = self.nodes.len() > 1
            && site.previously_seen_at.is_some_and(|at| now - at < SERVICE_TIME_MIN)
            && now - self.waiting_since(request) < 2 * self.peer_wait(request);
        let choice = match self.recovering_since {
            Some(_) => CrashChoice {
                hits_all: request.reach == CrashReach::All || (wants_cluster_try && is_new),
                awaits_peers: false,
                is_early: true,
            },
            None => CrashChoice {
                hits_all: request.reach == CrashReach::All || wants_cluster_try,
                awaits_peers: wants_cluster_try && is_infrequent,
                is_early: false,
            },
        };
        let is_due = if choice.is_early {
            // A sync that recurs is better tried while the store serves and has data to lose.
            let is_only_chance = point.is_sync && is_new && !site.is_recurring_sync;
            !self.awaits_sync(request)
                && ((is_only_chance && self.n_since_early > 0)
                    || (self.n_since_early >= CRASHES_BETWEEN_EARLY_CRASHES
                        && self.is_untried(now, point, request)))
        } else {
            // A repeated try must not cut short a sequence that leads to a less tried sync.
            let is_least_tried = self.sites.values().all(|other| {
                !other.is_recurring_sync || other.n_cluster_failures >= site.n_cluster_failures
            });
            (point.is_sync && site.n_full_tries(request) == 0)
                || (choice.awaits_peers && is_least_tried)
                || self.is_untried(now, point, request)
                || self.has_waited_enough(now, point, request)
        };
        let can_wait = choice.hits_all && point.is_sync && !choice.is_early;
        let is_deferred = can_wait
            && match is_infrequent {
                true => follows_peer,
                false => self.would_peers_keep_the_data(now, point, request),
            };
        (is_due && !is_deferred).then_some(choice)
    }

    fn peer_wait(&self, request: &CrashRequest) -> Duration {
        UNSYNCED_PEERS_WAIT.min((request.deadline - self.waiting_since(request)) / 4)
    }

    /// Returns whether too many other nodes have already performed the sync `point`. The standard
    /// drops as `request` waits.
    fn would_peers_keep_the_data(
        &self,
        now: Instant,
        point: &CrashPoint,
        request: &CrashRequest,
    ) -> bool {
        let step = self.peer_wait(request);
        let n_needed = match now - self.waiting_since(request) {
            waited if waited < step => self.nodes.len().saturating_sub(1),
            waited if waited < 2 * step => self.nodes.len() / 2,
            _ => 0,
        };
        let unsynced = self.nodes.values().filter(|node| node.pending_syncs.contains(&point.site));
        unsynced.count() < n_needed
    }

    /// Returns the time from which both `request` was armed and the store served.
    fn waiting_since(&self, request: &CrashRequest) -> Instant {
        self.service.map_or(request.armed_at, |(since, _)| since.max(request.armed_at))
    }

    /// Returns whether `point` is at an untried site, or is an untried rare point, and no other
    /// site has priority.
    fn is_untried(&self, now: Instant, point: &CrashPoint, request: &CrashRequest) -> bool {
        let (Some(own), Some(site)) = (self.tallies.get(point), self.sites.get(&point.site)) else {
            return false;
        };
        let may_precede_untried_sync = self.awaits_sync(request)
            || site.first_seen_at.is_some_and(|at| now - at < NEW_SITE_GRACE);
        if request.cuts_power && may_precede_untried_sync {
            return false;
        }
        site.n_tried(request) == 0
            || (point.is_rarely_reached()
                && own.n_tried(request) == 0
                && !self.has_untried_common_site(request))
    }

    fn awaits_sync(&self, request: &CrashRequest) -> bool {
        request.cuts_power && self.sites.values().any(|site| site.is_worth_awaiting(request))
    }

    /// Returns whether a common site that is still in use has had no crash yet.
    fn has_untried_common_site(&self, request: &CrashRequest) -> bool {
        let Some(served) = self.last_normal_operation_at else { return false };
        self.sites.values().any(|site| {
            let is_used = site.seen_at.is_some_and(|at| at + RECENT_WINDOW > served);
            site.n_tried(request) == 0 && site.n_seen >= COMMON_SITE_THRESHOLD && is_used
        })
    }

    /// Returns whether `request` should settle for `point`, although it has been tried. A request
    /// accepts any point in the second half of the time that it has.
    fn has_waited_enough(
        &mut self,
        now: Instant,
        point: &CrashPoint,
        request: &CrashRequest,
    ) -> bool {
        let since = self.waiting_since(request);
        let waited = now - since;
        if waited >= (request.deadline - since) / 2 {
            return true;
        }
        if self.awaits_sync(request) {
            if waited < UNTRIED_SYNC_WAIT {
                return false;
            }
            self.sites.values_mut().for_each(|site| site.was_awaited |= site.is_recurring_sync);
        }
        // A store that recovers slowly serves for longer, or it would hardly serve at all.
        let recovery = self.service.map_or(Duration::ZERO, |(_, recovery)| recovery);
        let service_time = SERVICE_TIME_MIN.max(recovery / 8);
        if waited < service_time || waited >= 3 * service_time {
            return waited >= service_time;
        }
        // An outage of all nodes is expensive, so it is spent on a sync if there is one.
        let rank = |point: &CrashPoint, tally: &CrashPointStats| {
            let is_wasteful = request.reach == CrashReach::All && !point.is_sync;
            (is_wasteful, point.is_rarely_reached(), tally.n_tried(request))
        };
        let is_recent =
            |tally: &CrashPointStats| tally.seen_at.is_some_and(|at| now - at < RECENT_WINDOW);
        let recent = self.tallies.iter().filter(|(_, tally)| is_recent(tally));
        let best = recent.map(|(point, tally)| rank(point, tally)).min();
        !self.has_untried_common_site(request)
            && self.tallies.get(point).map(|own| rank(point, own)) == best
    }

    /// Counts a try at `point`. Call this only once the fault has taken effect there.
    pub(super) fn record_try(&mut self, point: &CrashPoint, choice: CrashChoice, how: CrashEffect) {
        let site = self.sites.entry(point.site.clone()).or_default();
        for tally in [self.tallies.entry(point.clone()).or_default(), site] {
            match how {
                CrashEffect::PowerFailure => {
                    tally.n_power_failures += 1;
                    tally.n_cluster_failures += u64::from(choice.hits_all && !choice.is_early);
                }
                CrashEffect::Other => tally.n_other_faults += 1,
            }
        }
        self.n_since_early = if choice.is_early { 0 } else { self.n_since_early + 1 };
    }

    /// Records that `node` is down, so that its next file operations belong to a restart.
    pub(super) fn record_node_down(&mut self, node: &str) {
        self.nodes.entry(node.to_owned()).or_default().is_crashed = true;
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
mod tests;
