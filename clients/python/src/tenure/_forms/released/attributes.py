"""The releases up to 0.11.0 have stored the other attributes of a dataclass among its fields."""

from __future__ import annotations

from collections.abc import Container
from typing import Optional

#: The attributes that are known to be no fields of the sender's class, as ``Class.name``. ``None`` if that is unknown.
Added = Optional[Container[str]]


def was_added(cls: type, name: str, added: Added, has_all_fields: bool) -> bool:
    """Return true if an object keeps an attribute that is no field of its class. Otherwise the object is refused."""
    if added is not None:
        return f"{cls.__qualname__}.{name}" in added
    # If a field is missing, the attribute may be that field under its old name.
    return has_all_fields and (hasattr(cls, "__post_init__") or name.startswith("_"))
