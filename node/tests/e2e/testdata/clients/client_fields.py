"""Tests that a model arrives equal, or is refused with the lost field's name. released is the last release's client."""

import asyncio
import dataclasses
import itertools
import json
import logging
import random
import socket
import unittest
import warnings
from collections import Counter, deque
from typing import Annotated, Any, Literal, Optional, Union

import pydantic
import released
import sqlalchemy
import sqlmodel
import workmanager
from pydantic import AliasChoices, AliasGenerator, AliasPath, BaseModel, Field, RootModel, create_model, v1
from pydantic.alias_generators import to_camel, to_pascal
from sqlalchemy import orm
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


class Share(SQLModel, table=True):
    customer_id: int = sqlmodel.Field(primary_key=True)
    year: int = sqlmodel.Field(primary_key=True)


class Team(SQLModel, table=True):
    id: int = sqlmodel.Field(primary_key=True)
    users: list["User"] = Relationship(sa_relationship_kwargs={"order_by": "User.id", "cascade": "all"})


class User(SQLModel, table=True):
    id: int = sqlmodel.Field(primary_key=True)
    name: str
    secret: str
    team_id: Optional[int] = sqlmodel.Field(None, foreign_key="team.id")


class Mapped(orm.DeclarativeBase):
    metadata = SQLModel.metadata


class PlainRow(Mapped):
    __tablename__ = "plain"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


class DataclassRow(orm.MappedAsDataclass, Mapped):
    __tablename__ = "dataclass"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


class Login(orm.MappedAsDataclass, Mapped):
    __tablename__ = "login"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str]
    secret: orm.Mapped[str]
    token: orm.Mapped[str] = orm.mapped_column(deferred=True)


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
    yield row
    yield Receipt.model_construct(payments=[row])
    yield RootModel[list[type(row)]]([row])
    yield from (Box(extra=row), Box(item=deque([row])), OldBox(item=row))
    for item in [row], {"a": (row,)}, Plain(row), Checked(row), Box(item=row):
        yield from (item, Box(item=item), OldBox(item=item))


class Database(Case):
    def setUp(self):
        engine = create_engine("sqlite://", poolclass=sqlalchemy.StaticPool, connect_args={"check_same_thread": False})
        self.addCleanup(engine.dispose)
        SQLModel.metadata.create_all(engine)
        self.engine, self.session = engine, self.enterContext(Session(engine))

    def commit(self, row):
        self.session.add(row)
        self.session.commit()
        return row


class Rows(Database):
    def setUp(self):
        super().setUp()
        self.row = self.commit(Payment(cents=2500, customer=Customer()))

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

    def test_result_of_a_closed_session_completes_its_job_with_the_key(self):
        def bill(job):
            with self.session:
                return {"row": self.commit(Payment(id=int(job.name), cents=1)), "count": 1}

        async def later(job):
            return bill(job)

        queue = workmanager.FakeClient({"now": bill, "later": later})
        for key, kind in (7, "now"), (8, "later"):
            self.assertEqual(json.loads(queue.output(queue.submit(kind, name=str(key)))), {"row": key, "count": 1})

    def test_row_that_cannot_load_is_its_key_at_any_depth(self):
        rows = self.commit(Share(customer_id=7, year=2030)), self.commit(DataclassRow(id=8))
        self.session.close()
        self.assertEqual(output_of([*rows, Box(item=rows)]), b'[[7,2030],8,{"item":[[7,2030],8]}]')

        expected = list(placements(1))
        for i, value in enumerate(placements(self.row)):
            with self.subTest(placement=i), warnings.catch_warnings(action="ignore"):
                self.assertEqual(output_of(value), output_of(expected[i]))

    def test_row_is_loaded_during_a_flush(self):
        sent = []
        sqlalchemy.event.listen(self.session, "after_flush", lambda *_: sent.append(send(self.row)))
        self.session.add(Customer())
        self.session.flush()
        self.assertIn(b'"cents":2500', sent[0])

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


class DeferredFields(Database):
    """The column secret is never loaded. Each test runs for each way to leave it out."""

    def setUp(self):
        super().setUp()
        self.commit(Team(id=1, users=[User(id=key, name="ann", secret="hash") for key in (1, 2)]))
        self.commit(Login(id=1, name="ann", secret="hash", token="hash"))

    def each_user(self, autoflush=True):
        """Yield the first user, loaded in a new session by each kind of query."""
        team, users = select(Team), select(User).order_by(User.id)
        for name, query in {
            "defer": users.options(orm.defer(User.secret)),
            "raiseload": users.options(orm.defer(User.secret, raiseload=True)),
            "load_only": users.options(orm.load_only(User.name, User.team_id)),
            "selectinload": team.options(orm.selectinload(Team.users).defer(User.secret)),
            "joinedload": team.options(orm.joinedload(Team.users).load_only(User.name, User.team_id)),
        }.items():
            with Session(self.engine, autoflush=autoflush) as self.session:
                self.query, self.rows = name, self.session.exec(query).unique().all()
                self.users = self.rows[0].users[:] if isinstance(self.rows[0], Team) else self.rows
                yield self.users[0]

    def assert_omitted(self, user, name="ann"):
        for i, value in enumerate(value for value in placements(user) if not isinstance(value, Receipt)):
            self.assertNotIn(b"hash", output_of(value), (self.query, i))
            self.assertRaisesRegex(TypeError, "User was loaded without secret; send its ID", send, value)
        self.assertEqual(json.loads(output_of(user)), {"id": 1, "name": name, "team_id": 1}, self.query)

    def test_submit_refuses_the_row_and_a_result_omits_the_field(self):
        for user in self.each_user():
            self.assert_omitted(user)
            self.session.close()
            self.assert_omitted(user)

    def test_expiry_does_not_reveal_the_field(self):
        for user in self.each_user():
            for _ in range(2):
                self.session.commit()
                self.assert_omitted(user)

            self.session.expire(user, ["name"])
            self.assert_omitted(user)

            self.session.commit()
            self.assertNotIn(b"hash", output_of([*self.rows, *self.users]))

    def test_pending_changes_are_sent_and_kept(self):
        for autoflush in True, False:
            for user in self.each_user(autoflush):
                self.session.commit()
                user.name = self.users[1].name = "bob"
                self.assert_omitted(user, "bob")
                self.assertEqual(json.loads(output_of(self.users[1])), {"id": 2, "name": "bob", "team_id": 1})

                output_of(self.rows)
                self.session.flush()
                self.assertEqual(self.session.exec(select(User.name)).all(), ["bob", "bob"])

    def test_field_that_the_application_has_set_or_loaded_is_sent(self):
        for autoflush in True, False:
            for user in self.each_user(autoflush):
                self.session.refresh(user, ["secret"])
                self.assertEqual(json.loads(send(user))["secret"], "hash")

                self.session.commit()
                user.secret = "new"
                self.assertEqual(json.loads(send(user)), {"id": 1, "name": "ann", "secret": "new", "team_id": 1})

    def test_dataclass_omits_what_its_query_or_its_mapping_defers(self):
        self.session.close()
        login = self.session.exec(select(Login).options(orm.defer(Login.secret))).one()
        for _ in range(2):
            self.assertRaisesRegex(TypeError, "Login was loaded without secret, token;", send, login)
            self.assertEqual(output_of(login), b'{"id":1,"name":"ann"}')
            self.assertEqual(output_of(Box(item=login)), b'{"item":{"id":1,"name":"ann"}}')
            self.session.commit()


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
