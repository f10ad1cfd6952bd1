"""Defines tasks, adds them, and waits for their results."""

from __future__ import annotations

import contextlib
import copy
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, ParamSpec, Protocol, SupportsIndex, TypeVar, overload

from . import _adding, _annotations, _definitions, _django, _fitting, _items, _once, _tracing
from ._client import Client
from ._errors import Error, ResultLost
from ._handle import Backend, Handle, Promised
from ._json import Object
from ._options import Cron, Duration, Options, fields_of, hint_labels, milliseconds
from ._payloads import dump_payload, load_argument, split_payload
from ._results import NO_LONGER_KEPT, read_result
from ._threads import in_thread

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._attempt import Context

P = ParamSpec("P")
R = TypeVar("R")
A = TypeVar("A")
A_contra = TypeVar("A_contra", contravariant=True)
B_contra = TypeVar("B_contra", contravariant=True)
C_contra = TypeVar("C_contra", contravariant=True)

Hook = Callable[["Context"], contextlib.AbstractContextManager[object]]
_Call = tuple[Sequence[object], Object]

_HINTS = ("memory", "model", "expires", "on_end")


class TakesOne(Protocol[A_contra, R]):
    """A task that can be added with one argument."""

    def add(self, first: A_contra, /) -> Handle[R]: ...


class TakesTwo(Protocol[A_contra, B_contra, R]):
    def add(self, first: A_contra, second: B_contra, /) -> Handle[R]: ...


class TakesThree(Protocol[A_contra, B_contra, C_contra, R]):
    def add(self, first: A_contra, second: B_contra, third: C_contra, /) -> Handle[R]: ...


class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


class App:
    """The tasks of one queue.

    `url` names a server or the members of a cluster; default: `TRIPOD_URL`, or the socket of your own server. `token`
    defaults to `TRIPOD_TOKEN`. While no server answers, a request is repeated for the time `retry_for`.
    """

    def __init__(
        self,
        queue: str = "default",
        *,
        url: str | Sequence[str] | None = None,
        token: str | None = None,
        retry_for: Duration = 30,
    ) -> None:
        self.queue = queue
        self.tasks: dict[str, Task[..., Any]] = {}
        self._settings = url, token, milliseconds(retry_for) / 1000
        self._stand_in: Backend | None = None
        self._hooks: list[Hook] = []
        # The apps whose tasks name one of these as `on_end`. They know the types of an outcome.
        self._hooked: list[App] = []

    @functools.cached_property
    def _client(self) -> Client:
        return Client(*self._settings)

    @property
    def _source(self) -> _Source:
        return _Source(self, self._stand_in)

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...
    @overload
    def task(self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def task(
        self, /, *, kind: str | None = None, schedule: Cron | Sequence[Cron] = (), **options: Unpack[Options]
    ) -> _Decorator: ...
    def task(
        self,
        function: Any = None,
        /,
        *,
        kind: str | None = None,
        schedule: Cron | Sequence[Cron] = (),
        **options: Unpack[Options],
    ) -> Any:
        """Makes a function a task. Its `kind` defaults to the name of the function. A worker sets up its schedules."""
        schedules = [schedule] if isinstance(schedule, Cron | str) else list(schedule)
        if not all(isinstance(it, Cron) for it in schedules):
            raise TypeError('write a schedule as tripod.Cron("30 9 * * *", "Europe/Berlin")')

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            task: Task[..., Any] = Task(self, kind or function.__name__, function, options)
            task._schedules = {it.name or f"{self.queue}:{task.kind}": it for it in schedules}
            if len(task._schedules) < len(schedules):
                raise ValueError(f"give each schedule of {task.kind!r} a name of its own")
            if earlier := self.tasks.get(task.kind):
                earlier._definition.make_way_for(task._definition, task.kind)
            self.tasks[task.kind] = task
            return task

        return register if function is None else register(function)

    def around(self, hook: Hook) -> Hook:
        """Runs each attempt within `with hook(tripod.current())`, as for tracing. The hook sees a failure, and no wait."""
        self._hooks.append(hook)
        return hook

    def handle(self, task: int) -> Handle[Any]:
        """The handle of the task with this ID."""
        source = self._source
        # An invalid address is named here, and not at the first question.
        _ = source.backend
        return Handle(int(task), False, source)


class _Source(NamedTuple):
    app: App
    stand_in: Backend | None

    @property
    def backend(self) -> Backend:
        return self.stand_in or self.app._client

    def result_of(self, task: Object, annotation: Any) -> Any:
        end = task.get("end", {})
        # The server keeps a task's unique key for longer than the rest of it.
        is_mere_key = "unique_key" in task and "result" not in end and not task.keys() & {"payload", "command"}
        if is_mere_key or task.get("is_forgotten"):
            raise ResultLost(task["id"], "succeeded", NO_LONGER_KEPT)
        known = self.app.tasks.get(task["kind"]) if task["queue"] == self.app.queue else None
        annotation = known._definition.result_type if known else annotation
        if isinstance(result := read_result(task["id"], end.get("result"), annotation, "the result", self), ResultLost):
            raise result
        return result


class _Definition:
    """What all copies of a task share."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.signature = _annotations.signature(function)
        self.is_used = False
        self.is_replaced = False
        self._module = _definitions.running_module()

    def __reduce__(self) -> tuple[Any, ...]:
        return _Definition, (self.function,)

    @functools.cached_property
    def _annotations(self) -> dict[str, Any]:
        """They are resolved late, since they may name classes that follow the function."""
        return _annotations.of_function(self.function)

    @functools.cached_property
    def quick_tests(self) -> dict[str, Callable[[Any], bool]]:
        return {name: _fitting.quick_test(self.type_of(name)) for name in self.signature.parameters}

    @property
    def result_type(self) -> Any:
        return self._annotations.get("return", Any)

    @property
    def has_annotated_parameters(self) -> bool:
        return bool(self._annotations.keys() - {"return"})

    def type_of(self, argument: str) -> Any:
        parameters = self.signature.parameters
        if argument not in parameters:
            argument = next((it.name for it in parameters.values() if it.kind is it.VAR_KEYWORD), "")
        return self._annotations.get(argument, Any)

    def make_way_for(self, later: _Definition, kind: str) -> None:
        """Refuses another function for this kind. A notebook or a fixture may define the same one again."""
        if _definitions.is_same(self.function, later.function):
            return
        name = _definitions.name_of(self.function)
        is_new_run = self._module is not later._module
        if name != _definitions.name_of(later.function) or not (is_new_run or self.is_used):
            raise ValueError(f"{name} already has the kind {kind!r}; choose another with kind=")
        self.is_replaced = not is_new_run or _definitions.is_made_by_a_call(self.function)


class Task(Generic[P, R]):
    """A function that workers run. Its payload is an object with its arguments by name."""

    def __init__(self, app: App, kind: str, function: Callable[P, Any], options: Options) -> None:
        functools.update_wrapper(self, function, updated=())
        self.app, self.kind, self.function = app, kind, function
        self._fields = self._fields_of(options)
        self._definition = _Definition(function)
        self._schedules: dict[str, Cron] = {}
        for parameter in self._definition.signature.parameters.values():
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                raise TypeError(f"the task {kind!r} gets its arguments by name, so it cannot have `{parameter}`")

    def _fields_of(self, options: Options) -> Object:
        fields = fields_of(options)
        if "on_end" in fields:
            if not isinstance(hook := fields["on_end"], Task):
                raise TypeError(f"on_end needs a function with @app.task, not {hook!r}")
            fields["on_end"] = hook._as_hook_of(self.app)
        return fields

    def _as_hook_of(self, app: App) -> str:
        try:
            self._definition.signature.bind(outcome=None)
        except TypeError as error:
            raise TypeError(f"on_end calls {self.kind}(outcome=...): {error}") from None
        if self._fields != self.app.tasks.get(self.kind, self)._fields:
            raise TypeError(f"on_end takes the options of {self.kind} from its @app.task, and not from .options(...)")
        if app not in self.app._hooked:
            self.app._hooked.append(app)
        return f"{self.app.queue}/{self.kind}"

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Calls the function here and now. Of its options, only `attempts=1` applies, and only within a step."""
        self._definition.is_used = True
        if self._fields.get("attempts") in (0, 1) and (guard := _once.current_guard()):
            call = guard.call_async if inspect.iscoroutinefunction(self.function) else guard.call
            return call(self.kind, lambda: self.function(*args, **kwargs))
        return self.function(*args, **kwargs)

    def __copy__(self) -> Task[P, R]:
        task: Task[P, R] = object.__new__(type(self))
        task.__dict__.update(self.__dict__)
        return task

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        """A task is pickled by its name, like the function whose place it has taken."""
        module = sys.modules.get(self.__module__)
        name = getattr(self, "__qualname__", "")
        original = getattr(module, name, None) if hasattr(module, "__file__") else None
        if original is self:
            return name
        if isinstance(original, Task) and original._definition is self._definition:
            return copy.copy, (original,), {"_fields": self._fields}
        return super().__reduce_ex__(protocol)

    def options(self, **options: Unpack[Options]) -> Task[P, R]:
        """Returns a copy with more options, for `add`, `call` or `map`."""
        task = copy.copy(self)
        task._fields = self._fields | self._fields_of(options)
        return task

    def add(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Adds a task with these arguments, and returns once it is on disk.

        Within a transaction of Django, this returns at once, and the commit adds the task.
        """
        return self._add([(args, kwargs)], _adding.place(), _django.Caller())[0]

    async def add_async(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        return (await in_thread(self._add, [(args, kwargs)], _adding.place(), _django.Caller()))[0]

    def add_all(self: TakesOne[A, R], items: Iterable[A]) -> list[Handle[R]]:
        """Adds a task for each of up to 10,000 items, with the item as its argument: either all or none."""
        assert isinstance(self, Task)
        if "unique" in self._fields:
            raise TypeError("several tasks cannot share one `unique` or `idempotency_key`")
        calls: list[_Call] = [((item,), {}) for item in items]
        return self._add(calls, _adding.place(), _django.Caller()) if calls else []

    def _add(self, calls: list[_Call], place: _adding.Place | None, caller: _django.Caller) -> list[Handle[R]]:
        tasks = [self._request(*call) for call in calls]
        self._check(tasks)
        rows = [(*args, *kwargs.values()) for args, kwargs in calls] if place else []
        digests = _items.digests_with_keys(rows, tasks) if place else []
        if not (caller.has_databases and self._fields.get("on_commit", True)):
            return self._send(tasks, place, digests)
        handles: list[Promised[R]] = [Promised(self.kind) for _ in tasks]

        def add() -> None:
            for promised, handle in zip(handles, self._send(tasks, place, digests), strict=True):
                promised.become(handle)

        return list(handles) if caller.defer(add) else self._send(tasks, place, digests)

    def _send(self, tasks: list[Object], place: _adding.Place | None, digests: list[str]) -> list[Handle[R]]:
        source = self.app._source

        def send(tasks: list[Object]) -> list[Object]:
            with _tracing.adding(tasks) if _tracing.is_used() else contextlib.nullcontext(tasks) as traced:
                return source.backend.add(traced)

        answers = place.adds.add(place, tasks, digests, send) if place else send(tasks)
        return [Handle(it["id"], it["is_new"], source, _kind=self.kind) for it in answers]

    def _request(self, args: Sequence[object], kwargs: Object) -> Object:
        definition = self._definition
        if definition.is_replaced:
            raise Error(f"another function has taken the kind {self.kind!r} since; give each its own with kind=")
        definition.is_used = True
        parameters = definition.signature.parameters
        try:
            definition.signature.bind(*args, **kwargs)
        except TypeError as error:
            options = (kwargs.keys() & Options.__annotations__.keys()) - parameters.keys()
            hint = f"; write .options({min(options)}=...).add(...)" if options else ""
            raise TypeError(f"{self.kind}: {error}{hint}") from None
        arguments = dict(zip(parameters, args, strict=False)) | kwargs
        payload = dump_payload(arguments, definition.type_of)
        defaults = {name: it.default for name, it in parameters.items() if it.default is not it.empty}
        return self._options_for(defaults | arguments) | {"payload": payload}

    def _options_for(self, arguments: Object | None) -> Object:
        """The fields of a request without its payload. Without arguments, options that are functions are left out."""
        request: Object = {"queue": self.app.queue, "kind": self.kind} | self._fields
        request.pop("on_commit", None)
        hints = {name: request.pop(name) for name in _HINTS if name in request}
        if hints := {name: hint for name, hint in hints.items() if arguments is not None or not callable(hint)}:
            request["labels"] = request.get("labels", {}) | hint_labels(self.kind, hints, arguments or {})
        return request

    def _check(self, requests: list[Object]) -> None:
        """Raises `Mismatch` if a worker would refuse the arguments."""
        if self._definition.has_annotated_parameters:
            for request in requests:
                self._arguments(*split_payload(request["payload"]))

    def _arguments(self, data: Object, types: Object) -> Object:
        definition, arguments = self._definition, dict(data)
        for name, item in data.items():
            if (annotation := definition.type_of(name)) is Any and name not in types:
                continue
            parameter = definition.signature.parameters.get(name)
            arguments[name] = load_argument(name, item, types, annotation, self.app._source)
            _fitting.check(arguments[name], annotation, name, parameter.default if parameter else ...)
        return arguments

    def _call(self, payload: object) -> Any:
        function: Callable[..., Any] = self.function
        if type(payload) is dict:
            # The wrappers of `_payloads` have keys that are no parameters.
            tests = self._definition.quick_tests
            for name, item in payload.items():
                if name not in tests or not tests[name](item):
                    break
            else:
                return function(**payload)
        payload, types = split_payload(payload)
        if isinstance(payload, dict):
            return function(**self._arguments(payload, types))
        if payload is None:
            return function()
        first = next(iter(self._definition.signature.parameters), "")
        return function(*self._arguments({first: payload}, types).values())
