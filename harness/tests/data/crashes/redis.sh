# Crashes Redis in the way that the first argument selects.
redis-server --port 0 --unixsocket socket --enable-debug-command yes --crash-memcheck-enabled no &
until redis-cli -s socket ping >/dev/null 2>&1; do sleep 0.05; done
case $1 in 0) way=segfault ;; 1) way=assert ;; 2) way=panic ;; *) way=oom ;; esac
redis-cli -s socket debug $way >/dev/null 2>&1
wait
