#!/bin/bash
# Usage: bash ssh-faults.sh HOST FUNCTION [ARGUMENT...]
# Runs one of the functions below on HOST, as root. Nothing is copied to its disk (docs/running-cluster.md).

# The systemd unit of your store.
unit=etcd

# The TCP port on which the store itself listens. Set it if clients go through a proxy.
store_port=$PORT

# Put the user, the key, the port or a jump host here or into ~/.ssh/config.
options=(-o BatchMode=yes -o StrictHostKeyChecking=yes -o ConnectTimeout=5
  -o ServerAliveInterval=1 -o ServerAliveCountMax=3 -o LogLevel=ERROR)

# For hosts without systemd, leave `unit` empty and replace the bodies of these three functions.
pids() { unit_pids; }      # prints the IDs of all the store's processes
keep_down() { stop_unit; } # runs after SIGKILL, to prevent a restart
start() { start_unit; }    # must not stay in the foreground

# Squall takes exit code 255 for a broken command, and never for the effect of a fault.
fail() {
  echo "error: $*" >&2
  exit 255
}

show() { systemctl show --value "${@/#/--property=}" -- "$unit"; }

unit_pids() {
  local group
  group=$(show ControlGroup) && [[ $group ]] &&
    find /sys/fs/cgroup{,/unified,/systemd}"$group" -name cgroup.procs -exec cat {} + 2> /dev/null | sort -un
}

stop_unit() { systemctl stop --job-mode=ignore-dependencies -- "${triggers[@]}" "$unit"; }

# Adds the running sockets, timers and paths that would start the unit to `triggers`.
find_triggers() {
  local other
  for other in $(show TriggeredBy); do systemctl -q is-active "$other" && triggers+=("$other"); done
}

# Adds the running units that systemd may stop together with the unit $1 to `bound`.
find_bound_units() {
  local other
  for other in $(systemctl show --value --property=BoundBy,RequiredBy,ConsistsOf,PropagatesStopTo -- "$1"); do
    [[ " ${bound[*]} " != *" $other "* ]] && systemctl -q is-active "$other" &&
      bound+=("$other") && find_bound_units "$other"
  done
}

# `reset-failed` also resets the start limit.
start_unit() {
  local other all=("${triggers[@]}" "$unit")
  for other in "${bound[@]}"; do
    # Starting an active target would start the units that someone has stopped on purpose.
    [[ $other == *.target ]] && systemctl -q is-active "$other" || all+=("$other")
  done
  systemctl reset-failed -- "${all[@]}" 2> /dev/null
  systemctl start --no-block -- "${all[@]}"
}

# Prints why the unit does not run, and the command that starts it.
describe_unit() {
  local last
  last=$(journalctl -qo cat -n 1 "_SYSTEMD_UNIT=$(show Id)" 2> /dev/null)
  echo "$unit is $(show SubState) ($(show Result), status $(show ExecMainStatus));" \
    "repair it with \`ssh $host 'sudo systemctl reset-failed $unit; sudo systemctl start $unit'\`${last:+; $last}"
}

# Says that the fault has begun. Returns when Squall heals it, is gone, or is silent for 3 s.
hold() {
  echo begun
  until [[ $signalled ]]; do
    read -r -t 3 _ && continue
    (($? > 128)) && fail "no heartbeat from Squall for 3 s"
    return 0
  done
}

# Runs the command $1 when the shell exits. A restart of sshd sends signals, which must not interrupt it.
heal_with() {
  trap signalled=1 HUP INT TERM PIPE
  trap "trap '' HUP INT TERM PIPE; $1" EXIT
}

spare_controller() {
  [[ ,$1, != *",$controller,"* ]] || fail "Squall connects from $controller, which is a node"
}

# Prints rules for the table $1 that record which addresses still reach the store's ports. `ss` does
# not show the peers of unconnected UDP sockets, or of connections that end with a reset.
watch_rules() {
  local ports family
  ports=$(ss -Htulnp | grep -Ff <(pids | sed 's/.*/pid=&,/') |
    awk '{ sub(".*:", "", $5); print $1 " . " $5 }' | sort -u | paste -sd,)
  [[ $ports ]] || return 0
  echo "add chain $1 watch { type filter hook input priority 500; }"
  for family in ip ip6; do
    echo "add set $1 squall_seen_$family { typeof $family daddr . $family saddr; flags dynamic; }"
    echo "add rule $1 watch meta l4proto . th dport { $ports }" \
      "add @squall_seen_$family { $family daddr . $family saddr }"
  done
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
  # One line is one transaction, so no partition begins without these rules.
  rules+=$(watch_rules "$table" | sed 's/^/; /' | tr -d '\n')
  # Without a home directory, `nft -i` saves no command history.
  exec 3> >(HOME=/nonexistent exec nft -i > /dev/null)
  trap "exec 3>&-; wait $!" EXIT
  echo "$rules" >&3
  for _ in {1..100}; do
    [[ $(nft list table "$table" 2> /dev/null) == *drop* ]] && hold && return
    sleep 0.02
  done
  fail "nft rejected the rules of the partition, which need nftables 0.9.9 and Linux 5.12"
}

# Succeeds if packets get to port $2 of the address $1 and back, even if nothing listens there.
reaches() {
  local said
  spare_controller "$1"
  said=$(LC_ALL=C timeout 0.5 bash -c ": < /dev/tcp/$1/$2" 2>&1) && return
  (($? == 124)) || { [[ $said == *refused* ]] && return; fail "$said"; }
  echo "no answer from $1:$2 (behind a firewall, probe the port that the nodes use among themselves)" >&2
  return 1
}

require_unit() {
  local state
  state=$(show LoadState 2>&1) || fail "cannot ask systemd: $state"
  [[ $state == loaded ]] || fail "the unit $unit is $state; set \`unit\` in ssh-faults.sh"
}

# Prints the addresses of this host, and both ends of each socket of the store and of the server at
# port $1. A closed connection has no process, so it counts if it has a port on which they listen.
sockets() {
  local pid port table own ports=: all
  [[ -z $unit ]] || require_unit
  all=$(ss -Htuanp) && ip -o address | awk '{ sub("/.*", "", $4); print "address", $4 }' ||
    fail "\`ss\` and \`ip\` are needed; install iproute2"
  echo "controller $controller"
  own=$(for pid in $(pids; ss -Htlnp "sport = :$1" | grep -o 'pid=[0-9]*' | cut -c5-); do
    grep -F "pid=$pid," <<< "$all"
  done)
  for port in $(awk '$2 == "LISTEN" { sub(".*:", "", $5); print $5 }' <<< "$own"); do ports+=$port:; done
  {
    echo "$own"
    awk -v ports="$ports" 'function has(end) { sub(".*:", "", end); return index(ports, ":" end ":") }
      $2 == "TIME-WAIT" && (has($5) || has($6))' <<< "$all"
  } | awk 'NF { sub(":[^:]*$", "", $5); sub(":[^:]*$", "", $6); print "socket", $5, $6 }' | sort -u
  for table in $(nft list tables 2> /dev/null | grep -o 'squall_[0-9]*$'); do
    nft list table inet "$table" 2> /dev/null | sed -n '/^\sset /,/^\s}/p' |
      grep -Eo '[0-9a-f]*[.:][0-9a-f.:]+ \. [0-9a-f.:]+' | awk '{ print "socket", $1, $3 }'
  done
}

# Prints the processes whose listening sockets match the filter $1, except systemd itself.
listeners() { ss -Htlnp $1 | grep -o 'pid=[0-9]*' | cut -c5- | grep -vx 1 | sort -un; }

# Fails unless `processes` has the server, and not only a client such as `docker run`. A server that
# is starting has no socket yet, so that counts only if $1 is `ready`.
require_server() {
  local pid owners
  command -v ss > /dev/null || fail "\`ss\` is needed; install iproute2"
  for pid in $processes; do
    # The sockets in a container are not visible here.
    [[ -e /proc/$pid/ns/net && ! /proc/$pid/ns/net -ef /proc/self/ns/net ]] && return
  done
  owners=$(listeners "sport = :${store_port:-0}")
  [[ $owners || $1 == ready ]] || return 0
  for pid in $processes; do
    grep -qx "$pid" <<< "${owners:-$(listeners)}" && return
  done
  fail "no process of ${unit:-\`pids\`} listens on port $store_port, so a kill would miss the store;" \
    "in ssh-faults.sh, correct \`unit\` or \`store_port\`, or make \`pids\` print the processes of its container"
}

# Finds the store's processes, unless killing or pausing them is unsafe. $1 is the value of `--allow`.
find_processes() {
  local pid risk
  processes=$(pids)
  [[ $processes ]] || fail "${unit:-\`pids\`} has no process"
  for pid in $processes; do
    ((pid != $$ && pid != 1)) || fail "process $pid is among those of the store, but is not the store"
    risk+=$(find "/proc/$pid/fd" -lname '/dev/*watchdog*' -printf 'has %l open' -quit 2> /dev/null)
  done
  [[ $unit && $(show FailureAction SuccessAction StartLimitAction OnFailure) =~ reboot|poweroff|halt|kexec ]] &&
    risk="has the action \`${BASH_REMATCH[0]}\` in its unit"
  [[ -z $risk || ,$1, == *,watchdog,* ]] ||
    fail "the store $risk, so a kill or a pause may reboot this host; to go on, add \`--allow watchdog\`"
  require_server "$2"
}

# Checks that the store runs, and that it could be started again. It changes nothing.
inspect() {
  local said
  if [[ $unit ]]; then
    require_unit
    [[ $(show ActiveState) =~ ^(active|reloading)$ ]] || fail "$(describe_unit)"
    [[ $(show CanStart CanStop) != *no* && $(show Transient) == no && -e $(show FragmentPath) ]] ||
      fail "$unit could not be started again: it is transient, has no file, or refuses manual starts or stops"
    # The unit is active, so this only tests the permission.
    said=$(systemctl start --no-block --job-mode=ignore-dependencies -- "$unit" 2>&1) || fail "$said"
  fi
  find_processes "$1" ready
}

# None of the processes must react to the death of another, or fork meanwhile.
stop_processes() {
  kill -STOP $processes
  processes=$(pids)
  kill -STOP $processes
} 2> /dev/null

restart() {
  local said
  kill -CONT $processes 2> /dev/null
  if [[ -z $unit ]]; then
    (trap - HUP INT TERM PIPE; start) < /dev/null > /dev/null 2>&1 || fail "\`start\` exited with $?"
    return 0
  fi
  said=$(start < /dev/null 2>&1) || fail "${said//$'\n'/ } $(describe_unit)"
  # A unit that fails at once may need a few automatic restarts to give up.
  for _ in {1..10}; do
    sleep 0.3
    [[ $(show ActiveState) != failed ]] || fail "$(describe_unit)"
    [[ $(show Result) == success && $(show NRestarts) != [1-9]* ]] && return
  done
  return 0
}

crash() {
  find_processes "$1"
  [[ -z $unit ]] || { find_triggers; find_bound_units "$unit"; }
  heal_with restart
  stop_processes
  kill -KILL $processes
  keep_down < /dev/null >&2 || fail "\`keep_down\` exited with $?"
  hold
}

pause() {
  find_processes "$1"
  heal_with 'kill -CONT $processes 2> /dev/null'
  stop_processes
  hold
}

# Succeeds if the store has a process that is neither stopped nor dead.
runs() {
  local pid
  for pid in $(pids); do
    grep -qs '^State:\s*[RSD]' "/proc/$pid/status" && return
  done
  if [[ $unit && -z $pid ]]; then describe_unit; else echo "no process of the store is running"; fi >&2
  return 1
}

# Drops what a login prints before the host has confirmed that it got the script.
after_confirmation() {
  while read -r line; do [[ $line == *squall-script-received ]] && exec cat; done
  return 1
}

# The host's bash reads two lines: one that becomes root, and the functions, where `pgrep -f` cannot
# match them. The heartbeat follows.
host=$1
login='set -- "${SSH_CLIENT%% *}"; [ "$(id -u)" = 0 ] || exec sudo -n bash -s "$1"'
script="$(declare -p unit host store_port; declare -f); controller=\$1; PATH=\$PATH:/usr/sbin:/sbin
echo squall-script-received; $(printf '%q ' "${@:2}")"
exec 3<&0
ssh -T "${options[@]}" "$host" bash < <(printf '%s\neval %q; exit\n' "$login" "$script"; exec cat <&3) |
  after_confirmation
codes=("${PIPESTATUS[@]}")
((codes[1] == 0)) && exit "${codes[0]}"
# A `sudo` that refuses exits with 1, which must not look like a failed check.
((codes[0] != 0)) || fail "$host did not run the script; does its login start another program?"
exit 255
