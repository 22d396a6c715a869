"""A primary-backup store with a log and snapshots, and optionally one durability bug.

n1 is the primary, and acknowledges a write when all nodes have it. After any failure it copies the
most recent state to all nodes, which repairs whatever a single node has lost.

Usage: replicated_store.py IP PEERS safe|late-sync|early-rename|early-delete
"""

import http.client
import http.server
import json
import os
import sys
import threading
import time
from pathlib import Path
from typing import Any

IP, PEERS, BUG = sys.argv[1], sys.argv[2].split(","), sys.argv[3]
ELECTION_S, SNAPSHOT_EVERY, LATE_SYNC_EVERY = 0.5, 50, 15
lock = threading.Lock()
connections: dict[str, http.client.HTTPConnection] = {}
serving = threading.Event()
directory = os.open(".", os.O_RDONLY)


def load() -> dict[str, Any]:
    found: dict[str, Any] = {"index": 0, "data": {}}
    for path in Path().glob("snapshot-*"):
        found = max(found, json.loads(path.read_text() or '{"index": 0}'), key=lambda s: s["index"])
    for line in Path("log").read_text().split("\n")[:-1] if Path("log").exists() else []:
        index, key, value = json.loads(line)
        if index == found["index"] + 1:
            found["index"], found["data"][key] = index, value
    return found


def save(saved: dict[str, Any], bug: str) -> None:
    """Writes a snapshot, and removes the older ones."""
    name = f"snapshot-{saved['index']}"
    with open("next", "wb", buffering=0) as file:
        file.write(json.dumps(saved).encode())
        if bug not in ("early-rename", "early-delete"):
            os.fsync(file.fileno())
        os.rename("next", name)
        if bug == "early-delete":
            os.truncate("log", 0)
        else:
            os.fsync(directory)
        for old in Path().glob("snapshot-*"):
            if old.name != name:
                old.unlink()
        if bug in ("early-rename", "early-delete"):
            os.fsync(file.fileno())
    os.fsync(directory)


def install(new: dict[str, Any]) -> None:
    save(new, "safe")
    os.ftruncate(log, 0)
    os.fsync(log)
    state.update(new)


def append(entry: list[Any]) -> None:
    if entry[0] != state["index"] + 1:
        raise OSError("a gap in the log")
    os.write(log, json.dumps(entry).encode() + b"\n")
    if BUG != "late-sync" or entry[0] % LATE_SYNC_EVERY == 0:
        os.fsync(log)
    state["index"], state["data"][entry[1]] = entry[0], entry[2]


def snapshot_if_due() -> None:
    """Takes a snapshot at fixed indexes. Call this with the lock, and before every append."""
    if BUG == "late-sync":
        return  # A snapshot would make the unsynced entries durable, and so hide the bug.
    if state["index"] % SNAPSHOT_EVERY == 0 and state["index"] > state.get("saved", 0):
        state["saved"] = state["index"]
        save(state, BUG)
        os.ftruncate(log, 0)
        os.fsync(log)


def maintain() -> None:
    """Takes snapshots."""
    while True:
        time.sleep(0.02)
        with lock:
            snapshot_if_due()


def ask_backups(action: str, body: object) -> list[Any]:
    try:
        for peer in PEERS[1:]:
            if peer not in connections:
                connections[peer] = http.client.HTTPConnection(peer, 8080, timeout=5)
            connections[peer].request("POST", action, json.dumps(body).encode())
        return [json.load(connections[peer].getresponse()) for peer in PEERS[1:]]
    except (OSError, ValueError, http.client.HTTPException) as error:
        connections.clear()
        serving.clear()
        raise OSError from error


def repair() -> None:
    time.sleep(ELECTION_S)
    while True:
        try:
            with lock:
                if not serving.is_set():
                    states = [state, *ask_backups("/state", None)]
                    install(max(states, key=lambda s: s["index"]))
                    ask_backups("/install", state)
                    serving.set()
        except OSError:
            pass
        time.sleep(0.02)


class Store(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_: object) -> None:
        pass

    def reply(self, status: int, body: object = None) -> None:
        text = json.dumps(body).encode()
        head = f"HTTP/1.1 {status} -\r\nContent-Length: {len(text)}\r\n\r\n"
        self.wfile.write(head.encode() + text)

    def body(self) -> Any:
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def do_GET(self) -> None:
        if self.path == "/leader":
            return self.reply(200 if PEERS[0] == IP else 409)
        with lock:
            self.reply(200 if serving.is_set() else 409, state["data"].get(self.path))

    def do_PUT(self) -> None:
        value = self.body()
        with lock:
            if not serving.is_set():
                return self.reply(409)
            snapshot_if_due()
            entry = [state["index"] + 1, self.path, value]
            try:
                ask_backups("/append", entry)
            except OSError:
                return self.reply(500)
            append(entry)
        self.reply(200)

    def do_POST(self) -> None:
        body = self.body()
        with lock:
            if self.path == "/append":
                snapshot_if_due()
                append(body)
            elif self.path == "/install":
                install(body)
            self.reply(200, state if self.path == "/state" else None)


state = load()
log = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
os.fsync(directory)
threading.Thread(target=maintain, daemon=True).start()
if PEERS[0] == IP:
    threading.Thread(target=repair, daemon=True).start()
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer((IP, 8080), Store).serve_forever()
