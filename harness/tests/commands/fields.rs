//! Tests `--fields` on histories from other tools. The suggested option can be pasted as it is, and
//! works for every command that reads a history.

use std::fs;

use crate::common::{Squall, exit_code};

const QUEUE: &str = r#"{"my_clock":1,"type":"INVOKE","client":"a","op":"push","value":1}
{"my_clock":2,"type":"OK","client":"a","op":"push","value":1}
{"my_clock":3,"type":"INVOKE","client":"b","op":"pop"}
{"my_clock":4,"type":"OK","client":"b","op":"pop","value":1}
"#;

/// Extracts the `--fields` value that an error message suggests.
fn suggested_fields(text: &str) -> String {
    let (_, option) = text.split_once(" --fields ").unwrap_or_else(|| panic!("{text}"));
    option.split('`').next().expect("a text has a part").to_owned()
}

#[test]
fn pasting_the_suggested_fields_options_makes_the_file_readable() {
    let squall = Squall::new();
    let file = squall.dir().join("queue.jsonl");
    fs::write(&file, QUEUE).unwrap();
    let path = file.to_str().unwrap();
    let first = squall.run(&["check", path]);
    assert_eq!(exit_code(&first), 254, "{}", first.text());
    let all = suggested_fields(&first.stderr);
    assert_eq!(all, "time=my_clock,enqueue=push,dequeue=pop");
    let checked = squall.run(&["check", path, "--fields", &all]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    // The suggestion also works when it is appended to an earlier option.
    let checked = squall.run(&["check", path, "--fields", "time=my_clock", "--fields", &all]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    let exported = squall.run(&["export", path, "--fields", &all]);
    assert!(exported.stdout.contains(":f :enqueue"), "{}", exported.text());
    let wrong = squall.run(&["check", path, "--fields", "my_clock=time"]);
    assert_eq!(exit_code(&wrong), 254, "{}", wrong.text());
    assert!(wrong.stderr.contains("did you mean `time=my_clock`?"), "{}", wrong.text());
}

#[test]
fn ordinary_tables_need_no_option() {
    let squall = Squall::new();
    let tables = [
        // The row of totals has a count in the place of a function.
        "client,op,key,value,start,end\n1,write,x,1,1,2\n1,write,x,2,3,4\n2,read,x,1,5,6\nTOTAL,3,,,,\n",
        "client,op,counter,value,delta,start,end\n1,set,c,5,,1,2\n1,increment,c,,2,3,4\n2,get,c,5,,5,6\n",
        "client,op,item,items,start,end,status\n1,add,1,,1,2,ack\n1,add,2,,3,4,ack\n2,list,,[1],5,6,ack\n",
    ];
    for table in tables {
        fs::write(squall.dir().join("table.csv"), table).unwrap();
        let output = squall.run(&["check", "table.csv"]);
        assert_eq!(exit_code(&output), 1, "{table}{}", output.text());
    }
}

#[test]
fn an_export_rests_on_no_guess() {
    let squall = Squall::new();
    let cases = [
        ("key,dry_run", "x,false", "x,true", "--fields=refused=dry_run", "meaning of `dry_run`"),
        ("key", "7", "7.0", "--values=exact", "--values exact"),
    ];
    for (names, first, second, option, advice) in cases {
        let table = format!(
            "client,op,value,start,end,{names}\n1,write,1,1,2,{first}\n1,write,2,3,4,{second}\n"
        );
        fs::write(squall.dir().join("table.csv"), table).unwrap();
        let refused = squall.run(&["export", "table.csv"]);
        assert_eq!(exit_code(&refused), 254, "{}", refused.text());
        assert!(refused.stderr.contains(advice), "{}", refused.stderr);
        let exported = squall.run(&["export", "table.csv", option]);
        assert_eq!(exit_code(&exported), 0, "{}", exported.text());
    }
}

#[test]
fn a_directory_with_two_history_files_is_refused() {
    let history = "{:type :invoke, :f :read, :process 0}\n{:type :ok, :f :read, :process 0}\n";
    for names in [["history.edn", "history-2.edn"], ["history.jsonl", "old_history.csv"]] {
        let squall = Squall::new();
        fs::create_dir(squall.dir().join("tests")).unwrap();
        for name in names {
            fs::write(squall.dir().join("tests").join(name), history).unwrap();
        }
        let output = squall.run(&["check", "tests"]);
        assert_eq!(exit_code(&output), 254, "{}", output.text());
        assert!(output.stderr.contains(names[1]), "{}", output.stderr);
    }
}

#[test]
fn a_field_of_the_inner_rows_of_transactions_is_not_harmless_by_its_name() {
    let squall = Squall::new();
    let rows = "BEGIN,, write,x,1 write,y,2 COMMIT,, BEGIN,, read,x,1 read,y,2 read,x,1 COMMIT,,";
    let mut table = "time,client,txn,op,row,value\n".to_owned();
    for (time, row) in rows.split(' ').enumerate() {
        table += &format!("{time},{0},T{0},{row}\n", usize::from(time > 3));
    }
    fs::write(squall.dir().join("table.csv"), table).unwrap();
    let first = squall.run(&["check", "table.csv", "--promises", "ser"]);
    assert!(exit_code(&first) == 2 && first.stdout.contains("key=row"), "{}", first.text());
    let second = squall.run(&["check", "table.csv", "--promises", "ser", "--fields", "key=row"]);
    assert_eq!(exit_code(&second), 0, "{}", second.text());
}
