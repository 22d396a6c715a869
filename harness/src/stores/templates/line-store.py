"""A store with a protocol of lines. n1 serves, and the other nodes send their clients there."""

import os
import socketserver
import sys
import threading

address, leader = sys.argv[1], sys.argv[2].split(",")[0]
data: dict[str, str] = {}
if os.path.exists("log"):
    with open("log") as old:
        # The last line may have been cut by a crash.
        entries = [line.split() for line in old if line.endswith("\n")]
    data.update((key, value) for key, value in entries)
log, lock = os.open("log.new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC), threading.Lock()


def save(values: dict[str, str]) -> None:
    lines = "".join(f"{key} {value}\n" for key, value in values.items()).encode()
    try:
        while lines:
            lines = lines[os.write(log, lines) :]
        os.fsync(log)
    except OSError as error:  # To go on would leave a hole in the log.
        print(error, file=sys.stderr, flush=True)
        os._exit(1)


def respond(words: list[str]) -> str:
    if address != leader:
        return f"NOT_LEADER {leader}"
    with lock:
        if len(words) == 2 and words[0] == "GET":
            return f"VALUE {data[words[1]]}" if words[1] in data else "NOT_FOUND"
        if len(words) == 3 and words[0] == "SET":
            save({words[1]: words[2]})
            data[words[1]] = words[2]
            return "OK"
    return "ERROR unknown request"


class Connection(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        try:
            for line in self.rfile:
                if line.endswith(b"\n"):
                    self.wfile.write(f"{respond(line.decode().split())}\n".encode())
        except ConnectionError:
            pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, 128


save(data)
os.rename("log.new", "log")
os.fsync(os.open(".", os.O_RDONLY))
Server((address, 8080), Connection).serve_forever()
