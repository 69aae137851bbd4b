"""The connections of one channel: the current one, and the old ones that may still answer."""

from functools import partial
from time import monotonic

from ._connection import Connection
from ._dialer import Dialer, Retry, SingleFlight
from ._errors import Error, NotExecuted, Unavailable
from ._race import Race
from ._session import Session

# How often a caller checks whether the writes without tickets on a connection have ended.
_DRAIN_STEP = 0.005
# How often a caller that waits for something else checks the old connections.
_OLD_CONNECTION_STEP = 0.05


class Connector:
    """Replaces a channel's connection when the client leaves it."""

    def __init__(self, dialer: Dialer, session: Session) -> None:
        self.connection: Connection | None = None
        # The number of silent connections since the last result. The link may just be slow.
        self.silences = 0
        self._dialer = dialer
        self._session = session
        self._old: list[Connection] = []
        self._connecting = SingleFlight(dialer.runtime)
        # The attempt to connect, until a caller has taken its outcome.
        self.dial: Race | None = None

    def usable(self) -> Connection | None:
        """Returns the connection if it accepts new requests."""
        connection = self.connection
        if not connection or connection.retired or connection.needs_login:
            return None
        return connection if connection.endpoint is self._dialer.current else None

    async def connect(self, deadline: float) -> Connection:
        """Returns a connection to the current member."""
        retry = Retry(self._dialer)
        while True:
            try:
                if connection := self.usable() or await self.try_connect(deadline, deadline):
                    return connection
                name = self._dialer.current.name
                raise Unavailable(f"{name}: no connection was opened in time")
            except Unavailable as error:
                await retry.pause(error, deadline)

    async def try_connect(self, deadline: float, until: float) -> Connection | None:
        """Makes or awaits one attempt. From `until` on, it continues in the background."""
        if not await self._connecting.begin(until):
            return self.usable()
        try:
            connection = self.connection
            if connection and connection.needs_login and not connection.retired:
                await self._dialer.log_in_again(connection, deadline)
                return connection
            if connection:
                await self._leave(connection, deadline)
            if connection := await self._dial(deadline, until):
                self._adopt(connection)
            return connection
        finally:
            self._connecting.end()

    def next_poll(self, until: float) -> float:
        """Shortens a wait during which an old connection may deliver a result."""
        if self._old_connections():
            return min(until, monotonic() + _OLD_CONNECTION_STEP)
        return until

    def poll_old(self) -> None:
        """Reads what has arrived on the old connections."""
        for connection in self._old_connections():
            connection.poll()

    def reset_patience(self) -> None:
        """Returns to the usual wait for a silent member."""
        self.silences = 0
        self._set_patience()

    def close(self) -> None:
        """Closes all connections."""
        if self.dial:
            self.dial.close()
        for connection in self._old:
            connection.shut()
        if self.connection:
            self.connection.shut()

    def _old_connections(self) -> list[Connection]:
        # The last connection counts as old even before it has been replaced.
        connections = [*self._old, self.connection]
        return [it for it in connections if it and it.users and it is not self.usable()]

    async def _leave(self, connection: Connection, deadline: float) -> None:
        # Without tickets, writes on different connections have no order.
        while not connection.retired and connection.has_writes_without_tickets():
            if monotonic() >= deadline:
                raise connection.unavailable("earlier writes have not ended in time")
            await self._dialer.runtime.signal().wait(monotonic() + _DRAIN_STEP)
        if connection.is_silent:
            self.silences += 1
        connection.retire(NotExecuted("the client has changed to another member"))
        self._dialer.discard(connection)
        self._old = self._old_connections()
        self.connection = None

    async def _dial(self, deadline: float, until: float) -> Connection | None:
        self._dialer.check_open()
        dial = self.dial
        # An old error may no longer hold. A recent one goes to this caller, if its own has given up.
        if not dial or dial.has_failed_before(monotonic() - self._dialer.silence_timeout):
            dial = self._dialer.race()
            await dial.start(partial(self._dialer.dial, deadline))
            self.dial = dial
        outcome = await dial.wait(until)
        if not outcome:
            return None
        self.dial = None
        if isinstance(outcome, Error):
            raise outcome
        # The connection may have ended while no caller needed it.
        outcome.poll()
        return outcome

    def _adopt(self, connection: Connection) -> None:
        self.connection = connection
        connection.ready_at = monotonic()
        connection.session = self._session
        connection.prepare_retry = self._dialer.prepare_retry
        self._set_patience()

    def _set_patience(self) -> None:
        if connection := self.connection:
            interval = self._dialer.silence_timeout / 12 * 2**self.silences
            connection.probe_interval = max(interval, connection.round_trip)
