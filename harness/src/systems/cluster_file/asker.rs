//! Runs a cluster file's commands and its readiness and leader probes, which are commands or URLs.
//!
//! A command costs a process, and the harness polls every few milliseconds. Concurrent and closely
//! spaced probes therefore share one result.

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

/// How long a probe result is reused.
const FRESH: Duration = Duration::from_millis(150);

/// Timeout for a readiness probe. An interpreter can take seconds to start on a busy machine, and a
/// node whose probes all time out would never count as ready.
pub(super) const READY_BOUND: Duration = Duration::from_secs(5);

/// Timeout for a leader probe; short, because the result goes stale quickly.
pub(super) const LEADER_BOUND: Duration = Duration::from_secs(2);

/// A failed command's output is truncated to this many characters.
const SAID_CHARS_MAX: usize = 200;

/// The result of a readiness or leader probe.
pub(super) type Answer = Result<(), No>;

/// Why a probe or command did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum No {
    /// It timed out, so its effect is unknown.
    Late(String),
    /// It failed with this message.
    Said(String),
}

impl fmt::Display for No {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (No::Late(why) | No::Said(why)) = self;
        text.write_str(why)
    }
}

/// The latest result of a probe and the time at which that probe started.
type Last = Arc<tokio::sync::Mutex<Option<(Instant, Answer)>>>;

/// Runs probes against nodes and caches their results briefly.
#[derive(Default)]
pub(super) struct Asker {
    /// Results by node and probe text.
    last: Mutex<BTreeMap<(String, String), Last>>,
}

impl Asker {
    /// Probes `node`, or returns a recent result of the same probe.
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

/// Succeeds if a GET of `url` returns status 200.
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

/// Splits a URL such as `http://10.0.0.1:8080/health` into its address and path.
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

/// Runs a shell command in the clients' namespace as the user `node`, and returns its stdout.
///
/// # Errors
/// If the command fails or times out.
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
    // Kill leftover background processes, which would keep the pipes open.
    user::kill_group(group);
    answer(command, bound, ended)
}

/// Shell prefix that kills the command's process group if stdin reaches EOF without a line, which
/// happens when Squall dies.
const LEASH: &str =
    "exec 3<&0 </dev/null; ( (read -r _ <&3 || kill -KILL 0) >/dev/null 2>&1 & ); exec 3<&-; ";

/// Runs a shell command that changes the cluster. It is killed on a timeout or if Squall dies. Once
/// it has exited, its background processes are left running, as they may be servers.
///
/// # Errors
/// The same as for [`run_command`].
pub(super) async fn act(
    command: &str,
    variables: &Variables,
    places: (&str, &Path),
    bound: Duration,
) -> Result<String, No> {
    // Capture output in a memfd, because a background server would keep a pipe open.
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
        // Release the watchdog. A write error means that it has already exited.
        Some(mut leash) => drop(leash.write_all(b"\n").await),
        None => user::kill_group(group),
    }
    let mut stderr = Vec::new();
    // If the output cannot be read, the exit status is enough.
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

/// Returns the last line that mentions an error, or else the last line. Details and hints often
/// follow the error itself.
fn cause_in(said: &str) -> Option<&str> {
    let names_error = |line: &&str| line.to_ascii_lowercase().contains("error");
    said.lines().rfind(names_error).or_else(|| said.lines().last())
}

/// Returns a command's stdout or the reason it failed. `ended` is `None` after a timeout.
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
