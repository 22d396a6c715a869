//! The cluster file's TOML format and validation, and variable substitution in its commands.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use serde_json::{Value, json};
use squall_checker::sorting;

use super::claims::REMOVED_NODES;
pub(crate) use super::fields::ClusterFile;
use super::log_table::LogSection;
use super::misplaced::explain_misplaced_field;
use crate::host::sandbox::user;
use crate::stores::Member;
use crate::stores::known::KnownBug;
use crate::support::codec::{SCHEMA, SourceDocument};
use crate::support::secrets::SecretValues;
use crate::support::server_url::credentials::CREDENTIALS_VARIABLE;

/// Version of the protocol between Squall and a client program. It is passed as `SQUALL_PROTOCOL`,
/// because stdin carries only operations.
const PROTOCOL_VERSION: &str = "1";

/// The current cluster file format version, which a file may declare as `squall_cluster`.
const FORMAT_VERSION: u64 = 1;

impl ClusterFile {
    /// Parses and validates a cluster file.
    ///
    /// # Errors
    /// A one-line message with the position and cause of the mistake.
    pub fn from_toml(text: &str) -> Result<ClusterFile, String> {
        let written = SourceDocument::from_toml(text)?;
        // Check the version first: a newer format may have fields that this release does not know.
        let format = written.value().get("squall_cluster");
        if format.is_some_and(|format| format.as_u64() != Some(FORMAT_VERSION)) {
            return Err(format!(
                "unsupported format version in `squall_cluster`: this release reads only version \
                 {FORMAT_VERSION}"
            ));
        }
        let written = written.without_fields(&[SCHEMA, "squall_cluster"])?;
        let mut file: ClusterFile = written
            .deserialise()
            .map_err(|error| explain_misplaced_field(error, written.value()))?;
        file.number_roles(&written);
        file.apply_protocol_defaults(written.value().get("promises").is_some());
        let checked = file.resolve_services().and_then(|()| file.validate());
        checked.map_err(|error| written.prefix_error_with_field_location(&error))?;
        Ok(file)
    }

    /// Returns the JSON schema of cluster files (draft 2020-12).
    pub(crate) fn schema() -> Value {
        let mut schema = schemars::schema_for!(ClusterFile).to_value();
        let about = "Path of this schema, for use by editors. Squall ignores this field.";
        schema["properties"][SCHEMA] = json!({ "description": about, "type": "string" });
        schema["properties"]["squall_cluster"] =
            json!({ "description": "Version of the file format.", "const": FORMAT_VERSION });
        if let Some(fields) = schema["properties"].as_object_mut() {
            fields
                .retain(|name, _| !crate::support::codec::INTERNAL_FIELDS.contains(&name.as_str()));
        }
        schema
    }

    /// Checks constraints that the types cannot express.
    ///
    /// # Errors
    /// The message names the invalid field.
    pub(crate) fn validate(&self) -> Result<(), String> {
        // This comes first, because other checks copy the file for each role.
        self.validate_role_count()?;
        let mut clients = Vec::from_iter(self.client.iter().map(|_| "`client`".to_owned()));
        clients.extend(self.request_transports().map(|it| format!("`[{}]`", it.name())));
        match (&clients[..], self.protocol()) {
            ([], None) if self.driver().is_none() => {
                return Err(
                    "the cluster file has neither `client` nor `[http]` nor `protocol`; add one of \
                     them, `[grpc]`, `[tcp]` or `[command]` to specify how clients send requests, or add your \
                     own workload as `[driver]`"
                        .into(),
                );
            }
            ([one, other, ..], _) => {
                return Err(format!(
                    "{one} and {other} cannot be used together; remove one of them"
                ));
            }
            ([client], Some(_)) => {
                return Err(format!(
                    "`protocol` replaces {client}; remove one of them, and name a program for \
                     change feeds in `feed_client`"
                ));
            }
            _ => {}
        }
        self.register_custom_faults()?;
        self.validate_driver()?;
        self.usual.validate()?;
        self.validate_settings()?;
        self.validate_secrets()?;
        self.validate_protocol()?;
        self.log.as_ref().map_or(Ok(()), LogSection::validate)?;
        // Validate these after the custom faults, to which they may refer.
        self.known.iter().try_for_each(KnownBug::validate)?;
        if self.describes_existing_cluster() {
            self.check_existing_cluster()?;
            self.validate_image_settings()?;
        } else {
            if self.rate.is_some() {
                return Err(
                    "`rate` applies only to an existing cluster listed in `nodes`; when Squall \
                     starts the nodes, set `rate` in the table `[usual]`"
                        .into(),
                );
            }
            self.validate_nodes()?;
        }
        self.check_run_uses_program()?;
        self.validate_request_table()?;
        let changes = [&self.members, &self.join, &self.leave].map(Option::is_some);
        if changes.contains(&true) && (changes.contains(&false) || self.leader.is_none()) {
            return Err(
                "`members`, `join` and `leave` must be set together, and they also require \
                 `leader`"
                    .into(),
            );
        }
        for (name, is_set) in [
            ("start_before_join", self.start_before_join),
            (REMOVED_NODES, self.claims_to_survive(REMOVED_NODES)),
        ] {
            if is_set && self.members.is_none() {
                return Err(format!("`{name}` needs `members`, `join` and `leave`"));
            }
        }
        self.validate_claims()
    }

    /// Checks that a file for an existing cluster has no fields that concern starting nodes.
    fn check_existing_cluster(&self) -> Result<(), String> {
        let started = [
            ("run", !self.run.is_empty()),
            ("image", self.image.is_some()),
            ("program", self.program.is_some()),
            ("init", self.init.is_some()),
            ("role", self.has_roles()),
            ("service", !self.service.is_empty()),
            ("setup_complete", self.setup_complete),
            ("driver.tests", self.driver().is_some_and(|it| it.tests.is_some())),
            ("programs", !self.programs.is_empty()),
            ("config", !self.config.is_empty()),
            ("peer_lists", !self.peer_lists.is_empty()),
            ("members", self.members.is_some()),
            ("tls", self.tls),
            ("first_run", self.first_run.is_some()),
            ("localhost_ports", !self.localhost_ports.is_empty()),
            ("log", self.log.is_some()),
            ("usual.nodes", self.usual.node_count().is_some()),
        ];
        if let Some((field, _)) = started.iter().find(|(_, is_set)| *is_set) {
            return Err(format!(
                "`{field}` cannot be used with `nodes`, because `nodes` lists an existing cluster \
                 that Squall does not start"
            ));
        }
        if self.rate == Some(0) {
            return Err("`rate` is 0, but must be at least 1 operation per second".into());
        }
        self.parse_hosts().map(drop)
    }
}

/// The variables, such as `$IP`, that are available to one node's commands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::stores::cluster_file) struct CommandVariables {
    own: BTreeMap<String, String>,
    /// Squall's own environment, inherited only by commands that run outside a sandbox.
    /// It is shared, because each request copies the variables.
    inherited: Arc<BTreeMap<String, String>>,
    /// Kept apart, so that a service gets only the secrets that it names.
    secrets: SecretValues,
}

impl CommandVariables {
    /// Creates the variables for the commands of `member`, without the lists of nodes.
    pub(in crate::stores::cluster_file) fn new(
        member: &Member,
        n_nodes: usize,
        cluster_file_dir: &Path,
    ) -> CommandVariables {
        let own = sorting::collect_map([
            ("N".into(), n_nodes.to_string()),
            ("FILES".into(), cluster_file_dir.display().to_string()),
        ]);
        CommandVariables { own, ..Default::default() }.with_member(member)
    }

    /// Sets the name, number and address of `member`.
    pub(in crate::stores::cluster_file) fn with_member(self, member: &Member) -> CommandVariables {
        let number = member.id.trim_start_matches(|character: char| !character.is_ascii_digit());
        self.with("NODE", member.id.clone())
            .with("ID", number.into())
            .with("ID0", number.parse().map_or(0, |it: u32| it.saturating_sub(1)).to_string())
            .with("IP", member.address.to_string())
    }

    /// Creates variables in which only `name` is defined, as the empty string. Expanding a command
    /// with them shows whether the command uses `name`.
    pub(in crate::stores::cluster_file) fn with_one_empty_variable(name: &str) -> CommandVariables {
        CommandVariables::default().with(name, String::new())
    }

    /// Adds Squall's own environment, for commands that run outside a sandbox. Variables that are
    /// not valid UTF-8 are left out.
    pub(in crate::stores::cluster_file) fn inherit_environment(mut self) -> CommandVariables {
        let mut inherited = BTreeMap::from_iter(std::env::vars_os().filter_map(variable_as_text));
        inherited.remove(CREDENTIALS_VARIABLE);
        self.inherited = Arc::new(inherited);
        self
    }

    pub(in crate::stores::cluster_file) fn with_secrets(
        self,
        secrets: &SecretValues,
    ) -> CommandVariables {
        CommandVariables { secrets: secrets.clone(), ..self }
    }

    pub(in crate::stores::cluster_file) fn remove(&mut self, name: &str) {
        self.own.remove(name);
    }

    /// Sets a variable.
    pub(in crate::stores::cluster_file) fn with(
        mut self,
        name: &str,
        value: String,
    ) -> CommandVariables {
        self.own.insert(name.into(), value);
        self
    }

    /// Returns the names and values of Squall's own variables.
    pub(in crate::stores::cluster_file) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.own.iter()
    }

    pub(in crate::stores::cluster_file) fn contains(&self, name: &str) -> bool {
        self.own.contains_key(name)
    }

    /// Substitutes `$NAME` and `${NAME}` in `text`, and the length in bytes for `${#NAME}`. Leaves
    /// unknown names unchanged.
    pub(in crate::stores::cluster_file) fn expand(&self, text: &str) -> String {
        self.expand_with(text, str::to_owned)
    }

    /// Like [`CommandVariables::expand`], and passes each value through `escape`.
    pub(in crate::stores::cluster_file) fn expand_with(
        &self,
        text: &str,
        escape: fn(&str) -> String,
    ) -> String {
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            filled.push_str(&rest[..at]);
            let after = &rest[at + 1..];
            let of_length = after.strip_prefix("{#");
            let inner = of_length.or(after.strip_prefix('{')).unwrap_or(after);
            let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
            let end = inner.find(|character| !is_name(character)).unwrap_or(inner.len());
            let (name, tail) = inner.split_at(end);
            let closed = if after.starts_with('{') { tail.strip_prefix('}') } else { Some(tail) };
            match (self.secrets.get(name).or(self.own.get(name)), closed) {
                (Some(value), Some(tail)) => {
                    filled +=
                        &if of_length.is_some() { value.len().to_string() } else { escape(value) };
                    rest = tail;
                }
                _ => {
                    filled.push('$');
                    rest = after;
                }
            }
        }
        filled + rest
    }

    /// Like [`CommandVariables::expand`], for text that no shell reads: `$$` stands for `$`.
    pub(in crate::stores::cluster_file) fn render(&self, template: &str) -> String {
        template.split("$$").map(|it| self.expand(it)).collect::<Vec<_>>().join("$")
    }

    /// Returns the command that runs `line` with these variables in `dir`, with `path` as `PATH`.
    pub(in crate::stores::cluster_file) fn shell(
        &self,
        line: &str,
        path: &str,
        dir: &Path,
    ) -> Command {
        user::shell_in(line, &self.environment(path), dir)
    }

    /// Returns the full environment for a command, with `path` as its `PATH`.
    pub(in crate::stores::cluster_file) fn environment(
        &self,
        path: &str,
    ) -> BTreeMap<String, String> {
        let more = [
            ("PATH", path),
            ("LANG", "C.UTF-8"),
            ("PYTHONUNBUFFERED", "1"),
            ("SQUALL_PROTOCOL", PROTOCOL_VERSION),
        ];
        let more = more.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let own = self.own.clone().into_iter().chain(more);
        (*self.inherited).clone().into_iter().chain((*self.secrets).clone()).chain(own).collect()
    }
}

fn variable_as_text((name, value): (OsString, OsString)) -> Option<(String, String)> {
    Some((name.into_string().ok()?, value.into_string().ok()?))
}

/// A readiness or leader probe from a cluster file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::stores::cluster_file) enum NodeProbe {
    /// A URL to request. The probe succeeds if the HTTP status is 200.
    Url(String),
    /// A command to run. The probe succeeds if it exits with status 0.
    Command(String),
}

impl NodeProbe {
    /// Treats `text` as a URL if it starts with `http://`, and as a command otherwise. `curl`
    /// requests an `https://` URL.
    pub(in crate::stores::cluster_file) fn parse(text: &str) -> NodeProbe {
        if text.trim().starts_with("http://") {
            NodeProbe::Url(text.trim().to_owned())
        } else if text.trim().starts_with("https://") {
            let identity =
                r#"${TLS:+--cacert "$TLS/ca.pem" --cert "$TLS/cert.pem" --key "$TLS/key.pem"}"#;
            let url = text.trim();
            NodeProbe::Command(format!(
                r#"curl "{url}" -fgsSo /dev/null --noproxy '*' -w '%{{http_code}}' {identity} | grep -qx 200"#
            ))
        } else {
            NodeProbe::Command(text.to_owned())
        }
    }
}

/// Returns the files that `command` uses. These are its words that name a file in
/// `cluster_file_dir`, and its program, which `find_program` locates.
pub(in crate::stores::cluster_file) fn referenced_files(
    command: &str,
    cluster_file_dir: &Path,
    find_program: impl Fn(&str) -> Option<PathBuf>,
) -> Vec<PathBuf> {
    let is_end = |character: char| character.is_whitespace() || "'\"();&|<>".contains(character);
    let command = command.replace("${FILES}", "$FILES").replace("\"$FILES\"", "$FILES");
    let words = command.split(is_end).filter(|word| !word.is_empty());
    // A quoted name may contain spaces.
    let quoted = command.split(['"', '\'']).filter(|it| it.contains(' '));
    let mut found = Vec::new();
    for (index, word) in words.chain(quoted).enumerate() {
        let word = word.replace("$FILES/", "");
        let beside = cluster_file_dir.join(&word);
        let named = if beside.is_file() {
            Some(beside)
        } else {
            (index == 0).then(|| find_program(&word)).flatten()
        };
        found.extend(named);
    }
    found
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MINIMAL: &str = "port = 8080\nrun = \"./mystore --listen $IP:8080\"\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n";

    fn members() -> Vec<Member> {
        let member = |number: u8| Member {
            id: format!("n{number}"),
            address: Ipv4Addr::new(10, 0, 0, number),
        };
        (1..=3).map(member).collect()
    }

    #[test]
    fn five_lines_are_a_cluster_file() {
        let file = ClusterFile::from_toml(MINIMAL).expect("five lines are enough");
        assert_eq!(
            (file.port, file.promises),
            (8080, crate::stores::cluster_file::StoreGuarantee::Linearizable)
        );
    }

    #[test]
    fn a_file_may_declare_its_format_and_a_newer_one_is_rejected() {
        let file = |format: &str| {
            ClusterFile::from_toml(&format!(
                "{format}\nrun = \"x\"\nport = 1\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY/$VALUE\""
            ))
        };
        assert_eq!(file("squall_cluster = 1"), file(""));
        file("squall_cluster = 1").unwrap();
        let later = file("squall_cluster = 2\nunheard_of = 7").unwrap_err();
        assert_eq!(
            later,
            "unsupported format version in `squall_cluster`: this release reads only version 1"
        );
    }

    #[test]
    fn errors_give_the_position_and_a_suggestion() {
        let change = |from: &str, to: &str| {
            ClusterFile::from_toml(&MINIMAL.replacen(from, to, 1)).expect_err("this is a mistake")
        };
        let typo = change("run", "rnu");
        assert!(
            typo.starts_with("line 2, column 1: ") && typo.ends_with("did you mean `run`?"),
            "{typo}"
        );
        for (from, to, expected) in [
            ("[http]", "redy = 'x'\n[http]", "did you mean `ready`?"),
            ("GET /$KEY", "GET /", "must contain `$KEY`"),
            ("$VALUE", "17", "must contain `$VALUE`"),
            ("8080", "0", "`port` is 0"),
            ("8080", "80800", "line 1, column 8"),
            ("[http]", "client = 'x'\n[http]", "cannot be used together"),
            ("[http]", "join = 'x'\n[http]", "set together, and they also require `leader`"),
            ("[http]", "disclaims = ['sleep']\n[http]", "unknown fault `sleep`"),
            ("[http]", "promises = 'magic'\n[http]", "`magic`"),
        ] {
            let error = change(from, to);
            assert!(error.contains(expected), "`{error}` does not say `{expected}`");
        }
        assert!(ClusterFile::from_toml("run = 'x'\nport = 1\n").unwrap_err().contains("neither"));
    }

    #[test]
    fn disclaiming_disk_covers_the_disk_faults_that_are_not_survived() {
        let file = |claims: &str| {
            ClusterFile::from_toml(&format!("{claims}\nport = 1\nrun = 'x'\nclient = 'y'"))
        };
        let some = file("survives = ['power']\ndisclaims = ['disk']").unwrap();
        let disclaimed = ["power", "torn", "fsync", "kill"].map(|kind| some.is_disclaimed(kind));
        assert_eq!(disclaimed, [false, true, true, false]);
        assert!(file("survives = ['disk']\ndisclaims = ['disk']").is_err());
    }

    #[test]
    fn a_variable_that_is_not_utf8_is_not_inherited() {
        let bytes = std::os::unix::ffi::OsStringExt::from_vec(vec![0xff]);
        assert_eq!(variable_as_text(("NAME".into(), bytes)), None);
    }

    #[test]
    fn only_known_variables_are_expanded() {
        let members = members();
        let variables = CommandVariables::new(&members[1], 3, Path::new("/db"));
        assert_eq!(
            variables.expand("$NODE $ID $ID0 ${IP}:1 $N $FILES/x"),
            "n2 2 1 10.0.0.2:1 3 /db/x"
        );
        assert_eq!(variables.expand("${#IP} ${#NODE}"), "8 2");
        for other in ["${#HOME}", "$#NODE", "$HOME", "$", "${NODE", "$(date)", "$NODES", "cost: 5$"]
        {
            assert_eq!(variables.expand(other), other);
        }
        assert_eq!(variables.environment("/bin")["ID"], "2");
    }

    #[test]
    fn the_programs_of_a_command_are_those_beside_the_file_and_its_first_word() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("store.py"), "").unwrap();
        let find = |word: &str| Some(Path::new("/usr/bin").join(word));
        let found = referenced_files("python3 $FILES/store.py $IP 'x'", dir.path(), find);
        assert_eq!(found, [PathBuf::from("/usr/bin/python3"), dir.path().join("store.py")]);
    }
}
