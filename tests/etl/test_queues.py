"""ETL sends CloudEvents to RabbitMQ, and to librdkafka's mock of a Kafka cluster."""

import contextlib
import json

import confluent_kafka
import pytest

from pynori.client.http import RequestFailed
from tests.etl.rabbitmq import MESSAGE_SIZE_BYTES_MAX, RabbitMq
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def rabbit():
    with contextlib.closing(RabbitMq()) as server:
        yield server


@pytest.fixture
def kafka():
    """The addresses of a cluster, which lives as long as this producer."""
    holder = confluent_kafka.Producer({"test.mock.num.brokers": 3, "log_level": 0})
    yield ",".join(f"{each.host}:{each.port}" for each in holder.list_topics(timeout=30).brokers.values())


def to_rabbit(db, url, script, **fields):
    string = {"Type": "Queue", "BrokerType": "RabbitMq", "RabbitMqConnectionSettings": {"ConnectionString": url}}
    return db.define(string, script, BrokerType="RabbitMq", **fields)


def to_kafka(db, servers, script, **options):
    settings = {"BootstrapServers": servers, "ConnectionOptions": options}
    db.define({"Type": "Queue", "BrokerType": "Kafka", "KafkaConnectionSettings": settings}, script, BrokerType="Kafka")


def test_a_connection_string_is_tested(db, rabbit):
    def test(url):
        string = {"Type": "Queue", "BrokerType": "RabbitMq", "RabbitMqConnectionSettings": {"ConnectionString": url}}
        return db.call("POST", "/admin/connection-strings/test", string)

    assert test(rabbit.url)["Success"]
    refusal = test(f"amqp://guest:hush@{rabbit.url.removeprefix('amqp://').rpartition('@')[2]}")
    assert "ACCESS_REFUSED" in refusal["Error"] and "hush" not in refusal["Error"]


def test_rabbitmq_gets_durable_events_in_order(db, rabbit):
    db.put_all({"orders/1": {"N": 1}, "orders/2": {"N": "x" * MESSAGE_SIZE_BYTES_MAX}, "orders/3": {"N": 3}})
    to_rabbit(db, rabbit.url, "loadToOrders({ n: this.N }); loadTo('', { id: id(this) }, 'ids', { Type: 'order' })")
    db.settle()
    db.put("orders/1", N=4)
    db.delete("orders/3")
    db.settle()
    found = rabbit.take("Orders")
    assert [json.loads(body)["n"] for _, body in found] == [1, 3, 4]
    vector = db.call("GET", "/docs", id="orders/1")["Results"][0]["@metadata"]["@change-vector"]
    assert (found[-1][0].content_type, found[-1][0].delivery_mode) == ("application/json", 2)
    assert {name.removeprefix("cloudEvents:"): value for name, value in found[-1][0].headers.items()} == {
        "specversion": "1.0", "id": vector, "type": "ravendb.etl.put", "partitionkey": "orders/1",
        "source": f"{db.url}/task",
    }  # fmt: skip
    assert [each.headers["cloudEvents:type"] for each, _ in rabbit.take("ids")] == ["order"] * 3
    assert list(db.failures()) == ["orders/2"] and "max_message_size" in db.failures()["orders/2"]


def test_an_outbox_loses_only_the_documents_that_a_queue_has_taken(db, rabbit):
    with rabbit.connect() as connection:
        channel = connection.channel()
        channel.exchange_declare("Routed", "direct")
        channel.queue_declare("known", durable=True)
        channel.queue_bind("known", "Routed", "known")
    db.put_all({"orders/1": {"Key": "known"}, "orders/2": {"Key": "unknown"}})
    queues = [{"Name": "Routed", "DeleteProcessedDocuments": True}]
    to_rabbit(db, rabbit.url, "loadToRouted(this, this.Key)", Queues=queues)
    db.settle()
    assert [json.loads(body) for _, body in rabbit.take("known")] == [
        {"Key": "known", "@metadata": {"@collection": "Orders"}}
    ]
    assert list(db.documents()) == list(db.failures()) == ["orders/2"]


def test_a_wrong_password_is_not_repeated(db, rabbit):
    db.put("orders/1")
    to_rabbit(db, rabbit.url.replace(":guest@", ":hunter2@"), "loadToOrders({})")
    assert "ACCESS_REFUSED" in db.error()
    assert "hunter2" not in json.dumps([db.call("GET", "/etl/stats"), db.call("GET", "/tasks"), db.problems()])


def test_kafka_gets_the_events_of_a_document_in_one_partition(db, kafka):
    db.put_all({f"orders/{n}": {"N": 0} for n in range(20)} | {"orders/large": {"N": "x" * 2_000_000}})
    to_kafka(db, kafka, "loadToOrders({ n: this.N }, { Type: 'order' })")
    for version in (1, 2):
        db.settle()
        db.put_all({f"orders/{n}": {"N": version} for n in range(20)})
    db.settle()
    options = {"bootstrap.servers": kafka, "group.id": "test", "log_level": 0}
    with contextlib.closing(confluent_kafka.Consumer(options)) as consumer:
        partitions = consumer.list_topics("Orders", 30).topics["Orders"].partitions
        consumer.assign([confluent_kafka.TopicPartition("Orders", each, 0) for each in partitions])
        found = []
        wait_until(lambda: found.extend(consumer.consume(100, 0.1)) or len(found) >= 60)
    for n in range(20):
        own = [each for each in found if each.key() == b"orders/%d" % n]
        assert [json.loads(each.value())["n"] for each in own] == [0, 1, 2] and len({e.partition() for e in own}) == 1
    headers = dict(found[0].headers())
    assert (headers["ce_type"], headers["ce_specversion"], headers["content-type"]) == (
        b"order",
        b"1.0",
        b"application/json",
    )
    assert list(db.failures()) == ["orders/large"]


def test_kafka_options_load_no_code(db, kafka):
    db.put("orders/1")
    to_kafka(db, kafka, "loadToOrders({})", **{"plugin.library.paths": "none"})
    assert "'plugin.library.paths' is not allowed" in db.error()


def test_other_brokers_are_refused_by_name(db):
    with pytest.raises(RequestFailed, match="'AmazonSqs' is not supported"):
        db.define({"Type": "Queue", "BrokerType": "AmazonSqs"}, "loadToOrders({})", BrokerType="AmazonSqs")
