#!/bin/bash
# A minimal shell client, using curl and jq; see docs/clients.md.
while read -r op; do
  f=$(jq -r .f <<< "$op") url="http://$1/$(jq -r .key <<< "$op")"
  timeout=$(jq '.timeout_ms / 1000' <<< "$op")
  if [ "$f" = read ]; then
    body=$(curl -sf -m "$timeout" "$url") && echo "{\"type\":\"ok\",\"value\":$body}" || echo '{"type":"fail","error":"no reply"}'
    continue
  fi
  status=$(curl -s -m "$timeout" -X PUT -d "$(jq -c .value <<< "$op")" -o /dev/null -w '%{http_code}' "$url")
  code=$?
  case $code/$status in
    0/200) echo '{"type":"ok"}' ;;
    0/409) echo '{"type":"fail","error":"precondition-failed"}' ;;
    # Curl could not connect: nothing was sent.
    7/*) echo '{"type":"fail","error":"refused"}' ;;
    *) echo "{\"type\":\"info\",\"error\":\"curl ended with $code and status $status\"}" ;;
  esac
done
