"""Reads operations from standard input and writes an outcome for each, as lines of JSON.

    {"ok": VALUE}        it happened; a read gives the value, or null where nothing was written
    {"failed": "why"}    it certainly did not happen, and never will
    {"unknown": "why"}   anything else: a time-out, a lost connection, an error that is not clear

Squall replaces the process after `unknown`, unless `keep` says that no late response can follow.
"""

import http.client
import json
import sys

for line in sys.stdin:
    op = json.loads(line)
    node = http.client.HTTPConnection(op["node"], 8080, timeout=op["timeout"])
    try:
        node.connect()
    except OSError as error:
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            if op["f"] == "read":
                node.request("GET", "/" + op["key"])
            else:
                node.request("PUT", "/" + op["key"], json.dumps(op["value"]))
            answer = node.getresponse()
            body = answer.read()
            if answer.status == 200:
                outcome = {"ok": json.loads(body) if body else None}
            elif answer.status == 503:
                outcome = {"failed": body.decode()}
            else:
                outcome = {"unknown": body.decode()}
        except (OSError, http.client.HTTPException) as error:
            outcome = {"unknown": repr(error)}  # It may have happened.
    node.close()
    if "unknown" in outcome:
        outcome["keep"] = True
    print(json.dumps(outcome), flush=True)
