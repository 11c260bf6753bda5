"""Tells which user of this machine is at the other end of a TCP connection.

POSIX has no call for that. Linux is asked as sock_diag(7) describes, and elsewhere the user is unknown.
"""

from __future__ import annotations

import socket
import struct

from pynori.runtime.net.sockets import open_netlink

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_DIAG_NO_COOKIE = 2**64 - 1
_DIAG_ENDS = struct.Struct("!HH16s16s")  # the ports and addresses of `inet_diag_sockid`
_DIAG_REQUEST = struct.Struct("=IHH8xBB6x36s4xQ")  # `nlmsghdr` and `inet_diag_req_v2`
_DIAG_RESPONSE = struct.Struct("=4xH14x4s56xII")  # nlmsg_type; of `inet_diag_msg` the ports, idiag_uid and idiag_inode
_DIAG_RESPONSE_SIZE_MAX = 1_024


class ConnectionOwners:
    """Looks up the users of connections. Belongs to one thread."""

    def __init__(self) -> None:
        self._kernel = open_netlink(_NETLINK_SOCK_DIAG)  # The kernel responds before `send` returns.

    def user_id(self, peer: tuple[str, int], own: tuple[str, int]) -> int | None:
        """Return the user whose socket leads from `peer` to `own`, or None if no process is known to hold it."""
        if self._kernel is None:
            return None
        family = socket.AF_INET6 if ":" in peer[0] else socket.AF_INET
        source, destination = (socket.inet_pton(family, host.partition("%")[0]) for host in (peer[0], own[0]))
        ends = _DIAG_ENDS.pack(peer[1], own[1], source, destination)
        request = _DIAG_REQUEST.pack(
            _DIAG_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, family, socket.IPPROTO_TCP, ends, _DIAG_NO_COOKIE
        )
        try:
            self._kernel.send(request)
            kind, ports, user_id, inode = _DIAG_RESPONSE.unpack_from(self._kernel.recv(_DIAG_RESPONSE_SIZE_MAX))
        except OSError, struct.error:
            return None
        # Without a connection, the kernel reports a socket that listens at the peer's port. A socket that its process
        # has closed has no inode, and is reported as root's.
        is_held = kind == _SOCK_DIAG_BY_FAMILY and ends.startswith(ports) and inode != 0
        return int(user_id) if is_held else None

    def close(self) -> None:
        if self._kernel is not None:
            self._kernel.close()
