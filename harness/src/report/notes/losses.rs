//! Describes the files that power failures damaged or removed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::history::History;
use squall_checker::history::mark::{FileLoss, HarnessEvent, PowerLoss};
use squall_checker::seconds::seconds;
use squall_checker::sorting::LightSort as _;

use crate::support::console::formatting::{escape_text, format_ms_as_seconds, plural};

/// Maximum number of files in `/tmp` and `/dev/shm` that a message names.
const SCRATCH_NAMED_MAX: usize = 5;

/// What a node lost in one power failure, and when that was recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub(in crate::report) struct TimedPowerLoss {
    #[serde(skip)]
    pub(in crate::report) time_ns: u64,
    loss: PowerLoss,
}

/// Returns the power losses recorded in `history`, in chronological order.
pub(in crate::report) fn read_power_losses(history: &History) -> Vec<TimedPowerLoss> {
    let losses = history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::PowerLoss(loss) => Some(TimedPowerLoss { time_ns, loss: loss.clone() }),
        _ => None,
    });
    losses.collect()
}

/// Returns a message for each of up to `max_files` files that lost data in a power failure. Files
/// that lost the oldest changes come first: they are the most suspicious, because a store that
/// syncs correctly loses only its latest writes.
pub(in crate::report) fn describe_disk_losses(
    losses: &[TimedPowerLoss],
    max_files: usize,
) -> Vec<String> {
    let suspicion = |(_, file): &(u64, &FileLoss)| (!file.sync_thwarted, file.age_ms);
    let mut oldest: BTreeMap<(&str, &str), (u64, &FileLoss)> = BTreeMap::new();
    for TimedPowerLoss { time_ns, loss: PowerLoss { node, files, .. } } in losses {
        for file in files {
            let timed = (*time_ns, file);
            let kept = oldest.entry((node, &file.path)).or_insert(timed);
            if suspicion(&timed) > suspicion(kept) {
                *kept = timed;
            }
        }
    }
    let mut all: Vec<_> = oldest.into_iter().collect();
    all.light_sort_by_key(|(_, timed)| Reverse(suspicion(timed)));
    let sentence = |((node, path), (time_ns, file)): &((&str, &str), (u64, &FileLoss))| {
        let when = seconds(*time_ns);
        let (node, path, bytes) =
            (escape_text(node), escape_text(path), plural(file.bytes, "byte"));
        let age = match file.age_ms {
            ..1_000 => format!("{} ms", file.age_ms),
            age_ms => format!("{} s", format_ms_as_seconds(age_ms)),
        };
        let why = match file.sync_thwarted {
            true => "; the node had asked for a sync, which Squall blocked or failed",
            false => " and never synced",
        };
        let kind = if path.ends_with('/') { "directory" } else { "file" };
        match file.lost_name {
            true => format!(
                "power failure at {when}: {node} lost the {kind} `{path}` ({bytes}), whose \
                 directory entry was created {age} earlier{why}"
            ),
            false => format!(
                "power failure at {when}: {node} lost {bytes} of `{path}`, written {age} earlier{why}"
            ),
        }
    };
    let more = all.len().checked_sub(max_files).filter(|more| *more > 0);
    let more =
        more.map(|more| format!("… and {}; see verdict.json", plural(more as u64, "more file")));
    all.iter().take(max_files).map(sentence).chain(more).collect()
}

/// Returns one message per node that had files in `/tmp` or `/dev/shm` when its power failed.
pub(in crate::report) fn describe_lost_temporary_files(losses: &[TimedPowerLoss]) -> Vec<String> {
    let mut by_node: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for loss in losses.iter().map(|it| &it.loss).filter(|loss| !loss.scratch.is_empty()) {
        let files = by_node.entry(&loss.node).or_default();
        files.extend(loss.scratch.iter().map(|(path, bytes)| (path.as_str(), *bytes)));
    }
    let sentence = |(node, files): (&str, BTreeMap<&str, u64>)| {
        let name = |(path, bytes): (&&str, &u64)| {
            format!("`{}` ({})", escape_text(path), plural(*bytes, "byte"))
        };
        let named: Vec<String> = files.iter().take(SCRATCH_NAMED_MAX).map(name).collect();
        let more = if files.len() > named.len() { " and more" } else { "" };
        format!(
            "a power failure cleared /tmp and /dev/shm on {}, which contained {}{more}; keep \
             durable data in the node's working directory",
            escape_text(node),
            named.join(", ")
        )
    };
    by_node.into_iter().map(sentence).collect()
}
