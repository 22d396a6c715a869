//! Reads a cluster file named on the command line. An argument that ends in `.toml` or contains a
//! `/` is a file, or a URL that stands for one; any other, such as `etcd`, is a built-in system.

use std::path::Path;

use anyhow::Result;

use super::file::read_text;
use super::nodes::apply_usual_nodes;
use super::recognize::InputFileKind;
use crate::plan::options::init_template::advise_on_missing_cluster_file;
use crate::plan::options::usual::{is_usual_field, usual_options};
use crate::plan::schedule::profiles::FaultProfile;
use crate::stores::cluster_file::setting_table::setting_value_text;
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::stores::identity::DEFAULT_FILE;
use crate::support::codec::SourceDocument;
use crate::support::exit::{UsageError, usage};
use crate::support::server_url::connection_strings::equivalent_url;
use crate::support::server_url::{ServerUrl, is_url};

/// Size limit for a cluster file.
const BYTES_MAX: u64 = 1 << 20;

/// Returns true if `arg` names a cluster file rather than a built-in system.
pub(crate) fn is_cluster_file(arg: &str) -> bool {
    arg.ends_with(".toml") || arg.contains('/')
}

/// Refuses another client's connection string in place of a system.
pub(super) fn reject_connection_string(system: &str) -> Result<()> {
    let is_supported = || ServerUrl::has_known_scheme(system) || Path::new(system).exists();
    match (system.contains([':', '=']) && !is_supported()).then(|| equivalent_url(system)).flatten()
    {
        Some(url) => Err(usage(
            "this form of connection string is not supported",
            format!("give a URL instead, such as `{url}`"),
        )),
        None => Ok(()),
    }
}

/// Reads a cluster file, with its default number of nodes.
///
/// # Errors
/// A usage error with the line and column of the problem.
pub(super) fn read_cluster_file(path: &Path) -> Result<ClusterFileSettings> {
    if let Some(url) = path.to_str().filter(|text| is_url(text)) {
        // A malformed URL may have a password where none is expected, so it is not repeated.
        let wrong = |why| usage(format!("invalid URL: {why}"), "see docs/protocols.md");
        return ClusterFileSettings::from_url(url).map_err(wrong);
    }
    if path.to_str().is_some_and(|text| text.contains(":/") && text.contains('@')) && !path.exists()
    {
        return Err(usage("invalid URL: its scheme must end with `://`", "see docs/protocols.md"));
    }
    let file_error = |what: &str, hint: &str| usage(format!("{}: {what}", path.display()), hint);
    if matches!(path.try_exists(), Ok(false)) {
        // The advice is no hint, because jobs replace that with their own.
        return Err(file_error(
            &format!("no such file; {}", advise_on_missing_cluster_file(path)),
            "",
        ));
    }
    let text = read_text(path, BYTES_MAX).map_err(|error| file_error(&error, ""))?;
    let mut settings = ClusterFileSettings::read(path, &text, ClusterFileSettings::DEFAULT_NODES)
        .map_err(|error| {
        match InputFileKind::detect(&text).filter(|it| *it != InputFileKind::ClusterFile) {
            Some(kind) => {
                let (what, hint) = kind.description_and_hint(path);
                file_error(what, &hint)
            }
            None if error.contains("`driver.") || error.contains("`driver` ") => {
                file_error(&error, "see docs/drivers.md")
            }
            None => file_error(&explain_misplaced_option(error), "see docs/your-database.md"),
        }
    })?;
    if let Some(name) =
        settings.cluster.fault.keys().find(|name| FaultProfile::named(name).is_some())
    {
        let what = format!(
            "`fault.{name}`: a built-in fault profile already has this name; choose another name"
        );
        return Err(file_error(&what, ""));
    }
    let usual_error = |(field, why): (String, String)| {
        let what = format!("`usual.{field}`: {why}");
        let document = SourceDocument::from_toml(&text);
        let located = document.map(|it| it.prefix_error_with_field_location(&what));
        file_error(&located.unwrap_or(what), "see docs/cluster-file.md")
    };
    let usual = usual_options(&settings.cluster, &settings.files).map_err(usual_error)?;
    apply_usual_nodes(&mut settings, &usual.test.nodes)
        .map_err(|why| usual_error(("nodes".into(), why)))?;
    Ok(settings)
}

/// Returns the system to test if none is named.
pub(super) fn default_system() -> &'static str {
    if Path::new(DEFAULT_FILE).is_file() { DEFAULT_FILE } else { "quorum" }
}

/// Adds the line to a planning error that names an option together with its value in `[usual]`.
pub(super) fn locate_in_usual_table(error: anyhow::Error, system: &str) -> anyhow::Error {
    find_in_usual_table(&error, system).unwrap_or(error)
}

fn find_in_usual_table(error: &anyhow::Error, system: &str) -> Option<anyhow::Error> {
    let (message, hint) = (error.to_string(), error.downcast_ref::<UsageError>()?.hint());
    let text = is_cluster_file(system).then(|| read_text(Path::new(system), BYTES_MAX))?.ok()?;
    let document = SourceDocument::from_toml(&text).ok()?;
    let subject = message.split(';').next()?;
    let words: Vec<&str> = subject.split([' ', '`', ':', ',']).collect();
    let (field, _) = document.value()["usual"].as_object()?.iter().find(|(field, value)| {
        let value = setting_value_text(value).unwrap_or_default();
        words.iter().any(|word| word.trim_start_matches('-').replace('-', "_") == **field)
            && value.split(',').any(|item| !item.is_empty() && words.contains(&item))
    })?;
    let located = document.prefix_error_with_field_location(&format!("`usual.{field}`: {message}"));
    Some(usage(format!("{system}: {located}"), hint))
}

/// Adds to an error about an unknown field that it is an option of `squall run`.
fn explain_misplaced_option(error: String) -> String {
    let Some((position, rest)) = error.split_once("unknown field `") else { return error };
    match rest
        .split('`')
        .next()
        .filter(|field| is_usual_field(field) && !ClusterFile::has_top_level_field(field))
    {
        Some(field) if rest.ends_with('?') => {
            format!("{error} The option `{field}` belongs in the table `[usual]`")
        }
        Some(field) => format!("{position}`{field}` belongs in the table `[usual]`"),
        None => error,
    }
}
