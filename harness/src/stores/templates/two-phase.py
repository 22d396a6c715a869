"""A store whose nodes hold a part of the keys each, and agree on transactions by two-phase commit.

    python3 two-phase.py NODE NODES

Whoever is asked coordinates: it lets every part prepare, writes the decision down, and tells it. A
part that has prepared keeps its keys locked until it hears the decision, however long that takes.
"""

import http.client
import http.server
import json
import os
import sys
import threading
import time
import zlib

me, n_nodes = sys.argv[1], int(sys.argv[2])
values, locks, prepared, decisions, deciding = {}, {}, {}, {}, set()
mutex = threading.Condition()
WAIT = 0.2  # seconds that a transaction waits for keys
number = 0


def part_of(key):
    return f"n{zlib.crc32(key.encode()) % n_nodes + 1}"


def save(text):
    try:
        log.write(text)
        log.flush()
        os.fsync(log.fileno())
    except OSError as error:  # To go on would leave a hole in the log.
        print(error, file=sys.stderr, flush=True)
        os._exit(1)


def record(*entry):
    """Makes a line of the log durable, and does what it says."""
    save(json.dumps(entry) + "\n")
    replay(*entry)


def replay(kind, name, what=None):
    if kind == "prepared":
        prepared[name] = what
        locks.update({key: name for key in what["keys"]})
    elif kind == "decided":
        decisions[name] = what
    elif name in prepared:
        part = prepared.pop(name)
        values.update(part["writes"] if what else {})
        for key in part["keys"]:
            del locks[key]
        mutex.notify_all()


def prepare(name, steps):
    """Locks the keys and computes what to write, or refuses."""
    with mutex:
        keys = sorted({step[1] for step in steps})
        if not mutex.wait_for(lambda: locks.keys().isdisjoint(keys), WAIT):
            held = next(key for key in keys if key in locks)
            return {"no": f"{held} is locked by {locks[held]}"}
        new, seen = {}, []
        for f, key, value, *opening in steps:
            old = new.get(key, values.get(key))
            if f == "r":
                value = old
            elif f == "append":
                new[key] = (old or []) + [value]
            elif f == "add":
                new[key] = (opening[0] if old is None else old) + value
                if new[key] < 0:
                    return {"no": f"{key} holds too little"}
            else:
                new[key] = value
            seen.append([f, key, value])
        record("prepared", name, {"keys": keys, "writes": new})
        return {"yes": seen}


def finish(name, commits):
    with mutex:
        if name in prepared:
            record("finished", name, commits)
    return {}


def decision(name):
    """What this coordinator decided. What it forgot in a crash was never decided: it is off."""
    with mutex:
        return {"commits": None if name in deciding else decisions.get(name, False)}


def transact(steps):
    global number
    with mutex:
        number += 1
        name = f"{me}/{started}/{number}"
        deciding.add(name)
    parts = {}
    for step in steps:
        parts.setdefault(part_of(step[1]), []).append(step)
    # In the same order everywhere, so that no two wait for each other.
    answers = {node: tell(node, "prepare", name, parts[node]) for node in sorted(parts)}
    commits = all(answer and "yes" in answer for answer in answers.values())
    with mutex:
        if commits:
            record("decided", name, True)
        deciding.discard(name)
    for node in parts:
        # Who does not hear it now asks for it later.
        threading.Thread(target=tell, args=(node, "finish", name, commits)).start()
    if not commits:
        no = [answer["no"] for answer in answers.values() if answer and "no" in answer]
        return {"failed": no[0] if no else "a participant did not respond"}
    seen = {node: iter(answer["yes"]) for node, answer in answers.items()}
    return {"ok": [next(seen[part_of(step[1])]) for step in steps]}


def tell(node, what, *words):
    if node == me:
        return ACTS[what](*words)
    try:
        there = http.client.HTTPConnection(node, 8080, timeout=0.3)
        there.request("POST", "/" + what, json.dumps(words))
        return json.loads(there.getresponse().read())
    except (OSError, http.client.HTTPException, ValueError):
        return None


def resolve():
    """Asks the coordinators of what is prepared and undecided, and says which keys that blocks."""
    while True:
        with mutex:
            before = list(prepared)
        time.sleep(0.5)
        for name in before:
            with mutex:
                keys = prepared.get(name, {}).get("keys")
            if not keys:
                continue
            answer = tell(name.split("/")[0], "decision", name)
            if answer and answer["commits"] is not None:
                finish(name, answer["commits"])
            else:
                print(f"{', '.join(keys)} blocked: {name} is undecided", flush=True)


ACTS = {"prepare": prepare, "finish": finish, "decision": decision, "transact": transact}


class Node(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_POST(self):
        words = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        text = json.dumps(ACTS[self.path[1:]](*words)).encode()
        head = f"HTTP/1.1 200 OK\r\nContent-Length: {len(text)}\r\n\r\n"
        self.wfile.write(head.encode() + text)

    log_message = lambda *_: None


# What a crash cut off was never acknowledged.
lines = [line for line in open("log") if line.endswith("\n")] if os.path.exists("log") else []
with mutex:
    for line in lines:
        replay(*json.loads(line))
# A new log, because the end of the old one may be cut, or may never reach the disk.
log = open("log.new", "w")
save("".join(lines))
os.rename("log.new", "log")
os.fsync(os.open(".", os.O_RDONLY))
started = time.time_ns()
threading.Thread(target=resolve, daemon=True).start()
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("", 8080), Node).serve_forever()
