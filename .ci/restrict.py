"""restrict.py PROFILE COMMAND...: runs COMMAND with the restrictions of a common environment.

It needs root, on x86-64. It takes things away only from its own children, in new namespaces.
"""

import ctypes
import errno
import fcntl
import os
import socket
import struct
import subprocess
import sys
from pathlib import Path

PROFILES = {
    "docker": {"container", "seccomp", "docker-20"},
    "docker-user": {"container", "seccomp", "user"},
    "pod": {"container"},
    "devcontainer": {"container", "no-mount", "user"},
    "ubuntu": {"no-id-map", "user"},
    "resolved": {"resolved"},
    "wsl-mirrored": {"listener"},
}

# Shell commands that imitate a restriction.
MOUNTS = {
    "container": """
        mkdir /run/dev; mount -t tmpfs -o mode=755 none /run/dev; cd /run/dev
        cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty .
        ln -s /proc/self/fd fd; ln -s fd/0 stdin; ln -s fd/1 stdout; ln -s fd/2 stderr
        mkdir shm pts; ln -s pts/ptmx ptmx
        mount -t tmpfs -o size=64m none shm
        mount -t devpts -o newinstance,ptmxmode=666 none pts
        cd /; mount --move /run/dev /dev
        for it in $(findmnt -Rnlo TARGET /sys); do mount -o remount,bind,ro "$it"; done
        mount --bind -o ro /proc/sys /proc/sys""",
    # AppArmor lets a process create a user namespace, but not write its ID maps.
    "no-id-map": "mount -o remount,bind,ro /proc",
    "resolved": """
        cd /run; mkdir -p upper work systemd/resolve
        echo 'nameserver 127.0.0.53' > systemd/resolve/stub-resolv.conf
        ln -s ../run/systemd/resolve/stub-resolv.conf upper/resolv.conf
        mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work none /etc""",
}

MOUNT_CALLS = dict(mount=165, pivot_root=155, open_tree=428, move_mount=429, mount_setattr=442)
# The calls that Squall could use, and that Docker's default profile refuses.
REFUSED_CALLS = dict(MOUNT_CALLS, unshare=272, setns=308, sethostname=170, pidfd_getfd=438)
MEMORY_CALLS = dict(process_vm_readv=310, process_vm_writev=311)
SECCOMP_CALL = 317
UNUSED_CALL = 183
CAPABILITIES = "chown dac_override fowner fsetid kill setgid setuid setpcap net_raw setfcap"
USER_ID = 4242

LOAD, IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, FAIL, NOTIFY = 0x7FFF0000, 0x50000, 0x7FC00000
NEW_LISTENER = 8
SIOCSIFFLAGS, LOOPBACK_UP = 0x8914, 0x49


def install_filter(calls: list[int], answer: int, flags: int = 0) -> None:
    code = [(LOAD, 0, 0, 0)]
    for number in calls:
        code += [(IF_EQUAL, 0, 1, number), (RETURN, 0, 0, answer)]
    code.append((RETURN, 0, 0, ALLOW))
    packed = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in code))
    program = struct.pack("HP", len(code), ctypes.addressof(packed))
    if ctypes.CDLL(None).syscall(SECCOMP_CALL, 1, flags, program) < 0:
        sys.exit("restrict.py: cannot install a seccomp filter")


def restrict(traits: set[str]) -> None:
    fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", LOOPBACK_UP))
    scripts = [MOUNTS[it] for it in traits if it in MOUNTS]
    for script in ["mount -t tmpfs -o mode=755 none /run", *scripts]:
        subprocess.run(["sh", "-ec", script], check=True)
    if "listener" in traits:
        install_filter([UNUSED_CALL], NOTIFY, NEW_LISTENER)
    if "no-mount" in traits:
        install_filter(list(MOUNT_CALLS.values()), FAIL | errno.EACCES)
    if "docker-20" in traits:
        install_filter(list(MEMORY_CALLS.values()), FAIL | errno.EPERM)
    if "seccomp" in traits:
        install_filter(list(REFUSED_CALLS.values()), FAIL | errno.EPERM)


def run_as_init(traits: set[str], command: list[str]) -> int:
    options = []
    if "container" in traits:
        os.environ["container"] = "docker" if traits & {"seccomp", "no-mount"} else "kubernetes"
        options += ["--bounding-set", ",+".join(["-all", *CAPABILITIES.split()])]
    if "user" in traits:
        # Under sudo, only the calling user may be able to read the checkout.
        user = int(os.environ.get("SUDO_UID", 0)) or USER_ID
        home = Path("/run/home")
        home.mkdir()
        os.chown(home, user, user)
        os.environ["HOME"] = str(home)
        os.environ["PATH"] = ":".join(it for it in os.get_exec_path() if not it.startswith("/root"))
        options += [f"--reuid={user}", f"--regid={user}", "--clear-groups"]
    child = os.spawnvp(os.P_NOWAIT, "setpriv", ["setpriv", *options, *command])
    while True:
        pid, status = os.wait()
        if pid == child:
            return os.waitstatus_to_exitcode(status) % 256


def main() -> None:
    if len(sys.argv) < 3 or sys.argv[1] not in PROFILES:
        sys.exit(f"{__doc__}Profiles: {', '.join(PROFILES)}")
    if not os.environ.pop("RESTRICT_INSIDE", None):
        os.environ["RESTRICT_INSIDE"] = "1"
        namespaces = ["--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
    traits = PROFILES[sys.argv[1]]
    restrict(traits)
    sys.exit(run_as_init(traits, sys.argv[2:]))


main()
