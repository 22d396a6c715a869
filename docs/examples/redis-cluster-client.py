"""A client program for redis-cluster.toml. Save it beside that file as client.py."""

import json
import socket
import sys
from typing import Any, TextIO

connections: dict[str, tuple[socket.socket, TextIO]] = {}


def execute(request: dict[str, Any]) -> dict[str, Any]:
    node, key = request["node"], request["key"]
    if request["type"] != "register" or request["f"] not in ("read", "write"):
        return {"failed": "not implemented"}
    if node not in connections:
        try:
            server = socket.create_connection((node, 6379), request["timeout"])
        except OSError as error:
            return {"failed": str(error)}  # Nothing was sent.
        connections[node] = server, server.makefile()
    server, replies = connections[node]
    server.settimeout(request["timeout"])
    command = f"GET {key}" if request["f"] == "read" else f"SET {key} {request['value']}"
    server.sendall(f"{command}\r\n".encode())
    reply = replies.readline().strip()
    if reply.startswith("-MOVED"):  # -MOVED SLOT HOST:PORT
        return {"redirect": reply.split()[2]}
    if reply.startswith(("-CLUSTERDOWN", "-LOADING")):
        return {"failed": reply}
    if reply in ("+OK", "$-1"):
        return {"ok": None}
    if reply.startswith("$"):
        return {"ok": int(replies.readline())}
    return {"unknown": reply}


for line in sys.stdin:
    try:
        response = execute(json.loads(line))
    except OSError as error:
        response = {"unknown": str(error)}
    print(json.dumps(response), flush=True)
