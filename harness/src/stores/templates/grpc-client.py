"""Asks a store over gRPC. Squall describes the lines in docs/client-program.md.

A request whose answer is lost is sent again, with the same key, until its time is over.
"""

import json
import socket
import sys
import time
import uuid

import grpc

TRY = 0.2  # seconds

nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    if op["node"] not in nodes:
        # By address: gRPC would also ask a name server for `n1`.
        channel = grpc.insecure_channel(socket.gethostbyname(op["node"]) + ":50051")
        nodes[op["node"]] = channel.unary_unary("/squall.Store/Ask")
    request = json.dumps({**op, "id": str(uuid.uuid4())}).encode()
    end, outcome = time.monotonic() + op["timeout"], None
    while outcome is None:
        left = end - time.monotonic()
        try:
            said = nodes[op["node"]](request, timeout=max(min(TRY, left), 0.001))
            outcome = {"ok": json.loads(said)}
        except grpc.RpcError as error:
            if left < 2 * TRY:
                outcome = {"unknown": str(error.code())}  # One of the tries may have been done.
            else:
                time.sleep(0.02)
    print(json.dumps(outcome), flush=True)
