#!/bin/sh
# A power cut without Labrys: `unshare --mount sh power-cut.sh [control]`, as root. The control syncs the database file.
# A copy of a mounted ext4 image holds only what has reached the device.
set -e
work=$(mktemp -d)
trap 'umount "$work/before" "$work/after"; rm -r "$work"' EXIT
cd "$work"
mkdir before after
truncate --size 600M disk
mkfs.ext4 -q disk
mount -o loop disk before
python3 -c '
import logging, os
from durus.connection import Connection
logging.disable(logging.INFO)
connection = Connection("before/data")
os.system("sync before/data before")
for n in range(100):
    connection.get_root()[n] = n
    connection.commit()'
if [ "$1" = control ]; then sync before/data; fi
sleep 10
cp disk copy
mount -o loop copy after
python3 -c '
from durus.connection import Connection
from durus.file_storage import FileStorage
print(len(Connection(FileStorage("after/data", repair=True)).get_root()), "of 100 commits remain")'
