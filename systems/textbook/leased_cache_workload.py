"""Each client reads and rewrites random blocks, so its workstation always has several dirty blocks in its cache."""
import itertools

BLOCKS = 32
model = "cas-register"
ready = {"f": "read", "key": BLOCKS}
values = itertools.count(1)


def generate(random, client):
    while True:
        block = random.randrange(BLOCKS)
        yield {"f": "read", "key": block}
        yield {"f": "write", "key": block, "value": next(values)}
