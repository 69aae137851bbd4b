"""Faulty networks on loopback."""

import socket
import socketserver
import threading
from contextlib import suppress

from shells import background


def split(address):
    host, port = address.split(":")
    return host, int(port)


class Link(socketserver.ThreadingTCPServer):
    """A proxy. It passes on the first `reply_bytes_max` bytes of each connection's replies."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), None)
        self.target, self.address = target, f"127.0.0.1:{self.server_address[1]}"
        self.reply_bytes_max = float("inf")
        self.has_dropped = threading.Event()
        self.clients, self._forgotten = set(), set()
        background(self.serve_forever, 0.01)

    def finish_request(self, request, client_address):
        self.clients.add(request)
        with suppress(OSError), socket.create_connection(split(self.target)) as server:
            background(self._pass_replies, server, request)
            while (data := request.recv(1 << 16)) and request not in self._forgotten:
                server.sendall(data)
            server.shutdown(socket.SHUT_RDWR)
        self.clients.discard(request)

    def _pass_replies(self, server, client):
        count, is_dropping = 0, False
        with suppress(OSError):
            while data := server.recv(1 << 16):
                count += len(data)
                if is_dropping := is_dropping or count > self.reply_bytes_max:
                    self.has_dropped.set()
                else:
                    client.sendall(data)
        # The port of a killed server accepts connections for a moment, and then resets them.
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)

    def lose_power(self):
        """Ends each open connection only when its client sends again."""
        self._forgotten = self.clients.copy()

    def repair(self):
        """Breaks the open connections, and serves new ones in full."""
        self.reply_bytes_max = float("inf")
        self.has_dropped.clear()
        for client in self.clients.copy():
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.shutdown()
        self.server_close()
