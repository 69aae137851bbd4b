"""The I/O that the rest of the package uses.

All logic is written once, as coroutines that await only a `Runtime` and its connections. With
asyncio they suspend as usual. The blocking runtime blocks instead, so a coroutine ends in its first
step and needs no event loop. All points in time are those of `time.monotonic`.
"""

import math
from collections.abc import Awaitable, Callable, Coroutine
from time import monotonic
from typing import Any, NamedTuple, Protocol

from ._connection import Connection
from ._endpoints import Endpoint


class Signal(Protocol):
    """A flag that is set once."""

    def set(self) -> None:
        """Ends all waits, including later ones."""

    async def wait(self, until: float) -> None:
        """Waits for `set`, or until the given time."""


class Runtime(NamedTuple):
    """Creates connections and signals, and runs coroutines in the background."""

    connection: Callable[[Endpoint, str, float], Connection]
    # Returns the addresses of an endpoint by the given time, or raises `OSError`.
    resolve: Callable[[Endpoint, float], Awaitable[list[str]]]
    signal: Callable[[], Signal]
    # A task is in the given set while it runs, and `stop` ends those. Threads end by themselves.
    spawn: Callable[[Coroutine[Any, Any, None], set[Any]], None]
    stop: Callable[[set[Any]], Awaitable[None]]
    # Identifies the caller's process and event loop. No other may use its sockets and sessions.
    owner: Callable[[], object]
    shares_connections: bool


def seconds(name: str, value: float) -> float:
    """Returns the argument `name` if it is a positive duration."""
    if not isinstance(value, (int, float)):
        raise TypeError(f"{name} must be a number of seconds, not {type(value).__name__}")
    if not value > 0:
        raise ValueError(f"{name} must be a positive number of seconds, not {value}")
    return value


def end_of_wait(timeout: float | None) -> float:
    """Returns the end of a wait that may be 0, or `None` for no limit."""
    if timeout is None:
        return math.inf
    return monotonic() + (0 if timeout == 0 else seconds("timeout", timeout))
