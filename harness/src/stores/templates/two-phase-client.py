"""Asks the store of two-phase.py. Squall describes the lines in docs/client-program.md."""

import http.client
import json
import sys

nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    steps = op["value"] if op["f"] == "txn" else [["r" if op["f"] == "read" else "w", op["key"], op.get("value")]]
    try:
        if op["node"] not in nodes:
            nodes[op["node"]] = http.client.HTTPConnection(op["node"], 8080, timeout=op["timeout"])
            nodes[op["node"]].connect()
    except OSError as error:
        del nodes[op["node"]]
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            if nodes[op["node"]].sock:
                nodes[op["node"]].sock.settimeout(op["timeout"])
            nodes[op["node"]].request("POST", "/transact", json.dumps([steps]))
            outcome = json.loads(nodes[op["node"]].getresponse().read())
            if "ok" in outcome and op["f"] != "txn":
                outcome = {"ok": outcome["ok"][0][2] if op["f"] == "read" else None}
        except (OSError, http.client.HTTPException, ValueError) as error:
            nodes.pop(op["node"]).close()
            outcome = {"unknown": repr(error), "keep": True}  # It may have happened.
    print(json.dumps(outcome), flush=True)
