"""Five accounts that may be overdrawn. A read returns all balances."""
initial = (1000, 1000, 1000, 1000, 1000)


def step(state, op):
    if op.f != "read":
        balances = list(state)
        balances[op.value["from"]] -= op.value["amount"]
        balances[op.value["to"]] += op.value["amount"]
        if op.f == "transfer" or op.unknown or op.result == balances[op.value["from"]]:
            yield tuple(balances)
    elif op.unknown or tuple(op.result) == state:
        yield state
