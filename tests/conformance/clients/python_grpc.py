"""Uses etcd-sdk-python (gRPC): python_grpc.py HOST:PORT. Prints each successful step.

tests/conformance/users/clients.rs describes the variable LOGIN.
"""

import os
import sys
import threading
import time

import grpc
import pyetcd

host, port = sys.argv[1].split(",")[-1].rsplit(":", 1)
pki = os.environ.get("CERTIFICATES")
tls = {"ca_cert": f"{pki}/ca", "cert_cert": f"{pki}/cert", "cert_key": f"{pki}/key"} if pki else {}
login, user = os.environ.get("LOGIN"), {}
if login and not pki:
    # This client refuses to send a token without TLS.
    host, port = os.environ["TLS_ADDRESS"].rsplit(":", 1)
    tls, user = {"ca_cert": os.environ["TLS_AUTHORITY"]}, {"user": "app", "password": "app-password"}
for attempts_left in (2, 1, 0):
    try:
        etcd = pyetcd.client(host=host, port=int(port), timeout=120, **tls, **user)
        break
    except grpc.RpcError as error:
        # The server gives a handshake five seconds, and a busy machine may stall this process for longer.
        if not attempts_left or "Handshake read failed" not in error.details():
            raise


def open_channel(address, **options):
    if not pki:
        return grpc.insecure_channel(address, **options)
    files = [open(f"{pki}/{name}", "rb").read() for name in ("ca", "key", "cert")]
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), **options)


def same(came, due):
    if came != due:
        raise AssertionError(f"{came!r} came, due was {due!r}")


def keys():
    etcd.put("py/a", "1")
    value, about = etcd.get("py/a")
    same((value, about.version, about.create_revision), (b"1", 1, about.mod_revision))
    same(etcd.put("py/a", "2", prev_kv=True).prev_kv.value, b"1")
    same(etcd.put_if_not_exists("py/a", "3"), False)
    same(etcd.replace("py/a", "2", "3"), True)
    for n in range(20):
        etcd.put(f"py/r/{n:02}", str(n))
    found = [about.key for _, about in etcd.get_prefix("py/r/", sort_order="descend", limit=3)]
    same(found, [b"py/r/19", b"py/r/18", b"py/r/17"])
    same(len(list(etcd.get_range("py/r/05", "py/r/10"))), 5)
    same(etcd.get_prefix_response("py/r/", keys_only=True).count, 20)
    old = etcd.get_response("py/a", revision=about.mod_revision)
    same(old.kvs[0].value, b"1")
    same(etcd.delete_prefix("py/r/").deleted, 20)
    same(etcd.delete("py/none"), False)
    etcd.compact(about.mod_revision + 1)
    try:
        etcd.get("py/a", revision=1)
    except pyetcd.RevisionCompactedError if hasattr(pyetcd, "RevisionCompactedError") else Exception as error:
        same("compacted" in str(error) or "compacted" in type(error).__name__.lower(), True)
    else:
        raise AssertionError("a compacted revision was read")


def transactions():
    etcd.put("py/t", "1")
    compare = [etcd.transactions.value("py/t") == "1", etcd.transactions.version("py/t") > 0,
               etcd.transactions.create("py/none") == 0]
    done, answers = etcd.transaction(
        compare=compare,
        success=[etcd.transactions.put("py/t", "2"), etcd.transactions.get("py/t"),
                 etcd.transactions.txn([etcd.transactions.mod("py/t") > 1], [etcd.transactions.delete("py/u")], [])],
        failure=[etcd.transactions.get("py/t")])
    same((done, answers[1][0][0]), (True, b"2"))
    done, answers = etcd.transaction(compare=compare, success=[], failure=[etcd.transactions.get("py/t")])
    same((done, answers[0][0][0]), (False, b"2"))


def watches():
    events, cancel = etcd.watch_prefix("py/w/", prev_kv=True)

    def write():
        etcd.put("py/w/a", "1")
        etcd.put("py/w/a", "2")
        etcd.delete("py/w/a")

    writer = threading.Thread(target=write)
    writer.start()
    heard = [next(events) for _ in range(3)]
    writer.join()
    same([type(event).__name__ for event in heard], ["PutEvent", "PutEvent", "DeleteEvent"])
    same([event.prev_value for event in heard], [b"", b"1", b"2"])
    cancel()
    history, cancel = etcd.watch("py/w/a", start_revision=heard[0].mod_revision)
    same([next(history).mod_revision for _ in range(3)], [event.mod_revision for event in heard])
    cancel()


def leases():
    lease = etcd.lease(30)
    etcd.put("py/l", "1", lease=lease)
    same(lease.granted_ttl, 30)
    same(list(lease.keys), [b"py/l"])
    same(lease.remaining_ttl > 20, True)
    same(lease.refresh()[0].TTL, 30)
    lease.revoke()
    same(etcd.get("py/l")[0], None)
    same(lease.remaining_ttl, -1)
    short = etcd.lease(1)
    etcd.put("py/l", "2", lease=short)
    events, cancel = etcd.watch("py/l")
    same(type(next(events)).__name__, "DeleteEvent")
    cancel()


def locks():
    held = etcd.lock("py/lock", ttl=120)
    same(held.acquire(), True)
    wanted = etcd.lock("py/lock", ttl=120)
    same(wanted.acquire(timeout=0), False)
    freed = threading.Timer(0.2, held.release)
    freed.start()
    began = time.monotonic()
    same(wanted.acquire(timeout=120), True)
    same(time.monotonic() - began < 10, True)
    wanted.release()


def member():
    status = etcd.status()
    same(status.version.startswith("3.7."), True)
    same(len(list(etcd.members)), 1)
    same(list(etcd.list_alarms()), [])
    etcd.create_alarm()
    same([alarm.alarm_type for alarm in etcd.list_alarms()], [1])
    try:
        etcd.put("py/full", "x")
    except Exception as error:
        same("space exceeded" in str(error), True)
    else:
        raise AssertionError("written in spite of the alarm")
    etcd.disarm_alarm()
    etcd.put("py/full", "x")
    etcd.defragment()


def field(number, value):
    """Encodes a field of a protobuf message."""
    length, left = b"", len(value)
    while left >= 0x80:
        length, left = length + bytes([left & 0x7F | 0x80]), left >> 7
    return bytes([number << 3 | 2]) + length + bytes([left]) + value


def compression():
    """Sends compressed requests, which the server accepts up to its limit, and reads the value."""
    gzip = grpc.Compression.Gzip
    with open_channel(f"{host}:{port}", compression=gzip) as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        put(field(1, b"py/z") + field(2, b"z" * 100_000), timeout=120)
        same(etcd.get("py/z")[0], b"z" * 100_000)
        got = channel.unary_unary("/etcdserverpb.KV/Range")(field(1, b"py/z"), timeout=120)
        same(got.count(b"z" * 100_000), 1)
        try:
            put(field(1, b"py/z") + field(2, b"z" * (3 << 20)), timeout=120)
        except grpc.RpcError as error:
            same(error.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
        else:
            raise AssertionError("3 MiB were taken")


def deadlines():
    """A call ends when its deadline has passed."""
    with open_channel(f"{host}:{port}") as channel:
        observe = channel.unary_stream("/v3electionpb.Election/Observe")
        try:
            next(observe(field(1, b"py/nobody"), timeout=0.3))
        except grpc.RpcError as error:
            same(error.code(), grpc.StatusCode.DEADLINE_EXCEEDED)
        else:
            raise AssertionError("somebody leads")


def refused(text, call):
    try:
        call()
    except grpc.RpcError as error:
        same(error.details(), f"etcdserver: {text}")
    else:
        raise AssertionError(f"no error: {text}")


def refusals():
    refused("permission denied", lambda: etcd.get("secret"))
    refused("authentication failed, invalid user ID or password",
            lambda: pyetcd.client(host=host, port=int(port), timeout=120, user="app", password="wrong", **tls))


def expiry():
    """This client never renews its token."""
    time.sleep(int(os.environ["PAUSE_SECONDS"]))
    refused("invalid auth token", lambda: etcd.get("py/a"))


steps = (keys, transactions, watches, leases, locks, member, compression, deadlines)
if login:
    steps = (expiry,) if login == "expiring" else (transactions, watches, locks, refusals)
for step in steps:
    if step.__name__ in os.environ.get("SKIPPED_STEPS", "").split("|"):
        continue
    step()
    print("ok etcd-sdk-python:", step.__name__, flush=True)
