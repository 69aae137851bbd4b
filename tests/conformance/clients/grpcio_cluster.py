"""Names the cluster of tests/conformance/stacks.rs in each way that gRPC's C core offers.

It encodes its few messages itself, so that it runs with any version of grpcio.
"""

import queue
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

PATIENCE = 120


def field(number, content):
    return bytes([number << 3 | 2, len(content)]) + content


def decode(message):
    """Returns the values of each field number."""
    rest = iter(message)

    def varint():
        byte = next(rest)
        return byte & 127 | (varint() << 7 if byte > 127 else 0)

    fields = {}
    for tag in rest:
        value = varint()
        if tag & 7 == 2:
            value = bytes(next(rest) for _ in range(value))
        fields.setdefault(tag >> 3, []).append(value)
    return fields


def revision(response):
    return decode(response[1][0])[3][0]


def put(channel, key, metadata=None):
    call = channel.unary_unary("/etcdserverpb.KV/Put")
    return revision(decode(call(field(1, key), PATIENCE, metadata)))


class Watch:
    def __init__(self, channel, key):
        self.requests = queue.SimpleQueue()
        self.requests.put(field(1, field(1, key)))
        method = channel.stream_stream("/etcdserverpb.Watch/Watch")
        self.call = method(iter(self.requests.get, None), PATIENCE)
        assert self.next().keys() == {1, 3}, "the watch is created"

    def next(self):
        return decode(next(self.call))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.call.cancel()
        self.requests.put(None)


def put_and_watch(channel):
    with Watch(channel, b"k") as watch:
        assert put(channel, b"k") in (revision(watch.next()) for _ in range(100))


def channels():
    tls = grpc.ssl_channel_credentials(Path("ca").read_bytes())
    balanced = [("grpc.lb_policy_name", "round_robin")]
    named = [("grpc.ssl_target_name_override", "cluster.test")]
    addresses = "ipv4:127.0.0.1:{0},127.0.0.2:{0},127.0.0.3:{0}"
    return [
        grpc.insecure_channel(addresses.format(2379)),
        grpc.insecure_channel(addresses.format(2379), balanced),
        grpc.insecure_channel("dns:///cluster.test:2379", balanced),
        grpc.secure_channel("cluster.test:2479", tls),
        grpc.secure_channel(addresses.format(2479), tls, named),
        grpc.insecure_channel(f"unix://{Path.cwd()}/socket:2"),
    ]


def check_one_response_for_each_revision(channel):
    with Watch(channel, b"shared") as watch, ThreadPoolExecutor(8) as writers:
        for written in sorted(writers.map(lambda _: put(channel, b"shared"), range(100))):
            response = watch.next()
            assert (revision(response), len(response[11])) == (written, 1)


def fail_over(channel):
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            return put_and_watch(channel)
        except grpc.RpcError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def main():
    ways = channels()
    for channel in ways:
        put_and_watch(channel)
    copied_headers = [("keep-alive", "timeout=5"), ("upgrade", "h2c"), ("transfer-encoding", "chunked")]
    put(ways[0], b"other", copied_headers)
    check_one_response_for_each_revision(ways[0])
    with Watch(ways[0], b"lasting") as lasting:
        for _ in range(3000):
            with Watch(ways[0], b"brief"):
                pass
        assert put(ways[0], b"lasting") == revision(lasting.next())
    print("kill the first member", file=sys.stderr, flush=True)
    sys.stdin.read()
    for channel in ways:
        fail_over(channel)


main()
