"""Models of pydantic as arguments and results."""

from __future__ import annotations

import json
import unittest
from pathlib import Path
from typing import Annotated, Any, Generic, TypeVar

from pydantic import AfterValidator, BaseModel, Field, HttpUrl, RootModel, SecretStr
from test_values import loads

import tenure
from tenure._forms.values import dumps
from tenure._workflows.inputs import call_indexes_of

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


class Owner(BaseModel, frozen=True):
    name: str = ""
    mail: str = Field("", alias="eMail")


class Patch(Site, extra="allow"):
    title: str = ""
    owners: list[Owner] = []
    by_role: dict[str, Owner] = {}
    team: frozenset[Owner] = frozenset()


class Reply(BaseModel):
    """Like the models of ``openai``, it takes every field that its constructor gets for a set one."""

    text: str = ""
    refusal: str = ""

    @classmethod
    def model_construct(cls, _fields_set: Any = None, **values: Any) -> Any:
        return super().model_construct(**values)


class Login(BaseModel):
    password: SecretStr


class Account(Site):
    password: SecretStr


class Hook(Site):
    mirrors: list[HttpUrl] = []
    note: str = Field("", exclude=True)
    extra: Any = None


class Models(unittest.TestCase):
    def test_a_model_arrives_as_it_was_sent(self) -> None:
        book = Book(euros=2, file="a.pdf", note=(b"\xff", {1}), color="red")
        book._seen = 3
        for model in (book, Page[Item](items=[book]), RootModel[set[int]]({1}), Site(url="https://example.com")):
            copy = loads(dumps(model))
            assert (dict(copy), copy.model_fields_set) == (dict(model), model.model_fields_set)
            assert copy == model
        assert loads(dumps(Page[Item](items=[book])).replace("[Item]", "[Other]")).items == [book]

    def test_a_partial_update_stays_partial(self) -> None:
        ann, bob = Owner(name="ann"), Owner(eMail="bob@example.com")
        patch = Patch(url="https://example.com", owners=[ann, bob], by_role={"admin": bob}, color="red")
        for model in (patch, Page[Patch](items=[patch]), Reply(text="hello")):
            assert loads(dumps(model)).model_dump(exclude_unset=True) == model.model_dump(exclude_unset=True)
        team = loads(dumps(Patch(url="https://example.com", team={ann, bob}))).team
        assert {it: it.model_fields_set for it in team} == {ann: {"name"}, bob: {"mail"}}

    def test_the_form_of_the_previous_release_and_this_one_stand_for_the_same_model(self) -> None:
        patch = Patch(url="https://example.com")
        name, text = f"{__name__}:Patch", patch.model_dump_json(by_alias=True)
        released = json.dumps({"$tenure": "tenure:model", "value": [name, text]})
        assert dict(loads(released)) == dict(patch)
        assert call_indexes_of([{"kind": "update", "input": released}], [tenure.Call("update", [patch])]) == [0]

    def test_a_new_field_needs_a_default(self) -> None:
        text = dumps(Item(euros=1))
        assert loads(text.replace(', "note": null', "")) == Item(euros=1)
        self.assertRaisesRegex(ValueError, "`file` of `Book` is missing", loads, text.replace("Item", "Book"))

    def test_a_secret_is_neither_stored_nor_replaced_by_stars(self) -> None:
        self.assertRaisesRegex(TypeError, "SecretStr.*register_type", dumps, Login(password="swordfish"))

    def test_a_url_beside_a_secret_is_not_blamed(self) -> None:
        account = Account(url="https://example.com", password="swordfish")
        for model in (account, Page[Account](items=[account])):
            with self.assertRaisesRegex(TypeError, "`password` of `Account`.*SecretStr.*register_type") as raised:
                dumps(model)
            assert "url" not in str(raised.exception).lower() and "swordfish" not in str(raised.exception)

    def test_a_url_travels_beside_fields_that_the_json_of_pydantic_would_change(self) -> None:
        for fields in ({"note": "kept"}, {"extra": {1: (2, 3)}, "mirrors": ["https://example.org"]}):
            hook = Hook(url="https://example.com", **fields)
            for model in (hook, Page[Hook](items=[hook])):
                assert loads(dumps(model)) == model
            assert loads(dumps(hook)).model_fields_set == {"url", *fields}
