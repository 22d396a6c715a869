# Reads operations from standard input and writes the outcome of each, as JSON lines. The outcome is
# `ok` if the operation took effect, `failed` if it definitely did not and never will, and `unknown`
# otherwise.

# Stores the value of the given field of the current line in REPLY.
get() { REPLY=${line#*\"$1\":}; REPLY=${REPLY#\"}; REPLY=${REPLY%%[\",\}]*}; }

while read -r line; do
  get node; url="http://$REPLY:8080"
  get key; url+="/$REPLY"
  get timeout; ask=(curl -s -m "$REPLY" -w '\n%{http_code}' "$url")
  get f; [ "$REPLY" = read ] || { get value; ask+=(-X PUT -d "$REPLY"); }
  said=$("${ask[@]}")
  case "$?:${said##*$'\n'}" in
    0:200) value=${said%$'\n'*}; echo "{\"ok\": ${value:-null}}" ;;
    7:* | 0:503) echo '{"failed": "not connected, or refused"}' ;;
    *) echo '{"unknown": "curl failed"}' ;;
  esac
done
