"""Tests pydantic's models as data and results. The bytes must never change, since idempotency keys compare them."""

import dataclasses
import enum
import math
import os
import subprocess
import sys
import unittest
from collections import deque
from collections.abc import Iterable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, Generic, TypeVar
from uuid import UUID

import pydantic
import workmanager
from pydantic import BaseModel, Field, Json, RootModel, SecretStr, v1

T = TypeVar("T")
ID = UUID(int=1)
NOON = datetime(2030, 1, 2, 12, tzinfo=timezone.utc)
LETTERS = frozenset("fedcba")
SORTED = '["a","b","c","d","e","f"]'


class Color(enum.Enum):
    RED = "red"


class Point(BaseModel, frozen=True):
    x: int = Field(alias="X")


class Box(BaseModel, Generic[T]):
    item: T


class Scalars(BaseModel):
    id: UUID = ID
    at: datetime = NOON
    day: date = NOON.date()
    span: timedelta = timedelta(seconds=90)
    price: Decimal = Decimal("1.50")
    path: Path = Path("a/b")
    color: Color = Color.RED
    text: str = "é"
    large: float = 1e22
    nothing: None = None


class Square(BaseModel, extra="forbid"):
    side: int

    @pydantic.computed_field
    def area(self) -> int:
        return self.side**2


class Tagged(BaseModel):
    item: Any

    @pydantic.model_serializer(mode="wrap", when_used="json")
    def add_tag(self, dump):
        return {"tag": [2, 1], **dump(self)}


class Login(BaseModel):
    user: str
    password: SecretStr = Field(SecretStr("x"), exclude=True)


@pydantic.dataclasses.dataclass
class Checked:
    tags: frozenset[str] = Field(alias="Tags")


@dataclasses.dataclass
class Plain:
    item: Any


class OldPoint(v1.BaseModel, frozen=True):
    x: int = v1.Field(alias="X")


class OldBox(v1.BaseModel):
    item: Any


class OldOrder(v1.BaseModel):
    id: UUID = ID
    at: datetime = NOON
    price: Decimal = Decimal("1.50")
    color: Color = Color.RED
    points: list[OldPoint] = [OldPoint(X=1)]
    tags: frozenset[str] = LETTERS


class OldRoot(v1.BaseModel):
    __root__: list[OldPoint]


def box(annotation, item):
    return Box[annotation](item=item)


def enum_of(value):
    return enum.Enum("Constant", {"ONLY": value}).ONLY


# Their classes read these back as equal values.
ROUND_TRIPS = [
    (Point(X=1), '{"X":1}'),
    (box(list[Point], [Point(X=1)]), '{"item":[{"X":1}]}'),
    (RootModel[list[Point]]([Point(X=1)]), '[{"X":1}]'),
    (RootModel[str]("text"), '"text"'),
    (RootModel[frozenset[str]](LETTERS), SORTED),
    (Square(side=2), '{"side":2}'),
    (Login(user="ann"), '{"user":"ann"}'),
    (box(Json[list[int]], "[2, 1]"), '{"item":"[2,1]"}'),
    (box(bytes, b"ab"), '{"item":"ab"}'),
    (
        Scalars(),
        f'{{"id":"{ID}","at":"2030-01-02T12:00:00Z","day":"2030-01-02","span":"PT1M30S","price":"1.50",'
        '"path":"a/b","color":"red","text":"\\u00e9","large":1e+22,"nothing":null}',
    ),
    (Checked(Tags=LETTERS), f'{{"Tags":{SORTED}}}'),
    (box(set[int], {2, 10, 1}), '{"item":[1,10,2]}'),
    (box(set[tuple[str, str]], {("b", "a"), ("a", "c")}), '{"item":[["a","c"],["b","a"]]}'),
    (box(set[frozenset[str]], {LETTERS, frozenset("zy"), frozenset()}), f'{{"item":[{SORTED},["y","z"],[]]}}'),
    (box(deque[set[str]], [LETTERS]), f'{{"item":[{SORTED}]}}'),
    (box(dict[int, set[str]], {2: LETTERS, 1: set()}), f'{{"item":{{"2":{SORTED},"1":[]}}}}'),
    (box(dict[UUID, list[int]], {ID: [2, 1]}), f'{{"item":{{"{ID}":[2,1]}}}}'),
    (Tagged(item=1), '{"tag":[2,1],"item":1}'),
    (OldPoint(X=1), '{"X":1}'),
    (OldRoot(__root__=[OldPoint(X=1)]), '[{"X":1}]'),
    (
        OldOrder(),
        f'{{"id":"{ID}","at":"2030-01-02T12:00:00+00:00","price":"1.50","color":"red",'
        f'"points":[{{"X":1}}],"tags":{SORTED}}}',
    ),
]

FORMS = [
    *ROUND_TRIPS,
    ({"b": Point(X=1), "a": [OldPoint(X=2)]}, '{"b":{"X":1},"a":[{"X":2}]}'),
    ({Point(X=2), Point(X=1), OldPoint(X=3)}, '[{"X":1},{"X":2},{"X":3}]'),
    (Plain(Point(X=1)), '{"item":{"X":1}}'),
    (Box(item=Plain(LETTERS)), f'{{"item":{{"item":{SORTED}}}}}'),
    (Box(item=enum_of(LETTERS)), f'{{"item":{SORTED}}}'),
    (Tagged(item=LETTERS), f'{{"tag":[2,1],"item":{SORTED}}}'),
    (OldBox(item=OldRoot(__root__=[])), '{"item":[]}'),
]


def placements(value):
    """Yield data that contains a value, in each place where pydantic could hide it."""
    yield value
    for item in value, [value], {value}, {"a": (value,)}, {value: 1}, {1: value, "1": 0}, Plain(value), enum_of(value):
        yield from (Box(item=item), Tagged(item=item), OldBox(item=item), [Box(item=Box(item=item))])


def submit(value):
    """Return the input that a handler gets for a value."""
    queue = workmanager.FakeClient({"echo": lambda job: job.input})
    return queue.output(queue.submit("echo", value)).decode()


def result(value):
    """Return the output of a handler that returns a value."""
    queue = workmanager.FakeClient({"make": lambda job: value})
    return queue.output(queue.submit("make")).decode()


class Forms(unittest.TestCase):
    def test_data_and_results_have_fixed_bytes(self):
        for value, expected in FORMS:
            with self.subTest(value=value):
                self.assertEqual(submit(value), expected)
                self.assertEqual(result(value), expected)


class Models(unittest.TestCase):
    def assert_refused(self, value, error, message):
        with self.subTest(value=value):
            self.assertRaisesRegex(error, message, submit, value)
            self.assertRaisesRegex(workmanager.JobFailed, "cannot be encoded.*" + message, result, value)

    def test_forms_do_not_depend_on_the_hash_seed(self):
        for seed in "1", "2":
            subprocess.run(
                [sys.executable, "-B", __file__, "Forms"], env={**os.environ, "PYTHONHASHSEED": seed}, check=True
            )

    def test_models_read_their_forms(self):
        for value, form in ROUND_TRIPS:
            cls = type(value)
            if isinstance(value, v1.BaseModel):
                self.assertEqual(cls.parse_raw(form), value)
            elif isinstance(value, BaseModel):
                self.assertEqual(cls.model_validate_json(form), value)
            else:
                self.assertEqual(pydantic.TypeAdapter(cls).validate_json(form), value)

    def test_secret_is_refused_by_its_type(self):
        for secret in SecretStr("x"), pydantic.SecretBytes(b"x"), pydantic.Secret[int](1), v1.SecretStr("x"):
            for value in placements(secret):
                self.assert_refused(value, TypeError, type(secret).__name__)
        self.assert_refused(box(SecretStr, "x"), TypeError, "SecretStr")
        self.assert_refused(box(dict[SecretStr, int], {"x": 1, "y": 2}), TypeError, "SecretStr")

    def test_nan_and_infinity_are_refused(self):
        for number in math.nan, math.inf, -math.inf:
            for value in *placements(number), box(float, number), box(dict[float, int], {number: 1}):
                self.assert_refused(value, ValueError, "Out of range float")

    def test_set_of_models_in_a_model_is_explained(self):
        for value in box(set[Point], {Point(X=1)}), OldBox(item={OldPoint(X=1)}):
            self.assert_refused(value, TypeError, "has a set of models.*use a list")

    def test_iterator_is_refused_unread(self):
        value = box(Iterable[int], [1, 2])
        self.assert_refused(value, TypeError, "has an iterator.*use a list")
        self.assertEqual(list(value.item), [1, 2])


if __name__ == "__main__":
    workmanager.log.disabled = True
    unittest.main()
