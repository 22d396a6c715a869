"""Asks RabbitMQ for queues. Squall describes the lines in docs/client-program.md.

    python3 rabbitmq-client.py NODE    exits with 0 if the node serves
"""

import json
import sys
import time

import pika

QUORUM = {"x-queue-type": "quorum"}

# After two of these, in seconds, the broker gives up a client from which it hears nothing. What that
# client took and did not confirm comes back to its queue.
HEARTBEAT = 2


def connect(node, timeout):
    there = pika.ConnectionParameters(
        node, socket_timeout=timeout, stack_timeout=timeout, heartbeat=HEARTBEAT, retry_delay=0
    )
    channel = pika.BlockingConnection(there).channel()
    channel.confirm_delivery()  # From now on a publish returns when the queue holds the message.
    return channel


def dequeue(channel, queue):
    """Takes one message, or None from an empty queue. It comes again if the confirmation is lost."""
    got, _, body = channel.basic_get(queue)
    if got is None:
        return None
    channel.basic_ack(got.delivery_tag)
    return int(body)


def drain(channel, queue):
    """Takes all messages, and those that come back from clients that were cut off."""
    global settled
    settled = settled or time.monotonic() + 2 * HEARTBEAT + 1
    taken = []
    while True:
        taken += iter(lambda: dequeue(channel, queue), None)
        if time.monotonic() > settled:
            return taken
        channel.connection.sleep(0.2)


def ask(channel, op):
    f, queue = op["f"], op["key"]
    if op["type"] != "queue":
        return {"failed": "this client supports only queues"}
    channel.queue_declare(queue, durable=True, arguments=QUORUM)
    if f == "enqueue":
        channel.basic_publish("", queue, str(op["value"]), mandatory=True)
        return {"ok": None}
    if f == "dequeue":
        return {"ok": dequeue(channel, queue)}
    return {"ok": drain(channel, queue)}


if len(sys.argv) > 1:
    connect(sys.argv[1], 1)
    sys.exit()

nodes, used, settled = {}, {}, None
for line in sys.stdin:
    op = json.loads(line)
    try:
        # While a client waits for its next line, nobody answers heartbeats.
        is_idle = time.monotonic() - used.get(op["node"], 0) > HEARTBEAT
        if op["node"] not in nodes or nodes[op["node"]].is_closed or is_idle:
            nodes[op["node"]] = connect(op["node"], op["timeout"])
    except Exception as error:
        outcome = {"failed": repr(error)}  # Only a connection was asked for.
    else:
        try:
            outcome = ask(nodes[op["node"]], op)
        except Exception as error:
            outcome = {"unknown": repr(error)}  # It may have happened.
    used[op["node"]] = time.monotonic()
    print(json.dumps(outcome), flush=True)
