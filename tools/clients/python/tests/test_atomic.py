"""Add, append and claim against a healthy server."""

import pickle

from servers import PATIENCE, Cluster
from shells import Asyncio, Case, background

import quoin
from quoin import Add, Append, Claim, Delete, Put, Txn


class Atomic(Case):
    @classmethod
    def setUpClass(cls):
        cls.server = Cluster()
        cls.addClassCleanup(cls.server.close)

    def setUp(self):
        self.client = self.connect(self.server.addresses)
        self.client.delete("", prefix=True)

    def test_concurrent_adds_get_each_sum_once(self):
        def work():
            return [self.client.add("n").sum for _ in range(20)]

        workers = [background(work) for _ in range(8)]
        sums = [total for worker in workers for total in worker.result(PATIENCE)]
        self.assertEqual(sorted(sums), list(range(1, 161)))
        result = self.client.add("n", -200)
        pair = self.client.get("n")
        self.assertEqual((result, pair.value), (quoin.AddResult(pair.mod_revision, -40), b"-40"))

    def test_only_a_missing_key_gets_the_lease_of_an_add(self):
        first, second = self.client.grant(600), self.client.grant(600)
        self.client.add("n", lease=first)
        self.client.add("n", lease=second)
        self.assertEqual(self.client.get("n").lease, first)

    def test_a_bound_cancels_the_whole_transaction(self):
        client = self.client
        revision = client.add("n", 2, floor=0, ceiling=2).revision
        self.assertRaisesRegex(quoin.OutOfBounds, "ceiling", client.add, "n", ceiling=2)
        with self.assertRaises(quoin.OutOfBounds) as caught:
            client.txn(then=[Put("a", ""), Txn(then=[Add("n", -3, floor=0)])])
        error = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((error.key, error.value, error.above_ceiling), (b"n", 2, False))
        self.assertEqual((client.get("a"), client.status().revision), (None, revision))

    def test_a_batch_continues_after_refusals(self):
        self.client.put("text", "a")
        adds = [Add("n", 2**63 - 1), Add("n"), Add("n", 0, ceiling=0), Add("text"), Add("n", -1)]
        with self.assertRaises(quoin.BatchError) as caught:
            self.client.batch(adds)
        _, overflow, bound, no_number, last = caught.exception.results
        self.assertEqual((type(overflow), overflow.code), (quoin.Refused, 27))
        self.assertEqual((type(bound), bound.above_ceiling), (quoin.OutOfBounds, True))
        self.assertEqual((type(no_number), no_number.code), (quoin.Refused, 26))
        self.assertEqual(last.sum, 2**63 - 2)

    def test_appends(self):
        client, lease = self.client, self.client.grant(600)
        first = client.append("q/", "1", suffix="-a", lease=lease)
        self.assertEqual(first.key, b"q/%016x-a" % first.revision)
        self.assertEqual(client.get(first.key).lease, lease)
        client.batch(Append("q/", it) for it in "23")
        client.txn(then=[Append("q/", it, suffix=it) for it in "45"])
        self.assertEqual(b"".join(it.value for it in client.range("q/", prefix=True)), b"12345")
        self.assertRaisesRegex(quoin.Refused, "duplicate", client.txn, then=[Append("q/", "")] * 2)

    def test_claims(self):
        client, lease = self.client, self.client.grant(600)
        client.batch(Put("q/" + it, it) for it in "abcd")
        marked = client.claim("q/", "m/", limit=2, lease=lease)
        self.assertEqual([it[:2] for it in marked.pairs], [(b"q/a", b"a"), (b"q/b", b"b")])
        mark = client.get("m/b")
        self.assertEqual((mark.create_revision, mark.lease), (marked.revision, lease))
        result = client.txn(then=[Delete("m/a"), Claim("q/", "m/", delete=True)])
        self.assertEqual([it.value for it in result.results[1].pairs], [b"c"])
        rest, empty = client.batch([Claim("q/", "m/", limit=9, delete=True)] * 2)
        self.assertEqual([it.value for it in rest.pairs], [b"a", b"d"])
        self.assertEqual(empty, quoin.ClaimResult(rest.revision, []))
        self.assertRaisesRegex(quoin.Refused, "overlap", client.claim, "q", "q/", delete=True)

    def test_bad_arguments_are_named(self):
        client = self.client
        for kind, text, call in [
            (TypeError, "delta", lambda: client.add("n", 1.5)),
            (TypeError, "items must contain", lambda: client.queue("q").complete([])),
            (ValueError, "ceiling", lambda: client.add("n", ceiling=1 << 63)),
            (ValueError, "prefix", lambda: client.append("", "a")),
            (ValueError, "either", lambda: client.claim("q/", "m/")),
            (ValueError, "either", lambda: client.claim("q/", "m/", lease=1, delete=True)),
            (ValueError, "limit", lambda: client.claim("q/", "m/", limit=1 << 32, delete=True)),
            (ValueError, "name", lambda: client.queue("")),
            (ValueError, "priority", lambda: client.queue("q").put("", priority=1 << 16)),
            (ValueError, "count", lambda: client.queue("q").claim_many(0)),
        ]:
            self.assertRaisesRegex(kind, text, call)


class AsyncioAtomic(Asyncio, Atomic):
    pass
