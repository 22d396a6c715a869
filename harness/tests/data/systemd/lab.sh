#!/bin/bash
# lab.sh COMMAND...: runs COMMAND beside three hosts, each with real systemd, sshd and Redis with Sentinel.
# Everything lives in new namespaces and on a throw-away overlay of /. Needs root, systemd,
# openssh-server, sudo, nftables and redis-server. `on N COMMAND` runs a command on host N.
# Host N has 10.61.0.N and fd61::N on its first card, and 10.62.0.N on its second.
# PEER is the prefix of the addresses over which Redis replicates (default 10.61.0.).
set -eu
self=$(readlink -f "$0")
case ${LAB_STAGE:-} in
"")
  LAB=$(mktemp -d /var/tmp/lab.XXXXXX)
  GROUP=$(findmnt -nt cgroup2 -o TARGET | head -1)$(sed -n 's/^0:://p' /proc/self/cgroup)/${LAB##*/}
  export LAB GROUP
  trap 'find "$GROUP" -depth -type d -exec rmdir {} +; rmdir "$LAB"' EXIT
  mkdir -p "$GROUP"/{1,2,3}
  LAB_STAGE=controller unshare --net --mount --pid --fork --mount-proc --kill-child bash "$self" "$@"
  ;;
controller)
  mount -t tmpfs -o mode=755 none "$LAB"; mkdir "$LAB"/{bin,state}
  ip link set lo up
  for net in 1 2; do ip link add br$net type bridge; ip link set br$net up; done
  ip address add 10.61.0.100/24 dev br1; ip address add fd61::100/64 dev br1 nodad
  for key in user host; do ssh-keygen -qt ed25519 -N '' -f "$LAB/$key"; done
  echo "* $(cat "$LAB/host.pub")" > "$LAB/known"
  printf '%s\n' 'User tester' "IdentityFile $LAB/user" 'IdentityAgent none' "UserKnownHostsFile $LAB/known" \
    'KexAlgorithms curve25519-sha256' > "$LAB/ssh_config"
  printf '#!/bin/sh\nexec /usr/bin/ssh -F %s/ssh_config "$@"\n' "$LAB" > "$LAB/bin/ssh"
  printf '#!/bin/sh\nn=$1; shift; exec nsenter -t "$(pgrep -P "$(cat %s/pid$n)")" -m -n -p -u -i sh -c "$*"\n' "$LAB" > "$LAB/bin/on"
  chmod +x "$LAB"/bin/*
  { echo 127.0.0.1 localhost; for n in 1 2 3; do echo "10.61.0.$n h$n dual$n"; echo "fd61::$n dual$n"; done; } > "$LAB/hosts"
  mount --bind "$LAB/hosts" /etc/hosts
  export PATH=$LAB/bin:$PATH XDG_STATE_HOME=$LAB/state
  for n in 1 2 3; do
    (echo 0 > "$GROUP/$n/cgroup.procs"; LAB_STAGE=host exec unshare --net --mount --pid --uts --ipc --cgroup --fork bash "$self" $n) < /dev/null &
    echo $! > "$LAB/pid$n"
    until [ -d "$LAB/$n" ]; do sleep 0.05; done
    for net in 1 2; do ip link add v$net$n master br$net up type veth peer name eth$net netns $!; done
  done
  for n in 1 2 3; do
    for try in {0..120}; do
      redis-cli -h h$n -p 26379 info sentinel 2> /dev/null | grep -q 'status=ok.*sentinels=3' && break
      [ $try != 120 ] || { echo "host $n did not start" >&2; on $n 'systemctl --failed; tail /data/*.log' >&2; exit 99; }
      sleep 0.5
    done
  done
  "$@"
  ;;
host)
  n=$1 peer=${PEER:-10.61.0.}
  mkdir -p "$LAB/$n"/{upper,work,root}; cd "$LAB/$n"
  until ip link show eth2 &> /dev/null; do sleep 0.05; done
  hostname h$n
  ip address add 10.61.0.$n/24 dev eth1; ip address add fd61::$n/64 dev eth1 nodad; ip address add 10.62.0.$n/24 dev eth2
  for card in lo eth1 eth2; do ip link set $card up; done
  mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work none root; cd root
  mount -t proc none proc; mount --bind -o ro proc/sys proc/sys
  mount -t sysfs -o ro none sys; mount -t cgroup2 none sys/fs/cgroup
  for it in dev run tmp; do mount -t tmpfs -o mode=755 none $it; done
  cp -a /dev/{null,zero,random,urandom,tty} dev; ln -s /proc/self/fd dev/fd
  mkdir -p run/sshd units data home/tester
  cp "$LAB/hosts" etc/hosts; cp "$LAB"/{host,user.pub} run
  echo 'tester:*:4242:4242::/home/tester:/bin/bash' >> etc/passwd
  printf '%s\n' 'tester ALL = NOPASSWD: ALL' 'Defaults use_pty, !fqdn, !pam_acct_mgmt, !pam_session' > etc/sudoers.d/tester
  printf '%s\n' 'HostKey /run/host' 'AuthorizedKeysFile /run/user.pub' 'StrictModes no' 'Banner /run/banner' > run/sshd_config
  printf '%s\n' 'dir /data' 'appendonly yes' 'appendfsync always' 'protected-mode no' 'save ""' 'repl-diskless-sync-delay 0' > data/redis.conf
  [ $n = 1 ] || echo "replicaof ${peer}1 6379" >> data/redis.conf
  printf '%s\n' 'protected-mode no' 'sentinel resolve-hostnames yes' "sentinel monitor main ${peer}1 6379 2" \
    'sentinel down-after-milliseconds main 1500' 'sentinel failover-timeout main 3000' \
    "sentinel known-replica main ${peer}2 6379" "sentinel known-replica main ${peer}3 6379" > data/sentinel.conf
  ln -s /usr/bin/redis-server data/redis-sentinel
  unit() { printf '%s\n' '[Unit]' DefaultDependencies=no '[Service]' Restart=always "StandardOutput=append:/data/$1.log" "ExecStart=$2" > units/$1.service; }
  unit sshd '/usr/sbin/sshd -De -f /run/sshd_config'
  unit redis-server '/usr/bin/redis-server /data/redis.conf'
  unit sentinel '/data/redis-sentinel /data/sentinel.conf'
  printf '%s\n' '[Unit]' 'Wants=sshd.service redis-server.service sentinel.service' > units/default.target
  pivot_root . mnt; umount -l /mnt
  exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-sys_rawio,-mknod,-syslog env -i container=lab \
    SYSTEMD_UNIT_PATH=/units SYSTEMD_GENERATOR_PATH=/none /lib/systemd/systemd --log-target=null
  ;;
esac
