//! Tests that the one command that `check` prints for a home-made file gives the true verdict, and
//! that there is none where no built-in model fits.

use std::fs;

use crate::common::{CapturedOutput, Squall, exit_code};

/// Each file is correct with the first text in the place of `@`, and broken with the second.
const FILES: [(&str, [&str; 2]); 17] = [
    (
        "from,to,owner,action,lock,result\n1,2,a,acquire,x,ok\n3,4,b,acquire,@,ok\n5,6,a,release,x,ok\n\
         7,8,b,release,@,ok\n9,10,b,acquire,x,ok\n",
        ["y", "x"],
    ),
    (
        r#"{"start":1,"end":2,"client":1,"kind":"txn","stmts":[["append","x",1]],"seen":[["append","x",1]]}
{"start":3,"end":4,"client":2,"kind":"txn","stmts":[["r","x",null]],"seen":[["r","x",[@]]]}
"#,
        ["1", "1,1"],
    ),
    // A status also counts beside a word for "completed", and if Squall knows some of its words.
    (
        "time,kind,actor,op,value,status\n1,req,a,enqueue,1,\n2,req,b,dequeue,,\n3,resp,a,enqueue,1,ok\n\
         4,resp,b,dequeue,,ok\n5,req,b,dequeue,,\n6,resp,b,dequeue,,@\n",
        ["timeout", "ok"],
    ),
    (
        "time,event,client,op,value,rc\n1,invoke,a,write,1,\n2,complete,a,write,1,0\n\
         3,invoke,a,cas,\"[7,8]\",\n4,complete,a,cas,\"[7,8]\",mismatch\n5,invoke,b,read,,\n6,complete,b,read,,@\n\
         7,invoke,a,read,,\n8,complete,a,read,1,0\n",
        ["timeout", "0"],
    ),
    (
        "client,op,start,end,result\na,lock,1,2,ok\nb,lock,3,4,@\nb,lock,5,6,busy\na,unlock,7,8,ok\n",
        ["busy", "ok"],
    ),
    (
        "client,type,src,dst,amt,balances,start,end\n1,snapshot,,,,\"{'a': 5, 'b': 5}\",1,2\n\
         2,pay,a,b,2,,3,4\n1,snapshot,,,,\"{'a': 3, 'b': @}\",5,6\n",
        ["7", "5"],
    ),
    (
        "t0,t1,who,action,data\n1,4,ana,write,1\n3,6,ben,read,1\n7,9,ana,write,2\n10,12,ben,read,@\n",
        ["2", "1"],
    ),
    (
        "start,end,conn,api,pk,item,status\n1,2,a,PutItem,x,1,ok\n3,4,b,PutItem,y,7,ok\n\
         5,6,a,PutItem,x,2,ok\n7,8,b,PutItem,x,3,throttled\n9,10,b,GetItem,y,7,ok\n11,12,a,GetItem,x,@,ok\n",
        ["2", "3"],
    ),
    (
        "start,end,client,cmd,reply\n1,2,a,SET x 1,OK\n3,4,b,GET x,1\n5,6,a,SET x 2,OK\n7,8,b,GET x,@\n",
        ["2", "1"],
    ),
    (
        "| start | end | client | step | result |\n| 1 | 2 | a | put(x, 1) | ok |\n\
         | 3 | 4 | a | put(x, 2) | ok |\n| 5 | 6 | b | get(x) | @ |\n",
        ["2", "1"],
    ),
    (
        r#"{"time":1,"msg":"sending","vu":1,"rpc":"kv.set","body":"a"}
{"time":2,"msg":"sending","vu":2,"rpc":"kv.get"}
{"time":3,"msg":"received","vu":1}
{"time":4,"msg":"received","vu":2,"got":"a"}
{"time":5,"msg":"sending","vu":1,"rpc":"kv.set","body":"b"}
{"time":6,"msg":"received","vu":1}
{"time":7,"msg":"sending","vu":2,"rpc":"kv.get"}
{"time":8,"msg":"received","vu":2,"got":"@"}
"#,
        ["b", "a"],
    ),
    (
        "start,end,pid,func\n1,2,7,pg_advisory_lock\n3,4,7,pg_advisory_unlock\n5,6,7,pg_advisory_lock\n\
         @,8,pg_advisory_lock\n10,11,7,pg_advisory_unlock\n14,15,8,pg_advisory_unlock\n",
        ["12,13", "7,8"],
    ),
    (
        "start,end,worker,op,job,result\n1,2,a,enqueue,j1,ok\n3,4,b,dequeue,j1,ok\n\
         5,6,a,enqueue,j2,ok\n7,8,b,dequeue,@,ok\n",
        ["j2", "j9"],
    ),
    (
        r#"{"start":1,"end":2,"client":1,"op":"audit","balances":{"a":10,"b":10}}
{"start":3,"end":4,"client":2,"op":"transfer","from":"a","to":"b","amount":3}
{"start":5,"end":6,"client":1,"op":"audit","balances":{"a":@,"b":13}}
"#,
        ["7", "10"],
    ),
    (
        "start,end,client,op,value,stale\n1,2,a,write,1,\n3,4,a,write,2,\n5,6,b,read,1,true\n7,8,b,read,@,\n",
        ["2", "1"],
    ),
    (
        r#"{"start":1,"end":2,"thread":1,"method":"set","args":[1],"result":null}
{"start":3,"end":4,"thread":2,"method":"get","args":[],"result":1}
{"start":5,"end":6,"thread":1,"method":"compareAndSet","args":[1,2],"result":true}
{"start":7,"end":8,"thread":2,"method":"get","args":[],"result":@}
"#,
        ["2", "1"],
    ),
    (
        r#"{"start":1,"end":4,"client":1,"isolation":"SERIALIZABLE","value":[["r","x",null],["w","y",1]]}
{"start":2,"end":5,"client":2,"isolation":"SERIALIZABLE","value":[["r","y",@],["w","x",1]]}
{"start":6,"end":7,"client":1,"isolation":"SERIALIZABLE","value":[["r","x",1],["r","y",1]]}
"#,
        ["1", "null"],
    ),
];

/// Returns the arguments of the command that `output` proposes.
fn proposed_command(output: &CapturedOutput) -> Option<Vec<String>> {
    let text = output.text();
    let commands = Vec::from_iter(text.split("`squall check history.log").skip(1));
    assert!(commands.len() <= 1, "{text}");
    shlex::split(&format!("check history.log{}", commands.first()?.split('`').next()?))
}

#[test]
fn one_pasted_command_gives_the_true_verdict() {
    let squall = Squall::new().with_default_output();
    let mut wrong = Vec::new();
    for (text, fillings) in FILES {
        for (code, filling) in (0..).zip(fillings) {
            fs::write(squall.dir().join("history.log"), text.replace('@', filling)).unwrap();
            let first = squall.run(&["check", "history.log"]);
            let command = if exit_code(&first) > 1 { proposed_command(&first) } else { None };
            let second =
                command.map(|it| squall.run(&Vec::from_iter(it.iter().map(String::as_str))));
            let last = second.as_ref().unwrap_or(&first);
            if exit_code(last) != code {
                wrong.push(format!("{text} with {filling}: {}\n{}", first.text(), last.text()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn no_command_is_proposed_for_a_data_type_without_a_model() {
    let mut stack = "start,end,thread,op,value\n".to_owned();
    for (step, row) in "push,1 push,2 push,3 push,4 pop,4 pop,3 pop,2 pop,1".split(' ').enumerate()
    {
        stack += &format!("{},{},a,{row}\n", 2 * step, 2 * step + 1);
    }
    let lock = "start,end,client,op,mode\n1,2,a,lock,shared\n3,4,b,lock,shared\n5,6,a,unlock,shared\n\
        7,8,b,unlock,shared\n9,10,a,lock,exclusive\n11,12,a,unlock,exclusive\n";
    let queue = "start,end,client,op,value,priority\n1,2,a,enqueue,x,1\n3,4,a,enqueue,y,2\n\
        5,6,b,dequeue,y,2\n7,8,b,dequeue,x,1\n";
    let squall = Squall::new().with_default_output();
    for (text, name) in
        [(&*stack, "a stack"), (lock, "a read-write lock"), (queue, "a priority queue")]
    {
        fs::write(squall.dir().join("history.log"), text).unwrap();
        let output = squall.run(&["check", "history.log"]);
        let printed = Vec::from_iter(output.text().split_whitespace()).join(" ");
        assert!(exit_code(&output) > 1 && printed.contains(name), "{printed}");
        assert!(printed.contains("--model-program") && !printed.contains("--fields"), "{printed}");
    }
}
