"""Asks ZooKeeper in its own protocol. Squall describes the lines in docs/client-program.md.

    python3 zookeeper-client.py [no-sync]    without `sync` a server may answer with an old value
    python3 zookeeper-client.py NODE         prints what the server says of itself
"""

import json
import socket
import struct
import sys
import time

CREATE, GET, SET, SYNC = 1, 4, 5, 9
OK, MISSING, EXISTS = 0, -101, -110
SESSION_MS = 4000  # A server ends a session from which it hears nothing for so long.
ANYBODY = struct.pack(">ii", 1, 31) + b"\0\0\0\5world\0\0\0\6anyone"


def text(value):
    return struct.pack(">i", len(value)) + value.encode()


class Server:
    def __init__(self, node, timeout):
        self.socket = socket.create_connection((node, 2181), timeout)
        self.number = 0
        self.send(struct.pack(">iqiq", 0, 0, SESSION_MS, 0) + text("\0" * 16))
        self.receive()

    def is_fresh(self):
        return time.monotonic() - self.used < SESSION_MS / 2000

    def send(self, body):
        self.used = time.monotonic()
        self.socket.sendall(struct.pack(">i", len(body)) + body)

    def receive(self):
        length = struct.unpack(">i", self.read(4))[0]
        return self.read(length)

    def read(self, length):
        data = b""
        while len(data) < length:
            part = self.socket.recv(length - len(data))
            if not part:
                raise OSError("the connection was closed")
            data += part
        return data

    def ask(self, kind, body):
        self.number += 1
        self.send(struct.pack(">ii", self.number, kind) + body)
        while True:
            answer = self.receive()
            number, _, error = struct.unpack(">iqi", answer[:16])
            if number == self.number:
                return error, answer[16:]

    def get(self, path):
        error, _ = (OK, None) if sys.argv[1:] else self.ask(SYNC, text(path))
        if error in (OK, MISSING):
            error, body = self.ask(GET, text(path) + b"\0")  # No watch.
        if error == MISSING:
            return {"ok": None}
        if error != OK:
            return {"failed": f"error {error}"}
        return {"ok": int(body[4 : 4 + struct.unpack(">i", body[:4])[0]])}

    def set(self, path, value):
        error, _ = self.ask(SET, text(path) + text(value) + struct.pack(">i", -1))
        if error == MISSING:
            error, _ = self.ask(CREATE, text(path) + text(value) + ANYBODY + struct.pack(">i", 0))
        if error == EXISTS:  # Another client was faster: now there is something to set.
            error, _ = self.ask(SET, text(path) + text(value) + struct.pack(">i", -1))
        return {"ok": None} if error == OK else {"unknown": f"error {error}"}


if sys.argv[1:] not in ([], ["no-sync"]):
    server = socket.create_connection((sys.argv[1], 2181), 1)
    server.sendall(b"srvr")
    sys.exit(print(server.makefile().read()))

nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    if op["f"] not in ("read", "write") or "key" not in op:
        print(json.dumps({"failed": "not implemented"}), flush=True)
        continue
    try:
        if op["node"] not in nodes or not nodes[op["node"]].is_fresh():
            nodes[op["node"]] = Server(op["node"], op["timeout"])
    except OSError as error:
        outcome = {"failed": str(error)}  # Only a session was asked for.
    else:
        try:
            server, path = nodes[op["node"]], "/" + op["key"]
            server.socket.settimeout(op["timeout"])
            outcome = server.get(path) if op["f"] == "read" else server.set(path, str(op["value"]))
        except OSError as error:
            nodes.pop(op["node"]).socket.close()
            outcome = {"unknown": repr(error), "keep": True}  # It may have happened.
    print(json.dumps(outcome), flush=True)
