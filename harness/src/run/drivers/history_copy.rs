//! Gives `check` a complete history, although the run's own has yet to record the check.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;

use squall_checker::history::mark::{EndReason, HistoryHeader};
use squall_checker::history::write::write_header;

use crate::run::record::seal;

/// Copies the history so far, as that of a finished run without `check`. Lines keep their numbers.
pub(super) fn copy_as_finished(history: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut header) = (BufReader::new(File::open(history)?), String::new());
    from.read_line(&mut header)?;
    let mut header: HistoryHeader = serde_json::from_str(&header)?;
    header.driver = None;
    let mut first_line = Vec::new();
    write_header(&mut first_line, &header);
    let mut copy = File::create(to)?;
    copy.write_all(&first_line)?;
    io::copy(&mut from, &mut copy)?;
    seal(to, EndReason::Complete, "a copy for `check`").map(drop)
}
