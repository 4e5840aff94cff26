"""The forms that the releases up to 0.11.0 have written. They serve only to compare and to sort values."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Any

from ..._base.text import json_text
from ..codecs import SCALARS, Codec
from ..names import sent_name
from ..sets import sort_by
from ..values import Encoder, attributes_of


class _ByPosition(Encoder):
    """Writes the forms that release 0.11.0 has written for the values of steps."""

    def member(self, member: Enum) -> Any:
        return self.form("enum", [sent_name(type(member)), member.value])

    def named_tuple(self, value: Any) -> Any:
        return self.form("namedtuple", [sent_name(type(value)), [*value]])

    def dataclass(self, value: Any) -> Any:
        fields, added = attributes_of(value)
        return self.form("dataclass", [sent_name(type(value)), {**added, **fields}])

    def fields(self, cls: type, fields: dict[str, Any]) -> dict[str, Any]:
        return fields


class WithLosses(_ByPosition):
    """Leaves out what some release has not sent, such as the difference between a tuple and a list."""

    def member(self, member: Enum) -> Any:
        return member.value if isinstance(member, SCALARS) else super().member(member)

    def tuple(self, value: Any) -> Any:
        return self.value([*value])

    named_tuple = tuple

    def dictionary(self, value: dict[Any, Any]) -> Any:
        keys = (key if isinstance(key, str) else json.dumps(key) for key in map(self.value, value))
        return dict(zip(keys, map(self.value, value.values())))

    def with_codec(self, codec: Codec, value: Any) -> Any:
        is_mapping = codec.name in ("tenure:counter", "tenure:ordered-dict", "tenure:defaultdict")
        return self.dictionary(value) if is_mapping else super().with_codec(codec, value)

    def model(self, model: Any) -> Any:
        # Release 0.9.0 has stored some models as if all their fields were set.
        name, state, *texts = super().model(model)["value"]
        return [name, {**state, "set": None} if isinstance(state, dict) else state, *texts]


def sort_key(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return a key that orders calls as their inputs did. A workflow may number its steps by that order."""
    return json_text(WithLosses().encode([[*args], dict(kwargs)] if kwargs else args[0] if len(args) == 1 else [*args]))


# A workflow may also number its steps by the order of a set, so that order must stay the same in all releases.
sort_by(lambda member: json_text(_ByPosition().encode(member)))
