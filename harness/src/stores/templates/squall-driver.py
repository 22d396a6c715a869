"""A driver for this application; see docs/drivers.md. Squall starts it again whenever it exits.

Every run is VACUOUS until `work` calls `always`.
"""

import http.client
import json
import os
import ssl
import sys
import time
import urllib.error
import urllib.request

URL = sys.argv[1]
# A certificate rarely has the name that its service has in the sandbox.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def report(assert_type: str, message: str, condition: bool, **details: object) -> None:
    fields = {"assert_type": assert_type, "message": message, "condition": bool(condition)}
    with open(os.environ["SQUALL_ASSERTIONS"], "a") as file:
        print(json.dumps({"antithesis_assert": {**fields, "details": details}}), file=file)


def always(condition: bool, message: str, **details: object) -> None:
    """Makes the run INVALID if `condition` is false. Keep `message` constant."""
    report("always", message, condition, **details)


def request(method: str, path: str, body: str = "") -> tuple[int, str]:
    """Returns the status, or 0 after an error, and the body. A failed write may take effect."""
    message = urllib.request.Request(URL + path, body.encode() or None, method=method)
    try:
        with urllib.request.urlopen(message, timeout=2, context=TLS) as response:
            return response.status, response.read().decode(errors="replace")
    except urllib.error.HTTPError as error:
        return error.code, ""
    except (OSError, http.client.HTTPException) as error:  # Faults cause these.
        print(method, path, error)
        return 0, ""


def work(name: str) -> None:
    """Writes something that has the unique `name`, and checks a promise of the application."""
    report("sometimes", "a request succeeds", request("GET", "/")[0] == 200)
    # For example:
    # if request("PUT", f"/orders/{name}", "{}")[0] == 200:
    #     status, _ = request("GET", f"/orders/{name}")
    #     if status in (200, 404):
    #         always(status == 200, "an accepted order exists", order=name)
    # A crash may lose an order later. To see that, append the accepted ones to a file in $SHARED.
    # Then add a `finally` command, which checks that there are some, and that all of them exist.


for number in range(20):
    work(f"{os.environ['SEED']}-{number}")
    time.sleep(0.05)
