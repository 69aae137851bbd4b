"""Silent addresses, dead connections and stalled links.

The clients' own timeouts are far beyond PATIENCE where a call must not wait for them.
"""

import asyncio
import socket
import threading
import time
from unittest import mock

from links import Link, split
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin


class Networks(Case):
    def setUp(self):
        (self.member,) = self.cluster().members
        self.direct = self.connect(self.member.address)
        self.direct.get("ready")

    def resolve(self, addresses):
        """Makes `addresses()` the answer for the name members.test; returns that endpoint."""
        real = socket.getaddrinfo

        def look_up(host, *args, **options):
            hosts = addresses() if host == "members.test" else [host]
            return [found for it in hosts for found in real(it, *args, **options)]

        patch = mock.patch("socket.getaddrinfo", look_up)
        patch.start()
        self.addCleanup(patch.stop)
        return self.member.address.replace("127.0.0.1", "members.test")

    def test_a_silent_address_leaves_time_for_the_next(self):
        port = split(self.member.address)[1]
        # It accepts one connection without answering, and then drops packets.
        self.closing(socket.create_server(("127.0.0.2", port), backlog=0))
        name = self.resolve(lambda: ["127.0.0.2", "127.0.0.1"])
        for _ in range(2):
            self.assertIsNone(self.connect(name, silence_timeout=1).get("a"))
        client = self.connect([f"127.0.0.2:{port}", self.member.address])
        self.assertIsNone(client.get("a", timeout=8))

    def test_a_timeout_covers_the_lookup_of_a_name(self):
        may_answer = threading.Event()
        self.addCleanup(may_answer.set)
        client = self.connect(self.resolve(lambda: may_answer.wait() and ["127.0.0.1"]))
        background(
            self.assertRaises, quoin.Unavailable, lambda: client.get("a", timeout=0.1)
        ).result(PATIENCE)

    def test_a_timeout_covers_the_whole_wait_for_a_lock(self):
        client = self.connect(self.member.address, timeout=600, silence_timeout=1)
        self.direct.put("l/holder", "")

        def acquire(timeout):
            try:
                return client.lock("l", ttl=600).acquire(timeout)
            except quoin.Unavailable:
                return False

        waiter = background(acquire, 1)
        wait_until(lambda: waiter.done() or self.direct.count("l/", prefix=True) == 2)
        self.member.stop()
        try:
            self.assertFalse(waiter.result(PATIENCE))
            self.assertFalse(background(acquire, 0.1).result(PATIENCE))
        finally:
            self.member.start()
        wait_until(lambda: self.direct.count("l/", prefix=True) == 1)

    def test_idle_connections_to_a_machine_that_has_lost_power(self):
        link = self.closing(Link(self.member.address))
        client = self.connect(link.address)
        self.member.pause()
        writers = [background(client.put, "a", "") for _ in range(8)]
        wait_until(lambda: len(link.clients) == (8 if self.shell is quoin.Client else 1))
        self.member.resume()
        for writer in writers:
            writer.result(PATIENCE)
        link.lose_power()
        # No machine restarts faster.
        time.sleep(1)
        for writer in [background(client.put, "a", "") for _ in range(8)]:
            writer.result(PATIENCE)
        self.assertEqual(client.get("a").version, 16)


class AsyncioNetworks(Asyncio, Networks):
    def test_a_long_reply_delays_no_other_call_and_ends_with_its_task(self):
        self.direct.batch(quoin.Put(f"k{n}", bytes(100_000)) for n in range(10))
        link = self.closing(Link(self.member.address))
        link.reply_bytes_max = 200_000

        async def main():
            async with quoin.AsyncClient(link.address, timeout=600, silence_timeout=600) as client:
                reader = asyncio.create_task(client.execute(quoin.Get("k", prefix=True)))
                await asyncio.to_thread(link.has_dropped.wait, PATIENCE)
                await client.put("a", "", timeout=PATIENCE)
                reader.cancel()
                await client.put("a", "", timeout=PATIENCE)
                self.assertEqual((await client.get("a")).version, 2)
                await asyncio.to_thread(wait_until, lambda: len(link.clients) == 1)

        asyncio.run(main())
