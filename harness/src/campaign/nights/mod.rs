//! Tracks failures across fuzzing campaigns and classifies them as new, ongoing or gone.
//!
//! [`archive`] finds the campaigns in a directory and caches their summaries, which [`digest`]
//! computes. [`history`] follows each failure from campaign to campaign, and [`absence`] decides
//! when it counts as gone. [`text`] and [`page`] render the report.

use std::path::Path;

use anyhow::Result;

mod digest;
mod gone;
mod history;
mod memory;
mod page;
#[cfg(test)]
mod rewording;
mod shelf;
#[cfg(test)]
mod simulation;
mod text;
mod told;

pub(crate) use self::history::History;
pub(crate) use self::memory::Memory;
pub(crate) use self::page::page;
pub(crate) use self::shelf::Shelf;
pub(crate) use self::text::text;

/// Renders the trend page for the campaigns in `root`, or returns `None` if there are none.
///
/// # Errors
/// Fails if a campaign is unreadable or was written by a later release.
pub(crate) fn html(root: &Path) -> Result<Option<String>> {
    let Some(shelf) = Shelf::open(root)? else { return Ok(None) };
    let history = History::of(&shelf.nights);
    // Without a writable cache, all campaigns are read again next time.
    if let Err(error) = shelf.keep(&history) {
        tracing::debug!(%error, "cannot cache the campaign summaries");
    }
    Ok(Some(page(root, &shelf.nights, &history)))
}
