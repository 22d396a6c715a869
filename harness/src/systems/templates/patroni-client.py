"""A client for registers and sets in PostgreSQL. See docs/client-program.md.

It speaks the simple query protocol without a password, so it needs no driver and never retries.
"""

import json
import socket
import struct
import sys
import time

# A standby refuses a transaction that may write, so only a primary serves reads.
READ = "set transaction read write; select v from {table} where k = '{key}'"
STATEMENTS = {
    ("register", "read"): READ,
    ("register", "write"): "insert into kv values ('{key}', {value}) "
    "on conflict (k) do update set v = excluded.v",
    ("register", "delete"): "delete from kv where k = '{key}'",
    ("set", "read"): READ,
    ("set", "add"): "insert into sets values ('{key}', {value})",
}
# The SQLSTATEs of a standby's refusals: read_only_sql_transaction and feature_not_supported.
REFUSED = ("25006", "0A000")
PROTOCOL_3_0 = 3 << 16

connections: dict[str, socket.socket] = {}


def exchange(
    server: socket.socket, kind: bytes, body: bytes, deadline: float
) -> tuple[list[int], str]:
    """Sends a message. Returns the rows of the response, and its error or warning, if any."""
    server.sendall(kind + struct.pack("!I", len(body) + 4) + body)
    rows: list[int] = []
    problem, pending = "", b""
    while True:
        while len(pending) < 5 or len(pending) <= (end := int.from_bytes(pending[1:5], "big")):
            server.settimeout(max(deadline - time.monotonic(), 0.001))
            if not (received := server.recv(1 << 14)):
                raise ConnectionError(problem or "the server closed the connection")
            pending += received
        kind, body, pending = pending[:1], pending[5 : end + 1], pending[end + 1 :]
        if kind == b"D":
            rows.append(int(body[6:]))
        elif kind in (b"E", b"N"):
            # A commit that stops waiting for its standby succeeds with only a warning.
            fields = {it[:1]: it[1:] for it in body.decode(errors="replace").split("\0")}
            problem = f"{fields['C']}: {fields['M']}"
        elif kind == b"Z":
            return rows, problem


def execute(line: str) -> dict[str, object]:
    request = json.loads(line)
    node, is_set = request["node"], request["type"] == "set"
    timeout = 0.85 * request["timeout"]
    deadline = time.monotonic() + timeout
    if not (statement := STATEMENTS.get((request["type"], request["f"]))):
        return {"failed": "not implemented"}
    try:
        if not (server := connections.pop(node, None)):
            server = socket.create_connection((node, 5432), timeout)
            login = struct.pack("!I", PROTOCOL_3_0) + b"user\0app\0database\0postgres\0\0"
            exchange(server, b"", login, deadline)
    except OSError as error:
        return {"failed": str(error)}  # The statement was not sent.
    sql = statement.format(table="sets" if is_set else "kv", **request)
    try:
        rows, problem = exchange(server, b"Q", sql.encode() + b"\0", deadline)
    except OSError as error:
        server.close()
        return {"unknown": str(error), "keep": True}
    connections[node] = server
    if problem:
        return {"failed" if problem.startswith(REFUSED) else "unknown": problem}
    return {"ok": rows if is_set else next(iter(rows), None)}


for request_line in sys.stdin:
    print(json.dumps(execute(request_line)), flush=True)
