# Starts a node. The first node bootstraps the cluster on its first start, and rejoins like the others after that.
number=$1 data=$2
set -- mariadbd --defaults-file="$PWD/galera.cnf"
if [ "$number" = 1 ] && ! [ -e founded ]; then
  touch founded
  exec "$@" --wsrep-new-cluster
fi
# Recover the node's replication position, as Debian's service does, so that the node can skip a full state transfer.
if [ -e "$data/grastate.dat" ]; then
  position=$("$@" --wsrep-recover 2>&1 | sed -n 's/.*WSREP: Recovered position: *//p')
fi
exec "$@" ${position:+--wsrep-start-position="$position"}
