"""ETL sends CloudEvents to RabbitMQ, and to librdkafka's mock of a Kafka cluster."""

import contextlib
import json
import os
import signal
from urllib.parse import urlencode

import confluent_kafka
import pytest

import pynori
from pynori import limits
from pynori.client.http import RequestFailed
from pynori.cluster.state import ClusterState
from tests.etl.kafka import MockCluster
from tests.etl.rabbitmq import MESSAGE_SIZE_BYTES_MAX, RabbitMq
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def rabbit(certificates):
    with contextlib.closing(RabbitMq(certificates)) as server:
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


@pytest.mark.parametrize("kind", ["quorum", "classic"])
def test_a_full_queue_loses_nothing_and_the_task_goes_on_as_it_empties(db, rabbit, monkeypatch, kind):
    monkeypatch.setattr(limits, "ETL_STALL_MS", 100)
    rabbit.declare(kind, queue_type=kind, max_length=2, overflow="reject-publish")
    db.put_all({f"orders/{n}": {"N": [n]} for n in range(10)} | {"orders/10": {"N": list(range(10, 16))}})
    db.put_all({"orders/bad": {}, "orders/16": {"N": [16]}})
    script = f"for (const n of this.N) loadTo('', {{ n }}, '{kind}')"
    to_rabbit(db, rabbit.url, script, Queues=[{"Name": "", "DeleteProcessedDocuments": True}])
    wait_until(lambda: f"the queue '{kind}' refuses messages" in db.problems() and db.stats()["LoadSuccesses"] >= 2)
    deleted = {n for n in range(11) if f"orders/{n}" not in db.documents()}
    numbers = [json.loads(body)["n"] for _, body in rabbit.take(kind)]
    assert deleted and deleted <= set(numbers)

    wait_until(lambda: numbers.extend(json.loads(body)["n"] for _, body in rabbit.take(kind)) or len(numbers) >= 17)
    wait_until(lambda: list(db.documents()) == list(db.failures()) == ["orders/bad"])
    assert sorted(numbers) == list(range(17)) and [n for n in numbers if 10 <= n < 16] == list(range(10, 16))
    assert rabbit.take(kind) == [] and "has waited" not in db.problems()


def test_a_broker_that_stands_still_has_confirmed_nothing(db, rabbit, monkeypatch):
    monkeypatch.setattr(limits, "ETL_STALL_MS", 100)
    db.put("orders/1")
    to_rabbit(db, rabbit.url, "loadToSlow({})", Queues=[{"Name": "Slow", "DeleteProcessedDocuments": True}])
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    os.killpg(rabbit.processes[1].pid, signal.SIGSTOP)
    try:
        db.put("orders/2")
        wait_until(lambda: "has waited" in db.problems())
        assert list(db.documents()) == ["orders/2"]
    finally:
        os.killpg(rabbit.processes[1].pid, signal.SIGCONT)
    wait_until(lambda: not db.documents())
    assert len(rabbit.take("Slow")) == 2


def test_a_missing_exchange_fails_no_document(db, rabbit):
    db.put("orders/1")
    to_rabbit(db, rabbit.url, "loadToMissing({})", SkipAutomaticQueueDeclaration=True)
    assert "NOT_FOUND" in db.error() and not db.failures()


def test_a_quorum_queue_is_bound_and_each_event_has_its_own_identity(db, rabbit, monkeypatch):
    rabbit.declare("Existing", queue_type="quorum")
    script = {"Collections": ["Orders"], "Script": "loadToExisting({}); loadTo('', {}, 'Existing')"}
    db.put("orders/1")
    task = to_rabbit(db, rabbit.url, "", Transforms=[script | {"Name": name} for name in "ab"])
    events = []
    wait_until(lambda: events.extend(event.headers for event, _ in rabbit.take("Existing")) or len(events) >= 4)
    assert len({(event["cloudEvents:source"], event["cloudEvents:id"]) for event in events}) == 4

    wait_until(
        lambda: all(s["Statistics"]["LoadSuccesses"] for s in db.call("GET", "/etl/stats")["Results"][0]["Stats"])
    )
    monkeypatch.setattr(ClusterState, "node_urls", lambda state, url: {"A": "http://127.0.0.2"})
    db.call("PUT", "/admin/etl", task, id=task["TaskId"])
    db.put("orders/2")
    wait_until(lambda: events.extend(event.headers for event, _ in rabbit.take("Existing")) or len(events) >= 8)
    assert {event["cloudEvents:source"] for event in events} == {f"{db.url}/task", f"{db.url}/task/b"}


def test_tls_with_a_private_authority(db, rabbit, certificates):
    def test(**options):
        settings = {"ConnectionString": f"{rabbit.tls_url}?{urlencode(options)}"}
        string = {"Type": "Queue", "BrokerType": "RabbitMq", "RabbitMqConnectionSettings": settings}
        return db.call("POST", "/admin/connection-strings/test", string).get("Error")

    authority, client = str(certificates.authority_path), str(certificates.server_path)
    assert "CERTIFICATE_VERIFY_FAILED" in test(certfile=client)
    assert "mismatch" in test(cacertfile=authority, certfile=client, server_name_indication="other")
    assert "must be absolute" in test(cacertfile="authority.crt")
    assert not test(ssl_options={"ca_certs": authority, "certfile": client})
    with pytest.raises(RequestFailed, match="ssl_options must be"):
        to_rabbit(db, f"{rabbit.tls_url}?{urlencode({'ssl_options': {'cert_reqs': 0}})}", "loadToSecure({})")
    db.put("orders/1")
    to_rabbit(db, f"{rabbit.tls_url}?cacertfile={authority}&certfile={client}&heartbeat=90", "loadToSecure({})")
    db.settle()
    assert len(rabbit.take("Secure")) == 1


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


def test_kafka_that_is_slow_full_or_refusing_fails_only_the_bad_document(db, monkeypatch):
    monkeypatch.setattr(limits, "ETL_STALL_MS", 100)
    with contextlib.closing(MockCluster()) as cluster:
        cluster.refuse_next(confluent_kafka.KafkaError.TOPIC_AUTHORIZATION_FAILED)
        db.put("orders/0")
        to_kafka(
            db, cluster.address, "loadToOrders({}, { PartitionKey: 'one' })", **{"queue.buffering.max.messages": 4}
        )
        wait_until(lambda: "authorization failed" in db.error())
        wait_until(lambda: db.stats()["LoadSuccesses"] == 1)

        cluster.refuse_next(confluent_kafka.KafkaError.NOT_ENOUGH_REPLICAS, count=1_000)
        db.put_all({f"orders/{n}": {} for n in range(1, 10)})
        wait_until(lambda: "has waited" in db.problems())
        assert db.stats()["LoadSuccesses"] == 1
        cluster.accept_all()
        wait_until(lambda: db.stats()["LoadSuccesses"] == 10)

        cluster.refuse_next(confluent_kafka.KafkaError.MSG_SIZE_TOO_LARGE)  # a batch of records that fit on their own
        db.put_all({f"orders/{n}": {} for n in range(10, 14)})
        wait_until(lambda: db.stats()["LoadSuccesses"] == 14)
        assert not db.failures()

        cluster.refuse_next(confluent_kafka.KafkaError.INVALID_RECORD)
        db.put("orders/bad")
        wait_until(lambda: list(db.failures()) == ["orders/bad"])


def test_kafka_options_load_no_code(db, kafka):
    db.put("orders/1")
    to_kafka(db, kafka, "loadToOrders({})", **{"plugin.library.paths": "none"})
    assert "'plugin.library.paths' is not allowed" in db.error()


def test_other_brokers_are_refused_by_name(db):
    with pytest.raises(RequestFailed, match="'AmazonSqs' is not supported"):
        db.define({"Type": "Queue", "BrokerType": "AmazonSqs"}, "loadToOrders({})", BrokerType="AmazonSqs")


def test_an_outbox_keeps_a_document_until_the_other_scripts_have_sent_it(db, rabbit):
    def to_outbox(name, **fields):
        queues = [{"Name": name, "DeleteProcessedDocuments": True}]
        return to_rabbit(db, rabbit.url, f"loadTo{name}({{ n: this.n.length }})", name=name, Queues=queues, **fields)

    late = to_outbox("Late", Disabled=True)
    db.put_all({"orders/1": {"n": "a"}, "orders/2": {"n": "ab"}})
    to_outbox("Early")
    wait_until(lambda: db.stats("Early")["LoadSuccesses"] == 2)
    assert sorted(db.documents()) == ["orders/1", "orders/2"]

    db.call("POST", "/admin/tasks/state", key=late["TaskId"], type="QueueEtl", disable="false")
    wait_until(lambda: not db.documents())
    assert (len(rabbit.take("Early")), len(rabbit.take("Late"))) == (2, 2)


def test_an_outbox_deletes_a_document_once_a_slower_task_has_passed_it(db, rabbit, sqlite):
    db.put("orders/1")
    audit = db.define_sql(sqlite.url, "loadToaudit({})", "audit", name="audit", is_insert_only=True, Disabled=True)
    to_rabbit(db, rabbit.url, "loadToAudited({})", Queues=[{"Name": "Audited", "DeleteProcessedDocuments": True}])
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    sqlite.execute("CREATE TABLE audit (id text)")
    db.call("POST", "/admin/tasks/state", key=audit["TaskId"], type="SqlEtl", disable="false")
    wait_until(lambda: not db.documents())
    assert sqlite.execute("SELECT id FROM audit") == [("orders/1",)]


def test_an_outbox_keeps_a_document_until_the_subscriptions_have_read_it(db, rabbit):
    db.call("PUT", "/subscriptions", {"Name": "mails", "Query": "from Orders"})
    db.call("PUT", "/subscriptions", {"Name": "idle", "Query": "from Others"})
    db.put("orders/1")
    to_rabbit(db, rabbit.url, "loadToRead({})", Queues=[{"Name": "Read", "DeleteProcessedDocuments": True}])
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    with pynori.open(db.url) as opened:
        assert [item.id for batch in opened.subscribe("mails", timeout=0) for item in batch.items] == ["orders/1"]
    wait_until(lambda: not db.documents())
