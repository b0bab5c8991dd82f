# Usage: form.sh PORT PRIMARY REPLICA [PRIMARY REPLICA ...]. Divides the slots evenly, and attaches each replica to its primary.
set -e
port=$1 first=$2
shift
shards=$(($# / 2)) shard=0
cli() { host=$1; shift; redis-cli -e -h "$host" -p "$port" "$@"; }
for address; do cli "$address" cluster meet "$first" "$port"; done
while [ $# -gt 0 ]; do
  cli "$1" cluster addslotsrange $((16384 * shard / shards)) $((16384 * (shard + 1) / shards - 1))
  # Retry until the replica has learned of its primary by gossip.
  until cli "$2" cluster replicate "$(cli "$1" cluster myid)"; do sleep 0.1; done
  shard=$((shard + 1))
  shift 2
done
