"""Labrys's client for NATS JetStream (docs/clients.md), on nats-py."""
import asyncio, json, time, uuid
import labrys, nats
from labrys import drivers
from nats.js import api
from nats.js.errors import APIError, NoStreamResponseError, NotFoundError

reads, message_ids = drivers.settings.get("reads", "confirmed"), drivers.settings.get("message-ids", "true")
# A key-value bucket is a stream that keeps the last message of each subject.
BUCKET = dict(max_msgs_per_subject=1, discard="new", allow_direct=reads == "direct")
KIND = {"kafka": {}, "queue": dict(retention="workqueue")}.get(drivers.workload, BUCKET)
# An attached cluster may still have the stream of another workload.
STREAM = f"labrys-{drivers.workload}" if drivers.is_attached else "labrys"
STREAM_NOT_FOUND = 10059
WRONG_LAST_SEQUENCE = (10071, 10164)
connection, js, consumers = None, None, set()
last_used, may_lack_stream = 0.0, True

async def connect(timeout):
    """Connects to the client's own node. Automatic reconnection is off, so the driver never sends a request twice."""
    global connection, js, last_used

    async def ignore(_):
        pass

    # The event loop rests between operations, so a server may have dropped an idle client for missing its pings. Let the driver see that.
    if time.monotonic() - last_used > 1:
        await asyncio.sleep(0.01)
    last_used = time.monotonic()
    if connection is None or not connection.is_connected:
        connection = await nats.connect(
            drivers.own.address, user=drivers.user, password=drivers.password, tls=drivers.tls_context(),
            allow_reconnect=False, connect_timeout=0.5, max_reconnect_attempts=1, reconnect_time_wait=0, error_cb=ignore
        )
    js = connection.jetstream(timeout=timeout)

async def prepare(timeout):
    """Creates the stream if the servers say that it is missing. Without a leader they say nothing, and a stream may still work."""
    global may_lack_stream
    try:
        await connection.jetstream(timeout=timeout / 3).stream_info(STREAM)
    except NotFoundError:
        replicas = int(drivers.settings.get("replicas", min(len(drivers.servers), 3)))
        await js.add_stream(name=STREAM, subjects=[f"{STREAM}.>"], num_replicas=replicas, **KIND)
    except nats.errors.Error:
        return
    may_lack_stream = False

def suspect_stream():
    global may_lack_stream
    may_lack_stream = True

async def harmless(call):
    """Awaits a call and turns any error into a `fail`. Only for calls that have no effect that the history could show."""
    try:
        return await call
    except (OSError, nats.errors.Error) as error:
        if isinstance(error, nats.errors.NoRespondersError):
            suspect_stream()
        raise labrys.Fail(repr(error))

async def publish(subject, value, revision=None):
    """Publishes a message and returns its sequence number.

    If `revision` is given and is not the sequence number of the subject's last message, publishes nothing and returns None.
    """
    headers = None
    if revision is not None:
        headers = {api.Header.EXPECTED_LAST_SUBJECT_SEQUENCE.value: str(revision)}
    elif message_ids == "true":
        # Without an ID, the servers may store a message twice, even if it was sent only once.
        headers = {api.Header.MSG_ID.value: uuid.uuid4().hex}
    try:
        return (await js.publish(subject, json.dumps(value).encode(), headers=headers)).seq
    except NoStreamResponseError:
        suspect_stream()
        raise labrys.Fail("no responders")
    except APIError as error:
        if error.err_code not in WRONG_LAST_SEQUENCE:
            raise

async def get(subject):
    """Returns the value and its revision, or (None, 0) if the key is missing. If the stream itself is gone, every key is missing."""
    try:
        message = await js.get_msg(STREAM, subject=subject, direct=reads == "direct")
        return json.loads(message.data), int(message.seq)
    except NotFoundError as error:
        if error.err_code == STREAM_NOT_FOUND:
            suspect_stream()
        return None, 0

async def register(op):
    subject = f"{STREAM}.kv.{op.key}"
    if op.f == "write":
        await publish(subject, op.value)
        return op.value
    for _ in range(5):
        value, revision = await harmless(get(subject))
        if op.f == "read":
            # Only writes go through Raft. Writing the same value back proves that it was still current.
            if reads != "confirmed" or await publish(subject, value, revision):
                return value
        elif value != op.value[0]:
            # `precondition-failed` claims that the key had another value, so it is confirmed as a read is.
            if reads != "confirmed" or await publish(subject, value, revision):
                raise labrys.Fail("precondition-failed")
        elif await publish(subject, op.value[1], revision):
            return op.value
    raise labrys.Fail("contention")

async def fetch(subject, offset):
    records = []
    try:
        while len(records) < 8:
            message = await js.get_msg(STREAM, seq=max(offset, 1), subject=subject, next=True)
            records.append([message.seq, json.loads(message.data)])
            offset = message.seq + 1
    except NotFoundError as error:
        if error.err_code == STREAM_NOT_FOUND:
            suspect_stream()
    return records

async def dequeue(key):
    name = f"queue-{key}"
    if name not in consumers:
        await js.add_consumer(STREAM, durable_name=name, filter_subject=f"{STREAM}.jobs.{key}", ack_policy="explicit", ack_wait=2)
        consumers.add(name)
    # Send the pull request by hand, because the driver's `fetch` cannot tell an empty queue from a timeout.
    request = json.dumps({"batch": 1, "no_wait": True}).encode()
    inbox = await connection.subscribe(connection.new_inbox())
    try:
        await connection.publish(f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{name}", request, reply=inbox.subject)
        message = await inbox.next_msg(1)
    finally:
        await inbox.unsubscribe()
    if message.data:
        # A lost acknowledgement leads to a redelivery, which `total-queue` allows.
        await message.ack()
        return json.loads(message.data)
    state = await js.consumer_info(STREAM, name)
    if message.headers.get("Status") != "404" or state.num_ack_pending or state.num_pending:
        raise labrys.Fail("messages are pending")

async def perform(op):
    await harmless(connect(op.timeout * 0.9))
    if may_lack_stream:
        await harmless(prepare(op.timeout))
    if op.f == "produce":
        return await publish(f"{STREAM}.log.{op.key}", op.value)
    if op.f == "fetch":
        return await fetch(f"{STREAM}.log.{op.key}", op.value)
    if op.f == "enqueue":
        await publish(f"{STREAM}.jobs.{op.key}", op.value)
        return op.value
    return await (dequeue(op.key) if op.f == "dequeue" else register(op))

loop = asyncio.new_event_loop()
# `dequeue` is listed as a read, so that its errors are `fail`: it removes a message only when it also returns that message.
labrys.client(lambda op: loop.run_until_complete(asyncio.wait_for(perform(op), op.timeout * 0.9)), reads=["read", "fetch", "dequeue"])
