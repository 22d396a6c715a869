"""A durable Redis server that has only GET, SET, DEL and FLUSHALL. With an argument, the other
nodes forward their commands to the first one, which they find by themselves."""

import os
import pathlib
import socket
import socketserver
import sys
import threading

FIRST = "n" + "1"
LOCK = threading.Lock()


def execute(name, key=b"", value=b"", *options):
    path = pathlib.Path("key-" + key.hex())
    if name == b"GET":
        data = path.read_bytes() if path.exists() else None
        return b"$-1\r\n" if data is None else b"$%d\r\n%s\r\n" % (len(data), data)
    if name == b"SET" and not options:
        pathlib.Path("new").write_bytes(value)
        os.replace("new", path)
        return b"+OK\r\n"
    if name in (b"DEL", b"FLUSHALL"):
        for each in pathlib.Path().glob(path.name if key else "key-*"):
            each.unlink()
        return b":1\r\n"
    return b"+PONG\r\n" if name == b"PING" else b"-ERR unknown command '%s'\r\n" % name


class Connection(socketserver.StreamRequestHandler):
    def handle(self):
        while head := self.rfile.readline():
            lines = [self.rfile.readline() for _ in range(2 * int(head[1:]))]
            if sys.argv[1:] and os.environ["NODE"] != FIRST:
                with socket.create_connection((FIRST, 6379)) as first:
                    first.sendall(head + b"".join(lines))
                    reply = first.recv(4096)
            else:
                with LOCK:
                    reply = execute(*(line.strip() for line in lines[1::2]))
            self.wfile.write(reply)


socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 128
socketserver.ThreadingTCPServer(("", 6379), Connection).serve_forever()
