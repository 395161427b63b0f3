"""Tests that a model arrives equal, or that the client names the lost field. released is the last release's client."""

import asyncio
import dataclasses
import itertools
import logging.handlers
import random
import re
import socket
import unittest
from collections import Counter, deque
from typing import Annotated, Any, Literal, Optional, Union

import pydantic
import released
import sqlalchemy.orm
import sqlmodel
import workmanager
from pydantic import AliasChoices, AliasGenerator, AliasPath, BaseModel, Field, RootModel, create_model, v1
from pydantic.alias_generators import to_camel, to_pascal
from sqlmodel import Relationship, Session, SQLModel, create_engine, select
from typing_extensions import TypedDict

LOG = logging.handlers.BufferingHandler(capacity=10_000)
NUMBERS = itertools.count()


def take_warnings():
    messages = [record.getMessage() for record in LOG.buffer]
    LOG.flush()
    return messages


def take_subjects():
    """Return the first field that each new warning names, as CLASS.FIELD."""
    return [".".join(re.match(r"(\w+).*? (?:sends|without) (\w+)", message).groups()) for message in take_warnings()]


def send(value, module=workmanager):
    """Return the input that a handler gets for a value."""
    queue = module.FakeClient({"echo": lambda job: job.input})
    return queue.output(queue.submit("echo", value))


class Case(unittest.TestCase):
    def setUp(self):
        workmanager._field_warnings.clear()
        take_warnings()

    def assert_warns_once(self, value, *subjects):
        """Check which fields two submits of a value warn of, and that the bytes are those of the last release."""
        for _ in range(2):
            self.assertEqual(send(value), send(value, released))
        self.assertEqual(take_subjects(), list(subjects))


class Customer(SQLModel, table=True):
    id: Optional[int] = sqlmodel.Field(None, primary_key=True)
    payments: list["Payment"] = Relationship(back_populates="customer")


class Payment(SQLModel, table=True):
    id: Optional[int] = sqlmodel.Field(None, primary_key=True)
    cents: int = 0
    customer_id: Optional[int] = sqlmodel.Field(None, foreign_key="customer.id")
    customer: Optional[Customer] = Relationship(back_populates="payments")


class Mapped(sqlalchemy.orm.DeclarativeBase):
    metadata = SQLModel.metadata


class PlainRow(Mapped):
    __tablename__ = "plain"
    id: sqlalchemy.orm.Mapped[int] = sqlalchemy.orm.mapped_column(primary_key=True)


class DataclassRow(sqlalchemy.orm.MappedAsDataclass, Mapped):
    __tablename__ = "dataclass"
    id: sqlalchemy.orm.Mapped[int] = sqlalchemy.orm.mapped_column(primary_key=True)


class Box(BaseModel, extra="allow"):
    item: Any = None
    hidden: Any = Field(None, exclude=True)


class Receipt(BaseModel):
    payments: list[Payment]


class OldBox(v1.BaseModel):
    item: Any = ...


@dataclasses.dataclass(slots=True)
class Plain:
    item: Any


@pydantic.dataclasses.dataclass
class Checked:
    item: Any


def placements(row):
    yield from (row, Receipt(payments=[row]), RootModel[list[Payment]]([row]), Box(extra=row), Box(item=deque([row])))
    yield OldBox(item=row)
    for item in [row], {"a": (row,)}, Plain(row), Checked(row), Box(item=row):
        yield from (item, Box(item=item), OldBox(item=item))


class Rows(Case):
    def setUp(self):
        super().setUp()
        engine = create_engine("sqlite://")
        self.addCleanup(engine.dispose)
        SQLModel.metadata.create_all(engine)

        self.session = self.enterContext(Session(engine))
        self.row = self.commit(Payment(cents=2500, customer=Customer()))

    def commit(self, row):
        self.session.add(row)
        self.session.commit()
        return row

    def test_expired_row_is_refused_at_any_depth_by_every_call(self):
        reserved = self.enterContext(socket.socket())  # it does not listen, so any request would fail
        reserved.bind(("127.0.0.1", 0))
        client = workmanager.Client(f"http://127.0.0.1:{reserved.getsockname()[1]}", retry_for=0)

        for queue in workmanager.FakeClient(), client:
            calls = {
                "submit": queue.submit,
                "async": lambda kind, data, queue=queue: asyncio.run(queue.submit_async(kind, data)),
                "many": lambda kind, data, queue=queue: queue.submit_many([{"kind": kind, "data": data}]),
                "schedule": lambda kind, data, queue=queue: queue.set_schedule("daily", "0 0 * * *", kind, data),
            }
            for (name, call), (i, value) in itertools.product(calls.items(), enumerate(placements(self.row))):
                with self.subTest(call=name, placement=i):
                    errors = TypeError, workmanager.SubmitFailed
                    self.assertRaisesRegex(errors, "Payment has expired.*cents.*send the row's ID", call, "bill", value)

    def test_refreshed_row_is_sent_without_its_expired_relationship(self):
        self.assertIsNotNone(self.row.customer)
        self.session.expire(self.row.customer)
        for value in placements(self.row):
            self.assert_warns_once(value)
        self.assertEqual(Payment.model_validate_json(send(self.row)).cents, 2500)

    def test_expired_row_that_is_not_dumped_is_accepted(self):
        class Reference(BaseModel):
            payment: Annotated[Payment, pydantic.PlainSerializer(lambda payment: payment.id)]

        self.assert_warns_once(Box(hidden=self.row))
        self.assert_warns_once(Reference(payment=self.row))

    def test_expired_result_completes_its_job_and_warns_once(self):
        async def later(job):
            return Box(item=[self.row])

        queue = workmanager.FakeClient({"now": lambda job: self.row, "later": later})
        self.assertEqual(queue.output(queue.submit("now")), b"{}")
        self.assertEqual(queue.output(queue.submit("later")), b'{"item":[{}]}')

        (message,) = take_warnings()
        self.assertRegex(message, "Payment has expired.*without cents, customer_id, id; refresh")
        self.assertRaisesRegex(TypeError, "has expired", send, self.row)

    def test_deferred_column_warns_once(self):
        row = self.session.exec(select(Payment).options(sqlalchemy.orm.defer(Payment.cents))).one()
        self.assert_warns_once(row, "Payment.cents")

    def test_rows_of_sqlalchemy_are_reloaded_or_refused(self):
        row = self.commit(DataclassRow(id=7))
        self.assertEqual(send(row), b'{"id":7}')
        self.session.commit()
        self.assertEqual(send(Box(item=row)), b'{"item":{"id":7}}')
        self.assertEqual(take_warnings(), [])

        row = self.commit(PlainRow(id=7))
        for value in row, Box(item=row):
            self.assertRaisesRegex((TypeError, ValueError), "PlainRow", send, value)


DryRun = Annotated[bool, Field(serialization_alias="dryRun")]


class Fields(Case):
    def test_partial_model_warns_once(self):
        self.assert_warns_once(Box(item=[Receipt.model_construct()]), "Receipt.payments")
        self.assert_warns_once(OldBox.construct(), "OldBox.item")
        self.assert_warns_once(Box.model_construct())

    def test_one_way_alias_warns_once_it_loses_a_value(self):
        class Task(BaseModel):
            dry_run: DryRun = False

        self.assert_warns_once(Task())
        self.assert_warns_once(Box(item={"a": Task(dry_run=True)}), "Task.dry_run")

    def test_one_way_alias_of_a_typed_dict_or_dataclass_warns(self):
        class Options(TypedDict, total=False):
            dry_run: DryRun

        @dataclasses.dataclass
        class Flags:
            dry_run: DryRun = False

        self.assert_warns_once(RootModel[Options]({"dry_run": True}), "Options.dry_run")
        self.assert_warns_once(RootModel[Flags](Flags(True)), "Flags.dry_run")

    def test_one_way_alias_of_a_discriminator_warns(self):
        class Cat(BaseModel):
            kind: Literal["cat"] = Field("cat", serialization_alias="Kind")

        class Dog(BaseModel):
            kind: Literal["dog"] = "dog"

        self.assert_warns_once(RootModel[Annotated[Union[Cat, Dog], Field(discriminator="kind")]](Cat()), "Cat.kind")

    def test_one_way_alias_that_a_validator_reads_is_silent(self):
        class Task(BaseModel):
            dry_run: DryRun = False

            @pydantic.model_validator(mode="before")
            def rename(cls, data):
                return {"dry_run": data["dryRun"]}

        self.assert_warns_once(Task(dryRun=True))

    def test_cycle_that_a_serializer_hides_ends(self):
        class Node(BaseModel):
            parent: Annotated[Any, pydantic.PlainSerializer(lambda parent: 1)] = None

        node = Node()
        node.parent = [node]
        self.assert_warns_once(node)


def random_aliases(rng, name, names):
    """Return the aliases of a field. They may be another field's name."""

    def key():
        return rng.choice([name, name, to_camel(name), to_camel(name), name.upper(), rng.choice(names)])

    return rng.choice(
        [
            *[{}] * 8,
            {"alias": key()},
            {"validation_alias": key()},
            {"serialization_alias": key()},
            {"alias": key(), "serialization_alias": key()},
            {"validation_alias": AliasPath(key())},
            {"validation_alias": AliasPath(key(), 0)},
            {"validation_alias": AliasChoices(key(), key()), "serialization_alias": key()},
            {"validation_alias": AliasChoices(AliasPath("outer", name), key())},
        ]
    )


def random_config(rng):
    generators = [None] * 5 + [to_camel, to_pascal]
    generators += (AliasGenerator(serialization_alias=to_camel), AliasGenerator(validation_alias=to_camel))
    lookups = [{}, {"populate_by_name": True}, {"validate_by_name": True, "validate_by_alias": False}]
    return pydantic.ConfigDict(
        alias_generator=rng.choice(generators),
        extra=rng.choice(["ignore", "ignore", "forbid", "allow"]),
        serialize_by_alias=rng.random() < 0.2,
        **rng.choice(lookups),
    )


def random_model(rng, depth):
    """Return a new model or pydantic dataclass, and its data by field name."""
    names = [f"field_{letter}{next(NUMBERS)}" for letter in "abc"[: rng.randint(1, 3)]]
    fields, data = {}, {}
    for name in names:
        annotation, value = int, rng.randrange(3)
        if depth and rng.random() < 0.4:
            cls, item = random_model(rng, depth - 1)
            annotation, value = rng.choice([(cls, item), (list[cls], [item]), (dict[str, cls], {"k": item})])

        default = rng.choice([{}, {"default": None}, {"default": 0}, {"default_factory": int}])
        fields[name] = (Union[annotation, int, None], Field(**default, **random_aliases(rng, name, names)))
        if not default or rng.random() < 0.7:
            data[name] = value

    config = random_config(rng)
    if rng.random() < 0.8:
        return create_model("Model", __config__=config, **fields), data

    namespace = {name: info for name, (_, info) in fields.items()}
    namespace["__annotations__"] = {name: annotation for name, (annotation, _) in fields.items()}
    return pydantic.dataclasses.dataclass(type("Record", (), namespace), config=config, kw_only=True), data


def is_explained(sent, read, named):
    """Report whether each difference between two values lies in a named field."""
    if type(read) is not type(sent):
        return False
    if isinstance(sent, dict):
        return sent.keys() == read.keys() and all(is_explained(sent[key], read[key], named) for key in sent)
    if isinstance(sent, list):
        return all(is_explained(*pair, named) for pair in zip(sent, read))
    if not hasattr(sent, "__pydantic_fields__"):
        return sent == read

    others = type(sent).__pydantic_fields__.keys() - named
    return all(is_explained(getattr(sent, name), getattr(read, name), named) for name in others)


class Generated(Case):
    def test_model_arrives_equal_or_a_warning_names_the_field(self):
        outcomes = Counter()
        for seed in range(400):
            cls, data = random_model(random.Random(seed), depth=2)
            adapter = pydantic.TypeAdapter(cls)
            model = adapter.validate_python(data, by_alias=False, by_name=True)

            with self.subTest(seed=seed, model=model):
                body = send(model)
                named = {subject.split(".")[1] for subject in take_subjects()}
                self.assertEqual(body, send(model, released))
                outcomes[self.compare(adapter, model, body, named)] += 1

        for outcome in "equal", "changed", "invalid":
            self.assertGreater(outcomes[outcome], 30, outcomes)

    def compare(self, adapter, model, body, named):
        """Check the fields that warnings named against what a handler reads, and return the outcome."""
        try:
            read = adapter.validate_json(body)
        except pydantic.ValidationError:
            self.assertTrue(named, body)
            return "invalid"

        if read == model:
            self.assertFalse(named, body)
            return "equal"

        self.assertTrue(named and is_explained(model, read, named), (body, named))
        return "changed"


if __name__ == "__main__":
    workmanager.log.addHandler(LOG)
    released.log = logging.getLogger("released")  # or both clients would warn in LOG
    released.log.disabled = True
    unittest.main()
