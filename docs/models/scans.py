"""A map with scans from `key` up to, but without, `end_key`. A state is all pairs, sorted."""
import json
import sys
from typing import Any


def step(state: list[Any], op: dict[str, Any]) -> list[Any]:
    f, key = op["_f"], op["key"]
    others = [pair for pair in state if pair[0] != key]
    if op["_outcome"] == "fail" or (op["_outcome"] == "unknown" and f in ("get", "scan")):
        return [state]
    if f == "put":
        return [sorted([*others, [key, op["value"]]])]
    if f == "delete":
        return [others]
    if f == "get":
        return [state] if op.get("value") == dict(state).get(key) else []
    assert f == "scan", f"unknown function {f}"
    found = [pair for pair in state if key <= pair[0] < op["end_key"]]
    return [state] if op["value"] == found else []


for message in map(json.loads, sys.stdin):
    if message["request"] == "init":
        print(json.dumps({"state": []}), flush=True)
    elif message["request"] == "partition":  # a scan may touch any key
        print(json.dumps({"partition": None}), flush=True)
    else:
        print(json.dumps({"states": step(message["state"], message["op"])}), flush=True)
