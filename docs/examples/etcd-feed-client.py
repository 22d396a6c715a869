"""A client program for etcd with reads, writes and a change feed. See docs/client-program.md."""
import base64
import http.client
import json
import sys
from collections.abc import Iterator
from typing import Any

Message = dict[str, Any]


def encode(value: object) -> str:
    return base64.b64encode(str(value).encode()).decode()


def decode(encoded: str) -> str:
    return base64.b64decode(encoded).decode()


def post(op: Message, path: str, body: Message) -> http.client.HTTPResponse:
    node = http.client.HTTPConnection(op["node"], 2379)
    node.request("POST", "/v3/" + path, json.dumps(body))
    return node.getresponse()


def watch(op: Message) -> Iterator[Message]:
    """Watches all keys, even if the request has a `prefix`. Squall tolerates that, with a note."""
    every = {"key": "AA==", "range_end": "AA==", "start_revision": op.get("from", 0)}
    for line in post(op, "watch", {"create_request": every}):
        result = json.loads(line)["result"]
        for event in result.get("events", []):
            kv = event["kv"]
            key, value = decode(kv["key"]), decode(kv["value"]) if "value" in kv else None
            yield {"event": {"key": key, "value": value, "revision": int(kv["mod_revision"])}}
        if result.get("created"):
            yield {"opened": {"revision": int(result["header"]["revision"])}}
        if "compact_revision" in result:
            yield {"closed": {"why": "compacted", "compacted": int(result["compact_revision"])}}


def call(op: Message, path: str, body: Message) -> Any:
    reply = post(op, path, body)
    if reply.status != 200:
        raise OSError(reply.read().decode())  # An error is not an empty key.
    return json.load(reply)


for line in sys.stdin:
    op = json.loads(line)
    try:
        if op["f"] == "watch":
            for response in watch(op):
                print(json.dumps(response), flush=True)
            raise OSError("the stream ended")
        elif op["f"] == "read":
            found = call(op, "kv/range", {"key": encode(op["key"])}).get("kvs")
            response = {"ok": int(decode(found[0]["value"])) if found else None}
        elif op["f"] == "write":
            call(op, "kv/put", {"key": encode(op["key"]), "value": encode(op["value"])})
            response = {"ok": None}
        else:
            response = {"failed": "not implemented"}
    except (OSError, KeyError, ValueError, http.client.HTTPException) as error:
        response = {{"watch": "closed", "read": "failed"}.get(op["f"], "unknown"): repr(error)}
    print(json.dumps(response), flush=True)
