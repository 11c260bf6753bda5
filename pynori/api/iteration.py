"""Keeps an iteration that has failed from looking complete, as a generator does once it has raised an exception.

Only the class of the exception is remembered, because its traceback would keep the snapshot and the database open.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Any, TypeVar

from pynori.errors import DatabaseClosed, OperationFailed, PynoriError

T = TypeVar("T")


def incomplete_error(cause: type[BaseException]) -> PynoriError:
    """Return the error for a further step of an iteration that an exception has ended."""
    message = f"the iteration is incomplete, because {cause.__name__} has ended it. Start a new one."
    return DatabaseClosed(message) if cause is DatabaseClosed else OperationFailed(message)


class AsyncIteration(AsyncGenerator[T]):
    """The items of a generator. After an error or a cancellation, each further step raises an error."""

    def __init__(self, items: AsyncGenerator[T]) -> None:
        self._items = items
        self._failure: type[BaseException] | None = None

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Pass for the generator, since frameworks recognise streams by `inspect.isasyncgen`."""
        return type(self._items)

    def __getattr__(self, name: str) -> Any:
        """Forward what only a real generator has, such as `ag_running`."""
        if name == "_items":
            raise AttributeError(name)
        return getattr(self._items, name)

    async def __anext__(self) -> T:
        if self._failure is not None:
            raise incomplete_error(self._failure)
        try:
            return await anext(self._items)
        except StopAsyncIteration:
            raise
        except BaseException as error:
            self._failure = type(error)
            raise

    async def asend(self, value: None) -> T:
        return await anext(self)

    async def athrow(self, *exception: Any) -> T:
        return await self._items.athrow(*exception)

    async def aclose(self) -> None:
        """Stop the iteration early."""
        await self._items.aclose()
