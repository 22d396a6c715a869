"""A small store with one switch for each flaw that a control needs (tests/cluster/controls).

    control_store.py node IP PEERS [SWITCH ...]
    control_store.py client

Each key has one owner, and the first node owns all transactions. Other nodes forward requests.
Without flaws the store is strictly serializable, and survives kills and power failures.

Ways to write: append (the default), overwrite, rename, files, mmap, sqlite.
mirror       Every node has a copy of all writes, which refills a node that starts empty.
hiccup       The first probe has an unknown outcome.

Flaws that need a fault:
buffer       Writes are saved in batches, after they were acknowledged.
fallback     A node answers from its cache if the owner does not respond.
timestamps   The write with the latest wall-clock time wins.
late-ack     A node that cannot reach the owner acknowledges a write after 1.5 s.
no-refill    A node that starts empty stays empty.
no-sync      Nothing is synced.
reset        A damaged log is discarded.
retry-sync   A failed fsync is retried.
amnesia      A node ignores its data when it starts.
read-only    A node that has restarted refuses all writes.
limp-F       A node but the first refuses the function F once it has restarted.
replicas     Only the first node accepts writes, which is no flaw.

Flaws that need none:
drop         Some writes are acknowledged, and not applied.
blind        Other flaws spare the transactions that read.
twice        Some writes are applied again a little later.
half         Some transactions apply only their first write.
refused      Some writes are applied, and reported as failed.
frozen       Reads get the data of an early moment, for ever.
stuck        The last node never refreshes a value that it has read.
lag          Reads get the data of up to two seconds ago.
"""

import json
import mmap
import os
import socket
import socketserver
import sys
import threading
import time
import zlib

PORT = 7000
# Long enough that a power failure can tear a record.
RECORD_BYTES = 2048
FILE_BYTES = 32 << 20
# Flaws spare the first writes, which Squall uses to try the client.
HEALTHY_WRITES = 30
LEASE_S = 2
switches = set(sys.argv[4:])


def call(host, request, timeout):
    try:
        with socket.create_connection((host, PORT), timeout) as connection:
            connection.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(connection.makefile().readline())
    except ConnectionRefusedError:
        return {"failed": "the node is down"}
    except (OSError, ValueError):
        return {"unknown": "no response", "keep": True}


def sync(flush):
    try:
        if "no-sync" not in switches:
            flush()
    except OSError:
        if "retry-sync" not in switches:
            raise
        flush()


def sync_path(path):
    descriptor = os.open(path, os.O_RDONLY)
    sync(lambda: os.fsync(descriptor))
    os.close(descriptor)


class Log:
    """Checksummed records at the end of a file, or in a file of fixed size."""

    def __init__(self):
        self.file = os.open("log", os.O_RDWR | os.O_CREAT)
        self.is_fixed = bool(switches & {"overwrite", "mmap"})
        self.data, self.end = {}, 0
        while (head := os.pread(self.file, 16, self.end)).strip(b"\0"):
            length = int.from_bytes(head[:8], "big") % FILE_BYTES
            body = os.pread(self.file, length, self.end + 16)
            if not body or zlib.crc32(body) != int.from_bytes(head[8:], "big"):
                break
            self.data.update(json.loads(body))
            self.end += 16 + length
        if "reset" in switches and os.pread(self.file, RECORD_BYTES, self.end).strip(b"\0"):
            self.data, self.end = {}, 0
        os.ftruncate(self.file, self.end)
        if self.is_fixed:
            os.ftruncate(self.file, FILE_BYTES)
        sync_path("log")
        sync_path(".")
        self.map = mmap.mmap(self.file, FILE_BYTES) if "mmap" in switches else None

    def save(self, changes):
        body = json.dumps(changes).encode().ljust(RECORD_BYTES - 16 if self.is_fixed else 0)
        record = len(body).to_bytes(8, "big") + zlib.crc32(body).to_bytes(8, "big") + body
        if self.map:
            self.map[self.end : self.end + len(record)] = record
            sync(self.map.flush)
        else:
            os.pwrite(self.file, record, self.end)
            sync(lambda: os.fsync(self.file))
        self.end += len(record)


class Files:
    """One file for all keys or for each key, which a rename replaces."""

    def __init__(self):
        self.data = {}
        for name in os.listdir():
            if name.endswith(".json"):
                with open(name) as file:
                    text = file.read()
                self.data.update(
                    json.loads(text) if text.endswith("}") and "\0" not in text else {}
                )

    def save(self, changes):
        name = "all" if "rename" in switches else next(iter(changes)).encode().hex()
        with open("new", "w") as file:
            json.dump({**self.data, **changes} if "rename" in switches else changes, file)
        sync_path("new")
        os.rename("new", name + ".json")
        sync_path(".")


class Sqlite:
    def __init__(self):
        import sqlite3

        while True:
            self.db = sqlite3.connect("db", isolation_level=None, check_same_thread=False)
            try:
                self.db.execute(
                    "pragma synchronous = " + ("off" if "no-sync" in switches else "extra")
                )
                self.db.execute("create table if not exists kv (k primary key, v)")
                self.data = {key: json.loads(it) for key, it in self.db.execute("select * from kv")}
                return
            except sqlite3.DatabaseError:
                os.remove("db")

    def save(self, changes):
        for key, value in changes.items():
            self.db.execute("replace into kv values (?, ?)", (key, json.dumps(value)))


def execute(data, request):
    """Returns the response to a request, and the new values of the keys that it changes."""
    f, key, value, kind = (request.get(it) for it in ("f", "key", "value", "type"))
    old = data.get(key)
    if f == "txn":
        changes, steps = {}, []
        for step in value:
            f, key, argument = step[:3]
            old = changes.get(key, data.get(key))
            if f == "append":
                changes[key] = [*(old or []), argument]
            elif f == "add":
                changes[key] = (step[3] if old is None else old) + argument
                if changes[key] < 0:
                    return {"failed": "overdrawn"}, {}
            elif f == "w":
                changes[key] = argument
            steps.append([f, key, old] if f == "r" else step)
        return {"ok": steps}, changes
    if f == "read":
        return {"ok": {"set": [], "counter": 0}.get(kind) if old is None else old}, {}
    if f == "write" and "timestamps" in switches:
        is_latest = request["time"] > data.get("time " + key, 0)
        return {"ok": True}, {key: value, "time " + key: request["time"]} if is_latest else {}
    if f in ("write", "delete"):
        return {"ok": True}, {key: value}
    if f == "add" and kind == "counter":
        return {"ok": True}, {key: (old or 0) + value}
    if f == "add":
        return {"ok": True}, {key: sorted({*(old or []), value})}
    if f == "enqueue":
        return {"ok": True}, {key: [*(old or []), value]}
    if f == "dequeue":
        return ({"ok": old[0]}, {key: old[1:]}) if old else ({"ok": None}, {})
    if f == "drain":
        return {"ok": old or []}, {key: []}
    if f == "acquire":
        if old and old[1] > time.time():
            return {"failed": "held"}, {}
        return {"ok": True}, {key: [request["holder"], time.time() + LEASE_S]}
    if f == "release":
        is_own = old and old[0] == request["holder"]
        return ({"ok": True}, {key: None}) if is_own else ({"failed": "expired"}, {})
    return {"failed": "not implemented"}, {}


class Node:
    def __init__(self, address, peers):
        self.address, self.peers, self.others = (
            address,
            peers,
            [it for it in peers if it != address],
        )
        self.has_restarted = os.path.exists("started")
        self.disk = (
            Sqlite if "sqlite" in switches else Files if switches & {"rename", "files"} else Log
        )()
        self.data = self.disk.data
        if "amnesia" in switches:
            self.data.clear()
        self.lock, self.disk_lock = threading.Lock(), threading.Lock()
        self.buffer, self.cache, self.snapshots, self.n_writes, self.repeats = (
            {},
            {},
            [(0, {})],
            0,
            {},
        )
        if "frozen" in switches and self.has_restarted:
            self.n_writes = HEALTHY_WRITES + 1
        if "mirror" in switches and "no-refill" not in switches and not self.has_restarted:
            for peer in self.others:
                self.store(call(peer, {"f": "dump"}, 5).get("ok", {}))
        with open("started", "w"):
            sync_path(".")

    def store(self, changes):
        with self.disk_lock:
            self.buffer.update(changes)
            try:
                if self.buffer and ("buffer" not in switches or self.n_writes % 500 == 0):
                    self.disk.save(self.buffer)
                    self.buffer.clear()
            except Exception:
                os._exit(1)
            self.data.update(changes)

    def answer(self, request):
        if request["f"] == "dump":
            return {"ok": dict(self.data)}
        if request["f"] == "mirror":
            return {"ok": self.store(request["value"])}
        request.setdefault("time", time.time())
        key = request.get("key")
        if "hiccup" in switches and (key or "").startswith("squall-probe-"):
            switches.remove("hiccup")
            return {"unknown": "hiccup"}
        is_cached = request["f"] == "read" and key in self.cache
        if is_cached and "stuck" in switches and self.address == self.peers[-1]:
            return self.cache[key]
        owner = self.peers[zlib.crc32(key.encode()) % len(self.peers) if key else 0]
        if owner == self.address:
            with self.lock:
                return self.serve(request)
        response = call(owner, request, 0.25)
        if "late-ack" in switches and "unknown" in response and request["f"] == "write":
            time.sleep(1.25)
            return {"ok": True}
        if "ok" in response and request["f"] == "read":
            self.cache[key] = response
        return (
            self.cache[key]
            if is_cached and "unknown" in response and "fallback" in switches
            else response
        )

    def serve(self, request):
        response, changes = execute(self.data, request)
        if "lag" in switches:
            if self.snapshots[-1][0] < time.time() - 1:
                self.snapshots = [self.snapshots[-1], (time.time(), dict(self.data))]
        elif "frozen" in switches and self.n_writes <= HEALTHY_WRITES:
            self.snapshots = [(0, dict(self.data))]
        if not changes:
            is_old = switches & {"lag", "frozen"} and self.n_writes > HEALTHY_WRITES
            return (
                execute(self.snapshots[0][1], request)[0]
                if is_old and "ok" in response
                else response
            )
        if "read-only" in switches and self.has_restarted:
            return {"failed": "read-only"}
        self.n_writes += 1
        flaws = switches if self.n_writes > HEALTHY_WRITES and self.n_writes % 5 == 0 else ()
        steps = "".join(step[0][0] for step in request["value"]) if request["f"] == "txn" else ""
        # A transaction that reads its own lost write would give the flaw away at every level.
        if "r" in steps.lstrip("r") or "r" in steps and "blind" in switches:
            flaws = ()
        if request["f"] == "release":
            flaws = ()
        if "half" in flaws:
            changes = dict([next(iter(changes.items()))])
        for peer in self.others if "mirror" in switches else ():
            if "ok" not in call(peer, {"f": "mirror", "value": changes}, 0.2):
                return {"unknown": "a peer did not respond", "keep": True}
        self.store({} if "drop" in flaws else changes)
        if self.n_writes in self.repeats:
            self.store(execute(self.data, self.repeats.pop(self.n_writes))[1])
        if "twice" in flaws:
            self.repeats[self.n_writes + 21] = request
        return {"failed": "refused"} if "refused" in flaws else response


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def handle_error(self, *_):
        pass


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        request = json.loads(self.rfile.readline())
        limps = f"limp-{request['f']}" in switches and node.has_restarted
        is_replica = "replicas" in switches and request["f"] != "read"
        is_from_client = request.pop("is_from_client", False)
        if is_from_client and (limps or is_replica) and node.address != node.peers[0]:
            response = {"failed": "not at this node"}
        else:
            response = node.answer(request)
        self.wfile.write(json.dumps(response).encode() + b"\n")


if sys.argv[1] == "client":
    holder = None
    for line in sys.stdin:
        request = json.loads(line)
        request["holder"] = holder = os.urandom(8).hex() if request["f"] == "acquire" else holder
        request["is_from_client"] = True
        print(json.dumps(call(request["node"], request, request["timeout"])), flush=True)
else:
    node = Node(sys.argv[2], sys.argv[3].split(","))
    Server((node.address, PORT), Handler).serve_forever()
