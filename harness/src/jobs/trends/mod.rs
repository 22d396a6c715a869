//! Tracks failures across fuzzing campaigns and classifies them as new, ongoing or gone.
//!
//! [`location`] finds campaigns, and [`archive`] caches their summaries, which [`digest`]
//! computes. [`registry`] matches failures across campaigns, [`history`] follows each of them, and
//! [`absence`] decides when it counts as gone. [`text`] and [`page`] render the report.

use std::path::Path;

use anyhow::Result;

use crate::results::OutputFolder;

use crate::results::failure_key::FailureKey;

mod absence;
mod archive;
pub(crate) mod digest;
mod history;
mod joining;
mod location;
#[cfg(test)]
mod merging;
mod page;
mod prior_failures;
mod registry;
#[cfg(test)]
mod rewording;
#[cfg(test)]
mod simulation;

mod text;

pub(crate) use self::archive::{CACHE_FILE, CampaignArchive};
pub(crate) use self::history::FailureTrends;
pub(crate) use self::page::render_html;
pub(crate) use self::prior_failures::{PriorFailures, failures_below};
pub(crate) use self::text::render_text;

/// Returns the failures of the campaigns in `root` that came back after a fix, with the time.
pub(crate) fn find_returned_failures(root: &Path) -> Vec<(FailureKey, u64)> {
    let Ok(Some(archive)) = CampaignArchive::load(root) else { return Vec::new() };
    let failures = FailureTrends::from_campaigns(&archive.campaigns).failures.into_iter();
    failures.filter_map(|it| Some((it.id.clone(), it.came_back_s(&archive.campaigns)?))).collect()
}

/// Renders the trend page for the campaigns in `root`, or returns `None` if there are none.
/// It has the same triage as the page that `squall report` wrote last.
///
/// # Errors
/// Fails if a campaign is unreadable or was written by a later release.
pub(crate) fn render_trend_page(root: &Path) -> Result<Option<String>> {
    let triage = archive::triage_of_latest_report(root)?;
    let Some(archive) = CampaignArchive::load_triaged(root, &triage)? else { return Ok(None) };
    let history = FailureTrends::from_triaged(&archive.campaigns, &triage);
    // Without a writable cache, all campaigns are read again next time.
    let folder = OutputFolder::open(root, None);
    if let Err(error) = folder.and_then(|folder| archive.save_cache(&folder, &history)) {
        tracing::debug!(%error, "cannot cache the campaign summaries");
    }
    Ok(Some(render_html(root, &archive.campaigns, &history)))
}
