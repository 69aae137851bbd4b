"""The load of the rows "python" of tools/compare: puts or gets of random keys through one client.

It prints the calls per second, and fails if any call does. One caller uses a blocking client;
several are tasks of asyncio. Gets need the keys that "quoin-bench get --preload" writes.
"""

import argparse
import asyncio
import random
import signal
import time
from importlib import import_module
from typing import Any

WARM_UP_SECONDS = 0.5


class Load:
    """The calls that the flags describe."""

    def __init__(self, flags: argparse.Namespace) -> None:
        self.flags = flags
        self.keys = [b"%024d" % number for number in range(flags.keys)]
        self.value = b"v" * flags.value_size

    def connect(self, *, blocking: bool) -> Any:
        """Returns the client, as a context manager."""
        # Only one package is imported, because the two for gRPC register the same protobuf files.
        if self.flags.client == "native":
            quoin = import_module("quoin")
            return (quoin.Client if blocking else quoin.AsyncClient)([self.flags.endpoint])
        host, port = self.flags.endpoint.rsplit(":", 1)
        client = import_module("pyetcd").client if blocking else import_module("aetcd").Client
        return client(host=host, port=int(port))

    def check(self, found: Any) -> None:
        """Fails unless a get has returned a value of the expected size."""
        # etcd-sdk-python returns a plain pair of the value and its metadata.
        value = found[0] if type(found) is tuple else getattr(found, "value", None)
        if value is None or len(value) != len(self.value):
            raise LookupError(f"a key has no value of {len(self.value)} bytes")

    def repeat(self, client: Any, until: float) -> int:
        """Calls a blocking client until this time, and returns the number of calls."""
        calls = 0
        while time.monotonic() < until:
            if self.flags.call == "put":
                client.put(random.choice(self.keys), self.value)
            else:
                self.check(client.get(random.choice(self.keys)))
            calls += 1
        return calls

    async def repeat_async(self, client: Any, until: float) -> int:
        """Like repeat, for a client of asyncio."""
        calls = 0
        while time.monotonic() < until:
            if self.flags.call == "put":
                await client.put(random.choice(self.keys), self.value)
            else:
                self.check(await client.get(random.choice(self.keys)))
            calls += 1
        return calls

    def measure(self) -> float:
        """Returns the calls per second of one blocking caller."""
        with self.connect(blocking=True) as client:
            self.repeat(client, time.monotonic() + WARM_UP_SECONDS)
            began = time.monotonic()
            return self.repeat(client, began + self.flags.seconds) / (time.monotonic() - began)

    async def measure_async(self) -> float:
        """Returns the calls per second of all tasks."""
        async with self.connect(blocking=False) as client:

            async def repeat_all(until: float) -> int:
                tasks = [self.repeat_async(client, until) for _ in range(self.flags.callers)]
                return sum(await asyncio.gather(*tasks))

            await repeat_all(time.monotonic() + WARM_UP_SECONDS)
            began = time.monotonic()
            return await repeat_all(began + self.flags.seconds) / (time.monotonic() - began)


def main() -> None:
    """Runs the load that the command line describes."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoint", default="127.0.0.1:2379")
    parser.add_argument("--client", choices=["native", "grpc"], default="native")
    parser.add_argument("--call", choices=["put", "get"], default="get")
    parser.add_argument("--callers", type=int, default=1)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--value-size", type=int, default=256)
    parser.add_argument("--seconds", type=float, default=5)
    flags = parser.parse_args()
    # The clients for gRPC would wait forever for a server that hangs.
    signal.alarm(int(flags.seconds) + 60)
    load = Load(flags)
    rate = load.measure() if flags.callers == 1 else asyncio.run(load.measure_async())
    print(f"{rate:.1f}")


if __name__ == "__main__":
    main()
