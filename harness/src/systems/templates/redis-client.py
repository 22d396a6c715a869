"""Asks Redis in its own protocol. Squall describes the lines in docs/client-program.md.

    python3 redis-client.py [REPLICAS]    so many replicas must hold a change before it counts as done
"""

import json
import socket
import sys
import uuid

REPLICAS = sys.argv[1] if len(sys.argv) > 1 else None

# Gives a lock back, if it is still this client's.
RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"
LEASE_MS = "2000"  # `lease` in the cluster file
ME = str(uuid.uuid4())

# Redis answers these when it did nothing.
REFUSED = ("-READONLY", "-LOADING", "-MASTERDOWN", "-NOREPLICAS")


def command(*words):
    parts = [f"*{len(words)}\r\n"] + [f"${len(word)}\r\n{word}\r\n" for word in words]
    return "".join(parts).encode()


def answer(redis):
    """A text or a number as a string, nothing as None, an error with its first `-`."""
    said = redis.readline().decode()
    if not said.endswith("\r\n"):
        raise OSError("the connection was closed")
    if said[0] == "*":
        return [answer(redis) for _ in range(int(said[1:]))]
    if said[0] == "$":
        length = int(said[1:])
        return None if length < 0 else redis.read(length + 2).decode()[:-2]
    return said.strip()


def request(redis, *words):
    redis.write(command(*words))
    redis.flush()
    return answer(redis)


def change(redis, op):
    f, key = op["f"], op["key"]
    if f == "write":
        said = request(redis, "SET", key, str(op["value"]))
    elif f == "add" and op["type"] == "set":
        said = request(redis, "SADD", key, str(op["value"]))
    elif f == "add":
        said = request(redis, "INCRBY", key, str(op["value"]))
    elif f == "acquire":
        said = request(redis, "SET", key, ME, "NX", "PX", LEASE_MS)
        if said is None:
            return {"failed": "another client holds the lock"}
    elif f == "release":
        said = request(redis, "EVAL", RELEASE, "1", key, ME)
        if said == ":0":
            return {"failed": "the lock has expired"}
    else:
        return {"failed": "unknown function " + f}
    if not said.startswith(("+OK", ":")):
        return refusal(said)
    if REPLICAS:
        held = request(redis, "WAIT", REPLICAS, "500")
        # A master that became a replica meanwhile answers with an error.
        if not held.startswith(":"):
            return {"unknown": held}
        if int(held[1:]) < int(REPLICAS):
            return {"unknown": "too few replicas acknowledged the write"}
    return {"ok": None}


def ask(redis, op):
    if op["f"] != "read":
        return change(redis, op)
    # Reads count on the master only. Both answers come from one moment.
    read = command("SMEMBERS" if op["type"] == "set" else "GET", op["key"])
    redis.write(command("MULTI") + command("ROLE") + read + command("EXEC"))
    redis.flush()
    said = [answer(redis) for _ in range(4)][-1]
    if not isinstance(said, list):
        return refusal(said)
    role, value = said
    if role[0] != "master":
        return {"failed": "this node is a replica"}
    return {"ok": [int(item) for item in value] if isinstance(value, list) else value and int(value)}


def refusal(said):
    return {"failed" if said.startswith(REFUSED) else "unknown": said}


nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    try:
        if op["node"] not in nodes:
            connection = socket.create_connection((op["node"], 6379), op["timeout"])
            nodes[op["node"]] = connection.makefile("rwb")
    except OSError as error:
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            outcome = ask(nodes[op["node"]], op)
        except OSError as error:
            outcome = {"unknown": repr(error)}  # It may have happened.
    print(json.dumps(outcome), flush=True)
