"""Each client overwrites its own object and reads it back. It takes a new object after a write with an unknown outcome."""
import itertools

ready = {"f": "read", "key": "ready"}
model = "register"
numbers = itertools.count()

def generate(random, client):
    for key in numbers:
        while (yield {"f": "write", "key": key, "value": f"v{next(numbers)}"}).ok:
            yield {"f": "read", "key": key}
            # Garage orders versions by the millisecond.
            yield 0.01
