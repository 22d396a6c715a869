"""Asks etcd over its JSON gateway. Squall describes the lines in docs/client-program.md.

    python3 etcd-client.py [progress]    each watch first asks how far it has come
"""

import base64
import http.client
import json
import sys
import threading
import uuid

ME = str(uuid.uuid4())
LEASE = 2  # seconds; `lease` in the cluster file


def encode(value):
    return base64.b64encode(str(value).encode()).decode()


def request(op):
    key = encode(op["key"])
    if op["f"] == "read":
        return "range", {"key": key}
    if op["f"] == "write":
        return "put", {"key": key, "value": encode(op["value"])}
    if op["f"] == "delete":
        return "deleterange", {"key": key}
    old, new = op["value"]
    is_old = {"key": key, "result": "EQUAL", "target": "VALUE", "value": encode(old)}
    if old is None:
        is_old = {"key": key, "result": "EQUAL", "target": "CREATE", "create_revision": "0"}
    return "txn", {
        "compare": [is_old],
        "success": [{"request_put": {"key": key, "value": encode(new)}}],
        "failure": [{"request_range": {"key": key}}],
    }


def connect(name: str, timeout: "float | None" = None) -> http.client.HTTPConnection:
    # The nodes of a running cluster come with their ports.
    return http.client.HTTPConnection(name, None if ":" in name else 2379, timeout=timeout)


def post(node, path, body):
    node.request("POST", "/v3/" + path, json.dumps(body))
    answer = node.getresponse()
    said = json.load(answer)
    if answer.status != 200:
        raise OSError(said)
    return said


released = {}  # By lock: whether its lease need not be renewed any more.


def renew(name, lease, done):
    """Keeps a lease from running out for as long as its lock is held."""
    node = connect(name, timeout=LEASE)
    while not done.wait(LEASE / 4):
        try:
            post(node, "lease/keepalive", {"ID": lease})
        except Exception:
            node.close()  # It runs out if this lasts.


def lock(node, op):
    """Takes a lock as a key that runs out with its holder, or deletes it."""
    key, me = encode(op["key"]), encode(ME)
    if op["f"] == "acquire":
        lease = post(node, "lease/grant", {"TTL": LEASE})["ID"]
        free = {"key": key, "result": "EQUAL", "target": "CREATE", "create_revision": "0"}
        put = {"request_put": {"key": key, "value": me, "lease": lease}}
        said = post(node, "kv/txn", {"compare": [free], "success": [put]})
        if not said.get("succeeded"):
            return {"failed": "another client holds the lock"}
        done = released[op["key"]] = threading.Event()
        threading.Thread(target=renew, args=(op["node"], lease, done), daemon=True).start()
        return {"ok": None}
    released.pop(op["key"], threading.Event()).set()
    mine = {"key": key, "result": "EQUAL", "target": "VALUE", "value": me}
    delete = {"request_delete_range": {"key": key}}
    said = post(node, "kv/txn", {"compare": [mine], "success": [delete]})
    return {"ok": None} if said.get("succeeded") else {"failed": "the lock has expired"}


def watch(op):
    """Shows changes, a message of etcd a line, for as long as this program runs."""
    first = op.get("key", op.get("prefix", "\0"))
    last = first[:-1] + chr(ord(first[-1]) + 1) if "prefix" in op else "\0"
    create = {"key": encode(first), "start_revision": op.get("from", 0)}
    if "key" not in op:
        create["range_end"] = encode(last)
    node = connect(op["node"])
    asked = [{"create_request": create}] + [{"progress_request": {}}] * ("progress" in sys.argv)
    node.request("POST", "/v3/watch", "\n".join(map(json.dumps, asked)))
    for line in node.getresponse():
        said = json.loads(line)["result"]
        revision = int(said["header"].get("revision", 0))
        if said.get("canceled"):
            closed = {"why": said.get("cancel_reason", "canceled")}
            if "compact_revision" in said:
                closed["compacted"] = int(said["compact_revision"])
            yield {"closed": closed}
        elif said.get("created"):
            yield {"opened": {"revision": revision}}
        elif "events" in said:
            yield {"events": [event(of) for of in said["events"]]}
        else:
            yield {"bookmark": {"revision": revision}}


def event(of):
    key, revision = base64.b64decode(of["kv"]["key"]).decode(), int(of["kv"]["mod_revision"])
    value = None if of.get("type") == "DELETE" else base64.b64decode(of["kv"]["value"]).decode()
    return {"key": key, "value": value, "revision": revision}


def value_in(answer):
    held = answer.get("kvs")
    return int(base64.b64decode(held[0]["value"])) if held else None


nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    if op["f"] == "watch":
        for said in watch(op):
            print(json.dumps(said), flush=True)
        break
    try:
        if op["node"] not in nodes or nodes[op["node"]].sock is None:
            node = connect(op["node"], timeout=op["timeout"])
            node.connect()
            nodes[op["node"]] = node
    except OSError as error:
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            node = nodes[op["node"]]
            node.sock.settimeout(op["timeout"])
            if op["type"] == "lock":
                print(json.dumps(lock(node, op)), flush=True)
                continue
            path, body = request(op)
            said = post(node, "kv/" + path, body)
            if op["f"] != "cas":
                outcome = {"ok": value_in(said)}
            elif said.get("succeeded"):
                outcome = {"ok": None}
            else:
                outcome = {"differs": value_in(said["responses"][0]["response_range"])}
        except Exception as error:
            # It may have happened. A process that may hold a lock must end, to let the lock expire.
            nodes.pop(op["node"]).close()
            outcome = {"unknown": repr(error), "keep": op["type"] != "lock" and not released}
    print(json.dumps(outcome), flush=True)
