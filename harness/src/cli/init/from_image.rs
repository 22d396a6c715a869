//! Generates a cluster file from a container image's ports, command, user and volumes.

use std::path::Path;

use anyhow::{Context, Result};

use crate::host::image::{self, ImageConfig};
use crate::stores::cluster_file::conflicting_image_variables;
use crate::support::command_line::shell_quote;

/// Returns the name and contents of the cluster file to be written to `out` for an image.
///
/// # Errors
/// Fails if [`image::open_image`] does.
pub(super) fn generate_cluster_file(image_name: &str, out: &Path) -> Result<(String, String)> {
    let image = image::open_image(image_name, Path::new(""))?.image;
    let is_file = Path::new(image_name).exists();
    // Paths in a cluster file are relative to the file's own directory.
    let source = if is_file && out != Path::new(".") {
        let path =
            std::path::absolute(image_name).context("cannot determine the current directory")?;
        path.display().to_string()
    } else {
        image_name.to_owned()
    };
    Ok((
        format!("{}.toml", base_name(image_name, is_file)),
        render_cluster_file(&source, &image.config),
    ))
}

/// Returns an image's base name: `store` for `host:5000/team/store:dev` or `images/store.tar.gz`.
fn base_name(image_name: &str, is_file: bool) -> &str {
    let last = image_name.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let ends =
        |character| if is_file { character == '.' } else { character == ':' || character == '@' };
    let end = last.find(ends).filter(|end| *end > 0);
    &last[..end.unwrap_or(last.len())]
}

fn render_cluster_file(source: &str, config: &ImageConfig) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let mut text = format!("image = {}\n", quoted(source));
    let mut put = |line: String| {
        text.push_str(&line);
        text.push('\n');
    };
    match &config.ports[..] {
        [] => {
            put("port  = 8080    # the image exposes no port: set the one that clients connect to"
                .into())
        }
        [port] => put(format!("port  = {port}")),
        [port, others @ ..] => {
            let others: Vec<String> = others.iter().map(u16::to_string).collect();
            put(format!(
                "port  = {port}    # the port that clients connect to; the image also exposes {}",
                others.join(", ")
            ));
        }
    }
    let conflicts = conflicting_image_variables(config, false);
    let variable = |name: &str| match conflicts.contains(&name) {
        true => format!("$SQUALL_{name}"),
        false => format!("${name}"),
    };
    let [node, ip, peers] = ["NODE", "IP", "PEERS"].map(variable);
    put(String::new());
    put("# The image's environment variables win over Squall's of the same name.".into());
    for name in &conflicts {
        put(format!("# The image sets ${name}; in `run`, Squall's value is {}.", variable(name)));
    }
    put("keep_image_env = true".into());
    let argv: Vec<_> = config.argv().map(|word| shell_quote(word)).collect();
    let user = if config.user.is_empty() { "root" } else { &config.user };
    put(String::new());
    if argv.is_empty() {
        put("# The image has no entry point. Specify the command that starts a node:".into());
        put(format!("run = \"PROGRAM --listen {ip} --peers {peers}\""));
    } else {
        let line = argv.join(" ");
        let shown = line.replace(char::is_control, " ");
        put(format!("# Each node runs this command as the user {user:?}: {shown}"));
        put(format!(
            "# To pass each node its name, address or peers, override the command using {node}, \
             {ip} or {peers}:"
        ));
        let example = format!("run = {}", quoted(&format!("{line} --peers {peers}")));
        example.lines().for_each(|line| put(format!("# {line}")));
    }
    put(String::new());
    if config.volumes.is_empty() {
        put("# The image declares no volume. Disk faults only affect the directories listed in \
             `data`:"
            .into());
        put("# data = [\"/var/lib/store\"]".into());
    } else {
        let volumes: Vec<String> =
            config.volumes.iter().map(|dir| dir.display().to_string()).collect();
        put(format!(
            "# Disk faults affect {}; list any other data directories in `data`.",
            volumes.join(", ")
        ));
    }
    put(String::new());
    put("# Declare what the store claims to survive:".into());
    put("# survives = [\"power\", \"torn\", \"fsync\", \"clock\"]".into());
    text + "\n[http]\nread  = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::cluster_file::ClusterFile;

    #[test]
    fn any_image_config_gives_a_valid_cluster_file() {
        let full = ImageConfig {
            entry_point: vec!["/entry.sh".into(), "a \"b\"\nc".into()],
            ports: vec![8080, 9090],
            volumes: vec!["/data".into()],
            user: "store".into(),
            ..ImageConfig::default()
        };
        let written = render_cluster_file("my\"store.tar", &full);
        let file = ClusterFile::from_toml(&written).expect("it can be read");
        assert_eq!((file.image.as_deref(), file.port), (Some("my\"store.tar"), 8080));
        assert!(
            written.contains("also exposes 9090") && written.contains("affect /data"),
            "{written}"
        );
        let empty =
            ClusterFile::from_toml(&render_cluster_file("store:dev", &ImageConfig::default()));
        assert!(empty.expect("it can be read").run.contains("$PEERS"));
    }

    #[test]
    fn the_file_keeps_the_images_variables_and_names_squalls_by_their_aliases() {
        let config = ImageConfig {
            environment: vec!["PEERS=own".into(), "IPS=x".into()],
            entry_point: vec![String::new()],
            command: vec!["sh".into(), "-c".into(), "a b".into()],
            ..ImageConfig::default()
        };
        let written = render_cluster_file("store.tar", &config).replace("# run =", "run =");
        let file = ClusterFile::from_toml(&written).expect("it can be read");
        assert_eq!(file.keep_image_env, Some(true));
        assert_eq!(file.run, "sh -c 'a b' --peers $SQUALL_PEERS");
        assert!(!written.contains("$SQUALL_IP"), "{written}");
    }

    #[test]
    fn the_file_is_named_after_the_image() {
        assert_eq!(base_name("host:5000/team/store:dev", false), "store");
        assert_eq!(base_name("store@sha256:ab", false), "store");
        assert_eq!(base_name("images/store.tar.gz", true), "store");
        assert_eq!(base_name("images/store/", true), "store");
    }
}
