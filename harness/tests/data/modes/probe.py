"""Uses sockets, names, temporary files and signals as servers do, and prints what it observes.

Each line is `probe NAME: RESULT`. The node's own addresses and ports are replaced by words. The
probe needs a peer `n1` that listens on port 80.
"""

import ctypes
import errno
import fcntl
import getpass
import ipaddress
import os
import select
import signal
import socket
import struct
import subprocess
import tempfile
import time

IP = os.environ["IP"]
PEER = socket.gethostbyname("n1")
CLOSED = (PEER, 81)
PROBES = []


def probe(observe):
    PROBES.append(observe)


def listen(host, port=0):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family)


def name_of(code):
    return errno.errorcode.get(code, code)


def begin_connection(address):
    client = socket.socket()
    client.setblocking(False)
    return client, name_of(client.connect_ex(address))


def pair(host, via):
    server = listen(host)
    client = socket.create_connection((via, server.getsockname()[1]), timeout=5)
    return client, server.accept()[0]


@probe
def host_name():
    return socket.gethostname(), socket.getfqdn(), socket.gethostbyname(socket.gethostname())


@probe
def peer_names():
    return socket.gethostbyaddr(PEER)[0], socket.gethostbyname("localhost")


@probe
def unknown_name():
    return socket.gethostbyname("no-such-node")


@probe
def localhost_has_ipv6():
    return "::1" in [it[4][0] for it in socket.getaddrinfo("localhost", 80)]


@probe
def peers_have_loopback_addresses():
    return ipaddress.ip_address(PEER).is_loopback


@probe
def an_interface_has_the_address():
    with socket.socket(type=socket.SOCK_DGRAM) as asker:
        for _, name in socket.if_nameindex():
            try:
                answer = fcntl.ioctl(asker, 0x8915, struct.pack("40s", name.encode()))
            except OSError:
                continue
            if socket.inet_ntoa(answer[20:24]) == IP:
                return True
    return False


@probe
def source_of_a_datagram_to_a_peer():
    with socket.socket(type=socket.SOCK_DGRAM) as asker:
        asker.connect((PEER, 9))
        return asker.getsockname()[0]


@probe
def address_of_a_listener():
    return listen(IP, 7001).getsockname()


@probe
def address_of_a_wildcard_listener():
    return listen("0.0.0.0").getsockname()[0]


@probe
def address_of_a_local_listener():
    return listen("127.0.0.1").getsockname()[0] == "127.0.0.1"


@probe
def second_listener():
    with listen("0.0.0.0", 7002):
        listen("0.0.0.0", 7002)


@probe
def listener_after_close():
    listen("0.0.0.0", 7003).close()
    return listen("0.0.0.0", 7003).getsockname()[1]


@probe
def listeners_that_share_a_port():
    servers = [socket.create_server((IP, 7004), reuse_port=True) for _ in range(2)]
    return [it.getsockname() for it in servers]


@probe
def listener_at_the_address_of_a_peer():
    listen(PEER, 7005)


@probe
def local_listener_from_outside():
    with listen("127.0.0.1", 7006):
        socket.create_connection((IP, 7006))


@probe
def local_client():
    return [pair(host, "127.0.0.1")[1].getpeername()[0] for host in ("0.0.0.0", "127.0.0.1")]


@probe
def client_of_the_own_address():
    return pair("0.0.0.0", IP)[1].getpeername()[0]


@probe
def ipv6_client():
    return pair("::1", "::1")[1].getpeername()[0]


@probe
def ends_of_a_connection_to_a_peer():
    client = socket.create_connection((PEER, 80))
    return client.getsockname()[0], client.getpeername()[0]


@probe
def port_of_a_peer():
    return socket.create_connection((PEER, 80)).getpeername()[1] == 80


@probe
def half_closed_connection_to_a_peer():
    client = socket.create_connection((PEER, 80), timeout=5)
    client.sendall(b"GET /probe HTTP/1.0\r\n\r\n")
    client.shutdown(socket.SHUT_WR)
    return client.makefile("rb").read()[:12]


@probe
def aborted_connection():
    client, server = pair(IP, IP)
    server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    server.close()
    client.recv(1)


@probe
def refused_blocking_connect():
    client = socket.socket()
    return [name_of(client.connect_ex(it)) for it in (CLOSED, CLOSED, (PEER, 80))]


@probe
def refused_connect():
    client, first = begin_connection(CLOSED)
    select.select([], [client], [], 5)
    return first, name_of(client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


@probe
def socket_that_is_used_again_after_a_refusal():
    client, first = begin_connection(CLOSED)
    results = [first]
    for address in (CLOSED, (PEER, 80), (PEER, 80)):
        select.select([], [client], [], 5)
        results.append(name_of(client.connect_ex(address)))
    return results, client.getblocking(), os.get_inheritable(client.fileno())


@probe
def epoll_after_a_refused_socket_is_closed():
    client, _ = begin_connection(CLOSED)
    poller = select.epoll()
    poller.register(client)
    client.close()
    return poller.poll(0.1)


@probe
def datagram_to_the_own_address():
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        own.bind((IP, 0))
        own.settimeout(5)
        own.sendmsg([b"hello"], [], 0, own.getsockname())
        data, sender = own.recvfrom(9)
        return data, sender[0]


@probe
def datagram_on_localhost():
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        own.bind(("127.0.0.1", 0))
        own.connect(own.getsockname())
        own.settimeout(5)
        own.send(b"hello")
        return own.recv(9), own.getsockname()[0]


@probe
def io_uring():
    libc = ctypes.CDLL(None, use_errno=True)
    return libc.syscall(425, 0, 0) < 0 and ctypes.get_errno() == errno.ENOSYS


@probe
def unix_socket_in_a_temporary_directory():
    with tempfile.TemporaryDirectory(prefix="p" * 50) as folder:
        server = socket.socket(socket.AF_UNIX)
        server.bind(folder + "/socket")
        server.listen()
        return socket.socket(socket.AF_UNIX).connect_ex(folder + "/socket")


@probe
def temporary_directory_is_private():
    return os.path.exists(os.path.join(tempfile.gettempdir(), "mark-of-n1"))


@probe
def program_in_a_temporary_directory():
    with tempfile.TemporaryDirectory() as folder:
        with open(folder + "/run", "w") as script:
            script.write("#!/bin/sh\nexit 7\n")
        os.chmod(folder + "/run", 0o755)
        return subprocess.call(folder + "/run")


@probe
def user():
    return getpass.getuser(), os.path.expanduser("~") == os.getcwd()


@probe
def signals_at_the_start():
    ignored = [it for it in (signal.SIGCHLD, signal.SIGTERM) if signal.getsignal(it) != 0]
    return ignored, signal.pthread_sigmask(signal.SIG_BLOCK, [])


@probe
def opens_under_a_timer_that_restarts_calls():
    libc = ctypes.CDLL(None)
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.siginterrupt(signal.SIGALRM, False)
    signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
    n_failed = sum(libc.close(libc.open(b"/etc/hosts", 0)) != 0 for _ in range(500))
    signal.setitimer(signal.ITIMER_REAL, 0)
    return n_failed


while socket.socket().connect_ex((PEER, 80)):
    time.sleep(0.05)
for observe in PROBES:
    try:
        result = observe()
    except OSError as error:
        result = name_of(error.errno) if error.errno and error.errno > 0 else type(error).__name__
    text = str(result).replace(f"'{IP}'", "own").replace(f"'{PEER}'", "peer")
    print(f"probe {observe.__name__}: {'own' if text == IP else text}", flush=True)
