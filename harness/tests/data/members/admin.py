"""The membership commands of store.toml, and a read cache that a removed node never clears."""

import json
import os
import socket
import struct
import sys
import time

TEMP = os.environ.get("TMPDIR", "/tmp")


def ask(node, body):
    payload = json.dumps({"v": 1, "header": {"id": 1, "deadline_ms": 1500}, "body": body}).encode()
    with socket.create_connection((node, 7000), 2) as connection:
        connection.sendall(struct.pack(">I", len(payload)) + payload)
        stream = connection.makefile("rb")
        return json.loads(stream.read(int.from_bytes(stream.read(4), "big")))["body"]


def status(node):
    return ask(node, {"status": {}})["status"]


def members(node):
    own = status(node)
    return own["voters"] + own["learners"]


def change(leader, add, remove):
    reply = ask(leader, {"change": {"add": add, "remove": remove}})
    if "members" not in reply:
        sys.exit(str(reply))


def leave(leader, node):
    nodes = [node]
    if os.environ["removals"] == "followers" and node == leader:
        sys.exit("the leader cannot leave")
    if os.environ["removals"] == "batched":
        os.makedirs(f"{TEMP}/batch/{node}", exist_ok=True)
        deadline = time.monotonic() + 0.3
        while len(os.listdir(f"{TEMP}/batch")) < 2 and time.monotonic() < deadline:
            time.sleep(0.005)
        nodes = os.listdir(f"{TEMP}/batch")
        os.rmdir(f"{TEMP}/batch/{node}")
    leaving = [member for member in members(leader) if member.split(".")[0] in nodes]
    change(leader, [], leaving)
    for member in leaving:
        os.makedirs(f"{TEMP}/removed/{member}", exist_ok=True)


def is_running_after_removal(node):
    try:
        return os.path.exists(f"{TEMP}/removed/" + status(node)["member"])
    except (OSError, ValueError):
        return False


def serve_with_cache():
    import subprocess

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    client = subprocess.Popen(["./squall", "__store-client"], **pipes)
    cache = {}
    for line in sys.stdin:
        request = json.loads(line)
        is_read = request["f"] == "read"
        if is_read and is_running_after_removal(request["node"]):
            response = cache.get(request["key"], {"ok": None})
        else:
            print(line, end="", file=client.stdin, flush=True)
            response = json.loads(client.stdout.readline())
            if is_read and "ok" in response:
                cache[request["key"]] = response
        print(json.dumps(response), flush=True)


if sys.argv[1] == "members":
    # A learner whose promotion was interrupted needs another `join`.
    print("\n".join(member.split(".")[0] for member in status(os.environ["NODE"])["voters"]))
elif sys.argv[1] == "join":
    change(os.environ["LEADER"], [status(os.environ["NODE"])["member"]], [])
elif sys.argv[1] == "leave":
    leave(os.environ["LEADER"], os.environ["NODE"])
else:
    serve_with_cache()
