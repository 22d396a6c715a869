#!/usr/bin/env bash
# Measures Squall's gRPC client beside a Go client, against one Go server on loopback. Needs Go and
# golang-google-grpc-dev; see docs/benchmarks.md.
#
#     harness/benches/grpc.sh target/release/squall
set -euo pipefail
squall=$(realpath "$1")
data=$(realpath "$(dirname "$0")/../tests/data/grpc")
address=127.73.0.1:50051 clients=8 seconds=5
cd "$(mktemp -d)"
GO111MODULE=off GOPATH=/usr/share/gocode go build -o store "$data/store.go"
./store serve "$address" &
trap 'kill $!; rm -r "$PWD"' EXIT
cat >squall.toml <<END
nodes = ["$address"]
rate = 1000000
[grpc]
proto = "$data/plain.proto"
read = 'Get "\$KEY"'
write = 'Put ["\$KEY", "\$VALUE"]'
END

for _ in 1 2 3; do
  "$squall" run --live --faults none --clients "$clients" --rate 1000000 --time "${seconds}s" >/dev/null 2>&1
  succeeded=$(grep -c '"type":"ok"' results/latest/history.jsonl)
  echo "operations per second: Squall $((succeeded / seconds)), Go $(./store load "$address" "$clients" "$seconds")"
done
