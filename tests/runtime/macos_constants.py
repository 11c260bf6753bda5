"""Prints a C file that compiles only if the numbers that `host.py` uses on macOS are those of Apple's headers."""

from pynori.runtime.system import host

HEADERS = ("stddef.h", "fcntl.h", "limits.h", "sys/mount.h", "sys/resource.h", "sys/socket.h", "netinet/tcp.h")
CONSTANTS = {
    "F_FULLFSYNC": host._MACOS_F_FULLFSYNC,
    "MSG_NOSIGNAL": host._MACOS_MSG_NOSIGNAL,
    "OPEN_MAX": host._MACOS_OPEN_MAX,
    "TCP_RXT_CONNDROPTIME": host._MACOS_TCP_RXT_CONNDROPTIME,
}
STRUCTURES = {
    "struct statfs": (host._MACOS_STATFS, ("f_bsize", "f_blocks", "f_bavail")),
}


def print_assertion(expression, expected):
    print(f'_Static_assert({expression} == {expected}, "{expression}");')


def main():
    for header in HEADERS:
        print(f"#include <{header}>")
    for name, value in CONSTANTS.items():
        print_assertion(name, value)
    for structure, (layout, fields) in STRUCTURES.items():
        print_assertion(f"sizeof({structure})", layout.size)
        numbered = layout.pack(*range(1, len(fields) + 1))
        for number, field in enumerate(fields, 1):
            print_assertion(f"offsetof({structure}, {field})", numbered.index(number))


if __name__ == "__main__":
    main()
