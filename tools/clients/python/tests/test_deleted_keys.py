"""Somebody deletes the key of a lock or an election, while its lease lives on."""

from unittest import mock

from links import Link
from servers import PATIENCE, Cluster
from shells import Asyncio, Case, background, wait_until

import quoin

# No renewal is due during a test.
TTL = 6000


class DeletedKeys(Case):
    @classmethod
    def setUpClass(cls):
        cls.server = Cluster()
        cls.addClassCleanup(cls.server.close)

    def setUp(self):
        self.client = self.connect(self.server.addresses)
        self.client.delete("", prefix=True)
        self.wait_for_watches(0)

    def wait_for_watches(self, count):
        (member,) = self.server.members
        wait_until(lambda: member.metric("etcd_debugging_mvcc_watcher_total") == count)

    def delete_and_put_back(self):
        """Replaces the only key by one that differs only in its revisions."""
        (pair,) = self.client.range("l/", prefix=True)
        self.client.delete(pair.key)
        return self.client.put(pair.key, pair.value, lease=pair.lease).revision

    def test_a_holder_notices_without_waiting_for_it(self):
        for is_watched in (False, True):
            for lock in (self.client.lock("l", ttl=TTL), self.client.election("l", ttl=TTL)):
                with self.assertRaisesRegex(quoin.LeaseLost, "was deleted"), lock:
                    if is_watched:
                        self.wait_for_watches(1)
                    self.delete_and_put_back()
                    wait_until(lambda lock=lock: lock.lost)
                self.assertEqual(self.client.count("l/", prefix=True), 0)
                self.wait_for_watches(0)

    def test_a_deletion_that_is_compacted_while_the_holder_is_cut_off(self):
        link = self.closing(Link(self.server.addresses[0]))
        client = self.connect(link.address)
        deleted, kept = client.lock("l", ttl=TTL), client.lock("other", ttl=TTL)
        self.assertTrue(deleted.acquire() and kept.acquire())
        self.wait_for_watches(2)
        link.reply_bytes_max = 0
        self.delete_and_put_back()
        self.client.compact(self.client.put("later", "").revision, physical=True)
        link.repair()
        self.assertTrue(deleted.wait_lost(PATIENCE))
        self.assertFalse(kept.wait_lost(0.2))
        self.client.delete("other/", prefix=True)
        self.assertTrue(kept.wait_lost(PATIENCE))

    def test_a_holder_that_cannot_watch_reads_its_key(self):
        lock = self.client.lock("l", ttl=TTL)
        with mock.patch("quoin._key_lease.subscribe", side_effect=RuntimeError):
            self.assertTrue(lock.acquire())
            self.delete_and_put_back()
            self.assertTrue(lock.wait_lost(PATIENCE))

    def test_a_waiter_fails_before_its_turn(self):
        with self.client.lock("l", ttl=TTL) as holder:
            acquire = self.client.lock("l", ttl=TTL).acquire
            waiter = background(self.assertRaises, quoin.LeaseLost, acquire)
            wait_until(lambda: self.client.count("l/", prefix=True) == 2)
            pairs = self.client.range("l/", prefix=True)
            (key,) = (it.key for it in pairs if it.create_revision != holder.fence)
            self.client.delete(key)
            waiter.result(PATIENCE)

    def test_a_waiter_does_not_get_a_lock_that_was_deleted_with_it(self):
        self.client.put("l/holder", "")
        acquire = self.client.lock("l", ttl=TTL).acquire
        waiter = background(self.assertRaises, quoin.LeaseLost, acquire)
        wait_until(lambda: self.client.count("l/", prefix=True) == 2)
        self.client.delete("l/", prefix=True)
        waiter.result(PATIENCE)

    def test_a_failed_proclamation_ends_the_leadership(self):
        election = self.client.election("l", ttl=TTL)
        self.assertTrue(election.acquire())
        self.delete_and_put_back()
        self.assertRaises(quoin.LeaseLost, election.proclaim, "late")
        self.assertTrue(election.lost)

    def test_locks_share_a_connection_even_in_succession(self):
        feeds = set()
        with mock.patch("quoin._key_lease._FEED_IDLE_TIME", PATIENCE):
            for _ in range(2):
                with self.client.lock("a", ttl=TTL), self.client.lock("b", ttl=TTL):
                    self.wait_for_watches(2)
                    feeds |= self.client._pool.feeds
                self.wait_for_watches(0)
        self.assertEqual(len(feeds), 1)


class AsyncioDeletedKeys(Asyncio, DeletedKeys):
    pass
