"""Asks MariaDB by `mariadb`. Squall describes the lines in docs/client-program.md.

    python3 galera-client.py [sync]    with `sync`, a read waits until its node has caught up
"""

import json
import subprocess
import sys

READ = "select v from kv where k = '{key}';"
WRITE = "replace into kv values ('{key}', {value});"
END = "-- end --"

# Nothing was done: a deadlock, which is how Galera refuses a conflict, a lock that was awaited for
# too long, and a node that has lost the cluster.
REFUSED = ("ERROR 1213", "ERROR 1205", "ERROR 1047")


def connect(op):
    """A `mariadb` that stays, so that an operation costs a round trip and not a process."""
    # Since MariaDB 11.4, a login without a password rejects a self-signed certificate.
    command = ["mariadb", "--skip-ssl", "-NB", "--unbuffered", "--force", "--connect-timeout=1"]
    pipe = subprocess.PIPE
    node = subprocess.Popen(
        [*command, "-h", op["node"], "-u", "app", "app"],
        stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True,
    )
    said = ask(node, f"set session wsrep_sync_wait = {int('sync' in sys.argv)};")
    if said:
        node.kill()
        raise ConnectionError(" ".join(said))
    return node


def ask(node, sql):
    node.stdin.write(f"{sql} select '{END}';\n")
    node.stdin.flush()
    said = []
    for line in node.stdout:
        if line.strip() == END:
            return said
        said.append(line.strip())
    raise EOFError(" ".join(said))


def operate(node, op):
    said = ask(node, (READ if op["f"] == "read" else WRITE).format(**op))
    errors = [line for line in said if line.startswith("ERROR")]
    if errors:
        return {"failed" if errors[0].startswith(REFUSED) else "unknown": errors[0]}
    return {"ok": int(said[0]) if said else None}


nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    try:
        if op["node"] not in nodes or nodes[op["node"]].poll() is not None:
            nodes[op["node"]] = connect(op)
    except (OSError, EOFError) as error:
        outcome = {"failed": str(error)}  # Nothing was sent.
    else:
        try:
            outcome = operate(nodes[op["node"]], op)
        except (OSError, EOFError) as error:
            outcome = {"unknown": repr(error)}  # It may have happened.
    print(json.dumps(outcome), flush=True)
