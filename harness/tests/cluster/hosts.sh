#!/bin/bash
# Starts three hosts, 10.7.0.1 to 10.7.0.3, each with sshd and etcd, and keeps them until its input ends.
# Run it in an empty directory, as process 1 of new network, mount and PID namespaces.
set -eu
dir=$PWD

# Each host has its own namespaces, a user `tester`, and a firewall that accepts all. It has no systemd.
if [ $# = 1 ]; then
  until ip link show eth0 > /dev/null 2>&1; do sleep 0.02; done
  ip address add "10.7.0.$1/24" dev eth0
  ip link set eth0 up
  ip link set lo up
  for private in /run /usr/local/bin /etc/sudoers.d; do mount -t tmpfs -o mode=755 none $private; done
  mkdir /run/sshd
  { cat /etc/passwd; echo "tester:*:4242:4242::/:/bin/sh"; } > /run/passwd
  mount --bind /run/passwd /etc/passwd
  echo "tester ALL = NOPASSWD: ALL" > /etc/sudoers.d/tester
  echo "Defaults !fqdn, !pam_acct_mgmt, !pam_session" >> /etc/sudoers.d/tester
  cp "$dir/key.pub" /run/authorized_keys
  nft "add table inet own; add chain inet own early { type filter hook prerouting priority -900; policy accept; }"
  nft "add rule inet own early accept"
  cat > /usr/local/bin/start-store << END
#!/bin/sh
setsid -f etcd --name n$1 --data-dir /run/etcd --listen-peer-urls http://10.7.0.$1:2380 \\
  --initial-cluster n1=http://10.7.0.1:2380,n2=http://10.7.0.2:2380,n3=http://10.7.0.3:2380 \\
  --initial-advertise-peer-urls http://10.7.0.$1:2380 --listen-client-urls http://10.7.0.$1:2379 \\
  --advertise-client-urls http://10.7.0.$1:2379 >> /run/etcd.log 2>&1
END
  chmod +x /usr/local/bin/start-store
  /usr/local/bin/start-store
  /usr/sbin/sshd -f /dev/null -h "$dir/key" -o AuthorizedKeysFile=/run/authorized_keys \
    -o StrictModes=no -o KexAlgorithms=curve25519-sha256
  # Reaps orphans.
  while true; do sleep 1000; done
fi

ssh-keygen -q -t ed25519 -N '' -f key
echo "* $(cat key.pub)" > known_hosts
mkdir bin
cat > bin/ssh << END
#!/bin/sh
exec /usr/bin/ssh -F /dev/null -i '$dir/key' -l tester -o UserKnownHostsFile='$dir/known_hosts' "\$@"
END
chmod +x bin/ssh
ip link set lo up
ip link add switch type bridge
ip address add 10.7.0.100/24 dev switch
ip link set switch up
for number in 1 2 3; do
  unshare --net --mount --pid --fork --mount-proc bash "$0" $number < /dev/null > /dev/null &
  until [ "$(readlink /proc/$!/ns/net)" != "$(readlink /proc/1/ns/net)" ]; do sleep 0.02; done
  ip link add "port$number" type veth peer name eth0 netns $!
  ip link set "port$number" master switch up
  # `on1 COMMAND` runs a command on the first host, for a caller in this script's namespaces.
  echo "exec nsenter --net=/proc/$!/ns/net --mount=/proc/$!/ns/mnt --pid=/proc/$!/ns/pid_for_children sh -c \"\$1\"" > "on$number"
done
for number in 1 2 3; do
  curl -sf --retry 60 --retry-all-errors --retry-delay 1 "http://10.7.0.$number:2379/health" > /dev/null
done
echo ready
read -r _ || true
