//! Sends a request by running a shell command.

use std::io;
use std::process::{Command, Stdio};

use super::super::format::CommandVariables;
use crate::client::raw_exchange::{RawResponse, ResponseStatus};
use crate::runner::{ProcessPolicy, RunningCommand};
use crate::sandbox::quoting::quote_variables;

/// The variables that differ between requests.
const OPERANDS: [&str; 3] = ["KEY", "VALUE", "EXPECTED"];

/// Returns the shell line for a request, in which the key and the values are only data.
///
/// Squall's own keys mean nothing to any shell, so they are written into the line, even between
/// single quotes. A plan's script may have other keys, which stay in their variable.
pub(super) fn shell_line(template: &str, variables: &CommandVariables) -> Result<String, String> {
    let operands = variables.iter().filter(|(name, _)| OPERANDS.contains(&name.as_str()));
    let operands = operands
        .fold(CommandVariables::default(), |all, (name, value)| all.with(name, value.clone()));
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_./-".contains(it);
    match operands.iter().all(|(_, value)| !value.is_empty() && value.chars().all(is_plain)) {
        true => Ok(operands.expand(template)),
        false if !template.contains('\'') => Ok(quote_variables(template, &OPERANDS)),
        false => {
            Err("a command with single quotes cannot take a key with special characters".into())
        }
    }
}

/// Runs `shell` until it exits. Dropping the future kills it.
pub(super) async fn run(shell: &mut Command) -> io::Result<RawResponse> {
    let mut running = RunningCommand::capture(shell, Stdio::null(), ProcessPolicy::KillGroup)?;
    let status = running.wait().await?;
    let code = status.code().and_then(|code| u16::try_from(code).ok());
    let code = code.ok_or_else(|| io::Error::other(format!("the command ended with {status}")))?;
    let output = running.stdout.complete_bytes()?;
    let mut response = RawResponse::new(ResponseStatus::ExitCode(code), output);
    if !(output.is_empty() || output.ends_with(b"\n")) {
        response.text.push('\n');
    }
    response.text += &running.stderr.tail();
    Ok(response)
}
