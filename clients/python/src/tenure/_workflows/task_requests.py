"""The requests of an attempt that do not concern its own steps.

``ClusterStore`` sends the requests with which a workflow stores its steps, and inherits two others from
``TaskRequests``. They spawn an independent task, and read the step that an undo task undoes.

If the cluster refuses one of them, the task pauses instead of failing, because a failure would undo the steps that have
succeeded.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._http import escape, with_query
from .._submission.describe import describe
from .._submission.hooks import tell_submitted
from ..attempts import Attempt
from ..errors import Lost, Stopped, TenureError
from ..steps.errors import Suspended
from ..tasks import Call
from .records import Record


class TaskRequests:
    """The base class of ``ClusterStore``, which sets ``_attempt`` and implements ``_send_until_answered``."""

    _attempt: Attempt

    def spawn(self, call: Call[Any], key: str, options: Mapping[str, Any]) -> str:
        """Submit an independent task with this idempotency key, and return its id."""
        # `new` is the JSON of the submission.
        new = describe(call, {**options, "key": key})
        recorded = self._send("POST", "/v1/tasks", new, f"the task `{new['kind']}` cannot be spawned")
        id: str = recorded["id"]
        # Call the application's `on_submitted` hooks.
        tell_submitted(new, id)
        return id

    def undone_step(self, task: str, name: str) -> Record | None:
        """Return the step with this name of the task whose work is being undone, or ``None`` if it has none."""
        path = with_query(f"/v1/tasks/{escape(task)}/steps", {"name": name})
        return next(iter(self._send("GET", path, None, f"the step `{name}` of {task} cannot be read")["steps"]), None)

    def _send_until_answered(self, method: str, path: str, body: dict[str, Any] | None) -> Any:
        """Send a request until a node responds, and return the response."""
        raise NotImplementedError

    def _send(self, method: str, path: str, body: dict[str, Any] | None, failure_text: str) -> Any:
        """Send a request, and return the response. ``failure_text`` begins the message of the pause after a refusal."""
        try:
            return self._send_until_answered(method, path, body)
        except (Lost, Stopped):
            # The attempt has lost its grant or was told to stop, so it ends without a pause.
            raise Stopped from None
        except TenureError as error:
            # This pauses the task with the message. The name of the step is empty, because no step is at fault.
            raise Suspended("", f"{failure_text}: {error}") from None
