"""Encodes and decodes the numpy arrays in a task's input or result.

JSON has no numpy arrays, so the encoder asks ``form_of`` for a *form*: a tag that names the type, and the parts from
which ``DECODERS`` rebuilds the value. For example, ``numpy.zeros((2, 3))`` has the tag ``tenure:array`` and the parts
``{"dtype": "<f8", "shape": [2, 3], "bytes": ...}``, with its bytes in C order.

An array of Python objects has a list of items in place of the bytes. The encoder would send a ``numpy.float32`` among
them as a plain number, so ``cell`` wraps such scalars in a ``_Cell``, which has a form of its own.

Nothing is compressed, so a small input cannot decode to a huge array. numpy is imported only when an array is handled.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable
from typing import Any


def form_of(value: Any) -> tuple[str, Any] | None:
    """Return the tag and the parts of an array, or ``None`` for another value. Raises :class:`TypeError`."""
    if type(value) is _Cell:
        return value.tag, value.parts
    if (numpy := sys.modules.get("numpy")) is None or not isinstance(value, numpy.ndarray):
        return None
    if type(value) not in (numpy.ndarray, numpy.memmap):
        raise refusal(f"a `{type(value).__name__}` would arrive as a plain array", "convert it with `numpy.asarray`")
    return "tenure:array", _parts_of(value)


def cell(value: Any) -> Any:
    """Wrap the numpy and pandas scalars in an item of an object array, so that they keep their classes."""
    if isinstance(value, sys.modules["numpy"].generic):
        # A numpy scalar travels as an array without dimensions, which records its dtype.
        return _Cell("tenure:array-item", sys.modules["numpy"].asarray(value))
    if type(value) in (list, tuple):
        return type(value)(map(cell, value))
    if type(value) is dict:
        return {key: cell(item) for key, item in value.items()}
    return next((_Cell(*form) for scalar_form_of in CELL_FORMS if (form := scalar_form_of(value))), value)


def check_size(what: str, size: int) -> None:
    """Refuse a value that needs at least this many bytes if they are too many, before it is copied."""
    if size > SIZE_MAX:
        raise TypeError(
            f"{what} needs at least {size} bytes, more than the {SIZE_MAX} allowed; store it and pass a path or a URL"
        )


def refusal(cause: str, remedy: str) -> TypeError:
    """Return the error for a value that would not arrive exactly."""
    return TypeError(f"{cause}; {remedy}, or see tenure.register_type")


class _Cell:
    """A scalar with its encoded form. Outside arrays and tables, it would be sent as a number or a ``datetime``."""

    def __init__(self, tag: str, parts: Any) -> None:
        self.tag, self.parts = tag, parts


def _parts_of(array: Any) -> dict[str, Any]:
    from numpy.lib.format import descr_to_dtype, dtype_to_descr

    dtype, shape = array.dtype, list(array.shape)
    # Either the array is too large, or it is empty and has a huge shape such as (0, 10**9), which decoding refuses.
    if _extent(shape) > SIZE_MAX:
        check_size("the array", array.size)
        raise refusal(f"the empty array has the shape {array.shape}", "pass its shape")
    # The kind `O` has Python objects, and `T` has strings of variable length.
    if dtype.kind == "O":
        return {"dtype": "O", "shape": shape, "items": [*map(cell, array.flat)]}
    if dtype.kind == "T" and dtype == type(dtype)():
        return {"dtype": "T", "shape": shape, "items": array.ravel().tolist()}
    if not _is_portable(dtype) or descr_to_dtype(description := dtype_to_descr(dtype)) != dtype:
        raise refusal(f"an array of the dtype `{dtype}` has no portable form", "convert it with `astype`")
    check_size("the array", array.nbytes * 4 // 3)  # The bytes travel in Base64.
    return {"dtype": description, "shape": shape, "bytes": array.tobytes()}


def _is_portable(dtype: Any) -> bool:
    """Return true if the bytes of a dtype are all data, and have the same meaning on every machine."""
    if dtype.metadata or dtype.hasobject or not 0 < dtype.itemsize <= SIZE_MAX:
        return False
    if dtype.names is None:
        # Booleans, numbers, times, strings and raw bytes. The long doubles `g` and `G` differ between machines.
        return dtype.kind in "biufcmMSUV" and dtype.char not in "gG" and dtype.isbuiltin != _USER_DEFINED
    fields = [dtype[name] for name in dtype.names]
    # A structured dtype must have no padding between its fields.
    return sum(field.itemsize for field in fields) == dtype.itemsize and all(_is_portable(it.base) for it in fields)


def _decode_array(parts: dict[str, Any]) -> Any:
    import numpy
    from numpy.lib.format import descr_to_dtype

    shape = parts["shape"]
    if not isinstance(shape, list) or len(shape) > 64 or _extent(shape) > SIZE_MAX:
        raise ValueError("the shape of the array is invalid")
    if parts["dtype"] in ("O", "T"):
        items = parts["items"]
        if not isinstance(items, list):
            raise ValueError("the items of an array must be a list")
        return numpy.fromiter(items, object, len(items)).astype(parts["dtype"], copy=False).reshape(shape)
    dtype = descr_to_dtype(parts["dtype"])
    if not _is_portable(dtype) or type(parts["bytes"]) is not bytes:
        raise ValueError("the dtype or the bytes of the array are invalid")
    return numpy.frombuffer(bytearray(parts["bytes"]), dtype).reshape(shape)


def _extent(shape: list[Any]) -> int:
    """Return the number of items that an array would have without its empty axes."""
    if not all(type(length) is int and length >= 0 for length in shape):
        raise ValueError("the shape of the array is invalid")
    return int(math.prod(length or 1 for length in shape))


#: The functions that rebuild a value from its parts, by its tag.
DECODERS: dict[str, Callable[[Any], Any]] = {
    "tenure:array": _decode_array,
    # The empty index takes the scalar out of an array without dimensions.
    "tenure:array-item": lambda array: array[()],
}

#: The functions that return the tag and the parts of other scalars, or ``None``. ``frames.py`` adds one for pandas.
CELL_FORMS: list[Callable[[Any], tuple[str, Any] | None]] = []

#: The size of the largest input or result, in bytes.
SIZE_MAX = 1024 * 1024

#: The value of ``isbuiltin`` for a dtype of another package, such as ``bfloat16``.
_USER_DEFINED = 2
