//! Questions to a node that a cluster file asks by commands or URLs: is it ready, does it lead?
//!
//! A command costs a process, and whoever drives a run asks every few milliseconds. So one asks,
//! and all who come meanwhile or shortly after share the answer.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use squall_nemeses::patience::Patience;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::format::{Question, Variables};
use crate::patience::within;
use crate::sandbox::user;
use crate::systems::http::{self, HttpError};

/// How old an answer may be.
const FRESH: Duration = Duration::from_millis(150);

/// How long a node may take to say that it is ready. On a busy machine an interpreter takes seconds to
/// start, and a node whose questions are all cut short would never be seen to be ready.
pub(super) const READY_BOUND: Duration = Duration::from_secs(5);

/// How long a node may take to say whether it leads: an old answer is worth little.
pub(super) const LEADER_BOUND: Duration = Duration::from_secs(2);

/// Most that is kept of what a command says.
const SAID_CHARS_MAX: usize = 200;

/// A node's answer: yes, or why not.
pub(super) type Answer = Result<(), No>;

/// Why there is no better answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum No {
    /// The question was cut short, and what it did is unknown.
    Late(String),
    /// It ended, and this is what it said.
    Said(String),
}

impl fmt::Display for No {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (No::Late(why) | No::Said(why)) = self;
        text.write_str(why)
    }
}

/// The last answer to a question, and when it was asked for.
type Last = Arc<tokio::sync::Mutex<Option<(Instant, Answer)>>>;

/// Asks, and remembers for a moment what was answered.
#[derive(Default)]
pub(super) struct Asker {
    /// By node and question.
    last: Mutex<BTreeMap<(String, String), Last>>,
}

impl Asker {
    /// Asks `node`, unless somebody did a moment ago.
    pub(super) async fn ask(
        &self,
        node: &str,
        question: &Question,
        variables: &Variables,
        (path, files): (&str, &Path),
        bound: Duration,
    ) -> Answer {
        let text = match question {
            Question::Url(text) | Question::Command(text) => text.clone(),
        };
        let last = Arc::clone(
            self.last
                .lock()
                .expect("no holder of this lock panics")
                .entry((node.to_owned(), text))
                .or_default(),
        );
        let mut last = last.lock().await;
        if let Some((asked, answer)) = last.as_ref().filter(|(asked, _)| asked.elapsed() < FRESH) {
            let _ = asked;
            return answer.clone();
        }
        let asked = Instant::now();
        let answer = match question {
            Question::Url(url) => ask_url(&variables.fill(url), bound).await,
            Question::Command(command) => {
                run(command, variables, (path, files), bound).await.map(|_| ())
            }
        };
        *last = Some((asked, answer.clone()));
        answer
    }
}

/// Whether a URL answers 200.
async fn ask_url(url: &str, bound: Duration) -> Answer {
    let (host, path) = parts_of(url).map_err(No::Said)?;
    match http::get(host, path, bound).await {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(No::Said(format!("{url} responded with status {}", response.status))),
        Err(HttpError::Io(error)) if error.kind() == ErrorKind::TimedOut => {
            Err(No::Late(format!("{url}: {error}")))
        }
        Err(error) => Err(No::Said(format!("{url}: {error}"))),
    }
}

/// The address and the path of `http://10.0.0.1:8080/health`.
pub(super) fn parts_of(url: &str) -> Result<(SocketAddr, &str), String> {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let address = host
        .parse()
        .or_else(|_| host.parse::<Ipv4Addr>().map(|address| SocketAddr::from((address, 80))));
    let address =
        address.map_err(|_| format!("invalid URL `{url}`: expected `http://$IP:PORT/PATH`"))?;
    Ok((address, if path.is_empty() { "/" } else { path }))
}

/// Runs a shell line where clients are, as the user `node`, and gives what it prints.
///
/// # Errors
/// What it says if it fails, or that it does not end.
pub(super) async fn run(
    command: &str,
    variables: &Variables,
    (path, files): (&str, &Path),
    bound: Duration,
) -> Result<String, No> {
    let mut shell = shell(command, variables, (path, files));
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = shell.spawn().map_err(cannot_start)?;
    let group = child.id();
    let limit = Patience::with(bound, group);
    let ended = within(&limit, child.wait_with_output()).await;
    // What it left behind would hold its pipes, and answer nobody.
    user::kill_group(group);
    answer(command, bound, ended)
}

/// Stands before a shell line. It kills all that the line has started if its input ends without a
/// word, which happens when Squall dies.
const LEASH: &str =
    "exec 3<&0 </dev/null; ( (read -r _ <&3 || kill -KILL 0) >/dev/null 2>&1 & ); exec 3<&-; ";

/// Runs a shell line that changes the cluster. It never goes on after Squall has given it up or has
/// died. Once it has ended, what it has left in the background stays: that may be a server.
///
/// # Errors
/// Those of [`run`].
pub(super) async fn act(
    command: &str,
    variables: &Variables,
    places: (&str, &Path),
    bound: Duration,
) -> Result<String, No> {
    // Not a pipe, which a server would keep open.
    let said =
        memfd_create("said", MemfdFlags::CLOEXEC).map_err(|error| cannot_start(error.into()));
    let mut said = File::from(said?);
    let share = || said.try_clone().map_err(cannot_start);
    let mut shell = shell(&format!("{LEASH}{command}"), variables, places);
    shell.stdin(Stdio::piped()).stdout(share()?).stderr(share()?);
    let mut child = shell.spawn().map_err(cannot_start)?;
    let (group, leash) = (child.id(), child.stdin.take());
    let ended = within(&Patience::with(bound, group), child.wait()).await;
    match leash.filter(|_| ended.is_some()) {
        // Whoever does not hear it is gone.
        Some(mut leash) => drop(leash.write_all(b"\n").await),
        None => user::kill_group(group),
    }
    let mut stderr = Vec::new();
    // Without its words, its status says enough.
    let _ = said.rewind().and_then(|()| said.read_to_end(&mut stderr));
    let output = |status| Output { status, stdout: Vec::new(), stderr };
    answer(command, bound, ended.map(|status| status.map(output)))
}

fn shell(line: &str, variables: &Variables, (path, files): (&str, &Path)) -> Command {
    let mut shell = Command::from(user::shell(line));
    shell.env_clear().envs(variables.environment(path)).current_dir(files);
    shell.process_group(0).kill_on_drop(true);
    shell
}

fn cannot_start(error: io::Error) -> No {
    No::Said(format!("cannot start a shell: {error}"))
}

/// The line that says why a command failed: details and hints often follow the error.
fn cause_in(said: &str) -> Option<&str> {
    let names_error = |line: &&str| line.to_ascii_lowercase().contains("error");
    said.lines().rfind(names_error).or_else(|| said.lines().last())
}

/// What a command has printed, or why it has failed; `ended` is `None` if it took too long.
fn answer(command: &str, bound: Duration, ended: Option<io::Result<Output>>) -> Result<String, No> {
    let late = || {
        format!("the command `{}` did not finish within {} s", first_line(command), bound.as_secs())
    };
    let output = ended.ok_or_else(|| No::Late(late()))?;
    let output = output.map_err(|error| No::Late(format!("cannot wait for a shell: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = [&output.stderr, &output.stdout]
        .map(|bytes| String::from_utf8_lossy(bytes).trim().to_owned());
    let said = said.iter().find_map(|said| cause_in(said)).unwrap_or_default();
    let said: String = said.chars().take(SAID_CHARS_MAX).collect();
    let colon = if said.is_empty() { "" } else { ": " };
    Err(No::Said(format!(
        "the command `{}` failed with {}{colon}{said}",
        first_line(command),
        output.status
    )))
}

fn first_line(command: &str) -> String {
    let line = command.trim().lines().next().unwrap_or_default();
    if line.chars().count() > 60 {
        line.chars().take(60).chain(['…']).collect()
    } else {
        line.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_an_address_and_a_path() {
        let address = "10.0.0.1:2379".parse().unwrap();
        assert_eq!(parts_of("http://10.0.0.1:2379/health"), Ok((address, "/health")));
        assert_eq!(parts_of("http://10.0.0.1:2379"), Ok((address, "/")));
        assert!(parts_of("http://db/health").unwrap_err().contains("$IP"));
    }
}
