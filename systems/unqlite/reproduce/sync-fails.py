"""Makes a sync fail under UnQLite, without Labrys: `unshare --mount python3 sync-fails.py [control]`, as root.

The disk is ext4 on a thinly provisioned device, whose pool is full during one commit. In the control it is never full.
"""

import os
import subprocess
import sys

from unqlite import UnQLite


def shell(command):
    subprocess.run(["sh", "-ec", command], check=True)


def commit(keys):
    db = UnQLite("fs/data.db")
    with db.transaction():
        for key in keys:
            db.store(str(key), "x" * 200)
    db.close()


shell("mount -t tmpfs -o size=80m none /mnt")
os.chdir("/mnt")
shell("truncate --size 64M disk; mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 disk; fallocate --length 64M disk; mkdir fs; mount -o loop disk fs")
commit(range(500))
shell("sync --file-system fs; fstrim fs")
if sys.argv[1:] != ["control"]:
    shell("cp /dev/zero filler 2>/dev/null || true")
commit(range(500, 1000))
print("both commits succeeded")
shell("rm -f filler; umount fs; mount -o loop disk fs")
db = UnQLite("fs/data.db")
for name, keys in ("first", range(500)), ("second", range(500, 1000)):
    print(sum(db.exists(str(key)) for key in keys), f"of 500 records of the {name} commit remain")
