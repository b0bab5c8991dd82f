# Creates a node's data directory: a new database on the first node, a base backup of it on the others.
number=$1 first=$2 port=$3 data=$4
set -e
chmod 700 "$data"
if [ "$number" = 1 ]; then
  initdb --auth=trust --username=postgres --wal-segsize=1 --no-sync -D "$data" > /dev/null
  printf '%s\n' 'host all all 0.0.0.0/0 trust' 'host replication all 0.0.0.0/0 trust' >> "$data/pg_hba.conf"
  # Commits do not wait for a standby unless the client asks for that. Deadlocks are detected after 50 ms, not the default second.
  printf '%s\n' 'synchronous_commit = local' "synchronous_standby_names = '*'" 'deadlock_timeout = 50ms' \
    'max_connections = 300' 'max_wal_senders = 100' 'dynamic_shared_memory_type = mmap' \
    'min_wal_size = 2MB' 'wal_keep_size = 256MB' 'wal_retrieve_retry_interval = 500ms' >> "$data/postgresql.conf"
else
  pg_basebackup --host "$first" --port "$port" --username postgres --checkpoint=fast --write-recovery-conf --no-sync -D "$data"
fi
initdb --sync-only -D "$data" > /dev/null
