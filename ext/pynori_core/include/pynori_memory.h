/* Memory straight from the system, for what is large and read at random: in huge pages where it fills them, because
   where the processor walks page tables for each 4 KB, that is half of the time. */
#ifndef PYNORI_MEMORY_H
#define PYNORI_MEMORY_H

#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

#include "pynori_system.h"

/* Zeroed bytes, or NULL. populate: get the pages now, in one call, where the system can do that. */
static inline void *pyn_memory_take(size_t size, int populate) {
    void *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED) return NULL;
    pyn_memory_prepare(memory, size, populate);
    return memory;
}

static inline void pyn_memory_give(void *memory, size_t size) { munmap(memory, size); }

/* Let the system have back those of its pages that lie wholly in the range. They may be larger than ours, and it would
   round the range up. Each byte is zero afterwards, or what it was. */
static inline void pyn_memory_discard(void *memory, size_t size) {
    uintptr_t mask = (uintptr_t)getpagesize() - 1;
    uintptr_t start = ((uintptr_t)memory + mask) & ~mask, end = ((uintptr_t)memory + size) & ~mask;
    if (start < end) (void)madvise((void *)start, end - start, MADV_DONTNEED);
}

#endif
