//! Parses the URL of a running database, such as `postgres://app@db1:5432/test`.

pub(crate) mod connection_strings;
pub(crate) mod credentials;

use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::credentials::ServerCredentials;

/// The parameters that stand for the login before the `@`, or are otherwise secret.
const LOGIN_PARAMETERS: [&str; 5] = ["user", "access_key", "password", "secret_key", "sslpassword"];

/// The advice for an S3 URL whose host may be a bucket.
pub(crate) const S3_FORM: &str =
    "an S3 URL names the endpoint first, as in `s3://s3.us-east-1.amazonaws.com/BUCKET`";

/// A wire protocol for which Squall has a built-in client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WireProtocol {
    /// PostgreSQL and compatible servers.
    Postgres,
    /// MySQL, MariaDB and compatible servers.
    Mysql,
    /// Redis, Valkey and compatible servers.
    Redis,
    /// Object stores with the API of Amazon S3.
    S3,
}

impl WireProtocol {
    /// Returns the user of a login that names none.
    pub(crate) fn default_user(self) -> Option<&'static str> {
        match self {
            WireProtocol::Postgres => Some("postgres"),
            WireProtocol::Mysql => Some("root"),
            WireProtocol::Redis | WireProtocol::S3 => None,
        }
    }

    /// Returns the value of `protocol` in a cluster file, which is also a URL scheme.
    pub(crate) fn name(self) -> &'static str {
        match self {
            WireProtocol::Postgres => "postgres",
            WireProtocol::Mysql => "mysql",
            WireProtocol::Redis => "redis",
            WireProtocol::S3 => "s3",
        }
    }

    pub(crate) fn is_sql(self) -> bool {
        matches!(self, WireProtocol::Postgres | WireProtocol::Mysql)
    }

    /// Returns the part of a URL that names `user`. A lone word would be Redis' password.
    pub(crate) fn format_login(self, user: &str) -> String {
        match self {
            _ if user.is_empty() => String::new(),
            WireProtocol::S3 => String::new(),
            WireProtocol::Redis => format!("{user}:@"),
            WireProtocol::Postgres | WireProtocol::Mysql => format!("{user}@"),
        }
    }

    /// Returns the port for a URL that names none.
    fn default_port(self) -> u16 {
        match self {
            WireProtocol::Postgres => 5432,
            WireProtocol::Mysql => 3306,
            WireProtocol::Redis => 6379,
            WireProtocol::S3 => 443,
        }
    }

    /// Returns the protocol of a URL scheme, and whether the scheme asks for TLS.
    fn from_scheme(scheme: &str) -> Option<(WireProtocol, bool)> {
        Some(match &*scheme.to_ascii_lowercase() {
            "postgres" | "postgresql" => (WireProtocol::Postgres, false),
            "mysql" | "mariadb" => (WireProtocol::Mysql, false),
            "redis" | "valkey" => (WireProtocol::Redis, false),
            "rediss" | "valkeys" => (WireProtocol::Redis, true),
            "s3" => (WireProtocol::S3, false),
            _ => return None,
        })
    }
}

/// The parts of a database URL, with percent-encoding removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerUrl {
    pub(crate) protocol: WireProtocol,
    /// Whether the scheme asks for TLS, as `rediss` does.
    pub(crate) has_tls_scheme: bool,
    pub(crate) user: Option<String>,
    pub(crate) credentials: ServerCredentials,
    /// Each server as `HOST:PORT`.
    pub(crate) addresses: Vec<String>,
    /// The database or the bucket.
    pub(crate) path: Option<String>,
    pub(crate) parameters: Vec<(String, String)>,
}

/// Returns whether `text` has the form `SCHEME://…`.
pub(crate) fn is_url(text: &str) -> bool {
    text.split_once("://").is_some_and(|(scheme, _)| {
        !scheme.is_empty()
            && scheme.chars().all(|it| it.is_ascii_alphanumeric() || "+:".contains(it))
    })
}

/// A URL cut into pieces that are still percent-encoded.
///
/// People paste passwords with `/`, `@`, `#` or `?` unencoded. A strict parser would take part of
/// such a password for the host, and print it in an error.
struct UrlPieces<'a> {
    scheme: &'a str,
    user: &'a str,
    password: Option<&'a str>,
    /// Whether `user` is a word before the `@` that nothing marks as a user.
    has_lone_word: bool,
    hosts: &'a str,
    path: &'a str,
    parameters: Vec<&'a str>,
}

impl<'a> UrlPieces<'a> {
    fn split(text: &'a str) -> Option<UrlPieces<'a>> {
        let (scheme, rest) = text.split_once("://").filter(|_| is_url(text))?;
        // The login ends at the last `@` before the parameters, which start with `?NAME=`.
        let is_in_name = |it: char| it.is_ascii_lowercase() || "_-".contains(it);
        let starts_parameters = |(at, _): &(usize, &str)| {
            let authority = rest[..*at].rsplit('@').next().unwrap_or_default().split('/').next();
            rest[at + 1..].trim_start_matches(is_in_name).starts_with('=')
                && authority.is_some_and(|it| it.split(',').all(|host| split_port(host).is_some()))
        };
        let end = rest.match_indices('?').find(starts_parameters).map_or(rest.len(), |it| it.0);
        let (login, rest) =
            rest[..end].rfind('@').map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let (user, password) =
            login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let mut parameters: Vec<&str> = query.split('&').filter(|it| !it.is_empty()).collect();
        let value = |names: [&str; 2]| {
            let mut pairs = parameters.iter().filter_map(|it| it.split_once('='));
            pairs.find(|(name, _)| names.contains(name)).map(|(_, value)| value)
        };
        let named_user = value(["user", "access_key"]);
        let password = password.filter(|it| !it.is_empty()).or(value(["password", "secret_key"]));
        let has_lone_word = !login.contains(':') && named_user.or(password).is_none();
        let user = named_user.unwrap_or(user);
        // A word without `=` may be the rest of a password that has an unencoded `&`.
        let has_password = value(["password", "secret_key"]).is_some();
        parameters.retain(|it| {
            it.split_once('=').map_or(!has_password, |it| !LOGIN_PARAMETERS.contains(&it.0))
        });
        Some(UrlPieces { scheme, user, password, has_lone_word, hosts, path, parameters })
    }
}

/// Splits `HOST` or `HOST:PORT`. Returns `None` if the port is not a number.
fn split_port(address: &str) -> Option<(&str, Option<u16>)> {
    match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => Some((host, Some(port.parse().ok()?))),
        None => Some((address, None)),
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Returns `url` without its password, the access key of S3, or the lone word of a Redis login.
fn without_credentials(url: &str, protocol: WireProtocol) -> String {
    let Some(pieces) = UrlPieces::split(url) else { return url.to_owned() };
    let UrlPieces { scheme, user, has_lone_word, hosts, path, parameters, .. } = pieces;
    let is_secret = has_lone_word && protocol == WireProtocol::Redis;
    let login = protocol.format_login(if is_secret { "" } else { user });
    let query = if parameters.is_empty() { "" } else { "?" };
    format!("{scheme}://{login}{hosts}{path}{query}{}", parameters.join("&"))
}

impl ServerUrl {
    pub(crate) fn has_known_scheme(text: &str) -> bool {
        text.split_once("://").is_some_and(|it| WireProtocol::from_scheme(it.0).is_some())
    }

    /// # Errors
    /// A message that does not repeat the URL's credentials.
    pub(crate) fn parse(text: &str) -> Result<ServerUrl, String> {
        let pieces = UrlPieces::split(text).ok_or("expected a URL such as `postgres://HOST/DB`")?;
        let (protocol, has_tls_scheme) =
            WireProtocol::from_scheme(pieces.scheme).ok_or_else(|| {
                format!(
                    "Squall has no built-in client for `{}://`; use `postgres://`, `mysql://`, \
                 `redis://`, `rediss://` or `s3://`, or write a cluster file",
                    pieces.scheme
                )
            })?;
        let address = |text: &str| match split_port(text) {
            Some((host, port)) if !host.is_empty() && port != Some(0) => {
                Ok(format!("{host}:{}", port.unwrap_or(protocol.default_port())))
            }
            _ => Err(format!(
                "the URL needs a host and, optionally, a port from 1 to 65535, as in \
                 `{}://127.0.0.1:{}`",
                protocol.name(),
                protocol.default_port()
            )),
        };
        let parameter = |text: &&str| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            (decode(name), decode(value))
        };
        if protocol == WireProtocol::S3 && pieces.path.trim_matches('/').contains('/') {
            return Err(format!("{S3_FORM}, and has no prefix"));
        }
        let is_secret = protocol == WireProtocol::S3
            || (protocol == WireProtocol::Redis && pieces.has_lone_word);
        let mut user = Some(decode(pieces.user)).filter(|user| !user.is_empty());
        let credentials = ServerCredentials {
            access_key: user.take_if(|_| is_secret),
            password: pieces.password.map(decode),
            session_token: None,
        };
        Ok(ServerUrl {
            protocol,
            has_tls_scheme,
            user,
            credentials,
            addresses: pieces.hosts.split(',').map(address).collect::<Result<_, _>>()?,
            path: Some(decode(pieces.path.trim_matches('/'))).filter(|path| !path.is_empty()),
            parameters: pieces.parameters.iter().map(parameter).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_found_whether_or_not_it_is_encoded() {
        for (written, password) in [
            ("plain", "plain"),
            ("p%40ss%2F", "p@ss/"),
            ("p@ss", "p@ss"),
            ("a/b+c", "a/b+c"),
            ("a?b=c#d:e", "a?b=c#d:e"),
        ] {
            let text = format!("mysql://app:{written}@db1,[::1]:7/test?session=set @a=1");
            let url = ServerUrl::parse(&text).unwrap();
            assert_eq!(url.credentials.password.as_deref(), Some(password));
            assert_eq!(url.addresses, ["db1:3306", "[::1]:7"]);
            assert_eq!(url.parameters, [("session".into(), "set @a=1".into())]);
            assert_eq!(
                without_credentials(&text, url.protocol),
                "mysql://app@db1,[::1]:7/test?session=set @a=1"
            );
        }
    }

    #[test]
    fn every_form_of_credentials_is_removed() {
        for (url, expected) in [
            ("postgres://db/x?password=p&sslmode=require", "postgres://db/x?sslmode=require"),
            ("redis://:p@db:1", "redis://db:1"),
            ("s3://KEY:p@db:1/bucket", "s3://db:1/bucket"),
            ("s3://db/x?access_key=KEY&secret_key=p", "s3://db/x"),
            ("redis://p@db", "redis://db"),
            ("redis://app:p@db", "redis://app:@db"),
            ("redis://app:@db", "redis://app:@db"),
            ("redis://db?user=app", "redis://app:@db"),
        ] {
            let protocol = WireProtocol::from_scheme(url.split_once(':').unwrap().0).unwrap().0;
            assert_eq!(without_credentials(url, protocol), expected);
        }
    }

    #[test]
    fn an_invalid_url_names_the_fix() {
        for (url, expected) in [
            ("mongodb://db", "no built-in client for `mongodb://`"),
            ("postgres:///test", "needs a host"),
            ("s3://my.bucket/some/prefix", "no prefix"),
            ("postgres://db:99999", "from 1 to 65535"),
        ] {
            assert!(ServerUrl::parse(url).unwrap_err().contains(expected), "{url}");
        }
    }
}
