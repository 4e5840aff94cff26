"""The *form*, or encoding, of a ``DataFrame`` or a ``Series`` of pandas, for a task's input or result.

``form_of`` encodes a table as its two *axes*, the labels of the rows and of the columns, and its columns. A column or
an index becomes a list that begins with its kind, such as ``["category", codes, categories, is_ordered]``. These lists
may contain numpy arrays, which the caller encodes further. ``cell`` wraps the scalars in a name or an attribute, so
that they keep their classes.

Each function that ends in ``_form`` encodes one part of a table, and most have a decoder of the same name without that
ending. ``DECODERS`` lists the entry points for decoding. Only decoding loads pandas if it is not loaded yet.

The JSON contains every value, so a short message cannot make the decoder allocate much memory. The exception is a
range, which is therefore allowed only as an axis, and only up to a maximum length.

The two sides may have different versions, from pandas 1.5 and numpy 1.23 on. An index arrives without its frequency if
the receiver cannot restore that, or if it has custom holidays. Before pandas 2.3, the dtype ``str`` arrives as
``object``. Subclasses, sparse columns, ``ArrowDtype``, the dtypes of other packages and the time zones of ``dateutil``
would not arrive exactly, and raise :class:`TypeError`.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta, timezone, tzinfo
from typing import Any
from zoneinfo import ZoneInfo

from .arrays import CELL_FORMS, SIZE_MAX, cell, check_size, refusal


def form_of(value: Any) -> tuple[str, Any] | None:
    """Return the tag and the parts of a table or a series, or ``None`` for another value. Raises :class:`TypeError`."""
    if (pandas := sys.modules.get("pandas")) is None or not isinstance(value, (pandas.DataFrame, pandas.Series)):
        return None
    if type(value) not in (pandas.DataFrame, pandas.Series):
        raise refusal(f"a `{type(value).__name__}` would lose its class", "convert it to a `DataFrame` or a `Series`")
    check_size(f"the `{type(value).__name__}`", max(value.size, len(value)))
    parts = {
        "index": _axis_form(value.index),
        "attrs": cell(dict(value.attrs)),
        "allows_duplicates": value.flags.allows_duplicate_labels,
    }
    if value.ndim == 1:
        return "tenure:series", {**parts, "name": cell(value.name), "values": _named_form(value.name, value)}
    columns = [_named_form(name, column) for name, column in value.items()]
    return "tenure:frame", {**parts, "columns": _axis_form(value.columns), "values": columns}


def _named_form(name: Any, column: Any) -> list[Any]:
    """Return the form of a column. An error gets the column's name."""
    try:
        return _values_form(column)
    except TypeError as error:
        raise TypeError(str(error) if name is None else f"in the column `{name}`, {error}") from None


def _values_form(values: Any) -> list[Any]:
    """Return the form of the values of a series or of a flat index."""
    import numpy
    import pandas

    dtype, array = values.dtype, values.array
    if isinstance(dtype, numpy.dtype):
        return ["numpy", values.to_numpy()]
    if isinstance(dtype, pandas.CategoricalDtype):
        return ["category", array.codes, _index_form(dtype.categories), bool(dtype.ordered)]
    if isinstance(dtype, pandas.DatetimeTZDtype):
        return ["zoned", array.tz_convert(None).to_numpy(), _zone_form(dtype.tz)]
    if isinstance(dtype, pandas.StringDtype):
        return ["string", array.to_numpy(object, na_value=None).tolist(), dtype.storage, dtype.na_value is pandas.NA]
    if isinstance(dtype, pandas.PeriodDtype):
        return ["period", array.asi8, array.freqstr]
    if isinstance(dtype, pandas.IntervalDtype):
        return ["interval", _values_form(array.left), _values_form(array.right), array.closed]
    if type(array) in (pandas.arrays.IntegerArray, pandas.arrays.FloatingArray, pandas.arrays.BooleanArray):
        return ["nullable", array.to_numpy(dtype.numpy_dtype, na_value=dtype.numpy_dtype.type(0)), array.isna()]
    raise refusal(f"the dtype `{dtype}` is not supported", "convert it with `astype`")


def _values(form: list[Any]) -> Any:
    """Decode a column, and return a numpy array or an array of pandas. The forms are:

    * ``["numpy", array]``
    * ``["category", codes, categories, is_ordered]``
    * ``["zoned", dates_in_utc, zone]``
    * ``["string", items, storage, has_na]``
    * ``["period", ordinals, frequency]``
    * ``["interval", left, right, closed]``
    * ``["nullable", values, is_missing]``
    """
    import pandas

    kind, first, *parts = _checked_list(form)
    if kind == "numpy":
        # Before version 2, pandas has only nanoseconds, and converts other units only for a series.
        # numpy's letters for dtypes: `m` is a duration, `M` a date, `i` an integer, `b` a boolean and `f` a float.
        needs_nanoseconds = _checked_1d(first).dtype.kind == "m" and not hasattr(pandas.Timedelta, "as_unit")
        return pandas.Series(first).to_numpy() if needs_nanoseconds else first
    if kind == "category":
        return pandas.Categorical.from_codes(_checked_1d(first), _index(parts[0]), ordered=parts[1])
    if kind == "zoned":
        return pandas.DatetimeIndex(_checked_1d(first, "M")).tz_localize(timezone.utc).tz_convert(_zone(parts[0])).array
    if kind == "string":
        if not all(item is None or isinstance(item, str) for item in _checked_list(first)):
            raise ValueError("a column of strings has another value")
        return _strings(first, *parts)
    if kind == "period":
        return pandas.arrays.PeriodArray(_checked_1d(first, "i"), dtype=_period_dtype(parts[0]))
    if kind == "interval":
        return pandas.arrays.IntervalArray.from_arrays(_values(first), _values(parts[0]), closed=parts[1])
    if kind == "nullable":
        name = {"b": "BooleanArray", "f": "FloatingArray"}.get(_checked_1d(first).dtype.kind, "IntegerArray")
        return getattr(pandas.arrays, name)(first, _checked_1d(parts[0], "b"))
    raise ValueError("a column has an unknown kind; upgrade the package `tenure`")


def _strings(items: list[Any], storage: str, has_na: bool) -> Any:
    """Return an array of strings. If pyarrow is missing, they are stored as Python objects instead."""
    import numpy
    import pandas

    # `has_na` says that the dtype marks a missing value with `pandas.NA`, and not with NaN.
    options = {} if has_na else {"na_value": float("nan")}
    if options and "na_value" not in inspect.signature(pandas.StringDtype).parameters:
        # Before version 2.3, pandas has objects in place of this dtype.
        return numpy.array([float("nan") if item is None else item for item in items], object)
    try:
        dtype = pandas.StringDtype("pyarrow" if storage == "pyarrow_numpy" else storage, **options)
    except ImportError:
        dtype = pandas.StringDtype("python", **options)
    return pandas.array(items, dtype=dtype)


def _axis_form(index: Any) -> list[Any]:
    """Return ``["range", [start, stop, step], name]`` for a range, and otherwise the form of the index."""
    if isinstance(index, sys.modules["pandas"].RangeIndex):
        return ["range", [int(index.start), int(index.stop), int(index.step)], cell(index.name)]
    return _index_form(index)


def _axis(form: list[Any]) -> Any:
    import pandas

    if _checked_list(form)[0] != "range":
        return _index(form)
    if len(numbers := range(*_checked_list(form[1]))) > SIZE_MAX:
        raise ValueError("an index is too long")
    return pandas.RangeIndex(numbers.start, numbers.stop, numbers.step, name=form[2])


def _index_form(index: Any) -> list[Any]:
    """Return ``["levels", levels, codes, names]`` for a ``MultiIndex``, else ``["flat", values, name, frequency]``."""
    import pandas

    if isinstance(index, pandas.MultiIndex):
        return ["levels", [*map(_index_form, index.levels)], [*index.codes], cell([*index.names])]
    frequency = index.freq if isinstance(index, (pandas.DatetimeIndex, pandas.TimedeltaIndex)) else None
    hint = frequency.freqstr if frequency is not None and _has_name(frequency) else None
    return ["flat", _values_form(index), cell(index.name), hint]


def _has_name(frequency: Any) -> bool:
    """Return true if pandas can rebuild a frequency from its name alone."""
    try:
        return bool(sys.modules["pandas"].tseries.frequencies.to_offset(frequency.freqstr) == frequency)
    except ValueError:
        return False


def _index(form: list[Any]) -> Any:
    import pandas

    if _checked_list(form)[0] == "levels":
        _, levels, codes, names = form
        return pandas.MultiIndex(
            [*map(_index, _checked_list(levels))], [*map(_checked_1d, _checked_list(codes))], names=_checked_list(names)
        )
    _, values, name, frequency = form
    array = _values(values)
    index = pandas.Index(array, dtype=array.dtype, name=name, tupleize_cols=False)
    # The frequency is only a hint. pandas makes indexes that do not conform to theirs, and it renames frequencies.
    for spelling in _spellings(frequency) if isinstance(frequency, str) else ():
        with suppress(Exception):
            return type(index)(index, freq=spelling)
    return index


def _period_dtype(frequency: str) -> Any:
    import pandas

    for spelling in _spellings(frequency):
        with suppress(TypeError, ValueError, Warning):
            return pandas.PeriodDtype(spelling)
    raise ValueError(f"this version of pandas has no periods of the frequency `{frequency}`")


def _spellings(frequency: str) -> list[str]:
    """Return the names of a frequency in all versions of pandas. The newest is first, since others cause warnings."""
    unit = _UNIT.search(frequency)
    names = next((names for names in _RENAMED if unit and unit[0] in names), ())
    return [_UNIT.sub(name, frequency, count=1) for name in names] or [frequency]


def _zone_form(zone: tzinfo) -> list[Any]:
    """Return ``["zoneinfo", key]``, ``["pytz", name]``, or ``["offset", offset]`` with a custom name if it has one."""
    if isinstance(zone, ZoneInfo) and zone.key:
        return ["zoneinfo", zone.key]
    if type(zone) is timezone:
        offset, name = zone.utcoffset(None), zone.tzname(None)
        return ["offset", offset, *([] if name == timezone(offset).tzname(None) else [name])]
    if type(zone).__module__.partition(".")[0] == "pytz":  # Before version 3, pandas uses it for the name of a zone.
        return ["pytz", name] if (name := getattr(zone, "zone", "")) else ["offset", zone.utcoffset(None)]
    raise refusal(f"the time zone {zone!r} has no portable name", "use `tz_convert` with a `zoneinfo.ZoneInfo`")


def _zone(form: list[Any]) -> Any:
    kind, first, *name = _checked_list(form)
    if kind == "offset":
        return timezone(first, *name) if name or first != timedelta() else timezone.utc
    pytz = sys.modules.get("pytz") if kind == "pytz" else None
    return pytz.timezone(first) if pytz else ZoneInfo(first)


def _scalar_form(value: Any) -> tuple[str, Any] | None:
    """Return the form of a pandas scalar in an object array or a name. It is encoded as a column with one value."""
    if (pandas := sys.modules.get("pandas")) is None:
        return None
    if value is pandas.NA or value is pandas.NaT:
        return "tenure:frame-item", "NA" if value is pandas.NA else "NaT"
    if isinstance(value, (pandas.Timestamp, pandas.Timedelta, pandas.Period, pandas.Interval)):
        return "tenure:frame-item", _values_form(pandas.Series([value]))
    return None


def _scalar(form: Any) -> Any:
    import pandas

    if isinstance(form, str):
        return {"NA": pandas.NA, "NaT": pandas.NaT}[form]
    return pandas.Series(_values(form)).iloc[0]


def _series(parts: dict[str, Any]) -> Any:
    index = _axis(parts["index"])
    series = _column(parts["values"], len(index))
    series.name = parts["name"]
    return _with_metadata(series, index, parts)


def _frame(parts: dict[str, Any]) -> Any:
    import pandas

    index, names = _axis(parts["index"]), _axis(parts["columns"])
    # Build the table with numbers as labels, and set the real labels afterwards, because they may be repeated.
    columns = {place: _column(form, len(index)) for place, form in enumerate(_checked_list(parts["values"]))}
    frame = pandas.DataFrame(columns, index=pandas.RangeIndex(len(index)))
    frame.columns = names
    return _with_metadata(frame, index, parts)


def _column(form: list[Any], length: int) -> Any:
    import pandas

    if len(array := _values(form)) != length:
        raise ValueError("a column and its index have different lengths")
    return pandas.Series(array, dtype=array.dtype)


def _with_metadata(table: Any, index: Any, parts: dict[str, Any]) -> Any:
    table.index, table.attrs = index, parts["attrs"]
    table.flags.allows_duplicate_labels = parts["allows_duplicates"]
    return table


def _checked_1d(array: Any, kind: str | None = None) -> Any:
    """Return the array if it has one dimension and, if ``kind`` is given, a dtype with this letter of numpy."""
    import numpy

    if type(array) is not numpy.ndarray or array.ndim != 1 or kind not in (None, array.dtype.kind):
        raise ValueError("a column has an invalid array")
    return array


def _checked_list(parts: Any) -> list[Any]:
    if not isinstance(parts, list):
        raise ValueError("a part of a table must be a list")
    return parts


_UNIT = re.compile("[A-Za-z]+")

#: The names of the frequencies that pandas 2.2 has renamed, newest first. Periods of months and longer have no `E`.
_RENAMED = [
    *((f"{unit}E", unit) for unit in ("M", "BM", "SM", "CBM", "Q", "BQ")),
    *[("YE", "Y", "A"), ("BYE", "BY", "BA"), ("YS", "AS"), ("BYS", "BAS")],
    *[("h", "H"), ("bh", "BH"), ("cbh", "CBH"), ("min", "T"), ("s", "S"), ("ms", "L"), ("us", "U"), ("ns", "N")],
]

DECODERS: dict[str, Callable[[Any], Any]] = {
    "tenure:frame": _frame,
    "tenure:series": _series,
    "tenure:frame-item": _scalar,
}

# This lets `cell`, which knows only numpy, encode the scalars of pandas.
CELL_FORMS.append(_scalar_form)
