"""User transactions, which are the batches that the writer has been handed, and lists of them."""

from libc.stdlib cimport calloc, free

from pynori_core.base cimport Condition, output_expect, output_init, output_release
from pynori_core.documents cimport command_failure_release

cdef enum:
    RESULT_BYTES_EXPECTED = 192        # of one command: header, id, collection's name, change vector

ctypedef bint (*UserTest)(const UserTxn* user) noexcept nogil

cdef struct Waiter:
    Condition done_changed
    bint done

cdef struct UserList:
    UserTxn* first
    UserTxn* last
    uint64_t bytes
    uint64_t commands


cdef UserTxn* user_create(uint8_t* commands, size_t size, uint32_t count) noexcept nogil:
    cdef UserTxn* user = <UserTxn*>calloc(1, sizeof(UserTxn))
    if user != NULL:
        output_init(&user.results, 0)
        # Allocate here, in the submitting thread, because the writer's time is the bottleneck.
        output_expect(&user.results, count * RESULT_BYTES_EXPECTED)
        user.commands = commands
        user.commands_size = size
        user.command_count = count
    return user


cdef void user_destroy(UserTxn* user) noexcept nogil:
    free(user.commands)
    output_release(&user.results)
    command_failure_release(&user.failure)
    free(user)


cdef inline void list_clear(UserList* users) noexcept nogil:
    users.first = NULL
    users.last = NULL
    users.bytes = 0
    users.commands = 0


cdef inline void list_add(UserList* users, UserTxn* user) noexcept nogil:
    user.next = NULL
    if users.last == NULL:
        users.first = user
    else:
        users.last.next = user
    users.last = user
    users.bytes += user.commands_size
    users.commands += user.command_count


cdef inline void list_append(UserList* users, UserList* more) noexcept nogil:
    if more.first == NULL:
        return
    if users.last == NULL:
        users.first = more.first
    else:
        users.last.next = more.first
    users.last = more.last
    users.bytes += more.bytes
    users.commands += more.commands


cdef void list_without(UserList* users, UserTxn* unwanted) noexcept nogil:
    cdef UserTxn* user = users.first
    cdef UserTxn* next
    list_clear(users)
    while user != NULL:
        next = user.next
        if user != unwanted:
            list_add(users, user)
        user = next


cdef uint64_t list_move(UserList* users, UserList* moved, UserTest test) noexcept nogil:
    """Move those that pass a test to another list, and return their number."""
    cdef UserTxn* user = users.first
    cdef UserTxn* next
    cdef uint64_t count = 0
    list_clear(users)
    while user != NULL:
        next = user.next
        if test(user):
            list_add(moved, user)
            count += 1
        else:
            list_add(users, user)
        user = next
    return count
