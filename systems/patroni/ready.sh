# Usage: ready.sh ADDRESS SYNCHRONOUS. Succeeds on a standby that is streaming, and on a primary that has a standby of the expected
# kind: synchronous if SYNCHRONOUS is `true`, and otherwise asynchronous.
[ "$2" = true ] && state=sync || state=async
psql -XAtw --host="$1" --username=postgres --command="
  SELECT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')
      OR EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = '$state')" | grep -qx t
