"""Labrys's client for AMQP 0-9-1 (docs/clients.md), on pika, with publisher confirms."""
import json, signal
import labrys, pika
from labrys import drivers

tls = drivers.tls_context()
parameters = pika.ConnectionParameters(
    drivers.own.host, drivers.own.port, drivers.settings.get("virtual-host", "/"),
    pika.PlainCredentials(drivers.user or "guest", drivers.password or "guest"),
    ssl_options=tls and pika.SSLOptions(tls), socket_timeout=1, stack_timeout=2, heartbeat=0,
)
channel, declared = None, set()
# RabbitMQ 4 drops a message that has been returned more than 20 times, as each dequeue that times out does. -1 would lift
# the limit there, but makes RabbitMQ 3 drop a message on its first return.
ARGUMENTS = {"x-queue-type": "quorum", "x-delivery-limit": 2**31 - 1} if drivers.settings.get("queue-type") != "classic" else {}

def time_out(*_):
    raise TimeoutError("no reply")

def prepare(queue):
    global channel
    if channel is None:
        channel = pika.BlockingConnection(parameters).channel()
        channel.confirm_delivery()
    if queue not in declared:
        channel.queue_declare(queue, durable=True, arguments=ARGUMENTS)
        declared.add(queue)

def execute(op):
    global channel
    queue, is_sent = f"labrys-{op.key}", False
    # pika's blocking calls have no timeout, so a timer signal interrupts them.
    signal.setitimer(signal.ITIMER_REAL, op.timeout * 0.9)
    try:
        prepare(queue)
        if op.f == "enqueue":
            is_sent = True
            channel.basic_publish("", queue, json.dumps(op.value), pika.BasicProperties(delivery_mode=2), mandatory=True)
            return op.value
        delivery, _, body = channel.basic_get(queue)
        if delivery is None:
            return None
        # Only the acknowledgement removes the message. If the acknowledgement is lost, the message is redelivered, which
        # `total-queue` allows.
        is_sent = True
        channel.basic_ack(delivery.delivery_tag)
        return json.loads(body)
    except Exception as error:
        # Close the socket, or a late reply would be mistaken for the reply to the next request. Closing it also returns any
        # unacknowledged message to its queue.
        transport = channel and channel.connection._impl._transport
        if transport and transport._sock:
            transport._sock.close()
        channel = None
        declared.clear()
        if not is_sent:
            raise labrys.Fail(repr(error))
        raise
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)

signal.signal(signal.SIGALRM, time_out)
labrys.client(execute)
