"""Models of pydantic as arguments and results."""

from __future__ import annotations

import unittest
from pathlib import Path
from typing import Annotated, Any, Generic, TypeVar

from pydantic import AfterValidator, BaseModel, Field, HttpUrl, RootModel, SecretStr
from test_values import loads

from tenure._forms.values import dumps

T = TypeVar("T")


class Item(BaseModel, extra="allow", frozen=True):
    cents: Annotated[int, AfterValidator(lambda euros: 100 * euros)] = Field(alias="euros")
    note: Any = Field(None, exclude=True)
    _seen: int = 0


class Book(Item):
    file: Path


class Page(BaseModel, Generic[T]):
    items: list[T]


class Site(BaseModel):
    url: HttpUrl


class Login(BaseModel):
    password: SecretStr


class Models(unittest.TestCase):
    def test_a_model_arrives_as_it_was_sent(self) -> None:
        book = Book(euros=2, file="a.pdf", note=(b"\xff", {1}), color="red")
        book._seen = 3
        for model in (book, Page[Item](items=[book]), RootModel[set[int]]({1}), Site(url="https://example.com")):
            copy = loads(dumps(model))
            assert (dict(copy), copy.model_fields_set) == (dict(model), model.model_fields_set)
            assert copy == model
        assert loads(dumps(Page[Item](items=[book])).replace("[Item]", "[Other]")).items == [book]

    def test_a_new_field_needs_a_default(self) -> None:
        text = dumps(Item(euros=1))
        assert loads(text.replace(', "note": null', "")) == Item(euros=1)
        self.assertRaisesRegex(ValueError, "`file` of `Book` is missing", loads, text.replace("Item", "Book"))

    def test_a_secret_is_neither_stored_nor_replaced_by_stars(self) -> None:
        self.assertRaisesRegex(TypeError, "SecretStr.*register_type", dumps, Login(password="swordfish"))
