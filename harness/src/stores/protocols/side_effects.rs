//! The ways in which a live run can harm the other users of a server.

use serde::{Deserialize, Serialize};
use squall_checker::history::mark::KeyDropCause;

use super::error::ProtocolError;

/// A kind of harm that a live run refuses to risk, unless `--allow` names it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum SideEffect {
    Replication,
    Eviction,
    Connections,
    Retention,
    Watchdog,
}

/// What a live run demands of its servers, and what it may do to them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LiveTerms {
    /// The most connections that the run keeps open to one server.
    pub(crate) connections: u32,
    pub(crate) operations: u64,
    pub(crate) has_faults: bool,
    pub(crate) allowed: Vec<SideEffect>,
}

impl LiveTerms {
    pub(super) fn allows(&self, effect: SideEffect) -> bool {
        self.allowed.contains(&effect)
    }

    /// Returns the refusal of a run that would have `effect`, unless the user allows it.
    pub(super) fn refuse(
        &self,
        effect: SideEffect,
        cause: String,
        remedy: &str,
    ) -> Option<ProtocolError> {
        let fix = format!("{remedy}; to go on knowingly, add `--allow {effect}`");
        (!self.allows(effect)).then(|| ProtocolError::misconfigured(cause, fix))
    }

    pub(super) fn refuse_connections(&self, but: &str) -> Option<ProtocolError> {
        self.refuse(
            SideEffect::Connections,
            format!("the run needs {} connections, but {but}", self.connections),
            "raise the limit, or run one workload with fewer clients, as in `--workload register \
             --clients 3`",
        )
    }
}

/// A limit on the connections to a server.
pub(super) struct ConnectionLimit {
    /// The name of the setting.
    pub(super) name: String,
    pub(super) limit: u64,
    /// The open connections, including the one that asked.
    pub(super) n_open: u64,
}

impl ConnectionLimit {
    /// Refuses a run that would leave less than a tenth of the limit free.
    pub(super) fn check(&self, terms: &LiveTerms) -> Result<(), ProtocolError> {
        let ConnectionLimit { name, limit, n_open } = self;
        let (n_free, reserve) =
            (limit.saturating_sub(n_open.saturating_sub(1)), limit.div_ceil(10));
        let is_tight = n_free < u64::from(terms.connections) + reserve;
        let but = format!(
            "{name} leaves {n_free} of {limit} free, and {reserve} must stay free for others"
        );
        terms.refuse_connections(&but).filter(|_| is_tight).map_or(Ok(()), Err)
    }
}

/// A server's count of the keys that it has dropped by design, such as by eviction.
#[derive(Debug, Clone)]
pub struct DroppedKeyCount {
    /// Why the server drops keys.
    pub(crate) cause: KeyDropCause,
    /// The count since the server started, or `None` if the server does not tell.
    pub(crate) total: Option<u64>,
    /// Whether the server may evict, and has used at least half of its memory.
    pub(crate) is_nearly_full: bool,
    /// Identifies the server's process, and counts the connections since its statistics began.
    pub(crate) statistics: Option<(String, u64)>,
}

impl DroppedKeyCount {
    pub(super) fn new(cause: KeyDropCause, total: Option<u64>) -> DroppedKeyCount {
        DroppedKeyCount { cause, total, is_nearly_full: false, statistics: None }
    }

    /// Returns the keys dropped since `last`, or 0 if some may have been dropped unseen.
    pub(crate) fn dropped_since(&self, last: Option<&DroppedKeyCount>) -> Option<u64> {
        let Some(total) = self.total else { return Some(0) };
        // Each count is read on a new connection.
        let is_reset = last.is_none_or(|last| {
            let both = last.statistics.as_ref().zip(self.statistics.as_ref());
            last.total > self.total
                || both.is_some_and(|(old, new)| old.0 != new.0 || old.1 >= new.1)
        });
        let before = last.filter(|_| !is_reset).and_then(|it| it.total).unwrap_or(0);
        let may_hide_some = is_reset && last.into_iter().chain([self]).any(|it| it.is_nearly_full);
        (total > before || may_hide_some).then_some(total - before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_hides_evictions_only_on_a_nearly_full_server() {
        let count = |(total, process, n_connections): (u64, &str, u64), is_nearly_full| {
            let statistics = Some((process.into(), n_connections));
            DroppedKeyCount {
                cause: KeyDropCause::Eviction,
                total: Some(total),
                is_nearly_full,
                statistics,
            }
        };
        for (now, if_empty, if_full) in [
            ((5, "a", 10), None, None),
            ((7, "a", 10), Some(2), Some(2)),
            ((0, "a", 1), None, Some(0)),
            ((0, "b", 99), None, Some(0)),
            ((6, "b", 99), Some(6), Some(6)),
        ] {
            let dropped =
                |is_full| count(now, is_full).dropped_since(Some(&count((5, "a", 9), false)));
            assert_eq!((dropped(false), dropped(true)), (if_empty, if_full), "{now:?}");
        }
    }
}
