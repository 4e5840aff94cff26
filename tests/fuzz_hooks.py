"""Keeps the requests of `fuzz-http` short. Waits and streams are correct answers, but would stop the fuzzer."""

from typing import Any

import schemathesis

WAITS = {"wait": "10ms", "wait_ms": 10}


@schemathesis.hook
def before_call(_context: Any, case: Any, _arguments: Any = None) -> None:
    for part in (case.query, case.body):
        if isinstance(part, dict):
            part.update({name: short for name, short in WAITS.items() if name in part})
    if case.query:
        case.query.pop("follow", None)
        if case.path.startswith("/v1/kv") and "watch" in case.query:
            case.query["wait"] = WAITS["wait"]
        else:
            case.query.pop("watch", None)
    if case.headers:
        # With a time limit near zero, 504 is the correct answer.
        case.headers.pop("X-Timeout-Ms", None)
