"""A store whose first node has all data. The others forward requests to it by its name.

Its switches use what nodes share without the sandbox:
udp      Each node also has a UDP port.
local    That port is on localhost, and has the number in $UDP_PORT.
sender   Each node gets a UDP port by sending a datagram.
brief    Each node opens and closes a UDP port at its start.
alone    A node takes itself for the first if that has a loopback address.
eintr    The other nodes fail with EINTR after some requests.
unix     The other nodes also talk to the first through a Unix socket in $FILES.
file     They also read a file that it writes there.
fixed    They use its address in the sandbox.
daemon   Each node leaves a daemon behind.
cache    A node answers from its cache if the first does not respond.
"""

import http.client
import http.server
import itertools
import os
import socket
import sqlite3
import subprocess
import sys
import threading

SWITCHES = sys.argv[1:]
IS_FIRST = socket.gethostname() == "n1"
IS_FIRST |= "alone" in SWITCHES and socket.gethostbyname("n1").startswith("127.")
SHARED = os.environ["FILES"] + "/shared"
lock = threading.Lock()
requests = itertools.count()
table = sqlite3.connect(os.environ.get("DB", "db"), check_same_thread=False, isolation_level=None)
table.execute("pragma synchronous = off")
table.execute("create table if not exists kv (k primary key, v)")


def apply(key, value):
    with lock:
        if value:
            table.execute("replace into kv values (?, ?)", (key, value))
        return (table.execute("select v from kv where k = ?", (key,)).fetchall() or [[b""]])[0][0]


def forward(key, value):
    if "unix" in SWITCHES:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as side:
            side.connect(SHARED)
    if "file" in SWITCHES:
        open(SHARED).close()
    if "eintr" in SWITCHES and next(requests) == 30:
        print("open: Interrupted system call", flush=True)
        os._exit(1)
    host = "10.77.0.2" if "fixed" in SWITCHES else "n1"
    first = http.client.HTTPConnection(host, 80, timeout=0.3)
    first.request("PUT", key, value)
    return first.getresponse().read()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        value = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            body = (apply if IS_FIRST else forward)(self.path, value)
        except (OSError, http.client.HTTPException):
            if "cache" not in SWITCHES:
                return self.send_error(503)
            body = apply(self.path, value)
        status = 200 if body else 404
        head = b"HTTP/1.0 %d -\r\nContent-Length: %d\r\n\r\n" % (status, len(body))
        self.wfile.write(head + body)

    do_GET = do_PUT


# As many servers do: try the port first, and keep another one on localhost.
with socket.socket() as trial:
    trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    trial.bind(("0.0.0.0", 80))
admin = socket.create_server(("127.0.0.1", 9000))
socket.create_connection(("localhost", 9000)).close()
admin.accept()

if "udp" in SWITCHES:
    gossip = socket.socket(type=socket.SOCK_DGRAM)
    gossip.bind(("0.0.0.0", 7946))
if "local" in SWITCHES:
    gossip = socket.socket(type=socket.SOCK_DGRAM)
    gossip.bind(("127.0.0.1", int(os.environ["UDP_PORT"])))
if "sender" in SWITCHES:
    gossip = socket.socket(type=socket.SOCK_DGRAM)
    gossip.sendmsg([b"hello"], [], 0, (os.environ["IP"], 9))
if "brief" in SWITCHES:
    with socket.socket(type=socket.SOCK_DGRAM) as brief:
        brief.bind(("0.0.0.0", 7946))
if "unix" in SWITCHES and IS_FIRST:
    local = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    local.bind(SHARED)
if "file" in SWITCHES and IS_FIRST:
    open(SHARED, "w").close()
if "daemon" in SWITCHES:
    subprocess.run(["setsid", "--fork", "sleep", "600"], check=True)

http.server.ThreadingHTTPServer.request_queue_size = 128
server = http.server.ThreadingHTTPServer(("0.0.0.0", 80), Handler)
print("listening on", server.socket.getsockname()[0])
server.serve_forever()
