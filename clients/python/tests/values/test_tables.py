"""Arrays of numpy and tables of pandas as values."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
import tracemalloc
import unittest
import warnings
from contextlib import suppress
from datetime import date, timedelta, timezone
from decimal import Decimal
from unittest import mock
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
from test_values import Box, loads

import tenure
from tenure._forms.values import dumps


def in_unit(times, unit):
    """Before version 2, pandas has only nanoseconds."""
    return times.as_unit(unit) if hasattr(times, "as_unit") else times


TIMES = pd.DatetimeIndex(["2026-10-25 00:30:00.000000001", None, "2026-10-25 01:30"], tz="UTC")

DTYPES = ["?", "i1", ">i4", "u8", "f2", "f8", "c16", "S3", "U2", "M8[D]", "m8[25ms]"]
ARRAYS = [
    *(np.arange(6).astype(dtype).reshape(2, 3) for dtype in DTYPES),
    np.array([np.nan, -0.0, np.inf], "f4"),
    np.array(7),
    np.empty((0, 768)),
    np.arange(12).reshape(3, 4).T[::2],
    np.array([(1, [2.0, 3.0], ("a",))], [("id", "i2"), ("at", "f4", 2), ("in", [("name", "U1")])]),
    np.array([[(1, 2), None], [np.float32(0.5), {1: [np.int8(1)]}]], object),
    np.fromiter([[1, 2], [3, 4], np.arange(2)], object),
]

COLUMNS = {
    "int": [1, 2, 2**62],
    "float": np.array([np.nan, -0.0, 0.1], "f4"),
    "text": ["ä", None, ""],
    "only texts as objects": pd.Series(["a", "b", "c"], dtype=object),
    "only times as objects": pd.Series([*TIMES], dtype=object),
    "objects": [Decimal("1.10"), date(2026, 1, 2), (1, 2)],
    "missing": pd.Series([None, np.nan, pd.NA], dtype=object),
    "scalars": [pd.Period("2026Q1"), pd.Interval(0, 1), pd.Timedelta(1)],
    "string": pd.array(["a", None, "b"], "string"),
    "Int": pd.array([2**64 - 1, None, 0], "UInt64"),
    "Float": pd.array([0.5, None, 1], "Float32"),
    "boolean": pd.array([True, None, False], "boolean"),
    "category": pd.Categorical(["b", None, "a"], ["c", "b", "a"], ordered=True),
    "bins": pd.cut([1, 5, np.nan], [0, 2, 9]),
    "naive": in_unit(TIMES.tz_localize(None), "s"),
    "utc": TIMES,
    "named zone": TIMES.tz_convert("Europe/Berlin"),
    "zoneinfo": in_unit(TIMES.tz_convert(ZoneInfo("Europe/Berlin")), "ms"),
    "offset": TIMES.tz_convert(timezone(timedelta(hours=5.5))),
    "duration": pd.to_timedelta([1, None, -5]),
    "period": pd.PeriodIndex(["2026-01", None, "2026-03"], freq="M"),
    "quarter": pd.period_range("2026", periods=3, freq="Q-FEB"),
    "span": pd.interval_range(TIMES[0], periods=3),
}

INDEXES = [
    *(pd.Index(values, getattr(values, "dtype", None), name=name) for name, values in COLUMNS.items()),
    pd.RangeIndex(9, 0, -3, name=("a", 1)),
    pd.date_range("2026-03-28", periods=3, tz="Europe/Berlin"),
    pd.bdate_range("2026-01-02", periods=3),
    pd.timedelta_range(0, periods=3, freq="90min"),
    pd.Index([(1, 2), (3,), ()], tupleize_cols=False),
    pd.MultiIndex.from_arrays([["a", "a", None], TIMES, COLUMNS["category"]], names=["x", None, 3]),
]


def assert_same(copy, table):
    check = pd.testing.assert_frame_equal if table.ndim == 2 else pd.testing.assert_series_equal
    check(copy, table, check_exact=True, check_index_type=True)
    assert copy.attrs == table.attrs and dumps(copy) == dumps(table)


class Arrays(unittest.TestCase):
    def test_an_array_arrives_exactly_and_can_be_changed(self):
        strings = [np.array(["a", "bc"], "T")] if hasattr(getattr(np, "dtypes", None), "StringDType") else []
        for array in ARRAYS + strings:
            copy = loads(dumps({"in": [array]}))["in"][0]
            assert (repr(copy), copy.dtype, copy.shape) == (repr(array), array.dtype, array.shape)
            assert copy.flags.writeable

    def test_an_array_that_would_change_is_refused_with_the_cause(self):
        padded = np.zeros(1, [("a", "i1"), ("secret", "i8"), ("b", "i1")])[["a", "b"]]
        refused = [
            (np.ma.masked_array([1], [True]), "`MaskedArray` would arrive as a plain array"),
            (np.zeros(1, np.longdouble), "no portable form"),
            (padded, "no portable form"),
            (np.zeros(1, [("a", object)]), "no portable form"),
            (np.array([object()]), "`builtins:object` is not JSON serializable"),
            (np.zeros(100_000), "1066666 bytes, more than the 1048576 allowed"),
            (np.broadcast_to(0, (10**6, 10**6)), "pass a path"),
        ]
        for array, cause in refused:
            self.assertRaisesRegex(TypeError, cause, dumps, array)

    def test_a_registered_form_comes_first(self):
        with mock.patch.dict("tenure._forms.codecs._BY_CLASS"), mock.patch.dict("tenure._forms.codecs._BY_NAME"):
            tenure.register_type(np.ndarray, np.ndarray.tolist, np.array, name="array")
            assert dumps(np.arange(2)) == '{"$tenure": "array", "value": [0, 1]}'

    def test_only_a_value_that_needs_a_library_imports_it(self):
        program = """if True:
            import json, sys, tenure
            from tenure._forms.decoding import from_json
            from tenure._forms.values import dumps
            def loaded(text):
                from_json(json.loads(text), text.encode())
                return sorted({"numpy", "pandas"} & sys.modules.keys())
            print(loaded(dumps({(1, 2): {3}})), loaded(sys.argv[1]))"""
        said = subprocess.check_output([sys.executable, "-c", program, dumps(np.arange(2))], text=True)
        assert said == "[] ['numpy']\n"


class Tables(unittest.TestCase):
    def test_each_kind_of_column_arrives_exactly(self):
        frame = pd.DataFrame(COLUMNS)
        for table in (frame, frame.iloc[:0], frame.iloc[:, :0], frame.iloc[::-2], frame.iloc[0], pd.DataFrame()):
            assert_same(loads(dumps(table)), table)
        for name, column in frame.items():
            copy = loads(dumps(Box(column))).content
            assert_same(copy, column)
            assert [*map(repr, copy)] == [*map(repr, column)], name

    def test_each_kind_of_index_arrives_exactly(self):
        for index in INDEXES:
            with self.subTest(index=index):
                for table in (pd.Series([1, 2, 3], index), pd.DataFrame(np.eye(3), index, index)):
                    assert_same(loads(dumps(table)), table)

    def test_the_results_of_common_operations_arrive_exactly(self):
        sales = pd.DataFrame({"shop": [*"aab"], "day": pd.date_range("2026", periods=3), "sum": [1.5, 2, 3]})
        sales.attrs["units"] = {"sum": ("EUR", np.int8(2))}
        tables = [sales.describe(), sales.pivot_table("sum", "day", "shop"), sales["shop"].value_counts(), sales.T]
        tables += [sales.groupby("shop").agg({"sum": ["min", "max"]}), sales.resample("W", on="day")["sum"].sum()]
        tables += [
            sales[["sum", "sum"]],
            sales.set_index("day").iloc[1],
            sales.set_flags(allows_duplicate_labels=False),
        ]
        for table in tables:
            assert_same(loads(dumps(table)), table)
        copy = loads(dumps(sales))
        copy.loc[0, "sum"] = 9
        assert copy["sum"].sum() == 14

    def test_a_table_that_would_change_is_refused_with_the_cause(self):
        refused = [
            (pd.DataFrame({"few": pd.arrays.SparseArray([0, 1])}), "in the column `few`, the dtype `Sparse"),
            (pd.Series(TIMES.tz_convert("dateutil/Europe/Berlin")), "time zone .* has no portable name"),
            (type("Map", (pd.DataFrame,), {})(), "`Map` would lose its class"),
            (pd.DataFrame(index=range(10**9)), "pass a path"),
        ]
        for table, cause in refused:
            self.assertRaisesRegex(TypeError, cause, dumps, table)


class Hints(unittest.TestCase):
    def test_a_frequency_that_cannot_be_restored_is_left_out(self):
        def totals(start, zone):
            return pd.Series(1, pd.date_range(start, periods=240, freq="60min", tz=zone)).resample("D").sum()

        holidays = pd.offsets.CustomBusinessDay(holidays=["2026-01-02"])
        tables = [totals("2026-03-25", "Europe/Berlin").tz_convert("UTC"), totals("2026-09-01", "America/Santiago")]
        for table in [*tables, pd.Series(1, pd.date_range("2026", periods=3, freq=holidays))]:
            pd.testing.assert_series_equal(loads(dumps(table)), table, check_freq=False)
        unknown = dumps(pd.Series(1, pd.date_range("2026", periods=3))).replace('"D"', '"fortnight"')
        assert loads(unknown).index.freq is None

    def test_a_frequency_may_have_its_name_from_any_version(self):
        for offset, names in ((pd.offsets.MonthEnd(2), ("2M", "2ME")), (pd.offsets.Hour(), ("H", "h"))):
            text = dumps(pd.Series(1, pd.date_range("2026", periods=3, freq=offset)))
            for name in names:
                assert loads(text.replace(f'"{offset.freqstr}"', f'"{name}"')).index.freq == offset


#: Prints tables, or with an argument reads and prints those of another version of pandas.
EXCHANGE = """if True:
    import json, sys, pandas as pd
    from tenure._forms.decoding import from_json
    from tenure._forms.values import dumps
    offsets = pd.offsets.MonthEnd(), pd.offsets.Hour(), pd.offsets.YearEnd(), pd.offsets.Minute(5)
    indexes = [pd.date_range("2026", periods=2, freq=it, tz="Europe/Berlin") for it in offsets]
    indexes += [pd.period_range("2026", periods=2, freq=it) for it in offsets]
    indexes += [pd.to_timedelta(["1s", None]), pd.CategoricalIndex(["a", "b"]), pd.interval_range(0, 2)]
    tables = [pd.DataFrame({"name": ["a", None], "sum": [1.5, 2]}, index) for index in indexes]
    if sys.argv[1:]:
        for own, sent in zip(tables, from_json(json.loads(sys.argv[1]), sys.argv[1].encode())):
            assert sent.to_csv() == own.to_csv(), sent
            assert getattr(sent.index, "freq", None) == getattr(own.index, "freq", None), sent.index
    print(dumps(tables))"""


class Versions(unittest.TestCase):
    def test_tables_travel_between_two_versions_of_pandas(self):
        sent = []
        for python in (sys.executable, os.environ.get("TENURE_OTHER_PANDAS", sys.executable), sys.executable):
            sent = [subprocess.check_output([python, "-c", EXCHANGE, *sent], text=True)]


class InvalidForms(unittest.TestCase):
    def test_a_short_text_cannot_claim_much_memory(self):
        def array(dtype, shape):
            parts = {"dtype": dtype, "shape": shape, "bytes": {"$tenure": "bytes", "value": ""}, "items": []}
            return {"$tenure": "tenure:array", "value": parts}

        def series(**parts):
            form = json.loads(dumps(pd.Series([1])))
            return {**form, "value": {**form["value"], **parts}}

        long = ["range", [0, 10**6, 1], None]
        forms = [array(dtype, [10**6]) for dtype in ("<f8", "O", "|O", "V0", "<U0", "T")]
        forms += [array("<f8", shape) for shape in ([10**12, 0], [-1], "1")]
        forms += [{"$tenure": "tuple", "value": array("<f8", [10**6, 0])}, series(index=long)]
        forms += [series(index=long, values=["numpy", array("<f8", [10**6, 0])])]
        forms += [series(values=["category", array("|i1", [0]), long, False])]
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        for form in forms:
            self.assertRaises(ValueError, loads, json.dumps(form))
        assert tracemalloc.get_traced_memory()[1] < 1_000_000

    def test_a_damaged_text_is_a_value_error(self):
        texts = [*map(dumps, ARRAYS), *(dumps(pd.Series(1, index)) for index in INDEXES)]
        for seed in range(1000):
            dice = random.Random(seed)
            text = dice.choice(texts)
            at = dice.randrange(len(text))
            with suppress(ValueError), warnings.catch_warnings():
                warnings.simplefilter("ignore")
                loads(text[:at] + dice.choice(["", "1", "[]", "9999999999", "null"]) + text[at + dice.randrange(4) :])
