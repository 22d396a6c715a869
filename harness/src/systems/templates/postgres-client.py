"""Asks PostgreSQL by `psql`. Squall describes the lines in docs/client-program.md.

    python3 postgres-client.py PROMISE [replicas]

PROMISE is `promises` of the cluster file: pl-2, si or ser. With `replicas`, transactions that only
read count on every node. The primary does all others, and every second change does not wait for
its disk: a power failure may undo it, so move `power` and `torn` from `survives` to `disclaims`.
"""

import json
import re
import subprocess
import sys
import time

LEVELS = {"pl-2": "read committed", "si": "repeatable read", "ser": "serializable"}
LEVEL = LEVELS[sys.argv[1]]
REPLICAS = "replicas" in sys.argv

# A transaction that may write: a replica refuses it, so reads count on the primary only.
# `begin` itself must not fail: what follows would be done without a transaction.
READ = "begin; set transaction read write; select v from {table} where k = '{key}'; commit;"
DELETE = "delete from kv where k = '{key}';"
ADD = "insert into sets values ('{key}', {value});"
WRITE = (
    "insert into kv values ('{key}', {value}) on conflict (k) do update set v = excluded.v;"
)

# The steps of a transaction. Each read prints one line.
STEPS = {
    "r": "select coalesce((select v::text from {table} where k = '{key}'), 'null');",
    "w": WRITE,
    "append": "insert into lists values ('{key}', '{value},') "
    "on conflict (k) do update set v = lists.v || excluded.v;",
    "add": "insert into accounts values ('{key}', {opening}) on conflict do nothing; "
    "update accounts set v = v + {value} where k = '{key}';",
}
TABLES = {"register": "kv", "list": "lists", "account": "accounts"}
END = "-- end --"
PAUSE = "do $$begin perform pg_sleep({wait}); end$$;"

# Nothing was done when PostgreSQL says this.
REFUSED = ("read-only transaction", "read-write mode during recovery", "is starting up")


def connect(op):
    """A `psql` that stays, so that an operation costs a round trip and not a process."""
    command = ["psql", "-qAtX", "-h", op["node"], "-U", "app", "postgres"]
    pipe = subprocess.PIPE
    node = subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, bufsize=1
    )
    said = ask(node, "select 1;")
    if said != ["1"]:
        node.kill()
        raise ConnectionError(" ".join(said))
    return node


def ask(node, sql):
    node.stdin.write(f"{sql}\n\\echo {END}\n")
    said = []
    for line in node.stdout:
        if line.strip() == END:
            return said
        said.append(line.strip())
    raise EOFError(" ".join(said))


def operate(node, op):
    """A read or a change of one key."""
    is_set = op["type"] == "set"
    sql = {"read": READ, "delete": DELETE}.get(op["f"], ADD if is_set else WRITE)
    said = ask(node, sql.format(table="sets" if is_set else "kv", **op))
    complaint = " ".join(line for line in said if not line.lstrip("-").isdigit())
    if not complaint:
        values = [int(line) for line in said]
        return {"ok": values if is_set else values[0] if values else None}
    if any(words in complaint for words in REFUSED):
        return {"failed": complaint}
    return {"unknown": complaint}


def transact(node, op):
    """Steps that happen together: the answer is the list of steps, with what the reads saw."""
    table = TABLES[op["type"]]
    changes = [value for f, _, value, *_ in op["value"] if f != "r"]
    access = "write" if changes or not REPLICAS else "only"
    # A standby refuses the second statement, and then all to the end. If it refused `begin`, and took
    # over right then, it would do the others one by one.
    sql = [f"begin; set transaction isolation level {LEVEL}, read {access};"]
    if REPLICAS and sum(changes) % 2:
        sql.append("set local synchronous_commit = off;")
    for place, (f, key, value, *opening) in enumerate(op["value"]):
        if place and "wait" in op:
            sql.append(PAUSE.format(**op))
        step = {"key": key, "value": value, "table": table, "opening": "".join(map(str, opening))}
        sql.append(STEPS[f].format(**step))
    said = ask(node, "\n".join([*sql, "commit;"]))
    # After an error PostgreSQL rolls the whole transaction back.
    errors = [line for line in said if line.startswith("ERROR:")]
    if errors:
        ask(node, "rollback;")
        return {"failed": errors[0]}
    reads = sum(step[0] == "r" for step in op["value"])
    if len(said) != reads:
        return {"unknown": " ".join(said)}
    seen = iter(said)
    return {"ok": [[f, key, value_of(next(seen), table) if f == "r" else value]
                   for f, key, value, *_ in op["value"]]}


def value_of(text, table):
    if text == "null":
        return None
    return [int(item) for item in text.split(",")[:-1]] if table == "lists" else int(text)


# What the plugin `test_decoding` says of a changed row.
CHANGE = re.compile(
    r"table public\.kv: (\w+): (?:old-key: .* new-tuple: )?k\[text\]:'(.*?)'(?: v\[bigint\]:(\S+))?"
)


def watch(op):
    """Shows changes, a transaction a line. A slot keeps the place of each feed."""
    node, slot = connect(op), f"'squall_{op['name']}'"

    def query(sql):
        said = ask(node, sql)
        if errors := [line for line in said if line.startswith("ERROR:")]:
            raise ConnectionError(errors[0])
        return said

    # From version 16 on a standby accepts a slot, too, but has other positions and may stall replay.
    if query("select pg_is_in_recovery();") != ["f"]:
        raise ConnectionError("a standby cannot serve a change feed")
    if not query(f"select 1 from pg_replication_slots where slot_name = {slot};"):
        query(f"select pg_create_logical_replication_slot({slot}, 'test_decoding');")
    if "from" in op:
        last = f"{op['from'] - 1 >> 32:X}/{op['from'] - 1 & 0xFFFFFFFF:X}"
        query(f"select pg_replication_slot_advance({slot}, '{last}');")
    place = f"select confirmed_flush_lsn from pg_replication_slots where slot_name = {slot};"
    shown = number(query(place)[0])
    yield {"opened": {"revision": shown}}
    events = []
    while True:
        # What is only looked at comes again after a cut, until `from` moves the slot.
        for row in query(f"select lsn, data from pg_logical_slot_peek_changes({slot}, null, null);"):
            lsn, data = row.split("|", 1)
            if change := CHANGE.match(data):
                events.append(change.groups())
            elif data.startswith("COMMIT"):
                revision = number(lsn)
                changes = [
                    {"key": key, "value": None if f == "DELETE" else int(value), "revision": revision}
                    for f, key, value in events
                    if key.startswith(op.get("prefix", "")) and op.get("key", key) == key
                ]
                if changes and revision > shown:
                    yield {"events": changes}
                shown, events = max(shown, revision), []
        time.sleep(0.05)


def number(lsn):
    high, low = lsn.split("/")
    return (int(high, 16) << 32) + int(low, 16)


nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    if op["f"] == "watch":
        try:
            for said in watch(op):
                print(json.dumps(said), flush=True)
        except (OSError, EOFError) as error:
            print(json.dumps({"closed": str(error)}), flush=True)
        break
    if REPLICAS and op["f"] == "txn" and any(step[0] != "r" for step in op["value"]):
        op["node"] = "n1"  # Only the primary can do it.
    try:
        if op["node"] not in nodes or nodes[op["node"]].poll() is not None:
            nodes[op["node"]] = connect(op)
    except (OSError, EOFError) as error:
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            outcome = (transact if op["f"] == "txn" else operate)(nodes[op["node"]], op)
        except (OSError, EOFError) as error:
            outcome = {"unknown": repr(error)}  # It may have happened.
    print(json.dumps(outcome), flush=True)
