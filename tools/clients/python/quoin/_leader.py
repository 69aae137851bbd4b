"""Directs calls to the leader, where they need one round trip less."""

import math
from contextlib import suppress
from time import monotonic

from ._connection import Connection
from ._dialer import RANDOM, Dialer
from ._errors import Error

# The seconds between two looks at the leader, and between two searches for the same one.
_CHECK_INTERVAL, _SEARCH_INTERVAL = 1.0, 10.0


class LeaderSearch:
    """Finds the leader's endpoint in the background, so that a silent member delays no call."""

    def __init__(self, dialer: Dialer) -> None:
        self.due_at = 0.0 if len(dialer.endpoints) > 1 else math.inf
        self._dialer = dialer
        self._wanted, self._next_search_at = 0, 0.0

    def check(self, connection: Connection, now: float) -> None:
        """Acts on the member's last answer, and asks again together with the next call."""
        # After an election, the clients should not all connect at once.
        self.due_at = now + _CHECK_INTERVAL * RANDOM.uniform(0.5, 1)
        leader = connection.leader_id
        connection.ask_for_leader()
        is_search_due = leader != self._wanted or now >= self._next_search_at
        if leader not in (0, connection.member_id) and is_search_due:
            self._wanted, self._next_search_at = leader, now + _SEARCH_INTERVAL
            search = self._search(leader)
            try:
                self._dialer.spawn(search)
            except RuntimeError:
                # No thread can start, as while the interpreter exits. A follower serves, too.
                search.close()

    async def _search(self, leader: int) -> None:
        dialer = self._dialer
        for endpoint in dialer.alternatives():
            with suppress(Error):
                began_at = monotonic()
                connection = await dialer.open(endpoint, began_at + dialer.silence_timeout)
                connection.shut()
                if connection.member_id == leader == self._wanted:
                    # Otherwise a nearer member would win the dial, and the move would only stall calls.
                    if monotonic() - began_at < dialer.head_start:
                        dialer.current = endpoint
                    return
