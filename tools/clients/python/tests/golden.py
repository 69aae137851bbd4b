"""The golden frames of the specification, and replies built from them."""

import re
import struct
import zlib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]
_PAGE = (ROOT / "docs/reference/protocol.md").read_text(encoding="utf-8")
GOLDEN = {
    name: bytes.fromhex(re.sub("#.*", "", text))
    for name, text in re.findall(r"```golden (\S+)\n(.*?)```", _PAGE, re.DOTALL)
}
REPLIES = {name: it for name, it in GOLDEN.items() if "preamble" not in name and it[8] >= 0x80}
HEADER = GOLDEN["ping-reply"][20:]


def reply(kind, reply_id, body):
    checked = struct.pack("<IB3xQ", len(body), kind, reply_id) + body
    return struct.pack("<I", zlib.crc32(checked)) + checked


def golden_reply(name, reply_id):
    return reply(GOLDEN[name][8], reply_id, GOLDEN[name][20:])


def error_reply(reply_id, code):
    return reply(0xFF, reply_id, b"no" + HEADER + struct.pack("<iIH", -34, 2, code))


def going_away(*ids):
    n = len(ids)
    return reply(0xFE, 0, struct.pack(f"<{n}Q32siI", *ids, HEADER, -32 - 8 * n, n))


def preamble(in_flight_max):
    checked = bytearray(GOLDEN["server-preamble"][:44])
    struct.pack_into("<I", checked, 20, in_flight_max)
    return bytes(checked) + struct.pack("<I", zlib.crc32(checked))


def mutate(body, rng):
    """Returns a body with a few changed bytes, offsets or counts, or with bytes cut out."""
    body = bytearray(body)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(body) + 1)
        number = struct.pack("<i", rng.choice([0, -1, 2**31 - 1, -(2**31), rng.randint(-200, 9)]))
        length, new = rng.choice([(1, rng.randbytes(1)), (4, number), (rng.randrange(60), b"")])
        body[at : at + length] = new
    return bytes(body)
