"""Clients append unique records to one file, and read it through every replica.

Duplicates and padding are allowed, and so is an unacknowledged record that only some replicas have.
Losing an acknowledged record is a violation.
"""
import itertools

READ = ready = {"f": "read", "key": 0}
records = itertools.count(1)


def generate(random, client):
    while True:
        yield READ if random.random() < 0.2 else {"f": "append", "key": 0, "value": next(records)}


def final(client):
    yield READ


def check(history):
    reads = [op for op in history if op.f == "read" and op.ok]
    for append in (op for op in history if op.f == "append" and op.ok):
        missed = [read for read in reads if append.before(read) and append.value not in read.result]
        if missed:
            yield f"Lost record: {append.value} was acknowledged, but a later read lacks it", append, missed[-1]
