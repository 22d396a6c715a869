//! Writes the text of a generated cluster file. Each guess gets a comment.

use serde_json::{Map, Value, json};
use toml_writer::{ToTomlKey as _, ToTomlValue as _, TomlKeyBuilder};

use super::application::DRIVER_SKELETON;
use super::client::ProposedWorkload;
use super::products::HTTPS_PORTS;
use super::resolve::ResolvedProject;
use super::roles::GuessedRole;
use super::translate::ImportedService;
use super::variables::VariableReferences;
use crate::stores::test_commands::TESTS_DIR;
use crate::support::codec;
use crate::support::server_url::WireProtocol;

/// The fields of a service in the order in which they are written.
const FIELD_ORDER: &str = "role store once optional unsupported image hostname aliases address port user workdir \
    stdin_open entrypoint command restart health health_timeout start_timeout stop_signal \
    stop_grace_period post_start depends_on \
    env config mounts";

/// The fields that get a line for each of their entries.
const TABLE_FIELDS: [&str; 4] = ["depends_on", "env", "config", "mounts"];

/// The fields that stay in the table of their service, even if all services of a role agree.
const OWN_FIELDS: [&str; 3] = ["role", "unsupported", "aliases"];

const LINE_CHARS_MAX: usize = 100;

const THREE_CLIENTS: &str = r#"
# Squall needs a workload, and no built-in protocol fits. Enable one of these three.
# 1. A client program, in any language (docs/client-program.md):
# client = "python3 client.py"
# 2. HTTP requests (docs/cluster-file.md):
# [http]
# read  = "GET /$KEY"
# write = "PUT /$KEY\n\n$VALUE"
# 3. A driver: your own workload and assertions (docs/drivers.md):
# [driver]
# run = "python3 driver.py $PEERS"
"#;

type ServiceFields = Map<String, Value>;

#[derive(Default)]
struct ClusterFileText(String);

fn toml_key(key: &str) -> String {
    TomlKeyBuilder::new(key).as_default().to_toml_key()
}

fn toml_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.to_toml_value(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(toml_value).collect();
            match items.join(", ") {
                line if line.len() < LINE_CHARS_MAX => format!("[{line}]"),
                _ => format!("[\n  {},\n]", items.join(",\n  ")),
            }
        }
        Value::Object(fields) if fields.is_empty() => "{}".into(),
        Value::Object(fields) => {
            let mut fields = Vec::from_iter(fields);
            fields.sort_by_key(|(key, _)| (*key != "type", *key != "source"));
            let fields =
                fields.iter().map(|(key, it)| format!("{} = {}", toml_key(key), toml_value(it)));
            format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

/// Removes what all `members` have in common from them, and returns it.
fn take_common(members: &mut [&mut ServiceFields], is_nested: bool) -> ServiceFields {
    let mut common = ServiceFields::new();
    for (key, value) in members[0].clone() {
        if members.iter().all(|it| it.get(&key) == Some(&value))
            && (is_nested || !OWN_FIELDS.contains(&&*key))
        {
            members.iter_mut().for_each(|fields| drop(fields.remove(&key)));
            common.insert(key, value);
        } else if !is_nested && TABLE_FIELDS.contains(&&*key) {
            let tables = members.iter_mut().map(|it| it.get_mut(&key)?.as_object_mut());
            let entries =
                tables.collect::<Option<Vec<_>>>().map(|mut it| take_common(&mut it, true));
            common.extend(entries.filter(|it| !it.is_empty()).map(|entries| (key, entries.into())));
        }
    }
    common
}

impl ClusterFileText {
    fn line(&mut self, line: &str) {
        self.0.extend([line, "\n"]);
    }

    fn comment(&mut self, text: &str) {
        let mut line = String::from("#");
        for word in text.split(|it: char| it.is_whitespace() || it.is_control()) {
            if line.len() + word.len() >= LINE_CHARS_MAX && line.len() > 1 {
                self.line(&std::mem::replace(&mut line, "#".into()));
            }
            line.extend([" ", word]);
        }
        self.line(&line);
    }

    /// Starts a paragraph with the `comments`.
    fn paragraph(&mut self, comments: &[impl AsRef<str>]) {
        self.line("");
        comments.iter().for_each(|text| self.comment(text.as_ref()));
    }

    fn field(&mut self, name: &str, value: &Value) {
        self.line(&format!("{name} = {}", toml_value(value)));
    }

    fn service_fields(&mut self, fields: &ServiceFields) {
        for (name, value) in
            FIELD_ORDER.split_whitespace().filter_map(|it| fields.get_key_value(it))
        {
            match value.as_object().filter(|_| TABLE_FIELDS.contains(&name.as_str())) {
                Some(entries) => entries
                    .iter()
                    .for_each(|(key, it)| self.field(&format!("{name}.{}", toml_key(key)), it)),
                None => self.field(name, value),
            }
        }
    }

    fn service(&mut self, service: &ImportedService, fields: &ServiceFields) {
        self.paragraph(&service.comments);
        self.line(&format!("[service.{}]", toml_key(&service.name)));
        self.service_fields(fields);
    }

    fn role(&mut self, role: &GuessedRole, services: &[ImportedService]) {
        let mut members: Vec<_> =
            role.members.iter().map(|it| (&services[*it], fields_of(&services[*it]))).collect();
        members.sort_by_key(|(service, _)| {
            crate::stores::cluster_file::natural_sort_key(&service.name)
        });
        let mut fields: Vec<_> = members.iter_mut().map(|(_, fields)| fields).collect();
        let mut common =
            if fields.len() > 1 { take_common(&mut fields, false) } else { Map::new() };
        self.paragraph(&role.comments);
        self.line(&format!("[role.{}]", role.name));
        let own = [
            ("image", common.remove("image")),
            ("port", role.port.map(Value::from)),
            ("clients", role.serves_clients.then_some(true.into())),
            ("leader", role.leader.map(Value::from)),
        ];
        own.iter().for_each(|(name, value)| value.iter().for_each(|it| self.field(name, it)));
        if !common.is_empty() {
            self.paragraph(&["For each service of this role:"]);
            self.line(&format!("[role.{}.service]", role.name));
            self.service_fields(&common);
        }
        members.iter().for_each(|(service, fields)| self.service(service, fields));
    }

    fn client(&mut self, workload: &ProposedWorkload, n_nodes: usize) {
        let Some(client) = &workload.client else { return };
        let (name, mut own) = (client.protocol.name(), ClusterFileText::default());
        own.field("protocol", &name.into());
        if n_nodes > 1 && client.protocol != WireProtocol::S3 {
            own.comment("No acknowledged write is lost. If the store promises more, such as `linearizable`, say so.");
            own.field("promises", &"durable".into());
        }
        client
            .login
            .iter()
            .for_each(|(field, it)| own.field(&format!("connection.{field}"), &json!(it)));
        if client.lacks_password {
            own.comment("The server seems to have a password that the Compose file does not show:");
            own.comment("connection.password = \"PASSWORD\"");
        }
        let why = format!(
            "The names or ports of the role `{}` suggest the built-in {name} client.",
            client.store
        );
        self.paragraph(&[why]);
        if workload.has_drivers() {
            self.comment(
                "It is off, because its writes might break the assertions of the drivers.",
            );
            own.0.lines().for_each(|line| self.comment(line.trim_start_matches("# ")));
        } else {
            self.0 += &own.0;
        }
    }

    fn drivers(&mut self, workload: &ProposedWorkload) {
        let ProposedWorkload { test_holders, sdk_services, candidates, .. } = workload;
        if !test_holders.is_empty() {
            self.paragraph(&[format!(
                "The test commands in {} (docs/drivers.md).",
                test_holders.join(", ")
            )]);
            self.line("[driver]");
            self.field("tests", &TESTS_DIR.into());
        } else if !sdk_services.is_empty() {
            self.paragraph(&[
                "These services use an Antithesis SDK, so they are probably the workload.",
            ]);
            self.line("[driver]");
            self.field("services", &json!(sdk_services));
        } else if let Some((service, port)) = workload.skeleton_target() {
            let name = DRIVER_SKELETON.0;
            self.paragraph(&[format!(
                "This is an application, which a built-in client would bypass. Runs are VACUOUS until \
                 you write a check in {name} (docs/drivers.md)."
            )]);
            self.line("[driver]");
            let scheme = if HTTPS_PORTS.contains(port) { "https" } else { "http" };
            self.field("run", &format!("python3 {name} {scheme}://{service}:{port}").into());
        } else if !candidates.is_empty() {
            self.paragraph(&["If a missing image has test commands, or is itself the workload, enable one of these:"]);
            self.comment(&format!("driver.tests = \"{TESTS_DIR}\""));
            self.comment(&format!("driver.services = {}", json!(candidates)));
            self.paragraph(&["If it sends `setup_complete`:", "setup_complete = true"]);
        }
    }
}

fn fields_of(service: &ImportedService) -> ServiceFields {
    codec::to_value(&service.table).as_object().cloned().unwrap_or_default()
}

/// Returns the cluster file. `missing` has the commands that provide the missing images.
pub(super) fn render_file(
    (project, references): (&ResolvedProject, &VariableReferences),
    (services, roles, workload): (&[ImportedService], &[GuessedRole], &ProposedWorkload),
    (notes, missing): (&[String], &[String]),
) -> String {
    let mut text = ClusterFileText::default();
    let name = project.path.file_name().unwrap_or_default().to_string_lossy();
    text.comment(&format!("Written by `squall init` from {name}; see docs/compose.md. The comments explain each guess."));
    text.comment("`squall doctor squall.toml` tests this file and measures its times.");
    notes.iter().for_each(|note| text.comment(&format!("Note: {note}")));
    if !missing.is_empty() {
        text.paragraph(&[
            "Some images were missing, so the guesses could not use their ports and test commands:",
        ]);
        missing.iter().for_each(|command| {
            text.line(&format!("#   {}", command.replace(char::is_control, " ")))
        });
    }
    if !references.copied.is_empty() {
        text.paragraph(&[
            "`squall pack` repeats that the values of these variables may be in this file.",
        ]);
        text.field("from_environment", &json!(references.copied));
    }
    text.paragraph(&["The services and roles to leave out, such as dashboards."]);
    text.field(
        "omit",
        &services.iter().filter(|it| it.is_omitted).map(|it| json!(it.name)).collect(),
    );
    text.paragraph(&[
        "Add the faults that every store here claims to survive, such as power failures:",
        "survives = [\"power\", \"clock\"]",
        "usual.flush_after_setup = true",
    ]);
    if let Some(why) = &workload.setup_signal {
        text.paragraph(&[format!("Wait for `setup_complete`, because {why}.")]);
        text.field("setup_complete", &true.into());
    }
    text.client(workload, roles.iter().map(|role| role.members.len()).sum());
    text.drivers(workload);
    if workload.is_missing() {
        text.0 += THREE_CLIENTS;
    }
    if !references.secrets.is_empty() {
        text.paragraph(&[
            "Each run reads these, and records only their names (docs/cluster-file.md).",
        ]);
        text.line("[secrets]");
        references.secrets.iter().for_each(|(name, it)| text.field(name, &codec::to_value(it)));
    }
    roles.iter().for_each(|role| text.role(role, services));
    for service in services.iter().filter(|service| service.table.role.is_none()) {
        text.service(service, &fields_of(service));
    }
    text.0
}

/// Returns a line for each role, for each kind of other service, and for the workload.
pub(super) fn summarize(
    services: &[ImportedService],
    roles: &[GuessedRole],
    workload: &ProposedWorkload,
) -> Vec<String> {
    let names = |is_it: &dyn Fn(&ImportedService) -> bool| -> Vec<String> {
        services.iter().filter(|it| is_it(it)).map(|it| it.name.clone()).collect()
    };
    let of_role = |role: &GuessedRole| {
        (format!("role {}", role.name), names(&|it| it.table.role.as_ref() == Some(&role.name)))
    };
    let client = workload.client.iter().filter(|_| !workload.has_drivers());
    let others = [
        ("run once", names(&|it| it.table.once && !it.is_omitted)),
        ("no faults", names(&|it| it.table.role.is_none() && !it.table.once && !it.is_omitted)),
        ("omitted", names(&|it| it.is_omitted)),
        ("application", workload.application.iter().map(|it| it.describe()).collect()),
        (
            "driver",
            workload.skeleton_target().iter().map(|it| format!("{}:{}", it.0, it.1)).collect(),
        ),
        ("test commands in", workload.test_holders.clone()),
        ("workload", workload.sdk_services.clone()),
        ("built-in client", client.map(|it| it.protocol.name().to_owned()).collect()),
    ];
    let rows =
        roles.iter().map(of_role).chain(others.map(|(title, names)| (title.to_owned(), names)));
    rows.filter(|(_, names)| !names.is_empty())
        .map(|(title, it)| format!("{title}: {}", it.join(", ")))
        .collect()
}
