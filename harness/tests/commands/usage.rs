//! Tests usage errors. Each exits with 254, says where the mistake is and how to fix it, and starts
//! no run.

use std::fs;

use crate::common::{Squall, exit_code};

/// Runs `args` and asserts that they cause a usage error that mentions all of `expected`.
fn assert_usage_error(args: &[&str], expected: &[&str]) {
    let squall = Squall::new();
    let output = squall.run(args);
    assert_eq!(exit_code(&output), 254, "{args:?}: {}", output.text());
    for fragment in expected {
        assert!(
            output.stderr.contains(fragment),
            "{args:?} should mention `{fragment}`: {}",
            output.text()
        );
    }
    assert!(!squall.dir().join("results").exists(), "{args:?} started a run");
}

#[test]
fn refuses_flags_and_values_that_do_not_exist() {
    assert_usage_error(&["run", "--sed", "7"], &["--sed"]);
    assert_usage_error(&["run", "cassandra"], &["cassandra", "quorum", "etcd"]);
    assert_usage_error(&["run", "--faults", "partition,meteor"], &["meteor", "kill"]);
    assert_usage_error(
        &["run", "--faults", "kill,gentle"],
        &["`gentle` is a profile (partition, pause, stutter, cpu), and cannot be combined"],
    );
    assert_usage_error(
        &["run", "--faults", "all,kill"],
        &["`all` is the set of all fault kinds, and cannot be combined"],
    );
    assert_usage_error(&["run", "--workload", "bank"], &["bank"]);
    assert_usage_error(&["run", "--time", "15parsecs"], &["parsecs", "15s"]);
    assert_usage_error(&["run", "--runs", "0"], &["--runs"]);
}

#[test]
fn refuses_a_program_that_cannot_be_tested() {
    for command in [&["run", "raft"][..], &["fuzz", "raft"], &["compare", "raft"]] {
        let missing = [command, &["--program", "./nope"]].concat();
        assert_usage_error(&missing, &["--program ./nope: the file does not exist"]);
    }
    assert_usage_error(&["run", "--program", "/etc/passwd"], &["not executable"]);
    // Only the sandbox can ask a program for its version.
    if crate::common::sandbox_or_skip().is_some() {
        assert_usage_error(
            &["run", "--runs", "2", "--program", "/bin/true"],
            &["cannot test this program as quorum"],
        );
    }
    assert_usage_error(&["compare", "raft --sed 7"], &["--sed"]);
}

#[test]
fn a_comparison_refuses_a_scenario_instead_of_leaving_it_out() {
    let squall = Squall::new();
    fs::write(squall.dir().join("steps.txt"), "write x 1\n").unwrap();
    let refused = squall.run(&["compare", "raft --scenario steps.txt"]);
    assert_eq!(exit_code(&refused), 254, "{}", refused.text());
    assert!(refused.stderr.contains("takes no `--scenario`"), "{}", refused.stderr);
}

#[test]
fn refuses_impossible_quorums() {
    assert_usage_error(&["run", "--r", "4"], &["--r 4", "N=3"]);
    assert_usage_error(&["run", "--w", "0"], &["--w 0"]);
    assert_usage_error(&["run", "--n", "6", "--nodes", "5"], &["--n 6", "number of nodes (5)"]);
    assert_usage_error(&["run", "--clock-offset", "n9=5"], &["n9", "n5"]);
    assert_usage_error(&["run", "--serializable"], &["--serializable", "quorum"]);
    assert_usage_error(&["run", "etcd", "--r", "1"], &["--r", "etcd"]);
}

#[test]
fn names_line_column_and_word_of_a_mistake_in_a_plan() {
    let squall = Squall::new();
    let plan = squall.run(&["plan", "--seed", "7"]);
    assert_eq!(exit_code(&plan), 0, "{}", plan.text());
    let path = squall.dir().join("typo.json");
    fs::write(&path, plan.stdout.replace("\"warm_up_ms\"", "\"warmup_ms\""))
        .expect("the plan can be saved");
    let line = plan
        .stdout
        .lines()
        .position(|line| line.contains("warm_up_ms"))
        .expect("a plan has a warm-up")
        + 1;
    let output = squall.run(&["run", "--plan", &path.display().to_string()]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    for word in ["typo.json", &format!("line {line}"), "column", "warmup_ms"] {
        assert!(output.stderr.contains(word), "`{word}`: {}", output.text());
    }
    let both = squall.run(&["run", "--plan", &path.display().to_string(), "--seed", "8"]);
    assert_eq!(exit_code(&both), 254, "{}", both.text());
}

#[test]
fn the_same_seed_and_options_print_the_same_plan() {
    let squall = Squall::new();
    let args = ["plan", "--seed", "42", "--time", "20s"];
    let (one, other) = (squall.run(&args), squall.run(&args));
    assert_eq!((exit_code(&one), &one.stdout), (0, &other.stdout));
    let different = squall.run(&["plan", "--seed", "43", "--time", "20s"]);
    assert_ne!(one.stdout, different.stdout);
}

#[test]
fn checks_a_truncated_history_and_refuses_garbage_with_its_line_number() {
    let squall = Squall::new();
    let good = r#"{"index":0,"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"index":1,"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
{"index":2,"time":3,"type":"invoke","process":0,"f":"read","key":"x","value":null}
{"index":3,"time":4,"type":"ok","process":0,"f":"read","key":"x","value":1}
"#;
    let check = |name: &str, text: &str| {
        let path = squall.dir().join(name);
        fs::write(&path, text).expect("the history can be saved");
        squall.run(&["check", &path.display().to_string()])
    };
    assert_eq!(exit_code(&check("good.jsonl", good)), 0);

    let cut = check("cut.jsonl", &format!("{good}{{\"index\":4,\"time\":5,\"ty"));
    assert_eq!(exit_code(&cut), 0, "{}", cut.text());
    assert!(cut.text().contains("is truncated"), "it is said: {}", cut.text());

    let garbage = check("garbage.jsonl", &good.replacen("{\"index\":2", "garbage", 1));
    assert_eq!(exit_code(&garbage), 254, "{}", garbage.text());
    assert!(garbage.stderr.contains("line 3"), "{}", garbage.text());

    let double = check(
        "double.jsonl",
        &good.replace(r#""time":4,"type":"ok""#, r#""time":4,"type":"invoke""#),
    );
    assert_eq!(exit_code(&double), 254, "{}", double.text());
    assert!(double.stderr.contains("line 4"), "{}", double.text());

    let stale = check(
        "stale.jsonl",
        &good.replace(r#""f":"read","key":"x","value":1"#, r#""f":"read","key":"x","value":null"#),
    );
    assert_eq!(exit_code(&stale), 1, "{}", stale.text());

    let repeated = format!(
        "{good}{}",
        good.replace(r#""process":0"#, r#""process":1"#).replace(r#""time":"#, r#""time":1"#)
    );
    let repeated = check("repeated.jsonl", &repeated);
    assert_eq!(exit_code(&repeated), 0, "a value written twice is decided: {}", repeated.text());

    let empty = check("empty.jsonl", "");
    assert_eq!(exit_code(&empty), 3, "{}", empty.text());
}

#[test]
fn refuses_a_missing_history_and_an_unwritable_output_directory() {
    assert_usage_error(&["check", "latest"], &["latest"]);
    assert_usage_error(&["check", "nowhere.jsonl"], &["nowhere.jsonl"]);
    let squall = Squall::new();
    let output = squall.run(&["run", "--seed", "1", "--out", "/proc/nowhere"]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("--out"), "{}", output.text());
}

#[test]
fn commands_have_help_and_lists_and_completions_are_printed() {
    let squall = Squall::new();
    for verb in
        ["run", "check", "export", "plan", "zoo", "doctor", "list", "node", "kv", "completions"]
    {
        let help = squall.run(&[verb, "--help"]);
        assert_eq!(exit_code(&help), 0, "{verb}: {}", help.text());
        assert!(help.stdout.contains("Usage:"), "{verb}: {}", help.text());
    }
    for what in ["systems", "workloads", "faults", "bugs"] {
        let list = squall.run(&["list", what]);
        assert_eq!(
            (exit_code(&list), list.stdout.is_empty()),
            (0, false),
            "{what}: {}",
            list.text()
        );
    }
    for shell in ["bash", "zsh", "fish"] {
        assert!(squall.run(&["completions", shell]).stdout.contains("squall"), "{shell}");
    }
}

#[test]
fn no_connection_string_gets_its_password_printed() {
    let squall = Squall::new();
    for string in [
        "redis://hunter2@127.0.0.1:1",
        "host=127.0.0.1 password=hunter2",
        "app:hunter2@tcp(127.0.0.1:1)/test",
        "psql 'postgresql://app:hunter2@127.0.0.1:1/test'",
        "mongodb://app:hunter2@127.0.0.1:1/test",
        "app:hunter2@127.0.0.1:1",
    ] {
        let gate = format!("squall_gate = 1\n[[check]]\nname = 'a'\nrun = \"{string}\"");
        fs::write(squall.dir().join("gate.toml"), gate).unwrap();
        let mut lines = vec![vec!["gate", "gate.toml", "--dry-run"], vec!["run", "raft", string]];
        let commands = ["run", "plan", "compare", "fuzz", "doctor", "init", "check", "replay"];
        lines.extend(commands.map(|command| vec![command, string]));
        for args in lines {
            let text = squall.run(&args).text();
            assert!(!text.is_empty() && !text.contains("hunter2"), "{args:?}: {text}");
        }
    }
    let hint = "`postgres://app:PASSWORD@db:7/test`";
    assert_usage_error(&["run", "host=db port=7 user=app password=x dbname=test"], &[hint]);
}

#[test]
fn a_job_whose_file_is_missing_names_the_command_that_writes_it() {
    let squall = Squall::new();
    for (job, file, init) in [
        ("gate", "gate.toml", "init gate"),
        ("fuzz", "squall.toml", "init"),
        ("compare", "mongodb.toml", "init mongodb"),
        ("run", "sub/etcd.toml", "init etcd --out sub"),
    ] {
        let refused = squall.run(&[job, file]);
        assert_eq!(exit_code(&refused), 254);
        assert!(refused.stderr.contains(&format!("squall {init}` writes")), "{}", refused.stderr);
        assert_eq!(exit_code(&squall.run(&Vec::from_iter(init.split(' ')))), 0);
        assert!(squall.dir().join(file).is_file(), "{file}");
    }
}

#[test]
fn a_new_gate_tests_the_cluster_file_beside_it_or_else_the_built_in_stores() {
    let squall = Squall::new();
    squall.run(&["init", "--out", "my \"db\""]);
    for (dir, expected) in
        [(".", "run raft --seed=1 --faults=storm"), ("my \"db\"", "run 'my \"db\"/squall.toml'")]
    {
        assert_eq!(exit_code(&squall.run(&["init", "gate", "--out", dir])), 0);
        let runs = squall.run(&["gate", &format!("{dir}/gate.toml"), "--dry-run", "--seed=1"]);
        assert!(runs.stdout.contains(expected), "{}", runs.text());
    }
}
