"""Batches and self-renewing leases whose replies are lost. tests/scenarios has the other calls."""

from links import Link
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin import Put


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


class AsyncioSessions(Asyncio, Sessions):
    pass
