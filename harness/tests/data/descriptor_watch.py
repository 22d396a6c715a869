"""Runs a Python program beside a thread that reacts when the file descriptors run out.

descriptor_watch.py REACTION PROGRAM [ARGUMENT ...]
"""

import os
import runpy
import signal
import sys
import threading
import time

# More than the connections that close under the limit can free.
N_FILES = 64


def can_open_files():
    descriptors = []
    try:
        for _ in range(N_FILES):
            descriptors.append(os.open("/dev/null", os.O_RDONLY))
        return True
    except OSError:
        return False
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


def watch(reaction):
    while can_open_files():
        time.sleep(0.02)
    if reaction == "segfault":
        signal.raise_signal(signal.SIGSEGV)
    if reaction in ("log", "log-and-exit"):
        print("FATAL: cannot open a file", file=sys.stderr, flush=True)
    if reaction == "log":
        return
    if reaction in ("exit-at-heal", "exit-later"):
        while not can_open_files():
            time.sleep(0.02)
    if reaction == "exit-later":
        time.sleep(2)
    os._exit(1)


threading.Thread(target=watch, args=[sys.argv[1]], daemon=True).start()
sys.argv = sys.argv[2:]
runpy.run_path(sys.argv[0], run_name="__main__")
