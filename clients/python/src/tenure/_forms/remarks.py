"""Remarks: warnings about the values of a call, such as an argument that does not match its annotation."""

from __future__ import annotations

import logging
import os
import sys
import warnings
from collections.abc import Iterable

#: The warning messages about one call or result.
Remarks = list[str]


def warn(remarks: Iterable[str]) -> None:
    """Issue remarks as warnings at the line of the application that has called this package."""
    for remark in remarks:
        frame, level = sys._getframe(), 1
        while frame.f_back and frame.f_code.co_filename.startswith(_PACKAGE):
            frame, level = frame.f_back, level + 1
        warnings.warn(remark, RuntimeWarning, stacklevel=level)


def log(remarks: Iterable[str]) -> None:
    """Log each remark once in this process. Unlike a warning, that cannot raise an error in a worker."""
    for remark in remarks:
        if remark not in _LOGGED and len(_LOGGED) < LOGGED_MAX:
            _LOGGED.add(remark)
            logging.getLogger("tenure").warning("%s", remark)


#: The number of different remarks that a process logs.
LOGGED_MAX = 1000

_LOGGED: set[str] = set()
_PACKAGE = os.path.dirname(os.path.dirname(__file__)) + os.sep
