"""Preambles and frames, as specified in docs/reference/protocol.md."""

from struct import Struct
from zlib import crc32

from ._errors import Malformed, Mismatch, Unavailable

RANGE, PUT, DELETE, TXN, COMPACT = range(0x01, 0x06)
ADD, APPEND, CLAIM, CLAIM_WAIT = range(0x06, 0x0A)
PING, STATUS, ALARM, CANCEL, NEGOTIATE, LOGIN, SESSION = range(0x10, 0x17)
NONCE, SESSION_CLOSE = 0x18, 0x19
WATCH_CREATE, WATCH_CANCEL, WATCH_PROGRESS, WATCH_CLOSE = range(0x20, 0x24)
GRANT, REVOKE, KEEP_ALIVE, TIME_TO_LIVE, LEASES = range(0x30, 0x35)
LEADER = 0x40
REPLY = 0x80
OUT_OF_BOUNDS = 0x8A
CREATED, CANCELLED, PROGRESS, CLOSED, EVENTS = range(0xA0, 0xA5)
GOING_AWAY, ERROR = 0xFE, 0xFF

# The client needs the features 0 to 8, except traces.
FEATURES = 0b1_0111_1111
# Without this feature, only the calls that use it fail.
ATOMIC_OPS = 1 << 9

REQUIRE_LEADER = 1
# The bit that marks an id as a ticket, and the width of the ticket's field `open`.
TICKET, OPEN_BITS = 1 << 63, 12
OPEN_MAX = (1 << OPEN_BITS) - 1

HEADER_BYTES = 20
REPLY_BYTES_MAX = 256 << 20

_MAGIC = b"\x91quoin\r\n"
_CRC = Struct("<I")
_AFTER_CRC = Struct("<IBBHQ")
_HEADER = Struct("<IIB3xQ")
_SERVER_PREAMBLE = Struct("<8xHH4xIIQQ4xI")
_STATUSES = {2: "it has too many connections", 3: "it is stopping"}

CLIENT_PREAMBLE = _MAGIC + b"\1\0\0\0" + _CRC.pack(crc32(_MAGIC + b"\1\0\0\0"))


def frame(
    kind: int, request_id: int, body: bytes = b"", timeout_ms: int = 0, flags: int = 0
) -> bytes:
    """Returns the frame of a request."""
    checked = _AFTER_CRC.pack(len(body), kind, flags, timeout_ms, request_id) + body
    return _CRC.pack(crc32(checked)) + checked


def take_preamble(buffer: bytearray) -> tuple[int, ...] | None:
    """Removes a complete preamble; returns frame_bytes_max, in_flight_max, cluster and member."""
    if not _MAGIC.startswith(buffer[:8]):
        raise Mismatch(f"the answer begins with {bytes(buffer[:12])!r}")
    if len(buffer) < _SERVER_PREAMBLE.size:
        return None
    version, status, *fields, crc = _SERVER_PREAMBLE.unpack_from(buffer)
    if status in _STATUSES:
        raise Unavailable(f"the server has refused the connection, because {_STATUSES[status]}")
    if status or version != 1:
        raise Mismatch(f"the server has protocol version {version} and sends status {status}")
    if crc != crc32(buffer[:44]):
        raise Malformed("the preamble has a wrong checksum")
    del buffer[: _SERVER_PREAMBLE.size]
    return tuple(fields)


def take_frame(buffer: bytearray) -> tuple[int, int, bytes] | None:
    """Removes a complete frame; returns its kind, id and body."""
    if len(buffer) < HEADER_BYTES:
        return None
    crc, length, kind, request_id = _HEADER.unpack_from(buffer)
    if length > REPLY_BYTES_MAX:
        raise Malformed(f"a reply has {length} bytes, but the limit is {REPLY_BYTES_MAX}")
    end = HEADER_BYTES + length
    if len(buffer) < end:
        return None
    checked = bytes(buffer[4:end])
    if crc != crc32(checked):
        raise Malformed("a reply has a wrong checksum")
    del buffer[:end]
    return kind, request_id, checked[16:]
