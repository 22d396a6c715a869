//! Keeps the credentials of running servers in memory, apart from everything that Squall stores.
//!
//! Credentials are taken out of the command line and the cluster file as soon as they are read, so
//! no plan, history or suggested command can contain them. They are looked up by address, and an
//! address has credentials only if the user named it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::process::Command;
use std::sync::{LazyLock, Mutex, MutexGuard};

use serde::{Deserialize, Serialize};

use super::{ServerUrl, WireProtocol, without_credentials};
use crate::support::codec;

/// The environment variable through which Squall's own child processes get the credentials.
pub(crate) const CREDENTIALS_VARIABLE: &str = "SQUALL_CREDENTIALS";

/// The secrets with which a client logs in.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerCredentials {
    /// The password, or the secret key of S3.
    pub(crate) password: Option<String>,
    /// The access key of S3, or the word in `redis://WORD@HOST`, which is a password or a user.
    pub(crate) access_key: Option<String>,
    pub(crate) session_token: Option<String>,
}

impl fmt::Debug for ServerCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ServerCredentials")
    }
}

impl ServerCredentials {
    pub(crate) fn is_empty(&self) -> bool {
        *self == ServerCredentials::default()
    }

    /// Removes the credentials from a server's message. Redis, for example, quotes the arguments of
    /// a command that it does not know. The name of the `user` stays even if it is the password too,
    /// because the plan has it, and hiding it would reveal just that.
    pub(crate) fn redact(&self, text: String, user: Option<&str>) -> String {
        let secrets = [&self.password, &self.access_key, &self.session_token];
        let secrets =
            secrets.into_iter().flatten().filter(|it| !it.is_empty() && Some(it.as_str()) != user);
        secrets.fold(text, |text, secret| text.replace(secret, "***"))
    }
}

/// Returns the environment variable from which the protocol's own tools read the password.
pub(crate) fn password_variable(protocol: WireProtocol) -> &'static str {
    match protocol {
        WireProtocol::Postgres => "PGPASSWORD",
        WireProtocol::Mysql => "MYSQL_PWD",
        WireProtocol::Redis => "REDISCLI_AUTH",
        WireProtocol::S3 => "AWS_SECRET_ACCESS_KEY",
    }
}

fn known_credentials() -> MutexGuard<'static, BTreeMap<String, ServerCredentials>> {
    static KNOWN: LazyLock<Mutex<BTreeMap<String, ServerCredentials>>> = LazyLock::new(|| {
        let inherited = std::env::var(CREDENTIALS_VARIABLE).ok();
        Mutex::new(inherited.and_then(|json| codec::from_json(&json).ok()).unwrap_or_default())
    });
    KNOWN.lock().expect("no holder of this lock panics")
}

fn server_key(protocol: WireProtocol, user: Option<&str>, address: &str) -> String {
    let address = address.to_ascii_lowercase().replace(['[', ']'], "");
    format!("{}://{}@{address}", protocol.name(), user.unwrap_or_default())
}

/// Remembers the credentials of `user` at each `HOST:PORT` in `addresses`, unless a password
/// is known.
pub(crate) fn remember(
    (protocol, user): (WireProtocol, Option<&str>),
    addresses: &[String],
    credentials: &ServerCredentials,
) {
    for address in addresses.iter().filter(|_| !credentials.is_empty()) {
        let key = server_key(protocol, user, address);
        let mut all = known_credentials();
        let known = all.entry(key).or_default();
        if known.password.is_none() {
            let access_key = known.access_key.take().or_else(|| credentials.access_key.clone());
            *known = ServerCredentials { access_key, ..credentials.clone() };
        }
    }
}

/// Lets the credentials in the usual environment variables go to `addresses`, which the user must
/// have named.
pub(crate) fn allow_environment(login: (WireProtocol, Option<&str>), addresses: &[String]) {
    let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let read_for_s3 = |name: &str| read(name).filter(|_| login.0 == WireProtocol::S3);
    let credentials = ServerCredentials {
        password: read(password_variable(login.0)),
        access_key: read_for_s3("AWS_ACCESS_KEY_ID"),
        session_token: read_for_s3("AWS_SESSION_TOKEN"),
    };
    remember(login, addresses, &credentials);
}

/// Returns the credentials of `user` at `address`. They are empty if there are none.
pub(crate) fn look_up(
    (protocol, user): (WireProtocol, Option<&str>),
    address: &str,
) -> ServerCredentials {
    known_credentials().get(&server_key(protocol, user, address)).cloned().unwrap_or_default()
}

/// Returns the passwords and tokens of all servers.
pub(crate) fn known_passwords() -> Vec<String> {
    let all = known_credentials().clone().into_values();
    all.flat_map(|it| [it.password, it.session_token]).flatten().collect()
}

/// Gives the known credentials to a child process that runs Squall.
pub(crate) fn pass_to_child(command: &mut Command) {
    let known = known_credentials();
    if !known.is_empty() {
        command.env(CREDENTIALS_VARIABLE, codec::to_json(&*known));
    }
}

/// Returns the arguments of this process without the credentials in URLs, and remembers those.
pub(crate) fn process_arguments() -> Vec<OsString> {
    let clean = |argument: OsString| match argument.to_str() {
        Some(text) if text.contains("://") => take_credentials(text).into(),
        _ => argument,
    };
    std::env::args_os().map(clean).collect()
}

/// Removes the credentials from an argument: a URL, `--option=URL`, or a configuration of `squall
/// compare`, in which options follow the URL.
pub(crate) fn take_credentials(argument: &str) -> String {
    let quote = argument.get(..1).filter(|it| ["'", "\""].contains(it));
    if let Some((quote, (url, rest))) =
        quote.and_then(|it| Some((it, argument[1..].split_once(it)?)))
    {
        return format!("{quote}{}{quote}{rest}", take_credentials(url));
    }
    let start =
        if argument.starts_with("--") { argument.find('=').map_or(0, |at| at + 1) } else { 0 };
    let end = argument[start..].find(" --").map_or(argument.len(), |at| start + at);
    let url = &argument[start..end];
    // Any other URL may be an argument that must reach its program unchanged.
    let scheme = url.split_once("://").and_then(|(scheme, _)| WireProtocol::from_scheme(scheme));
    let Some((protocol, _)) = scheme else { return argument.to_owned() };
    if let Ok(parsed) = ServerUrl::parse(url) {
        remember((parsed.protocol, parsed.user.as_deref()), &parsed.addresses, &parsed.credentials);
    }
    format!("{}{}{}", &argument[..start], without_credentials(url, protocol), &argument[end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_is_the_name_of_the_user_does_not_hide_that_name() {
        let login = ServerCredentials { password: Some("app".into()), ..Default::default() };
        assert_eq!(login.redact("user app".into(), Some("app")), "user app");
        assert_eq!(login.redact("user bob: app".into(), Some("bob")), "user bob: ***");
    }

    #[test]
    fn a_password_goes_only_to_the_server_and_user_that_it_was_written_with() {
        let taken = take_credentials("postgres://app:secret@Db7/test --set isolation=serializable");
        assert_eq!(taken, "postgres://app@Db7/test --set isolation=serializable");
        assert_eq!(take_credentials("--server=redis://:secret@db8"), "--server=redis://db8");
        assert_eq!(take_credentials("'redis://:secret@db9' --rate 5"), "'redis://db9' --rate 5");
        assert_eq!(take_credentials("oci://db:1@sha256:00"), "oci://db:1@sha256:00");
        let password = |user, address| look_up((WireProtocol::Postgres, user), address).password;
        assert_eq!(password(Some("app"), "db7:5432").as_deref(), Some("secret"));
        for (user, address) in [("app", "db7:5433"), ("app", "db8:6379"), ("root", "db7:5432")] {
            assert_eq!(password(Some(user), address), None);
        }
    }
}
