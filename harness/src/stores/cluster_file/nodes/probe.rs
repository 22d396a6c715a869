//! Runs a cluster file's commands and its readiness and leader probes, which are commands or URLs.
//!
//! A command costs a process, and the harness polls every few milliseconds. Concurrent and closely
//! spaced probes therefore share one result.

use rustix::process::Signal;
use squall_checker::escape::printable;
use squall_nemeses::deadline::AdaptiveDeadline;

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::host::runner::{ProcessPolicy, RunningCommand, TimeLimit};
use crate::stores::cluster_file::format::{CommandVariables, NodeProbe};
use crate::stores::http::{self, HttpError};
use crate::support::deadline::await_with_deadline;
use crate::support::secrets::{excerpt, hide};

/// How long a probe result is reused.
const CACHE_TTL: Duration = Duration::from_millis(150);

/// Timeout for a readiness probe. An interpreter can take seconds to start on a busy machine, and a
/// node whose probes all time out would never count as ready.
pub(in crate::stores::cluster_file) const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a leader probe; short, because the result goes stale quickly.
pub(in crate::stores::cluster_file) const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the background jobs of `setup` may take.
const SETUP_JOBS_TIMEOUT: Duration = Duration::from_secs(5);

/// A failed command's output is truncated to this many characters.
const OUTPUT_CHARS_MAX: usize = 400;

/// The result of a readiness or leader probe.
pub(in crate::stores::cluster_file) type NodeProbeResult = Result<(), ProbeError>;

/// Why a probe or command did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::stores::cluster_file) enum ProbeError {
    /// The command timed out, so its effect is unknown.
    TimedOut(String),
    /// The probe or command failed with this message.
    Failed(String),
}

impl ProbeError {
    /// Returns whether a shell could not run the command, or `ssh` could not reach its host.
    pub(in crate::stores::cluster_file) fn is_unexecuted(&self) -> bool {
        let message = self.to_string();
        [126, 127, 255].iter().any(|code| message.contains(&format!("with exit status: {code}")))
    }
}

impl fmt::Display for ProbeError {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ProbeError::TimedOut(why) | ProbeError::Failed(why)) = self;
        text.write_str(why)
    }
}

/// The latest result of a probe and the time at which that probe started.
type CachedProbe = Arc<tokio::sync::Mutex<Option<(Instant, NodeProbeResult)>>>;

/// Runs probes against nodes and caches their results briefly.
#[derive(Default)]
pub(in crate::stores::cluster_file) struct NodeProber {
    /// Results by node and probe text.
    cache: Mutex<BTreeMap<(String, String), CachedProbe>>,
}

impl NodeProber {
    /// Runs a readiness or leader probe against `node`. If the same probe ran very recently,
    /// returns the cached result instead.
    pub(in crate::stores::cluster_file) async fn probe(
        &self,
        node: &str,
        probe: &NodeProbe,
        variables: &CommandVariables,
        (search_path, work_dir): (&str, &Path),
        timeout: Duration,
    ) -> NodeProbeResult {
        let text = match probe {
            NodeProbe::Url(text) | NodeProbe::Command(text) => text.clone(),
        };
        let last = Arc::clone(
            self.cache
                .lock()
                .expect("no holder of this lock panics")
                .entry((node.to_owned(), text))
                .or_default(),
        );
        let mut last = last.lock().await;
        if let Some((_, result)) =
            last.as_ref().filter(|(started, _)| started.elapsed() < CACHE_TTL)
        {
            return result.clone();
        }
        let started = Instant::now();
        let result = probe_now(probe, variables, (search_path, work_dir), timeout).await;
        *last = Some((started, result.clone()));
        result
    }
}

/// Runs a probe, whatever its latest result was.
pub(in crate::stores::cluster_file) async fn probe_now(
    probe: &NodeProbe,
    variables: &CommandVariables,
    paths: (&str, &Path),
    timeout: Duration,
) -> NodeProbeResult {
    match probe {
        NodeProbe::Url(url) => probe_url(&variables.expand(url), timeout).await,
        NodeProbe::Command(command) => {
            run_command(command, variables, paths, timeout).await.map(|_| ())
        }
    }
}

/// How much of a failed check's response is quoted.
const BODY_CHARS_MAX: usize = 200;

/// Succeeds if a GET of `url` returns status 200.
async fn probe_url(url: &str, timeout: Duration) -> NodeProbeResult {
    let (host, path) = split_url(url).map_err(ProbeError::Failed)?;
    let url = hide(url);
    match http::get(host, &crate::stores::cluster_file::requests::encode_path(path), timeout).await
    {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => {
            let mut why = format!("{url} responded with status {}", response.status);
            let body = hide(&String::from_utf8_lossy(&response.body));
            let body = Vec::from_iter(body.split_whitespace()).join(" ");
            // The start of an HTML page says nothing.
            if !body.is_empty() && !body.starts_with('<') {
                why += &format!(": {}", printable(&body, BODY_CHARS_MAX));
            }
            Err(ProbeError::Failed(why))
        }
        Err(HttpError::Io(error)) if error.kind() == ErrorKind::TimedOut => {
            Err(ProbeError::TimedOut(format!("{url}: {error}")))
        }
        Err(error) => Err(ProbeError::Failed(format!("{url}: {error}"))),
    }
}

/// Splits a URL such as `http://10.0.0.1:8080/health` into its address and path.
pub(in crate::stores::cluster_file) fn split_url(url: &str) -> Result<(SocketAddr, &str), String> {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let address = host
        .parse()
        .or_else(|_| host.parse::<Ipv4Addr>().map(|address| SocketAddr::from((address, 80))));
    let address = address
        .map_err(|_| format!("invalid URL `{}`: expected `http://$IP:PORT/PATH`", hide(url)))?;
    Ok((address, if path.is_empty() { "/" } else { path }))
}

/// Runs a shell command in the clients' namespace as the user `node`, and returns its stdout.
///
/// # Errors
/// If the command fails or times out.
pub(in crate::stores::cluster_file) async fn run_command(
    command: &str,
    variables: &CommandVariables,
    (search_path, work_dir): (&str, &Path),
    timeout: Duration,
) -> Result<String, ProbeError> {
    let shell = variables.shell(command, search_path, work_dir);
    run_shell(command, shell, ProcessPolicy::KillGroup, timeout).await
}

/// Like [`run_command`], for the `shell` that runs `line`, and with a policy for its processes.
pub(in crate::stores::cluster_file) async fn run_shell(
    line: &str,
    shell: Command,
    policy: ProcessPolicy,
    timeout: Duration,
) -> Result<String, ProbeError> {
    Ok(run_to_success(line, shell, policy, timeout).await?.stdout.head())
}

/// Runs `setup`, and gives the background jobs that hold its output a few seconds before they are
/// killed. Returns whether they finished.
pub(in crate::stores::cluster_file) async fn run_setup(
    line: &str,
    shell: Command,
    timeout: Duration,
) -> Result<bool, ProbeError> {
    let setup = run_to_success(line, shell, ProcessPolicy::KeepBackground, timeout).await?;
    let deadline = AdaptiveDeadline::for_process_tree(SETUP_JOBS_TIMEOUT);
    let finished = await_with_deadline(&deadline, setup.wait_for_background_jobs()).await;
    setup.signal_group(Signal::KILL);
    Ok(finished.is_some())
}

async fn run_to_success(
    line: &str,
    mut shell: Command,
    policy: ProcessPolicy,
    timeout: Duration,
) -> Result<RunningCommand, ProbeError> {
    let mut running = RunningCommand::capture(&mut shell, Stdio::null(), policy)
        .map_err(|error| ProbeError::Failed(format!("cannot start a shell: {error}")))?;
    let name = format!("the command `{}`", abbreviate_command(line));
    match running.finish(TimeLimit::new(None, timeout)).await {
        Ok(status) if status.success() => Ok(running),
        Ok(status) => {
            let quote = quote_error_line(&[&running.stderr.tail(), &running.stdout.tail()]);
            Err(ProbeError::Failed(format!("{name} failed with {status}{quote}")))
        }
        Err(error) => Err(ProbeError::TimedOut(format!("{name} {error}"))),
    }
}

/// Returns the last line that mentions an error, or else the last line. Details and hints often
/// follow the error itself.
fn find_error_line(output: &str) -> Option<&str> {
    let names_error = |line: &&str| line.to_ascii_lowercase().contains("error");
    output.lines().rfind(names_error).or_else(|| output.lines().last())
}

/// Returns a colon and the error in the first of `outputs` that is not empty, or else nothing.
pub(in crate::stores::cluster_file) fn quote_error_line(outputs: &[&str]) -> String {
    let line = outputs.iter().find_map(|output| find_error_line(output.trim()));
    line.map(|line| format!(": {}", excerpt(line, OUTPUT_CHARS_MAX))).unwrap_or_default()
}

fn abbreviate_command(command: &str) -> String {
    let line = hide(command).trim().lines().map(str::trim).collect::<Vec<_>>().join("; ");
    if line.chars().count() > 60 { line.chars().take(60).chain(['…']).collect() } else { line }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_not_named_after_its_first_line_alone() {
        assert_eq!(abbreviate_command("\nset -e\n  ./create-tables\n"), "set -e; ./create-tables");
    }

    #[test]
    fn a_url_names_an_address_and_a_path() {
        let address = "10.0.0.1:2379".parse().unwrap();
        assert_eq!(split_url("http://10.0.0.1:2379/health"), Ok((address, "/health")));
        assert_eq!(split_url("http://10.0.0.1:2379"), Ok((address, "/")));
        assert!(split_url("http://db/health").unwrap_err().contains("$IP"));
    }
}
