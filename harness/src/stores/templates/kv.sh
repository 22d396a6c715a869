#!/usr/bin/env bash
# The command-line client of line-store.py: kv.sh HOST GET KEY, or kv.sh HOST SET KEY VALUE
exec 3<>"/dev/tcp/$1/8080" || exit 7
echo "${*:2}" >&3
read -r response <&3 && echo "$response"
