"""The progress of long requests; see docs/reference/protocol.md#silent-members."""

import sys

LONG_REQUEST_BYTES = 16 << 10

if sys.platform == "linux":
    import fcntl
    from termios import TIOCOUTQ as SIOCOUTQ

    _C_INT_BYTES = 4

    def send_queue_bytes(descriptor: int) -> int:
        """Returns the number of bytes that a socket has accepted, and TCP has not acknowledged."""
        try:
            count = fcntl.ioctl(descriptor, SIOCOUTQ, bytes(_C_INT_BYTES))
        except OSError, ValueError:
            # The socket is closed, or a sandbox lacks this call.
            return 0
        return int.from_bytes(count, sys.byteorder)

else:

    def send_queue_bytes(descriptor: int) -> int:
        """Returns 0, so that bytes count as acknowledged once the socket has accepted them."""
        return 0


class Upload:
    """Positions in the stream of bytes that a connection sends."""

    def __init__(self) -> None:
        # The number of bytes that have left the connection's output.
        self.written = 0
        self._acknowledged = 0
        self._long_request_end = 0

    def record_long_request(self, output_bytes: int) -> None:
        """Records that the connection's output ends with a long request."""
        self._long_request_end = self.written + output_bytes

    def is_active(self) -> bool:
        """Returns whether a long request may still be on its way."""
        return self._acknowledged < self._long_request_end

    def advance(self, unacknowledged_bytes: int) -> bool:
        """Returns whether TCP has acknowledged further bytes since the last call."""
        previous = self._acknowledged
        self._acknowledged = max(previous, self.written - unacknowledged_bytes)
        return self._acknowledged > previous
