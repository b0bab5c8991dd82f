"""A shop, n1, that takes payments through an outside provider, n2. No transaction spans the two.

`increment` pays for an order of the customer `key`. `read` returns how often the provider has charged that customer.
"""
# node.py has no annotations.
# mypy: allow-untyped-calls
from node import Node, Timeout, unique

SHOP = 1
PROVIDER = 2


class Payments(Node):
    flaws = ["no-idempotency-key"]  # noqa: RUF012

    async def start(self) -> None:
        # After a crash, the status table tells which payments were under way.
        for order, (customer, status) in self.disk.table("payment").items():
            if status == "pending":
                self.spawn(self.settle(order, customer))

    async def request(self, f: str, key: object, value: object) -> object:
        if f == "read":
            return await self.call(PROVIDER, self.charges, key)
        return await self.call(SHOP, self.pay, key, timeout=1.5)

    # The shop

    async def pay(self, customer: object) -> None:
        if self.flaw == "no-idempotency-key":
            while True:
                try:
                    await self.call(PROVIDER, self.charge, customer, unique())
                    return
                except Timeout:
                    pass  # It cannot tell a lost request from a lost reply, and tries again.
        order = unique()
        self.disk["payment", order] = (customer, "pending")
        await self.settle(order, customer)

    async def settle(self, order: str, customer: object) -> None:
        await self.call_until_reply(PROVIDER, self.charge, customer, order)  # The order is the idempotency key.
        self.disk["payment", order] = (customer, "paid")

    # The provider

    def charges(self, customer: object) -> int:
        count: int = self.disk.get(("charges", customer), 0)
        return count

    def charge(self, customer: object, idempotency_key: str) -> None:
        if ("charged", idempotency_key) not in self.disk:
            self.disk.update({("charges", customer): self.charges(customer) + 1, ("charged", idempotency_key): True})
