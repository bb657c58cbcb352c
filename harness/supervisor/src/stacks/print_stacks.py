"""Prints the stacks of all threads, asyncio tasks and greenlets. The supervisor runs this inside a throwaway process.

The other threads are stopped and may hold locks, so this imports only modules of the interpreter itself. It must run
on Python 3.8. Each stack is a line `stack KIND NAME IS_CURRENT`, and then a line `frame FILE LINE FUNCTION` for each
frame, innermost first. Tabs separate the fields.
"""

from __future__ import annotations

import _thread
import gc
import posix
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType
    from typing import Any

DEPTH_MAX = 200
# The attribute prefixes of coroutines and of both kinds of generator, each with the attribute of the awaited object.
AWAITED = {"cr": "cr_await", "gi": "gi_yieldfrom", "ag": "ag_await"}
# These objects hide the generator or coroutine that they drive.
WRAPPERS = ("async_generator_asend", "async_generator_athrow", "coroutine_wrapper", "anext_awaitable")


def print_line(*fields: object) -> None:
    line = "\t".join(" ".join(str(field).splitlines()).replace("\t", " ") for field in fields)
    posix.write(1, (line + "\n").encode(errors="replace"))


def print_stack(kind: str, name: object, frames: list[FrameType], is_current: bool = False) -> None:
    print_line("stack", kind, name, int(is_current))
    for frame in frames[:DEPTH_MAX]:
        code = frame.f_code
        print_line("frame", code.co_filename, frame.f_lineno or 0, getattr(code, "co_qualname", code.co_name))


def callers(frame: FrameType | None) -> list[FrameType]:
    frames = []
    while frame is not None:
        if frame.f_globals is not globals():
            frames.append(frame)
        frame = frame.f_back
    return frames


def instances(module: str, name: str) -> list[Any]:
    """Finds objects by their type. `isinstance` would run the code of proxy objects."""
    kind = getattr(sys.modules.get(module), name, None)
    return [it for it in gc.get_objects() if issubclass(type(it), kind)] if isinstance(kind, type) else []


def await_chain(awaitable: Any) -> list[FrameType]:
    """Returns the frames of a suspended coroutine and of all that it awaits, innermost first."""
    frames: list[FrameType] = []
    for _ in range(DEPTH_MAX):
        if type(awaitable).__name__ in WRAPPERS:
            awaitable = next(iter(gc.get_referents(awaitable)), None)
            continue
        prefix = next((it for it in AWAITED if getattr(awaitable, it + "_frame", None)), None)
        if prefix is None:
            break
        frames.insert(0, getattr(awaitable, prefix + "_frame"))
        awaitable = getattr(awaitable, AWAITED[prefix], None)
    return frames


def awaited_future(task: Any, frames: list[FrameType]) -> object:
    """Before Python 3.12, `wait_for` runs its argument as a task, and awaits a future of its own."""
    if frames and frames[0].f_code.co_name == "wait_for" and frames[0].f_globals.get("__name__") == "asyncio.tasks":
        return frames[0].f_locals.get("fut")
    return getattr(task, "_fut_waiter", None)


def print_threads() -> None:
    threads = getattr(sys.modules.get("threading"), "_active", {})
    for ident, frame in sys._current_frames().items():
        name = getattr(threads.get(ident), "name", "")
        print_stack("thread", name, callers(frame), ident == _thread.get_ident())


def print_tasks() -> None:
    """Prints a task that awaits another task as one stack. A running task is part of its thread's stack."""
    tasks = {id(it): it for it in instances("asyncio", "Task") if not it.done()}
    tasks = {key: it for key, it in tasks.items() if not getattr(it.get_coro(), "cr_running", False)}
    chains = {key: await_chain(task.get_coro()) for key, task in tasks.items()}
    awaited = {key: id(awaited_future(task, chains[key])) for key, task in tasks.items()}
    inner = set(awaited.values())
    printed: set[int] = set()
    # Tasks that await each other have no outermost one.
    for outermost in sorted(tasks, key=inner.__contains__):
        if outermost in printed:
            continue
        path = [outermost]
        while awaited[path[-1]] in tasks and awaited[path[-1]] not in path:
            path.append(awaited[path[-1]])
        printed.update(path)
        print_stack("task", tasks[outermost].get_name(), [frame for key in reversed(path) for frame in chains[key]])


print_threads()
print_tasks()
for greenlet in instances("greenlet", "greenlet"):
    print_stack("greenlet", "", callers(greenlet.gr_frame))
