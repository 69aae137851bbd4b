"""Batches, queues and self-renewing leases whose replies are lost. tests/scenarios has the rest."""

import asyncio

from links import Link
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin import Add, Append, Claim, Put


class Sessions(Case):
    def ready(self):
        """Returns a cluster whose version has risen, so that it has sessions."""
        cluster = self.cluster()
        for address in cluster.addresses:
            client = self.closing(quoin.Client(address, timeout=PATIENCE))
            wait_until(lambda it=client: it.delete("a") and it._pool._available[0]._session.id)
        return cluster

    def lose_reply(self, link, call):
        """Starts a call, and returns when the server has answered it in vain."""
        link.reply_bytes_max = 0
        outcome = background(call)
        self.assertTrue(link.has_dropped.wait(PATIENCE))
        return outcome

    def test_a_batch_keeps_its_order_through_a_crash(self):
        (member,) = self.ready().members
        link = self.closing(Link(member.address))
        client = self.connect(link.address)
        client.put("a", "")
        puts = [Put("a", "", previous=True)] * 1500
        outcome = self.lose_reply(link, lambda: client.batch(puts))
        member.stop()
        member.start()
        link.repair()
        versions = [it.previous.version for it in outcome.result(PATIENCE)]
        self.assertEqual(versions, list(range(1, len(puts) + 1)))

    def test_the_results_and_refusals_of_a_batch_are_repeated(self):
        server = self.ready()
        server.enable_auth()
        link = self.closing(Link(server.addresses[0]))
        client = self.connect(link.address, user="shop", password="secret")
        first = client.put("/shop/a", "0").revision

        def write():
            with self.assertRaises(quoin.BatchError) as caught:
                client.batch(Put(it, "", previous=True) for it in ("/shop/a", "other", "/shop/a"))
            return caught.exception.results

        outcome = self.lose_reply(link, write)
        link.repair()
        before, denied, after = outcome.result(PATIENCE)
        self.assertEqual((before.revision, before.previous.value), (first + 1, b"0"))
        self.assertEqual((denied.code, after.previous.version), (259, 2))
        self.assertEqual(client.get("/shop/a").version, 3)

    def test_a_self_renewing_lease_is_granted_once(self):
        link = self.closing(Link(self.ready().addresses[0]))
        client = self.connect(link.address)
        client.put("a", "")
        outcome = self.lose_reply(link, lambda: client.lease(600))
        link.repair()
        self.assertEqual([outcome.result(PATIENCE).id], client.leases())

    def test_the_atomic_operations_of_a_batch_take_effect_once(self):
        link = self.closing(Link(self.ready().addresses[0]))
        client = self.connect(link.address)
        client.add("n")
        claim = Claim("q/", "m/", delete=True)

        def write():
            with self.assertRaises(quoin.BatchError) as caught:
                client.batch([Add("n", ceiling=1), Add("n", -1), Append("q/", "a"), claim])
            return caught.exception.results

        outcome = self.lose_reply(link, write)
        link.repair()
        bound, added, appended, claimed = outcome.result(PATIENCE)
        self.assertEqual((type(bound), bound.value, added.sum), (quoin.OutOfBounds, 1, 0))
        self.assertEqual([it.key for it in claimed.pairs], [appended.key])
        self.assertEqual((client.get("n").version, client.count("q/", prefix=True)), (2, 0))

    def consumer(self):
        """Returns a link, a queue that uses it, its open claim, and a client without the link."""
        (address,) = self.ready().addresses
        link = self.closing(Link(address))
        queue = self.connect(link.address).queue("q", ttl=600)
        queue.put("first")
        return link, queue, queue.claim(), self.connect(address)

    def test_a_queue_loses_no_item_even_if_its_result_is_not_kept(self):
        link, queue, first, direct = self.consumer()
        for value in (b"short", bytes(300_000)):
            queue.put(value)
            outcome = self.lose_reply(link, queue.take)
            link.repair()
            self.assertEqual(outcome.result(PATIENCE), value)
        queue.complete(first)
        self.assertEqual((direct.count("q/", prefix=True), len(direct.leases())), (0, 1))

    def test_a_completion_succeeds_even_if_its_new_items_are_not_kept(self):
        link, queue, first, direct = self.consumer()
        queue.put(bytes(300_000))
        outcome = self.lose_reply(link, lambda: queue.complete_and_claim(first))
        link.repair()
        self.assertEqual(outcome.result(PATIENCE), [])
        self.assertEqual(queue.take(PATIENCE), bytes(300_000))
        self.assertEqual(direct.count("q/", prefix=True), 0)


class AsyncioSessions(Asyncio, Sessions):
    def test_a_cancelled_claim_releases_only_its_own_item(self):
        link, queue, first, direct = self.consumer()
        queue.put("second")
        link.reply_bytes_max = 0
        claim = asyncio.run_coroutine_threadsafe(queue._target.claim(), queue._loop)
        wait_until(lambda: direct.count("q/claims/", prefix=True) == 2)
        claim.cancel()
        link.repair()
        self.assertEqual(direct.queue("q").take(PATIENCE), b"second")
        self.assertTrue(queue.complete(first))
