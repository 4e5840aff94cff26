"""The script that has started a worker, usually ``manage.py``. It may prepare Django, so each executor runs it, too."""

from __future__ import annotations

import runpy
import sys
from contextlib import suppress

from .._worker import green


class Prepared(BaseException):
    """Ends the script in an executor when it has reached the command."""


def script_of(argv: list[str]) -> str | None:
    """Return the absolute path of the script that has got this command line, if an executor can repeat it."""
    main = sys.modules["__main__"]
    is_as_typed = argv == sys.argv == getattr(sys, "orig_argv", argv)[-len(argv) :]
    # In an executor, monkey patches would come after the import of this package.
    if is_as_typed and main.__spec__ is None and green._patcher() is None:
        return getattr(main, "__file__", None)
    return None


def repeat_script() -> None:
    """Run the script in an executor, up to the command."""
    with suppress(Prepared):
        runpy.run_path(sys.argv[0], run_name="__main__")
