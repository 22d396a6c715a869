//! What many nights say together: which failures are new, which go on, and which are gone.
//!
//! [`shelf`] finds the nights of a folder and keeps what it has read of them. [`digest`] is one night
//! in a few lines. [`history`] follows each failure from night to night, and [`gone`] says when one
//! is gone. [`text`] and [`page`] tell it.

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

/// Reads all nights in a folder and makes their page; `None` if the folder holds no night.
///
/// # Errors
/// If one cannot be read, or a later release wrote it.
pub(crate) fn html(root: &Path) -> Result<Option<String>> {
    let Some(shelf) = Shelf::open(root)? else { return Ok(None) };
    let history = History::of(&shelf.nights);
    // Where nothing can be written, all is read again.
    if let Err(error) = shelf.keep(&history) {
        tracing::debug!(%error, "cannot cache the campaign summaries");
    }
    Ok(Some(page(root, &shelf.nights, &history)))
}
