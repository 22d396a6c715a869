#!/bin/bash
# Usage: lab.sh bash cases.sh SQUALL CASE
# Runs one case on the lab's hosts, with the files of `squall init ssh`. Fails at the first surprise.
set -eu
trap '[ $? = 0 ] || { echo "failed: $BASH_COMMAND"; cat out; } >&2' EXIT
squall=$1
cd "$LAB"
"$squall" init ssh > /dev/null
sed -i 's/^unit=.*/unit=redis-server/' ssh-faults.sh
faults=$(sed -n '/^\[fault\./,$p' ssh.toml)
cat > ssh.toml << 'END'
nodes    = ["h1:6379", "h2:6379", "h3:6379"]
protocol = "redis"
promises = "durable"
rate     = 100
usual    = { workload = "set" }
ready    = "redis-cli -h $IP info replication | grep -Eq 'role:master|master_link_status:up'"
leader   = "redis-cli -h $IP role | grep -qx master"
END
echo "$faults" >> ssh.toml

all() { for n in 1 2 3; do on $n "$@"; done; }
all_run() { [ "$(all 'ps -C redis-server -o state=' | grep -c '[RSD]')" = 3 ]; }
set_unit() { sed -i "s/^unit=.*/unit=$1/" ssh-faults.sh; }
edit_unit() { on "$1" "sed -i '$2' /units/redis-server.service; systemctl daemon-reload"; }

# expect CODES TEXT ARGUMENT...: runs Squall, whose exit code must match CODES.
expect() {
  local code=0
  if [ "$3" = run ]; then set -- "$@" --verbose; fi
  "$squall" "${@:3}" > out 2>&1 || code=$?
  [[ $code =~ ^($1)$ ]] && tr -s ' \n' ' ' < out | grep -qF -- "$2" && return
  echo "squall ${*:3}: expected $1 and \`$2\`, got $code" >&2
  exit 1
}

# plan FOR_MS EVERY_MS FAULT...: writes plan.json, with these faults from 1 s on.
plan() {
  "$squall" plan ssh.toml --faults none --seed 1 | jq --argjson f "$1" --argjson e "$2" '
    .schedule = ($ARGS.positional | to_entries | map({id: .key, at_ms: (1000 + .key * $e), for_ms: $f, fault: .value}))
    | .timing += {warm_up_ms: 1000, storm_ms: (.schedule[-1].at_ms + $f), recovery_ms: 3000}' --jsonargs "${@:3}" > plan.json
}
isolate() { echo "{\"partition\":{\"shape\":{\"isolate-one\":{\"target\":{\"node\":\"$1\"}}}}}"; }
fault() { echo "{\"$1\":{\"target\":{\"node\":\"$2\"}}}"; }
run=(run ssh.toml --live --plan plan.json)

# The store replicates over addresses that `nodes` does not have.
other_addresses() {
  plan 6000 0 "$(isolate n1)"
  expect '0|1' "also block ${PEER}1," "${run[@]}"
  on 2 'grep -q "+sdown master" /data/sentinel.log'
  [ "$(grep -c 'also block' out)" = 3 ]
  # The store connects by a further address once the partition has begun.
  on 3 'ip address add 10.61.0.33/24 dev eth1'
  cat > late.sh << 'END'
until on 2 'nft list ruleset' | grep -q '10.61.0.3 drop'; do sleep 0.1; done
on 2 'redis-cli replicaof 10.61.0.33 6379'
END
  all 'systemctl stop sentinel'
  bash late.sh > /dev/null &
  plan 4000 0 "$(isolate n3)"
  expect '1|3' '0 of 1 took effect' "${run[@]}"
  grep -q 'did not block 10.61.0.33' results/latest/history.jsonl
}

units() {
  all 'systemctl stop sentinel'
  expect 0 'ok each host' doctor ssh.toml --live
  plan 1500 0 "$(fault kill n2)"
  set_unit redis
  expect 1 'the unit redis is not-found' doctor ssh.toml
  expect 255 'no fault was injected' "${run[@]}"
  set_unit sshd
  expect 255 'is not the store' "${run[@]}"
  set_unit sentinel
  expect 255 'sentinel is dead' "${run[@]}"
  all 'systemctl start sentinel'
  expect 255 'no process of sentinel listens on port 6379' "${run[@]}"
  sed -i 's/^store_port=.*/store_port=26379/' ssh-faults.sh
  expect 3 'did not stop the store on h2' "${run[@]}"
  sed -i 's/^store_port=.*/store_port=$PORT/' ssh-faults.sh
  all 'systemctl stop sentinel'
  # As with `docker run`, this unit has only a client, and a hook stops the server cleanly.
  all 'printf "[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=sleep 999\nExecStopPost=systemctl stop redis-server\n" > /units/boxed.service
    systemctl start boxed'
  set_unit boxed
  expect 1 'no process of boxed listens' doctor ssh.toml
  set_unit redis-server
  edit_unit 3 '1a RefuseManualStart=yes'
  expect 255 'could not be started again' "${run[@]}"
  edit_unit 3 '/RefuseManualStart/d'
  on 3 'touch /dev/watchdog'
  edit_unit 3 '$a StandardInput=file:/dev/watchdog'
  on 3 'systemctl restart redis-server'
  expect 255 'add `--allow watchdog`' "${run[@]}"
  expect 0 'all took effect' "${run[@]}" --allow watchdog --keep-data
  all_run
  on 3 'pkill -STOP -x redis-server'
  expect 254 'no reply within 5000 ms' clean latest
}

heals() {
  all 'systemctl stop sentinel'
  edit_unit 2 '1a StartLimitIntervalSec=60\nStartLimitBurst=2'
  on 2 'printf "[Unit]\nDefaultDependencies=no\nBindsTo=redis-server.service\nAfter=redis-server.service\n[Service]\nExecStart=/bin/sleep 999\n" > /units/agent.service
    systemctl start agent'
  kill=$(fault kill n2)
  plan 1000 4000 "$kill" "$kill" "$kill"
  expect 0 '3 kills; all took effect, all healed' "${run[@]}"
  all_run
  on 2 'systemctl -q is-active agent'
  on 2 'echo no-such-option >> /data/redis.conf'
  expect 255 "repair it with \`ssh h2 'sudo systemctl reset-failed redis-server;" "${run[@]}"
  grep -q '^warning: a heal failed' out
  [ "$(grep -c '"stage":"applied"' results/latest/history.jsonl)" = 1 ]
}

add_unit() { printf '%s\n' '[Unit]' DefaultDependencies=no "${@:3}" | on "$1" "cat > /units/$2; systemctl daemon-reload"; }

# hold HOST FUNCTION [ARGUMENT...]: begins a fault, which lasts until the file `held` is removed.
hold() {
  : > held
  while [ -e held ] && echo; do sleep 0.2; done | bash ssh-faults.sh "$@" > held 2>&1 &
  until grep -q begun held; do kill -0 $!; sleep 0.05; done
}
eventually() {
  for _ in {1..100}; do "$@" && return; sleep 0.1; done
  return 1
}

# A kill stops the unit's socket. Its heal restores all units, even while sshd restarts.
companions() {
  all 'systemctl stop sentinel'
  edit_unit 2 '1a PropagatesStopTo=agent.service'
  add_unit 2 agent.service '[Service]' 'ExecStart=/bin/sleep 999'
  add_unit 2 store.target BindsTo=redis-server.service After=redis-server.service
  add_unit 2 redis-server.socket '[Socket]' ListenStream=7777
  companions=(redis-server.socket redis-server agent store.target)
  on 2 "systemctl stop redis-server; systemctl start ${companions[*]}"
  for _ in 1 2 3; do
    hold h2 crash
    on 2 '! systemctl -q is-active redis-server.socket'
    on 2 'systemctl restart sshd'
    wait $! || true
    for name in "${companions[@]}"; do eventually on 2 "systemctl -q is-active $name"; done
    eventually ssh h2 true
  done
}

# `ss` never shows the peer of this store.
datagrams() {
  add_unit 2 udp.service '[Service]' \
    "ExecStart=/usr/bin/python3 -c \"import socket, time; s = socket.socket(10, 2); s.bind(('', 7777)); time.sleep(999)\""
  on 2 'systemctl start udp'
  eventually on 2 'ss -Hunl | grep -q :7777'
  set_unit udp
  hold h2 partition 10.61.0.1
  is_seen() {
    on 1 "bash -c 'echo > /dev/udp/${1}2/7777'"
    bash ssh-faults.sh h2 sockets 7777 < /dev/null > out && grep -qx "socket ${1}2 ${1}1" out
  }
  eventually is_seen 10.62.0.
  eventually is_seen fd61::
  if is_seen 10.61.0.; then exit 1; fi
  rm held
  wait $!
  [ -z "$(on 2 'nft list ruleset')" ]
  # A host that cannot watch the traffic gets no partition.
  sed -i 's/flags dynamic/flags unsupported/' ssh-faults.sh
  if bash ssh-faults.sh h2 partition 10.61.0.1 < /dev/null > out 2>&1; then exit 1; fi
  grep -q 'nft rejected the rules' out
}

logins() {
  all 'systemctl stop sentinel; echo "Defaults log_input" >> /etc/sudoers.d/tester; echo error: private > /run/banner'
  on 1 'printf "printf hello; echo hello >&2" > /home/tester/.bashrc'
  on 2 'sed -i "/^tester/s|/bin/bash|/usr/bin/tcsh|" /etc/passwd'
  plan 1500 4000 "$(fault pause n2)" "$(fault kill n3)" "$(isolate n2)"
  expect 0 'all took effect, all healed' "${run[@]}"
  on 3 'sed -i "/^tester/s|/bin/bash|/bin/true|" /etc/passwd'
  expect 255 'h3 did not run the script' "${run[@]}"
}

interruptions() {
  plan 60000 0 "$(fault kill n1)" "$(fault pause n2)" "$(isolate n3)"
  for signal in INT KILL; do
    set -m
    "$squall" "${run[@]}" > out 2>&1 &
    until on 3 'nft list ruleset' | grep -q '10.61.0.1 drop' && on 2 'ps -C redis-server -o state=' | grep -q T &&
      ! on 1 'systemctl -q is-active redis-server'; do
      kill -0 $!
      sleep 0.1
    done
    # The lab has a PID namespace of its own, in which only this run uses the binary.
    if [ $signal = INT ]; then kill -INT $!; else pkill -KILL -f "^($squall|/proc/self/exe) "; fi
    wait $! || true
    for _ in {1..100}; do all_run && [ -z "$(all 'nft list ruleset')" ] && continue 2; sleep 0.1; done
    exit 1
  done
}

"$2"
