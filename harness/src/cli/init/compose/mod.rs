//! Generates a cluster file from a Compose file (docs/compose.md).
//!
//! ```text
//! resolve     lets Compose parse the file
//! model       the JSON that Compose prints
//! translate   the keys of one service, as fields of `[service.NAME]`
//! images      what the images add: ports, test commands and the use of an SDK
//! roles       which services are nodes, and of which role
//! application the project's own services, if they use its stores
//! client      the built-in client or the drivers
//! differences what Docker would do otherwise
//! variables   references to the environment and to env files, instead of their values
//! render      the text of the file, with a comment on each guess
//! ```

mod application;
mod client;
mod differences;
mod images;
mod model;
mod mounted_text;
mod products;
mod render;
mod resolve;
mod roles;
#[cfg(test)]
mod tests;
mod translate;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};

use self::resolve::ResolvedProject;
use self::translate::ImportedService;
use self::variables::VariableReferences;
use crate::host::image::users::reexec_with_subordinate_ids;
use crate::stores::cluster_file::ClusterFile;
use crate::support::exit::usage;
use crate::support::parse::path::normalize;

/// A generated cluster file, and what its user must know.
pub(super) struct ComposeConversion {
    pub(super) text: String,
    /// The name and the text of a driver that the user must complete.
    pub(super) driver: Option<(&'static str, &'static str)>,
    /// One line for each role, for the other services and for the workload.
    pub(super) summary: Vec<String>,
    pub(super) notes: Vec<String>,
    /// The steps that the user must take before the first run.
    pub(super) steps: Vec<&'static str>,
    /// Why Squall will not run the file as it is.
    pub(super) refusal: Option<anyhow::Error>,
}

/// Returns whether `path` names a Compose file, or the JSON that Compose prints for one.
pub(super) fn is_compose_file(path: &Path) -> bool {
    path.extension().is_some_and(|it| ["yaml", "yml", "json"].iter().any(|own| it == *own))
}

/// Converts the Compose file at `path` to a cluster file for the directory `out`.
///
/// # Errors
/// A usage error if Compose is missing, or rejects the file.
pub(super) fn convert(path: &Path, out: &Path) -> Result<ComposeConversion> {
    // Opening an image would do this later, and so repeat all that comes before.
    reexec_with_subordinate_ids();
    let mut project = resolve::resolve_project(path)?;
    let out = normalize(&std::path::absolute(out).context("cannot find the current directory")?);
    let mut services = translate::translate_services(&project, &out)?;
    let marked = match project.marked.take() {
        Some(model) => {
            let project = ResolvedProject { model, dir: project.dir.clone(), ..Default::default() };
            translate::translate_services(&project, &out)?
        }
        None => services.clone(),
    };
    roles::omit_dashboards(&mut services);
    let missing = images::inspect_images(&mut services, &project, &out);
    Ok(convert_services((&project, &out), (services, marked), missing))
}

/// `marked` has the same services with marks around variables.
/// `missing` has the commands that provide the missing images.
fn convert_services(
    (project, out): (&ResolvedProject, &Path),
    (mut services, marked): (Vec<ImportedService>, Vec<ImportedService>),
    missing: Vec<String>,
) -> ComposeConversion {
    let mut roles = roles::assign_roles(&mut services);
    let mut workload = client::propose_workload(&mut roles, &mut services);
    let differences = differences::describe_differences(&services);
    // The guesses above need the values.
    let mut references = VariableReferences::default();
    for (service, marked) in services.iter_mut().zip(marked) {
        references.add_service(service, marked, (project, out));
    }
    if let Some(client) = &mut workload.client {
        client.login.extend(client::login(client.protocol, &services[roles[0].members[0]]));
    }
    let mut notes = Vec::from_iter(project.notes.iter().cloned().chain(ignored_keys(&services)));
    notes.extend(differences);
    for (names, what) in [
        (Vec::from_iter(references.secrets.keys().cloned()), "each run reads these `[secrets]`"),
        (Vec::from_iter(references.copied.clone()), "the cluster file may have the values of"),
    ] {
        notes.extend((!names.is_empty()).then(|| format!("{what}: {}", names.join(", "))));
    }
    let text = render::render_file(
        (project, &references),
        (&services, &roles, &workload),
        (&notes, &missing),
    );
    let mut summary = render::summarize(&services, &roles, &workload);
    let mut steps = Vec::new();
    if !missing.is_empty() {
        summary.push("some images are missing; these commands provide them:".into());
        summary.extend(missing.iter().map(|command| format!("  {command}")));
        steps.push("provide the images");
    }
    steps.extend(workload.is_missing().then_some("add a client as the file shows"));
    let driver = workload.skeleton_target().map(|_| application::DRIVER_SKELETON);
    steps.extend(driver.map(|_| "write a check in squall-driver.py"));
    let client = workload.client.as_ref().filter(|_| !workload.has_drivers());
    steps.extend(client.filter(|it| it.lacks_password).map(|_| "set `connection.password`"));
    let refusal = refusal(&services).or_else(|| {
        // The probe stands in for the client that the user has yet to add.
        let probe = if workload.is_missing() { "driver.run = ':'\n" } else { "" };
        let error = ClusterFile::from_toml(&format!("{probe}{text}")).err()?;
        let error = error.split_once(": `").map_or(error.clone(), |(_, rest)| format!("`{rest}"));
        Some(usage(format!("the cluster file needs a correction: {error}"), ""))
    });
    ComposeConversion { text, driver, summary, notes, steps, refusal }
}

/// Returns a note for each key that Squall ignores, with the services that have it.
fn ignored_keys(services: &[ImportedService]) -> Vec<String> {
    let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for service in services.iter().filter(|service| !service.is_omitted) {
        service.ignored.iter().for_each(|key| by_key.entry(key).or_default().push(&service.name));
    }
    let note = |(key, names): (&str, Vec<&str>)| format!("ignored `{key}` of {}", names.join(", "));
    by_key.into_iter().map(note).collect()
}

fn refusal(services: &[ImportedService]) -> Option<anyhow::Error> {
    let refused = services.iter().filter(|it| !it.is_omitted && !it.table.unsupported.is_empty());
    let refused =
        refused.map(|it| format!("{} (service {})", it.table.unsupported.join(", "), it.name));
    let list = refused.reduce(|list, next| format!("{list}; {next}"))?;
    Some(usage(
        format!("Squall cannot honour {list}"),
        "in the cluster file, add such a service to `omit`, or delete its line `unsupported` to \
         run it without that",
    ))
}
