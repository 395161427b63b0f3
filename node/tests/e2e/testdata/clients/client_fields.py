"""Tests that a model arrives equal, or is refused with the lost field's name. released is the last release's client."""

import asyncio
import dataclasses
import itertools
import json
import logging
import random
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

NUMBERS = itertools.count()


def send(value, module=workmanager):
    """Return the input that a handler gets for a value."""
    queue = module.FakeClient({"echo": lambda job: job.input})
    return queue.output(queue.submit("echo", value))


def output_of(value, module=workmanager):
    """Return the output of a handler that returns a value."""
    queue = module.FakeClient({"make": lambda job: value})
    return queue.output(queue.submit("make"))


class Case(unittest.TestCase):
    def assert_sent_as_before(self, value):
        self.assertEqual(send(value), send(value, released))

    def assert_only_returned(self, value, problem):
        """Check that a submit refuses a value, and that as a result it has the bytes of the last release."""
        for _ in range(2):
            self.assertRaisesRegex(TypeError, problem, send, value)
        self.assertEqual(output_of(value), output_of(value, released))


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
        engine = create_engine("sqlite://", poolclass=sqlalchemy.StaticPool, connect_args={"check_same_thread": False})
        self.addCleanup(engine.dispose)
        SQLModel.metadata.create_all(engine)

        self.session = self.enterContext(Session(engine))
        self.row = self.commit(Payment(cents=2500, customer=Customer()))

    def commit(self, row):
        self.session.add(row)
        self.session.commit()
        return row

    def test_expired_row_is_loaded_at_any_depth(self):
        for i, value in enumerate(placements(self.row)):
            for encode in send, output_of:
                with self.subTest(placement=i, encode=encode):
                    self.session.commit()
                    self.assertIn(b'"cents":2500', encode(value))

    def test_row_that_cannot_load_is_refused_at_any_depth_by_every_call(self):
        self.session.close()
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
                    self.assertRaisesRegex(errors, "Payment cannot load cents.*send its ID", call, "bill", value)

    def test_refreshed_row_is_sent_without_its_expired_relationship(self):
        self.assertIsNotNone(self.row.customer)
        self.session.expire(self.row.customer)
        for value in placements(self.row):
            self.assert_sent_as_before(value)
        self.assertEqual(Payment.model_validate_json(send(self.row)).cents, 2500)

    def test_expired_row_that_is_not_dumped_is_accepted(self):
        class Reference(BaseModel):
            payment: Annotated[Payment, pydantic.PlainSerializer(lambda payment: payment.id)]

        self.assert_sent_as_before(Reference(payment=self.row))
        self.session.commit()
        self.session.close()
        self.assert_sent_as_before(Box(hidden=self.row))

    def test_expired_result_of_a_closed_session_completes_its_job_and_is_no_row(self):
        def bill(job):
            with self.session:
                return {"row": self.commit(Payment(cents=1)), "count": 1}

        async def later(job):
            return bill(job)

        queue = workmanager.FakeClient({"now": bill, "later": later})
        for kind in "now", "later":
            output = json.loads(queue.output(queue.submit(kind)))
            self.assertRegex(output["row"], "^<Payment cannot load cents, customer_id, id; refresh")
            self.assertEqual(output["count"], 1)

    def test_deferred_column_is_loaded_or_refused(self):
        query = select(Payment).options(sqlalchemy.orm.defer(Payment.cents))
        self.session.close()
        self.assertEqual(json.loads(send(self.session.exec(query).one()))["cents"], 2500)

        self.session.close()
        row = self.session.exec(query).one()
        self.session.close()
        self.assertRaisesRegex(TypeError, "Payment cannot load cents;", send, row)
        self.assertRaisesRegex(workmanager.JobFailed, "Payment cannot load cents;", output_of, row)

    def test_row_that_was_never_stored_is_sent(self):
        self.assert_sent_as_before(Payment(cents=1))

    def test_rows_of_sqlalchemy_are_reloaded_or_refused(self):
        row = self.commit(DataclassRow(id=7))
        self.assertEqual(send(row), b'{"id":7}')
        self.session.commit()
        self.assertEqual(send(Box(item=row)), b'{"item":{"id":7}}')

        row = self.commit(PlainRow(id=7))
        for value in row, Box(item=row):
            self.assertRaisesRegex((TypeError, ValueError), "PlainRow", send, value)


DryRun = Annotated[bool, Field(serialization_alias="dryRun")]


class Fields(Case):
    def test_partial_model_is_sent_as_it_is(self):
        self.assert_sent_as_before(Box(item=[Receipt.model_construct()]))
        self.assert_sent_as_before(OldBox.construct())
        self.assert_sent_as_before(Box.model_construct())

    def test_one_way_alias_is_refused_if_it_loses_a_value(self):
        class Task(BaseModel):
            dry_run: DryRun = False

        self.assert_sent_as_before(Task())
        self.assert_only_returned(Box(item={"a": Task(dry_run=True)}), "Task sends dry_run as 'dryRun'")
        self.assertEqual(output_of(Task(dry_run=True)), b'{"dryRun":true}')

    def test_one_way_alias_of_a_typed_dict_or_dataclass_is_refused(self):
        class Options(TypedDict, total=False):
            dry_run: DryRun

        @dataclasses.dataclass
        class Flags:
            dry_run: DryRun = False

        self.assert_only_returned(RootModel[Options]({"dry_run": True}), "Options sends dry_run")
        self.assert_only_returned(RootModel[Flags](Flags(True)), "Flags sends dry_run")

    def test_one_way_alias_that_selects_another_class_is_refused(self):
        class Cat(BaseModel):
            kind: Literal["cat"] = Field("cat", serialization_alias="Kind")

        class Dog(BaseModel):
            kind: Literal["dog"] = "dog"

        self.assert_only_returned(RootModel[Union[Dog, Cat]](Cat()), "Cat sends kind")

    def test_model_that_refuses_its_own_form_is_sent_for_another_reader(self):
        class Task(BaseModel):
            dry_run: DryRun

        self.assertEqual(send(Task(dry_run=True)), b'{"dryRun":true}')

    def test_one_way_alias_that_a_validator_reads_is_sent(self):
        class Task(BaseModel):
            dry_run: DryRun = False

            @pydantic.model_validator(mode="before")
            def rename(cls, data):
                return {"dry_run": data["dryRun"]}

        self.assert_sent_as_before(Task(dryRun=True))

    def test_cycle_that_a_serializer_hides_ends(self):
        class Node(BaseModel):
            parent: Annotated[Any, pydantic.PlainSerializer(lambda parent: 1)] = None

        node = Node()
        node.parent = [node]
        self.assert_sent_as_before(node)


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


class Generated(Case):
    def test_model_arrives_equal_or_is_refused(self):
        outcomes = Counter()
        for seed in range(400):
            cls, data = random_model(random.Random(seed), depth=2)
            adapter = pydantic.TypeAdapter(cls)
            model = adapter.validate_python(data, by_alias=False, by_name=True)

            with self.subTest(seed=seed, model=model):
                outcomes[self.compare(adapter, model)] += 1

        for outcome in "equal", "changed", "invalid":
            self.assertGreater(outcomes[outcome], 30, outcomes)

    def compare(self, adapter, model):
        """Check a submit against what a handler would read of the model's form, and return the outcome."""
        body = output_of(model, released)
        self.assertEqual(output_of(model), body)
        try:
            read = adapter.validate_json(body)
        except pydantic.ValidationError:
            return "invalid"  # the handler fails, unless the submit does

        if read == model:
            self.assertEqual(send(model), body)
            return "equal"

        self.assertRaisesRegex(TypeError, r"sends field_\w+ as", send, model)
        return "changed"


if __name__ == "__main__":
    logging.getLogger("workmanager").disabled = True
    unittest.main()
