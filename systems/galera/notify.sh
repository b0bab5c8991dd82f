# Usage: notify.sh ENABLED DATA --status STATUS …. MariaDB runs this whenever the node's status changes.
# A state transfer by rsync does not sync the files that it copies. A kernel writes them back within half a minute, but the file system
# of Labrys never does, so sync them once the transfer is complete.
if [ "$1" = true ] && { [ "$4" = initialized ] || [ "$4" = joined ]; }; then
  find "$2" -exec sync {} +
fi
exit 0
