"""Each write takes effect once, and its caller gets the result of that execution."""

import itertools
import shutil
import threading

from links import Link
from servers import PATIENCE
from shells import Asyncio, Case, background, wait_until

import quoin
from quoin import Get, Put


class Counter:
    """Writers that all raise the version of one key, and record the versions that they replace."""

    def __init__(self, client):
        self.client, self.stop = client, threading.Event()
        client.put("n", "")
        steps = [self.put, self.txn, self.batch] * 2
        self.replaced = [[] for _ in steps]
        self.writers = [background(self.repeat, *it) for it in zip(steps, self.replaced)]

    def put(self):
        return [self.client.put("n", "", previous=True).previous.version]

    def txn(self):
        return [self.client.txn(then=[Get("n"), Put("n", "")]).results[0].pairs[0].version]

    def batch(self):
        results = self.client.batch([Get("n"), *[Put("n", "", previous=True)] * 20])
        return [it.previous.version for it in results[1:]]

    def repeat(self, step, replaced):
        while not self.stop.is_set():
            replaced += step()

    def advance(self):
        # The first step may have been answered before the fault.
        for writer, replaced in [*zip(self.writers, self.replaced)] * 2:
            count = len(replaced)
            wait_until(lambda w=writer, r=replaced, n=count: len(r) > n or w.done() and w.result())

    def close(self):
        self.stop.set()
        for writer in self.writers:
            writer.result(PATIENCE)


class Sessions(Case):
    def ready(self, size=1):
        """Returns a cluster whose version has risen, so that it has sessions."""
        cluster = self.cluster(size)
        for address in cluster.addresses:
            client = self.closing(quoin.Client(address, timeout=PATIENCE))
            wait_until(lambda it=client: it.delete("a") and it._pool._available[0]._session.id)
        return cluster

    def assert_exact(self, counter):
        counter.advance()
        counter.close()
        final = counter.client.get("n").version
        self.assertEqual(sorted(itertools.chain(*counter.replaced)), list(range(1, final)))
        for replaced in counter.replaced:
            self.assertEqual(replaced, sorted(replaced))

    def lose_reply(self, link, call):
        """Starts a call, and returns when the server has answered it in vain."""
        link.reply_bytes_max = 0
        outcome = background(call)
        self.assertTrue(link.has_dropped.wait(PATIENCE))
        return outcome

    def test_a_killed_leader_a_frozen_one_and_a_restart_of_all(self):
        cluster = self.ready(3)
        counter = self.closing(Counter(self.connect(cluster.addresses, silence_timeout=3)))
        for fault, remedy in [("stop", "start"), ("pause", "resume")]:
            leader = self.wait_for_leader(cluster, counter.client)
            getattr(leader, fault)()
            counter.advance()
            getattr(leader, remedy)()
        counter.advance()
        for member in cluster.members:
            member.stop()
        for member in cluster.members:
            member.start()
        self.assert_exact(counter)

    def test_restarts_of_a_single_server(self):
        (member,) = self.ready().members
        counter = self.closing(Counter(self.connect(member.address)))
        for _ in range(2):
            counter.advance()
            member.stop()
            member.start()
        self.assert_exact(counter)

    def test_lost_replies_are_repeated_for_their_user(self):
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
        # This invalidates the token.
        server.ctl(
            "--user=root:root", "user", "passwd", "shop", "--interactive=false", input=b"secret\n"
        )
        link.repair()
        before, denied, after = outcome.result(PATIENCE)
        self.assertEqual((before.revision, before.previous.value), (first + 1, b"0"))
        self.assertEqual((denied.code, after.previous.version), (259, 2))
        self.assertEqual(client.get("/shop/a").version, 3)

    def test_a_long_result_is_not_kept_and_a_lease_is_granted_once(self):
        link = self.closing(Link(self.ready().addresses[0]))
        client = self.connect(link.address)
        client.put("a", bytes(300_000))
        outcome = self.lose_reply(link, lambda: client.put("a", "", previous=True))
        link.repair()
        self.assertRaisesRegex(quoin.OutcomeUnknown, "has taken place", outcome.result, PATIENCE)
        self.assertEqual(client.get("a").version, 2)
        outcome = self.lose_reply(link, lambda: client.lease(600))
        link.repair()
        self.assertEqual([outcome.result(PATIENCE).id], client.leases())

    def test_a_wiped_server_leaves_the_outcome_unknown(self):
        server = self.ready()
        link = self.closing(Link(server.addresses[0]))
        client = self.connect(link.address)
        client.put("a", "")
        outcome = self.lose_reply(link, lambda: client.put("a", ""))
        server.members[0].stop()
        shutil.rmtree(server.folder / "m0")
        server.members[0].start()
        link.repair()
        self.assertRaisesRegex(quoin.OutcomeUnknown, "no longer knows", outcome.result, PATIENCE)
        self.assertIsNone(client.put("a", "", previous=True).previous)


class AsyncioSessions(Asyncio, Sessions):
    pass
