"""Keys that expire `ttl` seconds after their put. A state is null or [value, earliest, latest]."""
import json
import sys
from typing import Any

NEVER = 2**64


def step(state: Any, op: dict[str, Any]) -> list[Any]:
    assert op["_f"] in ("get", "put"), f"unknown function {op['_f']}"
    if op["_f"] == "put" and op["_outcome"] != "fail":
        # The timer started at some moment between the start and the end of the put.
        ttl = round(op["ttl"] * 1e9) if op.get("ttl") else NEVER
        return [[op["value"], op["_start"] + ttl, (op["_end"] or NEVER) + ttl]]
    if op["_outcome"] != "ok":
        return [state]
    if state is None:
        return [None] if op.get("value") is None else []
    value, earliest, latest = state
    if op.get("value") is None:
        return [None] if op["_end"] >= earliest else []
    return [state] if op["value"] == value and op["_start"] <= latest else []


for m in map(json.loads, sys.stdin):
    if m["request"] == "step":
        print(json.dumps({"states": step(m["state"], m["op"])}), flush=True)
    else:
        answer = {"state": None} if m["request"] == "init" else {"partition": m["op"]["_key"]}
        print(json.dumps(answer), flush=True)
