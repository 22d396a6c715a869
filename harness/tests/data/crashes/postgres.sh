# Crashes PostgreSQL in the way that the first argument selects. The second is a value that varies.
[ "$(id -u)" != 0 ] || { chmod 777 .. .; exec setpriv --reuid nobody sh "$0" "$@"; }
PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -1):$PATH
initdb --no-sync "data$1" >/dev/null 2>&1
postgres -D "data$1" -k "$PWD" -c listen_addresses= -c restart_after_crash=off &
until pg_isready -q -h "$PWD"; do sleep 0.05; done
case $1 in
0) query="copy (select $2) to program 'kill -11 \$PPID'" ;;
1) query="copy (select $2) to program 'kill -6 \$PPID'" ;;
*) rm "data$1/global/pg_control"; query=checkpoint ;;
esac
psql -h "$PWD" postgres -c "$query" >/dev/null 2>&1
wait
