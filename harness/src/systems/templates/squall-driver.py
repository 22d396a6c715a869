"""A driver for this application; see docs/drivers.md. Squall starts it again whenever it exits.

Every run is VACUOUS until `work` calls `always`.
"""

import http.client
import json
import os
import sys
import time
import urllib.request

URL = sys.argv[1]


def report(assert_type: str, message: str, condition: bool, **details: object) -> None:
    fields = {"assert_type": assert_type, "message": message, "condition": bool(condition)}
    with open(os.environ["SQUALL_ASSERTIONS"], "a") as file:
        print(json.dumps({"antithesis_assert": {**fields, "details": details}}), file=file)


def always(condition: bool, message: str, **details: object) -> None:
    """Makes the run INVALID if `condition` is false. Keep `message` constant."""
    report("always", message, condition, **details)


def request(path: str, body: bytes | None = None) -> bytes | None:
    """Returns the response, or None after an error. A write that failed may still take effect."""
    try:
        with urllib.request.urlopen(URL + path, body, timeout=2) as response:
            return bytes(response.read())
    except (OSError, http.client.HTTPException) as error:  # Faults cause these.
        print(path, error)
        return None


def work(name: str) -> None:
    """Writes something that has the unique `name`, and checks a promise of the application."""
    report("sometimes", "a request succeeds", request("/") is not None)
    # For example:
    # if request("/orders", name.encode()) is not None and (orders := request("/orders")) is not None:
    #     always(name.encode() in orders, "an accepted order is listed", order=name)
    # To check all orders at the end, append them to a file in $SHARED, and add `finally`.


for number in range(20):
    work(f"{os.environ['SEED']}-{number}-")
    time.sleep(0.05)
