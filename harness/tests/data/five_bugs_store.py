"""A register store over HTTP with five planted bugs: five_bugs_store.py IP PEERS [BUG ...].

Each key has one owner, which appends its writes to a log. The other nodes forward requests to it.

no-fsync   The log is never synced. Needs a power failure.
race       Some reads return the previous value. Needs no fault.
buffer     The log is written in batches, after the writes were acknowledged. Needs a crash.
fallback   A node answers from its cache if the owner does not respond. Needs a partition.
garbage    Some reads return a value that no client wrote. Needs no fault.
"""

import http.client
import http.server
import itertools
import os
import sys
import threading
import zlib

address, peers, bugs = sys.argv[1], sys.argv[2].split(","), sys.argv[3:]
values, previous, cache, buffered = {}, {}, {}, []
lock, reads = threading.Lock(), itertools.count(1)

log = os.open("log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
os.fsync(os.open(".", os.O_RDONLY))
with open("log", "rb") as file:
    whole = file.read().split(b"\0")[0].rpartition(b"\n")
os.ftruncate(log, len(whole[0]) + len(whole[1]))
os.fsync(log)
values.update(line.split(b" ") for line in whole[0].splitlines())


def write(key, value):
    buffered.append(key + b" " + value + b"\n")
    if "buffer" not in bugs or len(buffered) >= 100:
        try:
            os.write(log, b"".join(buffered))
            if "no-fsync" not in bugs:
                os.fsync(log)
        except OSError:
            os._exit(1)
        buffered.clear()
    previous[key], values[key] = values.get(key), value


def read(key):
    number = next(reads)
    if "race" in bugs and number % 100 == 0:
        return previous.get(key, values.get(key))
    if "garbage" in bugs and number % 100 == 50:
        return b"-7"
    return values.get(key)


def forward(owner, method, key, body):
    connection = http.client.HTTPConnection(owner, 8080, timeout=0.1)
    try:
        connection.request(method, key.decode(), body)
        response = connection.getresponse()
        answer = response.status, response.read()
    except TimeoutError:
        return cache.get(key, (500, b"")) if "fallback" in bugs and not body else (500, b"")
    except (OSError, http.client.HTTPException):
        return 500, b""
    finally:
        connection.close()
    if not body:
        cache[key] = answer
    return answer


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def answer(self):
        key, body = self.path.encode(), self.rfile.read(int(self.headers["Content-Length"] or 0))
        owner = peers[zlib.crc32(key) % len(peers)]
        if owner != address:
            status, text = forward(owner, self.command, key, body)
        else:
            with lock:
                text = write(key, body) or b"" if body else read(key)
            status, text = (404, b"") if text is None else (200, text)
        self.send_response(status)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_PUT = answer

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        pass


Server((address, 8080), Handler).serve_forever()
