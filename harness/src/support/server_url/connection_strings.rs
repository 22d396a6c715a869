//! Recognizes the connection strings of other clients, to keep their passwords out of errors and
//! to suggest the URL that means the same.

use regex::bytes::Regex;

/// Patterns for a password. The first group precedes the password, and the second follows it.
const PASSWORDS: [&str; 6] = [
    // libpq, ODBC, ADO.NET, JDBC and URL parameters. Their quoting differs, so all the rest goes.
    r"(\b(?:(?:pg|db_|ssl)?pass(?:word|wd)?|\w*(?:pwd|secret\w*|auth|token))\s*=\s*).+()",
    // URLs of any scheme, Go's `USER:PASSWORD@tcp(HOST)`, and the same without `tcp`.
    r"(://[^:@]*:|^[^:\s]*:)(?:[^/@]|/[^/]).*(@)",
    r"((?:redis|valkey)s?://)[^:]*(@)",
    // A line of `.pgpass`, and Oracle's `USER/PASSWORD@HOST:PORT`.
    r"^([^:\s]+:(?:\d+|\*):[^:\s]+:[^:\s]+:).+()",
    r"^(\w+/).+(@[\w.-]+:\d)",
    // The command line of a client.
    r"(\s(?:-a\s|--pass(?:word)?\s|-p)\s*).+()",
];

/// Returns the groups of the first match of `pattern`, which ignores case.
fn find_groups(pattern: &str, text: &str) -> Option<Vec<String>> {
    let regex = Regex::new(&format!("(?is-u){pattern}")).expect("the pattern is valid");
    let groups = regex.captures(text.as_bytes())?;
    let bytes = groups.iter().map(|group| group.map_or(&[][..], |it| it.as_bytes()));
    Some(bytes.map(|it| String::from_utf8_lossy(it).into_owned()).collect())
}

/// Removes from `message` the passwords that any of `inputs` may contain. A password is replaced
/// only together with its surroundings, because it may be an ordinary word.
pub(crate) fn hide_passwords(mut message: String, inputs: impl Iterator<Item = String>) -> String {
    // An image is named as in `db:1@sha256:…`.
    for input in inputs.filter(|it| it.contains(['=', '@', ' ', ':']) && !it.contains("@sha256:")) {
        // Some commands split an argument at its spaces.
        for text in std::iter::once(&*input).chain(input.split_whitespace()) {
            for found in PASSWORDS.iter().filter_map(|pattern| find_groups(pattern, text)) {
                message = message.replace(&found[0], &format!("{}***{}", found[1], found[2]));
            }
        }
    }
    message
}

/// Removes from `message` the passwords on this process's command line.
pub(crate) fn hide_typed_passwords(message: String) -> String {
    hide_passwords(message, std::env::args_os().map(|it| it.to_string_lossy().into_owned()))
}

/// Returns the URL, without a password, that `text` stands for if it is a connection string in
/// another form: a URL inside other text, libpq's or ADO.NET's keywords, or Go's DSN for MySQL.
pub(crate) fn equivalent_url(text: &str) -> Option<String> {
    const EMBEDDED: &str =
        r"(postgres|mysql|mariadb|rediss?)[a-z0-9+]*://(?:(\w*):.*@|.*@)?([^?'\x22\s]*)";
    // A suggestion that dropped this parameter would turn TLS off.
    let tls = find_groups(r"ssl-?mode\s*=\s*'?([\w-]+)", text)
        .map(|it| format!("?sslmode={}", it[1]))
        .unwrap_or_default();
    if let Some([_, scheme, user, rest]) = find_groups(EMBEDDED, text).as_deref() {
        let user = find_groups(r"[?&]user=(\w+)", text)
            .and_then(|mut it| it.pop())
            .unwrap_or(user.clone());
        let login = if user.is_empty() { String::new() } else { format!("{user}:PASSWORD@") };
        return Some(format!("{scheme}://{login}{rest}{tls}"));
    }
    if let Some([_, user, rest, path]) =
        find_groups(r"^(\w*).*@tcp\((.*)\)([^?]*)", text).as_deref()
    {
        return Some(format!("mysql://{user}:PASSWORD@{rest}{path}"));
    }
    let value = |names: &str| {
        find_groups(&format!(r"(?:^|[\s;])(?:{names})\s*=\s*'?([\w.-]+)"), text)?.pop()
    };
    let (host, user) = (value("host|hostaddr|server"), value("user|username|uid|user id"));
    let database = value("dbname|database");
    [&host, &user, &database, &value("password")].into_iter().any(Option::is_some).then_some(())?;
    let port = value("port").map(|port| format!(":{port}")).unwrap_or_default();
    let [host, user, database] = [(host, "HOST"), (user, "USER"), (database, "DATABASE")]
        .map(|(it, name)| it.unwrap_or(name.into()));
    let scheme = if value("uid").is_some() { "mysql" } else { "postgres" };
    Some(format!("{scheme}://{user}:PASSWORD@{host}{port}/{database}{tls}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_form_of_connection_string_keeps_its_password() {
        for (text, url) in [
            ("host=db port=7 user=app password=hunter2 dbname=x", "postgres://app:PASSWORD@db:7/x"),
            ("password = 'a hunter2' host=db", "postgres://USER:PASSWORD@db/DATABASE"),
            ("Server=db;Database=x;Uid=app;Pwd=a hunter2;", "mysql://app:PASSWORD@db/x"),
            ("app:a@hunter2@tcp(db:7)/x?tls=true", "mysql://app:PASSWORD@db:7/x"),
            ("psql 'postgresql://app:hunter2@db/x?a=b'", "postgres://app:PASSWORD@db/x"),
            ("URL=redis://hunter2@db:7", "redis://db:7"),
            ("jdbc:mysql://db/x?user=app&PASSWORD=hunter2", "mysql://app:PASSWORD@db/x"),
            (
                "host=db sslmode=require password=hunter2",
                "postgres://USER:PASSWORD@db/DATABASE?sslmode=require",
            ),
            ("db:5432:x:app:hunter2", ""),
            ("app/hunter2@db:7", ""),
            ("app:hunter2@db:7/x", ""),
            ("db:7,password=hunter2", ""),
            ("mongodb://app:hunter2@db", ""),
            ("redis-cli -h db -a hunter2", ""),
            ("PGPASSWORD=hunter2", ""),
        ] {
            let message = hide_passwords(format!("`{text}` is wrong"), [text.into()].into_iter());
            assert!(!message.contains("hunter2") && message.ends_with("is wrong"), "{message}");
            assert_eq!(equivalent_url(text).unwrap_or_default(), url);
        }
    }

    #[test]
    fn other_arguments_stay_readable() {
        for text in ["kill@etcd", "db:1@sha256:00", "?cleartext_password=maybe", "a b.toml"] {
            assert_eq!(hide_passwords(text.into(), [text.into()].into_iter()), text);
            assert_eq!(equivalent_url(text), None);
        }
    }
}
