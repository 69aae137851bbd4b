"""Attempts to connect that run in the background, so that no caller's deadline ends them."""

from collections.abc import Awaitable, Callable
from time import monotonic
from typing import Any

from ._connection import Connection
from ._errors import Error, Unavailable
from ._runtime import Runtime


class Race:
    """One or more attempts, of which the first connection is used."""

    def __init__(self, runtime: Runtime, tasks: set[Any]) -> None:
        self._runtime, self._tasks = runtime, tasks
        self._started = 0
        self._outcomes: list[Connection | Error] = []
        self._winner: Connection | None = None
        self._changed = runtime.signal()
        self._is_closed = False
        self._changed_at = 0.0

    async def start(self, attempt: Callable[[], Awaitable[Connection]]) -> None:
        """Adds an attempt."""
        self._started += 1
        work = self._run(attempt)
        try:
            self._runtime.spawn(work, self._tasks)
        except RuntimeError:
            # No thread can start while the interpreter exits.
            await work

    async def wait(self, until: float) -> Connection | Error | None:
        """Returns the first connection, the last error if all have failed, or `None` at `until`."""
        while True:
            # Whatever ends after this line sets the signal.
            changed = self._changed = self._runtime.signal()
            outcomes = self._outcomes.copy()
            self._winner = next((it for it in outcomes if isinstance(it, Connection)), None)
            if self._winner or len(outcomes) == self._started:
                return self._winner or outcomes[-1]
            await changed.wait(until)
            if monotonic() >= until and len(outcomes) == len(self._outcomes):
                return None

    def has_failed_before(self, time: float) -> bool:
        """Returns whether all attempts had failed by then."""
        failures = sum(isinstance(it, Error) for it in self._outcomes)
        return failures == self._started and self._changed_at < time

    def close(self) -> None:
        """Closes the connections that `wait` has not returned, including later ones."""
        self._is_closed = True
        for outcome in self._outcomes.copy():
            if isinstance(outcome, Connection) and outcome is not self._winner:
                outcome.shut()

    async def _run(self, attempt: Callable[[], Awaitable[Connection]]) -> None:
        outcome: Connection | Error = Unavailable("the attempt to connect was interrupted")
        try:
            outcome = await attempt()
        except Error as error:
            outcome = error
        finally:
            self._changed_at = monotonic()
            self._outcomes.append(outcome)
            self._changed.set()
            if self._is_closed:
                self.close()
