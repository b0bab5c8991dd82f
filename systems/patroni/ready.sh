# Usage: ready.sh ADDRESS SYNCHRONOUS. Succeeds on a standby that streams, and on a primary that can commit.
[ "$2" = true ] && state=sync || state=async
psql -XAtw --host="$1" --username=postgres --command="
  SELECT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')
      OR EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = '$state')" | grep -qx t
