"""Forwards a load or a save for a sharded database to the node of its shard, and runs it there.

This is the usual case of `pynori/http/sharding/forwarding.py`, with the same call on the wire. The request has passed
the check of its permission before, and the other node admits the call like any other. The subclass there defines what
is called here on self, and takes over whenever something is unusual or fails.
"""

from bisect import bisect_right
from functools import partial

cdef enum:
    FORWARDED_BODY_BYTES_MAX = 65536   # For a larger body, the time that is saved here does not count.


def id_in_query(RequestBase request not None):
    """Return the id in a query string that has nothing else, or None."""
    cdef dict query = request_query(request)
    cdef list ids = query.get("id")
    return ids[0] if ids is not None and len(ids) == 1 and len(query) == 1 else None


def id_in_batch(RequestBase request not None):
    """Return what looks like the first id of a batch without options, or None. Any shard can take a batch."""
    if request.query_text or type(request.body) is not bytes:
        return None
    cdef bytes body = request.body
    cdef Py_ssize_t offset = body.find(b'"Id":', 0, FORWARDED_BODY_BYTES_MAX)
    if offset < 0:
        return None
    cdef const char* body_end = <const char*>body + len(body)
    cdef const char* quote = <const char*>body + offset + len(b'"Id":')
    if quote[0] == c" ":               # A zero follows the last byte.
        quote += 1
    if quote[0] != c'"':
        return None
    cdef const char* end = first_of(quote + 1, body_end, c'"')
    if first_of(quote, end, c"\\") != end:
        return None
    return PyUnicode_DecodeUTF8(quote + 1, end - quote - 1, "replace")


cdef class ForwarderBase:
    """Immutable, and shared by all servers of a process."""

    cdef str call_name
    cdef type request_type             # of a request that has reached its shard
    cdef object anybody                # the caller of an unsecured server
    cdef object bucket_of

    def __init__(self, str call_name not None, type request_type not None, anybody, bucket_of):
        if not issubclass(request_type, RequestBase):
            raise TypeError("the type of requests must derive from RequestBase")
        self.call_name = call_name
        self.request_type = request_type
        self.anybody = anybody
        self.bucket_of = bucket_of

    def forward(self, RequestBase request not None, str id, recover):
        """Send a request to the shard of an id, if there is a channel to its node. Otherwise return None.

        If the call fails, `recover` gets the request, the map, the shard, the node and the error.
        """
        if not id or id.endswith(("/", "|")):      # The server has to complete it.
            return None
        if request.stream is not None or len(request.body) > FORWARDED_BODY_BYTES_MAX:
            return None
        shard_map = request.listener.sharded.get(request.database_name.lower())
        if shard_map is None:      # The name has a letter whose case the server's table lacks.
            return None
        shard = shard_map.owners[bisect_right(shard_map.starts, self.bucket_of(id)) - 1]
        if shard is None or shard_map.is_disabled:
            return None
        network = request.listener.server.sharding.network
        topology = shard.topology
        members = topology.members
        node = members[0] if len(members) == 1 else self.choose_node(network, shard_map, shard)
        peer = network.peers.get(node)
        if peer is None:
            return None
        caller = None if request.caller is self.anybody else self.describe_caller(request.caller, shard.name)
        arguments = (request.method, request.path, request.query_text, request.fields, caller, request.body)
        cdef Deferred deferred = Deferred.__new__(Deferred)
        if len(members) > 1:
            deferred.future = self.send_watched(network, shard, node, arguments)
        else:
            deferred.future = peer.call(self.call_name, (shard.name, shard.group_id, topology.stamp, arguments))
        deferred.render = self.response_of
        deferred.recover = partial(recover, request, shard_map, shard, node)
        return deferred

    def response_of(self, result):
        """Rebuild a response from the result of a call."""
        if type(result) is not list and type(result) is not tuple:
            return self.stream_of(result)
        cdef Response response = Response.__new__(Response)
        response.status, response.fields, response.content_type, response.body, response.is_encodable = result
        if response.fields is None or response.content_type is None or response.body is None:
            raise TypeError("a response must have fields, a content type and a body")
        if response.content_type == JSON_TYPE:
            response.content_type = JSON_TYPE      # The head for this very object is cached.
        return response

    def serve(self, listener, opened, input, str method not None, str path not None, str query not None,
              dict fields not None, described_caller, bytes body not None):
        """Run a request that another node has sent, on an instance that has admitted it."""
        cdef RequestBase request = RequestBase.__new__(self.request_type)
        route, database_name = listener.find(method, path)
        if not database_name:
            self.refuse_path(method, path)
        request.listener = listener
        request.caller = self.anybody if described_caller is None else self.caller_of(opened.name, *described_caller)
        request.method = method
        request.path = path
        request.query_text = query
        request.fields = fields
        request.route = route.for_fields(fields) if may_be_in_parts(request) else route
        request.database_name = opened.name
        request.body = body
        if input is not None or len(body) > FORWARDED_BODY_BYTES_MAX:
            return self.serve_large(opened, request, input)
        reply = request.route.call(request, True)
        return whole_result(reply) if type(reply) is Response else self.follow(opened, request, reply)


cpdef tuple whole_result(response):
    """Return a `Response` as the result of a call."""
    cdef Response whole = <Response?>response
    return whole.status, whole.fields, whole.content_type, whole.body, whole.is_encodable
