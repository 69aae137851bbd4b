"""Forks, signals and cancelled tasks."""

import asyncio
import os
import signal
import sys
import traceback
import warnings

from servers import PATIENCE
from shells import Case, wait_until

import quoin


class Interruptions(Case):
    def in_child(self, function):
        # Python warns about a fork while there are threads, which is the case under test.
        warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
        if (pid := os.fork()) == 0:
            try:
                signal.alarm(PATIENCE)
                function()
                os._exit(0)
            finally:
                traceback.print_exc()
                sys.stderr.flush()
                os._exit(1)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)

    def tls_server(self):
        server = self.cluster(tls=True)
        files = [server.pki / name for name in ("ca.crt", "client.crt", "client.key")]
        return {
            "endpoints": server.addresses,
            "tls": quoin.tls_context(*files),
            "timeout": PATIENCE,
            "silence_timeout": PATIENCE,
        }

    def test_a_fork_leaves_connections_and_locks_to_the_parent(self):
        client = self.connect(**self.tls_server())

        def child():
            client.put("a", "child")
            self.assertNotEqual(client._pool._available[0]._session.id, channel._session.id)
            self.assertEqual(next(watch).value, b"child")
            self.assertTrue(lock.lost and lease.wait_lost())
            self.assertFalse(client.lock("l", ttl=600).acquire(0))
            lock.__exit__(None, None, None)
            client.close()

        with client.lock("l", ttl=600) as lock, client.lease(600) as lease:
            watch, (channel,) = client.watch("a"), client._pool._available
            wait_until(lambda: client.delete("a") and channel._session.id)
            connection = channel.connector.connection
            self.in_child(child)
            self.assertTrue(client.txn([lock.held()], [quoin.Put("a", "parent", lease=lease.id)]))
            self.assertEqual([next(watch).value, next(watch).value], [b"child", b"parent"])
            self.assertIs(channel.connector.connection, connection)

    def test_a_fork_within_an_event_loop(self):
        client = quoin.AsyncClient(**self.tls_server())

        async def child(lock, watch):
            async with client:
                await client.put("a", "child")
                self.assertEqual((await anext(watch)).value, b"child")
                self.assertTrue(lock.lost)

        async def parent():
            async with client, client.lock("l", ttl=600) as lock, client.watch("a") as watch:
                self.in_child(lambda: asyncio.run(child(lock, watch)))
                self.assertTrue(await client.txn([lock.held()], [quoin.Put("a", "parent")]))
                self.assertEqual((await anext(watch)).value, b"child")

        asyncio.run(parent())

    def test_a_client_moves_to_another_event_loop(self):
        warnings.simplefilter("ignore", ResourceWarning)
        client = quoin.AsyncClient(self.cluster().addresses, timeout=PATIENCE)
        asyncio.run(client.put("a", "1"))
        self.assertEqual(asyncio.run(client.get("a")).value, b"1")
        asyncio.run(client.close())

    def test_keyboard_interrupt(self):
        (member,) = self.cluster().members
        client = self.connect(member.address)
        client.put("b", "1")
        watch = client.watch("b")
        usual = signal.signal(signal.SIGALRM, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGALRM, usual)
        member.pause()
        for call in (lambda: client.put("a", ""), lambda: client.get("a"), watch.next):
            with self.assertRaises(KeyboardInterrupt):
                signal.setitimer(signal.ITIMER_REAL, 0.2)
                call()
        member.resume()
        self.assertEqual(client.put("b", "2", previous=True).previous.value, b"1")
        self.assertEqual(next(watch).value, b"2")

    def test_cancellation_affects_only_its_task(self):
        (member,) = self.cluster().members

        async def cancel(*coroutines):
            tasks = [asyncio.create_task(it) for it in coroutines]
            await asyncio.sleep(0.1)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            self.assertTrue(all(task.cancelled() for task in tasks))

        async def main():
            client = quoin.AsyncClient(member.address, timeout=PATIENCE, silence_timeout=PATIENCE)
            async with client, client.watch("b") as watch, client.lock("l", ttl=600):
                member.pause()
                others = asyncio.gather(*(client.put("b", "") for _ in range(5000)))
                await cancel(client.put("a", ""), client.batch([quoin.Put("a", "")]), watch.next())
                member.resume()
                await others
                self.assertEqual((await client.get("b")).version, 5000)
                self.assertEqual((await watch.next()).version, 1)
                await cancel(client.lock("l", ttl=600).acquire())
                self.assertEqual(await client.count("l/", prefix=True), 1)

        asyncio.run(main())
