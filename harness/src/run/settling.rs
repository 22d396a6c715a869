//! Repeats the final reads that miss something. A store may serve old data for a while, so a write
//! counts as missing only if it still is at the recovery bound.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use squall_checker::check::final_state::{may_have_unsettled_keys, unsettled_keys};
use squall_checker::history::History;
use tokio::time::Instant;

use super::client_pool::ClientPool;
use super::final_reads::ReadRound;
use super::lifeline::RunStopReason;
use crate::systems::{Member, System, SystemPlan};
use crate::tasks;

/// The pause between two rounds of reads doubles from the first to the second of these.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

/// The rounds for keys whose reads must be up to date. They only tell a lost write from a stale read.
const ROUNDS_OF_CURRENT_KEYS: u32 = 4;

impl ClientPool {
    /// Reads the keys that have not settled at every node, until all have. The last round begins
    /// a timeout after the first ones have ended, which is the checker's proof that waiting does
    /// not help.
    pub(super) async fn settle_keys(
        &self,
        (system, live_nodes): (&Arc<dyn System>, Vec<Member>),
        history_path: &Path,
        first: ReadRound,
    ) -> Result<(), RunStopReason> {
        let bound = first.timeout;
        let (mut deadline, [mut pause, longest]) = (None, PAUSES);
        let is_file = matches!(self.plan.system, SystemPlan::ClusterFile(_));
        // Keys that nobody serves would use up their time again in every round.
        let n_rounds_of_current = if first.is_in_time { ROUNDS_OF_CURRENT_KEYS } else { 1 };
        for round in 0.. {
            let with_current = is_file && round < n_rounds_of_current;
            self.history.flush().await;
            let path = history_path.to_owned();
            let keys = tasks::run_blocking(move || read_unsettled_keys(&path, with_current)).await;
            let keys = keys.unwrap_or_else(|panic| Err(panic.into()))?;
            if keys.is_empty() {
                break;
            }
            let next_round = Instant::now() + pause;
            let next_round = deadline.map_or(next_round, |it| next_round.min(it));
            self.await_unless_run_stops(tokio::time::sleep_until(next_round)).await?;
            pause = longest.min(2 * pause);
            let is_last = deadline.is_some_and(|it| Instant::now() >= it);
            for part in self.final_read_generators(&keys).iter().filter(|it| it.has_keys()) {
                let at_every_node =
                    |live: &[String]| live.chunks(1).flat_map(|it| part.final_reads(it)).collect();
                let reads = (at_every_node, part.probe_requests());
                let limits = (self.operation_timeout(), ReadRound { timeout: bound / 4, ..first });
                self.send_final_reads(part.index, (system, live_nodes.clone()), reads, limits)
                    .await?;
            }
            if is_last {
                break;
            }
            // The first rounds may read a key on a node for the first time.
            deadline = deadline.filter(|_| !with_current).or(Some(Instant::now() + bound));
        }
        Ok(())
    }
}

fn read_unsettled_keys(
    history_path: &Path,
    with_current: bool,
) -> anyhow::Result<BTreeSet<Arc<str>>> {
    const WHY: &str = "cannot read the history to repeat final reads";
    let mut header = Vec::new();
    BufReader::new(File::open(history_path).context(WHY)?)
        .read_until(b'\n', &mut header)
        .context(WHY)?;
    if !History::read(&header[..])
        .context(WHY)?
        .header
        .as_ref()
        .is_some_and(|it| may_have_unsettled_keys(it, with_current))
    {
        return Ok(BTreeSet::new());
    }
    let history = History::read(File::open(history_path).context(WHY)?).context(WHY)?;
    Ok(unsettled_keys(&history, with_current).into_iter().map(Arc::from).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_history_that_cannot_be_read_does_not_count_as_settled() {
        let dir = tempfile::tempdir().unwrap();
        assert!(super::read_unsettled_keys(&dir.path().join("history.jsonl"), true).is_err());
    }
}
