//! Parses the commands that the README shows.

use clap::CommandFactory;

#[test]
fn every_command_in_the_readme_parses() {
    let readme =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md")).unwrap();
    let commands = Vec::from_iter(readme.split(['`', '\n']).filter(|it| it.starts_with("squall ")));
    assert!(commands.len() > 10 && commands.iter().any(|it| it.contains("fuzz squall.toml")));
    for line in commands {
        let parsed = crate::cli::Cli::command().try_get_matches_from(shlex::split(line).unwrap());
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
}
