"""Asks PostgreSQL in its own protocol, as fast as a race needs it: one request an operation.

Every fourth transaction waits 10 ms between its steps, so that short ones begin and commit while a
long one runs. Squall describes the lines in docs/client-program.md.
"""

import json
import socket
import struct
import sys

PAUSE = "do $$begin perform pg_sleep(0.01); end$$;"
READ = "select v from lists{table} where k = '{key}';"
APPEND = (
    "insert into lists{table} as t values ('{key}', '{value},') "
    "on conflict (k) do update set v = t.v || excluded.v;"
)

# Only the first write of a key makes its row. An upsert would make a lost row anew, and hide the loss.
WRITE = (
    "with new as (insert into keys values ('{key}') on conflict do nothing returning k) "
    "insert into kv (k) select k from new; update kv set v = {value} where k = '{key}'"
)


class Node:
    def __init__(self, name, timeout):
        connection = socket.create_connection((name, 5432), timeout)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = connection.makefile("rwb")
        hello = struct.pack("!i", 196608) + b"user\0app\0database\0postgres\0\0"
        self.file.write(struct.pack("!i", len(hello) + 4) + hello)
        self.file.flush()
        _, error = self.answer()
        if error:
            raise OSError(error)

    def query(self, sql):
        text = sql.encode() + b"\0"
        self.file.write(b"Q" + struct.pack("!i", len(text) + 4) + text)
        self.file.flush()
        return self.answer()

    def answer(self):
        """What the reads found, and the error, if there is one."""
        found, error = [], None
        while True:
            head = self.file.read(5)
            if len(head) < 5:
                raise EOFError("the connection was closed")
            kind, size = head[:1], struct.unpack("!i", head[1:])[0]
            body = self.file.read(size - 4)
            if kind == b"T":  # The columns of a read, of which one row follows or none.
                found.append(None)
            elif kind == b"D":
                found[-1] = body[6:].decode()
            elif kind == b"E":
                fields = dict((part[:1], part[1:]) for part in body.split(b"\0") if part)
                error = fields[b"M"].decode()
            elif kind == b"Z":
                return found, error


def transact(node, steps, is_long):
    sql = ["begin isolation level serializable;"]
    for place, (f, key, value) in enumerate(steps):
        if place and is_long:
            sql.append(PAUSE)
        form = READ if f == "r" else APPEND
        sql.append(form.format(table=sum(key.encode()) % 3, key=key, value=value))
    found, error = node.query("".join(sql) + "commit")
    if error:
        node.query("rollback")  # Without a commit, nothing happened.
        return {"failed": error}
    found = iter(found)
    return {"ok": [[f, key, numbers(next(found)) if f == "r" else value] for f, key, value in steps]}


def operate(node, op):
    if op["f"] == "read":
        found, error = node.query(f"select v from kv where k = '{op['key']}'")
    else:
        found, error = node.query(WRITE.format(**op))
    if error:
        return {"failed": error}  # A statement that fails has done nothing.
    return {"ok": found[0] and int(found[0]) if found else None}


def numbers(text):
    return text and [int(number) for number in text.split(",")[:-1]]


nodes = {}
for count, line in enumerate(sys.stdin):
    op = json.loads(line)
    try:
        node = nodes.get(op["node"]) or nodes.setdefault(op["node"], Node(op["node"], op["timeout"]))
    except (OSError, EOFError) as error:
        outcome = {"failed": str(error)}  # Nothing was asked.
    else:
        try:
            if op["f"] == "txn":
                outcome = transact(node, op["value"], count % 4 == 3)
            else:
                outcome = operate(node, op)
        except (OSError, EOFError) as error:
            nodes.clear()
            outcome = {"unknown": repr(error)}  # It may have happened.
    print(json.dumps(outcome), flush=True)
