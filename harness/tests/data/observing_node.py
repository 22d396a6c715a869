"""A node that stores nothing, and prints the effects of faults that it notices.

observing_node.py IP OTHER_PEERS
"""

import collections
import itertools
import os
import signal
import socket
import struct
import sys
import threading
import time

PORT = 7000
SO_TIMESTAMP = 29
seen = collections.Counter()


def notice(effect, times=1):
    seen[effect] += 1
    if seen[effect] == times:
        os.write(1, f"noticed {effect}\n".encode())


def send():
    for number in itertools.count():
        for peer in sys.argv[2].split(","):
            datagrams.sendto(struct.pack("qd", number, time.time()), (peer, PORT))
        time.sleep(0.01)


def receive():
    # The kernel stamps arrivals, so a busy machine delays at most one packet in a row.
    last, n_late = {}, collections.Counter()
    while True:
        data, [(_, _, stamp)], _, peer = datagrams.recvmsg(16, 64)
        number, sent = struct.unpack("qd", data)
        seconds, micros = struct.unpack("qq", stamp)
        n_late[peer] = n_late[peer] + 1 if seconds + micros / 1e6 > sent + 0.02 else 0
        if n_late[peer] == 3:
            notice("late packets")
        if number > last.get(peer, number) + 3:
            notice("lost packets")
        last[peer] = number


def write():
    file = os.open("data", os.O_WRONLY | os.O_CREAT)
    while True:
        began = time.monotonic()
        try:
            # This takes half a second even at the mildest limit of `disk-rate`.
            os.pwrite(file, bytes(1 << 20), 0)
        except OSError as error:
            notice(error.strerror)
        if time.monotonic() > began + 0.2:
            notice("slow writes", 2)
        time.sleep(0.1)


signal.signal(signal.SIGCONT, lambda *_: notice("repeated stops", 5))
datagrams = socket.socket(type=socket.SOCK_DGRAM)
datagrams.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
datagrams.bind((sys.argv[1], PORT))
for task in send, receive, write:
    threading.Thread(target=task, daemon=True).start()
with socket.create_server((sys.argv[1], PORT)) as server:
    server.settimeout(0.01)
    while True:
        try:
            server.accept()[0].close()
        except TimeoutError:
            continue
