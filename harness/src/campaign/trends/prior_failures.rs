//! Collects the failures known before a campaign started, so that its report can list new ones
//! first.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::archive::{CampaignLocation, campaign_timestamps_s, find_campaigns};
use super::summary::CampaignSummaryFile;
use crate::campaign::fuzz::known::KnownFailure;
use crate::campaign::fuzz::{read_known_failures, read_manifest};
use crate::results::group::stable_group_id;

/// The failures listed in the corpus or found by earlier campaigns in sibling directories.
#[derive(Debug, Default)]
pub(crate) struct PriorFailures {
    known: Vec<KnownFailure>,
    found: BTreeSet<String>,
    /// Whether a sibling directory holds an earlier campaign.
    pub(crate) has_earlier_campaigns: bool,
}

impl PriorFailures {
    /// Loads the failures known before the campaign in `shard_dirs`, whose report goes to `out`.
    /// Returns `None` if there is neither a corpus nor an earlier campaign.
    pub(crate) fn load(shard_dirs: &[PathBuf], out: Option<&Path>) -> Option<PriorFailures> {
        let own = read_manifest(shard_dirs.first()?).ok()??;
        let seed = own.seed;
        let mut lists = shard_dirs.iter().filter_map(|dir| read_known_failures(dir)).peekable();
        let mut has_source = lists.peek().is_some();
        let mut prior =
            PriorFailures { known: lists.flatten().collect(), ..PriorFailures::default() };
        let parent = |path: &Path| fs::canonicalize(path.parent()?.join(".")).ok();
        let absolute = |path: &Path| std::path::absolute(path).ok().and_then(|path| parent(&path));
        let roots: BTreeSet<PathBuf> =
            shard_dirs.iter().map(PathBuf::as_path).chain(out).filter_map(absolute).collect();
        // Skip unreadable campaigns here; `squall report` reports them.
        let siblings =
            roots.iter().flat_map(|root| find_campaigns(root, false).unwrap_or_default());
        let siblings: Vec<CampaignLocation> = siblings.collect();
        let times = campaign_timestamps_s(&siblings);
        let is_own = |campaign: &CampaignLocation| campaign.seed == seed;
        let began_s = siblings.iter().position(is_own).map(|at| times[at]).or(own.began.began_s);
        let is_earlier = |at_s: u64| began_s.is_none_or(|began_s| at_s < began_s);
        let others = siblings.iter().zip(&times).filter(|(campaign, _)| !is_own(campaign));
        for (campaign, _) in others.filter(|(_, at_s)| is_earlier(**at_s)) {
            (has_source, prior.has_earlier_campaigns) = (true, true);
            prior.found.extend(failure_names(campaign).iter().map(|name| stable_group_id(name)));
        }
        has_source.then_some(prior)
    }

    /// Returns whether the failure `name` was already known, even under different wording.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.found.contains(&stable_group_id(name))
            || self.known.iter().any(|known| known.matches_group(name))
    }
}

/// Reads only the names of a campaign's failures.
fn failure_names(campaign: &CampaignLocation) -> BTreeSet<String> {
    if campaign.is_summary {
        let summary = CampaignSummaryFile::read(&campaign.shard_dirs[0]).ok().flatten();
        return summary.into_iter().flat_map(CampaignSummaryFile::failure_names).collect();
    }
    #[derive(Deserialize)]
    struct PartialRunRecord {
        why: String,
        group: Option<String>,
    }
    let lines = |dir: &PathBuf| {
        let text = fs::read(dir.join("runs.jsonl")).unwrap_or_default();
        let lines = text.split(|byte| *byte == b'\n').filter_map(|line| {
            let line: PartialRunRecord = serde_json::from_slice(line).ok()?;
            line.group.filter(|_| line.why != "canary")
        });
        lines.collect::<Vec<_>>()
    };
    campaign.shard_dirs.iter().flat_map(lines).collect()
}
