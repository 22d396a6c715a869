//! Finds the values that Compose took from the environment or from env files, and refers to them.
//!
//! Compose does not say where it substituted a variable. It therefore runs again with a mark on each
//! side of every value, and the marks show the places.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::model::literal;
use super::resolve::ResolvedProject;
use super::translate::{ImportedService, path_in_file};
use crate::stores::cluster_file::secret_table::{SecretSource, is_free_secret_name};
use crate::support::codec;
use crate::support::parse::path::normalize;
use crate::support::secrets::{SecretMask, env_file};

/// Lower-case letters and digits are valid in nearly every field.
static MARK: LazyLock<Regex> = LazyLock::new(|| Regex::new("sqmark[0-9]+x").expect("it is valid"));

/// A variable that Compose may have substituted.
#[derive(Debug)]
pub(super) struct ComposeVariable {
    pub(super) name: String,
    value: String,
    /// The env file that has it, whether or not the environment has it too.
    file: Option<PathBuf>,
    mark: String,
    /// Whether Compose prints the same project, but for the marks. `None` if that was not tried.
    pub(super) accepts_marks: Option<bool>,
}

impl ComposeVariable {
    pub(super) fn marked_value(&self) -> String {
        format!("{0}{1}{0}", self.mark, self.value)
    }
}

/// Parses the output of Compose without its marks.
pub(super) fn without_marks(json: &[u8]) -> Option<Value> {
    serde_json::from_str(&MARK.replace_all(&String::from_utf8_lossy(json), "")).ok()
}

/// Adds the `.env` beside the Compose file at `path` to `found`, and the env files that it seems to
/// name. Does the same for the Compose files that it names, down to `depth`.
pub(super) fn find_env_files(path: &Path, depth: u32, found: &mut Vec<PathBuf>) {
    let chosen = std::env::var("COMPOSE_ENV_FILES").unwrap_or_default();
    let text = format!("{chosen} .env {}", codec::read_file(path).unwrap_or_default());
    for word in text.split(|it: char| it.is_whitespace() || ",[]{}\"'".contains(it)) {
        let named = normalize(&path.with_file_name(word));
        if super::is_compose_file(&named) && depth > 0 {
            find_env_files(&named, depth - 1, found);
        } else if word.contains("env") && named.is_file() && !found.contains(&named) {
            found.push(named);
        }
    }
}

/// Returns the variables of the environment and of `files`, of which the earlier ones win.
pub(super) fn list_variables(files: &[PathBuf]) -> Vec<ComposeVariable> {
    let mut all = BTreeMap::new();
    for file in files.iter().rev() {
        let own = env_file::read(file, false, &BTreeMap::new()).into_iter();
        all.extend(own.map(|(name, value)| (name, (value, Some(file.clone())))));
    }
    for (name, value) in std::env::vars_os() {
        all.entry(name.to_string_lossy().into()).or_default().0 = value.to_string_lossy().into();
    }
    let set = all.into_iter().filter(|(_, (value, _))| !value.is_empty()).enumerate();
    let variable = |(index, (name, (value, file)))| ComposeVariable {
        name,
        value,
        file,
        mark: format!("sqmark{index}x"),
        accepts_marks: None,
    };
    set.map(variable).collect()
}

/// The `[secrets]` of a generated file, and the variables whose values it has all the same.
#[derive(Debug, Default)]
pub(super) struct VariableReferences {
    pub(super) secrets: BTreeMap<String, SecretSource>,
    pub(super) copied: BTreeSet<String>,
}

impl VariableReferences {
    /// Declares the variable `name` of `source`, and returns a reference to it.
    fn declare(&mut self, name: &str, source: &SecretSource) -> String {
        let stem = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        let others = (1..).map(|number| format!("ENV{number}_{stem}"));
        let mut keys =
            [stem.clone()].into_iter().filter(|it| is_free_secret_name(it)).chain(others);
        let key = keys.find(|key| {
            let own = SecretSource { name: (key != name).then(|| name.into()), ..source.clone() };
            *self.secrets.entry(key.clone()).or_insert(own.clone()) == own
        });
        format!("${{{}}}", key.unwrap_or_default())
    }

    /// Replaces the values in `service` by references. `marked` is the same service with marks, and
    /// `out` is the directory of the cluster file.
    pub(super) fn add_service(
        &mut self,
        service: &mut ImportedService,
        mut marked: ImportedService,
        (project, out): (&ResolvedProject, &Path),
    ) {
        let relative = |path: &PathBuf| PathBuf::from(path_in_file(path, project, out));
        let listing = &project.listing["services"][&service.origin];
        let listed = listing["env_file"].as_array().into_iter().flatten().rev();
        let listed = listed.filter_map(|it| it.get("path").unwrap_or(it).as_str());
        let mut files = Vec::from_iter(listed.map(|it| normalize(&project.dir.join(literal(it)))));
        files.extend(project.env_files.iter().filter(|_| listing.is_null()).cloned());
        // The first way of reading a file that agrees with Compose is the right one.
        let ways = [(false, None), (false, project.env_files.first().map(relative)), (true, None)];
        let sources = files.iter().flat_map(|file| {
            let plain = SecretSource { file: Some(relative(file)), ..Default::default() };
            ways.clone().map(|(raw, fallback)| SecretSource { raw, fallback, ..plain.clone() })
        });
        let sources = Vec::from_iter(sources.map(|source| (source.read_files(out), source)));
        let mut from_files = Vec::new();
        for (name, text) in &service.table.env {
            let found = sources.iter().find(|([all, _], _)| all.get(name) == Some(&literal(text)));
            let own = project.variables.iter().find(|it| it.name == *name);
            let is_substituted = own.is_some_and(|it| {
                marked.table.env.get(name).is_some_and(|text| text.contains(&it.mark))
            });
            match found {
                _ if listing["environment"].get(name).is_some()
                    || (listing.is_null() && is_substituted) => {}
                Some((_, source)) => from_files.push((name.clone(), self.declare(name, source))),
                None => self.copied.extend((!listing.is_null()).then(|| name.clone())),
            }
        }
        // A marked variable that an env file uses is declared too, so that a run demands it.
        let is_unmarked = |text: &String| !MARK.is_match(text);
        for (name, _) in &from_files {
            marked.table.env.get_mut(name).filter(|it| is_unmarked(it)).map(String::clear);
        }
        let mut variables = Vec::from_iter(&project.variables);
        variables
            .sort_by_key(|it| (it.accepts_marks != Some(true), std::cmp::Reverse(it.value.len())));
        for variable in variables {
            let ComposeVariable { name, value, file, mark, accepts_marks } = variable;
            let source =
                SecretSource { fallback: file.as_ref().map(relative), ..Default::default() };
            // Without marks, search only for values that are unlikely to occur by chance.
            let is_telling = SecretMask::covers(name, value) && !Path::new(value).exists();
            let pattern = (*accepts_marks == Some(true)).then(|| variable.marked_value());
            let pattern =
                pattern.or(is_telling.then(|| value.clone())).map(|it| it.replace('$', "$$"));
            for (_, text) in marked.table.templates_mut() {
                if let Some(pattern) = pattern.as_ref().filter(|it| text.contains(*it)) {
                    *text = text.replace(pattern, &self.declare(name, &source));
                }
            }
            let rest = codec::to_json(&marked.table);
            if *accepts_marks == Some(false)
                || rest.contains(mark)
                || pattern.is_some_and(|it| rest.contains(&it))
            {
                self.copied.insert(name.clone());
            }
        }
        let unmark = |(field, text): (String, &mut String)| {
            [field, text.clone()].map(|it| MARK.replace_all(&it, "").into_owned())
        };
        let mut texts = Vec::from_iter(marked.table.templates_mut().into_iter().map(unmark));
        for (field, text) in service.table.templates_mut() {
            if let Some(at) = texts.iter().position(|it| it[0] == field) {
                [_, *text] = texts.remove(at);
            }
        }
        service.table.env.extend(from_files);
    }
}
