"""A store over gRPC. The first node holds the data, the others pass requests on to it.

    python3 grpc-store.py ADDRESS FIRST [no-keys]
"""

import concurrent.futures
import json
import os
import socket
import sys
import threading

import grpc

me, first, keeps_keys = sys.argv[1], socket.gethostbyname(sys.argv[2]), sys.argv[3:] != ["no-keys"]
data, done, lock = {}, {}, threading.Lock()


def save(text):
    try:
        log.write(text)
        log.flush()
        os.fsync(log.fileno())
    except OSError as error:  # To go on would leave a hole in the log.
        print(error, file=sys.stderr, flush=True)
        os._exit(1)


def apply(op):
    """Does a change once, however often it is asked for."""
    if keeps_keys and op["id"] in done:
        return done[op["id"]]
    f, key = op["f"], op["key"]
    if f == "write":
        data[key] = op["value"]
    elif f == "add" and op["type"] == "counter":
        data[key] = data.get(key, 0) + op["value"]
    elif f == "add":
        data[key] = data.get(key, []) + [op["value"]]
    done[op["id"]] = None


def serve(request, context):
    if me != first:
        return pass_on(request, context.time_remaining())
    op = json.loads(request)
    with lock:
        if op["f"] == "read":
            empty = {"counter": 0, "set": []}.get(op["type"])
            return json.dumps(data.get(op["key"], empty)).encode()
        if op["id"] not in done or not keeps_keys:
            save(json.dumps(op) + "\n")
        apply(op)
        return b"null"


# What a crash cut off was never acknowledged.
lines = [line for line in open("log") if line.endswith("\n")] if os.path.exists("log") else []
for line in lines:
    apply(json.loads(line))
# A new log, because the end of the old one may be cut, or may never reach the disk.
log = open("log.new", "w")
save("".join(lines))
os.rename("log.new", "log")
os.fsync(os.open(".", os.O_RDONLY))
if me != first:
    pass_on_to = grpc.insecure_channel(first + ":50051").unary_unary("/squall.Store/Ask")


def pass_on(request, timeout):
    return pass_on_to(request, timeout=timeout)


server = grpc.server(concurrent.futures.ThreadPoolExecutor(max_workers=64))
ask = grpc.unary_unary_rpc_method_handler(serve)
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("squall.Store", {"Ask": ask})])
server.add_insecure_port(me + ":50051")
server.start()
server.wait_for_termination()
