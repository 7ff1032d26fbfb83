"""One call on a value: what it makes of the version before it, and how it ends."""

import asyncio
import concurrent.futures
import contextvars
import inspect
from collections.abc import Callable

from srpnode.peer.errors import NetworkError, StalledError
from srpnode.rooms.data import decode
from srpnode.rooms.listener import Callback
from srpnode.rooms.values.layout import UnknownOutcomeError, Value, to_payload
from srpnode.rooms.values.register import Reading, Register

NO_RESULT = (
    "the function of update_value() returned None: return the new data, also after changing it in "
    "place. To remove the value, use delete_value()"
)
NO_ASYNC = "the function of update_value() must not be async: await what it needs before the call"


class FunctionError(Exception):
    """srpnode.sync returns this for its function's exception, which a future may not carry."""

    def __init__(self, error: Exception) -> None:
        self.error = error


class Call:
    """Stores a payload, or the result of a function. With neither, it only reads.

    value, error  its outcome, which is provisional until `ended` is done
    kept          the reading that it has returned as it is
    replaces      the head named by a request with this change, while that request may be stored
    """

    def __init__(self, edit: bytes | Callback | None, handle: object, allows_expired: bool) -> None:
        self.handle = handle
        self.allows_expired = allows_expired
        self.is_change = edit is not None
        self.ended: asyncio.Future[None] = asyncio.Future()
        self.value: Value | None = None
        self.error: BaseException | None = None
        self.kept: Reading | None = None
        self.replaces: str | None = None
        self.conflicts = 0
        self._edit = edit
        # If the last run stored nothing: its data, and its exception.
        self._declined: tuple[str, Exception | None] | None = None
        self._context = contextvars.copy_context()  # the function runs in another task

    async def apply(self, read_data: Callable[[], object]) -> bytes | None:
        """The new payload, or None if the call stores nothing. It notes an exception as `error`."""
        self.error = None
        if not callable(self._edit):
            return self._edit
        try:
            return await self._ask(self._edit, read_data())
        except Exception as error:
            self.error = error
            return None

    def explain(self, error: NetworkError, register: Register) -> NetworkError:
        """What the caller must see when this error ends the call."""
        name = register.name
        if self.replaces is not None:
            text = f"the change of the value {name!r} may or may not be stored ({error})"
            return UnknownOutcomeError(f"{text}: read the value before you repeat it")
        if isinstance(error, StalledError) and self.conflicts and register.log.connection:
            text = f"other members changed the value {name!r} first, {self.conflicts} times"
            return StalledError(f"{text}: raise timeout_s, or use events for so many changes")
        return error

    async def _ask(self, function: Callback, data: object) -> bytes | None:
        """A function whose last run stored nothing runs again only for other data."""
        before = repr(data)  # the function may change it in place, and == takes True for 1
        if not self._declined or self._declined[0] != before:
            self._declined = None
            try:
                if payload := await self._update(function, data, before):
                    return payload
                self._declined = before, None
            except Exception as error:
                self._declined = before, error
        if self._declined[1] is not None:
            raise self._declined[1]
        return None

    async def _update(self, function: Callback, data: object, before: str) -> bytes | None:
        result = self._context.run(function, data)
        if isinstance(result, concurrent.futures.Future):  # srpnode.sync uses the caller's thread
            running = asyncio.wrap_future(result)
            await asyncio.wait([running, self.ended], return_when=asyncio.FIRST_COMPLETED)
            if running.cancel() or running.cancelled():
                return None
            result = running.result()
        if isinstance(result, FunctionError):
            raise result
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(NO_ASYNC)
        if result is None:
            raise TypeError(NO_RESULT)
        payload = to_payload(result)
        return None if repr(decode(payload)) == before else payload
