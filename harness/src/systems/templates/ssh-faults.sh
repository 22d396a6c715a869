#!/bin/bash
# Usage: bash ssh-faults.sh HOST FUNCTION [ARGUMENT...]
# Runs one of the functions below on HOST, as root. Nothing is copied to its disk (docs/running-cluster.md).

# Edit these three functions for your store. Only functions reach the host, not variables.
pids() { pgrep -x etcd; }                     # prints the IDs of all its processes
keep_down() { systemctl stop etcd; }          # runs after SIGKILL, to prevent a restart
start() { systemctl start --no-block etcd; }  # must not stay in the foreground

# Put the user, the key, the port or a jump host here or into ~/.ssh/config.
options=(-o BatchMode=yes -o StrictHostKeyChecking=yes -o ConnectTimeout=5
  -o ServerAliveInterval=1 -o ServerAliveCountMax=3)

# Squall takes exit code 255 for a broken command, and never for the effect of a fault.
fail() {
  echo "error: $*" >&2
  exit 255
}

# Says that the fault has begun. Returns when Squall heals it, is gone, or is silent for 3 s.
hold() {
  echo begun
  while true; do
    read -r -t 3 _ && continue
    (($? > 128)) && fail "no heartbeat from Squall for 3 s"
    return 0
  done
}

spare_controller() {
  [[ ,$1, != *",$controller,"* ]] || fail "Squall connects from $controller, which is a node"
}

# Drops all packets from the addresses in $1. The table belongs to this `nft` process, so the kernel
# removes it with that process. A drop is final, whatever other tables accept.
partition() {
  local table="inet squall_$$" address family rules
  command -v nft > /dev/null || fail "nft is not installed"
  spare_controller "$1"
  rules="add table $table { flags owner; }"
  rules+="; add chain $table cut { type filter hook prerouting priority -500; }"
  for address in ${1//,/ }; do
    [[ $address == *:* ]] && family=ip6 || family=ip
    rules+="; add rule $table cut $family saddr $address drop"
  done
  # Without a home directory, `nft -i` saves no command history.
  exec 3> >(HOME=/nonexistent exec nft -i > /dev/null)
  trap "exec 3>&-; wait $!" EXIT
  echo "$rules" >&3
  for _ in {1..100}; do
    [[ $(nft list table "$table" 2> /dev/null) == *drop* ]] && hold && return
    sleep 0.02
  done
  fail "nft cannot add a table with an owner, which needs nftables 0.9.9 and Linux 5.12"
}

# Succeeds if packets get to port $2 of the address $1 and back, even if nothing listens there.
reaches() {
  local said
  spare_controller "$1"
  said=$(LC_ALL=C timeout 0.5 bash -c ": < /dev/tcp/$1/$2" 2>&1) && return
  (($? == 124)) && echo "no answer from $1:$2" >&2 && return 1
  [[ $said == *refused* ]] || fail "$said"
}

find_processes() {
  processes=$(pids)
  [[ $processes ]] || fail "\`pids\` finds no process"
}

crash() {
  find_processes
  trap 'start < /dev/null > /dev/null 2>&1 || fail "\`start\` exited with $?"' EXIT
  kill -STOP $processes # so that none of them reacts to the death of another
  kill -KILL $processes
  keep_down < /dev/null >&2 || fail "\`keep_down\` exited with $?"
  hold
}

pause() {
  find_processes
  trap 'kill -CONT $processes 2> /dev/null' EXIT
  kill -STOP $processes
  hold
}

# Succeeds if the store has a process that is neither stopped nor dead.
runs() {
  local pid
  for pid in $(pids); do
    grep -qs '^State:\s*[RSD]' "/proc/$pid/status" && return
  done
  echo "no process of the store is running" >&2
  return 1
}

# The functions travel as the first line of input, where `pgrep -f` cannot match them. The heartbeat
# follows. A `sudo` that refuses exits with 1, which must not look like a failed check.
host=$1
script="$(declare -f); controller=\$1; PATH=\$PATH:/usr/sbin:/sbin; $(printf '%q ' "${@:2}")"
remote='sudo=; [ "$(id -u)" = 0 ] || { sudo="sudo -n"; $sudo bash -c : || exit 255; }
exec $sudo bash -c '\''read -r line; eval "$line"'\'' squall ${SSH_CLIENT%% *}'
exec 3<&0
exec ssh -T "${options[@]}" "$host" "$remote" < <(printf 'eval %q\n' "$script"; exec cat <&3)
