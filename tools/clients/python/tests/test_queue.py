"""Queues against real servers. test_sessions.py has the claims whose replies are lost."""

import struct

from servers import PATIENCE, Cluster
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin import Add, Put
from quoin._blocking_io import run
from quoin._frames import ALARM
from quoin._requests import Request


def values(items):
    return b"".join(it.value for it in items)


class Queues(Case):
    @classmethod
    def setUpClass(cls):
        cls.server = Cluster()
        cls.addClassCleanup(cls.server.close)

    def setUp(self):
        self.client = self.connect(self.server.addresses)
        self.client.delete("", prefix=True)

    def queue(self, items=""):
        queue = self.client.queue("q", ttl=600)
        for item in items:
            queue.put(item)
        return queue

    def test_the_keys_are_those_of_the_rust_client(self):
        client, queue = self.client, self.queue()
        # This is how 0.10.0 has stored an item.
        client.put(b"q/items/32768/%016x/%016x-7" % (client.status().revision, 1), "b")
        revision = queue.put("c")
        queue.put("d", priority=65535)
        queue.put("a", priority=7)
        self.assertEqual(client.leases(), [])
        items = queue.claim_many(9)
        self.assertEqual(values(items), b"abcd")
        rest = b"32768/%016x" % revision
        self.assertEqual((items[2].key, items[2].mark), (b"q/items/" + rest, b"q/claims/" + rest))
        self.assertEqual(client.get(items[2].mark).create_revision, items[2].fence)
        queue.complete(*items)
        self.assertEqual(client.count("q/", prefix=True), 0)

    def test_an_item_is_completed_once(self):
        queue = self.queue("ab")
        first, second = queue.claim_many(2)
        (added,) = queue.complete(first, then=[Add("n")]).results
        self.assertEqual(added.sum, 1)
        self.assertRaises(quoin.LeaseLost, queue.complete, second, first, then=[Add("n")])
        self.assertEqual((self.client.get("n").value, queue.take(0)), (b"1", b"b"))

    def test_one_request_completes_and_claims(self):
        queue = self.queue("abc")
        first = queue.claim()
        rest = queue.complete_and_claim(first, count=9, then=[Put("result", "")])
        self.assertEqual(values(rest), b"bc")
        self.assertEqual(self.client.get("result").mod_revision, rest[0].fence)
        self.assertRaises(quoin.LeaseLost, queue.complete_and_claim, first)
        self.assertEqual(queue.complete_and_claim(*rest), [])
        self.assertEqual(self.client.count("q/", prefix=True), 0)

    def test_a_released_item_comes_first_with_a_larger_fence(self):
        queue, other = self.queue("ab"), self.queue()
        old = queue.claim()
        queue.release(old)
        new = other.claim()
        self.assertEqual((new.value, new.fence > old.fence), (b"a", True))
        queue.release(old)
        self.assertRaises(quoin.LeaseLost, queue.complete, old)
        self.assertTrue(self.client.txn([new.held()]))

    def test_a_consumer_continues_after_its_lease_has_ended(self):
        queue = self.queue("a")
        old = queue.claim()
        self.client.revoke(self.client.get(old.mark).lease)
        new = queue.claim()
        self.assertRaises(quoin.LeaseLost, queue.complete, old)
        self.assertTrue(queue.complete(new))

    def test_waits_end_with_an_item_a_timeout_or_close(self):
        queue, other = self.queue(), self.queue()
        self.assertEqual((queue.claim(0), queue.take(0.1)), (None, None))
        self.assertEqual(queue.claim_many(2, 1.2), [])
        claimed = background(queue.claim)
        other.put("")
        self.assertEqual(claimed.result(PATIENCE).value, b"")
        taken = background(other.take)
        queue.close()
        self.assertEqual(taken.result(PATIENCE), b"")
        waiting = background(self.assertRaises, quoin.Closed, other.claim)
        other.close()
        waiting.result(PATIENCE)
        self.assertEqual(self.client.leases(), [])

    def test_a_full_store_can_be_drained(self):
        server = self.cluster()
        queue = self.connect(server.addresses).queue("q")
        queue.put("a")
        admin = self.closing(quoin.Client(server.addresses, timeout=PATIENCE))
        no_space = struct.pack("<QBB", admin.status().member_id, 1, 1)
        run(admin._pool.call(Request(ALARM, no_space, writes=True)))
        self.assertRaisesRegex(quoin.Refused, "space", queue.claim)
        self.assertEqual((queue.take(0), queue.take(0)), (b"a", None))

    def test_each_item_is_completed_once_through_a_failover(self):
        cluster = self.cluster(3)
        for address in cluster.addresses:
            self.connect(address).get("a")
        client = self.connect(cluster.addresses, silence_timeout=3)

        def consume():
            with client.queue("q", ttl=600) as queue:
                while (item := queue.claim()).value:
                    queue.complete(item, then=[Add(b"done/" + item.value)])

        def produce(numbers):
            for number in numbers:
                producer.put(str(number))

        consumers, producer = [background(consume) for _ in range(4)], client.queue("q")
        leader = self.wait_for_leader(cluster, client)
        producing = background(produce, range(200))
        wait_until(lambda: client.count("done/", prefix=True) >= 20)
        leader.stop()
        producing.result(PATIENCE)
        # Each consumer that stops releases this item for the next one.
        producer.put("")
        for consumer in consumers:
            consumer.result(PATIENCE)
        self.assertEqual(values(client.range("done/", prefix=True)), b"1" * 200)
        self.assertEqual(client.count("q/", prefix=True), 1)


class AsyncioQueues(Asyncio, Queues):
    pass
