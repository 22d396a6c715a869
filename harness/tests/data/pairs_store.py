#!/usr/bin/env -S python3 -S
"""A store that speaks every transport, for the test of pairs (tests/cluster/controls/pairs).

    store node ADDRESS PEERS [SWITCH ...]
    store client | driver PEERS | erase PEERS

The first of PEERS owns all data, and the other nodes forward requests to it. Without switches the
store is strictly serializable, and survives kills and power failures.

lag          Reads get the data of a moment ago. Each node has its own delay.
drop         After the first writes, all are acknowledged and none is applied.
flicker      Some reads find no value.
refused      Some writes are applied, and reported as failed.
blind        Version 2 sees nothing that version 1 wrote.
lossy-stop   The stop signal erases the log.
sigint       Only SIGINT stops a node.
clean-only   Version 2 refuses the data of a version 1 that was not stopped cleanly.
"""

import json
import os
import signal
import socket
import socketserver
import sys
import threading
import time
import zlib

VERSION = 1
PORT = 7000
# Flaws spare the first writes, which Squall uses to try the client.
HEALTHY_WRITES = 50
LEASE_S = 2
switches = set(sys.argv[4:])


def split_address(address):
    host, _, port = address.partition(":")
    return host, int(port or PORT)


def call(address, request, timeout):
    try:
        with socket.create_connection(split_address(address), timeout) as connection:
            connection.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(connection.makefile().readline())
    except ConnectionRefusedError:
        return {"failed": "the node is down"}
    except (OSError, ValueError):
        return {"unknown": "no response", "keep": True}


def run_transaction(read, steps):
    changes, results = {}, []
    for step in steps:
        f, key, argument = step[:3]
        old = changes.get(key, read(key))
        results.append([f, key, old] if f == "r" else step)
        if f == "add":
            changes[key] = (step[3] if old is None else old) + argument
            if changes[key] < 0:
                return {"failed": "overdrawn"}, {}
        elif f != "r":
            changes[key] = argument if f == "w" else [*(old or []), argument]
    return {"ok": results}, changes


def execute(read, request):
    """Returns the response to a request, and the new values of the keys that it changes."""
    key, value = request.get("key"), request.get("value")
    old = read(key)
    match request["f"], request.get("type"):
        case "txn", _:
            return run_transaction(read, value)
        case "read", kind:
            return {"ok": {"set": [], "counter": 0}.get(kind) if old is None else old}, {}
        case "write", _:
            return {"ok": True}, {key: value}
        case "add", "counter":
            return {"ok": True}, {key: (old or 0) + value}
        case "add" | "enqueue", _:
            return {"ok": True}, {key: [*(old or []), value]}
        case "dequeue", _:
            return ({"ok": old[0]}, {key: old[1:]}) if old else ({"ok": None}, {})
        case "drain", _:
            return {"ok": old or []}, {key: []}
        case "acquire", _ if not old or old[1] < time.time():
            return {"ok": True}, {key: [request["holder"], time.time() + LEASE_S]}
        case "release", _ if old and old[0] == request["holder"]:
            return {"ok": True}, {key: None}
    return {"failed": "not possible"}, {}


class Owner:
    def __init__(self):
        self.lock, self.versions = threading.Lock(), {}
        self.n_writes = self.n_reads = end = 0
        self.log = os.open("log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
        last = [VERSION, {}]
        for line in os.pread(self.log, 1 << 26, 0).splitlines(keepends=True):
            if line[:8] != b"%08x" % zlib.crc32(line[8:]):
                break
            end += len(line)
            last = json.loads(line[8:])
            if "blind" not in switches or last[0] >= VERSION:
                self.apply(last[1], float("-inf"))
        if "clean-only" in switches and last[0] < VERSION and last[1]:
            sys.exit("cannot upgrade after a crash")
        os.ftruncate(self.log, end)
        os.fsync(self.log)
        os.fsync(os.open(".", os.O_RDONLY))

    def apply(self, changes, now):
        self.n_writes += 1
        for key, value in changes.items():
            self.versions.setdefault(key, []).append((now, value))

    def save(self, changes):
        body = json.dumps([VERSION, changes]).encode() + b"\n"
        try:
            if os.write(self.log, b"%08x" % zlib.crc32(body) + body) < 8 + len(body):
                os._exit(1)
            os.fsync(self.log)
        except OSError:
            os._exit(1)
        self.apply(changes, time.monotonic())

    def reader(self, lag):
        then = time.monotonic() - lag if lag else float("inf")
        return lambda key: next(
            (value for at, value in reversed(self.versions.get(key, [])) if at <= then), None
        )

    def serve(self, request):
        if request["f"] == "erase":
            return {"ok": self.save(dict.fromkeys(self.versions))}
        is_spared = self.n_writes < HEALTHY_WRITES or request.get("key") == "driver"
        flaws = () if is_spared else switches
        response, changes = execute(self.reader(0), request)
        if changes:
            if "drop" not in flaws:
                self.save(changes)
            is_refused = "refused" in flaws and self.n_writes % 3 == 0
            return {"failed": "refused"} if is_refused else response
        self.n_reads += 1
        if "flicker" in flaws and self.n_reads % 3 == 0:
            return {"ok": None}
        if "lag" in switches and "ok" in response and request.get("key") != "driver":
            return execute(self.reader(request["lag"]), request)[0]
        return response


def answer(request):
    request.setdefault("lag", 0.1 + zlib.crc32(address.encode()) % 8 * 0.05)
    if not owner:
        return call(peers[0], request, 0.5)
    with owner.lock:
        return owner.serve(request)


def access_register(command, key, value=None):
    """Returns an HTTP status and a text."""
    is_read = command == "GET"
    request = {"f": "read" if is_read else "write", "key": key, "value": value and int(value)}
    response = answer(request)
    if "ok" not in response:
        return (503, "DOWN") if "failed" in response else (504, "UNSURE")
    if response["ok"] is None:
        return 404, "NIL"
    return 200, str(response["ok"]) if is_read else "OK"


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        while line := self.rfile.readline().decode():
            if line.startswith("{"):
                reply = json.dumps(answer(json.loads(line))) + "\n"
            elif line.startswith("*"):
                lines = [self.rfile.readline().decode().strip() for _ in range(2 * int(line[1:]))]
                reply = self.serve_redis(*lines[1::2])
            elif " HTTP/" in line:
                reply = self.serve_http(*line.split()[:2])
            else:
                reply = access_register(*line.split())[1] + "\n"
            self.wfile.write(reply.encode())

    def serve_http(self, method, path):
        while self.rfile.readline().strip():
            pass
        if path == "/leader":
            status, text = 200 if owner else 503, ""
        else:
            status, text = access_register(method, *path[1:].split("="))
        return f"HTTP/1.1 {status} -\r\nContent-Length: {len(text)}\r\n\r\n{text}"

    def serve_redis(self, command, *words):
        if command == "SCAN":
            return "*2\r\n$1\r\n0\r\n*0\r\n"
        if command == "ROLE":
            return "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n"
        if command == "INFO":
            text = "role:master\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\nevicted_keys:0"
            return f"${len(text)}\r\n{text}\r\n"
        if command not in ("GET", "SET", "DEL") or len(words) > 2:
            return "+PONG\r\n" if command == "PING" else f"-ERR unknown command '{command}'\r\n"
        status, text = access_register(command, *words)
        if status > 500:
            raise ConnectionAbortedError
        if command == "GET":
            return "$-1\r\n" if status == 404 else f"${len(text)}\r\n{text}\r\n"
        return "+OK\r\n" if command == "SET" else ":1\r\n"


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 256

    def handle_error(self, *_):
        pass


def stop(*_):
    if owner:
        owner.lock.acquire()
        owner.save({})
        if "lossy-stop" in switches:
            os.remove("log")
    os._exit(0)


def run_client():
    holder = None
    for line in sys.stdin:
        request = json.loads(line)
        if request["f"] == "acquire":
            holder = os.urandom(8).hex()
        response = call(request["node"], {**request, "holder": holder}, request["timeout"])
        print(json.dumps(response), flush=True)


def run_driver(node):
    while True:
        written = call(node, {"f": "write", "key": "driver", "value": 1}, 1)
        read = call(node, {"f": "read", "key": "driver"}, 1)
        if "ok" in written and "ok" in read:
            check = {"assert_type": "always", "message": "kept", "condition": read["ok"] == 1}
            with open(os.environ["SQUALL_ASSERTIONS"], "a") as file:
                print(json.dumps({"antithesis_assert": check}), file=file)
        time.sleep(0.2)


match sys.argv[1:]:
    case ["--version"]:
        print(f"{VERSION}.0")
    case ["client"]:
        run_client()
    case ["driver", nodes]:
        run_driver(nodes.split(",")[0])
    case ["erase", nodes]:
        sys.exit("ok" not in call(nodes.split(",")[0], {"f": "erase"}, 20))
    case ["node", address, nodes, *_]:
        peers = nodes.split(",")
        owner = Owner() if address == peers[0] else None
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        signal.signal(signal.SIGINT if "sigint" in switches else signal.SIGTERM, stop)
        Server(split_address(address), Handler).serve_forever()
