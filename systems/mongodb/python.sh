# Usage: python.sh MONGOD ARGUMENTS. Runs the Python beside mongod if there is one, and otherwise the machine's.
PATH=$(dirname "$1"):$PATH
shift
exec python3 "$@"
