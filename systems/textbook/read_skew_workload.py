"""The smallest workload that shows read skew: one client appends to two rows in each transaction, and the others read both."""
import itertools

model = "list-append"
ready = {"f": "read"}
x, y = 0, 1


def generate(random, client):
    global x, y
    for value in itertools.count(1):
        if client > 0:
            yield {"f": "txn", "value": [["r", x, None], ["r", y, None]]}
            continue
        yield {"f": "txn", "value": [["append", x, value], ["append", y, value]]}
        if value % 4 == 0:  # Move on to two new rows, because short lists are easier to read in a report.
            x, y = x + 2, y + 2
