//! Loads every TOML example of the README and the manual, and looks for the fields of the schemas in
//! the reference.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::common::{CapturedOutput, Squall, exit_code};
use crate::documents::{markdown_files, read, workspace_root};
use crate::plans::{load_plan, plan_with_topology};

fn to_result(output: &CapturedOutput) -> Result<(), String> {
    if exit_code(output) == 0 { Ok(()) } else { Err(output.text()) }
}

/// Adds the required fields that a part of a cluster file leaves out.
fn complete_cluster_file(example: &str, fields: &Value) -> String {
    let required = [
        ("port nodes role", "port = 1\n"),
        ("run nodes role image programs", "run = 'store $PEERS'\n"),
        ("client protocol http grpc tcp command driver", "client = 'true'\n"),
    ];
    let missing = required.iter().filter(|it| it.0.split(' ').all(|name| fields[name].is_null()));
    String::from_iter(missing.map(|it| it.1)) + example
}

/// Loads an example with the command that takes such a file, and returns its kind.
fn load(squall: &Squall, example: &str) -> Result<&'static str, String> {
    let fields: Value = toml::from_str(example).map_err(|error| error.to_string())?;
    let has = |name: &str| !fields[name].is_null();
    let run = |text: &str, command: &str| {
        fs::write(squall.dir().join("example.toml"), text).expect("a file");
        to_result(&squall.run(&Vec::from_iter(command.split(','))))
    };
    if has("squall_gate") {
        run(example, "gate,example.toml,--dry-run").map(|()| "gate")
    } else if has("squall_triage") {
        run(example, "triage,db: log: x,--accept=1,--triage=example.toml").map(|()| "triage")
    } else if has("squall_plan") || has("schedule") || has("topology") {
        if example.starts_with("[topology]") {
            to_result(&plan_with_topology(squall, "racks.toml", example.as_bytes()))?;
        }
        let start =
            if has("squall_plan") { "" } else { "squall_plan = 1\nseed = 7\n[system.raft]\n" };
        load_plan(squall, "plan.toml", format!("{start}{example}").as_bytes()).map(|()| "plan")
    } else {
        // Neither a container engine nor a name server may be asked.
        let mut file = complete_cluster_file(example, &fields);
        if let Some(image) = fields["image"].as_str() {
            file = file.replace(image, "./image.tar");
        }
        for (node, port) in fields["nodes"].as_array().into_iter().flatten().zip(1..) {
            file = file.replace(node.as_str().expect("an address"), &format!("127.0.0.1:{port}"));
        }
        run(&file, "plan,example.toml").map(|()| "cluster file")
    }
}

#[test]
fn every_toml_example_loads() {
    let squall = Squall::new();
    // The files and programs that the examples name must exist.
    let file = "port = 1\nrun = 'store $PEERS'\nclient = 'true'\nleader = 'true'";
    fs::write(squall.dir().join("squall.toml"), file).unwrap();
    fs::write(squall.dir().join("stale.txt"), "read x\n").unwrap();
    let proto = "syntax = 'proto3'; message Entry { string key = 1; string value = 2; }
        service Store { rpc Get(Entry) returns (Entry); rpc Put(Entry) returns (Entry); }";
    fs::create_dir(squall.dir().join("proto")).unwrap();
    fs::write(squall.dir().join("proto/store.proto"), proto).unwrap();
    fs::create_dir(squall.dir().join("old")).unwrap();
    for program in ["store", "old/store"] {
        std::os::unix::fs::symlink("/bin/true", squall.dir().join(program)).unwrap();
    }
    let (root, mut kinds) = (workspace_root(), BTreeSet::new());
    let pages = markdown_files(&root.join("docs")).into_iter().chain([root.join("README.md")]);
    let pages = String::from_iter(pages.map(|it| read(&it)));
    let linked = read(&root.join("docs/examples/redis-cluster.toml"));
    for example in pages.split("```").filter_map(|it| it.strip_prefix("toml\n")).chain([&*linked]) {
        kinds.insert(load(&squall, example).unwrap_or_else(|error| panic!("{example}\n{error}")));
    }
    assert_eq!(Vec::from_iter(kinds), ["cluster file", "gate", "plan", "triage"]);
    for start in ["", "squall_gate = 1", "squall_plan = 1", "squall_triage = 1"] {
        assert!(load(&squall, &format!("{start}\nno_such_field = 1")).is_err(), "{start}");
    }
}

fn property_names(schema: &Value) -> BTreeSet<String> {
    let own = schema["properties"].as_object().into_iter().flat_map(|it| it.keys().cloned());
    let parts = schema.as_object().into_iter().flat_map(|it| it.values());
    let parts = parts.chain(schema.as_array().into_iter().flatten());
    own.chain(parts.flat_map(property_names)).collect()
}

/// Returns the words between backticks in these pages, outside code blocks.
fn quoted_words(pages: &[&str]) -> BTreeSet<String> {
    let text =
        String::from_iter(pages.iter().map(|it| read(&workspace_root().join("docs").join(it))));
    let quoted = text.split("```").step_by(2).flat_map(|it| it.split('`').skip(1).step_by(2));
    let words =
        quoted.flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && !"_-$".contains(c)));
    words.map(str::to_owned).collect()
}

#[test]
fn the_reference_has_every_field_of_the_schemas() {
    let squall = Squall::new();
    let [mut cluster, plan] = ["init", "plan"].map(|command| {
        serde_json::from_str::<Value>(&squall.run(&[command, "--schema"]).stdout).unwrap()
    });
    // A plan contains its cluster file.
    let of_plans = &property_names(&plan) - &property_names(&cluster);
    let commands = read(&workspace_root().join("docs/commands.md"));
    let definitions = cluster["$defs"].as_object_mut().unwrap();
    let usual = definitions.values_mut().find(|it| !it["properties"]["fault_every"].is_null());
    for name in property_names(&usual.unwrap().take()) {
        assert!(commands.contains(&format!("--{}", name.replace('_', "-"))), "usual.{name}");
    }
    for (fields, pages) in [
        (property_names(&cluster), &["cluster-file.md"][..]),
        (of_plans, &["plans.md", "faults.md"]),
    ] {
        let missing = &fields - &quoted_words(pages);
        assert!(fields.len() > 50 && missing.is_empty(), "{pages:?} lack {missing:?}");
    }
}
