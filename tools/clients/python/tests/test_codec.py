"""The bytes of requests and replies, without a server."""

import random
import struct
import unittest

from golden import GOLDEN, HEADER, REPLIES, mutate, reply

import quoin
from quoin import Add, Append, Claim, Compare, Delete, Get, Put, Txn
from quoin import _frames as frames
from quoin import _requests as requests
from quoin._atomic import claim_wait
from quoin._errors import Malformed
from quoin._replies import decode

LEASE, CLUSTER, MEMBER = 0x0102030405060708, 0x0123456789ABCDEF, 0xFEDCBA9876543210


def decode_frame(frame):
    kind, _, body = frames.take_frame(bytearray(frame))
    return decode(kind, body)


class Codec(unittest.TestCase):
    def test_golden_requests(self):
        when = [
            Compare("foo", "value", "==", "bar"),
            Compare("x", "mod_revision", "<", 9, end="\0"),
        ]
        for name, request in {
            "negotiate": requests.negotiate(15),
            "login": requests.login(b"app", b"secret"),
            "login-with-token": requests.login(b"", b"abc.def"),
            "session-long": requests.long_session(0x1122334455667788, 3, [0x0807060504030201]),
            "nonce": requests.Request(frames.NONCE),
            "session-close": requests.Request(frames.SESSION_CLOSE),
            "range": Get(
                "a",
                "z",
                limit=10,
                revision=3,
                min_mod_revision=2,
                sort_by="mod_revision",
                descending=True,
                serializable=True,
            ),
            "range-with-timeout": requests.get("a", 0, False),
            "put": Put("foo", "bar"),
            "delete-range": Delete("a", prefix=True, previous=True),
            "txn": Txn(when, [Put("foo", "bar")], [Txn(then=[Delete("foo")])]),
            "compact": requests.compact(4, True),
            "add": Add("n", 5, ceiling=100),
            "append": Append("q/", "bar", suffix="-a"),
            "claim": Claim("q/", "m/", limit=32, lease=LEASE),
            "txn-atomic": Txn(then=[Add("n", -1, floor=0), Claim("q/", "m/", delete=True)]),
            "claim-wait": claim_wait(b"q/", b"m/", 30_000),
            "lease-grant": requests.grant(60),
            "lease-revoke": requests.revoke(LEASE),
            "lease-keep-alive": requests.keep_alive(LEASE),
            "ping": requests.Request(frames.PING),
            "status": requests.Request(frames.STATUS),
            "leases": requests.Request(frames.LEASES),
            "leader": requests.Request(frames.LEADER),
            "cancel": requests.Request(frames.CANCEL),
            "watch-progress": requests.Request(frames.WATCH_PROGRESS),
        }.items():
            timeout, request_id = struct.unpack_from("<HQ", GOLDEN[name], 10)
            frame = frames.frame(request.kind, request_id, request.body, timeout)
            self.assertEqual(frame, GOLDEN[name], name)

    def test_golden_preambles(self):
        self.assertEqual(frames.CLIENT_PREAMBLE, GOLDEN["client-preamble"])
        preamble = bytearray(GOLDEN["server-preamble"])
        self.assertIsNone(frames.take_preamble(preamble[:47]))
        self.assertRaises(Malformed, frames.take_preamble, preamble[:47] + b"?")
        self.assertEqual(frames.take_preamble(preamble), (2 << 20, 1024, CLUSTER, MEMBER))

    def test_golden_replies(self):
        pair, watched = (b"foo", b"bar", 2, 5, 3, 0), (b"foo", b"bar", 40, 41, 2, 0)
        put, get = quoin.PutResult(42, None), quoin.GetResult(42, [pair], 7, True)
        decoded = {name: decode_frame(frame) for name, frame in REPLIES.items()}
        for name, expected in {
            "negotiate-reply": 15,
            "login-reply": b"abc.def",
            "session-reply": 0x1122334455667788,
            "range-reply": get,
            "put-reply": put,
            "put-reply-with-pair": quoin.PutResult(42, pair),
            "delete-range-reply": quoin.DeleteResult(42, 1, []),
            "txn-reply": quoin.TxnResult(42, True, [put, get]),
            "add-reply": quoin.AddResult(42, 12),
            "out-of-bounds": (b"n", 98, True),
            "append-reply": quoin.AppendResult(42, b"q/000000000000002a-a"),
            "claim-reply": quoin.ClaimResult(42, [(b"q/1", *pair[1:])]),
            "txn-atomic-reply": quoin.TxnResult(
                42, True, [quoin.AddResult(42, 11), quoin.ClaimResult(42, [])]
            ),
            "claim-wait-reply": True,
            "status-reply": (CLUSTER, MEMBER, 42, 7, "0.1.0"),
            "lease-grant-reply": (LEASE, 60, 60, []),
            "lease-keep-alive-reply": (LEASE, 60, 60, []),
            "lease-time-to-live-reply": (LEASE, 45, 60, [b"foo", b"x"]),
            "leases-reply": [LEASE, 1],
            "leader-reply": MEMBER,
            "alarm-reply": [(MEMBER, 1)],
            "watch-created": ("", 42),
            "watch-refused": ("mvcc: watcher range is empty", 42),
            "watch-cancelled": ("", 40),
            "watch-progressed": 42,
            "watch-events": [(*watched, False, None), (b"foo", b"", 0, 42, 0, 0, True, watched)],
            "going-away": [2, 4],
            "error-reply": ("etcdserver: mvcc: required revision has been compacted", 9),
            "unknown-kind-reply": ("etcdserver: not implemented", 19),
            "connection-error": ("bad checksum", 0x8004),
            "auth-error-reply": ("etcdserver: permission denied", 259),
        }.items():
            self.assertEqual(decoded[name], expected, name)

    def test_a_transaction_has_only_the_results_of_operations(self):
        def with_result(kind, length):
            op = struct.pack("<iIB", -length, length, kind)
            return bytes(length) + op + HEADER + struct.pack("<iIx", -41, 1)

        self.assertEqual(decode(0x84, with_result(0x86, 8)).results, [quoin.AddResult(42, 0)])
        for kind, length in [(0x85, 0), (0x89, 1), (0x8A, 17)]:
            self.assertRaisesRegex(Malformed, "kind", decode, 0x84, with_result(kind, length))

    def test_a_transaction_needs_the_features_of_its_operations_at_any_depth(self):
        for operation in (Add("a"), Append("a", ""), Claim("a", "b", delete=True)):
            self.assertTrue(Txn(otherwise=[Txn(then=[Get("a"), operation])]).needs_atomic_ops)
        self.assertFalse(Txn(then=[Txn(then=[Put("a", "")])]).needs_atomic_ops)

    def test_a_negotiate_reply_may_grow(self):
        self.assertEqual(decode(0x94, GOLDEN["negotiate-reply"][20:] + b"more"), 15)

    def test_mutated_replies_decode_or_are_malformed(self):
        rng, refused, originals = random.Random(1), 0, list(REPLIES.values())
        for original in rng.choices(originals, k=30_000):
            kind = original[8] if rng.random() < 0.9 else rng.randrange(256)
            try:
                decode_frame(reply(kind, 1, mutate(original[20:], rng)))
            except Malformed:
                refused += 1
        self.assertTrue(10_000 < refused < 29_000, refused)

    def test_checksum_and_length_are_checked(self):
        self.assertRaisesRegex(Malformed, "checksum", decode_frame, GOLDEN["put-reply"][:-1] + b"?")
        header = struct.pack("<IIB3xQ", 0, (256 << 20) + 1, 0x81, 1)
        self.assertRaisesRegex(Malformed, "limit", decode_frame, header)

    def test_vectors_cannot_share_bytes(self):
        def pairs_with_one_key(count):
            body = bytes(1000)
            for _ in range(count):
                body += struct.pack("<iIiI32x", -len(body), 1000, 992 - len(body), 0)
            return body + HEADER + struct.pack("<iI9x", -32 - 48 * count, count)

        self.assertEqual(len(decode(0x81, pairs_with_one_key(1)).pairs), 1)
        self.assertRaises(Malformed, decode, 0x81, pairs_with_one_key(2))

    def test_nesting_is_limited(self):
        def nested(depth):
            body = bytes(9)
            for _ in range(depth - 1):
                body += struct.pack("<iIBiIx", -len(body), len(body), 0x84, -9, 1)
            return body[:-9] + HEADER + struct.pack("<iIx", -41, 1)

        self.assertEqual(len(decode(0x84, nested(128)).results), 1)
        for depth in (129, 5000):
            self.assertRaisesRegex(Malformed, "nested", decode, 0x84, nested(depth))
