"""An asyncio loop in a thread, for callers that have none to use: trio tasks, and plain functions in async code."""

from __future__ import annotations

import asyncio
import functools
import os
import sys
import threading
from collections.abc import Coroutine
from typing import Any, Callable, TypeVar, cast

from tollgate._clock import monotonic

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])


class _Loop(asyncio.SelectorEventLoop):
    def time(self) -> float:
        return monotonic()


#: By process ID. A forked child must neither use nor close the loop of its parent.
_loops: dict[int, _Loop] = {}


def _loop() -> _Loop:
    pid = os.getpid()
    if pid not in _loops:
        loop = _Loop()
        if _loops.setdefault(pid, loop) is not loop:
            loop.close()
            return _loops[pid]
        try:
            threading.Thread(target=loop.run_forever, name="tollgate-loop", daemon=True).start()
        except RuntimeError:
            _loops.pop(pid).close()
            raise
    return _loops[pid]


async def _as_asyncio(work: Coroutine[Any, Any, T]) -> T:
    # The task has a copy of its caller's context, from which httpcore would conclude that it runs under trio.
    if sniffio := sys.modules.get("sniffio"):
        sniffio.current_async_library_cvar.set("asyncio")
    return await work


def block_on(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the side loop, and blocks the calling thread."""
    return asyncio.run_coroutine_threadsafe(_as_asyncio(work), _loop()).result()


def is_trio() -> bool:
    """True in a task of trio."""
    trio = sys.modules.get("trio")
    if trio is None or asyncio._get_running_loop() is not None:
        return False
    try:
        trio.lowlevel.current_task()
    except RuntimeError:
        return False
    return True


async def from_trio(work: Coroutine[Any, Any, T], *, is_shielded: bool = False) -> T:
    """Runs a coroutine on the side loop for a trio task. A cancellation reaches it unless `is_shielded`."""
    trio, loop = sys.modules["trio"], _loop()
    token, ended = trio.lowlevel.current_trio_token(), trio.Event()
    tasks: list[asyncio.Task[T]] = []

    def start() -> None:
        tasks.append(loop.create_task(_as_asyncio(work)))
        tasks[0].add_done_callback(lambda _: token.run_sync_soon(ended.set))

    loop.call_soon_threadsafe(start)
    try:
        with trio.CancelScope(shield=is_shielded):
            await ended.wait()
    except BaseException as error:
        # The second hop lets the task start first, so that its cleanup runs.
        loop.call_soon_threadsafe(loop.call_soon, lambda: tasks[0].cancel())
        with trio.CancelScope(shield=True):
            await ended.wait()
        # A result may hold a permit, so the caller must get it. trio cancels the caller again at its next wait.
        if tasks[0].cancelled() or tasks[0].exception() or not isinstance(error, trio.Cancelled):
            raise
    return tasks[0].result()


def on_asyncio(function: F) -> F:
    """Lets trio tasks await a coroutine function that needs asyncio."""

    @functools.wraps(function)
    async def run(*args: Any, **kwargs: Any) -> Any:
        work = function(*args, **kwargs)
        return await (from_trio(work) if is_trio() else work)

    return cast(F, run)


def require_asyncio(name: str) -> None:
    """Rejects a call under trio that cannot move to the side loop."""
    if is_trio():
        raise RuntimeError(f"`{name}` needs asyncio; under trio, call `Client.{name}` in a thread")
