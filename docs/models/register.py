"""One register per key, with read, write and compare-and-set."""
import json
import sys
from typing import Any


def step(state: Any, op: dict[str, Any]) -> list[Any]:
    f, outcome = op["_f"], op["_outcome"]
    if f == "read":
        return [state] if outcome != "ok" or op["_output"] == state else []
    if f == "write":
        return [state if outcome == "fail" else op["_input"]]
    assert f == "cas", f"unknown function {f}"
    expected, new = op["_input"]
    if outcome == "fail":  # a mismatch shows that the register held something else
        return [] if op["_error"] == "mismatch" and state == expected else [state]
    return [new] if state == expected else []


for line in sys.stdin:
    message = json.loads(line)
    if message["request"] == "init":
        print(json.dumps({"state": None}), flush=True)
    elif message["request"] == "partition":
        print(json.dumps({"partition": message["op"]["_key"]}), flush=True)
    else:
        print(json.dumps({"states": step(message["state"], message["op"])}), flush=True)
