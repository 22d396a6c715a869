//! Tests of reading, merging and writing the options of a run.

use super::*;

fn options(line: &str) -> RunOptions {
    RunOptions::parse(&line.split_whitespace().collect::<Vec<_>>()).unwrap()
}

/// Returns each option, with the options that result from its sample values.
fn samples() -> Vec<(clap::Arg, Vec<RunOptions>)> {
    let samples =
        "7 1500ms 1s..2s 20..80 a=b=c db=2 n1=-5 si switch 10.1.0.0/16 racks=5us,zones=2ms";
    let all: Vec<clap::Arg> = definition().get_arguments().cloned().collect();
    let with_samples = |option: clap::Arg| {
        let flag = option.get_long().map_or_else(String::new, |long| format!("--{long}"));
        let words = option.get_possible_values();
        let values = words.iter().map(|word| word.get_name()).chain(samples.split(' '));
        let prefix = if flag.is_empty() { String::new() } else { format!("{flag}=") };
        let args = values.map(|value| format!("{prefix}{value}")).chain([flag.clone()]);
        let read: Vec<RunOptions> = args.filter_map(|arg| RunOptions::parse(&[arg]).ok()).collect();
        assert!(!read.is_empty(), "no sample fits {flag}");
        (option, read)
    };
    all.into_iter().map(with_samples).collect()
}

#[test]
fn every_option_is_written_back_as_it_was_read_and_is_merged() {
    let none = RunOptions::default();
    for given in samples().into_iter().flat_map(|it| it.1) {
        assert_ne!(given, none);
        assert_eq!(RunOptions::parse(&given.to_args()).unwrap(), given);
        assert_eq!(none.or(&given), given, "add the option to plan/merge.rs");
        assert_eq!(given.without(&given), none);
    }
}

#[test]
fn two_options_are_merged_unless_they_conflict() {
    let samples = samples();
    let mut command = definition().clone();
    command.build();
    let excludes = |one: &clap::Arg, other| command.get_arg_conflicts_with(one).contains(&other);
    for (one, own) in &samples {
        for (other, default) in samples.iter().filter(|it| it.0 != *one) {
            let (own, default) = (&own[0], &default[0]);
            let merged = own.or(default);
            if excludes(one, other) || excludes(other, one) {
                assert_eq!(merged, *own);
            } else if merged.without(own) != *default {
                let both = RunOptions::parse(&[own.to_args(), default.to_args()].concat());
                assert!(both.unwrap().test.contradiction().is_some(), "{merged:?}");
            }
        }
    }
}

#[test]
fn a_value_that_no_command_line_can_express_costs_no_default() {
    let mut own = RunOptions::default();
    own.test.system = Some("-odd.toml".into());
    let merged = own.or(&options("--clients 3"));
    assert_eq!((merged.test.system, merged.test.clients), (own.test.system, Some(3)));
}

#[test]
fn a_default_gives_way_to_an_option_that_repeats_or_contradicts_it() {
    for (own, defaults, expected) in [
        ("--clients 10", "raft --clients 3 --pcap", "raft --clients 10 --pcap"),
        ("--faults none", "--overlap kill+pause --time 3s", "--faults none --time 3s"),
        ("--nodes 5", "--topology 3x1", "--nodes 5"),
        ("--runs 2", "--exact", "--runs 2"),
    ] {
        assert_eq!(options(own).or(&options(defaults)), options(expected));
    }
}

#[test]
fn an_option_with_its_default_value_counts_as_given() {
    let workload = |line| options(line).to_plan().unwrap().workload.name().to_owned();
    assert_eq!(workload("raft"), "mixed");
    for line in ["raft --rate 1000", "raft --rate 999", "raft --clients 10", "raft --retry none"] {
        assert_eq!(workload(line), "register", "{line}");
    }
}

#[test]
fn quotes_group_words_unless_the_line_works_with_them_as_text() {
    let dir = tempfile::tempdir().unwrap();
    let text = "port = 1\nrun = 'x $PEERS'\nclient = 'x'\n[settings]\na = ['x y', \"'x'\", 'z']";
    let [plain, spaced, quoted] = ["db", "a b", "it's"].map(|name| {
        let path = dir.path().join(format!("{name}.toml"));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    });
    for (line, expected) in [
        (format!("{plain} --set \"a=x y\""), vec![&*plain, "--set=a=x y"]),
        (format!("{plain} --set a='z'"), vec![&*plain, "--set=a=z"]),
        (format!("{plain} --set a='x'"), vec![&*plain, "--set=a='x'"]),
        (format!("{plain} --program 'new'"), vec![&*plain, "--program=new"]),
        (format!("'{spaced}' --pcap"), vec![&*spaced, "--pcap"]),
        (spaced.clone(), vec![&*spaced]),
        (format!("{quoted} --pcap"), vec![&*quoted, "--pcap"]),
    ] {
        assert_eq!(RunOptions::from_line(&line).unwrap().to_args(), expected);
    }
    assert!(RunOptions::from_line("raft --runs 2").is_err());
}

#[test]
fn the_help_of_an_option_names_the_built_in_systems_that_take_it() {
    for (option, given) in samples() {
        let is_built_in = option.get_help_heading() == Some(crate::stores::BUILT_IN_HEADING);
        let help = option.get_help().unwrap().to_string();
        for system in ["quorum", "raft", "etcd", "a cluster file"] {
            let is_foreign = is_built_in && !help.split(':').next().unwrap().contains(system);
            let flag = option.get_long().filter(|_| is_foreign).map(|long| format!("--{long}"));
            assert_eq!(given[0].flag_of_other_system(system), flag, "{system}");
        }
    }
}

#[test]
fn a_survived_fault_that_the_cluster_cannot_have_gets_its_own_reason() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("store.toml");
    std::fs::write(&file, "port = 1\nrun = 'x'\nclient = 'x'\nsurvives = ['swizzle']").unwrap();
    let planner = RunOptions::parse(&[file.to_str().unwrap(), "--nodes=1"]).unwrap().planner();
    let planner = planner.unwrap();
    let note = planner.describe_untested_claims(&planner.first_plans(1, 1), None, None).unwrap();
    assert!(note.contains("swizzle (this fault needs at least 3 nodes"), "{note}");
}
