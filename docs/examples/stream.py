"""A stream with conditional appends and fencing tokens. A rejected append shows that its condition was false."""

initial = ((), None)                      # records, fencing token
include = ["failed"]

def partition(op):
    return op.key

def step(state, op):
    records, token = state
    allowed = op.get("token", token) == token and op.get("if_tail", len(records)) == len(records)
    if op.failed:
        if op.error != "rejected" or not allowed:
            yield state
    elif op.f == "read":
        if op.unknown or op.result == records:
            yield state
    elif op.f == "fence":
        yield (records, op.value)
    elif op.f == "append":                # value: a batch of records; result: the new tail
        if allowed and (op.unknown or op.result == len(records) + len(op.value)):
            yield (records + op.value, token)
    else:
        raise ValueError(f"unknown function {op.f}")

def describe_state(state):
    return f"tail {len(state[0])}, token {state[1]}"
