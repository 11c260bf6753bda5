/* Preloaded, this makes the calls for memory behave as on a kernel whose pages have PAGE_BYTES: mappings are aligned,
   sizes are rounded up, and an address or offset within a page is refused. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define UP(number) (((uintptr_t)(number) + PAGE_BYTES - 1) & ~(uintptr_t)(PAGE_BYTES - 1))

static int refused(uintptr_t number) {
    if (number % PAGE_BYTES) errno = EINVAL;
    return number % PAGE_BYTES != 0;
}

int getpagesize(void) { return PAGE_BYTES; }

void *mmap(void *address, size_t size, int protection, int flags, int descriptor, off_t offset) {
    if (refused(offset) || (flags & MAP_FIXED && refused((uintptr_t)address))) return MAP_FAILED;
    if (!(flags & MAP_FIXED)) {
        long room = syscall(SYS_mmap, NULL, UP(size) + PAGE_BYTES, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0L);
        if (room == -1) return MAP_FAILED;
        address = (void *)UP(room);
        if (UP(room) != (uintptr_t)room) syscall(SYS_munmap, room, UP(room) - room);
        syscall(SYS_munmap, UP(room) + UP(size), room + PAGE_BYTES - UP(room));
    }
    return (void *)syscall(SYS_mmap, address, UP(size), protection, flags | MAP_FIXED, descriptor, offset);
}

void *mmap64(void *address, size_t size, int protection, int flags, int descriptor, off64_t offset) {
    return mmap(address, size, protection, flags, descriptor, offset);
}

int munmap(void *address, size_t size) {
    return refused((uintptr_t)address) ? -1 : syscall(SYS_munmap, address, UP(size));
}

int mprotect(void *address, size_t size, int protection) {
    return refused((uintptr_t)address) ? -1 : syscall(SYS_mprotect, address, UP(size), protection);
}

int madvise(void *address, size_t size, int advice) {
    return refused((uintptr_t)address) ? -1 : syscall(SYS_madvise, address, UP(size), advice);
}
