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
import ZODB
db = ZODB.DB("before/data")
for n in range(100):
    with db.transaction() as connection:
        connection.root()[n] = n
db.pack()
db.close()'
if [ "$1" = control ]; then sync before/data; fi
sleep 10
cp disk copy
mount -o loop copy after
python3 -c '
import ZODB
print(len(ZODB.connection("after/data").root()), "of 100 commits remain")'
