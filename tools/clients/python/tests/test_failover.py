"""Members that are killed, paused and restarted."""

import signal
import threading

from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin


class Failover(Case):
    def test_calls_watches_and_locks_leave_a_paused_and_a_killed_member(self):
        cluster = self.cluster(3)
        for address in cluster.addresses:
            self.connect(address).get("a")
        client = self.connect(cluster.addresses, silence_timeout=1.5)
        watch = client.watch("a")
        with client.lock("l", ttl=600) as lock:
            cluster.members[0].pause()
            event = background(next, watch)
            self.assertIsNone(client.get("a"))
            client.put("a", "")
            self.assertEqual(event.result(PATIENCE).version, 1)
            cluster.members[0].resume()
            cluster.members[1].stop()
            self.assertEqual(client.get("a").version, 1)
            self.assertTrue(client.txn([lock.held()], [quoin.Put("a", "")]))
            self.assertEqual(watch.next(PATIENCE).version, 2)
        self.assertEqual(client.count("l/", prefix=True), 0)

    def test_a_rolling_restart_executes_each_write_once(self):
        cluster = self.cluster(3)
        client = self.connect(cluster.addresses)
        client.get("a")
        watch, written, stop = client.watch("a"), [], threading.Event()
        self.addCleanup(stop.set)

        def write():
            while not stop.wait(0.005):
                values = [b"%d" % (len(written) + n) for n in range(5)]
                client.put("a", values[0])
                client.batch(quoin.Put("a", value) for value in values[1:])
                written.extend(values)

        writer = background(write)
        for member in cluster.members:
            goal = len(written) + 10
            wait_until(lambda goal=goal: len(written) >= goal or writer.done())
            member.stop(signal.SIGTERM)
            member.start()
            self.connect(member.address).get("a")
        stop.set()
        writer.result(PATIENCE)
        self.assertEqual(client.get("a").version, len(written))
        self.assertEqual([watch.next(PATIENCE).value for _ in written], written)

    def test_an_idle_watch_survives_a_compaction_and_a_restart(self):
        (member,) = self.cluster().members
        client = self.connect(member.address, silence_timeout=1.5)
        watch = client.watch("a")
        revision = client.batch([quoin.Put("other", "")] * 3)[-1].revision
        wait_until(lambda: watch.revision == revision)
        client.compact(revision)
        member.stop(signal.SIGTERM)
        self.assertRaisesRegex(quoin.Unavailable, member.address, client.put, "a", "", timeout=0.2)
        self.assertIsNone(watch.next(0.1))
        member.start()
        client.put("a", "1")
        self.assertEqual(watch.next(PATIENCE).value, b"1")

    def test_calls_go_to_the_leader(self):
        cluster = self.cluster(3)
        clients = [self.connect(cluster.addresses[n:] + cluster.addresses[:n]) for n in range(2)]
        for client in clients:
            self.assertIn(self.wait_for_leader(cluster, client), cluster.members)

    def test_a_watch_that_cannot_move_waits_for_its_paused_member(self):
        (member,) = self.cluster().members
        client = self.connect(member.address)
        client.get("ready")
        watch = self.connect(member.address, silence_timeout=1.5).watch("a")
        # The member pauses before it has reported this progress.
        client.compact(client.batch([quoin.Put("other", "")] * 3)[-1].revision)
        member.pause()
        self.assertIsNone(watch.next(2.5))
        member.resume()
        client.put("a", "1")
        self.assertEqual(watch.next(PATIENCE).value, b"1")


class AsyncioFailover(Asyncio, Failover):
    pass
