"""A single server that runs the statement in its argument at the 40th request."""

import json
import os
import socketserver
import sys
import threading

values = {}
requests = []
lock = threading.Lock()


def crash(name):
    """Ends as a C program does on a failed assertion."""
    os.write(2, f"store: log.c:7: {name}: Assertion `index > 0' failed.\n".encode())
    os.abort()


def drop():
    values.clear()
    raise MemoryError("the table was dropped")


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        # This fails for a connection without a request.
        self.answer(json.loads(self.rfile.readline()))
        for line in self.rfile:
            self.answer(json.loads(line))

    def answer(self, request):
        with lock:
            requests.append(request)
            if len(requests) == 40:
                exec(sys.argv[1])
            if len(request) == 2:
                values[request[0]] = request[1]
            response = "OK" if len(request) == 2 else values.get(request[0], "none")
        self.wfile.write(f"{response}\n".encode())


socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 8001), Handler).serve_forever()
