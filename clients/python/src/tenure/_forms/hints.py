"""Evaluates annotations that are strings, as under ``from __future__ import annotations``.

The package reads the annotations of task functions and of their classes, to check values and to convert plain JSON.

``typing.get_type_hints`` fails as a whole for a name that only a type checker imports, and in Python 3.9 for
``int | None``. Here, only the part that cannot be evaluated becomes ``Any``.
"""

from __future__ import annotations

import ast
import inspect
import sys
import types
from functools import partial
from typing import Annotated, Any, ForwardRef, Literal, Union

#: The global names of the module that contains an annotation.
Scope = dict[str, Any]


def evaluated(annotation: Any, scope: Scope) -> Any:
    """Evaluate an annotation that may be a string or a forward reference."""
    if isinstance(annotation, ForwardRef):
        module = getattr(annotation, "__forward_module__", None)
        annotation, scope = annotation.__forward_arg__, _scope_of_module(module) if module else scope
    if not isinstance(annotation, str):
        return annotation
    try:
        node = ast.parse(annotation.strip(), mode="eval").body
        return _value_of(node, scope)
    except (SyntaxError, ValueError):
        return Any


def scope_of(owner: Any) -> Scope:
    """Return the names that the annotations of a function, a class or an alias can use."""
    while isinstance(owner := inspect.unwrap(owner), partial):
        owner = owner.func
    return getattr(owner, "__globals__", None) or _scope_of_module(getattr(owner, "__module__", ""))


def fields_of(cls: type) -> dict[str, tuple[Any, Scope]]:
    """Return the annotations of a class and its bases, each with its scope."""
    return {name: (it, scope_of(base)) for base in reversed(cls.__mro__) for name, it in _annotations(base).items()}


def _value_of(node: ast.expr, scope: Scope) -> Any:
    """Evaluate a part of an annotation. Returns ``Any`` if that fails."""
    try:
        # The only operator in an annotation is `|`.
        if isinstance(node, ast.BinOp):
            return Union[_value_of(node.left, scope), _value_of(node.right, scope)]
        if isinstance(node, ast.Tuple):
            return tuple(_value_of(item, scope) for item in node.elts)
        if isinstance(node, ast.Subscript) and (generic := _value_of(node.value, scope)) is not Literal:
            if generic is Annotated and isinstance(node.slice, ast.Tuple):
                return _value_of(node.slice.elts[0], scope)
            return _subscripted(generic, _value_of(node.slice, scope))
        return eval(compile(ast.Expression(node), "<annotation>", "eval"), scope)
    except Exception:
        return Any


def _subscripted(generic: Any, arguments: Any) -> Any:
    try:
        return generic[arguments]
    except TypeError:  # Only its stubs are generic, as with `pandas.Series[int]`.
        return generic


def _annotations(cls: type) -> dict[str, Any]:
    if sys.version_info >= (3, 14):
        import annotationlib

        return annotationlib.get_annotations(cls, format=annotationlib.Format.FORWARDREF)
    found = vars(cls).get("__annotations__")
    return found if isinstance(found, dict) else {}


def _scope_of_module(name: str) -> Scope:
    return getattr(sys.modules.get(name), "__dict__", {})


UNIONS = (Union, getattr(types, "UnionType", Union))
