"""Crashes in the way that the first argument selects. The second is a value that varies."""

import faulthandler
import json
import os
import sys
import threading


def fail(message):
    raise RuntimeError(message)


def apply(way, value):
    if way == 0:
        raise ValueError(f"entry {value} of n{value} is bad in {os.getcwd()}")
    if way == 1:
        return {}[str(value)]
    if way == 2:
        return {"other": 1}[str(value)]
    if way == 3:
        assert value < 0
    if way == 4:
        json.loads(" " * value)
    if way == 5:
        fail("no quorum")
    if way == 6:
        fail("no leader")


way, value = map(int, sys.argv[1:])
if way in (7, 8):
    try:
        int("x") if way == 7 else 1 / 0
    except Exception as error:
        raise RuntimeError("apply failed") from error
if way in (9, 10):
    sys.exit(f"segment {value} is corrupt" if way == 9 else f"term {value} went backwards")
if way == 11:
    faulthandler.enable()
    os.abort()
threading.Thread(target=apply, args=(way, value), name="t" * value).start()
