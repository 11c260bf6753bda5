"""librdkafka's mock of a Kafka cluster, with the errors that only its C interface can order."""

import ctypes
from pathlib import Path

import confluent_kafka

PRODUCER = PRODUCE_REQUEST = 0


class MockCluster:
    """One broker on loopback."""

    def __init__(self):
        bundled = next(Path(confluent_kafka.__file__).parents[1].glob("confluent_kafka.libs/librdkafka*"), None)
        self._library = library = ctypes.CDLL(str(bundled or "librdkafka.so.1"))
        for function in (library.rd_kafka_new, library.rd_kafka_mock_cluster_new):
            function.restype = ctypes.c_void_p
        library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        self._holder = ctypes.c_void_p(library.rd_kafka_new(PRODUCER, None, None, ctypes.c_size_t(0)))
        self._cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(self._holder, 1))
        self.address = library.rd_kafka_mock_cluster_bootstraps(self._cluster).decode()

    def refuse_next(self, error, count=1):
        errors = (ctypes.c_int * count)(*[error] * count)
        size = ctypes.c_size_t(count)
        self._library.rd_kafka_mock_push_request_errors_array(self._cluster, PRODUCE_REQUEST, size, errors)

    def accept_all(self):
        self._library.rd_kafka_mock_clear_request_errors(self._cluster, PRODUCE_REQUEST)

    def close(self):
        self._library.rd_kafka_mock_cluster_destroy(self._cluster)
        self._library.rd_kafka_destroy(self._holder)
