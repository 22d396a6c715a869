//! Many simulated runs as one child process.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use super::ChildRun;
use crate::codec;
use crate::sim::explore::Outcome;
use crate::supervise::spawn_unblocked;

/// What is to be played.
const WORDS: &str = "words.jsonl";
/// A line for each run that was played.
const OUTCOMES: &str = "outcomes.jsonl";

impl ChildRun {
    /// Starts a process that simulates the runs with these words, one after another. It writes into
    /// this folder.
    ///
    /// # Errors
    /// If the folder cannot be written, or the process not be started.
    pub(crate) fn simulate(folder: &Path, words: &[Vec<String>]) -> Result<ChildRun> {
        // Files and no pipes: neither side ever waits for the other.
        let asked = folder.join(WORDS);
        let mut file =
            File::create(&asked).with_context(|| format!("cannot create {}", asked.display()))?;
        for words in words {
            let line = codec::json(words);
            writeln!(file, "{line}").context("cannot write the list of runs to simulate")?;
        }
        let mut command = Command::new("/proc/self/exe");
        command
            .arg("__simulate")
            .stdin(File::open(&asked).context("cannot open the list of runs to simulate")?)
            .stdout(
                File::create(folder.join(OUTCOMES))
                    .context("cannot create the file for the simulator's results")?,
            )
            .stderr(Stdio::null())
            .process_group(0);
        Ok(ChildRun(spawn_unblocked(&mut command).context("cannot start the simulator")?))
    }
}

/// What the process has answered by now.
pub(crate) fn outcomes(folder: &Path) -> impl Iterator<Item = Outcome> {
    let lines = File::open(folder.join(OUTCOMES)).map(|file| BufReader::new(file).lines());
    let lines = lines.into_iter().flatten().map_while(Result::ok);
    // A line that was cut ends it.
    lines.map_while(|line| codec::from_json(&line).ok())
}
