# Makes some transfers, and asserts that no money has appeared or vanished.
# Faults make requests fail. That is no bug, so the script then exits with 0.
export PGHOST="$IP" PGUSER=app PGDATABASE=postgres PGCONNECT_TIMEOUT=2

for n in $(seq 20); do
  amount=$(((SEED + n) % 19 - 9))
  echo "BEGIN ISOLATION LEVEL $isolation;"
  echo "SELECT balance AS old FROM accounts WHERE id = 1 \\gset"
  echo "UPDATE accounts SET balance = :old - ($amount) WHERE id = 1;"
  echo "UPDATE accounts SET balance = balance + ($amount) WHERE id = 2;"
  echo "COMMIT;"
done | psql -Xq

total=$(psql -XAtc 'SELECT sum(balance) FROM accounts') || exit 0
[ "$total" = 200 ] && holds=true || holds=false
echo '{"antithesis_assert": {"assert_type": "always", "message": "the total is 200",' \
  "\"condition\": $holds, \"details\": {\"total\": $total}}}" >> "$SQUALL_ASSERTIONS"
