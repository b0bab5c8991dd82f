"""An order service, n1, that must tell a stock service, n2, about each order.

`increment` places an order for the product `key`. `read` waits until the pending orders have reached the stock service, and
returns how many units of that product the stock service has sold.
"""
from node import Node, Rejected, Timeout, unique

ORDERS, STOCK = 1, 2


class Outbox(Node):
    flaws = ["send-in-transaction", "no-deduplication"]

    async def start(self):
        self.sending = {}
        self.every(0.1, self.relay)

    async def request(self, f, key, value):
        return await self.call(ORDERS, self.audit if f == "read" else self.order, key, timeout=1.5)

    # The order service

    async def order(self, product):
        order = unique()
        if self.flaw == "send-in-transaction":
            try:
                await self.call(STOCK, self.sell, order, product)
            except Timeout:
                raise Rejected("rolled back")  # The order is rolled back, but the message cannot be recalled.
            self.disk["order", order] = product
        else:
            self.disk.update({("order", order): product, ("outbox", order): product})  # One local transaction.

    async def relay(self):
        for order, product in self.disk.table("outbox").items():
            if order not in self.sending:
                self.sending[order] = self.spawn(self.deliver(order, product))

    async def deliver(self, order, product):
        await self.call_until_reply(STOCK, self.sell, order, product)  # At least once.
        self.disk["outbox", order] = None

    async def audit(self, product):
        await self.relay()
        for order in self.disk.table("outbox"):
            await self.sending[order]
        return await self.call(STOCK, self.sold, product)

    # The stock service

    def sold(self, product):
        return self.disk.get(("sold", product), 0)

    def sell(self, order, product):
        if ("seen", order) not in self.disk or self.flaw == "no-deduplication":
            self.disk.update({("sold", product): self.sold(product) + 1, ("seen", order): True})
