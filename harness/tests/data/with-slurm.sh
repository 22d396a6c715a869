#!/bin/sh
# Runs a command beside a Slurm cluster of one node: with-slurm.sh DIR COMMAND...
#
# The cluster keeps its configuration, key and state in DIR. It has its own namespaces, in which the
# only network interface is loopback, and all its processes end with the command.
set -eu
PATH=$PATH:/usr/sbin:/sbin

if [ $$ != 1 ]; then
  [ "$(id -u)" = 0 ] || user="--user --map-current-user --keep-caps"
  # shellcheck disable=SC2086 # several options, or none
  exec unshare ${user:-} --net --uts --ipc --mount --pid --mount-proc --fork --kill-child sh "$0" "$@"
fi

dir=$1
shift
mkdir -p "$dir/state" "$dir/spool"
# The daemons must see neither the host's sockets nor its cgroups.
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /sys/fs/cgroup
hostname localhost
ip link set lo up
# Slurm resolves addresses with AI_ADDRCONFIG, for which 127.0.0.1 does not count.
ip address add 127.0.0.2/8 dev lo

export SLURM_CONF="$dir/slurm.conf"
cat >"$SLURM_CONF" <<EOF
ClusterName=test
SlurmctldHost=localhost(127.0.0.1)
SlurmUser=$(id -un)
SlurmdUser=$(id -un)
AuthInfo=socket=$dir/munge.socket
StateSaveLocation=$dir/state
SlurmdSpoolDir=$dir/spool
SlurmctldPidFile=$dir/slurmctld.pid
SlurmdPidFile=$dir/slurmd.pid
MailProg=/bin/true
MpiDefault=none
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=sched_interval=1,batch_sched_delay=0
SlurmdParameters=config_overrides
NodeName=localhost NodeAddr=127.0.0.1 CPUs=8
PartitionName=test Nodes=ALL Default=YES State=UP
EOF
# slurmd loads a cgroup plugin even if nothing uses it, and this one needs no systemd.
echo CgroupPlugin=cgroup/v1 >"$dir/cgroup.conf"

# Waits for a command to succeed; gives up after two minutes, only so that a test cannot hang.
await() {
  for _ in $(seq 1200); do
    if eval "$1"; then return; fi
    sleep 0.1
  done
  echo "never true: $1" >&2
  tail "$dir"/*.log >&2
  exit 99
}

# From here on, an ordinary user has no more privileges than on a real cluster.
plain() { setpriv --ambient-caps=-all --inh-caps=-all "$@"; }

mungekey --create --keyfile="$dir/munge.key"
plain munged --foreground --force --key-file="$dir/munge.key" --socket="$dir/munge.socket" \
  --pid-file="$dir/munged.pid" --seed-file="$dir/munged.seed" >"$dir/munged.log" 2>&1 &
await "[ -S '$dir/munge.socket' ]"
plain slurmctld -D >"$dir/slurmctld.log" 2>&1 &
plain slurmd -D -N localhost >"$dir/slurmd.log" 2>&1 &
await "sinfo --noheader --format=%T 2>/dev/null | grep -qx idle"
plain "$@"
