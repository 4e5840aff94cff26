"""The stored steps of a task, and the rules for reading them.

Each attempt calls the task's function from the top. When the function comes to a step, ``workflow.py`` looks up the
step's *record* here, to find out whether an earlier attempt has already stored its outcome. :class:`Store` is the
interface to the place that keeps the records, and :class:`Records` is one attempt's copy of them.

Suppose that the first attempt ran the steps ``reserve`` and ``charge``, and then its worker died. The second attempt
uses :class:`Records` in this order:

1. ``read`` loads both records.
2. ``find`` returns each record when the function comes to that step, so the step's code does not run again.
3. ``note`` adds the record of a new step, such as ``ship``, when the store has accepted it.

A step is *reached* once the function has come to it. Its record can exist earlier, for example if a client has sent the
signal of a wait in advance. ``record["is_reached"]`` comes from the cluster, and is true if any attempt has reached the
step. A parameter called ``reached`` instead has only the names of the steps that the current attempt has reached. If
the second attempt never reaches ``charge``, the code may have changed. ``missed.py`` has the rule for that case.

Parallel steps must finish in the same order in every attempt. So the cluster gives each finished step an *end number*,
``record["end_order"]``: if ``south`` ends before ``north``, they get 1 and 2. This is independent of
``record["number"]``, the order in which the steps were recorded.

A step that an attempt has reached can be *reopened*, so that it runs again, in three ways:

* An operator applies a *remedy* to a paused task, such as ``tenure task resume --rerun``.
* An operator replays a dead task. The new task keeps some of the finished steps, and repeats the others.
* The function stops awaiting a wait for a signal, which *withdraws* that wait.

The functions after the classes examine single records and values. If a stored step does not fit the code, they pause
the task by raising ``Suspended`` with the name of that step and a reason.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple, Protocol

from .._attempt.state import state_of
from .._forms.annotations import fitted
from ..attempts import Attempt
from ..errors import Invalid, Mistake
from ..steps.errors import Suspended
from ..tasks import Call

#: A step, as a node describes it.
Record = Mapping[str, Any]


class NewChild(NamedTuple):
    """A child that a step submits."""

    call: Call[Any]
    #: In a replay: the child of the replayed task that it continues, with its input and headers.
    former: Mapping[str, Any] | None = None


class Store(Protocol):
    """The storage for the steps of a task. Each method blocks, and each change returns the step as it is stored."""

    def read(self) -> Iterable[Record]:
        """Return all steps."""

    def announce(self, name: str) -> None:
        """Record that the code of a step without an undo task is about to run."""

    def add_undo(self, name: str, undo: Call[Any]) -> Record:
        """Record the undo task of a step whose code is about to run."""

    def save(self, name: str, outcome: dict[str, Any]) -> Record:
        """Store the output and the effects of a step's code, or its error."""

    def retry(self, name: str, tries: int, error: str, pause_ms: int) -> Record:
        """Record that the try with this number has failed, and that the next one begins after ``pause_ms``."""

    def blame(self, name: str) -> None:
        """Name the step that a replay runs again if the attempt fails now."""

    def wait(self, name: str, kind: str, end: dict[str, Any]) -> Record:
        """Begin a ``sleep`` or the wait for a ``signal``. ``end`` says when the wait ends.

        ``end["of"]`` lists the signals and steps that can end it, and replaces the earlier list of an open wait.
        """

    def add_children(
        self, name: str, new: Sequence[NewChild], submitted: int, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> Record:
        """Submit the ``new`` children of a step that has already submitted ``submitted`` children."""

    def children(self, record: Record) -> Iterable[Mapping[str, Any]]:
        """Return each child's status, input and headers. Outputs are complete once the step has ended."""

    def spawn(self, call: Call[Any], key: str, options: Mapping[str, Any]) -> str:
        """Submit a task that is independent of this one, with an idempotency key. Returns its id."""

    def withdraw(self, record: Record, *, is_cancelled: bool) -> Record:
        """Take back a wait for a signal. Unless it ``is_cancelled``, it keeps a signal that code has received."""

    def win(self, name: str, losers: Sequence[str], *, is_open: bool) -> None:
        """Record that this finished step came before the ``losers`` in a wait for the first of several steps."""

    def undone_step(self, task: str, name: str) -> Record | None:
        """Return the step of another task that this task undoes."""


class Records:
    """The records of the reached steps, as this attempt has last seen them. Any thread may use it."""

    def __init__(self, attempt: Attempt, store: Store) -> None:
        self._attempt = attempt
        self._store = store
        self._by_name: dict[str, Record] = {}
        # ``_reading`` is held for a whole read of the store, and ``_changing`` only while the fields below change.
        self._reading, self._changing = threading.Lock(), threading.Lock()

        # What earlier attempts have done.
        #: The steps that earlier attempts have reached, including the waits that they have withdrawn.
        self.earlier: list[Record] = []
        #: The steps that an earlier attempt or the replayed task has passed, including reopened ones, but no patches.
        self._passed: list[Record] = []
        #: The earlier steps that had ended and that this attempt is still expected to reach, by their end numbers.
        self._expected: deque[tuple[int, str]] = deque()

        # The order in which steps have ended, in this attempt or an earlier one.
        #: The end numbers that this attempt knows, which are the values of ``orders`` below.
        self._end_numbers: set[int] = set()
        #: The end number of each finished step: its position in the order in which the steps ended. It is 0 for a step
        #: that ended before cluster version 10.
        self.orders: dict[str, int] = {}
        #: The highest end number up to which this attempt knows every ended step. With 1, 2 and 4 known, it is 2.
        self.complete_through = 0

        # Reasons why this attempt may take another path through the function than the earlier ones.
        #: True if the attempt starts from a checkpoint, so it may leave out stored steps although its code is the same.
        self.has_checkpoint = attempt._checkpoint is not None
        #: The waits of earlier attempts that are open, or have a signal that no code has received.
        self.unreceived: frozenset[str] = frozenset()
        #: In a replay: the children of the replayed task that its steps continue, by the names of these steps.
        self.former_children: Mapping[str, Mapping[str, Any]] = {}

        # The state of this attempt's contact with the store.
        #: True once the steps of earlier attempts are loaded, or if the task has none.
        self.is_read = not state_of(attempt).steps.are_stored
        #: True if a response has said that an operator is draining the worker.
        self.is_draining = False

    def __getitem__(self, name: str) -> Record:
        return self._by_name[name]

    def get(self, name: str) -> Record | None:
        return self._by_name.get(name)

    def read(self) -> None:
        """Read the steps of earlier attempts, once."""
        with self._reading:
            if self.is_read:
                return
            listed = [*self._store.read()]

            # A signal or skip that a client has sent early is ignored, because the cluster decides whether it applies.
            for record in listed:
                if record["is_reached"]:
                    self._keep(record)

            # Note what earlier attempts have done. This attempt is expected to reach their finished steps again.
            self.earlier = [it for it in listed if _was_reached(it)]
            self.earlier.sort(key=lambda it: it.get("number", 0))
            ended = (it["name"] for it in self.earlier if it["name"] in self.orders)
            self._expected = deque(sorted((self.orders[name], name) for name in ended))
            self.unreceived = frozenset(it["name"] for it in listed if it.get("is_unreceived"))

            # A reopened step is stored as pending, but is not marked as reached.
            reopened = (it for it in listed if not it["is_reached"] and it["state"] == "pending")
            self._passed = [it for it in (*self.earlier, *reopened) if not it.get("is_patch")]

            self.former_children = {it["name"]: it["former_children"] for it in listed if "former_children" in it}
            self.is_read = True

    def refresh(self, names: Container[str]) -> None:
        """Read the store again, and update the finished steps and the steps in ``names``.

        The other steps keep their records, because the response to a concurrent change may be newer than this read.
        """
        with self._reading:
            # A list with several pages is no snapshot, so it may lack a step that has ended during the read. The list
            # is complete only up to the highest end number that was known before the read.
            highest = max(self._end_numbers.copy(), default=0)
            for record in self._store.read():
                if has_ended(record) or record["name"] in names:
                    self._keep(record)
            with self._changing:
                self._advance_complete_through(highest)

    def find(self, name: str, kind: str) -> Record | None:
        """Return the record of a step, if it has one. Pause the task if the step is stored with another kind."""
        with self._changing:
            record = self._by_name.get(name)
        if record:
            check_kind(record, kind)
        return record

    @contextmanager
    def taking_out(self, name: str, *, unless_in: Container[str]) -> Iterator[Record | None]:
        """Forget a wait that the block withdraws, and yield its record. No read brings it back meanwhile.

        If the name is in ``unless_in``, the record stays and ``None`` is yielded.
        """
        with self._reading:
            with self._changing:
                self.unreceived -= {name}
                record = None if name in unless_in else self._by_name.pop(name, None)
                # If the wait had ended, its end number is forgotten, too.
                if record and (order := self.orders.pop(name, 0)):
                    self._end_numbers.discard(order)
                    self.complete_through = min(self.complete_through, order - 1)
                    self._expected = deque(it for it in self._expected if it[1] != name)
            yield record

    def note(self, record: Record) -> Record:
        """Keep the record from the response to a change, and return the latest state of its step."""
        self._keep(record)
        state_of(self._attempt).steps.are_stored = True
        self.is_draining |= record.get("is_draining", False)
        return self._by_name[record["name"]]

    def has_unreached(self, reached: Collection[str], received: Container[str]) -> bool:
        """Return true if earlier attempts have reached a step that is not in ``reached``, and so have come further.

        There is one exception. Suppose that ``charge`` failed, the function then ran ``apologise``, and a replay has
        repeated ``charge`` with success. The function may never reach ``apologise`` again, so that step does not count.
        ``received`` has the names of the steps whose outcomes the function has received in this attempt.
        """
        # For each unreached step: the name of the failed step that it followed, or None.
        failures = (it.get("after_failure_of") for it in self._passed if it["name"] not in reached)
        return any(name is None or name not in received or not _has_succeeded(self.get(name)) for name in failures)

    def next_expected(self, reached: Container[str], *, before: float) -> str | None:
        """Return the first expected step that is not ``reached``, if its end number is below ``before``."""
        with self._changing:
            while self._expected and self._expected[0][1] in reached:
                self._expected.popleft()
            return self._expected[0][1] if self._expected and self._expected[0][0] < before else None

    def stop_expecting(self, *, before: float) -> None:
        """Stop expecting the function to reach the steps whose end numbers are below ``before``."""
        with self._changing:
            while self._expected and self._expected[0][0] < before:
                self._expected.popleft()

    def _keep(self, record: Record) -> None:
        """Save a record, unless its step is already known to have ended."""
        with self._changing:
            if (name := record["name"]) in self.orders:
                return
            self._by_name[name] = record
            if has_ended(record):
                self.orders[name] = record.get("end_order") or 0
                self._end_numbers.add(self.orders[name])
                self._advance_complete_through(0)

    def _advance_complete_through(self, through: int) -> None:
        """Raise ``complete_through`` to at least ``through``, and then over the known end numbers that follow."""
        through = max(through, self.complete_through)
        while through + 1 in self._end_numbers:
            through += 1
        self.complete_through = through


def _was_reached(record: Record) -> bool:
    """Return true if an attempt has reached a step. A withdrawn wait has lost ``is_reached``, but keeps ``attempt``."""
    return bool(record["is_reached"] or (record["kind"] == "signal" and record.get("attempt")))


def _has_succeeded(record: Record | None) -> bool:
    return record is not None and record["state"] == "done" and not (record.get("children") or {}).get("failed")


def check_name(name: object) -> None:
    """Refuse a name before the code of its step runs."""
    is_valid = isinstance(name, str) and 0 < len(name.encode("utf-8", "replace")) <= NAME_MAX
    # `isprintable` is a fast path: a printable name needs no check of each character.
    if not is_valid or any(map(_is_control_or_surrogate, "" if str(name).isprintable() else str(name))):
        raise Mistake(f"the name of a step has 1 to {NAME_MAX} bytes of text without control characters, not {name!r}")


def _is_control_or_surrogate(character: str) -> bool:
    return character < " " or "\x7f" <= character <= "\x9f" or "\ud800" <= character <= "\udfff"


def check_kind(record: Record, kind: str) -> None:
    """Pause the task if a step is stored with another kind. A signal or skip that was sent early does not count."""
    if record["is_reached"] and record["kind"] != kind:
        raise Suspended(
            blamed(record["name"], record["kind"]),
            f"the step `{record['name']}` is stored as `{record['kind']}`, and the code uses it as `{kind}`; "
            "give the step in the code another name",
        )


def blamed(name: str, kind: str) -> str:
    """Return the step name to put into ``Suspended``.

    It is empty for a wait for a signal, because the cluster would conclude that the signal's value is unreadable.
    """
    return "" if kind == "signal" else name


def has_ended(record: Record) -> bool:
    return bool(record["is_reached"] and record["state"] != "pending")


def is_ready(record: Record) -> bool:
    """Return true if a step has ended, or if its next try may begin."""
    # `tries` counts the failed tries of the step's code, and `is_resting` is true during the pause before the next.
    return record["state"] != "pending" or bool(record.get("tries") and not record.get("is_resting"))


def key_hash(key: str) -> str:
    """Return the form in which a record lists a key that its step has written: FNV-1a with 64 bits."""
    state = 0xCBF29CE484222325
    for byte in key.encode("utf-8", "replace"):
        state = (state ^ byte) * 0x100000001B3 % 2**64
    return f"{state:016x}"


def rerun(name: str) -> str:
    """Return the advice for an operator if the code cannot use the result of a child of the step ``name``."""
    command = f"`tenure task resume TASK --step {name} --rerun`"
    return f"run all its children again with {command}, which does not undo their first run"


def checked(call: object, role: str) -> Call[Any]:
    """Return the argument if it is a :class:`Call`. ``role`` names the argument in the error."""
    if not isinstance(call, Call):
        raise TypeError(f"{role} must be a call, such as function.with_args(ARGUMENTS), not {call!r}")
    return call


@contextmanager
def reading(name: str, subject: str, remedy: str = "") -> Iterator[None]:
    """Pause the task at the step ``name`` if the block cannot decode a stored value.

    In the message, ``subject`` describes the value, and ``remedy`` tells the operator what to do.
    """
    try:
        yield
    except ValueError as error:
        cause = error.__cause__ if isinstance(error, Invalid) else error
        why = f"{subject} cannot be read: {cause}; deploy code that reads it, or {remedy or rerun(name)}"
        raise Suspended(name, why) from error


def as_type(name: str, subject: str, value: Any, wanted: Any, source: str, remedy: str = "") -> Any:
    """Return a stored value as the type ``wanted``, or pause the task.

    The type may be wrong, so the message names its ``source``, such as an annotation, and advises to correct it.
    """
    try:
        return fitted(value, wanted)
    except ValueError as error:
        remedy = f"correct or remove it to resume with the stored value, or {remedy or rerun(name)}"
        raise Suspended(name, f"{subject} does not fit {source}: {error}; {remedy}") from error


#: The ``source`` for :func:`as_type` if the type comes from a function's signature.
ANNOTATION = "the return annotation of its function"

#: The longest name and the largest value of a step, and the size of all values of a task, in bytes.
NAME_MAX = 128
VALUE_MAX = 256 * 1024
VALUES_MAX = 4 * 1024 * 1024

#: The maximum numbers of steps and undo tasks in a task, of children in a step, and of levels in a tree of children.
STEPS_MAX = 1000
UNDOS_MAX = 64
CHILDREN_MAX = 100_000
LEVELS_MAX = 16

#: The number of losers that a step keeps of its race.
LOSERS_MAX = 16

#: The longest wait, in seconds.
WAIT_MAX = 366 * 24 * 3600
