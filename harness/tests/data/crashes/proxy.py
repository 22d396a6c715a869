"""A node that passes each request on to the `server.py` of n1."""

import socket
import socketserver


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with socket.create_connection(("n1", 8001)).makefile("rwb", 0) as first:
            for line in self.rfile:
                first.write(line)
                self.wfile.write(first.readline())


socketserver.ThreadingTCPServer(("", 8001), Handler).serve_forever()
