"""A list of items over HTTP, the services of an application on top of it, and its drivers.

Usage: control_application.py store|gateway|worker|driver|audit [SWITCH...]
"""

import http.server
import json
import os
import signal
import sys
import threading
import time
import urllib.request
import uuid

SWITCHES = sys.argv[2:]
PORT = 7001 if "wrong-port" in SWITCHES else 7000


def report(kind, message, condition):
    line = {"assert_type": kind, "message": message, "condition": condition}
    with open(os.environ["SQUALL_ASSERTIONS"], "a") as file:
        print(json.dumps(line), file=file)


def call(host, item="", timeout=1.0):
    with urllib.request.urlopen(f"http://{host}:{PORT}/{item}", timeout=timeout) as response:
        return response.read().decode().split()


def serve(handle):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            body = "\n".join(handle(self.path[1:])).encode()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

    http.server.ThreadingHTTPServer(("", 7000), Handler).serve_forever()


def store():
    is_wedged = "wedged" in SWITCHES and os.path.exists("items")
    open("items", "w" if "forgets" in SWITCHES else "a").close()
    if "asserts-at-start" in SWITCHES:
        report("always", "the log is whole", True)

    def handle(item):
        assert not is_wedged
        if "asserts" in SWITCHES:
            report("always", "the request is whole", True)
        with open("items", "a+") as file:
            print(item, file=file)
            file.seek(0)
            return file.read().split()

    serve(handle)


def gateway():
    def handle(item):
        try:
            return call("store", item, 2)
        except TimeoutError:
            return call("store", item if "retries" in SWITCHES else "", 9)

    serve(handle)


def worker():
    """Exits whenever it loses the store."""
    if "locks" in SWITCHES:
        time.sleep(6 if "late" in SWITCHES and os.path.exists("lock") else 0)
        os.mkdir("lock")
    for _ in range(20 if "recycles" in SWITCHES else sys.maxsize):
        try:
            call("store", timeout=0.3)
        except OSError:
            if "aborts" in SWITCHES:
                os.kill(os.getpid(), signal.SIGSEGV)
            raise
        if "fails" in SWITCHES and os.path.exists(f"{os.environ['FILES']}/results/latest/shared"):
            sys.exit(1)
        time.sleep(0.05)


def add_items():
    mine = set()
    for _ in range(sys.maxsize if "endless" in SWITCHES else 10):
        time.sleep(0.05)
        try:
            seen = call(os.environ["IP"], item := uuid.uuid4().hex)
        except OSError:
            continue
        mine.add(item)
        if "always" in SWITCHES:
            holds = mine <= set(seen) and len(seen) == len(set(seen))
            report("always", "each item is listed once", holds)
        if "sometimes" in SWITCHES:
            report("sometimes", "a request succeeds", True)
        assert "fails" not in SWITCHES, "lost"


def driver():
    if "thread" in SWITCHES:
        threading.Thread(target=add_items).start()
    else:
        add_items()


def audit():
    call("store")


globals()[sys.argv[1]]()
