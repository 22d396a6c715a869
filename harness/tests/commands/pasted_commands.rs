//! Tests that the one command that `check` prints for a home-made file gives the true verdict, and
//! that there is none where no built-in model fits.

use std::fs;

use crate::common::{CapturedOutput, Squall, exit_code};

/// Each file is correct with the first text in the place of `@`, and broken with the second.
const FILES: [(&str, [&str; 2]); 35] = [
    (
        "session,cmd,value,returned,t0,t1\n1,write,1,,101,102\n2,read,,1,103,104\n1,write,2,,105,106\n2,read,,@,107,108\n",
        ["2", "1"],
    ),
    (
        "start,end,client,rpc,value\n1,2,a,/kv.KV/Put,1\n3,4,x,partition,\n5,6,a,/kv.KV/Put,2\n7,8,b,/kv.KV/Get,@\n",
        ["2", "1"],
    ),
    (
        "client,op,key,value,response,start,end\n1,set,k,abc,STORED,1,2\n1,delete,k,,DELETED,3,4\n2,get,k,,@,5,6\nn,set,j,1,STORED,7,8\n\
         2,get,j,,1,9,10\n",
        ["NOT_FOUND", "abc"],
    ),
    (
        r#"{"conn":1,"op":"set","value":10,"start":1,"end":2}
{"conn":2,"op":"incr","value":5,"start":3,"end":4}
{"conn":1,"op":"get","value":"@","start":5,"end":6}
"#,
        ["15", "10"],
    ),
    // Words that refuse a lock are no successes.
    (
        "client,op,start,end,result\na,lock,1,2,ok\nb,lock,3,4,@\na,unlock,7,8,ok\n",
        ["denied", "ok"],
    ),
    (
        "client,op,start,end,returned\na,try_lock,11,12,t\nb,try_lock,13,14,@\na,unlock,17,18,t\n",
        ["f", "t"],
    ),
    // One mark on one wrong read explains nothing.
    (
        "start,end,client,op,value,slow\n1,2,a,write,1,no\n3,4,b,read,1,no\n5,6,a,write,2,no\n7,8,b,read,2,no\n\
         9,10,b,read,@,yes\n",
        ["2", "1"],
    ),
    (
        "client,op,body,peek,start,end,result\na,send,x,,1,2,ok\na,send,y,,3,4,ok\nm,receive,x,yes,5,6,ok\n\
         b,receive,x,no,7,8,ok\nb,receive,@,no,9,10,ok\n",
        ["y", "x"],
    ),
    // A second column changes the function.
    (
        "teller,op,amount,direction,balance,start,end\nt,add,100,credit,,1,2\nu,read,,,100,3,4\n\
         t,add,30,debit,,5,6\nu,read,,,@,7,8\n",
        ["70", "130"],
    ),
    (
        "client,op,key,value,mode,start,end\na,write,k,foo,overwrite,1,2\nb,read,k,foo,,3,4\na,write,k,bar,append,5,6\n\
         b,read,k,@,,7,8\n",
        ["foobar", "bar"],
    ),
    (
        "client,cmd,key,value,flags,reply,start,end\na,SET,k,x,NX,OK,1,2\nb,SET,k,y,NX,@,3,4\nc,GET,k,,,x,5,6\n",
        ["(nil)", "OK"],
    ),
    (
        "client,command,key,data,response,start,end\na,get,k,,MISS,1,2\na,set,k,v1,STORED,3,4\nb,get,k,v1,HIT,5,6\n\
         b,set,k,v2,STORED,7,8\na,get,k,@,HIT,9,10\n",
        ["v2", "v1"],
    ),
    (
        "till,op,sku,qty,start,end\nt,add,s,5,1,2\nu,add,s,3,3,4\nt,read,s,8,5,6\nu,add,s,4,7,8\nt,read,s,@,9,10\n",
        ["12", "8"],
    ),
    (
        "client,op,value,start,end,status\na,write,1,1,2,ok\nb,cas,1->2,3,4,ok\na,read,@,5,6,ok\n",
        ["2", "1"],
    ),
    (
        r#"{"time":1,"client":1,"phase":"start","call":{"op":"put","key":"k","value":1}}
{"time":2,"client":1,"phase":"end","res":{"outcome":"ok"}}
{"time":3,"client":2,"phase":"start","call":{"op":"get","key":"k"}}
{"time":4,"client":2,"phase":"end","res":{"outcome":"ok","value":@}}
"#,
        ["1", "null"],
    ),
    (
        "starting the test, please wait\nlevel=info msg=ready\nstart=1 end=2 client=a op=write value=1\n\
         start=3 end=4 client=a op=write value=2\nstart=5 end=6 client=b op=read value=@\n",
        ["2", "1"],
    ),
    // Transactions as text. The broken one has a write skew.
    (
        "client\tops\tstart\tend\toutcome\na\tr(x)=nil; w(y)=1\t1\t4\tcommit\nb\tr(y)=@ w(x,1)\t2\t5\tcommit\n",
        ["1", "nil"],
    ),
    (
        "client,start,end,reads,writes,status,rolled_back\na,1,2,,x=1;y=1,ok,false\nb,3,4,x=1,x=2,ok,true\n\
         a,5,6,x=@;y=1,,ok,false\n",
        ["1", "2"],
    ),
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

#[test]
fn a_field_or_a_status_that_probably_matters_gives_no_verdict() {
    let files = [
        (
            "start,end,client,op,value,token\n1,2,a,add,5,p\n3,4,a,add,5,p\n5,6,b,read,5,\n7,8,a,add,1,q\n9,10,b,read,6,\n",
            "only updates differ in `token`",
        ),
        (
            "start,end,client,op,key,value,if_absent,status\n1,2,a,put,k,1,false,OK\n3,4,b,put,k,2,true,OK\n\
             5,6,a,get,k,1,,OK\n",
            "`--fields ok=WORD`",
        ),
        (
            "start,end,client,op,value,status\n1,2,a,write,1,200\n3,4,b,write,2,403\n5,6,a,read,2,200\n",
            "invalid with `--fields fail=403`",
        ),
        (
            "start,end,client,ops,committed\n1,2,a,w(x)=1,false\n3,4,b,r(x)=1,true\n",
            "invalid with `--fields fail=false`",
        ),
        ("start,end,client,op,key,value\n1,2,a,write,j,alpha\n3,4,b,read,k,alpha\n", "`--init"),
        (
            "start,end,client,op,value,partitioned\n1,2,a,write,1,no\n3,4,a,write,2,yes\n5,6,b,read,1,\n\
             7,8,a,write,3,no\n9,10,a,write,4,yes\n11,12,b,read,3,\n13,14,a,write,5,no\n15,16,a,write,6,no\n\
             17,18,a,write,7,no\n19,20,a,write,8,no\n21,22,b,read,8,\n",
            "without the rows that `partitioned` marks",
        ),
        (
            "start,end,client,op,fencing_token\n1,2,a,acquire,7\n3,4,a,release,\n5,6,b,acquire,6\n",
            "`--model fenced-lock`",
        ),
    ];
    let squall = Squall::new().with_default_output();
    for (text, reason) in files {
        fs::write(squall.dir().join("history.log"), text).unwrap();
        let output = squall.run(&["check", "history.log"]);
        let printed = Vec::from_iter(output.text().split_whitespace()).join(" ");
        assert!(exit_code(&output) == 2 && printed.contains(reason), "{printed}");
        assert_eq!(proposed_command(&output), None, "{printed}");
    }
    fs::write(squall.dir().join("history.log"), files[1].0).unwrap();
    assert_eq!(exit_code(&squall.run(&["check", "history.log", "--fields", "ok=OK"])), 1);
}
