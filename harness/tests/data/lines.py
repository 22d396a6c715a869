"""The server of small stores in tests: a line of JSON comes, and a line of JSON answers it."""

import json
import socketserver
import threading


def serve(port, answer, wrap=lambda connection: connection):
    """Calls `answer` for one request at a time, so that a store is right without locks of its own."""
    lock = threading.Lock()

    class Node(socketserver.StreamRequestHandler):
        def setup(self):
            self.request = wrap(self.request)
            super().setup()

        def handle(self):
            for line in self.rfile:
                with lock:
                    said = json.dumps(answer(json.loads(line)))
                self.wfile.write((said + "\n").encode())

    class Server(socketserver.ThreadingTCPServer):
        # All clients connect at once. With the usual 5, some would wait a second.
        allow_reuse_address, request_queue_size = True, 128

    Server(("", port), Node).serve_forever()
