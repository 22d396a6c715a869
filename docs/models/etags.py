"""An object store with conditional puts. A state is null or [value, etag]."""
import json
import sys
from typing import Any


def step(state: Any, op: dict[str, Any]) -> list[Any]:
    assert op["_f"] in ("get", "put", "delete"), f"unknown function {op['_f']}"
    value, etag = state or (None, None)  # after a put that timed out, the ETag is unknown
    wanted, status = op.get("if_match"), op.get("status")
    holds = not (state and op.get("if_none_match") == "*") and bool(state or not wanted)
    if status == 412:  # refused, so the condition did not hold
        return [state] if not holds or wanted not in (None, "*", etag) else []
    if status == 404:
        return [] if state else [state]
    if op["_outcome"] == "fail" or (op["_f"], op["_outcome"]) == ("get", "unknown"):
        return [state]
    if op["_f"] == "get":
        fits = op.get("value") == value and (etag is None or op.get("etag", etag) == etag)
        return [state and [value, op.get("etag", etag)]] if fits else []
    after = [op["value"], op.get("etag")] if op["_f"] == "put" else None
    return [after] if holds and (etag is None or wanted in (None, "*", etag)) else []


for m in map(json.loads, sys.stdin):
    if m["request"] == "step":
        print(json.dumps({"states": step(m["state"], m["op"])}), flush=True)
    else:
        answer = {"state": None} if m["request"] == "init" else {"partition": m["op"]["_key"]}
        print(json.dumps(answer), flush=True)
