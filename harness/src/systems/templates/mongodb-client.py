"""Asks MongoDB in its own protocol. Squall describes the lines in docs/client-program.md.

    python3 mongodb-client.py CONCERN          changes wait for so many members: 1 or majority
    python3 mongodb-client.py initiate NODES   makes the replica set
    python3 mongodb-client.py leads NODE       ends with 0 if this is the primary
"""

import json
import socket
import struct
import sys
import time

OP_MSG = 2013
# MongoDB gives these codes when a node is not the primary, before it has done anything.
NOT_PRIMARY = (10107, 13435)
OPERATORS = {("write", "register"): "$set", ("add", "set"): "$addToSet", ("add", "counter"): "$inc"}
# Of the types of BSON that this client passes over, the lengths.
LENGTHS = {0x07: 12, 0x09: 8, 0x0A: 0, 0x11: 8, 0x13: 16}
NUMBERS = {0x01: "<d", 0x08: "<?", 0x10: "<i", 0x12: "<q"}


def encode(document):
    """BSON of a dictionary or a list."""
    items = document.items() if isinstance(document, dict) else enumerate(document)
    body = b""
    for name, value in items:
        if isinstance(value, bool):
            kind, data = 0x08, bytes([value])
        elif isinstance(value, int):
            kind, data = 0x12, struct.pack("<q", value)
        elif isinstance(value, str):
            kind, data = 0x02, struct.pack("<i", len(value.encode()) + 1) + value.encode() + b"\0"
        else:
            kind, data = 0x03 if isinstance(value, dict) else 0x04, encode(value)
        body += bytes([kind]) + f"{name}\0".encode() + data
    return struct.pack("<i", len(body) + 5) + body + b"\0"


def decode(data, at=0):
    document, at = {}, at + 4
    while kind := data[at]:
        end = data.index(0, at + 1)
        name, at, value = data[at + 1 : end].decode(), end + 1, None
        if kind in NUMBERS:
            (value,) = struct.unpack_from(NUMBERS[kind], data, at)
            length = struct.calcsize(NUMBERS[kind])
        elif kind in LENGTHS:
            length = LENGTHS[kind]
        else:
            length = struct.unpack_from("<i", data, at)[0] + {0x02: 4, 0x05: 5}.get(kind, 0)
            if kind == 0x02:
                value = data[at + 4 : at + length - 1].decode()
            elif kind == 0x03:
                value = decode(data, at)
            elif kind == 0x04:
                value = list(decode(data, at).values())
        document[name], at = value, at + length
    return document


def connect(node, timeout):
    return socket.create_connection((node, 27017), timeout).makefile("rwb")


def command(node, document, database="squall"):
    body = bytes(5) + encode({**document, "$db": database})
    node.write(struct.pack("<iiii", len(body) + 16, 1, 0, OP_MSG) + body)
    node.flush()
    head = node.read(16)
    if len(head) < 16:
        raise OSError("the connection was closed")
    return decode(node.read(struct.unpack_from("<i", head)[0] - 16), 5)


def ask(node, op, concern):
    table, key, ms = op["type"], {"_id": op["key"]}, int(op["timeout"] * 900)
    if op["f"] == "read":
        level = {"level": "linearizable" if concern == "majority" else "local"}
        said = command(node, {"find": table, "filter": key, "readConcern": level, "maxTimeMS": ms})
        if not said["ok"]:
            return {"failed": said["errmsg"]}
        found = said["cursor"]["firstBatch"]
        return {"ok": found[0]["v"] if found else [] if table == "set" else None}
    if (op["f"], table) not in OPERATORS:
        return {"failed": "unknown function " + op["f"]}
    change = {"q": key, "u": {OPERATORS[op["f"], table]: {"v": op["value"]}}, "upsert": True}
    waits = {"w": concern, "wtimeout": ms}
    said = command(node, {"update": table, "updates": [change], "writeConcern": waits})
    if said.get("code") in NOT_PRIMARY:
        return {"failed": said["errmsg"]}
    error = said.get("errmsg") or said.get("writeErrors") or said.get("writeConcernError")
    return {"unknown": str(error)} if error else {"ok": None}


def leads(name):
    return command(connect(name, 1), {"isMaster": 1}, "admin")["ismaster"]


def initiate(names):
    members = [{"_id": number, "host": f"{name}:27017"} for number, name in enumerate(names)]
    # An election after 2 s of silence, and not after 10.
    settings = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500}
    config = {"_id": "rs", "members": members, "settings": settings}
    said = command(connect(names[0], 30), {"replSetInitiate": config}, "admin")
    while said["ok"] and not any(map(leads, names)):
        time.sleep(0.2)
    return said.get("errmsg", 0)


if sys.argv[1] == "initiate":
    sys.exit(initiate(sys.argv[2].split(",")))
if sys.argv[1] == "leads":
    sys.exit(not leads(sys.argv[2]))
nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    try:
        if op["node"] not in nodes:
            nodes[op["node"]] = connect(op["node"], op["timeout"])
    except OSError as error:
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            concern = int(sys.argv[1]) if sys.argv[1].isdigit() else sys.argv[1]
            outcome = ask(nodes[op["node"]], op, concern)
        except (OSError, struct.error, ValueError, IndexError) as error:
            outcome = {"unknown": repr(error)}  # It may have happened.
    print(json.dumps(outcome), flush=True)
